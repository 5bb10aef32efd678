package dashboard

import (
	"bytes"
	"html/template"
	"path"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"github.com/yuin/goldmark"
	"github.com/yuin/goldmark/ast"
	"github.com/yuin/goldmark/extension"
	"github.com/yuin/goldmark/parser"
	"github.com/yuin/goldmark/renderer"
	"github.com/yuin/goldmark/text"
	"github.com/yuin/goldmark/util"

	"github.com/impossibledb/idb/docs"
)

// indexPage is the start page. Its headings and lists are also the navigation.
const indexPage = "README"

// manual is the rendered documentation.
type manual struct {
	pages map[string]*page
	nav   []navGroup
	index *searchIndex
}

type page struct {
	Name, Title string // Name is the file name without .md
	HTML        template.HTML
	Sections    []section // the first is the text under the title
	summary     string    // from the index page
}

// section is a heading with the text below it: the unit that a search finds.
type section struct {
	Page   string `json:"page"` // the title of the page
	Title  string `json:"title"`
	Link   string `json:"link"`
	Text   string `json:"text"`
	Level  int    `json:"-"`
	parent string // the title of the enclosing second-level section
}

type navGroup struct {
	Title string
	Pages []*page
}

// servedManual renders the pages on the first request.
var servedManual = sync.OnceValue(func() *manual { return loadManual(false) })

var markdown = goldmark.New(
	goldmark.WithExtensions(extension.GFM),
	goldmark.WithParserOptions(parser.WithAutoHeadingID()),
	goldmark.WithRendererOptions(renderer.WithNodeRenderers(util.Prioritized(tabRenderer{}, 0))),
)

func parseMarkdown(source []byte) ast.Node {
	return markdown.Parser().Parse(text.NewReader(source), parser.WithContext(parser.NewContext(parser.WithIDs(anchors{}))))
}

// loadManual renders all pages, with links for a node or for the static site.
func loadManual(static bool) *manual {
	m := &manual{pages: map[string]*page{}}
	files, _ := docs.Files.ReadDir(".") // embedded files cannot fail
	for _, f := range files {
		source, _ := docs.Files.ReadFile(f.Name())
		p := renderPage(strings.TrimSuffix(f.Name(), ".md"), source, static)
		m.pages[p.Name] = p
	}
	m.readNavigation()
	m.index = newSearchIndex(m.nav)
	return m
}

// readNavigation makes a group of each second-level heading of the index page. An item of the
// list below it is "[Title](page.md): summary".
func (m *manual) readNavigation() {
	source, _ := docs.Files.ReadFile(indexPage + ".md")
	_ = ast.Walk(parseMarkdown(source), func(n ast.Node, entering bool) (ast.WalkStatus, error) {
		if h, ok := n.(*ast.Heading); ok && entering && h.Level == 2 {
			m.nav = append(m.nav, navGroup{Title: plain(h, source)})
		}
		if l, ok := n.(*ast.Link); ok && entering && len(m.nav) > 0 {
			if p := m.pages[strings.TrimSuffix(string(l.Destination), ".md")]; p != nil {
				_, p.summary, _ = strings.Cut(plain(l.Parent(), source), plain(l, source))
				group := &m.nav[len(m.nav)-1]
				group.Pages = append(group.Pages, p)
			}
		}
		return ast.WalkContinue, nil
	})
}

func renderPage(name string, source []byte, static bool) *page {
	p := &page{Name: name}
	tree := parseMarkdown(source)
	_ = ast.Walk(tree, func(n ast.Node, entering bool) (ast.WalkStatus, error) {
		if l, ok := n.(*ast.Link); ok && entering {
			l.Destination = []byte(linkURL(string(l.Destination), static))
		}
		return ast.WalkContinue, nil
	})
	parent := ""
	for n := tree.FirstChild(); n != nil; n = n.NextSibling() {
		h, ok := n.(*ast.Heading)
		if !ok {
			if last := len(p.Sections) - 1; last >= 0 {
				p.Sections[last].Text = strings.Join(strings.Fields(p.Sections[last].Text+" "+plain(n, source)), " ")
			}
			continue
		}
		s := section{Title: plain(h, source), Link: pageURL(name, static), Level: h.Level}
		if id, ok := h.AttributeString("id"); ok && h.Level > 1 {
			s.Link += "#" + string(id.([]byte))
		}
		switch h.Level {
		case 1:
			p.Title = s.Title
		case 2:
			parent = s.Title
		default:
			s.parent = parent
		}
		s.Page = p.Title
		p.Sections = append(p.Sections, s)
	}
	var b bytes.Buffer
	_ = markdown.Renderer().Render(&b, source, tree)      // writing to a buffer cannot fail
	p.HTML = template.HTML(reachable.Replace(b.String())) // safe: the renderer omits raw HTML
	return p
}

// linkURL translates a link between Markdown files. Files outside docs are linked in the repository.
func linkURL(to string, static bool) string {
	file, anchor, found := strings.Cut(to, "#")
	if found {
		anchor = "#" + anchor
	}
	switch {
	case file == "" || strings.Contains(file, "://"):
		return to
	case path.Ext(file) == ".md" && !strings.Contains(file, "/"):
		return pageURL(strings.TrimSuffix(file, ".md")+anchor, static)
	}
	return "https://github.com/impossibledb/idb/blob/main/" + path.Join("docs", file) + anchor
}

// anchors generates the heading IDs of one page as GitHub does, so that links work in both places.
type anchors map[string]bool

// Generate makes a heading's ID.
func (a anchors) Generate(title []byte, _ ast.NodeKind) []byte {
	id := strings.Map(func(r rune) rune {
		switch {
		case r == ' ':
			return '-'
		case r == '-', r == '_', unicode.IsLetter(r), unicode.IsDigit(r):
			return unicode.ToLower(r)
		}
		return -1
	}, strings.TrimSpace(string(title)))
	for i, first := 1, id; a[id]; i++ {
		id = first + "-" + strconv.Itoa(i)
	}
	a[id] = true
	return []byte(id)
}

// Put notes an ID that the text has itself.
func (a anchors) Put(id []byte) { a[string(id)] = true }

// reachable lets the keyboard scroll what may be wider than the page.
var reachable = strings.NewReplacer("<pre>", `<pre tabindex="0">`,
	"<table>", `<div class="wide" tabindex="0" role="region" aria-label="Table"><table>`, "</table>", "</table></div>")

// plain is the text of a part of a page.
func plain(n ast.Node, source []byte) string {
	var b strings.Builder
	_ = ast.Walk(n, func(n ast.Node, entering bool) (ast.WalkStatus, error) {
		if !entering {
			if n.Type() == ast.TypeBlock {
				b.WriteByte(' ')
			}
			return ast.WalkContinue, nil
		}
		switch n := n.(type) {
		case *ast.Text:
			b.Write(n.Segment.Value(source))
			if n.SoftLineBreak() {
				b.WriteByte(' ')
			}
		case *ast.String:
			b.Write(n.Value)
		case *ast.CodeBlock, *ast.FencedCodeBlock:
			for i := range n.Lines().Len() {
				line := n.Lines().At(i)
				b.Write(line.Value(source))
			}
		}
		return ast.WalkContinue, nil
	})
	return strings.TrimSpace(b.String())
}
