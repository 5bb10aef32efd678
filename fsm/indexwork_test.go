package fsm

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
)

// bulkyKind has as many MiB of entries as the indexed number says. They are in payloads, so few keys are needed.
type bulkyKind struct{}

const bulkyKeysPerMiB = 16

var bulkyPayload = make([]byte, 1<<20/bulkyKeysPerMiB)

func init() { index.Register("bulky", bulkyKind{}) }

func (bulkyKind) Configure(*index.Index) (index.Kind, error) { return bulkyKind{}, nil }

func (bulkyKind) Analyzes() {}

func (bulkyKind) Keys(x *index.Index, k *index.Keys, body doc.Raw) {
	x.Each(0, body, func(v doc.Raw) {
		n, _ := v.Int()
		for i := range n * bulkyKeysPerMiB {
			k.Add(fmt.Appendf(nil, "%04d", i), bulkyPayload)
		}
	})
}

// setBulkyIndexes gives collection 1 an index on each field. Their numbers begin with 2.
func (h *historian) setBulkyIndexes(fields ...string) {
	set := &SetIndexes{Collection: 1, At: h.IndexSet(1).At + 1}
	for i, field := range fields {
		spec := api.IndexSpec{Name: field, Kind: "bulky", Version: index.Version2}
		spec.Fields = []api.IndexField{{Path: field}}
		set.Indexes = append(set.Indexes, IndexDefinition{ID: placement.IndexID(2 + i), Spec: spec})
	}
	h.do(Command{SetIndexes: set})
}

// buildChecked builds indexes as a leader does, until all are built or one has failed.
func (h *historian) buildChecked() {
	h.t.Helper()
	for step := h.NextBuild(); step != nil && len(h.IndexSet(1).Failed) == 0; step = h.NextBuild() {
		passed, err := h.CheckBuild(step)
		if err != nil && !errors.Is(err, errOversized) {
			h.t.Fatal(err)
		}
		if passed {
			h.do(Command{BuildIndex: step})
		}
	}
}

func TestBuildFailsAtAnOversizedDocument(t *testing.T) {
	h, _ := indexedGroups(t)
	for i := range buildDocuments + 1 { // the check needs a second call
		h.writeBody(0, api.OpPut, fmt.Sprint(i), `{}`)
	}
	h.writeBody(1, api.OpPut, "large", `{"a":1,"b":63}`)

	// Only the sum exceeds the limit, so the first index is built.
	h.setBulkyIndexes("a", "b")
	h.buildChecked()
	set := h.IndexSet(1)
	if len(set.Built) != 1 || len(set.Failed) != 1 || set.Failed[0].Index != 3 {
		t.Fatalf("the indexes are %+v, want 2 built and 3 failed", set)
	}
	for _, want := range []string{`document "large" does not fit the index b`, "64 MiB"} {
		if !strings.Contains(set.Failed[0].Reason, want) {
			t.Errorf("the reason %q lacks %q", set.Failed[0].Reason, want)
		}
	}
	if passed, err := h.CheckBuild(h.NextBuild()); passed || !errors.Is(err, errOversized) {
		t.Errorf("the failed build continues: %v, %v", passed, err)
	}

	h.writeBody(1, api.OpPut, "large", `{"a":1,"b":63,"c":1}`)
	h.setBulkyIndexes("a")
	h.setBulkyIndexes("a", "c")
	h.buildChecked()
	if set := h.IndexSet(1); len(set.Built) != 2 || len(set.Failed) != 0 {
		t.Errorf("after the failed index was removed, the indexes are %+v", set)
	}
}

// A tombstone is small, and makes the target remove all entries of the version before it.
func TestMoveStepsBoundIndexEntries(t *testing.T) {
	const documents, mibEach = 4, 4
	a, b := indexedGroups(t)
	for _, h := range []*historian{a, b} {
		h.setBulkyIndexes("n")
		h.buildChecked()
	}
	write := func(op api.WriteOp, json string) {
		for i := range documents {
			a.writeBody(1, op, fmt.Sprint(i), json)
		}
	}
	send := func(x *transfer, when string) {
		before := x.seq
		x.sendRows()
		if steps, want := x.seq-before, uint64(documents*mibEach<<20/moveIndexBytes); steps < want {
			t.Errorf("%s: %d steps, want at least %d", when, steps, want)
		}
	}
	write(api.OpPut, fmt.Sprintf(`{"n":%d}`, mibEach))
	x := beginTransfer(a, b, 1)
	send(x, "the first copy")
	write(api.OpDelete, "")
	write(api.OpPut, fmt.Sprintf(`{"n":%d}`, mibEach))
	send(x, "the changes")
	x.fence()
	x.finish()
	b.requireConsistent("after the move")
}

// The target may have finished its build, so it would accept the document.
func TestMoveWaitsForTheCheckOfABuild(t *testing.T) {
	a, b := indexedGroups(t)
	a.writeBody(1, api.OpPut, "large", `{"n":65}`)
	a.setBulkyIndexes("n")
	x := beginTransfer(a, b, 1)
	defer x.out.Close()
	if _, err := x.out.Next(1 << 20); !errors.Is(err, errOversized) {
		t.Errorf("got %v, want %v", err, errOversized)
	}
}

func TestGeospatialIndexBoundsPositions(t *testing.T) {
	h, _ := indexedGroups(t)
	line := `{"type":"LineString","coordinates":[[0,0]` + strings.Repeat(`,[1,2],[2,1]`, 500_000) + `]}`
	h.writeBody(0, api.OpPut, "stored", `{"loc":`+line+`}`)
	spec := api.IndexSpec{Name: "loc", Kind: index.Sphere, Version: index.Version2, Fields: []api.IndexField{{Path: "loc"}}}
	h.do(Command{SetIndexes: &SetIndexes{Collection: 1, At: 2, Indexes: []IndexDefinition{{ID: 2, Spec: spec}}}})
	if _, r := h.writeBody(0, api.OpPut, "new", `{"loc":`+line+`}`); r.Error == nil {
		t.Error("the write is accepted")
	}
	h.buildChecked()
	if failed := h.IndexSet(1).Failed; len(failed) != 1 || !strings.Contains(failed[0].Reason, "1000001 positions") {
		t.Errorf("the failed indexes are %+v", failed)
	}
}
