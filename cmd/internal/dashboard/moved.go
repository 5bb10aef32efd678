package dashboard

import (
	_ "embed"
	"strings"
)

// movedList has a line for each page and section of a released manual that no longer exists: its address, and the
// address that replaces it.
//
//go:embed moved.txt
var movedList string

// moved has the replacements by page and anchor. The empty anchor stands for a removed page. A browser does not send
// the anchor, so docs.js follows these.
var moved = parseMoved(movedList)

func parseMoved(list string) map[string]map[string]string {
	pages := map[string]map[string]string{}
	for line := range strings.Lines(list) {
		from, to, _ := strings.Cut(strings.TrimSpace(line), " ")
		name, anchor, _ := strings.Cut(from, "#")
		if pages[name] == nil {
			pages[name] = map[string]string{}
		}
		pages[name][anchor] = to
	}
	return pages
}

// successor returns the page that replaces a removed one, or "".
func successor(name string) string {
	page, _, _ := strings.Cut(moved[name][""], "#")
	return page
}
