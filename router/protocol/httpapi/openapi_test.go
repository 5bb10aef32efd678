package httpapi

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The document has exactly the routes that the server has, and the manual names each path.
func TestOpenAPIHasTheRoutes(t *testing.T) {
	s := New(Options{})
	var document struct {
		Paths map[string]map[string]struct {
			OperationID string
			Parameters  []struct{ Name, In string }
		}
		Components struct{ Schemas map[string]any }
	}
	if err := json.Unmarshal(s.openAPI(), &document); err != nil {
		t.Fatal(err)
	}
	var described, served []string
	for path, operations := range document.Paths {
		_, pattern := s.mux.Handler(httptest.NewRequest(http.MethodGet, strings.NewReplacer("{", "", "}", "").Replace(path), nil))
		for method, op := range operations {
			described = append(described, strings.ToUpper(method)+" "+pattern+" "+op.OperationID)
			wildcards := strings.Count(path, "{")
			for _, p := range op.Parameters {
				if p.In == "path" && strings.Contains(path, "{"+p.Name+"}") {
					wildcards--
				} else if p.In == "path" {
					t.Errorf("%s has no wildcard %s", path, p.Name)
				}
			}
			if wildcards != 0 {
				t.Errorf("%s %s does not describe its wildcards", method, path)
			}
		}
	}
	ids := map[string]bool{}
	for _, r := range routes() {
		if served = append(served, r.method+" "+r.path+" "+r.id); ids[r.id] {
			t.Errorf("two routes are called %s", r.id)
		}
		ids[r.id] = true
	}
	slices.Sort(described)
	slices.Sort(served)
	if !slices.Equal(described, served) {
		t.Errorf("the document has\n%s\nthe server has\n%s", strings.Join(described, "\n"), strings.Join(served, "\n"))
	}
	for _, ref := range regexp.MustCompile(`#/components/schemas/(\w+)`).FindAllSubmatch(s.openAPI(), -1) {
		if document.Components.Schemas[string(ref[1])] == nil {
			t.Errorf("%s is not defined", ref[0])
		}
	}
	manual, err := os.ReadFile("../../../docs/http.md")
	if err != nil {
		t.Fatal(err)
	}
	for path := range document.Paths {
		if !strings.Contains(string(manual), "`"+strings.Replace(path, collectionPath+"/", "…/", 1)+"`") {
			t.Errorf("docs/http.md does not name %s", path)
		}
	}
}

// Every route of a release still exists, under its operation ID.
func TestReleasedRoutes(t *testing.T) {
	files, _ := filepath.Glob("../../../testdata/formats/routes-v*.txt")
	var released string
	for _, file := range files {
		lines, err := os.ReadFile(file)
		if err != nil || len(lines) == 0 {
			t.Fatalf("%s has no routes: %v", file, err)
		}
		released += strings.TrimSpace(string(lines)) + "\n"
	}
	if len(released) == 0 {
		t.Fatal("no released routes were found")
	}
	served := map[string]bool{}
	for _, r := range routes() {
		served[r.method+" "+strings.ReplaceAll(r.path, "...}", "}")+" "+r.id] = true
	}
	for route := range strings.Lines(released) {
		if !served[strings.TrimSpace(route)] {
			t.Errorf("this route was released, and is gone: %s", route)
		}
	}
}

func TestParseOrigins(t *testing.T) {
	if got, err := ParseOrigins("https://App.example, http://localhost:3000,*"); err != nil || !slices.Equal(got, []string{"https://app.example", "http://localhost:3000", "*"}) {
		t.Errorf("got %q, %v", got, err)
	}
	for _, bad := range []string{"app.example", "https://app.example/", "https://*.example", "null", "https://a@b"} {
		if _, err := ParseOrigins(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

// The decoder accepts only JSON, and what it accepts has the required parts.
func FuzzDecode(f *testing.F) {
	f.Add(`{"operations":[{"collection":"a","put":{"id":{"$oid":"507f1f77bcf86cd799439011"},"ifVersion":1e2,"document":{"a":[1]}}}]}`)
	f.Add(`{"operations":[{"collection":"a","append":{"stream":"s","expectedVersion":0,"events":[{"type":"t"}]}}]}`)
	f.Add(`{"operations":[{"collection":"a","get":{"id":1},}]}`)
	f.Fuzz(func(t *testing.T, body string) {
		var in transactionRequest
		shape := newRequestShape(reflect.TypeOf(in), true)
		dec := newDecoder(strings.NewReader(body))
		if decodeMembers(dec, shape.members, reflect.ValueOf(&in).Elem()) != nil || expectEnd(dec) != nil {
			return
		}
		if !json.Valid([]byte(body)) || len(in.Operations) == 0 || in.Operations[0].Collection == "" {
			t.Errorf("%q is accepted", body)
		}
	})
}
