package query

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/doc"
)

// Documents in the order that MongoDB gives them.
func TestSort(t *testing.T) {
	for _, tc := range []struct {
		sort string
		docs []string // in order; those that are equal stand in one line
	}{
		{`{"a":1}`, []string{
			`{"a":{"$minKey":1}}`, `{"a":[]}`, `{} {"a":null} {"a":[null,3]}`, `{"a":{"$numberDouble":"NaN"}}`, `{"a":-1} {"a":[5,-1]}`,
			`{"a":1} {"a":1.0} {"a":{"$numberDecimal":"1.00"}} {"a":[1]}`, `{"a":1.5}`, `{"a":""}`, `{"a":"B"}`, `{"a":"a"} {"a":{"$symbol":"a"}}`,
			`{"a":{}}`, `{"a":{"b":1}}`, `{"a":{"c":1}}`, `{"a":{"a":"x"}}`, `{"a":[[]]}`, `{"a":[[1]]}`, `{"a":{"$binary":{"base64":"/w==","subType":"00"}}}`,
			`{"a":{"$binary":{"base64":"AAA=","subType":"00"}}}`, `{"a":{"$oid":"000000000000000000000001"}}`, `{"a":false}`, `{"a":true}`,
			`{"a":{"$date":1}}`, `{"a":{"$timestamp":{"t":1,"i":1}}}`, `{"a":{"$regularExpression":{"pattern":"a","options":""}}}`, `{"a":{"$maxKey":1}}`,
		}},
		{`{"a":-1}`, []string{`{"a":[1,9]}`, `{"a":[5,2]}`, `{"a":3}`, `{} {"a":null}`, `{"a":[]}`}},
		{`{"a":1,"b":-1}`, []string{`{"a":1,"b":9}`, `{"a":1,"b":2}`, `{"a":1}`, `{"a":2,"b":9}`}},
		{`{"a.b":1}`, []string{`{"a":{"b":[]}}`, `{} {"a":5} {"a":[]} {"a":[{"b":1},{}]}`, `{"a":{"b":1}} {"a":[{"b":2},{"b":1}]}`, `{"a":[{"b":[4,3]}]}`}},
		{`{"a.b":1,"a.c":1}`, []string{`{"a":[{"b":1,"c":5},{"b":2,"c":0}]}`, `{"a":{"b":1,"c":6}}`, `{"a":[{"b":2,"c":9}]}`}},
		{`{"a.1":1}`, []string{`{"a":[9]}`, `{"a":[9,1]}`, `{"a":[0,2]}`}},
		{`{"_id":-1}`, []string{`{"_id":"b"}`, `{"_id":"a"}`, `{"_id":7}`}},
	} {
		s, err := ParseSort(parse(t, tc.sort), Options{Foreign: true})
		if err != nil {
			t.Errorf("%s: %v", tc.sort, err)
			continue
		}
		var last []byte
		for i, line := range tc.docs {
			var first []byte
			for j, text := range strings.Split(line, " ") {
				key, err := s.AppendKey([]byte("x"), parse(t, text), doc.Meta{})
				if err != nil || key[0] != 'x' {
					t.Fatal(err)
				}
				if i > 0 && bytes.Compare(last, key) >= 0 {
					t.Errorf("%s: %s is not behind %s", tc.sort, text, tc.docs[i-1])
				}
				if j == 0 {
					first = key
				} else if !bytes.Equal(first, key) {
					t.Errorf("%s: the documents %s are not equal", tc.sort, line)
				}
			}
			last = first
		}
	}
}

func TestSortErrors(t *testing.T) {
	for text, want := range map[string]string{
		`[]`:                               `a sort is a document such as {"age": -1}, not an array`,
		`{"a":2}`:                          `a: the direction is 1 or -1, not 2`,
		`{"a":"up"}`:                       `a: the direction is 1 or -1, not a string`,
		`{"a":{"b":1}}`:                    `a: the direction is 1 or -1, not a map`,
		`{"a..b":1}`:                       `a..b: the path "a..b" has an empty name`,
		`{"a":1,"b":{"$meta":"indexKey"}}`: `b: sorting by {"$meta":"indexKey"} is not supported`,
	} {
		if _, err := ParseSort(parse(t, text), Options{}); err == nil || err.Error() != want {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
	s, err := ParseSort(parse(t, `{"a":1,"b":1}`), Options{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.AppendKey(nil, parse(t, `{"a":[1],"b":[2]}`), doc.Meta{}); err == nil || !strings.Contains(err.Error(), "two arrays") {
		t.Error(err)
	}
}

// Queries come out of the form in which they travel as they were.
func TestEncoding(t *testing.T) {
	opts := Options{Foreign: true, Now: time.UnixMilli(1767323045678), Let: parse(t, `{"x":5}`)}
	f, err := ParseFilter(parse(t, `{"$expr":{"$and":[{"$eq":["$a","$$x"]},{"$lt":["$t","$$NOW"]}]}}`), opts)
	if err != nil {
		t.Fatal(err)
	}
	body := parse(t, `{"a":5,"t":{"$date":5}}`)
	encoded := f.Append([]byte("x"))[1:]
	again, err := ReadFilter(encoded)
	if err != nil {
		t.Fatal(err)
	}
	if ok, err := again.Match(body, doc.Meta{}); !ok || err != nil || !bytes.Equal(again.Append(nil), encoded) {
		t.Errorf("%v, %v", ok, err)
	}
	s, err := ParseSort(parse(t, `{"a":-1}`), Options{})
	if err != nil {
		t.Fatal(err)
	}
	if again, err := ReadSort(s.Append(nil)); err != nil || !bytes.Equal(again.Append(nil), s.Append(nil)) {
		t.Error(err)
	}
	for _, read := range []func(doc.Raw, Options) (*Projection, error){ParseProjection, ParseStage} {
		p, err := read(parse(t, `{"a":{"$slice":["$a",1]}}`), Options{})
		if err != nil {
			t.Fatal(err)
		}
		if again, err := ReadProjection(p.Append(nil)); err != nil || !bytes.Equal(again.Append(nil), p.Append(nil)) {
			t.Error(err)
		}
	}

	newer := slices.Clone(encoded)
	newer[0]++
	if _, err := ReadFilter(newer); !errors.Is(err, ErrNewer) {
		t.Error(err)
	}
	if _, err := ReadSort(encoded); !errors.Is(err, ErrDamaged) {
		t.Error(err)
	}
	for n := range len(encoded) {
		if _, err := ReadFilter(encoded[:n]); !errors.Is(err, ErrDamaged) {
			t.Errorf("%d of %d bytes: %v", n, len(encoded), err)
		}
	}
}

// An option that Append would have omitted is rejected.
func TestEncodingRejectsUnusedOptions(t *testing.T) {
	raw := parse(t, `{"a":1}`)
	for _, kind := range []byte{kindFilter, kindSort, kindProjection, kindValues, kindUpdate, kindGrouping} {
		token := append(appendQuery(nil, kind, flagToken, raw, &Options{}), parse(t, `{"user":"u1"}`)...)
		zeroTime := appendQuery(nil, kind, 0, raw, &Options{Now: time.Time{}.Add(time.Nanosecond)})
		for _, encoded := range [][]byte{token, zeroTime} {
			if _, _, _, _, err := readQuery(encoded, kind); !errors.Is(err, ErrDamaged) {
				t.Errorf("%x: %v, want ErrDamaged", encoded, err)
			}
		}
	}
}

// No bytes make a reader panic, and what is read can be run.
func FuzzReadFilter(f *testing.F) {
	for _, tc := range matches {
		raw, err := doc.FromExtendedJSON([]byte(tc.filter), false)
		if err != nil {
			f.Fatal(err)
		}
		filter, err := ParseFilter(raw, Options{})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(filter.Append(nil))
	}
	body, err := doc.FromExtendedJSON([]byte(`{"a":[1,"x",{"b":[2,null]}],"b":{"c":1.5}}`), false)
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		filter, err := ReadFilter(b)
		if err != nil {
			return
		}
		_, _ = filter.Match(body, doc.Meta{ID: "u1"})
		if again := filter.Append(nil); !bytes.Equal(again, b) {
			t.Errorf("%x became %x", b, again)
		}
	})
}
