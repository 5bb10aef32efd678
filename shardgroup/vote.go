package shardgroup

import (
	"context"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
)

// Vote is a follower's response to a leadership confirmation, which it attaches to a read that it forwards. If the
// follower and the leader form a quorum, the leader sends no query, and the read takes one round trip instead of two.
//
// The vote must be taken after the read has begun or, for a validation, after the optimistic read has ended. A leader
// of a later term needs the vote of the follower or of this leader. Neither had given it when the follower read its
// term, so every write that was acknowledged by then is at or below this leader's commit index.
//
// The zero value is no vote.
type Vote struct {
	Voter string // its ID in the Raft configuration, which has the incarnation
	Term  uint64
}

// Vote returns this replica's vote as of now.
func (r *replica) Vote() Vote {
	if r.check() != nil {
		return Vote{}
	}
	return Vote{Voter: string(r.self), Term: r.raft.CurrentTerm()}
}

// isMajorityWith reports whether a vote is all that this leader needs for a confirmation.
func (r *replica) isMajorityWith(v Vote) bool {
	if v.Term == 0 || v.Term > r.ready.Load() && !mutant.On(mutant.VoteOfLaterTerm) {
		return false
	}
	voters, yes := 0, 0
	for _, s := range r.servers() {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if s.ID == r.self || string(s.ID) == v.Voter {
			yes++
		}
	}
	return 2*yes > voters || mutant.On(mutant.VoteOfMinority)
}

// confirmWith decides a confirmation by a vote. If that is not enough, it joins the next one.
func (r *replica) confirmWith(v Vote, batch *ConfirmationBatch) *confirmation {
	if !r.isMajorityWith(v) {
		return r.joinConfirmation(batch)
	}
	c := &confirmation{done: make(chan struct{})}
	if r.begin(c) {
		r.decide(c, nil)
	}
	return c
}

// BeginVotedSnapshot is BeginSnapshot of the newest versions, for a read that has brought a vote.
func (g *Group) BeginVotedSnapshot(v Vote, f fsm.Footprint) func(context.Context) (fsm.Snapshot, error) {
	if !g.IsLeader() {
		return g.BeginSnapshot(0, f)
	}
	p := &pendingRead{g: g, of: f, confirmation: g.confirmWith(v, nil)}
	return p.snapshot
}

// AddVote gives the batch a vote for a group's confirmation.
func (b *ConfirmationBatch) AddVote(group placement.GroupID, v Vote) {
	if b.votes == nil {
		b.votes = map[placement.GroupID]Vote{}
	}
	b.votes[group] = v
}

func (b *ConfirmationBatch) voteFor(group placement.GroupID) Vote {
	if b == nil {
		return Vote{}
	}
	return b.votes[group]
}
