package query

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

func schemaJSON(t testing.TB, text string) doc.Raw {
	t.Helper()
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return raw
}

// schemaCases have a schema, values that satisfy it, and values that do not, separated by spaces.
var schemaCases = [][3]string{
	{`{"type":"integer"}`, `1 2.0 {"$numberDecimal":"3.00"} 1e300`, `1.5 "1" {"$numberDouble":"Infinity"}`},
	{`{"type":"string"}`, `"a"`, `{"$date":"2020-01-01T00:00:00Z"} {"$oid":"507f1f77bcf86cd799439011"}`},
	{`{"bsonType":"date","minLength":99}`, `{"$date":"2020-01-01T00:00:00Z"}`, `"2020-01-01T00:00:00Z"`},
	{`{"multipleOf":0.01,"exclusiveMaximum":20}`, `19.99 {"$numberDecimal":"0.10"} "x"`, `20 0.001`},
	{`{"enum":[1,{"a":1,"b":[2]}]}`, `1.0 {"b":[2.0],"a":1}`, `true {"a":1}`},
	{`{"pattern":"^\\p{Letter}\\u0041[$]$"}`, `"éA$"`, `"éA$\n" "1A$"`},
	{`{"contains":{"const":1},"maxContains":1,"prefixItems":[true],"unevaluatedItems":false}`, `[0,1] [1]`, `[1,1] [0] [0,1,2]`},
	{`{"anyOf":[{"properties":{"a":{"const":1}}},{"properties":{"b":true}}],"unevaluatedProperties":false}`, `{"a":1,"b":1}`, `{"a":2} {"c":1}`},
	{`{"if":{"required":["a"]},"then":{"required":["b"]},"else":{"propertyNames":{"maxLength":1}}}`, `{"a":1,"b":1,"cc":1} {"c":1}`, `{"a":1} {"cc":1}`},
	{`{"dependentRequired":{"a":["b"]},"dependentSchemas":{"b":{"maxProperties":2}}}`, `{"a":1,"b":1}`, `{"a":1} {"b":1,"c":1,"d":1}`},
	{`{"$id":"http://x/a/b","$ref":"../c#/$defs/d~1%25","$defs":{"c":{"$id":"/c","$defs":{"d/%":{"type":"null"}}}}}`, `null`, `1`},
	{`{"$dynamicAnchor":"n","$ref":"tree","maxItems":1,"$defs":{"t":{"$id":"tree","$dynamicAnchor":"n","items":{"$dynamicRef":"#n"}}}}`, `[[[]]]`, `[[1,2]]`},
}

func TestSchema2020(t *testing.T) {
	for _, c := range schemaCases {
		s, err := ParseSchema(schemaJSON(t, c[0]))
		if err != nil {
			t.Fatalf("%s: %v", c[0], err)
		}
		for want, values := range map[bool]string{true: c[1], false: c[2]} {
			for _, v := range strings.Fields(values) {
				if ok, failures, err := s.Check(t.Context(), schemaJSON(t, v), true); ok != want || ok != (failures == nil) || err != nil {
					t.Errorf("%s on %s: %v, %v, %v", c[0], v, ok, failures, err)
				}
			}
		}
	}
}

// chainedSchema has n definitions, each of which refers to the next as step says.
func chainedSchema(n int, step string) string {
	text := `{"$ref":"#/$defs/0","$defs":{`
	for i := range n {
		text += fmt.Sprintf(`"%d":%s,`, i, strings.ReplaceAll(step, "NEXT", fmt.Sprintf(`{"$ref":"#/$defs/%d"}`, i+1)))
	}
	return text + fmt.Sprintf(`"%d":true}}`, n)
}

func TestSchema2020Rejected(t *testing.T) {
	for schema, want := range map[string]string{
		`[]`:                                   "a schema is a document or a bool",
		`{"properties":{"a":{"type":"text"}}}`: `properties.a.type: "text" is no type`,
		`{"items":[{}]}`:                       "items: a schema is a document or a bool",
		`{"pattern":"("}`:                      "pattern: the regular expression",
		`{"dependencies":{}}`:                  "use dependentRequired",
		`{"$schema":"http://json-schema.org/draft-04/schema#"}`:                 "$schema: the dialect",
		`{"not":{"$ref":"other.json"}}`:                                         `not.$ref: "other.json" is outside this schema`,
		`{"$ref":"#/const","const":{}}`:                                         "refers to no subschema",
		`{"$ref":"#"}`:                                                          "$ref: the reference is cyclic",
		`{"$defs":{"a":{"not":{"$ref":"#/$defs/b"}},"b":{"$ref":"#/$defs/a"}}}`: "$defs.b.$ref: the reference is cyclic",
		`{"$dynamicAnchor":"a","if":{"$dynamicRef":"#a"}}`:                      "cyclic",
		`{"$defs":{"a":{"$id":"x"},"b":{"$id":"x"}}}`:                           "$defs.b.$id: another subschema",
		chainedSchema(40, `{"allOf":[NEXT,NEXT]}`):                              "allOf: through its references it applies more than 100000",
		chainedSchema(200, `NEXT`):                                              "references are nested deeper",
	} {
		if _, err := ParseSchema(schemaJSON(t, schema)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.100s: %v, want %q", schema, err, want)
		}
	}
}

// Only the value decides whether this schema is expensive.
func TestSchemaExponentialInDepth(t *testing.T) {
	s, err := ParseSchema(schemaJSON(t, `{"allOf":[{"items":{"$ref":"#"}},{"items":{"$ref":"#"}}]}`))
	if err != nil {
		t.Fatal(err)
	}
	for depth, want := range map[int]bool{10: true, 60: false} {
		ok, _, err := s.Check(t.Context(), schemaJSON(t, strings.Repeat("[", depth)+strings.Repeat("]", depth)), false)
		if ok != want || !ok && !strings.Contains(fmt.Sprint(err), "too many steps") {
			t.Errorf("depth %d: %v, %v", depth, ok, err)
		}
	}
}

// FuzzSchema checks that no schema panics, and that explaining changes no result.
func FuzzSchema(f *testing.F) {
	for _, c := range schemaCases {
		f.Add(c[0], strings.Fields(c[2])[0])
	}
	f.Fuzz(func(t *testing.T, schema, value string) {
		raw, badSchema := doc.Form2.FromJSON([]byte(schema))
		v, badValue := doc.Form2.FromJSON([]byte(value))
		if badSchema != nil || badValue != nil {
			return
		}
		for _, parse := range []func(doc.Raw) (*Schema, error){ParseSchema, func(v doc.Raw) (*Schema, error) { return ParseMongoSchema(v, true) }} {
			s, err := parse(raw)
			if err != nil {
				continue
			}
			quick, _, first := s.Check(t.Context(), v, false)
			if ok, failures, err := s.Check(t.Context(), v, true); first == nil && err == nil && (ok != quick || ok != (failures == nil)) {
				t.Errorf("%v, but %v with %v", quick, ok, failures)
			}
		}
	})
}

// The results are those of MongoDB 8.0.
func TestDottedNamesArePaths(t *testing.T) {
	docs := strings.Fields(`{} {"a":{"b":"x"}} {"a":{"b":5}} {"a.b":"x"} {"a":[{"b":5}]} {"a":[{"b":"x"},{"b":5}]} {"a":{"b":["x"]}}
		{"a":[[{"b":5}]]} {"a":["x",5]} {"a":[{"b":1},{"b":9}]} {"a":{"b":"x"},"z":1} {"z":1}`)
	for schema, want := range map[string]string{
		`{"required":["a.b"]}`:                                 "1 2 4 5 6 9 10",
		`{"required":["a.0"]}`:                                 "4 5 7 8 9",
		`{"properties":{"a.b":{"bsonType":"string"}}}`:         "0 1 3 5 7 8 10 11",
		`{"properties":{"a.b":{"minimum":3,"maximum":6}}}`:     "0 1 2 3 4 5 6 7 8 9 10 11",
		`{"properties":{"a.b":{"minLength":2}}}`:               "0 2 3 4 6 7 8 9 11",
		`{"properties":{"a.b":{"not":{"bsonType":"string"}}}}`: "0 2 3 4 6 7 8 9 11",
		`{"dependencies":{"a.b":["z"]}}`:                       "0 3 7 8 10 11",
		`{"dependencies":{"a.b":{"required":["z"]}}}`:          "0 3 7 8 10 11",
		`{"dependencies":{"z":["a.b"]}}`:                       "0 1 2 3 4 5 6 7 8 9 10",
	} {
		s, err := ParseMongoSchema(schemaJSON(t, schema), true)
		if err != nil {
			t.Fatal(err)
		}
		if got := passing(t, s, docs); got != want {
			t.Errorf("%s accepts %s, want %s", schema, got, want)
		}
	}
}

func TestDraft7(t *testing.T) {
	docs := strings.Fields(`{"a":[1]} {"a":[1,2]} {"a":["x"]} {"b":1} {"b":1,"c":"x"}`)
	for keywords, want := range map[string]string{
		`"properties":{"a":{"items":[{"type":"integer"}],"additionalItems":false}}`:                           "0 3 4",
		`"dependencies":{"b":["c"],"a":false}`:                                                                "4",
		`"definitions":{"t":{"type":"string"}},"properties":{"c":{"$ref":"#/definitions/t","minLength":9}}`:   "0 1 2 3 4",
		`"definitions":{"t":{"$id":"#text","type":"string"}},"properties":{"b":{"allOf":[{"$ref":"#text"}]}}`: "0 1 2",
		`"prefixItems":[true]`: "not a keyword of draft-07",
	} {
		s, err := ParseSchema(schemaJSON(t, `{"$schema":"http://json-schema.org/draft-07/schema#",`+keywords+`}`))
		if err != nil && !strings.Contains(err.Error(), want) || err == nil && passing(t, s, docs) != want {
			t.Errorf("%s: %v, want %s", keywords, err, want)
		}
	}
}

// passing returns the positions of the documents that satisfy a schema.
func passing(t *testing.T, s *Schema, docs []string) string {
	var all []string
	for i, d := range docs {
		ok, failures, err := s.Check(t.Context(), schemaJSON(t, d), true)
		if err != nil || ok != (len(failures) == 0) {
			t.Fatalf("%s: %v with the failures %v, %v", d, ok, failures, err)
		}
		if ok {
			all = append(all, fmt.Sprint(i))
		}
	}
	return strings.Join(all, " ")
}
