package fsm

import (
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

func (h *historian) writeBody(p placement.PartitionID, op api.WriteOp, id, json string) (*Write, api.WriteResult) {
	h.now++
	w := &Write{Partition: p, Epoch: 1, Collection: 1, Item: api.WriteItem{Op: op, ID: id, RequestID: request(h.now, h.now), ReturnDoc: true}}
	if json != "" {
		w.Item.Body = body(h.t, json)
	}
	return w, h.do(Command{Time: hlc.Timestamp(h.now), Write: w})[0].Wire
}

func (h *historian) erase(items ...Erasure) (entries int) {
	h.t.Helper()
	for entries = 1; entries < 100; entries++ {
		switch r := h.do(Command{Erase: &Erase{Epoch: 1, Items: items}})[0]; {
		case r.Wire.Error == nil:
			return entries
		case r.Wire.Error.Code != api.CodeUnavailable:
			h.t.Fatal(r.Wire.Error, r.Detail)
		}
	}
	h.t.Fatal("the erasure does not end")
	return 0
}

func (h *historian) stored(p placement.PartitionID) (all []Stored) {
	h.t.Helper()
	for q := (StoredQuery{Partition: p, Epoch: 1, Collections: []placement.CollectionID{1}, Results: true}); ; {
		page, err := h.Stored(&q)
		if err != nil {
			h.t.Fatal(err)
		}
		if all, q.From = append(all, page.Items...), page.Next; q.From == nil {
			return all
		}
	}
}

func (h *historian) hasText(text string) bool {
	return strings.Contains(h.rows(), hex.EncodeToString([]byte(text)))
}

// Random histories lose exactly the named versions. No row keeps their text, the indexes are right at every
// timestamp, and a reader of changes that misses a version is told by the next one or by an error.
func TestErase(t *testing.T) {
	for seed := range uint64(12) {
		rng := rand.New(rand.NewPCG(seed, 1))
		h, _ := indexedGroups(t)
		h.lease(1, 1, 1, 0)
		ids := []string{"secret-id", "a", "b", "c"}
		for range 40 {
			id, owner := ids[rng.IntN(len(ids))], []string{"secret", "bob", "eve"}[rng.IntN(3)]
			switch rng.IntN(8) {
			case 0:
				h.writeBody(0, api.OpDelete, id, "")
			case 1:
				h.requireConsistent("before") // a checkpoint
			case 2, 3: // its result is stored, in a row of its own if it is long
				h.writeBody(0, api.OpUpsert, id, fmt.Sprintf(`{"$set":{"n":[%q,"all"],"pad":"%s"}}`, owner, strings.Repeat("x", rng.IntN(2)*600)))
			default:
				h.writeBody(0, api.OpPut, id, fmt.Sprintf(`{"n":[%q,"all"]}`, owner))
			}
		}
		h.erase() // moves the results into rows
		for _, id := range ids {
			if d, err := h.Get(ReadKey{0, 1, 1, id}, At{}, false); err == nil && strings.Contains(id+string(d.Body), "secret") {
				h.writeBody(0, api.OpDelete, id, "")
			}
		}
		var items []Erasure
		var want []Stored
		through := map[string]hlc.Timestamp{}
		for _, v := range h.stored(0) {
			if through[v.ID] == 0 && strings.Contains(v.ID+string(v.Body), "secret") {
				through[v.ID] = v.Time
				items = append(items, Erasure{Collection: v.Collection, ID: v.ID, Through: v.Time})
				if v.ID == "secret-id" {
					items[len(items)-1].Newest = EraseTombstone
				}
			}
			if through[v.ID] == 0 {
				want = append(want, v)
			}
		}
		if !h.hasText("secret") {
			t.Fatalf("seed %d: nothing to erase", seed)
		}
		h.erase(append(items, items...)...)
		h.erase(items...)
		if got := h.stored(0); h.hasText("secret") || !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d: text left: %v\n got %v\nwant %v", seed, h.hasText("secret"), got, want)
		}
		h.requireConsistent(fmt.Sprint("seed ", seed))
		x := h.view.Load().indexes.Get(1).list[0]
		for at := hlc.Timestamp(1001); at <= h.Clock(); at++ {
			if a, b := h.keysByDocuments(1, x, at), h.keysByIndex(1, x, at); !slices.Equal(a, b) {
				t.Fatalf("seed %d, at %d: the documents have %q, the index %q", seed, at, a, b)
			}
			page, err := h.Changes(&ChangesQuery{Collection: 1, From: AfterChanges(at), To: h.Clock(), Before: true})
			if missed := at < through["secret-id"]; missed != (codeOf(err) == api.CodeHistoryExpired) || !missed && err != nil {
				t.Fatalf("seed %d: changes after %d: %v", seed, at, err)
			}
			for id, last := range through {
				if err != nil || !slices.Contains(ids[1:], id) || at >= last {
					continue
				}
				i := slices.IndexFunc(page.Changes, func(c Change) bool { return c.ID == id })
				if c := page.Changes[i]; c.Time <= last || c.Before.Version == 0 || c.Before.Body != nil {
					t.Fatalf("seed %d: the first change of %s after %d is %+v", seed, id, at, c)
				}
			}
		}
		before := h.remembers()
		h.shut()
		if h.open(); h.remembers() != before {
			t.Fatalf("seed %d: memory differs after a restart", seed)
		}
		h.end(1, 1, 0, LeaseDone)
		h.horizon(1, h.Clock())
		h.collectAll(SweepLimits{}, nil)
		if h.requireConsistent("collected"); h.hasText(fmt.Sprintf("%s%d.", erasedPrefix, testGroup)) {
			t.Fatalf("seed %d: a placeholder is never collected", seed)
		}
	}
}

func TestEraseInSteps(t *testing.T) {
	h, _ := indexedGroups(t)
	var last api.WriteResult
	for i := range 12 {
		_, last = h.writeBody(0, api.OpPut, "long", fmt.Sprintf(`{"n":%d,"pad":"%s"}`, i, strings.Repeat("x", 900<<10)))
	}
	if n := len(h.stored(0)); n != 12 {
		t.Fatalf("the pages have %d versions", n)
	}
	if n := h.erase(Erasure{Collection: 1, ID: "long", Through: hlc.Timestamp(last.Time), Newest: EraseNewest}); n != 2 || len(h.stored(0)) != 0 {
		t.Errorf("%d entries have left %d versions", n, len(h.stored(0)))
	}
	if _, again := h.writeBody(0, api.OpPut, "long", `{}`); again.Version != last.Version+1 {
		t.Errorf("the ID is created again with version %d", again.Version)
	}
	h.requireConsistent("after the steps")
}

func TestErasedResultStillStopsARetry(t *testing.T) {
	h, _ := indexedGroups(t)
	w, first := h.writeBody(0, api.OpUpsert, "a", `{"$inc":{"n":1}}`)
	h.erase()
	h.erase(Erasure{ID: h.stored(0)[1].ID})
	if retry := h.do(Command{Write: w})[0].Wire; !retry.Duplicate || retry.Version != first.Version || retry.Doc != nil {
		t.Errorf("the retry gets %+v", retry)
	}
}

func TestEraseIsRejected(t *testing.T) {
	h, to := indexedGroups(t)
	h.writeBody(1, api.OpPut, "a", `{"n":1}`)
	h.writeBody(1, api.OpPut, "a", `{"n":2}`)
	item := Erasure{Partition: 1, Collection: 1, ID: "a", Through: hlc.Max}
	erase := Command{Erase: &Erase{Epoch: 1, Items: []Erasure{item}}}
	for name, r := range map[string]Result{
		"below level 4":       newHistorian(t).do(erase)[0],
		"with other commands": h.do(erase, Command{Ceiling: &Ceiling{}})[0],
		"of another group":    to.do(erase)[0],
	} {
		if r.Wire.Error == nil || len(h.stored(1)) != 2 {
			t.Errorf("%s: %+v", name, r)
		}
	}
	// The target would keep the index entries of versions that it has received.
	x := beginTransfer(h, to, 1)
	x.sendRows()
	h.erase(item)
	if _, err := x.out.Next(1 << 20); !errors.Is(err, errBroken) {
		t.Errorf("the move goes on: %v", err)
	}
}

// FuzzEraseEntry checks that whatever decodes survives a round trip.
func FuzzEraseEntry(f *testing.F) {
	commands := []Command{
		{Erase: &Erase{Epoch: 2, Items: []Erasure{{Partition: 3, Collection: 4, ID: "a", Through: 5, Newest: EraseNewest}}}},
		{Drop: &Drop{Collection: 6, IgnoreLeases: true}},
	}
	data, err := AppendEntry(nil, commands)
	if got := hex.EncodeToString(data); err != nil || got != "0102"+"2e0000000000000000"+"0201"+"03040161000000000000000502"+"2f000000000000000006" {
		f.Fatalf("the encoding is %s, %v", got, err)
	}
	f.Add(data)
	f.Fuzz(func(t *testing.T, data []byte) {
		decoded, err := DecodeEntry(data)
		if err != nil || decoded[0].Erase == nil {
			return
		}
		again, _ := AppendEntry(nil, decoded[:1])
		if back, err := DecodeEntry(again); err != nil || !reflect.DeepEqual(back, decoded[:1]) {
			t.Fatalf("%+v came back as %+v, %v", decoded[0].Erase, back, err)
		}
	})
}

func TestUnheldDropKeepsNothing(t *testing.T) {
	for _, unheld := range []bool{false, true} {
		h, _ := indexedGroups(t)
		h.lease(1, 0, 1, 0)
		h.writeBody(0, api.OpPut, "a", `{"n":1}`)
		h.do(Command{Drop: &Drop{Collection: 1, IgnoreLeases: unheld}})
		page, err := h.Stored(&StoredQuery{Epoch: 1, Purged: true})
		if kept := slices.Collect(maps.Keys(h.view.Load().retained)); err != nil || (len(page.Items) == 0) != unheld || len(kept) != len(page.Items) {
			t.Errorf("unheld %v: %+v, %v", unheld, page, err)
		}
	}
}
