package feed

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/router/auth"
)

// TestRedactedTokens: a redacted token is valid, names no unreadable ID, and has the same readable
// documents after it as the original.
func TestRedactedTokens(t *testing.T) {
	const seed = 1
	rng := rand.New(rand.NewPCG(seed, 0))
	letters := []string{"\x00", "a", "b", "c", "\u0080", "\ud7ff", "\ue000", "\U0010ffff"}
	word := func() (w string) {
		for range 1 + rng.IntN(3) {
			w += letters[rng.IntN(len(letters))]
		}
		return w
	}
	for range 5000 {
		prefixes := []string{word(), word()}
		if slices.Sort(prefixes); strings.HasPrefix(prefixes[1], prefixes[0]) {
			prefixes = prefixes[:1]
		}
		was := fsm.ChangePosition{Time: 5, Partition: 3, Collection: 2, ID: word() + "secret"}
		is, e := decodePosition(RedactToken(encodePosition(was), prefixes))
		if e != nil || is.Compare(&was) < 0 || strings.Contains(is.ID, "secret") != auth.BeginsWithOne(was.ID, prefixes) {
			t.Fatalf("seed %d: %q with %q becomes %q, %v", seed, was.ID, prefixes, is.ID, e)
		}
		for _, p := range prefixes {
			for _, id := range []string{p, p + word()} {
				readable := was
				if readable.ID = id; readable.Compare(&was) > 0 != (readable.Compare(&is) > 0) {
					t.Fatalf("seed %d: %q with %q becomes %q, which skips %q", seed, was.ID, prefixes, is.ID, id)
				}
			}
		}
	}
}
