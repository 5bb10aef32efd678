package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/impossibledb/idb/fsm/mutant"
)

// TestTable: every mutant has one row, every row a catcher that exists, and
// every mutant a line in the product.
func TestTable(t *testing.T) {
	rows, err := choose("")
	if err != nil {
		t.Fatal(err)
	}
	if len(rows) < 20 {
		t.Errorf("only %d rows", len(rows))
	}
	root, err := rootDir()
	if err != nil {
		t.Fatal(err)
	}
	tests := map[string]string{} // by package
	for _, r := range rows {
		if _, err := regexp.Compile(r.says); err != nil || r.says == "" || r.what == "" || r.within < 1 {
			t.Errorf("%s: the row is not complete (%v)", r.mutant, err)
		}
		test, _, _ := strings.Cut(strings.Trim(r.by.run, "^"), "$")
		if tests[r.by.pkg] == "" {
			tests[r.by.pkg] = readAll(t, filepath.Join(root, r.by.pkg), "_test.go")
		}
		if !strings.Contains(tests[r.by.pkg], "func "+test+"(t *testing.T)") {
			t.Errorf("%s: %s has no test %s", r.mutant, r.by.pkg, test)
		}
	}
	names, err := os.ReadFile(filepath.Join(root, "fsm/mutant/mutant.go"))
	if err != nil {
		t.Fatal(err)
	}
	consts := regexp.MustCompile(`(?m)^\t(\w+) +Name = "([a-z0-9-]+)"`).FindAllStringSubmatch(string(names), -1)
	if len(consts) != len(rows) {
		t.Errorf("%d names are declared, and the table has %d rows", len(consts), len(rows))
	}
	var product string
	for _, folder := range []string{"client", "txn", "fsm", "placement", "router", "shardgroup", "cmd/internal"} {
		product += readAll(t, filepath.Join(root, folder), ".go")
	}
	for _, c := range consts {
		if _, err := choose(c[2]); err != nil {
			t.Errorf("%s has no row in table.go: say who catches it", c[2])
		}
		if !strings.Contains(product, "mutant.On(mutant."+c[1]+")") {
			t.Errorf("%s (%s) is nowhere in the product", c[2], c[1])
		}
	}
}

// readAll concatenates the files below the folder whose names end with suffix.
func readAll(t *testing.T, folder, suffix string) string {
	t.Helper()
	var text strings.Builder
	err := filepath.WalkDir(folder, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, suffix) {
			return err
		}
		b, err := os.ReadFile(path)
		text.Write(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return text.String()
}

// TestOff: a program that was built without the tag cannot be broken.
func TestOff(t *testing.T) {
	if mutant.Enabled {
		return
	}
	t.Setenv("IDB_TEST_MUTANT", string(mutant.ReadUnconfirmed))
	for _, r := range table {
		if mutant.On(r.mutant) {
			t.Errorf("%s is on", r.mutant)
		}
	}
}

func TestSharesHoldEveryMutantOnce(t *testing.T) {
	seen := map[mutant.Name]int{}
	for _, share := range []string{"1/3", "2/3", "3/3"} {
		rows, err := shareOf(table, share)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range rows {
			seen[r.mutant]++
		}
	}
	for _, r := range table {
		if seen[r.mutant] != 1 {
			t.Errorf("%s is in %d shares", r.mutant, seen[r.mutant])
		}
	}
	for _, share := range []string{"", "0/3", "4/3", "a/b"} {
		if _, err := shareOf(table, share); err == nil {
			t.Errorf("share %q is accepted", share)
		}
	}
}
