package dashboard

import (
	"strings"

	"github.com/yuin/goldmark/ast"
	"github.com/yuin/goldmark/renderer"
	"github.com/yuin/goldmark/util"
)

// tabMarkup has the HTML of the comments that enclose one sample in several languages. docs.js turns the enclosed
// code blocks into tabs. Without JavaScript, and in other Markdown viewers, they follow each other.
var tabMarkup = map[string]string{
	"<!-- tabs -->":        "<div class=\"tabs\">\n",
	"<!-- end of tabs -->": "</div>\n",
}

// tabRenderer renders the comments of tabMarkup, and omits all other HTML blocks.
type tabRenderer struct{}

// RegisterFuncs implements renderer.NodeRenderer.
func (tabRenderer) RegisterFuncs(r renderer.NodeRendererFuncRegisterer) {
	r.Register(ast.KindHTMLBlock, func(w util.BufWriter, source []byte, n ast.Node, entering bool) (ast.WalkStatus, error) {
		if !entering {
			return ast.WalkContinue, nil
		}
		comment := strings.TrimSpace(string(n.Lines().Value(source)))
		_, err := w.WriteString(tabMarkup[comment])
		return ast.WalkContinue, err
	})
}
