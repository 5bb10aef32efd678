package mvcc

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/txn/hlc"
)

// A search for recent versions finds the same as a full scan, whatever was written, removed and rewritten in between,
// and it skips old versions.
func TestYounger(t *testing.T) {
	const docs = 4000
	rng := rand.New(rand.NewPCG(1, 2))
	e := testEngine(t, false)
	model := map[string]bool{}
	prefix := func(d int) []byte {
		if d%2 == 0 {
			return AppendEntry(nil, 1, 5, fmt.Appendf(nil, "%05d", d), 3, "x")
		}
		return AppendDocument(nil, 1, 3, 7, fmt.Sprintf("%05d", d))
	}
	now := hlc.Timestamp(100)
	write := func(b *Batch, d int) {
		key := AppendTime(prefix(d), now)
		if err := b.Set(key, make([]byte, 50)); err != nil {
			t.Fatal(err)
		}
		model[string(key)] = true
	}
	commit := func(b *Batch) {
		t.Helper()
		if err := b.Commit(0); err != nil {
			t.Fatal(err)
		}
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
	}
	first := e.NewBatch(1 << 10)
	for d := range docs {
		write(first, d)
	}
	commit(first)
	var open *Reader
	closeReader := func() {
		if open != nil {
			if err := open.Close(); err != nil {
				t.Error(err)
			}
			open = nil
		}
	}
	defer closeReader() // the engine waits for it
	reader := func() *Reader {
		r, err := e.NewReader(1, false)
		if err != nil {
			t.Fatal(err)
		}
		open = r
		return r
	}
	found, most := 0, uint64(0)
	for range 300 {
		b := e.NewBatch(1 << 10)
		if rng.IntN(2) == 0 { // else the batch only removes
			for range rng.IntN(40) {
				now++
				write(b, rng.IntN(docs))
			}
		}
		keys := slices.Sorted(maps.Keys(model))
		young := slices.DeleteFunc(slices.Clone(keys), func(k string) bool { return timeOf([]byte(k)) < now-60 })
		for range min(rng.IntN(20), len(young)) {
			k := young[rng.IntN(len(young))]
			delete(model, k)
			if err := b.Delete([]byte(k)); err != nil {
				t.Fatal(err)
			}
		}
		if at := rng.IntN(len(keys) - 20); rng.IntN(5) == 0 {
			for _, k := range keys[at : at+20] {
				delete(model, k)
			}
			if err := b.DeleteRange([]byte(keys[at]), []byte(keys[at+20])); err != nil {
				t.Fatal(err)
			}
		}
		commit(b)
		if rng.IntN(3) > 0 {
			if err := e.Flush(); err != nil {
				t.Fatal(err)
			}
		}
		keys = slices.Sorted(maps.Keys(model))
		r := reader()
		for range 10 {
			d := rng.IntN(docs)
			from, to := prefix(d), prefix(d%2+2*rng.IntN(docs/2))
			at := now - hlc.Timestamp(rng.IntN(60))
			var want []byte
			for _, k := range keys {
				if k := []byte(k); bytes.Compare(k, from) >= 0 && bytes.Compare(k, to) < 0 && timeOf(k) > at {
					want = k[:len(k)-suffixBytes]
					found++
					break
				}
			}
			before := r.Keys
			got, err := r.FirstNewer(from, to, at)
			if err != nil || !bytes.Equal(got, want) {
				t.Fatalf("%q to %q, younger than %d: found %q, %v, it is %q", from, to, at, got, err, want)
			}
			most = max(most, r.Keys-before)
		}
		closeReader()
	}
	if found < 500 {
		t.Errorf("only %d searches have found something", found)
	}

	if err := e.Flush(); err != nil {
		t.Fatal(err)
	}
	r := reader()
	if young, err := r.FirstNewer(prefix(1), prefix(docs-1), now); young != nil || err != nil ||
		r.Keys > 2*unfilteredKeys {
		t.Errorf("found %q, %v, and looked at %d keys, where nothing is young", young, err, r.Keys)
	}
	t.Logf("%d found, at most %d keys looked at", found, most)
}
