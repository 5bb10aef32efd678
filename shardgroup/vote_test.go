package shardgroup

import (
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

func readWith(t *testing.T, l *Group, v Vote) error {
	s, err := l.BeginVotedSnapshot(v, fsm.Footprint{})(ctxFor(t, 500*time.Millisecond))
	if err == nil {
		s.Close()
	}
	return err
}

// With a follower's vote, the leader of three reads and validates without a message. No other vote lets a deposed
// leader read.
func TestVoteConfirms(t *testing.T) {
	c := seeded(t, 3, 1, sleepyLeader)
	l := c.leadBy(1, "n1")
	c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"v": 1})))
	c.equal(1)
	vote := c.group("n2", 1).Vote()
	c.isolate("n1", true)
	if err := readWith(t, l, vote); err != nil {
		t.Fatalf("a read with a vote: %v", err)
	}
	var batch ConfirmationBatch
	batch.AddVote(placement.GroupID(1), vote)
	wait := l.BeginReadSetValidation(&fsm.ReadSet{Since: l.Machine().Applied()}, &batch)
	batch.Send()
	if unchanged, err := wait(ctxFor(t, time.Second)); !unchanged || err != nil {
		t.Fatalf("a validation with a vote: %v, %v", unchanged, err)
	}

	c.wait("v2 to be acknowledged", func() bool {
		r, err := c.leader(1, "n1").Propose(ctxFor(t, time.Second), write(api.OpPut, "a", raw(t, map[string]any{"v": 2})))
		return err == nil && r.Wire.Error == nil
	})
	if unchanged, _ := l.BeginValidation()(ctxFor(t, 500*time.Millisecond), &fsm.ReadSet{Since: l.Machine().Applied()}); unchanged {
		t.Error("a deposed leader has validated a read")
	}
	for name, v := range map[string]Vote{
		"a later term":        c.group("n2", 1).Vote(),
		"its own":             l.Vote(),
		"another incarnation": {Voter: vote.Voter + "x", Term: vote.Term},
	} {
		if readWith(t, l, v) == nil {
			t.Errorf("a deposed leader has read with the vote of %s", name)
		}
	}
	c.isolate("n1", false)
}
