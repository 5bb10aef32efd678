package pipeline

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

// TestStages runs the examples of docs/aggregation.md: a pipeline, and behind > its results
// or behind ! its error, over the collections that the page begins with. More of them are in
// testdata/stages.txt.
func TestStages(t *testing.T) {
	page, err := os.ReadFile("../../../docs/aggregation.md")
	if err != nil {
		t.Fatal(err)
	}
	more, err := os.ReadFile("testdata/stages.txt")
	if err != nil {
		t.Fatal(err)
	}
	store := collections{t: t, all: map[string][]doc.Raw{}}
	ran := 0
	for _, block := range append(strings.Split(string(page), "```pipeline\n")[1:], string(more)) {
		block, _, _ = strings.Cut(block, "```")
		var pipeline, collection string
		var want []string
		check := func() {
			if pipeline == "" {
				return
			}
			ran++
			for _, memory := range []int{0, 100} { // with 100 bytes everything goes to files
				got, err := run(t, &Env{Store: store, Memory: memory, Dir: t.TempDir()}, collection, pipeline)
				var lines []string
				for _, d := range got {
					lines = append(lines, "> "+string(doc.Form2.AppendJSON(nil, d)))
				}
				if err != nil {
					lines = append(lines, "! "+err.Error())
				}
				if got, want := strings.Join(lines, "\n"), strings.Join(want, "\n"); got != want {
					t.Errorf("%s %s\ngot\n%s\nwant\n%s", collection, pipeline, got, want)
				}
			}
			pipeline, want = "", nil
		}
		for line := range strings.Lines(block) {
			line = strings.TrimSpace(line)
			switch {
			case strings.HasPrefix(line, "# "):
			case strings.HasPrefix(line, ">"), strings.HasPrefix(line, "!"):
				want = append(want, line)
			case strings.HasPrefix(line, "+ "): // a document of a collection
				name, text, _ := strings.Cut(line[2:], " ")
				store.all[name] = append(store.all[name], fromJSON(t, text))
			case line != "":
				check()
				collection, pipeline, _ = strings.Cut(line, " ")
			}
		}
		check()
	}
	if ran < 18 {
		t.Errorf("only %d examples", ran)
	}
}

// TestSortAll: a sort without a limit gives each document once, also behind those that the store sorts.
func TestSortAll(t *testing.T) {
	store := collections{t: t, all: map[string][]doc.Raw{}}
	for i := range pageSize + 3 {
		store.all["many"] = append(store.all["many"], object(doc.FieldID, int64(i), "n", int64(i/2)))
	}
	got, err := run(t, &Env{Store: store, Memory: 1 << 20, Dir: t.TempDir()}, "many", `[{"$sort":{"n":1}},{"$skip":1},{"$group":{"_id":null,"n":{"$count":{}},"sum":{"$sum":"$_id"},"first":{"$first":"$_id"},"last":{"$last":"$_id"}}}]`)
	if err != nil {
		t.Fatal(err)
	}
	if want := `{"_id":null,"n":25002,"sum":312562503,"first":1,"last":25002}`; len(got) != 1 || string(doc.Form2.AppendJSON(nil, got[0])) != want {
		t.Errorf("%s, want %s", texts(t, got), want)
	}
	// So does one with a large limit, if the store cannot sort as many.
	store.all["some"] = store.all["many"][:40]
	for _, tc := range []struct {
		from, stages string
		most         int64
		n, last      int
		here         bool
	}{
		{"some", `{"$sort":{"n":1}},{"$limit":1000000}`, 0, 40, 39, true},
		{"many", `{"$sort":{"n":1}},{"$limit":25001}`, 0, 25001, 25000, false},
		{"many", `{"$sort":{"n":1}},{"$limit":25001}`, pageSize, 25001, 25000, true},
		{"many", `{"$sort":{"n":1}},{"$skip":1},{"$limit":25001}`, pageSize, 25001, 25001, true},
		{"many", `{"$sort":{"n":1}},{"$limit":1000000}`, pageSize, 25003, 25002, true},
	} {
		store.most = tc.most
		trace := &Trace{}
		got, err := run(t, &Env{Store: store, Memory: 1 << 20, Dir: t.TempDir(), Trace: trace}, tc.from, `[`+tc.stages+`,{"$group":{"_id":null,"n":{"$count":{}},"last":{"$last":"$_id"}}}]`)
		if err != nil {
			t.Errorf("%s: %v", tc.stages, err)
			continue
		}
		if want := fmt.Sprintf(`{"_id":null,"n":%d,"last":%d}`, tc.n, tc.last); len(got) != 1 || string(doc.Form2.AppendJSON(nil, got[0])) != want {
			t.Errorf("%s: %s, want %s", tc.stages, texts(t, got), want)
		}
		if how := trace.Stages()[0].How; (how != "") != tc.here {
			t.Errorf("%s with at most %d: %q", tc.stages, tc.most, how)
		}
	}
}
