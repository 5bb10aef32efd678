package router

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

// TestRedactedCommitErrors: a conflict names only a document that the user may read or has written.
func TestRedactedCommitErrors(t *testing.T) {
	v := new(placement.View)
	v.State = &placement.State{Roles: []api.Role{{Name: "us", Grants: []api.Grant{{Rights: api.RightRead, On: "orders", Prefix: "US/"}}}}}
	s := Scope{view: v, user: &placement.User{User: api.User{Name: "ada", Roles: []string{"us"}}}}
	req := &api.CommitRequest{Collections: []api.TxnCollection{{Name: "orders", Searches: make([]api.TxnSearch, 1), Writes: []api.WriteItem{{ID: "DE/1"}}}}}
	for id, named := range map[string]bool{"US/1": true, "DE/1": true, "DE/10": false, "FR/1": false} {
		e := refuse(api.CodeTxnConflict, "%s: is held by transaction 1", subject{"orders", id})
		if got := redactCommit(s, req, e); got.Code != e.Code || strings.Contains(got.Message, id) != named {
			t.Errorf("%s: %v", id, got)
		}
	}
}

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
		is, e := decodePlace(redactToken(encodePlace(was), prefixes))
		if e != nil || is.Compare(&was) < 0 || strings.Contains(is.ID, "secret") != beginsWithOne(was.ID, prefixes) {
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
