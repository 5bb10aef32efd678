package feature_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

func (c *jobCluster) now() uint64 {
	c.t.Helper()
	at, err := c.engines[0].SnapshotNow(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	return uint64(at)
}

func (c *jobCluster) submitArgs(kind string, args any) string {
	c.t.Helper()
	raw, err := doc.Form2.Marshal(args)
	if err != nil {
		c.t.Fatal(err)
	}
	id := fmt.Sprint(kind, len(c.Places.View().Jobs))
	c.submit(api.JobSubmission{ID: id, Kind: kind, Args: raw})
	return id
}

// revert runs a revert, and compares its values with "restored reinserted deleted skipped" unless want is empty.
func (c *jobCluster) revert(args api.RevertArgs, want string) *api.JobInfo {
	c.t.Helper()
	info := c.await(c.submitArgs(api.JobRevert, args), api.JobSucceeded)
	if got := fmt.Sprint(info.Value("restored"), info.Value("reinserted"), info.Value("deleted"), info.Value("skipped")); want != "" && got != want {
		c.t.Errorf("revert %+v: the values are %s, want %s; skipped: %v", args, got, want, info.Skipped)
	}
	return info
}

func (c *jobCluster) remove(collection, id string) {
	c.One("n1", collection, api.WriteItem{Op: api.OpDelete, ID: id})
}

func (c *jobCluster) checkBodies(collection string, want map[string]string) {
	c.t.Helper()
	if got := c.bodies(collection, 0); !maps.Equal(got, want) {
		c.t.Errorf("%s has\n%v, want\n%v", collection, got, want)
	}
}

func TestRevert(t *testing.T) {
	c := newJobCluster(t, 20)
	c.runJobs(0)
	to, before := c.now(), c.bodies("items", 0)
	c.Put("n1", "items", "d1", routertest.M{"n": 1})
	c.Put("n1", "items", "d2", routertest.M{"n": 2})
	c.Put("n1", "items", "d3", routertest.M{"n": 0})
	c.Put("n1", "items", "new", routertest.M{"n": 2})
	c.remove("items", "d4")
	damaged := c.bodies("items", 0)

	c.revert(api.RevertArgs{Collection: "items", To: to, DryRun: true}, "2 1 1 0")
	c.checkBodies("items", damaged)
	c.revert(api.RevertArgs{Collection: "items", To: to, Where: routertest.Value(t, `{"n":2}`)}, "1 0 1 0")
	c.revert(api.RevertArgs{Collection: "items", To: to, Where: routertest.Value(t, `{"n":0}`)}, "1 1 0 0")
	c.checkBodies("items", before)
	if live, _ := c.Leases(); live != 0 {
		routertest.Until(t, "the leases end", func() bool { live, _ := c.Leases(); return live == 0 })
	}

	for text, want := range map[string]api.Code{
		`{"collection":"items","to":1}`:           api.CodeHistoryExpired,
		`{"collection":"items"}`:                  api.CodeBadRequest,
		`{"collection":"items","to":1,"dry":1}`:   api.CodeBadRequest,
		`{"collection":"other","to":1}`:           api.CodeCollectionNotFound,
		`{"collection":"items","to":4e18}`:        api.CodeFutureTime,
		`{"collection":"system.sessions","to":1}`: api.CodeBadCollection,
	} {
		sub := api.JobSubmission{ID: "bad", Kind: api.JobRevert, Args: routertest.Value(t, text)}
		if _, e := c.engines[0].NewSession(nil).SubmitJob(t.Context(), &sub); e == nil || e.Code != want {
			t.Errorf("%s: %v, want code %d", text, e, want)
		}
	}
}

// Unique values change owners in chains and cycles, across batches.
func TestRevertExchangedUniqueValues(t *testing.T) {
	const docs = 300
	c := newJobCluster(t, 1)
	c.runJobs(0)
	s := c.engines[0].NewSession(nil)
	if err := s.Database().EnsureCollection(t.Context(), "seats", api.CollectionOptions{Unique: []api.Unique{{Fields: []string{"seat"}}}}); err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	shuffle := func() {
		seats := rng.Perm(docs + docs/10)
		err := s.Transact(t.Context(), session.Options{}, func(tx *session.Tx) error {
			for i := range docs {
				item := api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("d", i), Body: routertest.Body(t, routertest.M{"seat": seats[i]})}
				if rng.IntN(20) == 0 {
					if d, _ := tx.Get(t.Context(), "seats", item.ID); d == nil {
						continue
					}
					item.Op, item.Body = api.OpDelete, nil
				}
				if _, err := tx.Write(t.Context(), "seats", item); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	shuffle()
	to, before, entries := c.now(), c.bodies("seats", 0), c.bodies("seats#", 0)
	shuffle()
	dry := c.revert(api.RevertArgs{Collection: "seats", To: to, DryRun: true}, "")
	c.revert(api.RevertArgs{Collection: "seats", To: to}, fmt.Sprint(dry.Value("restored"), dry.Value("reinserted"), dry.Value("deleted"), 0))
	c.checkBodies("seats", before)
	c.checkBodies("seats#", entries)

	// A document outside the filter keeps the value that it has taken.
	c.Put("n1", "seats", "a", routertest.M{"seat": -1})
	to = c.now()
	c.Put("n1", "seats", "a", routertest.M{"seat": -2})
	c.Put("n1", "seats", "b", routertest.M{"seat": -1})
	info := c.revert(api.RevertArgs{Collection: "seats", To: to, Where: routertest.Value(t, `{"_id":"a"}`)}, "0 0 0 1")
	if len(info.Skipped) != 1 || !strings.Contains(info.Skipped[0].Reason, "is held by b") {
		t.Errorf("skipped: %v", info.Skipped)
	}
}

func TestRevertKeepsLaterWrites(t *testing.T) {
	c := newJobCluster(t, 5)
	to := c.now()
	c.Put("n1", "items", "d1", routertest.M{"n": 1})
	c.Put("n1", "items", "d2", routertest.M{"n": 1})
	// The checkpoint is that of a runner that was lost after it had chosen the start.
	id := c.submitArgs(api.JobRevert, api.RevertArgs{Collection: "items", To: to})
	if err := c.engines[0].Own().EnsureCollection(t.Context(), api.SessionRecords, api.SessionRecordsOptions); err != nil {
		t.Fatal(err)
	}
	run := c.Places.View().Job(id).Run
	checkpoint := routertest.M{"format": 1, "steps": 1, "values": routertest.M{"startedAt": c.now()}}
	c.Put("n1", api.SessionRecords, fmt.Sprintf("%x%x/job", run.Time, run.Random), checkpoint)
	c.Put("n1", "items", "d2", routertest.M{"n": 2})
	c.Put("n1", "items", "d3", routertest.M{"n": 2})
	c.Put("n1", "items", "new", routertest.M{"n": 2})
	c.remove("items", "d4")
	c.runJobs(0)
	if info := c.await(id, api.JobSucceeded); len(info.Skipped) != 1 || info.Skipped[0].ID != "d2" {
		t.Errorf("result: %+v", info)
	}
	c.checkBodies("items", map[string]string{"d0": `{"n":0}`, "d1": `{"n":0}`, "d2": `{"n":2}`, "d3": `{"n":2}`, "new": `{"n":2}`})
}

func TestRevertOneJob(t *testing.T) {
	c := newJobCluster(t, 600)
	var first string
	increment := func(ctx context.Context, b *engine.Batch) error {
		if first == "" { // an application writes during the job, before the job does
			first = b.Docs[0].ID
			c.Put("n2", "items", first, routertest.M{"n": 10})
		}
		for _, d := range b.Docs {
			if _, err := b.Tx.Write(ctx, "items", api.WriteItem{Op: api.OpUpdate, ID: d.ID, Body: routertest.Value(t, `{"$inc":{"n":1}}`)}); err != nil {
				return err
			}
		}
		return nil
	}
	count := engine.JobKind{
		Name:  "count",
		Check: func(context.Context, *engine.Session, doc.Raw) (string, string, error) { return "items", "count", nil },
		Run: func(ctx context.Context, j *engine.Job) error {
			return j.Visit(ctx, engine.Visit{Collection: "items", Batch: increment})
		},
	}
	start := func(*engine.Engine) engine.Parts { return engine.Parts{Jobs: []engine.JobKind{count}} }
	if err := c.engines[0].Register(engine.Feature{Name: "count", Start: start}); err != nil {
		t.Fatal(err)
	}
	c.runJobs(0)
	want := c.bodies("items", 0)
	c.submit(api.JobSubmission{ID: "j", Kind: "count", Args: doc.EmptyMap()})
	job := c.await("j", api.JobSucceeded)
	later := "d1"
	if first == later {
		later = "d2"
	}
	c.Put("n1", "items", later, routertest.M{"n": 20})
	want[first], want[later] = `{"n":10}`, `{"n":20}`
	c.revert(api.RevertArgs{Collection: "items", To: job.SubmittedAt, Job: "j"}, "599 0 0 1")
	c.checkBodies("items", want)
}

func (c *consumerCluster) reference(from, field, to string, action reference.Action) {
	c.createIndex(from, field)
	body := reference.Encode([]reference.Reference{{Field: field, To: to, OnDelete: action}})
	change := api.PolicyChange{Kind: api.PolicyReferences, Body: body}
	c.alter(api.AlterRequest{Name: from, Action: api.AlterSetPolicy, Policy: change})
	routertest.Until(c.t, "the reference is valid", func() bool {
		c.ReconcileIndexes(c.t)
		coll, _ := c.Places.View().Collection(from)
		return coll.References()[0].State == reference.Valid
	})
}

// The files are moved into new, nested folders, and their old folder is deleted.
func TestRevertOfATree(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		defer c.runSinks(0)()
		moveFiles := func(parent string) {
			for i := range 10 {
				c.Put("n1", "tree", fmt.Sprint("file", i), routertest.M{"parent": parent})
			}
		}
		c.Put("n1", "tree", "old", routertest.M{})
		moveFiles("old")
		c.reference("tree", "parent", "tree", reference.Cascade)
		to, before := c.now(), c.bodies("tree", 0)
		c.Put("n1", "tree", "a", routertest.M{})
		c.Put("n1", "tree", "b", routertest.M{"parent": "a"})
		c.Put("n1", "tree", "c", routertest.M{"parent": "b"})
		moveFiles("c")
		c.remove("tree", "old")
		c.revert(api.RevertArgs{Collection: "tree", To: to}, "10 1 3 0")
		c.checkBodies("tree", before)
	})
}

func TestRevertChangesNoOtherCollection(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		defer c.runSinks(0)()
		for _, action := range []reference.Action{reference.Cascade, reference.SetNull} {
			name := "orders-" + string(action)
			c.Put("n1", name, "o", routertest.M{"item": "d1"})
			c.reference(name, "item", "items", action)
			to := c.now()
			c.Put("n1", "items", name, routertest.M{})
			c.Put("n1", name, "o", routertest.M{"item": name})
			info := c.revert(api.RevertArgs{Collection: "items", To: to}, "0 0 0 1")
			if len(info.Skipped) != 1 || !strings.Contains(info.Skipped[0].Reason, "item of "+name) {
				t.Errorf("skipped: %v", info.Skipped)
			}
			c.checkBodies(name, map[string]string{"o": `{"item":"` + name + `"}`})
		}
	})
}
