package session

import (
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// TestContention: a document is locked for a while after a conflict, for longer if
// the next comes as soon as it is not, and the memory of it has a bound.
func TestContention(t *testing.T) {
	var r Contention
	now := time.Now()
	at := func(d time.Duration) bool {
		return slices.Equal(r.filter("c", []string{"a", "b"}, now.Add(d)), []string{"a"})
	}
	if at(0) {
		t.Fatal("known before any conflict")
	}
	one := []docKey{{"c", "a"}, {"d", "b"}}
	r.record(one, now)
	if !at(0) || !at(minContended) || at(minContended+1) {
		t.Error("not locked for its time")
	}
	// Again at once: twice as long, up to a bound.
	for lasts := minContended; lasts < 4*maxContended; lasts *= 2 {
		want := min(2*lasts, maxContended)
		now = now.Add(min(lasts, maxContended) + time.Millisecond)
		r.record(one, now)
		if !at(want) || at(want+time.Millisecond) {
			t.Errorf("after %s it is not locked for %s", lasts, want)
		}
		r.record(one, now) // another of the same time changes nothing
		if at(want + time.Millisecond) {
			t.Error("two conflicts at once count twice")
		}
	}
	// Long ago: as if never.
	now = now.Add(3 * maxContended)
	if at(0) || len(r.docs) != 1 {
		t.Errorf("still known: %v", r.docs)
	}
	r.record(one, now)
	if at(minContended + 1) {
		t.Error("it remembers for ever")
	}
	for i := range maxTracked {
		r.record([]docKey{{"c", string(rune(i + 1000))}}, now)
	}
	if len(r.docs) > maxTracked {
		t.Errorf("%d documents", len(r.docs))
	}
}

// TestAutoLock: what a transaction has locked is in the coordinator partition, and what it lost a
// conflict about is what it has read and written, or could not lock.
func TestAutoLock(t *testing.T) {
	tx := Begin(offline{}, Options{})
	tx.autoLock = true
	k := tx.collectionLocked("c")
	for _, id := range []string{"read", "both", "hot"} {
		k.reads.add(id, &api.Document{ID: id, Version: 1})
	}
	for _, id := range []string{"both", "blind", "hot"} {
		if err := put(tx, "c", id, nil); err != nil {
			t.Fatal(err)
		}
	}
	k.locked = []string{"vain", "hot"}
	req := tx.requestLocked()
	var writes []string
	for _, w := range req.Collections[0].Writes {
		writes = append(writes, w.ID)
	}
	if want := []string{"hot", "both", "blind"}; !slices.Equal(writes, want) {
		t.Errorf("writes %q, not %q", writes, want)
	}
	got := tx.contended()
	if want := []docKey{{"c", "both"}, {"c", "hot"}, {"c", "vain"}}; !slices.Equal(got, want) {
		t.Errorf("contended %v, not %v", got, want)
	}
}
