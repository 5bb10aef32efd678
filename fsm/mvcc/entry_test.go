package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

func FuzzDecodeEntry(f *testing.F) {
	for _, gone := range []bool{false, true} {
		key := []byte{0x28, 'x', 0, 1}
		f.Add(AppendTime(AppendEntry(nil, 7, 3, key, 2, "a\x00b"), 5)[groupBytes:], AppendEntryValue(nil, key, gone, nil))
		f.Add(AppendTime(AppendEntry(nil, 7, 3, key, 2, "a"), 5)[groupBytes:], AppendEntryValue(nil, key, gone, []byte{0x80}))
	}
	f.Fuzz(func(t *testing.T, key, value []byte) {
		e, err := DecodeEntry(key, value)
		if err != nil {
			return
		}
		again := AppendTime(AppendEntry(nil, 7, e.Index, e.Key, e.Partition, e.ID()), e.Time)[groupBytes:]
		if !bytes.Equal(again, key) || !bytes.Equal(AppendEntryValue(nil, e.Key, e.Deleted, e.Stored), value) {
			t.Fatalf("%x %x decodes to %+v, which is %x", key, value, e, again)
		}
	})
}

// TestEntriesAtATime walks over entries whose versions come and go.
func TestEntriesAtATime(t *testing.T) {
	e, err := OpenEngine(t.TempDir(), EngineOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	}()
	b := e.NewBatch(0)
	// Each document has its key at all even times from 2 on, and not at odd ones.
	ids := []string{"a", "a\x00", "b"}
	for _, key := range []string{"k1", "k2", "k3"} {
		for p, id := range ids {
			for at := range uint64(20) {
				if at >= 2 {
					entry := AppendEntry(nil, 7, 3, []byte(key), placement.PartitionID(p), id)
					if err := b.Set(AppendTime(entry, hlc.Timestamp(at)), AppendEntryValue(nil, []byte(key), at%2 == 1, []byte{byte(at)})); err != nil {
						t.Fatal(err)
					}
				}
			}
		}
	}
	if err := b.Commit(0); err != nil {
		t.Fatal(err)
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	r, err := e.NewReader(7, false)
	if err != nil {
		t.Fatal(err)
	}
	for at := range uint64(22) {
		for _, reverse := range []bool{false, true} {
			n := 0
			w := IndexScan{
				Group: 7, Index: 3, From: []byte("k2"), To: []byte("k4"), Reverse: reverse, At: hlc.Timestamp(at),
			}
			err := r.Entries(&w, func(e Entry) (bool, error) {
				if n++; e.Deleted || e.ID() != ids[e.Partition] || at > 0 && !bytes.Equal(e.Stored, []byte{byte(at)}) {
					t.Errorf("at %d: %+v", at, e)
				}
				return true, nil
			})
			want := 0
			if at >= 2 && at%2 == 0 && at < 20 {
				want = 6
			}
			if err != nil || n != want && at != 0 {
				t.Errorf("at %d, reverse %v: %d entries, %v; want %d", at, reverse, n, err, want)
			}
		}
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
}

// A backward walk finds the entries of a forward one, however many versions each has, and seeks only for long histories.
func TestEntriesBackward(t *testing.T) {
	e, random := testEngine(t, false), rand.New(rand.NewPCG(1, 2))
	b := e.NewBatch(0)
	for n := range 600 {
		key, versions := fmt.Appendf(nil, "%03d", n/2), 1+random.IntN(fewVersions)
		if n < 300 {
			versions = 1 + random.IntN(3*fewVersions)
		}
		for _, at := range random.Perm(12)[:versions] {
			entry := AppendTime(AppendEntry(nil, 7, 3, key, 1, fmt.Sprint(n)), hlc.Timestamp(at+1))
			if err := b.Set(entry, AppendEntryValue(nil, key, random.IntN(3) == 0, []byte{byte(at)})); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := errors.Join(b.Commit(0), b.Close()); err != nil {
		t.Fatal(err)
	}
	r, err := e.NewReader(7, false)
	if err != nil {
		t.Fatal(err)
	}
	walk := func(w IndexScan) (found []string, seeks int) {
		c, err := r.Cursor(&w)
		if err != nil {
			t.Fatal(err)
		}
		more, err := c.Next()
		for ; more; more, err = c.Next() {
			found = append(found, fmt.Sprint(c.Entry.Key, c.Entry.ID(), c.Entry.Time, c.Entry.Stored))
		}
		stats := iteratorOf(c.it).Stats()
		if err := errors.Join(err, c.Close()); err != nil {
			t.Fatal(err)
		}
		return found, stats.ForwardSeekCount[0] + stats.ReverseSeekCount[0]
	}
	for at := range hlc.Timestamp(13) {
		for _, from := range []string{"0", "150"} {
			w := IndexScan{Group: 7, Index: 3, From: []byte(from), To: []byte("290"), At: at}
			want, _ := walk(w)
			w.Reverse = true
			got, seeks := walk(w)
			if slices.Reverse(got); len(got) == 0 || !slices.Equal(got, want) || from == "150" && seeks != 1 {
				t.Errorf("at %d from %s: %d entries with %d seeks, forward %d", at, from, len(got), seeks, len(want))
			}
		}
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
}
