package search_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/routertest"
)

func (c corpus) logEntries() (n uint64) {
	for _, g := range c.Groups {
		n += g.Machine.Applied()
	}
	return n
}

// A search with a limit equals one at a snapshot, and writes no log entry if the index is as at the previous search.
func TestOptimisticSearch(t *testing.T) { routertest.InVirtualTime(t, testOptimisticSearch) }

func testOptimisticSearch(t *testing.T) {
	rng := rand.New(rand.NewPCG(2, 2))
	c := newCorpus(t, 3, searchIndex(t, everyType))
	for i := range 200 {
		c.put(fmt.Sprint(i), randomDocument(rng))
	}
	for range 60 {
		spec := randomOperator(rng, 0)
		c.put(fmt.Sprint(rng.IntN(300)), randomDocument(rng))
		afterWrite := c.search(spec, api.FindRequest{Limit: 5, NoCursor: true})
		entries := c.logEntries()
		repeated := c.search(spec, api.FindRequest{Limit: 5, NoCursor: true})
		if c.logEntries() != entries {
			t.Errorf("%s has written to the log", spec)
		}
		want := c.search(spec, api.FindRequest{Limit: 5})
		if !slices.Equal(afterWrite, want) || !slices.Equal(repeated, want) {
			t.Fatalf("%s finds %v and %v, want %v", spec, afterWrite, repeated, want)
		}
	}
}

// The scores depend on documents that do not match, and the terms on those that no document had.
func TestOptimisticSearchValidatesStatistics(t *testing.T) {
	routertest.InVirtualTime(t, testOptimisticSearchValidatesStatistics)
}

func testOptimisticSearchValidatesStatistics(t *testing.T) {
	for _, tc := range []struct{ id, body string }{{"new", `{"t":"other"}`}, {"b", `{"t":"coffer"}`}} {
		const spec = `{"text":{"path":"t","query":"coffee","fuzzy":{}}}`
		c := newCorpus(t, 1, searchIndex(t, `{"mappings":{"fields":{"t":{"type":"string"}}}}`), `{"t":"coffee"}`)
		for i := range 40 {
			c.put(fmt.Sprint(i), `{"t":"other"}`)
		}
		c.put("b", `{"t":"other"}`)
		before := c.search(spec, api.FindRequest{})
		var once sync.Once
		c.Groups[1].Looks = func(validates bool) {
			if validates {
				once.Do(func() { c.put(tc.id, tc.body) })
			}
		}
		got := c.search(spec, api.FindRequest{Limit: 5, NoCursor: true})
		if want := c.search(spec, api.FindRequest{}); !slices.Equal(got, want) || slices.Equal(got, before) {
			t.Errorf("%s was not noticed: found %v, want %v", tc.body, got, want)
		}
	}
}
