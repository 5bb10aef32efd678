package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// docsCommands are the command lines of idb in a page: in blocks of code, and between words.
func docsCommands(page string) (blocks, inline []string) {
	fenced := regexp.MustCompile("(?ms)^```(?:sh|console|)\n(.*?)^```")
	indented := regexp.MustCompile(`(?m)(?:^    .*\n)+`)
	command := regexp.MustCompile(`(?:^|[ /])idb(?:-new)? (.*)`)
	var code []string
	for _, m := range fenced.FindAllStringSubmatch(page, -1) {
		code = append(code, m[1])
	}
	code = append(code, indented.FindAllString(fenced.ReplaceAllString(page, ""), -1)...)
	for _, c := range code {
		for line := range strings.Lines(strings.ReplaceAll(c, "\\\n", " ")) {
			prompt := regexp.MustCompile(`^ *(?:[a-z0-9]*\$ )?(?:[A-Z_]+=\S+ )*(?:\S*/)?idb(?:-new)? `)
			if prompt.MatchString(line) {
				blocks = append(blocks, strings.TrimSpace(command.FindStringSubmatch(line)[1]))
			}
		}
	}
	for _, m := range regexp.MustCompile("`idb ([a-z][^`]*)`").FindAllStringSubmatch(page, -1) {
		inline = append(inline, m[1])
	}
	return blocks, inline
}

// TestDocsCommands parses every command line in the documentation: its commands and flags exist, and
// it has as many words as the command takes.
func TestDocsCommands(t *testing.T) {
	t.Parallel()
	pages, err := filepath.Glob("../../../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, path := range append(pages, "../../../README.md") {
		page, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		blocks, inline := docsCommands(string(page))
		for i, text := range slices.Concat(blocks, inline) {
			words, _, err := shellWords(text)
			leaves := func(w string) bool {
				return strings.Contains(w, "…") || strings.Contains(w, "...") || w == "[flags]" || strings.HasSuffix(w, ".") || strings.Contains(w, "|") && len(w) > 1 && w[0] != '{' && w[0] != '['
			}
			if err != nil || slices.ContainsFunc(words, leaves) || words[0] == "recording" {
				continue // it leaves something out, or goes on behind what a shell would end
			}
			if end := slices.IndexFunc(words, func(w string) bool { return slices.Contains([]string{"|", "&&", "&", ">", ">>", "<", "#", ";"}, w) }); end >= 0 {
				words = words[:end]
			}
			if slices.Contains(words, "COMMAND") {
				continue
			}
			found++
			l, err := arrange(testTree(), words)
			if err == nil && i < len(blocks) && l.cmd.Action != nil && !l.help {
				err = checkWords(l)
			}
			if err != nil && i >= len(blocks) && strings.Contains(err.Error(), "requires a value") {
				err = nil // the text is about the flag
			}
			if err != nil {
				t.Errorf("%s: idb %s: %v", filepath.Base(path), text, err)
			}
		}
	}
	if found < 300 {
		t.Errorf("%d commands were found", found)
	}
}

// The example of a settings file has settings that exist.
func TestDocsSettings(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/configuration.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile("(?ms)^```yaml\n(.*?)^```").FindAllSubmatch(page, -1) {
		path := filepath.Join(t.TempDir(), "idb.yaml")
		if err := os.WriteFile(path, m[1], 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := loadNodeSettings(settingsSource{file: path}); err != nil {
			t.Errorf("%v in\n%s", err, m[1])
		}
	}
}
