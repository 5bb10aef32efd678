package migration

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/migrate"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/fsm/testutil"
)

var (
	firstSeed = flag.Int("seed", 1, "the first seed of TestUndoRestoresEverything")
	seeds     = flag.Int("seeds", 12, "how many it tries")
)

// world is a database of three random collections. users and items reference users; log may be capped.
type world struct {
	*fixture
	*rand.Rand
	items, log *client.Collection
	size       int // of the ranges of IDs and unique values
	kills      int
}

func (w *world) all() []*client.Collection { return []*client.Collection{w.users, w.items, w.log} }

func (w *world) id() string { return fmt.Sprint("d", w.IntN(w.size)) }

func (w *world) name() string {
	return fmt.Sprint([]string{"name", "NAME"}[w.IntN(2)], w.IntN(2*w.size))
}

func (w *world) create() {
	w.size = []int{8, 40, 300}[w.IntN(3)]
	w.items, w.log = w.db.Collection(w.database+".items"), w.db.Collection(w.database+".log")
	for _, c := range w.all() {
		o := client.CollectionOptions{}
		if w.IntN(3) > 0 {
			o.Order = api.OrderByInsertion
		}
		if c == w.log && w.IntN(3) > 0 {
			o.Order, o.CappedBytes, o.CappedDocuments = api.OrderByInsertion, 1<<20, uint64(w.size/2)
		}
		if w.IntN(2) == 0 {
			w.must(w.db.CreateCollatedCollection(w.ctx, c.Name(), o, client.D{"locale": "en", "strength": 2}))
		} else {
			w.must(w.db.CreateCollection(w.ctx, c.Name(), o))
		}
	}
	bulk := w.db.Bulk()
	for i := range w.size {
		id := fmt.Sprint("d", i)
		bulk.Put(w.users, id, client.D{"name": fmt.Sprint("name", i), "n": i, "user": w.id()})
		bulk.Put(w.items, id, client.D{"name": fmt.Sprint("name", i), "n": i, "user": []string{w.id(), w.id()}})
		bulk.Put(w.log, id, client.D{"n": i})
	}
	w.must(bulk.Do(w.ctx))
	for _, c := range w.all()[:2] {
		if w.IntN(4) > 0 {
			x, err := c.CreateIndex(w.ctx, client.Index{Fields: []string{"name"}, Unique: true})
			w.must(nil, errors.Join(err, c.AwaitIndex(w.ctx, x.Name)))
		}
		if w.IntN(4) > 0 {
			action := []reference.Action{client.Restrict, client.Cascade, client.SetNull}[w.IntN(3)]
			w.must(nil, c.AddReference(w.ctx, client.Reference{Field: "user", To: w.users.Name(), OnDelete: action}))
			w.must(nil, c.AwaitReference(w.ctx, "user"))
		}
	}
}

// write runs random transactions. The rules reject some of them.
func (w *world) write() {
	for range 10 + w.size/4 {
		seed := w.Uint64()
		err := w.db.Transact(w.ctx, func(tx *client.Tx) error {
			again := *w // a retry makes the same writes
			again.Rand = rand.New(rand.NewPCG(seed, 0))
			return again.writeOnce(tx)
		})
		if !errors.Is(err, client.ErrDuplicate) && !errors.Is(err, client.ErrReferenceViolation) && !errors.Is(err, client.ErrNotFound) {
			w.must(nil, err)
		}
	}
}

func (w *world) writeOnce(tx *client.Tx) (err error) {
	c := tx.Collection(w.all()[w.IntN(3)].Name())
	switch w.IntN(6) {
	case 0:
		return c.Delete(w.id())
	case 1: // the document moves to the end of the insertion order
		id := w.id()
		return errors.Join(c.Delete(id), c.Put(id, client.D{"name": w.name(), "n": 0}))
	case 2: // new users form a chain or a cycle, and an old document references them
		users, first, n := tx.Collection(w.users.Name()), w.IntN(w.size), 1+w.IntN(6)
		link := func(i int) string { return fmt.Sprint("new", first, "-", i) }
		last := []string{link(0), link(n - 1)}[w.IntN(2)]
		for i := range n {
			next := link(i + 1)
			if i == n-1 {
				next = last
			}
			err = errors.Join(err, users.Put(link(i), client.D{"name": link(i), "n": 0, "user": next}))
		}
		return errors.Join(err, c.Put(w.id(), client.D{"name": w.name(), "n": 0, "user": link(0)}))
	case 3: // unique values rotate
		var docs []client.D
		var ids []string
		for _, i := range w.Perm(w.size)[:2+w.IntN(4)] {
			var d client.D
			if id := fmt.Sprint("d", i); c.GetInto(w.ctx, id, &d) == nil {
				docs, ids = append(docs, client.D{"name": d["name"], "n": 1}), append(ids, id)
			}
		}
		for i, id := range ids {
			err = errors.Join(err, c.Put(id, docs[(i+1)%len(docs)]))
		}
		return err
	}
	return c.Put(w.id(), client.D{"name": w.name(), "n": w.IntN(100), "user": w.id()})
}

// state has the documents in their natural order, the definitions, and what some writes and queries do.
func (w *world) state() (all []string) {
	for _, c := range w.all() {
		for d, err := range c.Find(w.ctx, client.D{}) {
			w.must(nil, err)
			all = append(all, fmt.Sprint(c.Name(), " ", d.ID, " ", d.CreatedAt, " ", d.Body()))
		}
		indexes, err := c.Indexes(w.ctx)
		w.must(nil, err)
		var definition []string
		for _, x := range indexes {
			definition = append(definition, fmt.Sprint(x.Name, x.Fields, x.Unique))
		}
		references, err := c.References(w.ctx)
		w.must(nil, err)
		schema, err := c.Schema(w.ctx)
		w.must(nil, err)
		slices.Sort(definition)
		all = append(all, fmt.Sprint(definition, references, schema != nil))
		for i := range 4 {
			n, err := c.CountWhere(w.ctx, client.D{"name": fmt.Sprint("NAME", i)})
			all = append(all, fmt.Sprint("count ", n, err))
		}
	}
	for _, probe := range []client.D{{"name": "name1"}, {"name": "NAME2"}, {"name": "probe", "user": "nobody"}, {"name": "probe", "user": "d3"}} {
		for _, c := range w.all()[:2] {
			_, err := c.Insert(w.ctx, "probe", probe)
			all = append(all, fmt.Sprint("insert ", probe, err))
			if err == nil {
				w.must(c.Delete(w.ctx, "probe"))
			}
		}
	}
	return all
}

func (w *world) compare(what string, want []string) {
	w.Helper()
	got := w.state()
	for i := range max(len(got), len(want)) {
		if i >= min(len(got), len(want)) || got[i] != want[i] {
			w.Fatalf("after %s, line %d of the state is\n%q\nand was\n%q", what, i, got[min(i, len(got)-1)], want[min(i, len(want)-1)])
		}
	}
}

// migrations returns files with random steps that can all be applied.
func (w *world) migrations() []migrate.Migration {
	steps := []string{
		`- update: {collection: "@.users", update: {$inc: {n: 1}}}`,
		`- update: {collection: "@.items", filter: {name: {$lt: NAME3}}, update: {$mul: {n: 3}}}`,
		`- update: {collection: "@.items", update: [$set: {name: {$concat: [x, $name]}}]}`,
		`- update: {collection: "@.users", filter: {_id: {$in: [d1, d2, d5]}}, update: {$set: {seen: true}}}`,
		`- createIndex: {collection: "@.items", fields: [n]}`,
		`- setSchema: {collection: "@.items", validator: {n: {$ne: text}}}`,
		`- addReference: {collection: "@.items", field: owner, to: "@.users"}`,
		`- renameCollection: {collection: "@.users", to: "@.people"}
- update: {collection: "@.people", update: {$inc: {n: 5}}}
- renameCollection: {collection: "@.people", to: "@.users"}`,
		`- expand: {collection: "@.users", forward: {m: $n}, reverse: {n: $m}}`,
	}
	var chosen []string
	for _, step := range steps {
		if w.IntN(2) == 0 {
			chosen = append(chosen, step)
		}
	}
	return w.files(chosen...)
}

// interrupt repeats a command until it succeeds. At random events its process dies, or its job is canceled.
func (w *world) interrupt(command func(context.Context, *migrate.Migrator) error) {
	for attempt := 0; ; attempt++ {
		ctx, die := context.WithCancel(w.ctx)
		countdown, killed := w.IntN(4+3*attempt), false
		err := command(ctx, w.migrator(func(e migrate.Event) {
			if countdown--; countdown != -1 {
				return
			}
			killed = true
			if e.Job != nil && !e.Job.Ended() && w.IntN(2) == 0 {
				_, _ = w.db.CancelJob(w.ctx, e.Job.ID) // it may have ended
			} else {
				die()
			}
		}))
		die()
		if err == nil || !killed && attempt > 40 {
			w.must(nil, err)
			return
		}
		if !killed && !strings.Contains(err.Error(), "canceled") {
			w.Fatal(err)
		}
		w.kills++
	}
}

// revert cancels and resumes its job at random moments, and returns the job's counts.
func (w *world) revert(o client.RevertOptions) string {
	var names []string
	for _, i := range w.Perm(3) {
		names = append(names, w.all()[i].Name())
	}
	job, err := w.db.Revert(w.ctx, names, o)
	w.must(nil, err)
	for attempt := 0; ; attempt++ {
		for range w.IntN(5 << min(attempt, 8)) {
			w.must(w.db.Job(w.ctx, job.ID))
		}
		if attempt < 8 {
			_, _ = w.db.CancelJob(w.ctx, job.ID) // it may have ended
		}
		if job, err = w.db.WaitJob(w.ctx, job.ID, nil); job.State != api.JobCanceled {
			break
		}
		w.kills++
		w.must(w.db.SubmitJob(w.ctx, client.JobSubmission{ID: job.ID, Resume: true}))
	}
	if w.must(nil, err); job.Value("skipped") > 0 {
		w.Fatalf("the revert has skipped %v", job.Skipped)
	}
	return fmt.Sprint(job.Value("restored"), job.Value("reinserted"), job.Value("deleted"))
}

func TestUndoRestoresEverything(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+testutil.Rounds(*seeds, 3); seed++ {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			w := &world{fixture: newFixture(t, 0), Rand: rand.New(rand.NewPCG(uint64(seed), 60))}
			w.create()
			original := w.state()
			before, err := w.db.StrictNow(w.ctx)
			w.must(nil, err)

			w.write()
			written, files, finish := w.state(), w.migrations(), w.IntN(2) == 0
			w.interrupt(func(ctx context.Context, m *migrate.Migrator) error {
				_, err := m.Up(ctx, files, migrate.UpOptions{Finish: finish})
				return err
			})
			w.interrupt(func(ctx context.Context, m *migrate.Migrator) error {
				_, err := m.DownTo(ctx, 0)
				return err
			})
			w.compare("up and down", written)

			w.write()
			written = w.state()
			predicted := w.revert(client.RevertOptions{To: before, DryRun: true})
			w.compare("the dry run", written)
			if counts := w.revert(client.RevertOptions{To: before}); counts != predicted {
				t.Errorf("the revert has restored, reinserted and deleted %s, and its dry run %s", counts, predicted)
			}
			w.compare("the revert", original)
			t.Logf("%d documents each, %d migrations, %d interruptions, reverted %s", w.size, len(files), w.kills, predicted)
		})
	}
}

// A chain and a star of new documents are longer than a batch. One of them is referenced from outside.
func TestRevertOfLargeGraphs(t *testing.T) {
	f := newFixture(t, 1)
	outside := f.db.Collection(f.database + ".outside")
	f.must(outside.Put(f.ctx, "o", client.D{}))
	for _, c := range []*client.Collection{f.users, outside} {
		f.must(nil, c.AddReference(f.ctx, client.Reference{Field: "parent", To: f.users.Name(), OnDelete: client.Cascade}))
		f.must(nil, c.AwaitReference(f.ctx, "parent"))
	}
	before, err := f.db.StrictNow(f.ctx)
	f.must(nil, err)
	f.must(nil, f.db.Transact(f.ctx, func(tx *client.Tx) error {
		c := tx.Collection(f.users.Name())
		err := c.Put("chain0", client.D{})
		for i := range 600 {
			err = errors.Join(err, c.Put(fmt.Sprint("chain", i+1), client.D{"parent": fmt.Sprint("chain", i)}))
			err = errors.Join(err, c.Put(fmt.Sprint("star", i), client.D{"parent": "chain0"}))
		}
		return errors.Join(err, tx.Collection(outside.Name()).Put("o", client.D{"parent": "chain199"}))
	}))
	for _, dry := range []bool{true, false} {
		job := f.await(f.users.Revert(f.ctx, client.RevertOptions{To: before, DryRun: dry}))
		if job.Value("deleted") != 1001 || job.Value("skipped") != 200 {
			t.Errorf("dry run %v: %v", dry, job.Values)
		}
	}
	f.count(outside, `{"parent":"chain199"}`, 1)
	f.await(f.db.Revert(f.ctx, []string{f.users.Name(), outside.Name()}, client.RevertOptions{To: before}))
	f.count(f.users, `{}`, 1)
}

func TestJobsUseAnIndex(t *testing.T) {
	f := newFixture(t, 300)
	before, err := f.db.StrictNow(f.ctx)
	f.must(nil, err)
	events, err := f.m.Up(f.ctx, f.files(`- update: {collection: "@.users", filter: {_id: {$in: ["7", "8"]}}, update: {$inc: {n: 1}}}`), migrate.UpOptions{})
	if err != nil || events[0].Job.Done != 2 {
		t.Fatalf("the update: %+v, %v", events[0].Job, err)
	}
	if job := f.await(f.users.Revert(f.ctx, client.RevertOptions{To: before, Where: json.RawMessage(`{"_id":"7"}`)})); job.Done != 2 {
		t.Errorf("the revert has visited %d documents", job.Done)
	}
	f.count(f.users, `{"n":1}`, 1)
}
