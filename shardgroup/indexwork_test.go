package shardgroup

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	_ "github.com/impossibledb/idb/fsm/search" // registers the index kind
	"github.com/impossibledb/idb/placement"
)

// A word of 200 letters has 10,000 terms, and each entry has the field's name: about 6 MiB together.
func TestBulkIntoNGramsIsSplit(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	c.must(1, fsm.Command{Raise: &fsm.Raise{To: placement.LatestLevel}})
	c.must(1, nGramIndex(t))
	l := c.leader(1)
	eventually(t, "the index is built", func() bool { return l.machine.NextBuild() == nil })

	// A delete counts as much as the put before it, so five commands fit in an entry.
	bulk := []fsm.Command{write(api.OpPut, "a", nGramDocument(t, 200))}
	for range 29 {
		bulk = append(bulk, write(api.OpDelete, "a", nil))
	}
	before := l.machine.Applied()
	outcomes := l.ProposeMany(t.Context(), bulk)
	for _, o := range outcomes[:2] {
		if o.Err != nil || o.Result.Wire.Error != nil {
			t.Fatal(o.Err, o.Result.Wire.Error)
		}
	}
	if entries := l.machine.Applied() - before; entries < 6 {
		t.Errorf("the bulk write has %d log entries, want 6", entries)
	}
}

func TestLeaderChecksABuild(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	c.must(1, fsm.Command{Raise: &fsm.Raise{To: placement.LatestLevel}})
	c.must(1, write(api.OpPut, strings.Repeat("a", 500), nGramDocument(t, 1400))) // each entry has the ID
	c.must(1, nGramIndex(t))
	m := c.leader(1).machine
	eventually(t, "the build has ended", func() bool { return m.NextBuild() == nil || len(m.IndexSet(1).Failed) > 0 })
	progress, err := m.IndexProgress(1, 1)
	if err != nil || progress.Built || progress.Done != 0 {
		t.Errorf("the build has taken the document: %+v, %v", progress, err)
	}
}

// nGramField is long, so that few terms make large entries.
var nGramField = strings.Repeat("t", 500)

func nGramIndex(t *testing.T) fsm.Command {
	mapping, err := doc.FromJSON([]byte(`{"mappings":{"fields":{"` + nGramField +
		`":{"type":"autocomplete","tokenization":"nGram","maxGrams":64}}}}`))
	if err != nil {
		t.Fatal(err)
	}
	spec := api.IndexSpec{
		Name: "s", Kind: "search", Version: index.Version2, Fields: []api.IndexField{{Path: "$**"}}, Options: mapping,
	}
	indexes := []fsm.IndexDefinition{{ID: 1, Spec: spec}}
	return fsm.Command{SetIndexes: &fsm.SetIndexes{Collection: 1, At: 1, Indexes: indexes}}
}

// nGramDocument returns a document with one random word.
func nGramDocument(t *testing.T, letters int) doc.Raw {
	random, word := rand.New(rand.NewPCG(1, 2)), make([]byte, letters)
	for i := range word {
		word[i] = "acgt"[random.IntN(4)]
	}
	return raw(t, map[string]string{nGramField: string(word)})
}
