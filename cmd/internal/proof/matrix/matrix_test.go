package matrix

import (
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/sample"
	"github.com/impossibledb/idb/router/feature"
)

// maxKnownFailures is the length of testdata/known-failures.txt. Lower it with each fix, and never raise it.
const maxKnownFailures = 0

const manualPage = "../../../../docs/compatibility.md"

// testFeatures are registered in addition to those of a node. The manual omits them.
var testFeatures = []engine.Feature{toy}

func allSamples() []sample.Sample {
	return engine.Samples(append(feature.All(feature.Options{}), testFeatures...))
}

type cell struct{ operation, sample string }

// readCells reads a file with lines of the form: operation | sample | verdict | explanation.
func readCells(t *testing.T, name string) map[cell]outcome {
	text, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	cells := map[cell]outcome{}
	for line := range strings.Lines(string(text)) {
		fields := strings.Split(strings.TrimSpace(line), " | ")
		if line[0] == '#' || fields[0] == "" {
			continue
		}
		if len(fields) < 3 {
			t.Fatalf("%s: invalid line %q", name, line)
		}
		cells[cell{fields[0], fields[1]}] = outcome{verdict(fields[2]), strings.Join(fields[3:], "")}
	}
	return cells
}

func TestMatrix(t *testing.T) {
	samples := allSamples()
	known := readCells(t, "known-failures.txt")
	released := readCells(t, "released.txt")
	corrected := readCells(t, "corrected.txt")
	if len(known) != maxKnownFailures {
		t.Errorf("there are %d known failures, and maxKnownFailures is %d", len(known), maxKnownFailures)
	}

	var mu sync.Mutex
	results := map[cell]outcome{}
	cells := 0
	t.Cleanup(func() {
		if len(results) == cells && !t.Failed() {
			checkManual(t, engine.Samples(feature.All(feature.Options{})), results, known)
		}
	})
	for _, op := range operations {
		for _, s := range samples {
			if !op.concerns(s.Name) {
				continue
			}
			cells++
			c := cell{op.name, s.Name}
			t.Run(op.name+"/"+s.Name, func(t *testing.T) {
				t.Parallel()
				o := runCell(t, op.run, s)
				t.Logf("%s | %s | %s | %q", op.name, s.Name, o.verdict, o.detail)
				if want, ok := corrected[c]; ok && o.verdict != want.verdict {
					t.Errorf("corrected.txt has it as %s", want.verdict)
				} else if err := checkCell(c, o, known, released); err != nil && !ok {
					t.Error(err)
				}
				mu.Lock()
				defer mu.Unlock()
				results[c] = o
			})
		}
	}
}

// checkCell compares an outcome with the two lists.
func checkCell(c cell, o outcome, known, released map[cell]outcome) error {
	listed, isKnown := known[c]
	_, wasTested := released[cell{"*", c.sample}]
	_, didNotWork := released[c]
	switch {
	case isKnown && o.verdict != listed.verdict:
		return fmt.Errorf("known-failures.txt has it as %s (if it is fixed, remove it there)", listed.verdict)
	case isKnown:
		return nil
	case o.verdict == failed:
		return fmt.Errorf("it fails: %s", o.detail)
	case o.verdict != works && wasTested && !didNotWork:
		return fmt.Errorf("it works in the latest release, and is now %s", o.verdict)
	}
	return nil
}

var generated = regexp.MustCompile(`(?s)<!-- matrix -->.*<!-- /matrix -->`)

// checkManual compares the manual's tables with the results. make golden writes them.
func checkManual(t *testing.T, samples []sample.Sample, results, known map[cell]outcome) {
	var names []string
	for _, s := range samples {
		names = append(names, s.Name)
	}
	var text, failures strings.Builder
	fmt.Fprintf(&text, "<!-- matrix -->\n\nThe features are: %s.\n\n", strings.Join(names, ", "))
	text.WriteString("| Operation | Rejected | Reported as left out |\n|---|---|---|\n")
	unmatched := len(known)
	for _, op := range operations {
		columns := map[verdict][]string{}
		for _, name := range names {
			c := cell{op.name, name}
			columns[results[c].verdict] = append(columns[results[c].verdict], name)
			if listed, ok := known[c]; ok {
				unmatched--
				fmt.Fprintf(&failures, "| %s | %s | %s |\n", op.name, name, listed.detail)
			}
		}
		list := func(v verdict) string { return strings.Join(columns[v], ", ") }
		title := op.name
		if op.only != nil {
			title += " (tested with: " + strings.Join(op.only, ", ") + ")"
		}
		fmt.Fprintf(&text, "| %s | %s | %s |\n", title, list(rejected), list(reported))
	}
	if failures.Len() > 0 {
		fmt.Fprintf(&text, "\n## Known failures\n\n| Operation | Feature | Result |\n|---|---|---|\n%s", &failures)
	}
	text.WriteString("\n<!-- /matrix -->")
	if unmatched > 0 {
		t.Errorf("%d known failures are no cells", unmatched)
	}

	page, err := os.ReadFile(manualPage)
	if err != nil {
		t.Fatal(err)
	}
	want := generated.ReplaceAllLiteralString(string(page), text.String())
	if os.Getenv("IDB_TEST_GOLDEN") == "write" {
		err = os.WriteFile(manualPage, []byte(want), 0o644)
	} else if want != string(page) {
		err = fmt.Errorf("%s differs from the results (make golden writes it):\n%s", manualPage, &text)
	}
	if err != nil {
		t.Error(err)
	}
}

// A probe succeeds with its fixture, and fails without it.
func TestProbes(t *testing.T) {
	for _, s := range allSamples() {
		t.Run(s.Name, func(t *testing.T) {
			t.Parallel()
			if o := runCell(t, nothing, s); o.verdict != works {
				t.Errorf("with the feature: %s", o.detail)
			}
			without := func(w *world) {
				c := w.newCluster().items()
				c.fill(put)
				if w.attempt(func() { c.script(s.Probe) }).verdict == works {
					w.stop(failed, "the probe succeeds")
				}
			}
			if o := runCell(t, without, s); o.verdict != works {
				t.Errorf("without the feature: %s", o.detail)
			}
		})
	}
}

// combine returns up to n random samples that one collection can have together.
func combine(t *testing.T, random *rand.Rand, n int) (chosen []sample.Sample) {
	samples := allSamples()
	for _, i := range random.Perm(len(samples))[:n+2] {
		s := samples[i]
		competes := slices.ContainsFunc(chosen, func(other sample.Sample) bool {
			return s.Create != nil && other.Create != nil || s.Insert != nil && other.Insert != nil
		})
		more := append(slices.Clip(chosen), s)
		if len(chosen) < n && !competes && runCell(t, nothing, more...).verdict == works {
			chosen = more
		}
	}
	return chosen
}

// Several features together fail an operation only if one of them does so alone.
func TestCombinations(t *testing.T) {
	general := slices.DeleteFunc(slices.Clone(operations), func(op operation) bool { return op.only != nil })
	combinations, tried := 60, len(general)
	if testing.Short() {
		combinations, tried = 6, 4
	}
	known := readCells(t, "known-failures.txt")
	seed := testutil.Seed(t)
	for i := range uint64(combinations) {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(seed, i))
			samples := combine(t, random, 2+random.IntN(3))
			var names []string
			for _, s := range samples {
				names = append(names, s.Name)
			}
			for _, j := range random.Perm(len(general))[:tried] {
				op := general[j]
				if slices.ContainsFunc(names, func(name string) bool { return known[cell{op.name, name}].verdict == failed }) {
					continue
				}
				if o := runCell(t, op.run, samples...); o.verdict == failed {
					t.Errorf("%s with %s: %s", op.name, strings.Join(names, ", "), o.detail)
				}
			}
		})
	}
}
