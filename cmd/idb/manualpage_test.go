//go:build linux

package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// step is one action of a page in TestManual.
type step struct {
	position string // file and line
	kind     string // empty for a command; else a comment's keyword, or the file to write
	text     string
	machine  string // from the prompt
	shown    []string
	requires []string
	exitCode int
	tab      string // the language, if the step is one tab of a sample
	sample   bool   // a help example: the objects that it names may be missing, or exist already
}

var (
	// A comment, a fenced block (also in a list), or an indented command outside both.
	pageElement = regexp.MustCompile("(?ms)^ *<!-- (.*?) -->$|^( *)```(\\w*)\n(.*?)^ *```$|^    (?:\\$ )?idb [^\n]*")
	prompt      = regexp.MustCompile(`^(n[0-9])?\$ `)
	looksTyped  = regexp.MustCompile(`(?m)^ *(?:\S*\$ )?(?:idb|make) `)
	outputLine  = regexp.MustCompile(`(?m)^ *(?:#|//) Output: (.*)$`)
)

// parsePage returns the steps of a page. It fails for a command in a block that would not run.
func parsePage(t *testing.T, path string) (steps []step) {
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	text, help, _ := strings.Cut(string(b), "<!-- commands -->")
	checkTabs(t, path, text)
	var next step // what comments say about the next block
	skip, inTabs := false, false
	for _, at := range pageElement.FindAllStringSubmatchIndex(text, -1) {
		group := func(i int) string { return text[max(at[2*i], 0):max(at[2*i+1], 0)] }
		next.position = fmt.Sprintf("%s:%d", filepath.Base(path), 1+strings.Count(text[:at[0]], "\n"))
		next.machine = "n1"
		keyword, argument, _ := strings.Cut(group(1), ": ")
		language := group(3)
		body := strings.ReplaceAll("\n"+group(4), "\n"+group(2), "\n")[1:]
		if inTabs && language != "" {
			next.tab = cmp.Or(sdkTabs[language].name, cliTab)
		}
		switch {
		case keyword == "tabs" || keyword == "end of tabs":
			inTabs = keyword == "tabs"
		case next.tab != "" && next.tab != cliTab:
			steps = append(steps, sdkTabs[language].step(body, next))
		case keyword == "not run" && argument != "":
			skip = true
			continue
		case keyword == "requires":
			next.requires = strings.Fields(argument)
			continue
		case keyword == "exit":
			next.exitCode, _ = strconv.Atoi(argument)
			continue
		case keyword == "background":
			next.kind = keyword
			continue
		case keyword == "test" || keyword == "replace" || keyword == "capture":
			next.kind, next.text = keyword, argument
			steps = append(steps, next)
		case keyword != "" || skip:
		case language == "sh" || language == "console":
			steps = append(steps, parseCommands(body, language == "console", next)...)
		case language == "python":
			steps = addExample(steps, "example.py", "python", body, next)
		case language == "js":
			steps = addExample(steps, "example.mjs", "node", body, next)
		case language == "yaml" && strings.HasPrefix(body, "# /etc/idb.yaml"):
			next.kind, next.text = "idb.yaml", body
			steps = append(steps, next)
		case looksTyped.MatchString(group(0)):
			t.Errorf("%s: put commands in a block marked sh or console, so that they are tested", next.position)
		}
		next, skip = step{}, false
	}
	return append(steps, helpExamples(help)...)
}

var (
	examples = regexp.MustCompile("(?s)\nExamples:\n(.*?)\n(?:\n|```)")
	// Help examples that work on any running cluster. The others start servers, change members,
	// or need particular files or hosts; the guides execute those commands.
	selfContained = regexp.MustCompile(`^idb (put|get|update|delete|restore|history|scan|count|find|query|distinct|aggregate|txn|collection|index|export|` +
		`backup (create|list|verify|restore|expire|schedule)|role|access|audit|user (list|roles|drop)|check|version|cluster (status|leaders|balance|finalize|move))\b`)
	placeholder = regexp.MustCompile(`\.\.\.|://|--key-file|transfer\.txt|access\.json|mongorestore|access why corp:|--at 20[0-9][0-9]-`)
)

// helpExamples returns the self-contained examples of the generated command reference.
func helpExamples(help string) (steps []step) {
	for _, m := range examples.FindAllStringSubmatch(help, -1) {
		for _, s := range parseCommands(m[1], false, step{position: "cli.md:0", machine: "n1", sample: true}) {
			s.text = strings.TrimSpace(s.text)
			if strings.Contains(s.text, "| jq ") {
				s.requires = []string{"jq"}
			}
			if selfContained.MatchString(s.text) && !placeholder.MatchString(s.text) {
				steps = append(steps, s)
			}
		}
	}
	return steps
}

// parseCommands splits a block into commands. One continues after a backslash, in open quotes, or up to EOF.
func parseCommands(body string, prompts bool, template step) (steps []step) {
	open := false
	for line := range strings.SplitSeq(body, "\n") {
		last := len(steps) - 1
		switch m := prompt.FindStringSubmatch(line); {
		case open:
			steps[last].text += "\n" + line
		case strings.TrimSpace(line) == "":
			continue
		case m != nil || !prompts || last < 0:
			s := template
			if s.text = line; m != nil {
				s.text, s.machine = line[len(m[0]):], cmp.Or(m[1], s.machine)
			}
			steps = append(steps, s)
		default:
			steps[last].shown = append(steps[last].shown, line)
			continue
		}
		typed := steps[len(steps)-1].text
		open = strings.HasSuffix(typed, `\`) || strings.Count(typed, "'")%2 == 1
		if strings.Contains(typed, "<<'EOF'") {
			open = line != "EOF"
		}
	}
	return steps
}

// addExample joins the blocks of one language into a program, which runs at the last of them.
func addExample(steps []step, file, tool, body string, s step) []step {
	if i := slices.IndexFunc(steps, func(s step) bool { return s.kind == file }); i >= 0 {
		body = steps[i].text + body
		steps = slices.Delete(steps, i, i+1)
	}
	s.kind, s.text, s.requires = file, body, []string{tool}
	for _, m := range outputLine.FindAllStringSubmatch(body, -1) {
		s.shown = append(s.shown, m[1])
	}
	return append(steps, s)
}
