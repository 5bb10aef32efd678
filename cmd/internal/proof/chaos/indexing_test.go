package chaos

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

var (
	indexingName  = flag.String("indexing", "shop", "the workload of BenchmarkAutomaticIndexing: shop or helpdesk")
	indexingDocs  = flag.Int("indexing.docs", 12_000, "its documents")
	indexingRate  = flag.Int("indexing.rate", 40, "its operations per second")
	indexingQuiet = flag.Duration("indexing.quiet", 10*time.Minute, "how long it must make no decision")
)

// indexWorkload is the load on one collection. Its texts are JSON in which <N> is a random number below N.
type indexWorkload struct {
	document string
	before   []indexOperation // 20 query shapes, and writes
	best     []string         // the indexes that a person picks for them: "FIELDS [INCLUDED]"
	after    []indexOperation // the shifted load
	harmful  string           // fields of an index that costs the shifted load more than it gains
}

type indexOperation struct {
	weight int    // 0 means 1
	kind   string // find, count, distinct, aggregate, updateWhere, deleteWhere; of a random ID: get, put, update
	query  string // the filter, or the pipeline
	update string
	sort   string // comma-separated, as are fields
	fields string // the projection, or the field of distinct
	limit  int
}

// indexWorkloads is filled by the files that define them.
var indexWorkloads = map[string]*indexWorkload{}

// BenchmarkAutomaticIndexing runs a workload at a fixed rate on two clusters: one in the mode auto, and one with
// hand-picked indexes. Their CPU time is compared over the same period. While the first must then stay as
// it is, the second gets the mode auto, a shift of the load, and a harmful index.
func BenchmarkAutomaticIndexing(b *testing.B) {
	w := indexWorkloads[*indexingName]
	if w == nil {
		b.Fatalf("there is no workload %q", *indexingName)
	}
	auto, manual := newIndexRun(b, w), newIndexRun(b, w)
	for _, text := range w.best {
		manual.create(text, false)
	}
	auto.start()
	time.Sleep(5 * time.Second)
	before := auto.cpuPerOperation(15 * time.Second)
	auto.setMode(0)
	took := auto.settle()
	manual.start()
	time.Sleep(10 * time.Second)
	var best float64
	var measuring sync.WaitGroup
	decided := len(auto.decisions())
	measuring.Go(func() { best = manual.cpuPerOperation(time.Minute) })
	after := auto.cpuPerOperation(time.Minute)
	measuring.Wait()
	b.Logf("CPU per operation: %.0f µs without indexes, %.0f µs in auto (%.1f times less; last decision after %v), %.0f µs hand-picked (auto is %.2f times that)",
		before, after, before/after, took.Round(time.Second), best, after/best)
	b.Logf("automatic indexes: %q", auto.indexes())
	if before < 5*after || after > 1.3*best || took > 5*time.Minute {
		b.Error("auto must take a fifth of the CPU time within five minutes, and at most 1.3 times that of the hand-picked indexes")
	}
	quietUntil := time.Now().Add(*indexingQuiet - time.Minute)

	manual.shift(auto.indexInfos())

	time.Sleep(time.Until(quietUntil))
	if later := auto.decisions()[decided:]; len(later) > 0 {
		b.Errorf("decisions under a steady load: %+v", later)
	} else {
		b.Logf("no decision in %v", max(*indexingQuiet, time.Since(quietUntil)+*indexingQuiet).Round(time.Second))
	}
}

// shift begins with the automatic indexes of the first load, changes the load, plants a harmful index, and
// restarts each node on the way.
func (r *indexRun) shift(initial []client.IndexInfo) {
	for _, x := range r.indexInfos() {
		r.must(nil, r.coll.DropIndex(r.t.Context(), x.Name))
	}
	for _, x := range initial {
		r.must(r.coll.CreateIndex(r.t.Context(), x.Index))
	}
	for _, x := range initial {
		r.must(nil, r.coll.AwaitIndex(r.t.Context(), x.Name))
	}
	r.setMode(time.Minute)
	r.operations.Store(&r.w.after)
	began := time.Now()
	r.await("a new candidate", func() bool { return r.decided("build", "") })
	for _, n := range r.c.Nodes {
		r.faulty.Store(true)
		n.Kill()
		r.must(nil, n.restart(r.t.Context()))
		r.must(nil, r.c.WaitReady(r.t.Context()))
	}
	r.await("new indexes, and the drop of old ones", func() bool {
		advice, err := r.coll.IndexAdvice(r.t.Context())
		return err == nil && len(advice.Proposals)+len(advice.Removals) == 0 && r.decided("publish", "") && r.decided("drop", "") &&
			!slices.ContainsFunc(r.indexInfos(), func(x client.IndexInfo) bool { return x.Hidden })
	})
	r.t.Logf("%v after the shift: %q", time.Since(began).Round(time.Second), r.indexes())

	r.setMode(0) // so that the index is judged by its cost, and does not expire as unused
	began = time.Now()
	name := r.create(r.w.harmful, true)
	r.await("the revert of "+name, func() bool { return r.decided("revert", name) && r.decided("drop", name) })
	r.t.Logf("the harmful index was dropped after %v", time.Since(began).Round(time.Second))
}

type indexRun struct {
	t          testing.TB
	w          *indexWorkload
	c          *Cluster
	coll       *client.Collection
	operations atomic.Pointer[[]indexOperation]
	done       atomic.Int64
	faulty     atomic.Bool // nodes have been killed, so operations may fail
}

func newIndexRun(t testing.TB, w *indexWorkload) *indexRun {
	r := &indexRun{t: t, w: w, c: start(t, Options{})}
	db, rng := dial(t, r.c), rand.New(rand.NewPCG(1, 0))
	r.coll = db.Collection("c")
	r.operations.Store(&w.before)
	for first := 0; first < *indexingDocs; first += 1000 {
		bulk := db.Bulk()
		for i := first; i < min(first+1000, *indexingDocs); i++ {
			bulk.Put(r.coll, fmt.Sprint("d", i), r.fill(w.document, rng))
		}
		r.must(bulk.Do(t.Context()))
	}
	t.Cleanup(func() {
		if out, _ := r.c.Command(context.Background(), "index", "decisions", "c"); t.Failed() {
			t.Log(out)
		}
	})
	return r
}

func (r *indexRun) must(_ any, err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

var randomNumber = regexp.MustCompile(`<\d+>`)

func (r *indexRun) fill(text string, rng *rand.Rand) client.Raw {
	if text == "" {
		return nil
	}
	raw, err := doc.Form2.FromJSON([]byte(randomNumber.ReplaceAllStringFunc(text, func(match string) string {
		n, _ := strconv.Atoi(match[1 : len(match)-1])
		return strconv.Itoa(rng.IntN(n))
	})))
	if err != nil {
		r.t.Errorf("%s: %v", text, err)
	}
	return raw
}

// start sends the operations in turn at the fixed rate, or as fast as eight clients can, until the test ends.
func (r *indexRun) start() {
	var clients sync.WaitGroup
	var next atomic.Int64
	ctx, tick := r.t.Context(), time.NewTicker(time.Second/time.Duration(*indexingRate))
	r.t.Cleanup(func() { clients.Wait(); tick.Stop() })
	for i := range 8 {
		clients.Go(func() {
			for rng := rand.New(rand.NewPCG(2, uint64(i))); ; r.done.Add(1) {
				select {
				case <-ctx.Done():
					return
				case <-tick.C:
				}
				var turns []indexOperation
				for _, op := range *r.operations.Load() {
					turns = append(turns, slices.Repeat([]indexOperation{op}, max(op.weight, 1))...)
				}
				op := turns[int(next.Add(1))%len(turns)]
				if err := r.send(ctx, &op, rng); err != nil && ctx.Err() == nil && !r.faulty.Load() {
					r.t.Errorf("%+v: %v", op, err)
					return
				}
			}
		})
	}
}

func (r *indexRun) send(ctx context.Context, op *indexOperation, rng *rand.Rand) (err error) {
	id, query, update := fmt.Sprint("d", rng.IntN(*indexingDocs)), r.fill(op.query, rng), r.fill(op.update, rng)
	switch op.kind {
	case "get":
		_, err = r.coll.Get(ctx, id)
	case "put":
		_, err = r.coll.Put(ctx, id, r.fill(r.w.document, rng))
	case "update":
		_, err = r.coll.Update(ctx, id, update)
	case "updateWhere":
		_, err = r.coll.UpdateWhere(ctx, query, update)
	case "deleteWhere":
		_, err = r.coll.DeleteWhere(ctx, query)
	case "count":
		_, err = r.coll.CountWhere(ctx, query)
	case "distinct":
		_, err = r.coll.Distinct(ctx, op.fields, query)
	case "aggregate":
		for _, err = range r.coll.Aggregate(ctx, query) {
		}
	case "find":
		var opts []client.ReadOption
		if op.limit > 0 {
			opts = append(opts, client.Limit(op.limit))
		}
		if op.sort != "" {
			opts = append(opts, client.Sort(strings.Split(op.sort, ",")...))
		}
		if op.fields != "" {
			opts = append(opts, client.Fields(strings.Split(op.fields, ",")...), client.Bare())
		}
		for _, err = range r.coll.Find(ctx, query, opts...) {
		}
	default:
		return fmt.Errorf("there is no operation %q", op.kind)
	}
	if op.kind != "find" && slices.Contains([]api.Code{api.CodeNotFound, api.CodeTxnConflict}, api.CodeOf(err)) {
		return nil // another operation has deleted or changed the document
	}
	return err
}

// cpuPerOperation returns the microseconds of all nodes.
func (r *indexRun) cpuPerOperation(period time.Duration) float64 {
	done := r.done.Load()
	before, errBefore := r.c.cpuTime()
	time.Sleep(period)
	after, errAfter := r.c.cpuTime()
	if err := errors.Join(errBefore, errAfter); err != nil {
		r.t.Error(err)
	}
	return float64((after - before).Microseconds()) / float64(r.done.Load()-done)
}

func (r *indexRun) setMode(unusedAfter time.Duration) {
	r.must(nil, r.coll.SetIndexing(r.t.Context(), client.Indexing{Mode: client.IndexingAuto, UnusedSeconds: uint64(unusedAfter.Seconds())}))
}

// create builds an index, and returns its name. With automatic the advisor owns it.
func (r *indexRun) create(text string, automatic bool) string {
	fields, included, covering := strings.Cut(text, " ")
	x := client.Index{Fields: strings.Split(fields, ",")}
	if covering {
		x.Include = strings.Split(included, ",")
	}
	if automatic {
		spec := api.IndexSpec{Include: x.Include}
		for _, f := range x.Fields {
			path, descending := strings.CutPrefix(f, "-")
			spec.Fields = append(spec.Fields, api.IndexField{Path: path, Descending: descending})
		}
		x.Name = spec.AutomaticName()
	}
	info, err := r.coll.CreateIndex(r.t.Context(), x)
	r.must(nil, err)
	r.must(nil, r.coll.AwaitIndex(r.t.Context(), info.Name))
	return info.Name
}

func (r *indexRun) indexInfos() []client.IndexInfo {
	all, err := r.coll.Indexes(r.t.Context())
	r.must(nil, err)
	return all
}

func (r *indexRun) indexes() (all []string) {
	for _, x := range r.indexInfos() {
		text := strings.Join(x.Fields, ",")
		if len(x.Include) > 0 {
			text += " include " + strings.Join(x.Include, ",")
		}
		if x.Where != nil {
			text += fmt.Sprint(" where ", x.Where)
		}
		all = append(all, text)
	}
	return all
}

func (r *indexRun) decisions() []client.IndexReport {
	advice, err := r.coll.IndexAdvice(r.t.Context())
	r.must(nil, err)
	return advice.Decisions
}

func (r *indexRun) decided(action, name string) bool {
	return slices.ContainsFunc(r.decisions(), func(d client.IndexReport) bool { return d.Action == action && strings.HasPrefix(d.Name, name) })
}

func (r *indexRun) await(what string, ok func() bool) {
	r.t.Helper()
	for end := time.Now().Add(7 * time.Minute); !ok(); time.Sleep(5 * time.Second) {
		if time.Now().After(end) {
			r.t.Fatalf("timed out waiting for %s; the indexes are %q", what, r.indexes())
		}
	}
}

// settle waits until the advisor has no proposal left and has checked each index that it has published. It
// returns the time to its last decision.
func (r *indexRun) settle() time.Duration {
	began := time.Now()
	var last time.Time
	r.await("the last decision", func() bool {
		advice, err := r.coll.IndexAdvice(r.t.Context())
		r.must(nil, err)
		all, indexes := advice.Decisions, r.indexInfos()
		pays := func(p client.IndexReport) bool { return p.GainMicros > 2*int64(p.WriteMicros) }
		if len(all) == 0 || slices.ContainsFunc(advice.Proposals, pays) {
			return false
		}
		last = time.UnixMilli(int64(all[len(all)-1].UnixMilli))
		checked := time.Since(last) > time.Duration(len(indexes)+3)*5*time.Second
		return checked && !slices.ContainsFunc(indexes, func(x client.IndexInfo) bool { return x.Hidden })
	})
	return last.Sub(began)
}
