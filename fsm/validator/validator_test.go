package validator

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// explanations have a body, a document with the ID "x", its violations, and the details of errInfo without
// quotes. Those of validators are MongoDB 8.0's.
var explanations = [][4]string{
	{`{"jsonSchema":{"additionalProperties":false,"properties":{"a":{"items":{"required":["b"],"maximum":1}}}}}`, `{"a":[1,{},2],"c":null}`,
		"a.1.b is required (required); a.2 must be at most 1, but is 2 (maximum); c is not allowed, but is null (additionalProperties)", ""},
	{`{"jsonSchema":{"properties":{"_id":{"pattern":"^u"}},"dependentRequired":{"a":["b"]}}}`, `{"a":1}`,
		`_id must match the pattern "^u", but is "x" (pattern); b is required with "a" (dependentRequired)`, ""},
	{`{"jsonSchema":{"properties":{"a":{"items":false}}}}`, `{"a":[` + strings.Repeat("0,", 29) + `0]}`, "a.9 is not allowed, but is 0 (items); and 20 more", ""},
	{`{"validator":{"$jsonSchema":{"required":["z","b"],"properties":{"a":{"minimum":3,"exclusiveMinimum":true,"description":"d"}}}}}`, `{"a":3}`,
		"z is required (required); b is required (required); a must be greater than 3, but is 3 (minimum)",
		"{operatorName:$jsonSchema,schemaRulesNotSatisfied:[{operatorName:properties,propertiesNotSatisfied:[{propertyName:a,description:d,details:[{operatorName:minimum,specifiedAs:{minimum:3,exclusiveMinimum:true},reason:comparison failed,consideredValue:3}]}]},{operatorName:required,specifiedAs:{required:[z,b]},missingProperties:[b,z]}]}"},
	{`{"validator":{"a":{"$gt":5,"$lt":9},"b":1}}`, `{"a":[1,2]}`, "a must be greater than 5, but is [1,2] ($gt); b must be 1 ($eq)",
		"{operatorName:$and,clausesNotSatisfied:[{index:0,details:{operatorName:$gt,specifiedAs:{a:{$gt:5}},reason:comparison failed,consideredValues:[1,2]}},{index:2,details:{operatorName:$eq,specifiedAs:{b:1},reason:field was missing}}]}"},
	{`{"validator":{"$nor":[{"a":2},{"x":1}]}}`, `{"a":2}`, "the document must match none of the clauses ($nor)",
		"{operatorName:$nor,clausesSatisfied:[{index:0,details:{operatorName:$eq,specifiedAs:{a:2},reason:comparison succeeded,consideredValue:2}}]}"},
	{`{"validator":{"$expr":{"$divide":[1,"$a"]}}}`, `{"a":0}`, "which cannot be evaluated ($expr)", ""},
	{`{"validator":{"$expr":{"$gt":["$at","$$NOW"]}}}`, `{"at":{"$date":"2020-01-01T00:00:00Z"}}`, "($expr)", ""},
}

// explain returns nil if the body or the document cannot be parsed, or if the document is valid.
func explain(t *testing.T, body, document string) *api.Validation {
	raw, badBody := doc.Form2.FromJSON([]byte(body))
	d, badDocument := doc.Form2.FromJSON([]byte(document))
	if badBody != nil || badDocument != nil || d.Kind() != doc.KindMap {
		return nil
	}
	v, err := Parse(raw)
	if err != nil {
		return nil
	}
	if ok, _ := v.Valid(t.Context(), "x", d); ok {
		return nil
	}
	why, err := v.Explain(t.Context(), "x", d)
	if err != nil || len(why.Violations) == 0 || len(why.Info) == 0 {
		t.Fatalf("%s on %s: %+v, %v", body, document, why, err)
	}
	return why
}

func TestExplain(t *testing.T) {
	for _, c := range explanations {
		why := explain(t, c[0], c[1])
		if why == nil || !strings.HasSuffix(why.String(), c[2]) {
			t.Fatalf("%s: %v", c[0], why)
		}
		details, _ := doc.Field(why.Info, "details")
		if got := strings.ReplaceAll(string(doc.Form2.AppendJSON(nil, details)), `"`, ""); c[3] != "" && got != c[3] {
			t.Errorf("%s:\n got %s\nwant %s", c[0], got, c[3])
		}
	}
}

func TestExplanationIsBounded(t *testing.T) {
	long := `"` + strings.Repeat("x", 20_000) + `"`
	why := explain(t, `{"jsonSchema":{"additionalProperties":{"items":{"allOf":[{"const":`+long+`}]}}}}`, `{"a":[`+strings.Repeat("1,", 9999)+long+`]}`)
	if size := len(api.Append(nil, why)); size > 100<<10 {
		t.Errorf("%d bytes", size)
	}
}

func FuzzExplain(f *testing.F) {
	for _, c := range explanations {
		f.Add(c[0], c[1])
	}
	f.Fuzz(func(t *testing.T, body, document string) { explain(t, body, document) })
}
