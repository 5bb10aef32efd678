package typegen

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

var update = flag.Bool("update", false, "rewrite the golden files")

func generate(text, language string) (string, error) {
	schema, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		return "", err
	}
	source, err := Generate(schema, language, Options{})
	return string(source), err
}

// After a change of the golden files, check them with go vet, tsc --strict, mypy --strict and cargo check.
func TestAwkwardSchema(t *testing.T) {
	text, err := os.ReadFile("testdata/awkward.json")
	if err != nil {
		t.Fatal(err)
	}
	for _, language := range Languages {
		path := "testdata/awkward." + language + ".golden"
		got, err := generate(string(text), language)
		if err == nil && *update {
			err = os.WriteFile(path, []byte(got), 0o644)
		}
		if want, _ := os.ReadFile(path); err != nil || got != string(want) {
			t.Errorf("%s differs (%v):\n%s", path, err, got)
		}
	}
}

func TestTypesOfTheSDKs(t *testing.T) {
	schema, _ := doc.Form2.FromJSON([]byte(`{"required":["a","b","c","d"],"properties":{"a":{"bsonType":"decimal"},
		"b":{"bsonType":"long"},"c":{"bsonType":"int"},"d":{"bsonType":"double"},"e":{"bsonType":"objectId"},
		"f":{"bsonType":"binData"},"g":{"bsonType":"date"},"h":{}}}`))
	for language, want := range map[string]string{
		"go":         "B doc.Long `json:\"b\"` C int64",
		"typescript": "a: Decimal; b: number | bigint; c: number; d: number | Double;",
		"python":     "a: Decimal b: int",
		"rust":       "pub a: impossibledb::Decimal, pub b: impossibledb::Long, pub c: i64,",
	} {
		source, err := Generate(schema, language, Options{SDK: true})
		got := strings.Join(strings.Fields(string(source)), " ")
		if !strings.Contains(got, want) || strings.Contains(got, "bson") || strings.Contains(got, "mongodb") {
			t.Errorf("%s: %s, %v", language, source, err)
		}
	}
}

func TestMongoValidator(t *testing.T) {
	got, err := generate(`{"$and":[{"age":{"$gt":0}},{"$jsonSchema":{"required":["age"],"properties":{"age":{"bsonType":"int"}}}}]}`, "typescript")
	if err != nil || !strings.Contains(got, "export interface Document {\n  age: number;\n}") {
		t.Errorf("%s, %v", got, err)
	}
}

func TestDottedNamesOfAValidatorArePaths(t *testing.T) {
	got, err := generate(`{"$jsonSchema":{"required":["a.b"],"properties":{"a.b":{"bsonType":"int"},"c.d":{},"c":{"bsonType":"object"}}}}`, "typescript")
	if err != nil || !strings.Contains(got, "{\n  c?: Record<string, unknown>;\n  a: unknown;\n}") {
		t.Errorf("%s, %v", got, err)
	}
}

func TestRejections(t *testing.T) {
	doubling := `"d40":{"type":"string"}`
	for i := range 40 {
		doubling += fmt.Sprintf(`,"d%d":{"anyOf":[{"$ref":"#/$defs/d%d"},{"$ref":"#/$defs/d%[2]d"}]}`, i, i+1)
	}
	for schema, want := range map[string]string{
		`{"properties":{"a":{"$ref":"other.json"}}}`:                            `$ref "other.json"`,
		`{"properties":{"a":{"$ref":"#/$defs/d0"}},"$defs":{` + doubling + `}}`: "more than 200000 subschemas",
		`{"age":{"$gt":0}}`: "no properties",
	} {
		if _, err := generate(schema, "go"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60s: %v, want %q", schema, err, want)
		}
	}
}

// FuzzGenerate requires valid Go syntax from any schema that is accepted.
func FuzzGenerate(f *testing.F) {
	text, _ := os.ReadFile("testdata/awkward.json")
	f.Add(string(text))
	f.Fuzz(func(t *testing.T, text string) {
		_, rejected := generate(text, "rust")
		for _, language := range Languages {
			if _, err := generate(text, language); err != nil && rejected == nil {
				t.Errorf("%s: %v", language, err)
			}
		}
	})
}
