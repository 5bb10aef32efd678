package doc

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/txn/hlc"
)

// documentTrip takes a value apart as a document and puts it together again.
func documentTrip(t testing.TB, r Raw) {
	t.Helper()
	for name, split := range map[string]func(Raw) (string, Raw, error){"own": Form2.SplitMeta, "foreign": SplitForeign} {
		id, body, err := split(r)
		if err != nil {
			continue
		}
		if err := CheckBody(body, Limits{Form: Form2, MaxBytes: maxBuild, DollarNames: true}); err != nil {
			t.Fatalf("%s, %s: the body %s is none: %v", r, name, body, err)
		}
		if id == "" || id == EmptyID { // which SplitMeta takes for an unset field
			id = "é\"x"
		}
		m := Meta{ID: id, Version: 7, Created: hlc.FromMillis(1e12), Updated: hlc.FromMillis(2e12)}
		whole := Form2.AppendDocument(nil, m, body)
		if err := Check(whole, Limits{Form: Form2, MaxBytes: maxBuild}); err != nil {
			t.Fatalf("%s: the whole document is not canonical: %v", whole, err)
		}
		asJSON, err := Form2.FromJSON(Form2.AppendDocumentJSON(nil, m, body))
		if err != nil {
			t.Fatalf("%s: the whole document is no JSON: %v", whole, err)
		}
		for _, whole := range []Raw{whole, asJSON} {
			if again, back, err := Form2.SplitMeta(whole); err != nil || again != id || !back.Equal(body) {
				t.Fatalf("%s is taken apart into %q, %s, %v; want %q, %s", whole, again, back, err, id, body)
			}
		}
		foreign := AppendForeign(nil, id, body)
		if again, back, err := SplitForeign(foreign); err != nil || again != id || !back.Equal(body) {
			t.Fatalf("%s, foreign, is taken apart into %q, %s, %v; want %q, %s", foreign, again, back, err, id, body)
		}
		if one, err := BodyToForm1(body); err == nil && one.Kind() != KindMap {
			t.Fatalf("%s as Form1 is %s", body, one)
		}
	}
}

func TestSplitForm2(t *testing.T) {
	for _, c := range []struct{ in, id, body, err string }{
		{`{}`, ``, `{}`, ``},
		{`{"z":1,"a":2}`, ``, `{"z":1,"a":2}`, ``},
		{`{"_id":"x","z":1,"__v":0,"_class":"c","_":1,"a":2}`, `x`, `{"z":1,"__v":0,"_class":"c","_":1,"a":2}`, ``},
		{`{"z":1,"_id":{"$oid":"507f1f77bcf86cd799439011"},"a":2}`, `:507f1f77bcf86cd799439011`, `{"z":1,"a":2}`, ``},
		{`{"_id":5,"a":1}`, `:5`, `{"a":1}`, ``},
		{`{"_id":5.0,"a":1}`, `:5`, `{"_id":5.0,"a":1}`, ``},
		{`{"a":1,"_id":{"$numberLong":"5"}}`, `:5`, `{"_id":{"$numberLong":"5"},"a":1}`, ``},
		{`{"_id":5.5}`, `:5.5`, `{}`, ``},
		{`{"_id":{"y":1,"x":{"$numberLong":"1"}}}`, `:{"y":1,"x":1}`, `{"_id":{"y":1,"x":{"$numberLong":"1"}}}`, ``},
		{`{"a":1,"_id":"x","_version":3,"_createdAt":"2026-01-02T03:04:05.678Z","_updatedAt":{"$date":0},"b":2}`, `x`, `{"a":1,"b":2}`, ``},
		{`{"_id":"","_version":0,"_createdAt":"","_updatedAt":null}`, ``, `{}`, ``},
		{`{"_id":"x","b":1,"$_version":"2.1","a":2}`, `x`, `{"b":1,"_version":"2.1","a":2}`, ``},
		{`{"_version":3,"$_version":4}`, ``, `{"_version":4}`, ``},
		{`{"_version":"2.1"}`, ``, ``, `field "_version": the database keeps this name; write the document's own field as "$_version"`},
		{`{"_createdAt":"yesterday"}`, ``, ``, `write the document's own field as "$_createdAt"`},
		{`{"$set":{"a":1}}`, ``, ``, `names beginning with "$" are operators`},
		{`{"a":1,"$inc":1}`, ``, ``, `names beginning with "$" are operators`},
		{`{"_id":"x","$schema":1,"$_id":1}`, `x`, `{"$schema":1,"$_id":1}`, ``},
		{`{"_id":null}`, ``, ``, `_id must be a string, a number, an object ID, bytes, a timestamp, a bool or a map, not null`},
		{`{"_id":[1]}`, ``, ``, `not an array`},
		{`{"_id":"` + strings.Repeat("x", 1025) + `"}`, ``, ``, `1025 bytes, the limit is 1024`},
		{`[1]`, ``, ``, `must be a map of fields, not an array`},
	} {
		r := raw2(t, c.in)
		id, body, err := Form2.SplitMeta(r)
		switch {
		case c.err != "":
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%.60s: %v, want %s", c.in, err, c.err)
			}
		case err != nil || FormatID(id) != c.id || string(Form2.AppendJSON(nil, body)) != c.body:
			t.Errorf("%.60s: %s, %s, %v", c.in, FormatID(id), Form2.AppendJSON(nil, body), err)
		}
		documentTrip(t, r)
	}
	for _, in := range []string{`{"_id":5}`, `{"_id":"x"}`, `{"a":1,"_id":5.0}`, `{"_id":[1]}`, `{"$a":1}`} {
		if err := CheckBody(raw2(t, in), Limits{Form: Form2}); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s is taken as a body: %v", in, err)
		}
	}
	// From elsewhere, all fields but _id are the document's own.
	id, body, err := SplitForeign(raw2(t, `{"_id":1,"_version":3,"_updatedAt":{"$date":0},"a":1}`))
	if err != nil || FormatID(id) != ":1" || body.String() != `{"_version":3,"_updatedAt":{"$date":"1970-01-01T00:00:00.000Z"},"a":1}` {
		t.Errorf("a foreign document: %q, %s, %v", id, body, err)
	}
	if got := string(Form2.AppendDocumentJSON(nil, Meta{ID: id, Version: 9}, body)); got != `{"_id":1,"_version":9,"$_version":3,"$_updatedAt":{"$date":"1970-01-01T00:00:00.000Z"},"a":1}` {
		t.Errorf("it is shown as %s", got)
	}
	if got, err := BodyToForm1(body); err != nil || got.String() != `{"$_updatedAt":{"$date":"1970-01-01T00:00:00.000Z"},"$_version":3,"a":1}` {
		t.Errorf("an old client sees %s, %v", got, err)
	}
}

func TestDecodeDocumentForm2(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 678e6, time.UTC)
	id, err := ParseID(":507f1f77bcf86cd799439011")
	if err != nil {
		t.Fatal(err)
	}
	oid, _ := ParseObjectID("507f1f77bcf86cd799439011")
	m := Meta{ID: id, Version: 9, Created: hlc.FromTime(at), Updated: hlc.FromTime(at)}
	body := raw2(t, `{"name":"Ada","_version":"2.1"}`)
	type byID struct {
		ID      ID     `idb:"_id"`
		Version int    `idb:"_version"`
		Own     string `idb:"$_version"`
		Name    string `idb:"name"`
	}
	var a byID
	if err := Form2.DecodeDocument(m, body, &a); err != nil || a != (byID{ID(id), 9, "2.1", "Ada"}) {
		t.Errorf("got %+v, %v", a, err)
	}
	back, err := Form2.Marshal(a)
	if err != nil {
		t.Fatal(err)
	}
	if again, fields, err := Form2.SplitMeta(back); err != nil || again != id || Compare(fields, body) != 0 {
		t.Errorf("written back: %q, %s, %v", again, fields, err)
	}
	var b struct {
		ID ObjectID `idb:"_id"`
	}
	if err := Form2.DecodeDocument(m, body, &b); err != nil || b.ID != oid {
		t.Errorf("got %+v, %v", b, err)
	}
	var c struct {
		ID string `idb:"_id"`
	}
	if err := Form2.DecodeDocument(m, body, &c); !errors.Is(err, ErrType) || !strings.Contains(err.Error(), "an object ID does not fit the Go type string") {
		t.Errorf("into a string: %+v, %v", c, err)
	}
	var d D
	want := D{"_id": oid, "_version": int64(9), "_createdAt": at, "_updatedAt": at, "$_version": "2.1", "name": "Ada"}
	if err := Form2.DecodeDocument(m, body, &d); err != nil || !reflect.DeepEqual(d, want) {
		t.Errorf("got %v, %v; want %v", d, err, want)
	}
}

func TestIDs(t *testing.T) {
	// In order of their bytes, with the text that people type.
	ids := []struct{ json, text string }{
		{`"5"`, `5`}, {`":5"`, `:":5"`}, {`"a b/é"`, `a b/é`}, {`"\uffff"`, "\uffff"}, {`"😀"`, `😀`},
		{`{"$minKey":1}`, `:{"$minKey":1}`}, {`null`, `:null`},
		{`{"$float":"NaN"}`, `:{"$float":"NaN"}`}, {`-9223372036854775808`, `:-9223372036854775808`}, {`-1`, `:-1`}, {`0.0`, `:0`}, {`1.0`, `:1`}, {`{"$numberLong":"2"}`, `:2`}, {`2.5`, `:2.5`},
		{`{"$numberDecimal":"2.60"}`, `:{"$numberDecimal":"2.6"}`}, {`10`, `:10`}, {`9007199254740993`, `:9007199254740993`}, {`1e300`, `:1e+300`},
		{`{"a":null,"b":[1]}`, `:{"a":null,"b":[1]}`}, {`{"a":1,"b":2}`, `:{"a":1,"b":2}`}, {`{"b":2,"a":1}`, `:{"b":2,"a":1}`}, {`{"$literal":{"$oid":"x"}}`, `:{"$literal":{"$oid":"x"}}`},
		{`{"$bytes":"AQI="}`, `:{"$bytes":"AQI="}`}, {`{"$uuid":"c8edabc3-f738-4ca3-b68d-ab92a91478a3"}`, `:c8edabc3-f738-4ca3-b68d-ab92a91478a3`},
		{`{"$oid":"507011778912345678943901"}`, `:507011778912345678943901`}, {`{"$oid":"507f1f77bcf86cd799439011"}`, `:507f1f77bcf86cd799439011`},
		{`false`, `:false`}, {`true`, `:true`}, {`{"$date":0}`, `:1970-01-01T00:00:00.000Z`}, {`{"$date":253402300800000}`, `:{"$date":{"$numberLong":"253402300800000"}}`},
		{`{"$timestamp":{"t":1,"i":2}}`, `:{"$timestamp":{"t":1,"i":2}}`},
		{`{"$maxKey":1}`, `:{"$maxKey":1}`},
	}
	last := ""
	for _, c := range ids {
		v := raw2(t, c.json)
		id, err := IDOf(v)
		if err != nil {
			t.Errorf("%s: %v", c.json, err)
			continue
		}
		if text := FormatID(id); text != c.text {
			t.Errorf("%s is printed %s, want %s", c.json, text, c.text)
		}
		if back, err := ParseID(FormatID(id)); err != nil || back != id {
			t.Errorf("%s reads as %q, %v; want %q", FormatID(id), back, err, id)
		}
		if back, err := IDValue(id); err != nil || CompareOrdered(back, v) != 0 {
			t.Errorf("%s comes back as %s, %v", c.json, back, err)
		}
		if err := CheckID(id); err != nil {
			t.Errorf("%s: %v", c.json, err)
		}
		if id <= last {
			t.Errorf("%s is not behind the ID before", c.json)
		}
		last = id
		if again, err := ParseID(":" + c.json); err != nil || again != id {
			t.Errorf("typed as JSON, %s is %q, %v; want %q", c.json, again, err, id)
		}
	}
	for text, want := range map[string]string{
		"": `no ID`, ":": `behind the colon`, ":x": `the string itself is written :":x"`, ":507f1f77bcf86cd79943901": `24 hexadecimal digits`,
		":[1]": `not an array`, "\xff": `not valid UTF-8`, "\xf8\x48": `not valid UTF-8`, "\xf8\x28a\x00\x01": `not valid UTF-8`, last: `not valid UTF-8`,
		`:"` + strings.Repeat("x", 1025) + `"`: `the limit is 1024`, `:{"$bytes":"` + strings.Repeat("AAAA", 400) + `"}`: `the limit is 1024`,
	} {
		if id, err := ParseID(text); !errors.Is(err, ErrBadID) || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseID(%.40q) = %q, %v; want %s", text, id, err, want)
		}
	}
	for _, id := range []string{"\xf8", "\xf8\x48", "\xf8\x28a\x00\x01", "\xf8\x38\x00", "\xf9", last + "x"} {
		if err := CheckID(id); !errors.Is(err, ErrBadID) {
			t.Errorf("CheckID(%q) = %v", id, err)
		}
	}
}
