package engine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/routertest"
)

// Attempts of a retryable batch end at random statements and on random nodes, so they choose different runs.
// Each statement takes effect once, and every attempt returns the same result for it.
func TestRetriedBatch(t *testing.T) {
	const documents = 12
	c := routertest.NewFakeCluster(t, 2, 1)
	node := func(i int) *Session { return routertest.Component[*Engine](c.Nodes[c.Ids[i]].Router).NewSession(nil) }
	want := make([]int64, documents)
	for i := range documents {
		c.Put("n1", "c", strconv.Itoa(i), routertest.M{"k": i, "n": 0})
	}
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		all := make([]Statement, 3+random.IntN(40))
		for i := range all {
			k := random.IntN(documents + 1) // the last one matches nothing
			filter := []string{`{"_id":"%d"}`, `{"k":%d}`}[random.IntN(2)]
			all[i] = Statement{Collection: "c", Filter: routertest.Value(t, fmt.Sprintf(filter, k)), Update: routertest.Value(t, `{"$inc":{"n":1}}`)}
			if k < documents {
				want[k]++
			}
		}
		options := BatchOptions{Ordered: true, Retry: &OperationID{Key: "session", Number: int64(seed)}}
		modified := map[int]uint64{}
		for _, n := range []int{2 + random.IntN(len(all)-1), 2 + random.IntN(len(all)-1), len(all), len(all)} {
			results, err := node(random.IntN(2)).Execute(t.Context(), options, all[:n])
			if err != nil || len(results) != n {
				t.Fatalf("seed %d: %d results of %d: %v", seed, len(results), n, err)
			}
			for i, r := range results {
				if before, seen := modified[i]; r.Err != nil || seen && before != r.Modified {
					t.Fatalf("seed %d, statement %d: %+v, and %d modified before", seed, i, r, before)
				}
				modified[i] = r.Modified
			}
		}
		for k := range documents {
			d, err := node(0).Document(t.Context(), "c", strconv.Itoa(k))
			if err != nil {
				t.Fatal(err)
			}
			if got := intField(d.Body, "n"); got != want[k] {
				t.Fatalf("seed %d: a statement was lost or applied twice: %s, want n = %d", seed, doc.Raw(d.Body), want[k])
			}
		}
	}
}

// The released build ignores the error in a session record. It advances by the documents that a result counts,
// so the result of a rejected document must count it.
func TestRecordedFailureCountsItsDocument(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 1)
	s, ctx := nodeSession(c), t.Context()
	c.Put("n1", "c", "b", routertest.M{})
	op := &OperationID{Key: "session", Number: 1}
	all := []Insertion{{ID: "a", Body: doc.Raw{0xc1}}, {Index: 1, ID: "c", Body: doc.EmptyMap()}} // the first body is invalid
	did, err := s.Insert(ctx, BatchOptions{Retry: op}, "c", all, func(InsertFailure) *api.Error { return &api.Error{Mongo: 2} })
	if err != nil || did.Inserted != 1 || len(did.Failures) != 1 {
		t.Fatalf("%+v, %v", did, err)
	}
	id, _ := s.recordID(ctx, op, "c", "a", "0")
	record, err := s.Document(ctx, api.SessionRecords, id)
	if err != nil || record == nil || !strings.Contains(doc.Raw(record.Body).String(), `"taken":[0]`) {
		t.Errorf("%+v, %v", record, err)
	}
}

// Eight attempts of a batch on one node log as many entries as one.
func TestConcurrentAttemptsDoNotContend(t *testing.T) {
	routertest.InVirtualTime(t, func(t *testing.T) {
		c := routertest.NewFakeCluster(t, 1, 2)
		var all []Statement
		for i := range 200 {
			c.Put("n1", "c", strconv.Itoa(i), routertest.M{"n": 0})
			filter := routertest.Value(t, fmt.Sprintf(`{"_id":"%d"}`, i))
			all = append(all, Statement{Collection: "c", Filter: filter, Update: routertest.Value(t, `{"$inc":{"n":1}}`)})
		}
		logged := func() (entries uint64) {
			for _, g := range c.Groups {
				g.Mu.Lock()
				entries += g.Index
				g.Mu.Unlock()
			}
			return entries
		}
		entriesOf := func(number int64, attempts int) uint64 {
			before := logged()
			var running sync.WaitGroup
			for range attempts {
				running.Go(func() {
					options := BatchOptions{Retry: &OperationID{Key: "session", Number: number}}
					if results, err := nodeSession(c).Execute(t.Context(), options, slices.Clone(all)); err != nil || len(results) != len(all) {
						t.Errorf("%d results, %v", len(results), err)
					}
				})
			}
			running.Wait()
			time.Sleep(time.Minute) // until the commits are resolved
			return logged() - before
		}
		one, eight := entriesOf(1, 1), entriesOf(2, 8)
		t.Logf("%d entries for one attempt, %d for eight", one, eight)
		if eight > 2*one {
			t.Error("the attempts contend")
		}
	})
}
