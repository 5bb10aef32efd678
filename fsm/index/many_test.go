package index

import (
	"fmt"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/testutil"
)

// TestLongArray: an array may have nearly twice as many values as a document has keys, and any number of elements
// behind them. Every replica waits for the keys.
func TestLongArray(t *testing.T) {
	x, err := New(spec("a"))
	if err != nil {
		t.Fatal(err)
	}
	const elements = 200_000
	var baseline time.Duration // of the first case, in which few values are sorted
	for _, tc := range []struct{ values, alike int }{{MaxKeys, 0}, {MaxKeys + 1, 0}, {2*MaxKeys - 1, 0}, {2*MaxKeys - 1, elements - 1}, {2 * MaxKeys, 2*MaxKeys + 1}, {2 * MaxKeys, 2 * MaxKeys}} {
		body := doc.AppendArrayHead(doc.AppendText(doc.AppendMapHead(nil, 1), []byte("a")), elements)
		for i := range elements {
			if i == tc.alike && i > 0 { // its key does not tell how it is written
				body = doc.AppendFloat(body, 1)
			} else {
				body = doc.AppendInt(body, int64(i%tc.values))
			}
		}
		var k Keys
		if baseline == 0 {
			baseline = testutil.CPUTime(func() { x.KeysOf(new(Keys), "x", body) })
		}
		testutil.CostsAtMost(t, 20, baseline, fmt.Sprint(tc.values, " values"), func() { x.KeysOf(&k, "x", body) })
		keys, traits := tc.values, Multikey
		if tc.values > MaxKeys {
			keys, traits = 1, Multikey|Overflow
		}
		// Traits are replicated. They are those of the elements up to the one behind the 2000th value.
		if tc.alike > 0 && (tc.values < 2*MaxKeys || tc.alike <= 2*MaxKeys) {
			traits |= Lossy
		}
		if len(k.List()) != keys || k.Traits != traits {
			t.Errorf("%d values: %d keys and traits %x, want %d and %x", tc.values, len(k.List()), k.Traits, keys, traits)
		}
	}
}
