package query

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

// The reference pages list exactly the operators that exist, and their examples are true.
func TestDocument(t *testing.T) {
	page := func(name string) string {
		text, err := os.ReadFile("../../docs/" + name)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	filters := page("query.md")
	_, expressions, _ := strings.Cut(page("aggregation.md"), "\n## Expressions\n")
	expressions, _, _ = strings.Cut(expressions, "\n## ")

	table := map[string]bool{}
	name := regexp.MustCompile("`(\\$[a-zA-Z]\\w*)`")
	for line := range strings.Lines(expressions) {
		if !strings.HasPrefix(line, "| ") {
			continue
		}
		for _, found := range name.FindAllStringSubmatch(line, -1) {
			if table[found[1]] = true; operators[found[1]] == nil {
				t.Errorf("the document has the operator %s, the package has not", found[1])
			}
		}
	}
	for name := range operators {
		if !table[name] {
			t.Errorf("the table of expressions lacks %s", name)
		}
	}

	testUpdateDocument(t, page("updates.md"))

	// The parser of filters has its operators as cases.
	source, err := os.ReadFile("filter.go")
	if err != nil {
		t.Fatal(err)
	}
	named := map[string]bool{}
	for _, found := range name.FindAllStringSubmatch(filters, -1) {
		named[found[1]] = true
	}
	for line := range strings.Lines(string(source)) {
		if !strings.HasPrefix(strings.TrimSpace(line), "case ") {
			continue
		}
		for _, found := range regexp.MustCompile(`"(\$[a-zA-Z]+)"`).FindAllStringSubmatch(line, -1) {
			if !named[found[1]] && !strings.Contains("$ref $id $db", found[1]) {
				t.Errorf("the section on filters lacks %s", found[1])
			}
		}
	}

	blocks := strings.Split(filters, "```match\n")[1:]
	if len(blocks) < 5 {
		t.Errorf("there are %d examples", len(blocks))
	}
	for _, block := range blocks {
		block, _, _ = strings.Cut(block, "```")
		lines := strings.Split(strings.TrimSpace(block), "\n")
		f, err := ParseFilterJSON([]byte(lines[0]), Options{})
		if err != nil {
			t.Errorf("%s: %v", lines[0], err)
			continue
		}
		for _, line := range lines[1:] {
			if got, err := f.Match(parse(t, line[2:]), doc.Meta{}); got != (line[0] == '+') || err != nil {
				t.Errorf("%s of %s: %v, %v", lines[0], line, got, err)
			}
		}
	}
}

// testUpdateDocument looks at the section on updates.
func testUpdateDocument(t *testing.T, section string) {
	operators, _, _ := strings.Cut(section, "## Pipelines")
	table := map[string]bool{}
	for line := range strings.Lines(operators) {
		for _, found := range regexp.MustCompile("`(\\$[a-zA-Z]+)`").FindAllStringSubmatch(firstCell(line), -1) {
			if table[found[1]] = true; modifiers[found[1]] == nil {
				t.Errorf("the document has the operator %s, the package has not", found[1])
			}
		}
	}
	for name := range modifiers {
		if !table[name] {
			t.Errorf("the tables of updates lack %s", name)
		}
	}

	blocks := strings.Split(section, "```update\n")[1:]
	if len(blocks) < 5 {
		t.Errorf("there are %d examples", len(blocks))
	}
	for _, block := range blocks {
		block, _, _ = strings.Cut(block, "\n```")
		lines := strings.Split(block, "\n")
		u, err := ParseUpdate(UpdateSpec{Update: parse(t, lines[1])}, nil, Options{})
		var after doc.Raw
		if err == nil {
			after, _, err = u.Apply(parse(t, lines[0]), doc.Meta{ID: "u1"})
		}
		if text, refused := strings.CutPrefix(lines[2], "error "); refused {
			if err == nil || err.Error() != text {
				t.Errorf("%s\ngot  %v\nwant %s", block, err, text)
			}
		} else if err != nil || !after.Equal(parse(t, lines[2])) {
			t.Errorf("%s\ngot %s, %v", block, after, err)
		}
	}
}

// firstCell is that of a table's row.
func firstCell(line string) string {
	if !strings.HasPrefix(line, "| ") {
		return ""
	}
	cell, _, _ := strings.Cut(line[2:], " |")
	return cell
}
