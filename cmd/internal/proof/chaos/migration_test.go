package chaos

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

var (
	migratedDocuments = flag.Int("documents", 1_000_000, "how many documents BenchmarkMigrationUnderLoad migrates")
	migrationRate     = flag.Int("migration-rate", 400, "foreground operations a second in BenchmarkMigrationUnderLoad")
)

const splitName = `steps:
  - expand:
      collection: people
      forward:
        person.first: {$first: {$split: [$name, " "]}}
        person.last: {$last: {$split: [$name, " "]}}
      reverse:
        name: {$concat: [$person.first, " ", $person.last]}
`

const addToScore = `steps:
  - update: {collection: people, update: {$inc: {score: 1}}}
`

// TestMigrationUnderLoad renames and splits a field while old and new clients read and write, and undoes that.
// Then it finishes the expansion, and applies and undoes an update that is not idempotent. It kills the jobs'
// nodes, and checks every document after each stage.
func TestMigrationUnderLoad(t *testing.T) {
	// On a fast machine, a small job ends before its kills. Only a run with all kills counts.
	for _, documents := range []int{4000, 16_000, 64_000} {
		isTooSmall := false
		t.Run(fmt.Sprint(documents), func(t *testing.T) {
			m := newMigration(t, documents, 50) // jobs yield to the foreground, so a higher rate takes much longer
			m.endedEarly = func(format string, args ...any) {
				isTooSmall = true
				t.Logf(format, args...)
			}
			testMigration(t, m)
		})
		if !isTooSmall || t.Failed() {
			return
		}
	}
	t.Fatal("at every size, a job ended before its kills")
}

func testMigration(t *testing.T, m *migration) {
	m.split(2)
	m.undoSplit()

	m.migrate(0, "up")
	m.onlyNew.Store(true)
	m.migrate(0, "finish")
	m.must(m.check(t.Context(), false, true, 0))
	m.readOnly.Store(true) // down keeps a document that was changed
	m.must(os.WriteFile(filepath.Join(m.dir, "2_add_to_score.yaml"), []byte(addToScore), 0o644))
	m.migrate(1, "up")
	m.must(m.check(t.Context(), false, true, 1))
	m.migrate(1, "down", "--to", "0")
	m.must(m.check(t.Context(), true, false, 0))
}

// BenchmarkMigrationUnderLoad compares the foreground's p99 with and without a migration, whose node is killed
// five times. It measures until the first kill, after which the p99 is that of an election.
func BenchmarkMigrationUnderLoad(b *testing.B) {
	m := newMigration(b, *migratedDocuments, *migrationRate)
	baseline := func() waits {
		stop := m.start(b.Context())
		pause(b.Context(), 20*time.Second)
		taken, err := stop()
		m.must(err)
		return taken
	}
	baseline() // the nodes compact what the load has written
	before := baseline()
	during := m.split(5)
	b.Logf("foreground p99: %v before, %v during the job until the first kill (%d operations): ratio %.2f",
		before.p99(), during.p99(), len(during), float64(during.p99())/float64(before.p99()))
	b.Logf("with both shapes and no job: p99 %v", baseline().p99())
	m.undoSplit()
}

// migration is a cluster with people, and a folder of migrations for them.
type migration struct {
	*people
	t   testing.TB
	c   *Cluster
	dir string

	endedEarly func(format string, args ...any) // reports that a job has ended before its kills
}

func newMigration(t testing.TB, documents, rate int) *migration {
	c := start(t, Options{Shards: 8})
	m := &migration{&people{db: dial(t, c), rate: rate, names: make([]int, documents)}, t, c, t.TempDir(), t.Fatalf}
	m.must(m.load(t.Context()))
	m.must(os.WriteFile(filepath.Join(m.dir, "1_split_name.yaml"), []byte(splitName), 0o644))
	return m
}

func (m *migration) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *migration) split(kills int) waits {
	m.useNew.Store(true) // on the documents that have that shape
	during := m.migrate(kills, "up")
	m.must(m.check(m.t.Context(), true, true, 0))
	return during
}

func (m *migration) undoSplit() {
	m.useNew.Store(false)
	m.migrate(0, "down")
	m.must(m.check(m.t.Context(), true, false, 0))
	m.t.Logf("%d writes of the old shape and %d of the new one", m.oldWrites.Load(), m.newWrites.Load())
}

// migrate runs a command while the clients work, and returns how long their operations took before the first kill.
func (m *migration) migrate(kills int, args ...string) waits {
	m.t.Helper()
	ctx := within(m.t, 3*time.Hour)
	began, stop := time.Now(), m.start(ctx)
	defer stop()
	done, over := context.WithCancel(ctx)
	var killer sync.WaitGroup
	var killed []time.Time
	var killing error
	killer.Go(func() { killed, killing = killJobs(done, ctx, m.c, m.db, kills) })
	out, err := m.c.Command(ctx, slices.Concat([]string{"migrate"}, args, []string{"--dir", m.dir, "--timeout", "2m"})...)
	over()
	killer.Wait()
	taken, failed := stop()
	m.must(errors.Join(err, killing, failed))
	if len(killed) < kills {
		m.endedEarly("the job ended after %d of %d kills: use more documents", len(killed), kills)
	}
	summary, _, _ := strings.Cut(taken.String(), "\n")
	m.t.Logf("%s with %d kills: %.1f s\n\t%s\n\t%s",
		args[0], len(killed), time.Since(began).Seconds(), strings.TrimSpace(out), summary)
	return slices.DeleteFunc(taken, func(w wait) bool { return len(killed) > 0 && w.began.Add(w.took).After(killed[0]) })
}

func (ws waits) p99() time.Duration {
	sorted := slices.SortedFunc(slices.Values(ws), func(a, b wait) int { return int(a.took - b.took) })
	return sorted[(len(sorted)-1)*99/100].took
}

// killJobs kills and restarts the node that runs a job, at even intervals of the job's progress, until done ends.
func killJobs(done, ctx context.Context, c *Cluster, db *client.DB, kills int) (killed []time.Time, err error) {
	for ; len(killed) < kills && done.Err() == nil; pause(done, 200*time.Millisecond) {
		jobs, _, _ := db.Jobs(done) // it may fail during an election
		i := slices.IndexFunc(jobs, func(j client.JobInfo) bool {
			return j.State == api.JobRunning && len(j.Tasks) > 0 && j.Done*uint64(kills+4) > j.Total*uint64(len(killed)+2)
		})
		if i < 0 {
			continue
		}
		n := c.Nodes[slices.IndexFunc(c.Nodes, func(n *Node) bool { return n.ID == jobs[i].Tasks[0].Node })]
		killed = append(killed, time.Now())
		n.Kill()
		if err := n.restart(ctx); err != nil {
			return killed, err
		}
	}
	return killed, nil
}

// people has clients that each own some documents, so the last acknowledged name of each is known.
type people struct {
	db                        *client.DB
	rate                      int   // operations a second
	names                     []int // by document: how often it was renamed
	useNew, onlyNew, readOnly atomic.Bool
	oldWrites, newWrites      atomic.Int64
}

func (p *people) name(i int) (first, last string) {
	return fmt.Sprint("First", i, "v", p.names[i]), fmt.Sprint("Last", p.names[i])
}

func (p *people) load(ctx context.Context) error {
	for i := 0; i < len(p.names); {
		bulk := p.db.Bulk()
		for ; i < len(p.names) && bulk.Len() < 5000; i++ {
			first, last := p.name(i)
			bulk.Put(p.db.Collection("people"), fmt.Sprint(i), client.D{"city": "Paris", "name": first + " " + last, "score": i})
		}
		if _, err := bulk.Do(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (p *people) start(ctx context.Context) (stop func() (waits, error)) {
	const clients = 16
	running, cancel := context.WithCancel(ctx)
	every := time.Second * clients / time.Duration(p.rate)
	taken, errs := make([]waits, clients), make([]error, clients)
	var wg sync.WaitGroup
	for n := range clients {
		wg.Go(func() {
			for errs[n] == nil && running.Err() == nil {
				began := time.Now()
				errs[n] = p.operate(ctx, rand.IntN(len(p.names)/clients)*clients+n)
				taken[n] = append(taken[n], wait{began, time.Since(began)})
				pause(running, rand.N(2*every)-time.Since(began))
			}
		})
	}
	return func() (waits, error) {
		cancel()
		wg.Wait()
		return slices.Concat(taken...), errors.Join(errs...)
	}
}

// operate reads a document, and every other time renames it: by an update, by a replacement with one shape, or
// by one that carries the other shape along.
func (p *people) operate(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	c, id := p.db.Collection("people"), fmt.Sprint(i)
	stored, err := c.Get(ctx, id)
	if err != nil {
		return err
	}
	_, hasOld := stored.Get("name")
	_, hasNew := stored.Get("person")
	if err := p.compare(i, stored, hasOld || !hasNew, hasNew, -1); err != nil || p.readOnly.Load() || rand.IntN(2) == 0 {
		return err
	}
	d, err := stored.Map()
	if err != nil {
		return err
	}
	p.names[i]++
	first, last := p.name(i)
	field, value, writes := "name", any(first+" "+last), &p.oldWrites
	if p.onlyNew.Load() || hasNew && p.useNew.Load() && rand.IntN(2) == 0 {
		field, value, writes = "person", client.D{"first": first, "last": last}, &p.newWrites
	}
	writes.Add(1)
	// A copy of the other shape could arrive after the job has removed the expansion.
	switch d[field] = value; rand.IntN(3) {
	case 0:
		_, err = c.Update(ctx, id, client.Set(field, value))
	case 1:
		_, err = c.Put(ctx, id, client.D{"city": d["city"], field: value, "score": d["score"]})
	default:
		if _, err = c.Put(ctx, id, d, client.IfVersion(stored.Version)); errors.Is(err, client.ErrVersionConflict) {
			p.names[i], err = p.names[i]-1, nil
		}
	}
	return err
}

// compare checks a document. added is what migrations have added to its score; negative: unknown.
func (p *people) compare(i int, d *client.Document, hasOld, hasNew bool, added int) error {
	first, last := p.name(i)
	got, err := d.Map()
	want := client.D{"city": "Paris", "score": i + added}
	for _, name := range []string{"_id", "_version", "_createdAt", "_updatedAt"} {
		want[name] = got[name]
	}
	if added < 0 {
		want["score"] = got["score"]
	}
	if hasOld {
		want["name"] = first + " " + last
	}
	if hasNew {
		want["person"] = client.D{"first": first, "last": last}
	}
	if hasOld && hasNew {
		want[api.ExpansionMarker] = got[api.ExpansionMarker]
	}
	if err == nil && fmt.Sprint(got) != fmt.Sprint(want) {
		err = fmt.Errorf("document %d is %v, want %v", i, got, want)
	}
	return err
}

func (p *people) check(ctx context.Context, hasOld, hasNew bool, added int) error {
	n := 0
	for d, err := range p.db.Collection("people").Scan(ctx) {
		var i int
		if err == nil {
			_, err = fmt.Sscan(d.ID, &i)
		}
		if err == nil {
			err = p.compare(i, d, hasOld, hasNew, added)
		}
		if n++; err != nil {
			return err
		}
	}
	if n != len(p.names) {
		return fmt.Errorf("there are %d documents, want %d", n, len(p.names))
	}
	return nil
}
