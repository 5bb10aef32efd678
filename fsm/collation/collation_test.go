package collation

import (
	"encoding/hex"
	"errors"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

func raw(t testing.TB, json string) doc.Raw {
	t.Helper()
	v, err := doc.FromExtendedJSON([]byte(json), false)
	if err != nil {
		t.Fatalf("%s: %v", json, err)
	}
	return v
}

// TestKeysStay holds keys that are on disks, in indexes with a collation: they never change. If
// another golang.org/x/text has others, keep the old tables beside it.
func TestKeysStay(t *testing.T) {
	for _, c := range []struct{ of, text, want string }{
		{`{"locale":"en"}`, "Résumé", "17bd164c17f318361741164c00000020002000320020002000200020003200000802020202020202"},
		{`{"locale":"en","strength":1}`, "Résumé", "17bd164c17f318361741164c"},
		{`{"locale":"en","strength":2}`, "RÉSUMÉ", "17bd164c17f318361741164c000000200020003200200020002000200032"},
		{`{"locale":"de","strength":2}`, "Straße", "17f3181617bd15ef17f317f3164c000000200020002000200020013900200020"},
		{`{"locale":"sv","strength":1}`, "Åö", "19061908"},
		{`{"locale":"en","numericOrdering":true}`, "a10", "15ef14f0000214e714e600000020002000200020002000000202020202"},
		{`{"locale":"en","alternate":"shifted"}`, "a-b", "15ef160500000020002000000202"},
		{`{"locale":"ja"}`, "東京かな", "96080296023432c132d000000020002000200020000002021111"},
		{`{"locale":"en"}`, "한글 e\u0301", "316831d43235315631e632390109164c00000020002000200020002000200020002000320000020202020202020202"},
	} {
		order, err := New(raw(t, c.of))
		if err != nil {
			t.Fatal(err)
		}
		key, _ := doc.Raw(order.Append(nil, doc.AppendString(nil, c.text))).Text()
		if got := hex.EncodeToString(key); got != c.want {
			t.Errorf("%s of %s: %s, want %s", c.of, c.text, got, c.want)
		}
	}
}

func TestNew(t *testing.T) {
	for json, want := range map[string]string{
		`{}`: "", `{"locale":"simple"}`: "", `{"strength":1}`: "collation: a collation needs a locale",
		`{"locale":"en","strength":7}`: "collation.strength: the strength is from 1 to 5, not 7", `{"locale":"en","x":7}`: "collation.x: a collation has no such option",
		`{"locale":"en@collation=phonebook"}`: "is no locale", `{"locale":"de@collation="}`: "is no locale",
		`{"locale":"en","strength":1,"backwards":true}`: "backwards needs", `{"locale":"en","strength":2,"caseFirst":"upper"}`: "caseFirst needs",
		`{"locale":"simple","strength":1,"backwards":true}`: "",
		`{"locale":""}`: `collation.locale: "" is no locale whose order is known`,
	} {
		order, err := New(raw(t, json))
		var bad *Error
		if order != nil || (err == nil) != (want == "") || err != nil && (!errors.As(err, &bad) || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, want %q", json, err, want)
		}
	}
	order := func(json string) *Order { o, _ := New(raw(t, json)); return o }
	if a, b := order(`{"locale":"en"}`), order(`{"strength":3.0,"locale":"en","normalization":true}`); !a.Same(b) || a.Same(nil) || a.Same(order(`{"locale":"en","strength":2}`)) {
		t.Error("collations are the same by what they mean")
	}
}

// TestOrder has the order of MongoDB 8.3. Strings in one group are equal.
func TestOrder(t *testing.T) {
	for of, want := range map[string]string{
		`{"locale":"en","numericOrdering":true}`:                            "0=00 0.5 0a 1 v v0=v00 v0.0.1 v0.9=v00.09 v0.10 v0a v1.0 v1.0.1 v1.1.0 v9 v10.0 v100 va",
		`{"locale":"en","numericOrdering":true,"alternate":"shifted"}`:      "a0 a0-1 a0b a1=a-01 a1.2 a9 a10 a12 a100 ab",
		`{"locale":"en","caseFirst":"upper"}`:                               "A a Á á AB Ab aB ab B b",
		`{"locale":"sv","caseFirst":"upper"}`:                               "Z z Å å Ä ä",
		`{"locale":"en","caseFirst":"lower"}`:                               "a ª A b B",
		`{"locale":"en","strength":1,"caseLevel":true}`:                     "a=á A=Á o=ø O=Ø ss=ß SS",
		`{"locale":"en","strength":1,"caseLevel":true,"caseFirst":"upper"}`: "A=Á a=á Ab ab",
		`{"locale":"fr","backwards":true}`:                                  "cote côte coté côté",
		`{"locale":"de@collation=phonebook"}`:                               "ad ae ä af",
		`{"locale":"en","alternate":"shifted","maxVariable":"space"}`:       "a\u00a0b a-b a\tb=ab",
		`{"locale":"en","strength":5}`:                                      "a a\x01 A e\u0301=é",
		`{"locale":"en","strength":5,"numericOrdering":true}`:               "0.5 01 1 2",
	} {
		order, err := New(raw(t, of))
		if err != nil {
			t.Fatal(err)
		}
		var last doc.Raw
		for group := range strings.SplitSeq(want, " ") {
			for i, text := range strings.Split(group, "=") {
				key := doc.Raw(order.Append(nil, doc.AppendString(nil, text)))
				if c := doc.CompareOrdered(key, last); last != nil && (c < 0 || (c == 0) != (i > 0)) {
					t.Errorf("%s: %q compares as %d with the string before it", of, text, c)
				}
				last = key
			}
		}
	}
}

// TestVersion1Keys: the keys of released indexes stay, and those of a query convert to them.
func TestVersion1Keys(t *testing.T) {
	order, _ := New(raw(t, `{"locale":"en","numericOrdering":true,"strength":1}`))
	text := doc.AppendString(nil, "a0a0")
	old := doc.Raw(order.Version1().Append(nil, text))
	if key, _ := old.Text(); hex.EncodeToString(key) != "15ef14f015ef14f0" {
		t.Errorf("version 1 has the key %x", key)
	}
	now := doc.Raw(order.Append(nil, text))
	if key, _ := now.Text(); hex.EncodeToString(key) != "15ef14f0000114e615ef14f0" || !order.Version1().Downgrade(now).Equal(old) {
		t.Errorf("the current key is %x", key)
	}
}
