package search_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	. "github.com/impossibledb/idb/router/routertest"
)

// ranked returns a search's results in rank order, from the cursors that a search in ID order reads.
func (c corpus) ranked(spec string, q api.FindRequest) []hit {
	c.t.Helper()
	q.ByID = true
	all := c.search(spec, q)
	slices.SortStableFunc(all, func(a, b hit) int { return cmp.Compare(b.score, a.score) })
	return all
}

func (c corpus) load(n int, body func(i int) string) {
	for from := 0; from < n; from += 2000 {
		req := &api.WriteRequest{Collection: "c"}
		for i := from; i < min(n, from+2000); i++ {
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(i), Body: Value(c.t, body(i))})
		}
		if _, err := c.Write("n1", req); err != nil {
			c.t.Fatal(err)
		}
	}
}

// TestMemoryAgreesWithStorage: posting lists and terms in memory give the results of the stored ones, while
// documents change, under a prefix, and in the past.
func TestMemoryAgreesWithStorage(t *testing.T) { InVirtualTime(t, testMemoryAgreesWithStorage) }

func testMemoryAgreesWithStorage(t *testing.T) {
	rng := rand.New(rand.NewPCG(2, 2))
	c := newCorpus(t, 2, searchIndex(t, everyType))
	c.load(300, func(int) string { return randomDocument(rng) })
	past := c.put("0", randomDocument(rng)).Time
	for round := range 150 {
		spec := randomOperator(rng, 0)
		if round%3 == 0 {
			spec = fmt.Sprintf(`{"compound":{"should":%s,%q:{"equals":{"path":"n","value":%d}}}}`, spec, []string{"filter", "mustNot", "must"}[rng.IntN(3)], rng.IntN(50))
		}
		q := api.FindRequest{Prefix: []string{"", "", "1"}[rng.IntN(3)], AtTime: past * uint64(rng.IntN(5)/4)}
		want := c.ranked(spec, q)
		q.Limit = uint64(1 + rng.IntN(8))
		if got, want := c.search(spec, q), want[:min(int(q.Limit), len(want))]; !slices.Equal(got, want) {
			t.Fatalf("%s with a limit, %+v:\n%v, want\n%v", spec, q, got, want)
		}
		c.put(fmt.Sprint(rng.IntN(330)), []string{"", randomDocument(rng), randomDocument(rng)}[rng.IntN(3)])
		if len(want) > 0 {
			c.put(want[0].id, randomDocument(rng))
		}
	}
}

// TestFuzzyTermsFollowWrites: the terms in memory give the scores that a new index has.
func TestFuzzyTermsFollowWrites(t *testing.T) { InVirtualTime(t, testFuzzyTermsFollowWrites) }

func testFuzzyTermsFollowWrites(t *testing.T) {
	const spec = `{"text":{"path":"t","query":"board","fuzzy":{"maxExpansions":2}}}`
	docs := []string{`{"t":"beard"}`, `{"t":"beard hoard"}`, `{"t":"bored"}`}
	c := newCorpus(t, 1, searchIndex(t, everyType), docs...)
	for _, change := range []struct {
		doc  int
		body string
	}{{0, `{"t":"beard"}`}, {2, `{"t":"boards boards"}`}, {0, `{"t":"boards"}`}, {1, `{"t":"x"}`}, {1, `{"t":"board hoard"}`}} {
		docs[change.doc] = change.body
		c.put(string(rune('a'+change.doc)), change.body)
		for _, q := range []api.FindRequest{{}, {Prefix: "b"}} {
			fresh := newCorpus(t, 1, searchIndex(t, everyType), docs...)
			if q.Prefix != "" {
				fresh.put("a", "")
				fresh.put("c", "")
			}
			if got, want := c.search(spec, q), fresh.search(spec, api.FindRequest{}); !slices.Equal(got, want) {
				t.Errorf("%v with the prefix %q: %v, want %v", docs, q.Prefix, got, want)
			}
		}
	}
	_, exact, _ := c.find(api.FindRequest{Rank: Value(t, `{"$search":{"text":{"path":"t","query":"zzzzz"}}}`)})
	_, fuzzy, _ := c.find(api.FindRequest{Rank: Value(t, `{"$search":{"text":{"path":"t","query":"zzzzz","fuzzy":{}}}}`)})
	if fuzzy.Keys > exact.Keys {
		t.Errorf("a fuzzy search for no term reads %d entries, and an exact one %d", fuzzy.Keys, exact.Keys)
	}
}

// TestWindowsAreSkipped: only the window with the best documents is read.
func TestWindowsAreSkipped(t *testing.T) { InVirtualTime(t, testWindowsAreSkipped) }

func testWindowsAreSkipped(t *testing.T) {
	const docs = 20_000
	c := newCorpus(t, 1, searchIndex(t, `{"mappings":{"fields":{"t":{"type":"string"}}}}`))
	c.load(docs, func(int) string { return `{"t":"word other"}` })
	const spec = `{"text":{"path":"t","query":"word"}}`
	c.search(spec, api.FindRequest{Limit: 1}) // it numbers these documents, so the next ones are in the second window
	c.put("x", `{"t":"word"}`)
	c.put("y", `{"t":"word word"}`)
	q := &api.FindRequest{Collection: "c", Rank: Value(t, `{"$search":`+spec+`}`), Limit: 2, Explain: true}
	found, page, err := c.Find(t.Context(), "n1", q)
	if err != nil {
		t.Fatal(err)
	}
	if steps := page.Uses[0].Steps; !slices.Equal(IdsOf(found), []string{"y", "x"}) || steps[len(steps)-1].Rows > docs/4 {
		t.Errorf("found %v by %+v", IdsOf(found), page.Uses)
	}
	if got := c.search(spec, api.FindRequest{Limit: 4}); len(got) != 4 || got[2].id != "0" || got[3].id != "1" {
		t.Errorf("ties are not in the order of their IDs: %v", got)
	}
	if _, cost, err := c.find(api.FindRequest{Rank: q.Rank, Limit: 10}); err != nil || cost.Docs != 10 {
		t.Errorf("the best 10 cost %+v: %v", cost, err)
	}
}

// TestSearchVersions: what an index of version 2 lacks, one of version 3 finds.
func TestSearchVersions(t *testing.T) {
	const definition = `{"mappings":{"dynamic":true,"fields":{"t":{"type":"autocomplete"},"whole":{"type":"number","representation":"int64"}}}}`
	docs := []string{
		`{"t":"コーヒー","price":{"$numberDecimal":"19.99"},"whole":{"$numberDecimal":"7.5"}}`, `{"t":"ビール","price":20}`, `{"t":"ビル","price":{"$numberDecimal":"NaN"}}`,
		`{"whole":{"$numberDecimal":"9007199254740993.5"}}`,
	}
	for spec, want := range map[string][2]string{
		`"range":{"path":"price","gte":19,"lt":21}`:                    {"b", "ab"},
		`"equals":{"path":"price","value":19.99}`:                      {"", "a"},
		`"equals":{"path":"price","value":{"$numberDecimal":"20.00"}}`: {"b", "b"},
		`"equals":{"path":"whole","value":9007199254740993}`:           {"", "d"},
		`"equals":{"path":"whole","value":7}`:                          {"", "a"},
		`"autocomplete":{"path":"t","query":"コーヒー"}`:                   {"abc", "ab"}, // without its accent, ビー is ヒー
		`"autocomplete":{"path":"t","query":"ビール"}`:                    {"abc", "ab"},
	} {
		for i, want := range want {
			x := searchIndex(t, definition)
			x.Version = uint32(2 + i)
			if got := outcome(newCorpus(t, 1, x, docs...).find(api.FindRequest{Rank: Value(t, `{"$search":{`+spec+`}}`), ByID: true})); got != want {
				t.Errorf("%s in version %d: %q, want %q", spec, x.Version, got, want)
			}
		}
	}
}

func TestAutocompleteOfMixedWidthsAndScripts(t *testing.T) {
	x := searchIndex(t, `{"mappings":{"fields":{"t":{"type":"autocomplete"}}}}`)
	x.Version = 3
	c := newCorpus(t, 1, x, `{"t":"ｺｰﾋｰ"}`, `{"t":"Tシャツ"}`, `{"t":"tea set"}`, `{"t":"ｶﾞｲﾄﾞﾌﾞｯｸ"}`, `{"t":"ﾋﾞｰﾙ"}`)
	for query, want := range map[string]string{"ｺｰ": "a", "ｺｰﾋｰ": "a", "Tシ": "b", "t s": "", "ｶﾞｲ": "d", "ﾋﾞｰ": "e"} {
		rank := fmt.Sprintf(`{"$search":{"autocomplete":{"path":"t","query":%q}}}`, query)
		if got := outcome(c.find(api.FindRequest{Rank: Value(t, rank), ByID: true})); got != want {
			t.Errorf("%s finds %q, want %q", query, got, want)
		}
	}
}

func TestFoldingAnalyzer(t *testing.T) {
	x := searchIndex(t, `{"analyzer":"idb.folding","mappings":{"dynamic":true}}`)
	x.Version = 0
	c := newCorpus(t, 1, x, `{"t":"Crème Brûlée"}`, `{"t":"ＡＢＣ１２３ Straße Łódź"}`, `{"t":"ｺｰﾋｰ ｶﾞﾗｽ"}`, `{"t":"cre\u0300me ﬁne d’été"}`)
	for query, want := range map[string]string{
		"CREME": "ad", "brûlee": "a", "abc123": "b", "strasse lodz": "b", "コーヒー": "c", "ガラス": "c", "コヒ": "", "fine d'ete": "d",
	} {
		rank := fmt.Sprintf(`{"$search":{"text":{"path":"t","query":%q,"matchCriteria":"all"}}}`, query)
		if got := outcome(c.find(api.FindRequest{Rank: Value(t, rank), ByID: true})); got != want {
			t.Errorf("%s: %q, want %q", query, got, want)
		}
	}
	rank := Value(t, `{"$search":{"text":{"path":"t","query":"brulee"},"highlight":{"path":"t"}}}`)
	docs, _, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "c", Rank: rank})
	if err != nil || !strings.Contains(string(doc.Form2.AppendJSON(nil, docs[0].Meta)), `{"value":"Brûlée","type":"hit"}`) {
		t.Errorf("the highlights are %v, %v", docs, err)
	}

	old := NewClusterAtLevel(t, 2, 1, 4)
	old.Put("n1", "c", "a", M{})
	for _, version := range []uint32{0, 3} {
		x.Version = version
		err := old.Serve("n1", api.KindCreateIndex, &api.CreateIndexRequest{Collection: "c", Spec: x}, new(api.IndexInfo))
		if err == nil || !strings.Contains(err.Error(), "finalize") {
			t.Errorf("version %d at level 4: %v", version, err)
		}
	}
}

// TestTextByScoreSkips: $text in rank order gives the results of the stored entries, without reading them.
func TestTextByScoreSkips(t *testing.T) { InVirtualTime(t, testTextByScoreSkips) }

func testTextByScoreSkips(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 3))
	words := func(most int) (text string) {
		for range 1 + rng.IntN(most) {
			text += fmt.Sprintf("w%d ", rng.IntN(1+rng.IntN(30)))
		}
		return text
	}
	body := func(int) string { return fmt.Sprintf(`{"a":%q,"b":%q,"n":%d}`, words(3), words(12), rng.IntN(4)) }
	c := newCorpus(t, 2, textIndex(t, `{"weights":{"a":7}}`, "a", "b"))
	c.load(400, body)
	past, byScore := c.put("0", body(0)).Time, Value(t, `{"s":{"$meta":"textScore"}}`)
	for range 100 {
		text := words(4) + []string{"", "", "-w1", `"w0 w2"`}[rng.IntN(4)]
		q := api.FindRequest{Prefix: []string{"", "", "1"}[rng.IntN(3)], AtTime: past * uint64(rng.IntN(5)/4)}
		q.Filter = Value(t, fmt.Sprintf(`{"$text":{"$search":%q},"n":{"$gte":%d}}`, text, rng.IntN(4)))
		want, _, err := c.find(q)
		if err != nil {
			t.Fatal(err)
		}
		slices.SortStableFunc(want, func(a, b hit) int { return cmp.Compare(b.score, a.score) })
		q.Sort, q.Limit = byScore, uint64(1+rng.IntN(8))
		q.NoCursor = rng.IntN(2) == 0
		if !q.NoCursor {
			q.MaxDocs = 3
		}
		want = want[:min(int(q.Limit), len(want))]
		if got, _, err := c.find(q); err != nil || !slices.Equal(got, want) {
			t.Fatalf("%s with a limit: %v, %v, want\n%v", text, got, err, want)
		}
		if len(want) > 0 {
			c.put(want[0].id, []string{"", body(0)}[rng.IntN(2)])
		}
	}
	c.load(400, func(i int) string { return fmt.Sprintf(`{"a":"common %s"}`, words(20)) })
	_, cost, err := c.find(api.FindRequest{Filter: Value(t, `{"$text":{"$search":"common"}}`), Sort: byScore, Limit: 3})
	if err != nil || cost.Keys > 100 {
		t.Errorf("the best 3 of 400 cost %+v: %v", cost, err)
	}
}
