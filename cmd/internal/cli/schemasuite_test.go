package cli

import (
	"bufio"
	"compress/gzip"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

var (
	schemaCities  = flag.Int("schema.cities", 1000, "how many cities TestSchemaCheckNamesPlanted loads; 0: all")
	schemaInserts = flag.Int("schema.inserts", 30_000, "inserts in each round of BenchmarkSchemaInsertCost")
)

// TestSchemaSuite runs the required cases of JSON-Schema-Test-Suite for 2020-12 through a collection. An
// instance need not be an object, so it is the field v of a document, and its schema an embedded resource.
func TestSchemaSuite(t *testing.T) {
	t.Parallel()
	folder := os.Getenv("IDB_TEST_JSON_SCHEMA_SUITE")
	if folder == "" {
		t.Skip("needs IDB_TEST_JSON_SCHEMA_SUITE (make test-all PARTS=schemas)")
	}
	files, _ := filepath.Glob(filepath.Join(folder, "tests", "draft2020-12", "*.json"))
	r, ctx := newRestoreRig(t), t.Context()
	r.run("collection create suite")
	c := r.db.Collection("suite")
	passed, remote := 0, 0
	for _, file := range files {
		var groups []struct {
			Description string
			Schema      json.RawMessage
			Tests       []struct {
				Description string
				Data        json.RawMessage
				Valid       bool
			}
		}
		if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &groups) != nil {
			t.Fatalf("%s cannot be read: %v", file, err)
		}
		for _, g := range groups {
			var keywords map[string]json.RawMessage
			if json.Unmarshal(g.Schema, &keywords) == nil && keywords["$id"] == nil {
				keywords["$id"] = json.RawMessage(`"https://suite.invalid/case"`)
				g.Schema, _ = json.Marshal(keywords)
			}
			_, err := c.SetSchema(ctx, client.Schema{JSONSchema: json.RawMessage(`{"required":["v"],"properties":{"v":` + string(g.Schema) + `}}`)})
			if err != nil && strings.Contains(string(g.Schema), "localhost:1234") && (strings.Contains(err.Error(), "is outside this schema") || strings.Contains(err.Error(), "the dialect")) {
				remote += len(g.Tests)
				continue
			} else if err != nil {
				t.Errorf("%s: %s: %v", filepath.Base(file), g.Description, err)
				continue
			}
			for _, test := range g.Tests {
				_, err := c.Put(ctx, "a", json.RawMessage(`{"v":`+string(test.Data)+`}`))
				if e, _ := errors.AsType[*client.Error](err); test.Valid && err == nil || !test.Valid && e != nil && e.Validation != nil && !strings.Contains(e.Message, "cannot be checked") {
					passed++
				} else {
					t.Errorf("%s: %s: %s: valid is %v, and the error %v", filepath.Base(file), g.Description, test.Description, test.Valid, err)
				}
			}
		}
	}
	if t.Logf("%d cases passed, and %d need remote references", passed, remote); passed == 0 {
		t.Errorf("%s has no cases", folder)
	}
}

const citySchema = `{"type":"object","required":["name","country","location"],"additionalProperties":false,"properties":{
	"name":{"type":"string","minLength":1},"country":{"type":"string","pattern":"^[A-Z]{2}$"},
	"admin1":{"type":["string","null"]},"admin2":{"type":["string","null"]},"region":{"type":["string","null"]},
	"location":{"properties":{"type":{"const":"Point"},"coordinates":{"prefixItems":[{"minimum":-180,"maximum":180},{"minimum":-90,"maximum":90}],"items":false}}}}}`

func TestSchemaCheckNamesPlanted(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	f, err := os.Open("../../../testdata/cities.ndjson.gz")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	unpacked, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	var lines, planted []string
	for in := bufio.NewScanner(unpacked); in.Scan() && (*schemaCities == 0 || len(lines) < *schemaCities); {
		lines = append(lines, in.Text())
	}
	for i := range 100 {
		defect := [][2]string{{`"name":`, `"nom":`}, {`"country":"`, `"country":"x`}, {`"Point"`, `"Line"`}, {`]}}`, `,7]}}`}}[i%4]
		line := &lines[i*(len(lines)/100)]
		*line = strings.Replace(*line, defect[0], defect[1], 1)
		planted = append(planted, strings.Split(*line, `"`)[3])
	}
	if err := errors.Join(os.WriteFile(dir+"/cities.ndjson", []byte(strings.Join(lines, "\n")), 0o600), os.WriteFile(dir+"/schema.json", []byte(citySchema), 0o600)); err != nil {
		t.Fatal(err)
	}
	r.run("import cities %s/cities.ndjson", dir)
	var report struct {
		Invalid   int
		Documents []struct {
			ID string `json:"_id"`
		}
		Rules []struct {
			Location  string
			Documents int
		}
	}
	if err := json.NewDecoder(strings.NewReader(r.exits(exit.Conflict, "schema check cities --file %s/schema.json -o json", dir))).Decode(&report); err != nil {
		t.Fatal(err)
	}
	var named []string
	for _, d := range report.Documents {
		named = append(named, d.ID)
	}
	const rules = "[{/additionalProperties 25} {/properties/country/pattern 25} {/properties/location/properties/coordinates/items 25} {/properties/location/properties/type/const 25} {/required/0 25}]"
	if slices.Sort(planted); report.Invalid != 100 || !slices.Equal(named, planted) || fmt.Sprint(report.Rules) != rules {
		t.Errorf("of %d cities %d are invalid: %v\nwant %v\nrules: %v", len(lines), report.Invalid, named, planted, report.Rules)
	}
}

// BenchmarkSchemaInsertCost compares the CPU time of this process, which has the node and its clients, for inserts
// with and without a schema of ten fields. The rounds alternate, and the median of their ratios counts.
func BenchmarkSchemaInsertCost(b *testing.B) {
	if testing.Short() {
		b.Skip("not a microbenchmark")
	}
	r, ctx := newRestoreRig(b), b.Context()
	r.run("collection create plain")
	r.run("collection create checked")
	schema := json.RawMessage(`{"type":"object","additionalProperties":false,"required":["name","email","age","score","active","status","joined","tags","city","visits"],"properties":{
		"name":{"type":"string","minLength":1,"maxLength":100},"email":{"type":"string","pattern":"^[^@]+@[^@]+$"},"age":{"type":"integer","minimum":0,"maximum":150},
		"score":{"type":"number","minimum":0},"active":{"type":"boolean"},"status":{"enum":["new","active","closed"]},"joined":{"bsonType":"date"},
		"tags":{"type":"array","items":{"type":"string"},"maxItems":10},"city":{"type":"string"},"visits":{"type":"integer","minimum":0}}}`)
	body, err := doc.Form2.FromJSON([]byte(`{"name":"Ada Lovelace","email":"ada@example.org","age":36,"score":9.5,"active":true,"status":"active",
		"joined":{"$date":"2020-01-02T03:04:05Z"},"tags":["math","engines"],"city":"London","visits":12}`))
	if err == nil {
		_, err = r.db.Collection("checked").SetSchema(ctx, client.Schema{JSONSchema: schema})
	}
	if err != nil {
		b.Fatal(err)
	}
	cpu := func() time.Duration {
		var u syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	const clients, rounds = 64, 9
	cost := func(name string, round int) time.Duration {
		var g errgroup.Group
		before, c := cpu(), r.db.Collection(name)
		for k := range clients {
			g.Go(func() (err error) {
				for i := k; i < *schemaInserts && err == nil; i += clients {
					_, err = c.Insert(ctx, fmt.Sprint(round, "-", i), body)
				}
				return err
			})
		}
		if err := g.Wait(); err != nil {
			b.Fatal(err)
		}
		return (cpu() - before) / time.Duration(*schemaInserts)
	}
	var ratios []float64
	for round := range rounds {
		plain, checked := cost("plain", round), cost("checked", round)
		b.Logf("CPU per insert: %v without the schema, %v with it", plain, checked)
		ratios = append(ratios, float64(checked)/float64(plain))
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[rounds/2], "schema/plain")
	if ratios[rounds/2] > 1.15 {
		b.Errorf("the schema costs %.2f times the CPU time, want at most 1.15", ratios[rounds/2])
	}
}
