package matrix

import (
	"fmt"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/router/engine/sample"
)

// circumstances are operations that need many documents, a failure or a second change. Each runs with the samples
// that the circumstance can affect.
var circumstances = []operation{
	{"revert of many documents", revertMany, []string{"reference to itself", "unique constraint", "unique index"}},
	{"migration: down after a new rule", downAfterRule, []string{"schema", "reference", "unique index"}},
	{"undrop and a read of the past", readBeforeDrop, []string{"history retention"}},
	{"backup after findAndModify", backupAfterFindAndModify, []string{"key vault"}},
	{"$out under a standby", outUnderStandby, []string{"reference to itself", "unique constraint", "unique index"}},
	{"backlog of a standby", backlog, []string{"stream"}},
	{"switchover to a slower clock", switchoverToSlowerClock, []string{"stream"}},
	{"promotion and return of the primary", promotion, []string{"stream"}},
	{"large transaction under a two-way link", largeTransaction, []string{"target of a reference"}},
	{"changes at both ends of a link", changeBothEnds, []string{"access policy"}},
	{"live import into an empty collection", liveImportIntoEmpty, []string{"default collation", "capped collection"}},
}

// liveImportIntoEmpty has a target that was created beforehand, without the source's options.
func liveImportIntoEmpty(w *world) {
	source := w.start()
	target := w.newCluster().items()
	target.script(sample.Steps{sample.Run("collection create $C")})
	target.operate("import --once --from " + source.mongoURL(source.database))
	target.expect(source.snapshot())
}

// load imports documents. The format of their fields has the number of each as its first argument.
func (c collection) load(n int, format string) {
	var lines strings.Builder
	for i := range n {
		fmt.Fprintf(&lines, `{"_id":"bulk%[1]d",`+format+"}\n", i)
	}
	c.script(sample.Steps{{Command: "import $C -", Input: lines.String()}})
}

// revertMany needs several batches of the job.
func revertMany(w *world) {
	c := w.start()
	c.load(600, `"code":"bulk%[1]d","parent":"root"`)
	m := c.snapshot()
	at := moment()
	c.mistake()
	c.operate("collection revert $C --to " + at)
	c.expect(m)
}

// downAfterRule repairs a document, adds a rule that its earlier version violates, and undoes the repair.
// The migration must not be pending while the document has its effect.
func downAfterRule(w *world) {
	c := w.newCluster().items()
	c.fill(put)
	c.script(sample.Steps{sample.Run(`put $C bad {"n":-1,"code":"code-a","maker":"none"}`)})
	migrationStep{text: `update: {collection: $C, filter: {n: -1}, update: {$set: {n: 0, code: bad, maker: m}}}`}.apply(c)
	for _, s := range w.samples {
		c.script(s.Fixture)
	}
	m := c.snapshot()
	c.operate("migrate down --dir $DIR/migrations")
	c.script(sample.Steps{{Command: "migrate status --dir $DIR/migrations", Omits: "pending"}})
	c.expect(m)
}

func readBeforeDrop(w *world) {
	c := w.start()
	at := moment()
	c.operate("collection drop $C --yes")
	c.operate("collection undrop $C")
	c.script(sample.Steps{sample.Prints("find $C --at "+at, "code-a")})
}

// backupAfterFindAndModify expects that a backup which leaves a collection out has no copy of its documents.
func backupAfterFindAndModify(w *world) {
	c := w.start()
	driver := c.connectMongo()
	defer driver.Disconnect(w.ctx)
	update := bson.M{"$set": bson.M{"size": 4}}
	w.check(driver.Database(c.database).Collection(c.name).FindOneAndUpdate(w.ctx, bson.M{"_id": "a"}, update).Err())
	c.operate("backup create $DIR/backup")
	c.execute(sample.Run("backup restore $DIR/backup --collection system.sessions --into found"), c.variables())
	for d, err := range c.db.Collection("found").Scan(w.ctx) {
		if err == nil && strings.Contains(string(d.Body()), "code-a") {
			w.stop(failed, "the backup has the document in system.sessions")
		}
	}
}

// outUnderStandby exchanges the unique values of more documents than a link applies at once.
func outUnderStandby(w *world) {
	primary := w.start()
	primary.load(700, `"code":%[1]d`)
	standby := w.newCluster().items()
	standby.link(primary, "--standby")
	reversed := `{"$cond":[{"$isNumber":"$code"},{"$subtract":[699,"$code"]},"$code"]}`
	primary.operate(`aggregate $C [{"$set":{"code":` + reversed + `}},{"$out":"$C"}]`)
	standby.awaitLink(primary)
	m := primary.snapshot()
	standby.has(m)
	standby.operate("link switchover link --source " + primary.addr())
	standby.expect(m)
}

// backlog expects that a standby commits the events of each stream in their order.
func backlog(w *world) {
	primary := w.start()
	standby := w.newCluster().items()
	standby.link(primary, "--standby")
	standby.operate("link pause link")
	events := "[" + strings.Repeat(`{"type":"t"},`, 24) + `{"type":"t"}]`
	for i := range 100 {
		primary.script(sample.Steps{sample.Run(fmt.Sprint("stream append $C s", i%4, " ", events))})
	}
	standby.operate("link resume link")
	standby.awaitLink(primary)
	committed := map[string]client.Timestamp{}
	for d, err := range standby.db.Collection(standby.String()).Find(w.ctx, nil, client.Sort("stream", "version")) {
		w.check(err)
		stream, _ := d.Get("stream")
		if d.UpdatedAt < committed[stream.String()] {
			w.stop(failed, "%s was committed before the previous event of its stream", d.ID)
		}
		committed[stream.String()] = d.UpdatedAt
	}
}

func switchoverToSlowerClock(w *world) {
	primary := w.start()
	standby := w.newClusterWithClock(-45 * time.Second).items()
	standby.link(primary, "--standby")
	standby.operate("link switchover link --source " + primary.addr())
	standby.expect(primary.snapshot())
}

// promotion expects that a write which the standby lacked changes none that it has acknowledged since.
func promotion(w *world) {
	former := w.start()
	standby := w.newCluster().items()
	standby.link(former, "--standby")
	standby.operate("link pause link")
	former.script(w.insertion(), "$ID", "late", "$DOC", `{"deposited":50}`)
	standby.operate("link promote")
	standby.script(w.insertion(), "$ID", "late", "$DOC", `{"withdrew":20}`)
	m := standby.snapshot()
	standby.operate("link resume link")
	former.operate("link demote")
	former.operate("link create link --source " + standby.addr() + " --source-name us --target-name eu --wait 1m --standby")
	former.catchUp(standby)
	standby.expect(m)
}

// largeTransaction points many orders to another item, and deletes their earlier ones.
func largeTransaction(w *world) {
	const n = 1700
	eu := w.start()
	orders := eu.sibling("orders")
	eu.load(n, `"n":%[1]d`)
	orders.load(n, `"item":"bulk%[1]d"`)
	us := w.newCluster().items()
	us.link(eu, "$C $DB.orders --two-way --owner $C:eu --owner $DB.orders:eu")
	us.awaitReferences()
	w.check(eu.db.Transact(w.ctx, func(tx *client.Tx) error {
		_, err := tx.Collection(orders.String()).UpdateWhere(w.ctx, client.D{}, client.D{"$set": client.D{"item": "root"}})
		if err == nil {
			_, err = tx.Collection(eu.String()).DeleteWhere(w.ctx, client.D{"_id": client.D{"$ne": "root"}})
		}
		return err
	}))
	m := eu.snapshot()
	delete(m.others, "bystander")
	us.awaitLink(eu)
	eu.awaitLink(us)
	eu.has(m)
	us.has(m)
}

// changeBothEnds loosens a policy at a link's target, and then tightens it at the source.
func changeBothEnds(w *world) {
	eu := w.newCluster().items()
	eu.fill(put)
	eu.script(sample.Steps{sample.Run(`policy set $C {"roles":{"*":{"read":true}}}`)})
	us := w.newCluster().items()
	us.link(eu, "$C")
	us.operate(`policy set $C {"roles":{"*":{"read":true},"support":{"write":false}}}`)
	eu.script(w.samples[0].Fixture)
	eu.insert(put, "late", 8, "ada", "blue")
	us.catchUp(eu)
	us.expect(eu.snapshot())
}
