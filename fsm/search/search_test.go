package search_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/testutil"
	. "github.com/impossibledb/idb/router/routertest"
	_ "github.com/impossibledb/idb/router/routertest/link"
)

// corpus is a collection in an in-memory cluster.
type corpus struct {
	*FakeCluster
	t *testing.T
}

func newCorpus(t *testing.T, groups int, spec api.IndexSpec, docs ...string) corpus {
	c := corpus{NewFakeCluster(t, 2, groups), t}
	c.Put("n1", "c", "first", map[string]any{})
	c.put("first", "")
	c.CreateIndex(t, "c", spec)
	for i, body := range docs {
		c.put(string(rune('a'+i)), body)
	}
	return c
}

func searchIndex(t *testing.T, definition string) api.IndexSpec {
	return api.IndexSpec{Name: "default", Kind: api.SearchIndex, Version: 2, Fields: []api.IndexField{{Path: "$**"}}, Options: Value(t, definition)}
}

// put writes a document, or deletes it if the body is empty.
func (c corpus) put(id, body string) api.WriteResult {
	item := api.WriteItem{Op: api.OpDelete, ID: id}
	if body != "" {
		item.Op, item.Body = api.OpPut, Value(c.t, body)
	}
	return c.One("n1", "c", item)
}

type hit struct {
	id    string
	score float64
}

// find reads all pages of a query.
func (c corpus) find(q api.FindRequest) (hits []hit, cost api.Cost, err error) {
	for q.Collection = "c"; ; {
		docs, page, err := c.Find(c.t.Context(), "n2", &q)
		if err != nil {
			return nil, cost, err
		}
		for _, d := range docs {
			v, _ := doc.Field(d.Meta, "score")
			score, _ := v.Float()
			hits = append(hits, hit{d.ID, score})
		}
		if cost = page.Cost; len(page.Cursor) == 0 || q.Limit != 0 && uint64(len(docs)) == q.Limit {
			return hits, cost, nil
		}
		if q.Cursor, q.After = page.Cursor, ""; q.Limit != 0 {
			q.Limit -= uint64(len(docs))
		}
	}
}

func (c corpus) search(spec string, q api.FindRequest) []hit {
	c.t.Helper()
	q.Rank = Value(c.t, `{"$search":`+spec+`}`)
	hits, _, err := c.find(q)
	if err != nil {
		c.t.Fatalf("%s: %v", spec, err)
	}
	return hits
}

// outcome is the IDs of a result, or its error.
func outcome(hits []hit, _ api.Cost, err error) (ids string) {
	if err != nil {
		return err.Error()
	}
	for _, h := range hits {
		ids += h.id
	}
	return ids
}

const everyType = `{"mappings":{"fields":{
	"t":[{"type":"string","multi":{"en":{"type":"string","analyzer":"lucene.english"}}},{"type":"autocomplete"}],
	"n":{"type":"number"},"tag":{"type":"token","normalizer":"lowercase"},"o":{"type":"document","dynamic":true}}}}`

func TestSearchOperators(t *testing.T) {
	c := newCorpus(t, 3, searchIndex(t, everyType),
		`{"t":"The quick brown fox","n":1,"tag":"Red"}`,
		`{"t":["quick","brown dogs running"],"n":2.5,"o":{"p":[{"q":"deep fox"}],"yes":true}}`,
		`{"t":"fox fox café","n":10,"tag":["blue","red"],"other":"fox"}`,
		`{"t":"東京都に住む","n":null}`,
		`{"t":"京都の東"}`)
	for spec, want := range map[string]string{
		`"text":{"path":"t","query":"FOX"}`:                                                            "ca",
		`"text":{"path":{"wildcard":"o.*"},"query":"fox"}`:                                             "b",
		`"text":{"path":"other","query":"fox"}`:                                                        "",
		`"text":{"path":"t","query":"quick fox","matchCriteria":"all"}`:                                "a",
		`"text":{"path":{"value":"t","multi":"en"},"query":"the dog runs"}`:                            "b",
		`"text":{"path":"t","query":"borwn","fuzzy":{"maxEdits":1}}`:                                   "ab",
		`"text":{"path":"t","query":"crown","fuzzy":{"prefixLength":1}}`:                               "",
		`"text":{"path":"t","query":"東京"}`:                                                             "d",
		`"text":{"path":"t","query":"東"}`:                                                              "ed",
		`"phrase":{"path":"t","query":"東京都"}`:                                                          "d",
		`"phrase":{"path":"t","query":"quick brown"}`:                                                  "a",
		`"phrase":{"path":"t","query":"brown quick","slop":1}`:                                         "",
		`"phrase":{"path":"t","query":"brown quick","slop":2}`:                                         "a",
		`"phrase":{"path":"t","query":"fox fox","slop":3}`:                                             "c",
		`"autocomplete":{"path":"t","query":"CAFE"}`:                                                   "c",
		`"autocomplete":{"path":"t","query":"q"}`:                                                      "",
		`"autocomplete":{"path":"t","query":"brown d","tokenOrder":"sequential"}`:                      "b",
		`"equals":{"path":"tag","value":"RED"}`:                                                        "ac",
		`"equals":{"path":"n","value":null}`:                                                           "d",
		`"in":{"path":"n","value":[1.0,10]}`:                                                           "ac",
		`"range":{"path":"n","gt":1,"lte":10}`:                                                         "bc",
		`"exists":{"path":"o.p"}`:                                                                      "b",
		`"compound":{"mustNot":{"equals":{"path":"o.yes","value":true}}}`:                              "acde",
		`"range":{"path":"n","gt":0,"score":{"boost":{"path":"n"}}}`:                                   "cba",
		`"range":{"path":"n","gt":0,"score":{"function":{"gauss":{"path":"n","origin":3,"scale":5}}}}`: "bac",
		`"text":{"path":"t","query":"fox","score":{"constant":{"value":2}}}`:                           "ac",
		`"text":{"path":"t","query":"fox","synonyms":"s"}`:                                             "text.synonyms: is not supported",
		`"equals":{"path":"t","value":"fox"}`:                                                          "type token",
		`"near":{}`:                                                                                    "near: is not supported",
		`"index":"other","exists":{"path":"t"}`:                                                        `no search index "other"`,
	} {
		got := outcome(c.find(api.FindRequest{Rank: Value(t, `{"$search":{`+spec+`}}`)}))
		if got != want && (len(want) < 6 || !strings.Contains(got, want)) {
			t.Errorf("%s: %q, want %q", spec, got, want)
		}
	}

	// Five documents have 21 tokens, and two have the word.
	want := math.Log(1+3.5/2.5) * 2 / (2 + 1.2*(0.25+0.75*3/(21.0/5)))
	if got := c.search(`{"text":{"path":"t","query":"fox"}}`, api.FindRequest{})[0].score; got != float64(float32(want)) {
		t.Errorf("the BM25 score is %v, want %v", got, want)
	}

	c.put("f", `{"t":"No. A Zebra, and zebras! One zebra."}`)
	docs, _, err := c.Find(t.Context(), "n2", &api.FindRequest{Collection: "c",
		Rank: Value(t, `{"$search":{"text":{"path":{"value":"t","multi":"en"},"query":"zebra"},"highlight":{"path":{"value":"t","multi":"en"},"maxNumPassages":1}}}`)})
	if err != nil {
		t.Fatal(err)
	}
	got, _ := doc.Field(docs[0].Meta, "searchHighlights")
	if want := Value(t, `[{"score":4.0,"path":"t","texts":[{"value":"A ","type":"text"},{"value":"Zebra","type":"hit"},{"value":", and ","type":"text"},{"value":"zebras","type":"hit"},{"value":"! ","type":"text"}]}]`); !got.Equal(want) {
		t.Errorf("the highlights are %s", got)
	}
}

// words are random words, few of which are frequent.
func words(rng *rand.Rand, n int) string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprint("w", int(math.Pow(200, rng.Float64())))
	}
	return strings.Join(all, " ")
}

func randomDocument(rng *rand.Rand) string {
	return fmt.Sprintf(`{"t":%q,"n":%d,"o":{"u":%q}}`, words(rng, 1+rng.IntN(12)), rng.IntN(50), words(rng, rng.IntN(3)))
}

func randomOperator(rng *rand.Rand, depth int) string {
	switch n := rng.IntN(10); {
	case n < 3 && depth < 2:
		clauses := fmt.Sprintf(`"should":[%s,%s],"minimumShouldMatch":%d`, randomOperator(rng, depth+1), randomOperator(rng, depth+1), rng.IntN(2))
		for _, name := range []string{"must", "filter", "mustNot"} {
			if rng.IntN(3) == 0 {
				clauses += fmt.Sprintf(`,%q:%s`, name, randomOperator(rng, depth+1))
			}
		}
		return `{"compound":{` + clauses + `}}`
	case n == 3:
		return fmt.Sprintf(`{"phrase":{"path":"t","query":%q,"slop":%d}}`, words(rng, 2), rng.IntN(4))
	case n == 4:
		return fmt.Sprintf(`{"range":{"path":"n","gte":%d,"score":{"boost":{"path":"n"}}}}`, rng.IntN(50))
	case n == 5:
		return fmt.Sprintf(`{"text":{"path":"t","query":%q,"fuzzy":{"maxEdits":1,"maxExpansions":3}}}`, words(rng, 1))
	case n == 6:
		return fmt.Sprintf(`{"autocomplete":{"path":"t","query":%q,"score":{"boost":{"value":3}}}}`, words(rng, 2))
	}
	return fmt.Sprintf(`{"text":{"path":{"wildcard":"*"},"query":%q}}`, words(rng, 1+rng.IntN(5)))
}

// TestScoresAreClusterWide: a query has the same results with 1 and 16 shard groups, in a transaction before its
// commit and after it, in the past, in pages, and with a limit.
func TestScoresAreClusterWide(t *testing.T) { InVirtualTime(t, testScoresAreClusterWide) }

func testScoresAreClusterWide(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	one, many := newCorpus(t, 1, searchIndex(t, everyType)), newCorpus(t, 16, searchIndex(t, everyType))
	for i := range 200 {
		body := randomDocument(rng)
		one.put(fmt.Sprint(i), body)
		many.put(fmt.Sprint(i), body)
	}
	for range 30 {
		spec := randomOperator(rng, 0)
		same := func(what string, got, want []hit) {
			t.Helper()
			if !slices.Equal(got, want) {
				t.Fatalf("%s %s:\n%v, want\n%v", spec, what, got, want)
			}
		}
		before, cost, err := one.find(api.FindRequest{Rank: Value(t, `{"$search":`+spec+`}`)})
		if err != nil {
			t.Fatal(spec, err)
		}
		same("with 16 groups", many.search(spec, api.FindRequest{}), before)
		same("from storage", one.ranked(spec, api.FindRequest{}), before)
		limit := 1 + rng.IntN(6)
		same("with a limit", one.search(spec, api.FindRequest{Limit: uint64(limit)}), before[:min(limit, len(before))])
		same("in pages", one.search(spec, api.FindRequest{Limit: 20, MaxDocs: 7}), before[:min(20, len(before))])

		var own []api.Document
		bodies := map[string]string{fmt.Sprint(rng.IntN(100)): "", fmt.Sprint(100 + rng.IntN(120)): randomDocument(rng)}
		if len(before) > 0 {
			bodies[before[0].id] = randomDocument(rng)
		}
		for id, body := range bodies {
			if own = append(own, api.Document{ID: id}); body != "" {
				own[len(own)-1].Body = Value(t, body)
			}
		}
		inTransaction := one.search(spec, api.FindRequest{Own: own})
		for id, body := range bodies {
			one.put(id, body)
			many.put(id, body)
		}
		same("after the commit", one.search(spec, api.FindRequest{}), inTransaction)
		same("after the commit, with 16 groups", many.search(spec, api.FindRequest{}), inTransaction)
		same("in the past", one.search(spec, api.FindRequest{AtTime: cost.ReadVersion}), before)
	}
}

// TestTopKSkipsPostings: the best documents have the rare word, so most postings of the frequent ones are not read,
// neither for the statistics nor for the search.
func TestTopKSkipsPostings(t *testing.T) { InVirtualTime(t, testTopKSkipsPostings) }

func testTopKSkipsPostings(t *testing.T) {
	const docs = 3000
	c := newCorpus(t, 1, searchIndex(t, `{"mappings":{"fields":{"t":{"type":"string"}}}}`))
	req := &api.WriteRequest{Collection: "c"}
	for i := range docs {
		text := "common usual"
		if i%100 == 0 {
			text += " rare"
		}
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(i), Body: Body(t, map[string]any{"t": text})})
	}
	if _, err := c.Write("n1", req); err != nil {
		t.Fatal(err)
	}
	const phrase = `{"phrase":{"path":"t","query":"no such"}}` // so the postings are not read in memory
	q := api.FindRequest{Rank: Value(t, `{"$search":{"compound":{"should":[{"text":{"path":"t","query":"common usual rare"}},`+phrase+`]}}}`)}
	all, full, err := c.find(q)
	if err != nil || len(all) != docs || full.Keys < 4*docs {
		t.Fatalf("%d results of %d entries, %v", len(all), full.Keys, err)
	}
	c.put("other", `{"n":1}`)
	q.Limit = 3
	best, cost, err := c.find(q)
	if err != nil || !slices.Equal(best, all[:3]) || cost.Keys > full.Keys/5 || cost.Docs > 30 {
		t.Errorf("%v after %d entries and %d documents, %v", best, cost.Keys, cost.Docs, err)
	}
}

// TestPrefixHidesOtherDocuments: documents outside the prefix, which its user may not read, change no score.
func TestPrefixHidesOtherDocuments(t *testing.T) {
	c := newCorpus(t, 2, searchIndex(t, everyType), `{"t":"red fox"}`)
	const spec = `{"text":{"path":"t","query":"fox"}}`
	alone := c.search(spec, api.FindRequest{})
	c.put("b", `{"t":"fox"}`)
	own := []api.Document{{ID: "c", Body: Value(t, `{"t":"fox"}`)}}
	if got := c.search(spec, api.FindRequest{Prefix: "a", Own: own}); !slices.Equal(got, alone) {
		t.Errorf("%v, want %v", got, alone)
	}
}

func TestSearchNeedsLevel4(t *testing.T) {
	c := corpus{NewClusterAtLevel(t, 2, 1, 3), t}
	c.put("a", `{}`)
	for _, q := range []api.FindRequest{{Rank: Value(t, `{"$search":{"exists":{"path":"t"}}}`)}, {Filter: Value(t, `{"$text":{"$search":"a"}}`)}} {
		if got := outcome(c.find(q)); !strings.Contains(got, "finalize") {
			t.Error(got)
		}
	}
}

func TestLongDocumentIsIndexedWhole(t *testing.T) { InVirtualTime(t, testLongDocumentIsIndexedWhole) }

func testLongDocumentIsIndexedWhole(t *testing.T) {
	var text strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&text, "w%d ", i)
	}
	c := newCorpus(t, 1, searchIndex(t, `{"mappings":{"dynamic":true}}`), fmt.Sprintf(`{"t":%q}`, text.String()))
	c.CreateIndex(t, "c", textIndex(t, `{}`, "t"))
	for _, q := range []api.FindRequest{
		{Rank: Value(t, `{"$search":{"phrase":{"path":"t","query":"w4998 w4999"}}}`)},
		{Filter: Value(t, `{"$text":{"$search":"w4999"}}`)},
	} {
		if hits, cost, err := c.find(q); len(hits) != 1 || cost.Keys > 20 {
			t.Errorf("%v after %d entries, %v", hits, cost.Keys, err)
		}
	}
}

func TestRepeatedWordIsReadOnce(t *testing.T) { InVirtualTime(t, testRepeatedWordIsReadOnce) }

func testRepeatedWordIsReadOnce(t *testing.T) {
	c := newCorpus(t, 1, searchIndex(t, `{"mappings":{"dynamic":true}}`), `{"t":"`+strings.Repeat("a ", 30_000)+`b"}`, `{"t":"c"}`)
	for query, want := range map[string]string{
		`{"text":{"path":"t","query":"` + strings.Repeat("a ", 1000) + `"}}`:     "a",
		`{"phrase":{"path":"t","query":"` + strings.Repeat("a ", 10) + `b"}}`:    "a",
		`{"phrase":{"path":"t","query":"b ` + strings.Repeat("a ", 1000) + `"}}`: "",
	} {
		var got string
		allocated := testutil.Allocated(func() { got = outcome(c.find(api.FindRequest{Rank: Value(t, `{"$search":`+query+`}`)})) })
		if got != want || allocated > 8<<20 {
			t.Errorf("%.50s: %q, after %d bytes", query, got, allocated)
		}
	}
}
