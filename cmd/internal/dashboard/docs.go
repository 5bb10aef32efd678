package dashboard

import (
	"bytes"
	"cmp"
	"compress/gzip"
	_ "embed"
	"html/template"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
)

var (
	//go:embed docs.html
	docsLayout string
	//go:embed docs.js
	docsScript []byte

	docsPage = template.Must(template.New("docs").Parse(docsLayout))
)

// docsView is what docs.html renders: a page, or the results of a search.
type docsView struct {
	Static bool // the page is a file of WriteSite, and no node serves it
	Nav    []navGroup
	Page   *page             // nil: search results
	Moved  map[string]string // the former anchors of the requested page, each with its replacement
	Query  string
	Hits   []hit
}

// Link is the URL of a page, given as its name with an optional #anchor.
func (v docsView) Link(target string) string { return pageURL(target, v.Static) }

// Asset is the URL of a file that the manual shares with the dashboard.
func (v docsView) Asset(name string) string {
	if v.Static {
		return name
	}
	return "/ui/" + name
}

// pageURL is relative in the static site, so that the site works in any directory.
func pageURL(target string, static bool) string {
	name, anchor, found := strings.Cut(target, "#")
	if found {
		anchor = "#" + anchor
	}
	switch {
	case static && name == indexPage:
		return "index.html" + anchor
	case static:
		return name + ".html" + anchor
	case name == indexPage:
		return "/docs/" + anchor
	}
	return "/docs/" + name + anchor
}

// documentation serves /docs/. Search runs on the node, so it needs no JavaScript.
func (d *Dashboard) documentation(w http.ResponseWriter, r *http.Request) {
	name := strings.TrimSuffix(strings.TrimPrefix(r.URL.Path, "/docs/"), ".md")
	if name == "docs.js" {
		w.Header().Set("Content-Type", "text/javascript; charset=utf-8")
		_, _ = w.Write(docsScript)
		return
	}
	if to := successor(name); to != "" { // the browser keeps the anchor, which is one of the removed page
		http.Redirect(w, r, pageURL(to, false)+"?from="+name, http.StatusMovedPermanently)
		return
	}
	m := servedManual()
	view := docsView{Nav: m.nav, Query: strings.TrimSpace(r.URL.Query().Get("q"))}
	view.Moved = moved[cmp.Or(r.URL.Query().Get("from"), name, indexPage)]
	if name == "" && view.Query != "" {
		view.Hits = m.index.search(view.Query)
	} else if view.Page = m.pages[cmp.Or(name, indexPage)]; view.Page == nil {
		http.NotFound(w, r)
		return
	}
	var b bytes.Buffer
	if err := docsPage.Execute(&b, view); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = w.Write(b.Bytes())
}

// WriteSite writes the manual into dir as static files. They need no server: search runs in the
// browser, also from file:// URLs.
func WriteSite(dir string) error {
	m := loadManual(true)
	index, err := m.index.script()
	if err != nil {
		return err
	}
	files := map[string][]byte{"docs.js": docsScript, "search-index.js": index}
	pages := map[string]*page{"search": nil}
	maps.Copy(pages, m.pages)
	for name := range moved {
		pages[name] = m.pages[cmp.Or(successor(name), name)]
	}
	for name, p := range pages {
		var b bytes.Buffer
		if err := docsPage.Execute(&b, docsView{Static: true, Nav: m.nav, Page: p, Moved: moved[name]}); err != nil {
			return err
		}
		files[pageURL(name, true)] = b.Bytes()
	}
	for _, name := range []string{"icon.svg", "theme.css", "theme.js", "docs.css"} {
		if files[name], err = builtFile(name); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o666); err != nil {
			return err
		}
	}
	return nil
}

// builtFile returns a file of the dashboard, decompressed.
func builtFile(name string) ([]byte, error) {
	compressed, err := built.ReadFile("built/" + name + ".gz")
	if err != nil {
		return nil, err
	}
	z, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(z)
}
