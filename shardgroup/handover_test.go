package shardgroup

import (
	"errors"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

// A read may begin before the group owns a partition, and end afterward. The partition has brought a prepared
// transaction, which the read's earlier check missed.
func TestReadsBesideHandOver(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	g := c.leader(1)
	c.must(1, fsm.Command{Raise: &fsm.Raise{To: placement.Level2}})
	resolve := prepared(t, g, "a")
	at, key := resolve.Resolve.At, fsm.ReadKey{Epoch: 1, Collection: 1, ID: "a"}
	step := func(m fsm.Move) {
		m.Number = 1
		if r := c.must(1, fsm.Command{Move: &m}); r.Wire.Error != nil {
			t.Fatal(r.Wire.Error, r.Detail)
		}
	}
	step(fsm.Move{Fence: &fsm.MoveFence{To: 2}})
	ctx := ctxFor(t, 30*time.Second)
	ones := []placement.CollectionID{1}
	if _, _, err := g.Fence(ctx, ones, ones); !errors.Is(err, ErrFenceRejected) {
		t.Errorf("a fence is whole without a partition that may come back: %v", err)
	}
	short := g.Machine().TryRead([]fsm.ReadKey{key})
	defer short.Close()
	applied, foot := g.Machine().Applied(), fsm.Footprint{Documents: []fsm.ReadKey{key}, Ranges: []fsm.Range{{Collection: 1}}}
	if err := g.resolveIntents(ctx, &foot, 0); err != nil {
		t.Fatal(err)
	}
	whole, err := g.ReadWhole(func() error { step(fsm.Move{Unfence: &fsm.MoveUnfence{}}); return nil })
	if whole || err != nil {
		t.Errorf("what was read while a partition came is whole: %v", err)
	}

	refused := func(how string, err error) {
		t.Helper()
		var no *fsm.Error
		if !errors.As(err, &no) || no.Code != api.CodeStaleEpoch {
			t.Errorf("%s: a read misses a transaction that came with the partition: %v", how, err)
		}
	}
	long := g.Machine().ReadResolved(applied, 0, foot)
	defer long.Close()
	for how, s := range map[string]fsm.Snapshot{"short": short, "long": long} {
		if err := s.Visit(0, func(_ int, _ api.Document, err error) { refused(how, err) }); err != nil {
			t.Error(err)
		}
	}
	refused("range", long.Iterate(0, "", false, func(api.Document) bool { return true }))
	_, _, err = long.Count(0)
	refused("count", err)

	// A read that begins now sees it.
	if _, _, err := g.Fence(ctx, ones, ones); err != nil {
		t.Error(err)
	}
	if _, err := g.Propose(ctx, fsm.Command{Txn: resolve}); err != nil {
		t.Fatal(err)
	}
	s, err := g.Snapshot(ctx, 0, foot)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if d, err := s.Get(key, 0); err != nil || d.UpdatedAt != uint64(at) {
		t.Errorf("read %+v, %v; it was written at %d", d, err, at)
	}
}
