package matrix

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine/sample"
)

// operation is a column of the matrix. It sets the samples up, runs its commands, and judges the result.
type operation struct {
	name string
	run  func(*world)
	only []string // the names of its samples; nil: all
}

func (op operation) concerns(sample string) bool {
	return op.only == nil || slices.Contains(op.only, sample)
}

var operations = slices.Concat([]operation{
	{"restore", restore, nil},
	{"point-in-time restore", restorePointInTime, nil},
	{"export and import", exportAndImport, nil},
	{"live import", liveImport, nil},
	{"clone", clone, nil},
	{"rename", func(w *world) { rename(w, "") }, nil},
	{"rename over another", func(w *world) { rename(w, "--replace") }, nil},
	{"replace", replace, nil},
	{"swap", swap, nil},
	{"$out", out, nil},
	{"undrop", undrop, nil},
	{"drop and re-create", recreate, nil},
	{"revert", revert, nil},
	{"branch", branch, nil},
	{"standby and switchover", switchover, nil},
	{"two-way link", twoWayLink, nil},
	{"two-way link with a filter", filteredLink, nil},
	{"paused two-way link", pausedLink, nil},
	{"creation under a two-way link", createUnderLink, nil},
	{"erasure", erase, nil},
	{"partition move", move, nil},
}, migrations(), circumstances)

// nothing checks the samples themselves.
func nothing(w *world) {
	c := w.start()
	c.expect(c.snapshot())
}

func restore(w *world) {
	source := w.start()
	source.operate("backup create $DIR/backup")
	target := w.newCluster().items()
	w.reports = nil // whoever restores has not seen them
	target.operate("backup restore $DIR/backup")
	target.expect(source.snapshot())
}

// moment returns a time that is after all earlier writes and before all later ones.
func moment() string {
	time.Sleep(5 * time.Millisecond)
	defer time.Sleep(5 * time.Millisecond)
	return time.Now().UTC().Format(time.RFC3339Nano)
}

// mistake inserts a document, makes it the parent of the others, and deletes two. Some samples reject the latter.
func (c collection) mistake() {
	id := "new"
	for n := 0; api.Partition(c.String(), "", id, uint32(*partitions)) != 0; n++ { // a job meets it before its children
		id = fmt.Sprint("new", n)
	}
	c.insert(c.w.insertion(), id, 8, "ada", "blue")
	for _, command := range []string{
		`update $C --where {"n":{"$ne":8}} {"$set":{"parent":"` + id + `"}}`,
		`delete $C --where {"n":{"$in":[4,5]}}`,
	} {
		if r := c.execute(sample.Run(command), c.variables()); r.code != 0 && !names(r.errors, c.w.samples...) {
			c.w.stop(failed, "%s: exit code %d: %s", command, r.code, r.text())
		}
	}
}

func restorePointInTime(w *world) {
	source := w.newCluster().items()
	source.define(all)
	source.operate("backup create $DIR/backup")
	source.fill(w.insertion())
	then := source.snapshot()
	at := moment()
	source.mistake()
	source.operate("backup create $DIR/backup")
	target := w.newCluster().items()
	w.reports = nil
	target.operate("backup restore $DIR/backup --at " + at)
	target.expect(then)
}

func exportAndImport(w *world) {
	source := w.start()
	source.operate("export --folder $DIR/export")
	target := w.newCluster().items()
	target.operate("import --folder $DIR/export")
	target.expectCopy(source.snapshot(), source, sample.Database)
}

// liveImport reads the MongoDB port of a cluster.
func liveImport(w *world) {
	has := func(name string) bool {
		return slices.ContainsFunc(w.samples, func(s sample.Sample) bool { return s.Name == name })
	}
	if has("time series") && has("capped collection") {
		w.stop(rejected, "MongoDB has no capped time series")
	}
	source := w.newCluster().items()
	source.define(func(s sample.Sample) bool { return s.InMongoDB })
	source.fill(put)
	target := w.newCluster().items()
	inTarget := func(s sample.Sample) bool { return !s.InMongoDB }
	if slices.ContainsFunc(w.samples, inTarget) {
		target.define(inTarget)
	}
	target.operate("import --once --from " + source.mongoURL(source.database))
	target.expect(source.snapshot())
}

func clone(w *world) {
	source := w.start()
	source.operate("clone $C $DB.copy")
	target := source.sibling("copy")
	target.has(model{})
	target.fill(w.insertion())
	target.expectCopy(model{documents: source.snapshot().documents}, source, sample.Collection)
}

// plain returns a new collection without the samples, which has the documents of a cell.
func (c collection) plain() collection {
	other := c.sibling("other")
	other.fill(put)
	other.insert(put, "other", 9, "bob", "blue")
	return other
}

func rename(w *world, flag string) {
	c := w.start()
	m := c.snapshot()
	if flag != "" {
		c.plain()
	}
	c.operate("collection rename $C $DB.other " + flag)
	c.sibling("other").expect(m)
}

// staysWithName reports whether a sample must act on a collection that takes over the name.
func staysWithName(s sample.Sample) bool { return s.GuardsName || !inCollection(s) }

func replace(w *world) {
	c := w.start()
	m := c.snapshot()
	m.documents = c.plain().snapshot().documents
	c.operate("collection rename $DB.other $C --replace")
	c.judge(m, func(s sample.Sample) (collection, bool) { return c, staysWithName(s) })
}

// swap accepts that a sample of a wider scope follows the collection, or stays with the name.
func swap(w *world) {
	c := w.start()
	m := c.snapshot()
	other := c.plain()
	m.others[c.name] = other.snapshot().documents
	c.operate("collection rename $C $DB.other --swap")
	other.judge(m, func(s sample.Sample) (collection, bool) {
		if inCollection(s) {
			return other, true
		}
		follows := w.attempt(func() { other.script(s.Probe) }).verdict == works
		return c, !follows
	})
	c.judge(c.snapshot(), func(s sample.Sample) (collection, bool) { return c, s.GuardsName })
}

func out(w *world) {
	c := w.start()
	m := c.snapshot()
	c.operate(`aggregate $C [{"$set":{"out":true}},{"$out":"$C"}]`)
	for _, d := range m.documents {
		d["out"] = true
	}
	c.expect(m)
}

func undrop(w *world) {
	c := w.start()
	m := c.snapshot()
	c.operate("collection drop $C --yes")
	c.operate("collection undrop $C")
	c.expect(m)
}

// recreate defines the collection again. What refers to it must act on the new one.
func recreate(w *world) {
	c := w.start()
	m := c.snapshot()
	c.operate("collection drop $C --yes")
	c.define(inCollection)
	c.fill(w.insertion())
	c.expect(m)
}

func revert(w *world) {
	c := w.start()
	then := c.snapshot().documents
	at := moment()
	c.mistake()
	m := c.snapshot()
	m.documents = then
	c.operate("collection revert $C --to " + at)
	c.expect(m)
}

func branch(w *world) {
	source := w.start()
	m := source.snapshot()
	source.operate("branch create trial --database $DB")
	collection{source.cluster, "trial", source.name}.expectCopy(m, source, sample.Database)
}

// link makes a collection's cluster the target of a link from another one.
func (c collection) link(source collection, flags string) {
	c.operate("link create link --source " + source.addr() + " --source-name eu --target-name us --wait 1m " + flags)
}

// catchUp waits until a cluster's links have delivered what they can, and adds their status to the output.
func (c collection) catchUp(source collection) {
	c.w.attempt(func() {
		c.w.eventually(func() { c.has(source.snapshot()) })
		c.w.eventually(c.hasBuiltIndexes)
	})
	c.w.addReports(c.must("link status"))
}

// hasBuiltIndexes stops the cell while an index is being built. A link's target builds them in the background.
func (c collection) hasBuiltIndexes() {
	indexes, err := c.db.Collection(c.String()).Indexes(c.w.ctx)
	c.w.check(err)
	for _, x := range indexes {
		if x.Building > 0 && x.Failed == "" {
			c.w.stop(failed, "the index %s of %s is being built", x.Name, c)
		}
	}
}

// awaitLink waits until a cluster has applied or parked all that the source of its link has committed.
func (c collection) awaitLink(source collection) {
	// The client's clock can be behind the commits of other clients, and a snapshot's time cannot.
	hold := client.HoldRequest{Hold: source.db.NewRequestID(), Seconds: 1}
	snapshot, err := source.db.Hold(c.w.ctx, hold)
	c.w.check(err)
	_, err = source.db.Hold(c.w.ctx, client.HoldRequest{Hold: hold.Hold})
	c.w.check(err)
	c.w.eventually(func() {
		status, err := c.db.Links(c.w.ctx)
		c.w.check(err)
		if status.Links[0].Applied < snapshot.Time {
			c.w.stop(failed, "the link is %s: %s", status.Links[0].State, status.Links[0].Error)
		}
	})
}

// awaitReferences waits until no reference of a cluster is being checked.
func (c collection) awaitReferences() {
	c.script(sample.Steps{{Command: "reference list", Omits: "checking", Await: true}})
}

func switchover(w *world) {
	primary := w.start()
	standby := w.newCluster().items()
	standby.link(primary, "--standby")
	primary.insert(w.insertion(), "late", 8, "ada", "blue")
	standby.catchUp(primary)
	m := primary.snapshot()
	standby.operate("link switchover link --source " + primary.addr())
	standby.expect(m)
}

func twoWayLink(w *world) {
	eu := w.start()
	us := w.newCluster().items()
	us.link(eu, "--two-way")
	exchange(eu, us)
}

// filteredLink takes a document out of a link's filter. Nothing else may change at its source.
func filteredLink(w *world) {
	eu := w.start()
	us := w.newCluster().items()
	collections, owners := "$C", " --owner $C:eu"
	for name := range eu.snapshot().others {
		collections += " $DB." + name
		owners += " --owner $DB." + name + ":eu"
	}
	us.link(eu, collections+owners+` --two-way --filter $C:{"gone":{"$ne":true}}`)
	us.catchUp(eu)
	us.awaitReferences()
	m := eu.snapshot()
	eu.operate(`update $C --where {"n":1} {"$set":{"gone":true}}`)
	m.documents = eu.snapshot().documents
	us.awaitLink(eu)
	eu.awaitLink(us)
	eu.expect(m)
}

// pausedLink postpones a document's end while the other cluster does not hear of it.
func pausedLink(w *world) {
	eu := w.start()
	us := w.newCluster().items()
	us.link(eu, "--two-way")
	endIn := func(d time.Duration) {
		eu.operate(`update $C --where {"n":1} {"$set":{"ends":{"$date":"` + time.Now().Add(d).UTC().Format(time.RFC3339) + `"}}}`)
	}
	endIn(3 * time.Second)
	us.awaitLink(eu)
	us.operate("link pause link")
	endIn(time.Hour)
	m := eu.snapshot()
	time.Sleep(15 * time.Second) // beyond the first end
	us.operate("link resume link")
	us.catchUp(eu)
	eu.awaitLink(us)
	eu.expect(m)
}

// createUnderLink runs the fixtures as the operation.
func createUnderLink(w *world) {
	eu := w.newCluster().items()
	us := w.newCluster().items()
	us.link(eu, "--two-way")
	for _, steps := range w.definition(all) {
		variables := eu.variables()
		for _, step := range steps {
			eu.operateStep(step, variables, eu.cluster) // the link may still be delivering the previous step
		}
	}
	eu.fill(w.insertion())
	exchange(eu, us)
}

// exchange checks both directions of a link.
func exchange(eu, us collection) {
	us.catchUp(eu)
	us.judge(eu.snapshot(), func(sample.Sample) (collection, bool) { return us, false })
	us.insert(us.w.insertion(), "late", 8, "ada", "blue")
	eu.catchUp(us)
	us.expectCopy(eu.snapshot(), eu, sample.Database)
}

// erase removes the documents of erin. One that stays without her name, as an event does, is as good.
func erase(w *world) {
	c := w.start()
	before := c.snapshot().documents
	c.operate("privacy erase erin --field owner --field data.owner --grace 0s --yes")
	after := c.snapshot().documents
	var m model
	for _, d := range before {
		if !strings.Contains(d.String(), "erin") {
			m.documents = append(m.documents, d)
			continue
		}
		id := d["_id"].(string)
		stays := func(e document) bool { return e["_id"] == id && !strings.Contains(e.String(), "erin") }
		if i := slices.IndexFunc(after, stays); i >= 0 {
			m.documents = append(m.documents, maps.Clone(after[i]))
		}
		if r := c.execute(sample.Run("history $C '"+id+"' -o json"), c.variables()); strings.Contains(r.output, "erin") {
			w.stop(failed, "the history has %s", r.output)
		}
	}
	c.expect(m)
}

func move(w *world) {
	c := w.start()
	m := c.snapshot()
	c.operate("cluster groups --set 1 --wait 5m")
	c.operate("cluster groups --set 3 --wait 5m")
	c.expect(m)
}
