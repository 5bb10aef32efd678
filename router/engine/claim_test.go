package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

// jobQueue is a cluster with the collection "jobs", whose documents are {state: "new", at: i, n: 0}.
type jobQueue struct {
	*routertest.FakeCluster
	t       *testing.T
	engines []*Engine
}

func newJobQueue(t *testing.T, nodes, groups, jobs int) *jobQueue {
	q := &jobQueue{FakeCluster: routertest.NewFakeCluster(t, nodes, groups), t: t}
	for _, id := range q.Ids {
		q.engines = append(q.engines, routertest.Component[*Engine](q.Nodes[id].Router))
	}
	for _, g := range q.Groups {
		g.Locks = new(routertest.FakeLocks)
	}
	req := api.WriteRequest{Collection: "jobs"}
	for i := range jobs {
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: strconv.Itoa(i), Body: routertest.Body(t, routertest.M{"state": "new", "at": i, "n": 0})})
	}
	if _, err := q.Write("n1", &req); err != nil {
		t.Fatal(err)
	}
	q.CreateIndex(t, "jobs", routertest.By("state", "at"))
	return q
}

// statement is a findAndModify that returns the new document.
func (q *jobQueue) statement(filter, sort, update string) Statement {
	value := func(text string) []byte { return routertest.Value(q.t, text) }
	return Statement{Collection: "jobs", Filter: value(filter), Sort: value(sort), Update: value(update), Return: session.ReturnNew}
}

func (q *jobQueue) claim() Statement {
	return q.statement(`{"state":"new"}`, `{"at":1}`, `{"$set":{"state":"run"},"$inc":{"n":1}}`)
}

// execute runs a statement as a retryable write of a worker's session.
func (q *jobQueue) execute(ctx context.Context, node, worker, number int, st Statement) StatementResult {
	options := BatchOptions{Retry: &OperationID{Key: strconv.Itoa(worker), Number: int64(number)}}
	results, err := q.engines[node].NewSession(nil).Execute(ctx, options, []Statement{st})
	if err != nil {
		return StatementResult{Err: err}
	}
	return results[0]
}

func (q *jobQueue) commitAttempts() (n uint64) {
	for _, e := range q.engines {
		for _, count := range e.Commits.TxnStats().Outcomes {
			n += count
		}
	}
	return n
}

// Eight workers on three gateways take turns. Each statement has one effect, in the order of the commits.
func TestContendedWrites(t *testing.T) {
	const workers, increment = 8, `{"$inc":{"n":1}}`
	for _, tc := range []struct {
		name, filter, sort, update string
		field                      string // of the returned document; it counts from first
		first, writes, jobs        int
	}{
		{"claims", `{"state":"new"}`, `{"at":1}`, `{"$set":{"state":"run"}}`, "at", 0, 800, 800},
		{"counter by ID", `{"_id":"0"}`, `{}`, increment, "n", 1, 400, 1},
		{"counter by filter", `{"state":"new","at":0}`, `{}`, increment, "n", 1, 400, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			q := newJobQueue(t, 3, 4, tc.jobs)
			st, results := q.statement(tc.filter, tc.sort, tc.update), make([]StatementResult, tc.writes)
			var all sync.WaitGroup
			for w := range workers {
				all.Go(func() {
					for i := w; i < tc.writes; i += workers {
						results[i] = q.execute(t.Context(), i%3, w, i, st)
					}
				})
			}
			all.Wait()
			value := func(r StatementResult) int { return int(intField(r.Document, tc.field)) }
			for i, r := range results {
				if r.Err != nil || r.Modified != 1 || i >= workers && value(r) <= value(results[i-workers]) {
					t.Fatalf("write %d failed, or precedes the worker's previous one: %+v", i, r)
				}
			}
			slices.SortFunc(results, func(a, b StatementResult) int { return value(a) - value(b) })
			for i, r := range results {
				if value(r) != tc.first+i || i > 0 && r.Timestamp < results[i-1].Timestamp {
					t.Fatalf("result %d is repeated or out of order: %s", i, r.Document)
				}
			}
			attempts, limit := q.commitAttempts(), uint64(tc.writes+200)
			if t.Logf("%d commit attempts", attempts); attempts > limit {
				t.Errorf("%d writes made more than %d commit attempts", tc.writes, limit)
			}
		})
	}
}

// An unsorted claim asks the leaders to validate its query only if it writes nothing.
func TestTentativeClaim(t *testing.T) {
	q := newJobQueue(t, 2, 4, 800)
	for _, g := range q.Groups {
		g.SetLeader("n2")
	}
	var validations atomic.Int64
	q.Intercept = func(_, _ placement.NodeID, kind api.Kind) error {
		if kind == api.KindUnchanged || kind == api.KindGlance {
			validations.Add(1)
		}
		return nil
	}
	for worker, tc := range []struct {
		filter, want string
		validated    bool
	}{
		{`{"state":"new","at":7}`, "7/1", false},
		{`{"state":"done"}`, "none", true},
		{`{"$expr":{"$eq":[{"$abs":"$at"},799]}}`, "799/1", false}, // without an index
	} {
		validations.Store(0)
		q.expect([]StatementResult{q.execute(t.Context(), 0, worker, 1, q.statement(tc.filter, `{}`, `{"$inc":{"n":1}}`))}, tc.want)
		if n := validations.Load(); n > 0 != tc.validated {
			t.Errorf("%s: %d validation requests", tc.filter, n)
		}
	}
}

// enqueue blocks the queue of the statements on the first node, and starts them in order. Worker i runs
// statement i under contexts[i], if there is one. release lets them run, and returns their results.
func (q *jobQueue) enqueue(number int, all []Statement, contexts ...context.Context) (release func() []StatementResult) {
	e, key := q.engines[0], queueKey(&all[0])
	if _, err := e.queues.wait(q.t.Context(), key, nil); err != nil {
		q.t.Fatal(err)
	}
	results := make([]StatementResult, len(all))
	var running sync.WaitGroup
	for i, st := range all {
		ctx := q.t.Context()
		if i < len(contexts) {
			ctx = contexts[i]
		}
		running.Go(func() { results[i] = q.execute(ctx, 0, i, number, st) })
		q.awaitWaiting(key, i+1)
	}
	return func() []StatementResult {
		e.queues.next(key)
		running.Wait()
		if len(e.queues.waiting) != 0 {
			q.t.Errorf("queues remain: %v", e.queues.waiting)
		}
		return results
	}
}

func (q *jobQueue) awaitWaiting(key string, n int) {
	routertest.Until(q.t, "the queue's length", func() bool { return len(q.engines[0].queues.peek(key, func(*claim) bool { return true })) == n })
}

// expect compares results with "job/n" for a claim, "none" and "error".
func (q *jobQueue) expect(results []StatementResult, want ...string) {
	q.t.Helper()
	var got []string
	for _, r := range results {
		switch {
		case r.Err != nil:
			got = append(got, "error")
		case r.Matched == 0:
			got = append(got, "none")
		default:
			got = append(got, fmt.Sprintf("%d/%d", intField(r.Document, "at"), intField(r.Document, "n")))
		}
	}
	if !slices.Equal(got, want) {
		q.t.Errorf("claimed %v, want %v: %+v", got, want, results)
	}
}

// Queued claims share a transaction, and get the results that they would get one after the other.
func TestSharedClaims(t *testing.T) {
	t.Run("one commit", func(t *testing.T) {
		q := newJobQueue(t, 1, 1, 3)
		all := slices.Repeat([]Statement{q.claim()}, 5)
		all[1].Fields = routertest.Value(t, `{"at":1}`)
		q.expect(q.enqueue(1, all)(), "0/1", "1/0", "2/1", "none", "none")
		if n := q.commitAttempts(); n != 2 {
			t.Errorf("%d commit attempts, want one with documents and one without", n)
		}
	})
	t.Run("a document still matches", func(t *testing.T) {
		q := newJobQueue(t, 1, 1, 5)
		touch := q.statement(`{"state":"new"}`, `{"at":1}`, `{"$inc":{"n":1}}`)
		q.expect(q.enqueue(1, []Statement{q.claim(), touch, q.claim(), q.claim()})(), "0/1", "1/1", "1/2", "2/1")
	})
	t.Run("an update fails", func(t *testing.T) {
		q := newJobQueue(t, 1, 1, 5)
		bad := q.statement(`{"state":"new"}`, `{"at":1}`, `{"$inc":{"state":1}}`)
		q.expect(q.enqueue(1, []Statement{q.claim(), bad, q.claim()})(), "0/1", "error", "1/1")
	})
	t.Run("one is a retry", func(t *testing.T) {
		q := newJobQueue(t, 2, 1, 5)
		q.expect([]StatementResult{q.execute(t.Context(), 1, 1, 1, q.claim())}, "0/1")
		q.expect(q.enqueue(1, slices.Repeat([]Statement{q.claim()}, 3))(), "1/1", "0/1", "2/1")
	})
	t.Run("one is canceled in the queue", func(t *testing.T) {
		q := newJobQueue(t, 1, 1, 5)
		ctx, cancel := context.WithCancel(t.Context())
		all := slices.Repeat([]Statement{q.claim()}, 3)
		release := q.enqueue(1, all, ctx)
		cancel()
		q.awaitWaiting(queueKey(&all[0]), 2)
		other := q.statement(`{"state":"new","at":4}`, `{}`, `{"$inc":{"n":1}}`)
		q.expect([]StatementResult{q.execute(t.Context(), 0, 9, 1, other)}, "4/1") // it is in no queue
		q.expect(release(), "error", "0/1", "1/1")
	})
	t.Run("the first is canceled in its commit", func(t *testing.T) {
		q := newJobQueue(t, 2, 1, 5)
		for _, g := range q.Groups {
			g.SetLeader("n2")
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		q.Intercept = func(_, _ placement.NodeID, kind api.Kind) error {
			if kind == api.KindGroupTxn && q.commitAttempts() == 0 {
				cancel()
				return errors.New("lost")
			}
			return nil
		}
		q.expect(q.enqueue(1, slices.Repeat([]Statement{q.claim()}, 3), ctx)(), "error", "1/1", "2/1")
		q.expect([]StatementResult{q.execute(t.Context(), 1, 0, 1, q.claim())}, "0/1")
	})
	t.Run("the lock is unavailable", func(t *testing.T) {
		q := newJobQueue(t, 2, 1, 5)
		for _, g := range q.Groups {
			g.SetLeader("n2")
		}
		q.Intercept = func(_, _ placement.NodeID, kind api.Kind) error {
			if kind == api.KindLock {
				return api.Refuse(api.CodeTxnConflict, "held by a node that has died")
			}
			return nil
		}
		q.expect(q.enqueue(1, slices.Repeat([]Statement{q.claim()}, 2))(), "0/1", "1/1")
	})
}
