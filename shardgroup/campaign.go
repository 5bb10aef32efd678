package shardgroup

import (
	"context"
	"encoding/binary"
	"math"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/shardgroup/transport"
)

// firstElection shortens the first election after a start. Raft's followers wait one to two heartbeat timeouts before
// they campaign. That is right while a leader may exist. After a restart of the whole cluster none does, and every
// group would be unavailable for that time.
//
// The preferred member campaigns as soon as a quorum of voters runs the group. The other members wait half a timeout
// longer, in case the preferred member lags and cannot win. After four timeouts every member uses the normal
// timeouts.
//
// Raft has no call to start an election, but shortening the heartbeat timeout expires the current one at once. A
// follower that has a leader then does nothing. Any other follower requests pre-votes, which voters with a leader
// reject. So a member that restarts alone does not disrupt the group.
func (g *Group) firstElection() {
	if g.campaignAlone() || g.spec.Preferred == "" {
		return
	}
	t := g.host.cfg.Timing
	ctx, cancel := context.WithTimeout(g.host.ctx, 4*t.Heartbeat)
	var probes sync.WaitGroup
	defer probes.Wait()
	defer cancel()
	defer g.campaign()

	voters := g.voters()
	missing := len(voters)/2 + 1
	delay := time.Duration(0)
	runs := make(chan struct{}, len(voters))
	for i, s := range voters {
		if s.ID != g.self {
			probes.Go(func() {
				if g.awaitMember(ctx, s.ID) {
					runs <- struct{}{}
				}
			})
			continue
		}
		missing--
		if g.spec.Preferred != g.host.cfg.NodeID {
			delay = t.Heartbeat/2 + time.Duration(i)*t.Heartbeat/10 // staggered, to avoid split votes
		}
	}
	tick := time.NewTicker(g.pollEvery())
	defer tick.Stop()
	var stand <-chan time.Time
	for {
		select {
		case <-runs:
			if missing--; missing == 0 {
				timer := time.NewTimer(delay)
				defer timer.Stop()
				stand = timer.C
			}
		case <-stand:
			return
		case <-tick.C:
			if _, _, known := g.Leader(); known {
				return
			}
		case <-ctx.Done():
			return
		case <-g.stop:
			return
		}
	}
}

// campaign shortens raft's timeouts to their normal values, which makes a follower without a leader campaign now.
func (r *replica) campaign() {
	t := r.host.cfg.Timing.Heartbeat
	r.reload(func(rc *raft.ReloadableConfig) {
		if rc.HeartbeatTimeout > t {
			rc.HeartbeatTimeout, rc.ElectionTimeout = t, t
		}
	})
}

// Campaign makes this replica start an election now if it knows no leader. Only the first call has an effect.
func (p *Placement) Campaign() { p.campaign() }

// campaignAlone starts an election at once if this replica is the only voter, and reports whether it did.
func (r *replica) campaignAlone() bool {
	if voters := r.voters(); len(voters) != 1 || voters[0].ID != r.self {
		return false
	}
	r.campaign()
	return true
}

func (g *Group) pollEvery() time.Duration {
	return max(g.host.cfg.Timing.Heartbeat/20, time.Millisecond)
}

// awaitMember waits until another member runs the group. It returns false if ctx ends or the replica stops first.
func (g *Group) awaitMember(ctx context.Context, id raft.ServerID) bool {
	node, incarnation := transport.SplitServerID(id)
	query := binary.BigEndian.AppendUint32([]byte{confirmVersion}, 1)
	query = appendQuery(query, g.id, math.MaxUint64) // no term is higher
	tick := time.NewTicker(g.pollEvery())
	defer tick.Stop()
	for {
		one, cancel := context.WithTimeout(ctx, g.host.cfg.Timing.Heartbeat)
		response, err := g.host.cfg.Peers.CallIncarnation(one, node, incarnation, api.KindConfirm, query)
		cancel()
		if err == nil {
			if v, err := decodeVerdicts(response, 1); err == nil && v[0] == 1 {
				return true
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		case <-g.stop:
			return false
		}
	}
}
