package dashboard

import (
	"encoding/json"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/yuin/goldmark/ast"

	"github.com/impossibledb/idb/docs"
)

const repository = "../../.."

// searches maps a query to the page, or the section, that it must find first.
var searches = map[string]string{
	"backup":                "backup",
	"point-in-time restore": "restore",
	"replication":           "architecture",
	"sharding":              "architecture",
	"TTL":                   "collections#ttl-indexes",
	"permission":            "users",
	"TLS":                   "security",
	"quorum":                "architecture",
	"failover":              "architecture",
	"change stream":         "cdc",
	"upgrade":               "upgrades",
	"mongosh":               "drivers",

	"python":               "sdk-python",
	"pymongo":              "drivers",
	"add a node":           "scaling#add-a-node",
	"read-only user":       "users#create-a-read-only-user",
	"slow query":           "slow-queries",
	"restore collection":   "restore",
	"full disk":            "troubleshooting#full-disks",
	"slow node":            "troubleshooting#a-node-is-slow",
	"kubernetes":           "deployment#run-on-kubernetes",
	"migrat":               "migrations",
	"migrate from mongodb": "migrate-from-mongodb",

	"realtime":          "live-queries",
	"real-time":         "live-queries",
	"subscription":      "live-queries",
	"CORS":              "http",
	"REST":              "http",
	"RLS":               "policies",
	"foreign key":       "references",
	"SSO":               "oidc",
	"high availability": "architecture",
	"cluster level":     "upgrades",
	"isolation":         "transactions",
	"data modeling":     "documents",
	"materialized view": "aggregation",
	"login":             "tutorial",
	"webhook":           "cdc",
}

func getDocs(path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	New(Options{}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w
}

// followDocs requests a page, and follows its redirect.
func followDocs(name string) *httptest.ResponseRecorder {
	w := getDocs("/docs/" + name)
	if w.Code == http.StatusMovedPermanently {
		return getDocs(w.Header().Get("Location"))
	}
	return w
}

func TestSearch(t *testing.T) {
	firstHit := regexp.MustCompile(`class="hit"><h2><a href="/docs/([^"]*)"`)
	for query, want := range searches {
		m := firstHit.FindStringSubmatch(getDocs("/docs/?q=" + url.QueryEscape(query)).Body.String())
		if m == nil || m[1] != want && !strings.HasPrefix(m[1], want+"#") {
			t.Errorf("%q: first result %v, want %s", query, m, want)
		}
	}
	index := servedManual().index
	if !slices.ContainsFunc(index.search("VersionConflict"), func(h hit) bool { return strings.HasPrefix(h.Link, "/docs/errors") }) {
		t.Error("the name of an error code does not find the error reference")
	}
	for _, query := range []string{"quetzalcoatlus", "$%!", strings.Repeat("z", 5000)} {
		if body := getDocs("/docs/?q=" + url.QueryEscape(query)).Body.String(); !strings.Contains(body, "No results") {
			t.Errorf("%.20q has results", query)
		}
	}
}

// TestStaticSearch runs the static site's search in Node.js and compares it with a node's.
func TestStaticSearch(t *testing.T) {
	if _, err := exec.LookPath("node"); err != nil {
		t.Skip("needs Node.js (make test-all PARTS=dashboard)")
	}
	index := loadManual(true).index
	script, err := index.script()
	if err != nil {
		t.Fatal(err)
	}
	want := map[string][]string{}
	queries := []string{"indexes", "Queries & JOINS", "constructor", "quetzalcoatlus", "$lookup"}
	for query := range searches {
		queries = append(queries, query)
	}
	for _, query := range queries {
		for _, h := range index.search(query) {
			want[query] = append(want[query], h.Link)
		}
	}
	list, _ := json.Marshal(queries)
	node := exec.Command("node")
	node.Stdin = strings.NewReader(string(script) + string(docsScript) +
		"console.log(JSON.stringify(" + string(list) + ".map((q) => search(searchIndex, q).map((s) => s.link))))")
	out, err := node.Output()
	var got [][]string
	if err != nil || json.Unmarshal(out, &got) != nil || len(got) != len(queries) {
		t.Fatalf("node: %v\n%s", err, out)
	}
	for i, query := range queries {
		if !slices.Equal(got[i], want[query]) {
			t.Errorf("%q:\ndocs.js   %v\nsearch.go %v", query, got[i], want[query])
		}
	}
}

// TestSite follows every link of the static site, including those of moved sections.
func TestSite(t *testing.T) {
	dir := t.TempDir()
	if err := WriteSite(dir); err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		files[e.Name()] = readText(t, filepath.Join(dir, e.Name()))
	}
	if files["index.html"] == "" || !strings.Contains(files["search.html"], "search-index.js") {
		t.Fatal("the site has no start page or no search")
	}
	link := regexp.MustCompile(` (href|src|action)="([^"]*)"`)
	for name, html := range files {
		if filepath.Ext(name) != ".html" {
			continue
		}
		for _, m := range link.FindAllStringSubmatch(html, -1) {
			if m[1] == "href" && strings.Contains(m[2], "://") {
				continue
			}
			file, anchor, _ := strings.Cut(m[2], "#")
			if file == "" {
				file = name
			}
			if target, ok := files[file]; !ok || anchor != "" && !strings.Contains(target, ` id="`+anchor+`"`) {
				t.Errorf("%s: broken link %s", name, m[2])
			}
		}
	}
}

// TestReleasedURLs checks that every page of 0.2.0 is still served or redirected.
func TestReleasedURLs(t *testing.T) {
	for name := range strings.FieldsSeq(`README aggregation benchmarks cli client configuration cuts documents errors feeds glossary
		indexes mongodb operations operations.md overview protocol query transactions troubleshooting update-operators verify`) {
		if w := followDocs(name); w.Code != http.StatusOK {
			t.Errorf("/docs/%s: status %d", name, w.Code)
		}
	}
	if body := followDocs("operations").Body.String(); !strings.Contains(body, `data-moved="copies" href="/docs/backup"`) {
		t.Error("the start page does not forward /docs/operations#copies")
	}
	if w := getDocs("/docs/nowhere"); w.Code != http.StatusNotFound {
		t.Errorf("an unknown page: status %d", w.Code)
	}
}

// TestReleasedSections checks that every section of the releases from 0.3.0 on exists, or names its replacement.
func TestReleasedSections(t *testing.T) {
	lists, _ := filepath.Glob(repository + "/testdata/formats/manual-v*.txt")
	if len(lists) == 0 {
		t.Fatal("no release has a list of its sections")
	}
	for _, list := range lists {
		for line := range strings.Lines(readText(t, list)) {
			names := strings.Fields(line)
			w := followDocs(names[0])
			if w.Code != http.StatusOK {
				t.Errorf("/docs/%s: status %d", names[0], w.Code)
			}
			body := w.Body.String()
			for _, anchor := range names[1:] {
				exists := successor(names[0]) == "" && strings.Contains(body, ` id="`+anchor+`"`)
				if forwarded := strings.Contains(body, ` data-moved="`+anchor+`"`); exists == forwarded {
					t.Errorf("%s#%s: exists is %t, and in moved.txt is %t", names[0], anchor, exists, forwarded)
				}
			}
		}
	}
}

// hiddenTabs matches a sample up to its last language. A reader sees only one of them.
var hiddenTabs = regexp.MustCompile("(?s)<!-- tabs -->\n.*?```(sh|console)\n")

// TestPages checks that every page is in the navigation, is short, and renders its tables.
func TestPages(t *testing.T) {
	m := servedManual()
	listed := map[string]int{indexPage: 1}
	for _, group := range m.nav {
		for _, p := range group.Pages {
			listed[p.Name]++
		}
	}
	generated := map[string]bool{"cli": true, "protocol": true}
	clusterLevel := regexp.MustCompile(`(?i)\blevel [1-9]\b`)
	for name := range m.pages {
		source, _ := docs.Files.ReadFile(name + ".md")
		if listed[name] != 1 {
			t.Errorf("docs/README.md lists %s.md %d times", name, listed[name])
		}
		if n := strings.Count(hiddenTabs.ReplaceAllString(string(source), ""), "\n"); n > 300 && !generated[name] {
			t.Errorf("%s.md has %d lines; split it", name, n)
		}
		if found := clusterLevel.Find(source); found != nil && name != "upgrades" && !generated[name] {
			t.Errorf("%s.md names %s, which belongs in upgrades.md", name, found)
		}
	}
	paths, _ := filepath.Glob(repository + "/docs/*.md")
	top, _ := filepath.Glob(repository + "/*.md")
	for _, path := range append(paths, top...) {
		for _, row := range brokenTableRows([]byte(readText(t, path))) {
			t.Errorf("%s: this row does not render as intended: %s", path, row)
		}
	}
}

// brokenTableRows returns table rows that render as text, or that lose cells because they have
// more than their header.
func brokenTableRows(source []byte) (rows []string) {
	_ = ast.Walk(parseMarkdown(source), func(n ast.Node, entering bool) (ast.WalkStatus, error) {
		if entering && (n.Kind() == ast.KindParagraph || n.Kind() == ast.KindTextBlock || n.Kind() == ast.KindHTMLBlock) {
			for line := range strings.Lines(string(n.Lines().Value(source))) {
				if strings.HasPrefix(line, "|") {
					rows = append(rows, line)
				}
			}
		}
		return ast.WalkContinue, nil
	})
	header := 0
	for line := range strings.Lines(string(source)) {
		pipes := strings.Count(line, "|") - strings.Count(line, `\|`)
		switch {
		case !strings.HasPrefix(line, "|"):
			header = 0
		case header == 0:
			header = pipes
		case pipes > header:
			rows = append(rows, line)
		}
	}
	return rows
}

func TestBrokenTableRows(t *testing.T) {
	for source, want := range map[string]int{
		"| a | b |\n|---|---|\n| 1 | `x \\| y` |\n":          0,
		"| a | b |\n|---|---|\n<!-- rows -->\n| 1 | 2 |\n":   1,
		"| a | b |\n|---|---|\n| 1 | 2 |\n\n| 3 | 4 |\n":     1,
		"| a | b |\n|---|\n| 1 | 2 |\n":                      3,
		"| a | b |\n|---|---|\n| 1 | `x | y` |\n| 3 | 4 |\n": 1,
	} {
		if got := brokenTableRows([]byte(source)); len(got) != want {
			t.Errorf("%q: broken rows %q, want %d", source, got, want)
		}
	}
}

// TestLinks checks the relative links of all Markdown files in the repository, and the references
// to the manual in code, help texts, scripts and the dashboard.
func TestLinks(t *testing.T) {
	checked := 0
	ids := map[string]anchors{}
	check := func(from, path, anchor string) {
		checked++
		if _, err := os.Stat(path); err != nil {
			t.Errorf("%s refers to %s, which does not exist", from, path)
			return
		}
		if anchor == "" {
			return
		}
		if ids[path] == nil {
			ids[path] = anchors{}
			for n := parseMarkdown([]byte(readText(t, path))).FirstChild(); n != nil; n = n.NextSibling() {
				if id, ok := n.AttributeString("id"); ok {
					ids[path].Put(id.([]byte))
				}
			}
		}
		if !ids[path][anchor] {
			t.Errorf("%s refers to %s#%s, which does not exist", from, path, anchor)
		}
	}
	file := regexp.MustCompile(`(?:^|[^/a-z]|\.\./)docs/([a-zA-Z-]+\.md)(?:#([a-z0-9_-]+))?`)
	served := regexp.MustCompile(`["'\x60]/docs/([a-z-]+)(?:#([a-z0-9_-]+))?["'\x60]`)
	sources := strings.Fields(".go .md .sh .svelte .js .html .yaml .service .golden .json")
	err := filepath.WalkDir(repository, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if e.IsDir() && slices.Contains([]string{".git", ".demo", "bin", "dist", "node_modules"}, e.Name()) {
			return filepath.SkipDir
		}
		if e.IsDir() || !slices.Contains(sources, filepath.Ext(path)) {
			return nil
		}
		text := readText(t, path)
		for line := range strings.Lines(text) {
			if !strings.Contains(line, "docs/") {
				continue
			}
			for _, m := range file.FindAllStringSubmatch(line, -1) {
				check(path, filepath.Join(repository, "docs", m[1]), m[2])
			}
			for _, m := range served.FindAllStringSubmatch(line, -1) {
				if !strings.HasSuffix(path, "_test.go") {
					check(path, filepath.Join(repository, "docs", m[1]+".md"), m[2])
				}
			}
		}
		if filepath.Ext(path) != ".md" {
			return nil
		}
		return ast.Walk(parseMarkdown([]byte(text)), func(n ast.Node, entering bool) (ast.WalkStatus, error) {
			var to string
			switch n := n.(type) {
			case *ast.Link:
				to = string(n.Destination)
			case *ast.Image:
				to = string(n.Destination)
			}
			if target, anchor, _ := strings.Cut(to, "#"); entering && to != "" && !strings.Contains(to, "://") {
				if target == "" {
					target = e.Name()
				}
				check(path, filepath.Join(filepath.Dir(path), target), anchor)
			}
			return ast.WalkContinue, nil
		})
	})
	if err != nil || checked < 300 {
		t.Errorf("checked %d links: %v", checked, err)
	}
}

func readText(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
