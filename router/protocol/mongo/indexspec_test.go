package mongo

import (
	"errors"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

func parsed(t *testing.T, json string) doc.Raw {
	t.Helper()
	v, err := doc.FromExtendedJSON([]byte(json), false)
	if err != nil {
		t.Fatalf("%s: %v", json, err)
	}
	return v
}

// TestCheckIndex has the answers of MongoDB 8.2: its error's number, or the definition as it is
// listed.
func TestCheckIndex(t *testing.T) {
	for _, tc := range []struct {
		index string
		code  int32
		kept  string
	}{
		{`{"key":{"a":1},"name":"a_1"}`, 0, `{"v":2,"key":{"a":1},"name":"a_1"}`},
		{`{"key":{"a":1},"name":"a","unique":1,"hidden":false,"sparse":true,"background":true,"ns":"x.y"}`, 0, `{"v":2,"key":{"a":1},"name":"a","unique":true,"sparse":true,"background":true}`},
		{`{"key":{"a":1},"name":"a","expireAfterSeconds":3600.9}`, 0, `{"v":2,"key":{"a":1},"name":"a","expireAfterSeconds":3600}`},
		{`{"key":{"a":1},"name":"a","expireAfterSeconds":{"$numberDecimal":"3600.5"}}`, 0, `{"v":2,"key":{"a":1},"name":"a","expireAfterSeconds":3600}`},
		{`{"key":{"a":1},"name":"a","collation":{"locale":"simple"}}`, 0, `{"v":2,"key":{"a":1},"name":"a"}`},
		{`{"key":{"a":1},"name":"a","collation":{"locale":"en","strength":2}}`, 0, `{"v":2,"key":{"a":1},"name":"a","collation":{"locale":"en","caseLevel":false,"caseFirst":"off","strength":2,` +
			`"numericOrdering":false,"alternate":"non-ignorable","maxVariable":"punct","normalization":false,"backwards":false,"version":"57.1"}}`},
		{`{"name":"a"}`, 9, ""}, {`{"key":{"a":1}}`, 9, ""}, {`{}`, 9, ""}, {`{"key":null,"name":"a"}`, 14, ""}, {`{"key":{"a":1},"name":"a","what":1}`, 197, ""},
		{`{"key":{},"name":"a"}`, 67, ""}, {`{"key":{"a":0},"name":"a"}`, 67, ""}, {`{"key":{"a":"abc"},"name":"a"}`, 67, ""}, {`{"key":{"a":"wildcard"},"name":"a"}`, 7246202, ""},
		{`{"key":{"$a":1},"name":"a"}`, 67, ""}, {`{"key":{"a..b":1},"name":"a"}`, 67, ""}, {`{"key":{"$**.a":1},"name":"a"}`, 67, ""}, {`{"key":{"a":1},"name":"_id_"}`, 2, ""},
		{`{"key":{"_id":-1},"name":"a"}`, 2, ""}, {`{"key":{"_id":1},"name":"a","hidden":true}`, 197, ""}, {`{"key":{"_id":1},"name":"a","expireAfterSeconds":1}`, 197, ""},
		{`{"key":{"a":1},"name":"a","unique":null}`, 14, ""}, {`{"key":{"a":1},"name":"a","hidden":1}`, 14, ""},
		{`{"key":{"a":1},"name":"a","expireAfterSeconds":null}`, 67, ""}, {`{"key":{"a":1},"name":"a","expireAfterSeconds":"1"}`, 67, ""}, {`{"key":{"a":1},"name":"a","expireAfterSeconds":-1}`, 67, ""},
		{`{"key":{"a":1},"name":"a","expireAfterSeconds":{"$numberDouble":"NaN"}}`, 67, ""}, {`{"key":{"a":1},"name":"a","expireAfterSeconds":2147483648}`, 67, ""},
		{`{"key":{"a":1,"b":1},"name":"a","expireAfterSeconds":1}`, 67, ""},
		{`{"key":{"a":"hashed"},"name":"a","unique":true}`, 16764, ""}, {`{"key":{"a":"hashed","b":"hashed"},"name":"a"}`, 31303, ""},
		{`{"key":{"a":1},"name":"a","sparse":true,"partialFilterExpression":{"a":1}}`, 67, ""}, {`{"key":{"a":1},"name":"a","partialFilterExpression":{"a":{"$ne":1}}}`, 67, ""},
		{`{"key":{"a":1},"name":"a","partialFilterExpression":{"$and":[]}}`, 2, ""}, {`{"key":{"a":1},"name":"a","partialFilterExpression":{"$expr":true}}`, 224, ""},
		{`{"key":{"a":1},"name":"a","collation":{}}`, 2, ""}, {`{"key":{"a":1},"name":"a","collation":{"strength":1}}`, 40414, ""}, {`{"key":{"a":1},"name":"a","collation":{"locale":"zzz"}}`, 2, ""},
		{`{"key":{"$**":1},"name":"a","sparse":true}`, 67, ""}, {`{"key":{"$**":1},"name":"a","unique":true}`, 67, ""}, {`{"key":{"$**":1,"b":1},"name":"a"}`, 67, ""}, {`{"key":{"$**":1,"b.$**":1},"name":"a"}`, 7246201, ""},
		{`{"key":{"a":1},"name":"a","wildcardProjection":{"a":1}}`, 2, ""}, {`{"key":{"a.$**":1},"name":"a","wildcardProjection":{"a":1}}`, 9, ""}, {`{"key":{"$**":1},"name":"a","wildcardProjection":{}}`, 9, ""},
		{`{"key":{"$**":1},"name":"a","wildcardProjection":{"a":1,"b":0}}`, 31254, ""}, {`{"key":{"$**":1},"name":"a","wildcardProjection":{"a":1,"a.b":1}}`, 31249, ""},
		{`{"key":{"$**":1},"name":"a","wildcardProjection":{"a":"x"}}`, 51271, ""},
	} {
		kept, err := checkIndex(parsed(t, tc.index), false)
		var no *Error
		if errors.As(err, &no); no == nil {
			no = wordOf(cmpError(err))
		}
		if tc.code != no.Code {
			t.Errorf("%s: %d %s, want %d", tc.index, no.Code, no.Text, tc.code)
		}
		if tc.code == 0 && doc.CompareOrdered(kept, parsed(t, tc.kept)) != 0 {
			t.Errorf("%s is kept as %s, want %s", tc.index, shown(kept), tc.kept)
		}
	}
}

// cmpError is err, or an error without a number for none.
func cmpError(err error) error {
	if err == nil {
		return &Error{}
	}
	return err
}

// TestConflicts: what is the same index, and what cannot be beside another.
func TestConflicts(t *testing.T) {
	have := []doc.Raw{parsed(t, `{"key":{"_id":1},"name":"_id_"}`), parsed(t, `{"key":{"a":1},"name":"a_1"}`)}
	for index, want := range map[string]int32{
		`{"key":{"a":1},"name":"a_1"}`: 0, `{"key":{"_id":1},"name":"x"}`: 0, `{"key":{"b":1},"name":"b_1"}`: 0, `{"key":{"a":1},"name":"sparse","sparse":true}`: 0,
		`{"key":{"a":1},"name":"other"}`: 85, `{"key":{"a":1},"name":"a_1","hidden":true}`: 85, `{"key":{"a":1},"name":"a_1","expireAfterSeconds":5}`: 85,
		`{"key":{"b":1},"name":"a_1"}`: 86, `{"key":{"a":1},"name":"a_1","unique":true}`: 86,
	} {
		_, err := conflicts(have, parsed(t, index))
		var no *Error
		if errors.As(err, &no); no == nil {
			no = &Error{}
		}
		if no.Code != want {
			t.Errorf("%s: %d %s, want %d", index, no.Code, no.Text, want)
		}
	}
}

// TestKeyValue: of an array it is the element that both documents have.
func TestKeyValue(t *testing.T) {
	a, b := parsed(t, `{"tags":[1,2,3],"x":{"y":5}}`), parsed(t, `{"tags":[4,3]}`)
	if got := keyValue(parsed(t, `{"tags":1,"x.y":1,"z":1}`), nil, a, b); shown(got) != `{"tags":3,"x.y":5,"z":null}` {
		t.Errorf("the value is %s", shown(got))
	}
	index := parsed(t, `{"name":"a_1","key":{"a":1},"collation":{"locale":"en","strength":2}}`)
	e := refuseDuplicate("shop.c", index, parsed(t, `{"a":["q","y"]}`), parsed(t, `{"a":"Y"}`))
	if !strings.HasSuffix(e.Text, `dup key: { a: "y" }`) {
		t.Errorf("under a collation: %s", e.Text)
	}
}
