package search

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
)

const (
	sampleDefinition = `{"analyzer":"lucene.english","mappings":{"dynamic":true,"fields":{"k":[{"type":"token"},{"type":"autocomplete","tokenization":"nGram","maxGrams":3},
		{"type":"string","multi":{"m":{"type":"string","analyzer":"lucene.keyword"}}}],"i":{"type":"number","representation":"int64"}}}}`
	sampleTextOptions = `{"weights":{"t":7},"language_override":"l"}`
)

var sampleDocument = `{"t":["Running dogs run, and running cats nap","東京都","run"],"k":["Éa\u0000b","` + strings.Repeat("é", 300) + `"],"i":2.5,"n":[1,2.5,null,true],"o":{"l":"de","u":"Häuser"}}`

func newIndex(kind, options string) (*index.Index, error) {
	raw, err := doc.Form2.FromJSON([]byte(options))
	if err != nil {
		return nil, err
	}
	return index.New(&api.IndexSpec{Kind: kind, Version: index.Version2, Fields: []api.IndexField{{Path: allPaths}}, Options: raw})
}

// TestEntriesAreFrozen pins the bytes that Apply stores. They must be the same in every build and on every CPU.
func TestEntriesAreFrozen(t *testing.T) {
	body, _ := doc.Form2.FromJSON([]byte(sampleDocument))
	for _, tc := range []struct{ kind, options, want string }{{api.TextIndex, sampleTextOptions, "7dca828d16234f29794197c5"}, {api.SearchIndex, sampleDefinition, "4d0b9125afa8f67774848f37"}} {
		x, err := newIndex(tc.kind, tc.options)
		if err != nil {
			t.Fatal(err)
		}
		var keys index.Keys
		x.KeysOf(&keys, "id", body)
		h := sha256.New()
		for i, key := range keys.List() {
			fmt.Fprintf(h, "%x %x\n", key, keys.Payload(i))
		}
		if got := fmt.Sprintf("%x", h.Sum(nil)[:12]); got != tc.want {
			t.Errorf("the entries of a %s index have the hash %s, want %s", tc.kind, got, tc.want)
		}
	}
}

func TestTooManyTerms(t *testing.T) {
	x, err := newIndex(api.SearchIndex, `{"mappings":{"fields":{"t":{"type":"autocomplete","tokenization":"nGram","maxGrams":64}}}}`)
	if err != nil {
		t.Fatal(err)
	}
	var text []byte
	for i := range 200 {
		text = fmt.Appendf(text, "%x%x ", sha256.Sum256([]byte{byte(i)}), sha256.Sum256(text))
	}
	body := doc.AppendText(doc.AppendString(doc.AppendMapHead(nil, 1), "t"), text)
	if got := x.Misfit("id", body); !strings.Contains(got, "different terms") {
		t.Errorf("a document with too many grams: %q", got)
	}
}

// TestFuzzyFindsAllVariants compares the search that skips terms with the distance of every term.
func TestFuzzyFindsAllVariants(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	word := func() (w string) {
		for range 1 + rng.IntN(6) {
			w += string([]rune("abcdé東")[rng.IntN(6)])
		}
		return w
	}
	stats := scan.Statistics{}
	var terms []string
	for len(terms) < 600 {
		term := word()
		if key := string(appendTerm(keyOf(keyPosting, "f"), term)); stats[key] == 0 {
			stats[key], terms = 1, append(terms, term)
		}
	}
	d := dictionaryOfStatistics(stats)
	for range 100 {
		query, f, want := word(), fuzzy{maxEdits: 1 + rng.IntN(2), maxExpansions: 1000}, 0
		for _, term := range terms {
			if edits, _ := newMatcher([]rune(query), 100).distance([]byte(term), nil); edits <= f.maxEdits {
				want++
			}
		}
		if got := f.variants(d, "f", query); len(got) != want {
			t.Fatalf("%s has %d variants within %d edits, want %d", query, len(got), f.maxEdits, want)
		}
	}
}

// FuzzSearch: no definition, query or document causes a panic, and no key is a prefix of another one.
func FuzzSearch(f *testing.F) {
	f.Add(sampleDefinition, `{"compound":{"should":[{"text":{"path":{"wildcard":"*"},"query":"dog","fuzzy":{}}},{"phrase":{"path":"t","query":"cats nap","slop":1}},
		{"autocomplete":{"path":"k","query":"ea"}},{"range":{"path":"n","gt":1,"score":{"function":{"add":[{"log":{"path":"i"}},{"score":"relevance"}]}}}}]},"highlight":{"path":"t"}}`, sampleDocument)
	f.Add(sampleTextOptions, `{"$or":[{"$text":{"$search":"dogs -\"a b\" -x \"cats"}},{"i":1}]}`, sampleDocument)
	f.Fuzz(func(t *testing.T, options, search, document string) {
		spec, _ := doc.Form2.FromJSON([]byte(search))
		body, _ := doc.Form2.FromJSON([]byte(document))
		if spec.Kind() != doc.KindMap || body.Kind() != doc.KindMap {
			return
		}
		d := &api.Document{ID: "id", Body: body}
		for _, kind := range []string{api.TextIndex, api.SearchIndex} {
			x, err := newIndex(kind, options)
			if err != nil {
				continue
			}
			var keys index.Keys
			x.KeysOf(&keys, d.ID, body)
			x.Misfit(d.ID, body)
			for i, key := range keys.List() {
				if i > 0 && strings.HasPrefix(string(key), string(keys.List()[i-1])) {
					t.Fatalf("%q begins with the key before it", key)
				}
			}
			var r scan.Ranker
			if kind == api.SearchIndex {
				r, err = compile(spec, x, dictionaryOfDocument(&keys))
			} else if filter, bad := query.ParseFilter(spec, query.Options{Text: true}); bad == nil && filter.Text() != nil {
				r, err = newTextRanker(spec, x, nil, filter.Options())
			}
			if r != nil && err == nil {
				_, _ = r.Score(d, &scan.Hit{})
			}
		}
	})
}

// Apply's work must not be the product of a name's length and the number of elements below it.
func TestLongFieldNameIsNotCopiedForEachElement(t *testing.T) {
	x, err := newIndex(api.TextIndex, `{}`)
	if err != nil {
		t.Fatal(err)
	}
	body, _ := doc.Form2.FromJSON([]byte(`{"` + strings.Repeat("n", 100_000) + `":[` + strings.Repeat(`{"a":"word"},`, 2000) + `1]}`))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	x.KeysOf(new(index.Keys), "id", body)
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 100*uint64(len(body)) {
		t.Errorf("%d bytes were allocated for a document of %d", allocated, len(body))
	}
}
