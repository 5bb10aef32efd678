package search_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	. "github.com/impossibledb/idb/router/routertest"
)

func textIndex(t *testing.T, options string, fields ...string) api.IndexSpec {
	spec := By(fields...)
	spec.Name, spec.Kind, spec.Version, spec.Options = "text", api.TextIndex, 2, Value(t, options)
	return spec
}

var articles = []string{
	`{"title":"Coffee","body":"Coffee shops and more coffee shopping","year":1}`,
	`{"title":"Café con leche","body":["cafés","coffee-cake"],"year":2}`,
	`{"title":"Tea","body":"Los gatos corriendo","language":"spanish","year":2}`,
	`{"title":7,"body":{"not":"coffee"},"year":3}`,
}

func TestTextQueries(t *testing.T) {
	c := newCorpus(t, 3, textIndex(t, `{"weights":{"title":10}}`, "title", "body"), articles...)
	byScore := Value(t, `{"s":{"$meta":"textScore"}}`)
	// The scores are MongoDB 8.0's.
	want := []hit{{"a", 12.25}, {"b", 8.416666666666666}}
	q := api.FindRequest{Filter: Value(t, `{"$text":{"$search":"coffee shop cafe"}}`), Sort: byScore}
	if got, _, err := c.find(q); !slices.Equal(got, want) {
		t.Errorf("%v, %v, want %v", got, err, want)
	}
	q.Own = []api.Document{{ID: "a"}, {ID: "z", Body: Value(t, articles[0])}, {ID: "y", Body: Value(t, articles[2])}}
	want[0].id = "z"
	if got, _, err := c.find(q); !slices.Equal(got, want) {
		t.Errorf("in a transaction: %v, %v, want %v", got, err, want)
	}
	for filter, want := range map[string]string{
		`{"$text":{"$search":"coffee -cake"}}`:                             "a",
		`{"$text":{"$search":"coffee - cake"}}`:                            "ab",
		`{"$text":{"$search":"tea \"MORE coffee shop\""}}`:                 "a",
		`{"$text":{"$search":"coffee -\"con leche\""}}`:                    "a",
		`{"$text":{"$search":"-tea and"}}`:                                 "",
		`{"$text":{"$search":"correr","$language":"es"}}`:                  "c",
		`{"$text":{"$search":"Coffee","$caseSensitive":true}}`:             "a",
		`{"$text":{"$search":"cafe","$diacriticSensitive":true}}`:          "",
		`{"$text":{"$search":"coffee tea"},"year":2}`:                      "bc",
		`{"$or":[{"$text":{"$search":"coffee -cake"}},{"year":3}]}`:        "ad",
		`{"$or":[{"$text":{"$search":"coffee -cake"}},{"year":2}]}`:        "abc",
		`{"$nor":[{"$text":{"$search":"tea"}}]}`:                           "cannot be inside $nor",
		`{"$text":{"$search":"tea","$language":"klingon"}}`:                "is not supported",
		`{"$text":{"$search":"tea"},"$and":[{"$text":{"$search":"tea"}}]}`: "only one $text",
	} {
		got := outcome(c.find(api.FindRequest{Filter: Value(t, filter)}))
		if got != want && (len(want) < 6 || !strings.Contains(got, want)) {
			t.Errorf("%s: %q, want %q", filter, got, want)
		}
	}
	if e := c.put("x", `{"title":"a","language":"klingon"}`).Error; e == nil || e.Mongo != 17262 {
		t.Errorf("an unknown language: %v", e)
	}
}

func TestCompoundPartialTextIndex(t *testing.T) {
	spec := textIndex(t, `{"prefix":1,"default_language":"none"}`, "year", "$**")
	spec.Partial = Value(t, `{"title":{"$exists":true}}`)
	c := newCorpus(t, 2, spec, articles...)
	for filter, want := range map[string]string{
		`{"$text":{"$search":"coffee"},"year":3,"title":7}`:                "d",
		`{"$text":{"$search":"c spanish"},"year":2,"title":{"$gt":""}}`:    "c",
		`{"$text":{"$search":"coffee"},"year":{"$gt":1},"title":"Coffee"}`: "needs a filter with an equality",
		`{"$text":{"$search":"coffee"},"year":3}`:                          "text index",
	} {
		got := outcome(c.find(api.FindRequest{Filter: Value(t, filter)}))
		if got != want && (len(want) < 6 || !strings.Contains(got, want)) {
			t.Errorf("%s: %q, want %q", filter, got, want)
		}
	}
	if e := c.put("x", `{"title":"a","year":[1]}`).Error; e == nil || e.Mongo != 201 {
		t.Errorf("an array before the text fields: %v", e)
	}
}

func TestUniqueTextIndex(t *testing.T) {
	c := newCorpus(t, 2, By("other"))
	spec := textIndex(t, `{}`, "t")
	spec.Unique = true
	c.CreateUnique(t, "c", spec)
	// As in MongoDB, documents conflict if they have a term with the same score.
	for i, tc := range []struct {
		body      string
		duplicate bool
	}{{`{"t":"red apples"}`, false}, {`{"t":"green apple"}`, true}, {`{"t":"big green apple"}`, false}, {`{}`, false}, {`{}`, false}} {
		if e := c.put(string(rune('a'+i)), tc.body).Error; (e != nil) != tc.duplicate {
			t.Errorf("%s: %v", tc.body, e)
		}
	}
}

// A find that begins after an ID is in ID order, on every page.
func TestSearchAfterAnID(t *testing.T) {
	c := newCorpus(t, 3, searchIndex(t, `{"mappings":{"dynamic":true}}`),
		`{"t":"fox"}`, `{"t":"a fox in a long story"}`, `{"t":"a fox in a story"}`, `{"t":"a fox"}`, `{"t":"fox fox"}`)
	q := api.FindRequest{Rank: Value(t, `{"$search":{"text":{"path":"t","query":"fox"}}}`), After: "a", MaxBytes: 1}
	if got := outcome(c.find(q)); got != "bcde" {
		t.Errorf("got %q", got)
	}
}
