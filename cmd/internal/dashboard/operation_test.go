package dashboard_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/node"
)

// site is a cluster of one node, as a browser sees it.
type site struct {
	t    *testing.T
	node *node.Node
	dir  string // outlives the node
}

func newSite(t *testing.T) *site {
	t.Helper()
	dir := t.TempDir()
	d, err := node.StartDev(t.Context(), node.DevConfig{Dir: dir + "/nodes"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Shutdown(t.Context()) })
	return &site{t, d.Nodes()[0], dir}
}

func (s *site) send(method, path, body string, headers ...string) (int, http.Header, string) {
	s.t.Helper()
	req, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.node.HTTPAddr()+path, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
		if headers[i] == "Host" {
			req.Host = headers[i+1]
		}
	}
	r, err := http.DefaultClient.Do(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	return r.StatusCode, r.Header, string(b)
}

// ask does an operation and gives its answer, which has to contain some texts.
func (s *site) ask(operation, body string, want ...string) string {
	s.t.Helper()
	_, _, got := s.send("POST", "/ui/api/"+operation, body, "Content-Type", "application/json")
	for _, w := range want {
		if !strings.Contains(got, w) {
			s.t.Fatalf("%s %s:\ngot  %s\nwant %s", operation, body, got, w)
		}
	}
	return got
}

func TestOperations(t *testing.T) {
	s := newSite(t)
	t.Run("documents", func(t *testing.T) {
		s := site{t, s.node, s.dir}
		s.ask("collections", `{}`, `{"ok":[]}`)
		s.ask("write", `{"Collection":"users","ID":"ada","Text":"{\"name\":\"Ada\",\"n\":9007199254740993}"}`, `"version":1`)
		s.ask("write", `{"Collection":"users","ID":"ada","Text":"{}"}`, `"name":"already_exists"`)
		s.ask("write", `{"Collection":"users","ID":"ada","IfVersion":1,"Text":"{\"name\":\"Eve\"}"}`, `"version":2`)
		s.ask("write", `{"Collection":"users","ID":"ada","IfVersion":1,"Text":"{}"}`, `"name":"version_conflict"`, `"version":2`)
		s.ask("write", `{"Collection":"users","ID":"ada","IfVersion":2,"Text":"{"}`, `"name":"bad_document"`)
		s.ask("history", `{"Collection":"users","ID":"ada"}`, `"version":2`, `9007199254740993`)
		s.ask("write", `{"Collection":"users","ID":"ada","IfVersion":2,"Restore":1}`, `"version":3`)
		s.ask("document", `{"Collection":"users","ID":"ada"}`, `\"name\": \"Ada\"`, `"version":3`)
		s.ask("write", `{"Collection":"users","ID":"ada","IfVersion":3,"Delete":true}`, `"version":4`)
		s.ask("document", `{"Collection":"users","ID":"ada"}`, `"name":"not_found"`)
		s.ask("history", `{"Collection":"users","ID":"ada"}`, `"deleted":true`)
		s.ask("write", `{"Collection":"users","ID":"ada","Restore":3}`, `"version":5`)
	})
	t.Run("import", func(t *testing.T) {
		s := site{t, s.node, s.dir}
		s.ask("import", `{"Collection":"loaded","Text":"{\"_id\":\"a\"}\n\n{\"_id\":\"b\",\"n\":9007199254740993}\n"}`, `{"inserted":2,"present":0,"refused":0}`)
		s.ask("import", `{"Collection":"loaded","Text":" [{\"_id\":\"b\"}, {\"_id\":\"c\"}, 7]"}`, `{"inserted":1,"present":1,"refused":1,"error":"`)
		s.ask("document", `{"Collection":"loaded","ID":"b"}`, `9007199254740993`)
		s.ask("import", `{"Collection":"loaded","Text":"[{"}`, `"name":"bad_request"`, `use idb import for other formats`)
	})
	t.Run("queries", func(t *testing.T) {
		s := site{t, s.node, s.dir}
		for _, id := range []string{"a", "b", "c"} {
			s.ask("write", `{"Collection":"letters","ID":"`+id+`","Text":"{\"of\":{\"name\":\"`+id+`\"},\"n\":1}"}`)
		}
		var page struct{ OK struct{ Cursor string } }
		if err := json.Unmarshal([]byte(s.ask("query", `{"Collection":"letters","Text":"{\"n\":1}","Limit":2,"Explain":true}`, `"_id":"b"`, `"more":true`, `"Steps"`)), &page); err != nil {
			t.Fatal(err)
		}
		if got := s.ask("query", `{"Collection":"letters","Text":"{\"n\":1}","Limit":2,"Cursor":"`+page.OK.Cursor+`"}`, `"_id":"c"`); strings.Contains(got, `"_id":"b"`) {
			t.Errorf("the second page has a document of the first: %s", got)
		}
		s.ask("query", `{"Collection":"letters","Text":"[{\"$count\":\"all\"}]","Limit":2}`, `{"all":3}`)
		s.ask("query", `{"Collection":"letters","Text":"{\"n\":{\"$bad\":1}}"}`, `"name":"bad_query"`, `$bad`)
		s.ask("query", `{"Collection":"letters","Text":"{"}`, `"name":"bad_query"`)
		s.ask("write", `{"Collection":"maps","ID":":{\"b\":1,\"1\":2}","Text":"{}"}`, `"version":1`)
		s.ask("query", `{"Collection":"maps"}`, `"ids":[":{\"b\":1,\"1\":2}"]`) // a browser would begin with 1
		s.ask("fields", `{"Collection":"letters"}`, `"samples":3`, `"path":"of.name","types":{"string":3}`)
		var wide strings.Builder // more fields than are listed, in between
		for i := range 600 {
			fmt.Fprintf(&wide, `\"b%d\":1,`, i)
		}
		s.ask("write", `{"Collection":"wide","ID":"1","Text":"{\"a\":1,\"z\":1}"}`)
		s.ask("write", `{"Collection":"wide","ID":"2","Text":"{`+wide.String()+`\"a\":1,\"z\":1}"}`)
		s.ask("fields", `{"Collection":"wide"}`, `"path":"z","types":{"int":2},"in":2`)
		s.ask("createIndex", `{"Collection":"letters","Fields":"n,-of.name"}`, `n_1_of.name_-1`)
		s.ask("indexes", `{"Collection":"letters"}`, `"fields":["n","-of.name"]`)
		s.ask("changeIndex", `{"Collection":"letters","Name":"n_1_of.name_-1","Change":"drop"}`, `{"ok":{}}`)
		s.ask("sizes", `{"Collections":["letters","none"]}`, `{"letters":{"documents":3,`)
		s.ask("work", `{}`, `"shape":"{\"n\":?} limit ?"`, `"transactions":[]`)
		s.ask("abort", `{"ID":"1a0-000000000000"}`, `"name":"not_found"`)
	})
	t.Run("care", func(t *testing.T) {
		s := site{t, s.node, s.dir}
		s.ask("status", `{}`, `"state":"ready"`, `"command":"idb backup schedule FOLDER --every 1h"`)
		s.ask("settings", `{"RetentionSeconds":7200}`, `"RetentionSeconds":7200`)
		s.ask("copies", `{"Destination":"`+s.dir+`/copies","Every":3600}`, `{"ok":{}}`)
		s.ask("status", `{}`, `"every":3600`)
		s.ask("copies", `{"Destination":"copies","Every":3600}`, `"name":"bad_request"`, `must be an absolute path`)
		db, err := client.Dial(t.Context(), s.node.ClientAddr())
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		if _, err := db.ScheduleCopies(t.Context(), client.CopySchedule{Destination: s.dir + "/copies", EverySeconds: 3600, Key: "a public key"}); err != nil {
			t.Fatal(err)
		}
		s.ask("copies", `{"Destination":"`+s.dir+`/elsewhere","Every":3600}`, `{"ok":{}}`)
		s.ask("status", `{}`, `/elsewhere","every":3600`, `"encrypted":true`)
		s.ask("copies", `{}`, `{"ok":{}}`)
		s.ask("role", `{"Change":"grant","Name":"shop","Rights":"read","On":"shop.*"}`, `{"ok":{}}`)
		s.ask("role", `{"Change":"grant","Name":"shop","Rights":"write","On":"shop.*","Prefix":"US/"}`, `{"ok":{}}`)
		s.ask("role", `{"Change":"grant","Name":"shop","Rights":"all","On":"shop.*"}`, `unknown permission`)
		s.ask("access", `{}`, `{"name":"shop","grants":[{"rights":"read","on":"shop.*"},{"rights":"write","on":"shop.*","prefix":"US/"}]}`)
		s.ask("why", `{"User":"ada","Operation":"read"}`, `access control is disabled`)
		s.ask("why", `{"User":"ada","Operation":"fly"}`, `unknown operation`)
		s.ask("audit", `{"Kind":"admin","Since":3600}`, `"more":false`)
		// From here on the cluster has users, and these requests are nobody's.
		s.ask("user", `{"Change":"create","Name":"ada","Password":"a long one","Roles":["admin"]}`, `{"ok":{}}`)
		if status, _, body := s.send("POST", "/ui/api/collections", `{}`, "Content-Type", "application/json"); status != http.StatusUnauthorized {
			t.Errorf("a cluster with users told a stranger: %d %s", status, body)
		}
	})
}

// TestLargeAnswers has more documents than one answer takes: each is shown once, whatever their order.
func TestLargeAnswers(t *testing.T) {
	s := newSite(t)
	db, err := client.Dial(t.Context(), s.node.ClientAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	const documents = 40
	quotes := strings.Repeat(`"`, 300<<10) // twice as long in JSON
	for i := range documents {
		if _, err := db.Collection("large").Put(t.Context(), fmt.Sprint(100+i), map[string]any{"n": i, "text": quotes}); err != nil {
			t.Fatal(err)
		}
	}
	for _, sort := range []string{``, `"-n"`} {
		seen, cursor := map[string]int{}, ""
		for more, answers := true, 0; more; answers++ {
			var page struct {
				OK struct {
					IDs    []string
					More   bool
					Cursor string
				}
			}
			if err := json.Unmarshal([]byte(s.ask("query", fmt.Sprintf(`{"Collection":"large","Sort":[%s],"Limit":1000,"Cursor":%q}`, sort, cursor))), &page); err != nil {
				t.Fatal(err)
			}
			for _, id := range page.OK.IDs {
				seen[id]++
			}
			if more, cursor = page.OK.More, page.OK.Cursor; more && cursor == "" || answers == documents {
				t.Fatalf("sorted by [%s]: after %d documents there are more, and no way to them", sort, len(seen))
			}
		}
		for id, times := range seen {
			if times != 1 {
				t.Errorf("sorted by [%s]: document %s is shown %d times", sort, id, times)
			}
		}
		if len(seen) != documents {
			t.Errorf("sorted by [%s]: %d documents of %d", sort, len(seen), documents)
		}
	}
	// These results are larger than the cluster gives at once, and few of them are shown.
	s.ask("query", `{"Collection":"large","Text":"[{\"$set\":{\"i\":{\"$range\":[0,10]}}},{\"$unwind\":\"$i\"},{\"$project\":{\"text\":1}}]","Limit":2}`, `"more":true`)
	s.ask("query", `{"Collection":"large","Text":"[{\"$out\":\"others\"}]","Limit":2}`, `read-only`)
	s.ask("query", `{"Collection":"large","Text":"[7]"}`, `a stage is a document`)
	var sample struct{ OK struct{ Samples int } }
	if err := json.Unmarshal([]byte(s.ask("fields", `{"Collection":"large"}`, `"path":"text"`)), &sample); err != nil || sample.OK.Samples == 0 || sample.OK.Samples == documents {
		t.Errorf("%d documents of %d were read for their fields (%v)", sample.OK.Samples, documents, err)
	}
}

// TestGuard sends what pages of other sites could have a browser send.
func TestGuard(t *testing.T) {
	s := newSite(t)
	for _, tc := range []struct {
		name    string
		headers []string
		want    int
	}{
		{"own page", []string{"Content-Type", "application/json", "Sec-Fetch-Site", "same-origin"}, http.StatusOK},
		{"localhost", []string{"Content-Type", "application/json", "Host", "localhost:7402"}, http.StatusOK},
		{"a form", []string{"Content-Type", "text/plain"}, http.StatusBadRequest},
		{"another site", []string{"Content-Type", "application/json", "Sec-Fetch-Site", "cross-site"}, http.StatusForbidden},
		{"another site, old browser", []string{"Content-Type", "application/json", "Origin", "http://other.example"}, http.StatusForbidden},
		{"a name that leads here", []string{"Content-Type", "application/json", "Host", "other.example"}, http.StatusForbidden},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := site{t, s.node, s.dir}
			if got, _, body := s.send("POST", "/ui/api/collections", `{}`, tc.headers...); got != tc.want {
				t.Errorf("status %d, want %d: %s", got, tc.want, body)
			}
		})
	}
	s.ask("none", `{}`, `unknown operation`)
	for _, path := range []string{"/", "/docs/", "/docs/operations", "/docs/?q=restore", "/ui/theme.css"} {
		status, h, _ := s.send("GET", path, "")
		if status != http.StatusOK || !strings.Contains(h.Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s: status %d, policy %q", path, status, h.Get("Content-Security-Policy"))
		}
	}
	if status, _, _ := s.send("GET", "/ui/../files.go", ""); status != http.StatusNotFound {
		t.Errorf("a file that is none of the pages': status %d", status)
	}
}
