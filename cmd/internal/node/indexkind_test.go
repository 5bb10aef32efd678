package node

import (
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
)

// lengths is an index kind whose keys are the lengths of a field's strings.
type lengths struct{}

func init() { plan.Register("length", lengths{}) }

func (lengths) Keys(x *index.Index, k *index.Keys, body doc.Raw) {
	x.Each(0, body, func(v doc.Raw) {
		if s, ok := v.Str(); ok {
			x.AddKey(k, doc.AppendInt(nil, int64(len(s))))
		}
	})
}

func (lengths) Ranges(x *index.Index, all []query.Predicate) ([]index.Range, bool) {
	for _, a := range all {
		if a.Kind != query.PredEqual || a.Path != x.Spec().Fields[0].Path {
			continue
		}
		if s, ok := a.In[0].Str(); ok {
			r, _ := index.Compared(index.Equal, doc.AppendInt(nil, int64(len(s))))
			return []index.Range{x.AppendRange(nil, 0, r)}, true
		}
	}
	return nil, false
}

func TestRegisteredIndexKind(t *testing.T) {
	t.Parallel()
	dir, ctx := t.TempDir(), t.Context()
	d := startDev(t, dir, 1)
	c := dial(t, d).Collection("words")
	put := func(id string, word any) {
		t.Helper()
		if _, err := c.Put(ctx, id, client.D{"word": word}); err != nil {
			t.Fatal(err)
		}
	}
	put("a", "one")
	put("b", "two")
	put("c", "three")
	put("d", 3)
	for message, x := range map[string]client.Index{
		`no index kind "tree"`: {Fields: []string{"word"}, Kind: "tree"},
		`no index kind "$**"`:  {Fields: []string{"word"}, Kind: "$**"},
		"has no options":       {Fields: []string{"word"}, Kind: "length", Unique: true},
		"needs index version":  {Fields: []string{"word"}, Kind: "length", Version: 1},
	} {
		if _, err := c.CreateIndex(ctx, x); err == nil || !strings.Contains(err.Error(), message) {
			t.Errorf("%+v: %v, want %q", x, err, message)
		}
	}
	if _, err := c.CreateIndex(ctx, client.Index{Fields: []string{"word"}, Kind: "length"}); err != nil {
		t.Fatal(err)
	}
	if err := c.AwaitIndex(ctx, "word_length"); err != nil {
		t.Fatal(err)
	}
	put("e", []string{"eleven", "two", "six"})
	put("a", "seven")

	stopDev(t, d) // the definition survives a restart
	d = startDev(t, dir, 1)
	defer stopDev(t, d)
	c = dial(t, d).Collection("words")
	if all, err := c.Indexes(ctx); err != nil || len(all) != 1 || all[0].Kind != "length" {
		t.Fatalf("%+v, %v", all, err)
	}
	var ids []string
	var cost client.Cost
	for found, err := range c.Find(ctx, client.D{"word": "two"}, client.RequireIndex(), client.CostTo(&cost)) {
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, found.ID)
	}
	if !slices.Equal(ids, []string{"b", "e"}) || cost.Docs != 2 {
		t.Errorf("found %v after examining %d documents, want b and e after 2", ids, cost.Docs)
	}
}
