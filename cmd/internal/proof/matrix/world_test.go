package matrix

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/sim"
	"github.com/impossibledb/idb/router/engine/sample"
)

type verdict string

const (
	works    verdict = "works"
	rejected verdict = "rejected"
	reported verdict = "reported"
	failed   verdict = "failed"
)

// outcome is the result of a cell.
type outcome struct {
	verdict verdict
	detail  string
}

// world has the clusters and files of one cell.
type world struct {
	ctx      context.Context
	dir      string
	net      *sim.Network
	clusters []*cluster
	samples  []sample.Sample

	scripts int      // counts the values of $ID
	reports []string // the lines of the operation's output that may name an omission
}

// runCell runs an operation on a collection that has some samples.
func runCell(t *testing.T, operation func(*world), samples ...sample.Sample) (o outcome) {
	dir, err := os.MkdirTemp("", "idb-") // a test's own directory has the samples' terms in its name
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		w := &world{ctx: ctx, dir: dir, net: sim.NewNetwork(rand.New(rand.NewPCG(1, 1))), samples: samples}
		defer func() {
			for _, c := range w.clusters {
				c.close()
			}
			time.Sleep(time.Minute) // the drivers' goroutines end, in virtual time
		}()
		o = w.attempt(func() { operation(w) })
	})
	o.detail = strings.ReplaceAll(o.detail, dir, "$DIR")
	return o
}

// attempt returns the outcome with which f stops.
func (w *world) attempt(f func()) (o outcome) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case outcome:
			o = p
		default:
			panic(p)
		}
	}()
	f()
	return outcome{verdict: works}
}

// stop ends the cell.
func (w *world) stop(v verdict, format string, args ...any) {
	panic(outcome{v, fmt.Sprintf(format, args...)})
}

func (w *world) check(err error) {
	if err != nil {
		w.stop(failed, "%v", err)
	}
}

// eventually repeats f for a minute of virtual time, while it stops.
func (w *world) eventually(f func()) {
	for pause := 50 * time.Millisecond; pause < time.Minute; pause *= 2 {
		if w.attempt(f).verdict == works {
			return
		}
		time.Sleep(pause)
	}
	f()
}

func (w *world) needsUsers() bool {
	return slices.ContainsFunc(w.samples, func(s sample.Sample) bool {
		return slices.ContainsFunc(s.Probe, func(step sample.Step) bool { return step.AsGuest })
	})
}

// names reports whether a text has the term of one of the samples.
func names(text string, samples ...sample.Sample) bool {
	return slices.ContainsFunc(samples, func(s sample.Sample) bool {
		return regexp.MustCompile("(?i)" + s.Term).MatchString(text)
	})
}

var omission = regexp.MustCompile(`\b(not|no|without|omits?|omitted|left out|skipped)\b`)

// addReports adds those lines of a successful command's output that deny something.
func (w *world) addReports(output string) {
	for line := range strings.Lines(output) {
		if omission.MatchString(line) {
			w.reports = append(w.reports, line)
		}
	}
}

// report returns the line of the operation's output that says that one of the samples was left out, or "".
func (w *world) report(samples ...sample.Sample) string {
	for _, line := range w.reports {
		if names(line, samples...) {
			return strings.TrimSpace(line)
		}
	}
	return ""
}

// collection is a collection of a cluster, which need not exist.
type collection struct {
	*cluster
	database, name string
}

func (c *cluster) items() collection { return collection{c, "shop", "items"} }

func (c collection) String() string { return c.database + "." + c.name }

func (c collection) sibling(name string) collection { return collection{c.cluster, c.database, name} }

// commonFields are those that all samples accept. Virtual time begins in 2000.
const commonFields = `"owner":"ada","at":{"$date":"2100-01-01T00:00:00Z"}`

// variables returns those of a script. more has pairs of a name and a value, which take precedence.
func (c collection) variables(more ...string) *strings.Replacer {
	c.w.scripts++
	return strings.NewReplacer(append(more,
		"$DB", c.database, "$C", c.String(), "$NAME", c.name, "$DIR", c.w.dir,
		"$ID", fmt.Sprint("id", c.w.scripts), "$FIELDS", commonFields)...)
}

func (c collection) execute(step sample.Step, variables *strings.Replacer) result {
	user := c.user
	if step.AsGuest {
		user = "ada"
	}
	return c.run(user, c.database, c.String(), variables.Replace(step.Command), variables.Replace(step.Input))
}

// script runs steps, and stops the cell at the first one that has another result.
func (c collection) script(steps []sample.Step, more ...string) {
	variables := c.variables(more...)
	for _, step := range steps {
		try := func() {
			r := c.execute(step, variables)
			prints := regexp.MustCompile(variables.Replace(step.Prints)).MatchString(r.text())
			omits := step.Omits == "" || !regexp.MustCompile(variables.Replace(step.Omits)).MatchString(r.text())
			if step.Fails != (r.code != 0) || !prints || !omits {
				c.w.stop(failed, "%s: exit code %d: %.300s", step.Command, r.code, r.text())
			}
		}
		if step.Await {
			c.w.eventually(try)
		} else {
			try()
		}
	}
}

// operate runs a command of the operation. If the command is rejected, the cell ends.
func (c collection) operate(command string) {
	c.operateStep(sample.Run(command), c.variables(), c.w.clusters...)
}

// operateStep is operate for a step that must leave some clusters unchanged if it is rejected.
func (c collection) operateStep(step sample.Step, variables *strings.Replacer, unchanged ...*cluster) {
	w := c.w
	state := func() (all string) {
		for _, c := range unchanged {
			all += c.state()
		}
		return all
	}
	before := state()
	r := c.execute(step, variables)
	switch {
	case r.code == 0:
		w.addReports(r.text())
	case r.code == exitIncomplete:
		w.reports = slices.AppendSeq(w.reports, strings.Lines(r.text()))
	case r.code < exitRejected || r.code > exitLimit:
		w.stop(failed, "%s: exit code %d: %s", step.Command, r.code, r.text())
	case state() != before:
		w.stop(failed, "%s: partly done: %s", step.Command, r.text())
	case !names(r.errors, w.samples...):
		w.stop(failed, "%s: the error does not name the feature: %s", step.Command, r.text())
	default:
		w.stop(rejected, "%s", strings.TrimSpace(r.errors))
	}
}

// definition returns the scripts that create a collection with the samples that a function selects.
func (w *world) definition(selects func(sample.Sample) bool) [][]sample.Step {
	scripts := [][]sample.Step{{sample.Run("collection create $C")}}
	for _, s := range w.samples {
		if !selects(s) {
			continue
		}
		if s.Create != nil {
			scripts[0] = s.Create
		}
		scripts = append(scripts, s.Fixture)
	}
	return scripts
}

func (c collection) define(selects func(sample.Sample) bool) {
	for _, steps := range c.w.definition(selects) {
		c.script(steps)
	}
}

func all(sample.Sample) bool { return true }

// inCollection selects the samples whose definition is a part of the collection.
func inCollection(s sample.Sample) bool { return s.Scope == sample.Collection }

// newDocument returns the document that package sample describes.
func newDocument(id string, n int, owner, tag, parent string) string {
	return fmt.Sprintf(`{"n":%d,"code":"code-%s","tag":%q,"text":"green tea %[2]s","owner":%[4]q,"secret":"s3",`+
		`"price":2,"size":3,"at":{"$date":"2100-01-01T00:00:00Z"},"place":[%[1]d,0],"vector":[1,%[1]d,0],`+
		`"maker":"m","parent":%[5]q}`, n, id, tag, owner, parent)
}

var put = []sample.Step{sample.Run("fill $ID '$DOC'")}

// insertion returns the steps by which the samples add a document.
func (w *world) insertion() []sample.Step {
	for _, s := range w.samples {
		if s.Insert != nil {
			return s.Insert
		}
	}
	return put
}

func (c collection) insert(steps []sample.Step, id string, n int, owner, tag string) {
	c.script(steps, "$ID", id, "$DOC", newDocument(id, n, owner, tag, "root"))
}

// fill inserts the documents of a cell. Their order differs from that of their IDs.
func (c collection) fill(steps []sample.Step) {
	c.insert(steps, "root", 7, "ada", "blue")
	c.insert(steps, "z", 6, "erin", "red")
	c.insert(steps, "c", 5, "bob", "blue")
	c.insert(steps, "y", 4, "erin", "RED")
	c.insert(steps, "x", 3, "ada", "blue")
	c.insert(steps, "b", 2, "bob", "RED")
	c.insert(steps, "a", 1, "ada", "red")
}

// start returns a collection with the samples and documents, in a new cluster.
func (w *world) start() collection {
	c := w.newCluster().items()
	c.sibling("bystander").insert(put, "a", 1, "ada", "red")
	c.define(all)
	c.fill(w.insertion())
	return c
}

// model has the documents of a collection, and those of the others in its database by their names.
type model struct {
	documents []document
	others    map[string][]document
}

// snapshot reads the database. It leaves out other materialized views, which have probes.
func (c collection) snapshot() model {
	m := model{c.find(c.String(), "{}"), map[string][]document{}}
	for _, d := range c.collections() {
		name, inside := strings.CutPrefix(d.Collection.Name, c.database+".")
		if inside && name != c.name && d.Policy(api.PolicyMaterialized) == nil {
			m.others[name] = c.find(d.Collection.Name, "{}")
		}
	}
	return m
}

// has stops the cell unless the database has the model's documents. It may have more collections.
func (c collection) has(m model) {
	compare := func(c collection, want []document) {
		got := c.find(c.String(), "{}")
		if !slices.Equal(ids(got), ids(want)) {
			c.w.stop(failed, "%s has the documents %v; want %v", c, ids(got), ids(want))
		}
		for i := range got {
			if got[i].String() != want[i].String() {
				c.w.stop(failed, "%s has %s; want %s", c, got[i], want[i])
			}
		}
	}
	compare(c, m.documents)
	for name, documents := range m.others {
		compare(c.sibling(name), documents)
	}
}

// hasNone reports whether the collection is missing, or has none of some documents.
func (c collection) hasNone(documents []document) bool {
	if !slices.ContainsFunc(c.collections(), func(d api.Descriptor) bool { return d.Collection.Name == c.String() }) {
		return true
	}
	stored := ids(c.find(c.String(), "{}"))
	return !slices.ContainsFunc(documents, func(d document) bool { return slices.Contains(stored, d["_id"]) })
}

func ids(documents []document) (all []any) {
	for _, d := range documents {
		all = append(all, d["_id"])
	}
	return all
}

// judge ends a cell. The collection must have the model's documents, and each sample must act in the collection
// that probed returns for it, if any.
func (c collection) judge(m model, probed func(sample.Sample) (collection, bool)) {
	w := c.w
	var report string
	excuse := func(o outcome, samples ...sample.Sample) {
		if o.verdict == works {
			return
		}
		line := w.report(samples...)
		if line == "" {
			panic(o)
		}
		report = cmp.Or(report, line)
	}
	excuse(w.attempt(func() { c.has(m) }), w.samples...)
	if report != "" && c.hasNone(m.documents) { // all of it was reported as left out, and the probes need it
		w.stop(reported, "%s", report)
	}
	for _, s := range w.samples {
		if where, ok := probed(s); ok {
			excuse(w.attempt(func() { where.script(s.Probe) }), s)
		}
	}
	if report != "" {
		w.stop(reported, "%s", report)
	}
}

// expect is judge for a collection that must have all samples.
func (c collection) expect(m model) {
	c.judge(m, func(sample.Sample) (collection, bool) { return c, true })
}

// expectCopy is judge for a copy of a scope. The samples of wider scopes must still act on the source.
func (c collection) expectCopy(m model, source collection, scope sample.Scope) {
	c.judge(m, func(s sample.Sample) (collection, bool) {
		if s.Scope > scope {
			return source, true
		}
		return c, true
	})
}
