package shardgroup

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"
)

// A vote store with an earlier term than the log is rejected. The first start after an upgrade from the first release
// repairs it, unless it is missing.
func TestVotesKnowTheTermOfTheLog(t *testing.T) {
	for _, tc := range []struct {
		life, known, term uint64
		refused           bool
	}{
		{2, 4, 4, false}, {2, 5, 4, false}, {2, 3, 4, true}, {2, 0, 4, true},
		{1, 4, 4, false}, {1, 3, 4, false}, {1, 0, 4, true},
	} {
		votes := raft.NewInmemStore()
		if tc.known > 0 {
			if err := votes.SetUint64([]byte("CurrentTerm"), tc.known); err != nil {
				t.Fatal(err)
			}
		}
		h := &Host{cfg: Config{StartCount: tc.life}}
		if err := h.checkTerm("raft.db", votes, "g1", 9, tc.term); errors.Is(err, ErrBadStore) != tc.refused {
			t.Errorf("start %d, term %d is known, the log has %d: %v", tc.life, tc.known, tc.term, err)
		}
		if now, _ := votes.GetUint64([]byte("CurrentTerm")); !tc.refused && now < tc.term {
			t.Errorf("start %d, term %d was known, the log has %d: the next start finds %d", tc.life, tc.known, tc.term, now)
		}
	}
}
