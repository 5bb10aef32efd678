//go:build linux

package main

import (
	"fmt"
	"iter"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// cliTab is the tab that the run of a whole page executes.
const cliTab = "cli"

// sdkTab turns the code of a tab into a program, in which db is a client of `idb dev`.
type sdkTab struct {
	name, file string
	program    func(code string) string
}

// sdkTabs has the SDKs by the language of their code blocks.
var sdkTabs = map[string]sdkTab{
	"ts": {"typescript", "tab.mts", func(code string) string { return fmt.Sprintf(typescriptTab, code) }},
	"py": {"python", "tab.py", func(code string) string { return fmt.Sprintf(pythonTab, code) }},
	"go": {"go", "tab.go", goProgram},
}

const typescriptTab = `import * as sdk from "impossibledb";
const db = await sdk.connect("idb://127.0.0.1:7400");
%s
await db.close();
`

const pythonTab = `import impossibledb
db = impossibledb.Client("idb://127.0.0.1:7400")
%s
db.close()
`

const goTab = `
func sample(ctx context.Context, db *client.DB) error {
%s
	return nil
}

func main() {
	db, err := client.Dial(context.Background(), "idb://127.0.0.1:7400")
	if err != nil {
		log.Fatal(err)
	}
	if err := errors.Join(sample(context.Background(), db), db.Close()); err != nil {
		log.Fatal(err)
	}
}
`

// goProgram imports the packages that the code names.
func goProgram(code string) string {
	const client = "github.com/impossibledb/idb/client"
	body, head := fmt.Sprintf(goTab, code), "package main\n"
	for _, name := range []string{"context", "encoding/json", "errors", "fmt", "log", "time", client, client + "/api", client + "/doc"} {
		if regexp.MustCompile(`\b` + path.Base(name) + `\.[A-Z]`).MatchString(body) {
			head += fmt.Sprintf("import %q\n", name)
		}
	}
	return head + body
}

var outputComment = regexp.MustCompile(`(?m)(?:#|//) Output: (.*)$`)

func (tab sdkTab) step(code string, s step) step {
	s.kind, s.text = tab.file, tab.program(code)
	for _, m := range outputComment.FindAllStringSubmatch(code, -1) {
		s.shown = append(s.shown, m[1])
	}
	return s
}

// readings yields the runs of a page by their names. A reader of the CLI tabs executes the whole page. A reader of an
// SDK's tabs executes it up to the last of them, and the hidden checks that follow it.
func readings(page string, steps []step) iter.Seq2[string, []step] {
	with := func(tab string) []step {
		return slices.DeleteFunc(slices.Clone(steps), func(s step) bool { return s.tab != "" && s.tab != tab })
	}
	return func(yield func(string, []step) bool) {
		if len(steps) == 0 || !yield(page, with(cliTab)) {
			return
		}
		for _, tab := range sdkTabs {
			own, end := with(tab.name), 0
			for i, s := range own {
				if s.tab != "" || s.kind == "test" && i > 0 && i == end {
					end = i + 1
				}
			}
			if end > 0 && !yield(page+"_"+tab.name, own[:end]) {
				return
			}
		}
	}
}

var (
	fence    = regexp.MustCompile("(?m)^```(\\w+)$")
	tabOrder = regexp.MustCompile("^(```ts)?(```py)?(```go)?```(sh|console)$")
)

// checkTabs fails for a sample that does not end, or whose languages are not in the usual order.
func checkTabs(t *testing.T, path, page string) {
	for _, rest := range strings.Split(page, "<!-- tabs -->")[1:] {
		sample, _, ended := strings.Cut(rest, "<!-- end of tabs -->")
		if !ended || !tabOrder.MatchString(strings.Join(fence.FindAllString(sample, -1), "")) {
			t.Errorf("%s: tabs are ts, py, go and then sh or console, followed by <!-- end of tabs -->", path)
		}
	}
}
