package cli

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/check"
	"github.com/impossibledb/idb/cmd/internal/transfer"
)

// tooWide is the first line that a terminal of 80 columns would break.
func tooWide(text string) string {
	for line := range strings.SplitSeq(text, "\n") {
		if utf8.RuneCountInString(line) > tableWidth {
			return line
		}
	}
	return ""
}

// Whatever the cells are, a table is 80 columns wide at most, and all of them
// are in it.
func TestTableFits(t *testing.T) {
	t.Parallel()
	words := strings.Repeat("accounts.country,phone ", 6)
	for name, tc := range map[string]table{
		"narrow":          {head: []string{"A", "B"}, rows: [][]string{{"1", "x"}, {"22", ""}}},
		"long last":       {head: []string{"NAME", "SIZE", "OPTIONS"}, rows: [][]string{{"users", "12", words}, {"b", "3", "-"}}, right: map[int]bool{1: true}},
		"many columns":    {head: strings.Fields(strings.Repeat("COLUMN ", 20)), rows: [][]string{strings.Fields(strings.Repeat("0123456789 ", 20))}},
		"long and many":   {head: []string{"A", "B", "C", "D"}, rows: [][]string{{strings.Repeat("a", 30), strings.Repeat("b", 30), strings.Repeat("c", 30), words}}},
		"one column":      {head: []string{"A"}, rows: [][]string{{"a"}}},
		"no rows":         {head: []string{"NODE", "STATE"}},
		"wide characters": {head: []string{"NAME", "B"}, rows: [][]string{{strings.Repeat("ü", 40), strings.Repeat("é", 36)}}},
	} {
		var b strings.Builder
		tc.write(&b)
		if line := tooWide(b.String()); line != "" {
			t.Errorf("%s: %d columns: %s", name, utf8.RuneCountInString(line), line)
		}
		printed := strings.Join(strings.Fields(b.String()), " ")
		for _, row := range tc.lines() {
			for _, cell := range row {
				for word := range strings.FieldsSeq(cell) {
					if !strings.Contains(printed, word) {
						t.Errorf("%s: %q is missing:\n%s", name, word, b.String())
					}
				}
			}
		}
	}
}

// TestTablesFit prints every table of the program with names as people give
// them, on three machines and with much in them.
func TestTablesFit(t *testing.T) {
	t.Parallel()
	s := threeNodes()
	rename := strings.NewReplacer("n1", "db-1", "n2", "db-2", "n3", "db-3").Replace
	for i := range s.Topology.Nodes {
		n := &s.Topology.Nodes[i]
		n.ID, n.ClientAddr = rename(n.ID), fmt.Sprintf("db-%d.example.com:7400", i+1)
		n.Region, n.Zone = "eu-west-1", fmt.Sprintf("eu-west-1%c", 'a'+i)
	}
	for i := range s.Topology.Groups {
		g := &s.Topology.Groups[i]
		g.Replicas, g.Leader = []string{"db-1", "db-2", "db-3"}, rename(g.Leader)
	}
	for i := range s.Nodes {
		a := &s.Nodes[i]
		a.ID = rename(a.ID)
		a.Status.DiskUsedBytes, a.Status.DiskFreeBytes = 743<<30, 1023<<30
		for k := range a.Status.Groups {
			a.Status.Groups[k].Documents, a.Status.Groups[k].Applied = 171_075_000, 9_876_543_210
		}
	}
	s.Topology.ClusterID = "c3df93b0cd781ce8beb6edc6eae2a784"
	var b strings.Builder
	if err := newStatusView(s).writeTable(&b); err != nil {
		t.Fatal(err)
	}
	tables, _, _ := strings.Cut(b.String(), "Problems:") // which are sentences
	tables += "\n"

	b.Reset()
	if err := newTxnListView(aLook()).writeTable(&b); err != nil {
		t.Fatal(err)
	}
	txns, _, _ := strings.Cut(b.String(), "Waits:")
	tables += txns

	b.Reset()
	n := uint64(1_171_075_000)
	collectionTable([]collectionView{
		{Name: "users", Documents: &n, DocumentBytes: &n, CreatedAt: timeText(1 << 60), Unique: []string{"email", "country,phone.number"}},
		{Name: "customer-order-lines", Documents: &n, DocumentBytes: &n, CreatedAt: timeText(1 << 60), Separator: "/", Retention: "forever", KeepVersions: 10},
		{Name: "unknown", CreatedAt: timeText(1 << 60)},
	}).write(&b)
	tables += b.String()

	b.Reset()
	r := &check.Report{}
	for i := range 3 {
		r.Groups = append(r.Groups, check.Group{
			ID: uint32(i + 1), Index: 9_876_543_210, Partitions: 34, Documents: 171_075_000, Versions: 271_075_000, Bytes: 743 << 30, Answers: 1_234_567,
			Replicas: []check.Replica{{Node: "db-1"}, {Node: "db-2"}, {Node: "db-3", Error: "away"}},
		})
	}
	if err := writeCheck(&b, r); err != nil {
		t.Fatal(err)
	}
	checked, _, _ := strings.Cut(b.String(), "Not compared:")
	tables += checked
	if line := tooWide(tables); line != "" {
		t.Errorf("%d columns: %s\n%s", utf8.RuneCountInString(line), line, tables)
	}
}

// Readers of CSV skip empty lines: a column with an empty cell keeps its rows.
func TestCSVRow(t *testing.T) {
	t.Parallel()
	for want, cells := range map[string][]string{"\"\"\n": {""}, ",\n": {"", ""}, "a\n": {"a"}} {
		if got := string(transfer.CSVRow(nil, cells)); got != want {
			t.Errorf("%q is %q, want %q", cells, got, want)
		}
	}
}

// Results in columns have values as exported CSV has them: a date is one for a spreadsheet, too.
func TestColumnsOfValues(t *testing.T) {
	t.Parallel()
	result, err := doc.Form2.FromJSON([]byte(`{"_id":null,"when":{"$date":"2026-01-02T03:04:05Z"},"n":{"$numberDecimal":"1.50"},"o":{"$oid":"507f1f77bcf86cd799439011"},"l":[1]}`))
	if err != nil {
		t.Fatal(err)
	}
	for format, want := range map[string]string{
		"csv":   "_id,when,n,o,l\n,2026-01-02T03:04:05Z,1.50,507f1f77bcf86cd799439011,[1]\n",
		"table": " _id  when                     n  o                         l\nnull  2026-01-02T03:04:05Z  1.50  507f1f77bcf86cd799439011  [1]\n",
	} {
		var b bytes.Buffer
		a := &app{out: bufio.NewWriter(&b)}
		if err := errors.Join(a.columns(format, []client.Raw{result}), a.out.Flush()); err != nil || b.String() != want {
			t.Errorf("%s: %v\n%s", format, err, b.String())
		}
	}
}

func TestCSVHeaderOfResults(t *testing.T) {
	t.Parallel()
	result, err := doc.Form2.FromJSON([]byte(`{"=1+1":"=2+2"}`))
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	a := &app{out: bufio.NewWriter(&b)}
	if err := errors.Join(a.columns("csv", []client.Raw{result}), a.out.Flush()); err != nil || b.String() != "'=1+1\n'=2+2\n" {
		t.Errorf("%q, %v", b.String(), err)
	}
}
