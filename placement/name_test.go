package placement

import (
	"math/rand/v2"
	"testing"
)

func TestLeastEdits(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	word := func() string {
		b := make([]byte, rng.IntN(7))
		for i := range b {
			b[i] = "abcAB.1q"[rng.IntN(8)]
		}
		return string(b)
	}
	for range 5000 {
		a, b := word(), word()
		if least, edits := leastEdits(a, b), Edits(lower(a), lower(b)); least > edits {
			t.Fatalf("%q and %q: at least %d edits, but %d suffice", a, b, least, edits)
		}
	}
	if got := leastEdits("shop.orders", "shop.catalog"); got != 6 {
		t.Errorf("got %d, want 6", got)
	}
}
