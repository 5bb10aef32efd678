package query

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

func TestCollation(t *testing.T) {
	for _, tc := range []struct {
		collation, filter string
		yes, no           []string
	}{
		{`{"locale":"en","strength":2}`, `{"a":"ada"}`, []string{`{"a":"Ada"}`, `{"a":["x","ADA"]}`}, []string{`{"a":"ádá"}`, `{"a":"adb"}`}},
		{`{"locale":"en","strength":1}`, `{"a":"ada"}`, []string{`{"a":"Ádá"}`}, []string{`{"a":"adb"}`}},
		{`{"locale":"en","alternate":"shifted"}`, `{"a":"ab"}`, []string{`{"a":"a-b"}`}, []string{`{"a":"A-b"}`}},
		{`{"locale":"en","strength":2,"caseLevel":true}`, `{"a":"ada"}`, []string{`{"a":"ada"}`}, []string{`{"a":"Ada"}`}},
		{`{"locale":"en"}`, `{"a":"ada"}`, []string{`{"a":"ada"}`}, []string{`{"a":"Ada"}`}},
		{`{"locale":"simple"}`, `{"a":"ada"}`, []string{`{"a":"ada"}`}, []string{`{"a":"Ada"}`}},
		{`{"locale":"en"}`, `{"a":{"$lt":"b"}}`, []string{`{"a":"a"}`, `{"a":"A"}`}, []string{`{"a":"B"}`, `{"a":"c"}`}},
		{`{"locale":"en","numericOrdering":true}`, `{"a":{"$gt":"file9"}}`, []string{`{"a":"file10"}`}, []string{`{"a":"file8"}`}},
		{`{"locale":"en","strength":2}`, `{"a":{"$in":["x","ADA"]}}`, []string{`{"a":"ada"}`}, []string{`{"a":"y"}`}},
		{`{"locale":"en","strength":2}`, `{"a":{"b":["ADA",1]}}`, []string{`{"a":{"b":["ada",1]}}`}, []string{`{"a":{"B":["ada",1]}}`}},
		{`{"locale":"en","strength":2}`, `{"$expr":{"$eq":["$a",{"$concat":["AD","A"]}]}}`, []string{`{"a":"ada"}`}, []string{`{"a":"ad"}`}},
		{`{"locale":"en","strength":2}`, `{"$expr":{"$in":["$a",["X","ADA"]]}}`, []string{`{"a":"ada"}`}, []string{`{"a":"ad"}`}},
		{`{"locale":"en","strength":2}`, `{"a":{"$regex":"^A"}}`, []string{`{"a":"Ada"}`}, []string{`{"a":"ada"}`}},
	} {
		f, err := ParseFilter(parse(t, tc.filter), Options{Collation: parse(t, tc.collation)})
		if err != nil {
			t.Errorf("%s %s: %v", tc.collation, tc.filter, err)
			continue
		}
		if f, err = ReadFilter(f.Append(nil)); err != nil {
			t.Fatal(err)
		}
		for i, text := range append(tc.yes, tc.no...) {
			if got, err := f.Match(parse(t, text), doc.Meta{}); got != (i < len(tc.yes)) || err != nil {
				t.Errorf("%s: %s of %s: %v, %v", tc.collation, tc.filter, text, got, err)
			}
		}
	}

	s, err := ParseSort(parse(t, `{"a":1}`), Options{Collation: parse(t, `{"locale":"sv"}`)})
	if err != nil {
		t.Fatal(err)
	}
	before := ""
	for _, name := range []string{"a", "A", "b", "z", "å", "ä", "ö"} { // as Swedes have them
		key, err := s.AppendKey(nil, doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 1), "a"), name), doc.Meta{})
		if err != nil || string(key) <= before {
			t.Errorf("%s is out of order, %v", name, err)
		}
		before = string(key)
	}

	for text, want := range map[string]string{
		`{"strength":2}`:                    "collation: a collation needs a locale",
		`{"locale":"tlh"}`:                  `collation.locale: "tlh" is no locale`,
		`{"locale":"en","strength":6}`:      "collation.strength: the strength is from 1 to 5, not 6",
		`{"locale":"en","caseFirst":"up"}`:  "collation.caseFirst: expected upper, lower or off",
		`{"locale":"en","caseFirst":"off"}`: "",
		`{"locale":"en","x":1}`:             "collation.x: a collation has no such option",
	} {
		_, err := ParseFilter(nil, Options{Collation: parse(t, text)})
		if want == "" != (err == nil) || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
}
