package exec

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn/hlc"
)

// A query reads one consistent snapshot at every level. The level says which:
//
//	strict    one that has all that was acknowledged before the query began. Leaders
//	          agree on it, and may hold writers back for a moment (cut.go).
//	snapshot  the present by this node's clock, and no earlier than the client's last
//	          write. Leaders serve it, and hold nobody back.
//	stale     one that the replicas on this node have whole, if it is recent enough.
//	          Else it is as snapshot.

// takeLevel reads the level of the request.
func (f *finding) takeLevel() *api.Error {
	q, subj := f.want, router.Subject{Collection: f.want.Collection}
	f.level, f.bound, f.seen = q.Level, time.Duration(min(q.MaxStale, maxStale))*time.Microsecond, hlc.Timestamp(q.Seen)
	switch {
	case q.Level > api.LevelStale:
		return api.Refuse(api.CodeUnsupported, "%s: this server does not know the read level %d (upgrade it)", subj, q.Level)
	case q.Level != api.LevelStrict && q.AtTime != 0:
		return api.Refuse(api.CodeBadRequest, "%s: a query at a time has no read level (leave one of them out)", subj)
	case q.Level == api.LevelStale && q.MaxStale == 0:
		return api.Refuse(api.CodeBadRequest, "%s: a stale query says how old its answer may be, at least one microsecond", subj)
	}
	return nil
}

// maxStale is the most that a query may lie behind, in microseconds: an hour.
const maxStale = 3600 * 1e6

// weakMoment is the timestamp of a query that need not be strict. A node that has just
// started does not know yet what is recent, so it has the leaders say it.
func (s *scanning) weakMoment(ctx context.Context) (hlc.Timestamp, *api.Error) {
	if settled := s.r.Opts.Settled; settled != nil {
		select {
		case <-settled:
		default:
			return s.r.commits.ReadTimestamp(ctx, s.view, s.groupIDs(), s.coll.ID, router.Subject{Collection: s.req.Collection})
		}
	}
	now := s.r.Opts.Clock.Now()
	if s.level == api.LevelStale {
		if at, ok := s.r.resolved(ctx, s.view, s.groupIDs(), now, s.bound); ok {
			return at, nil
		}
	}
	if s.seen <= now {
		return now, nil
	}
	return s.seen, s.r.CheckTime(ctx, s.view, uint64(s.seen), router.Subject{Collection: s.req.Collection})
}

// resolved is a timestamp up to which this node's replicas of some groups are whole.
// Groups without a replica here do not count: their leaders serve any timestamp. False:
// it is older than the bound, or there is no replica here.
func (r *Executor) resolved(ctx context.Context, v *placement.View, groups []placement.GroupID, now hlc.Timestamp, bound time.Duration) (hlc.Timestamp, bool) {
	times := make([]hlc.Timestamp, len(groups))
	r.Parallel(len(groups), func(i int) {
		g, ok := r.Opts.Groups.Group(groups[i])
		if !ok {
			times[i] = now
			return
		}
		// The leader is asked before the bound has passed. So the answer is mostly
		// applied here when it is needed, and queries go on without a leader for a while.
		if times[i] = g.Resolved(); times[i].Add(bound/2) < now {
			if said, err := r.askResolved(ctx, v, groups[i]); err == nil {
				g.NoteResolved(said)
				times[i] = g.Resolved()
			}
		}
	})
	at := now
	for _, t := range times {
		at = min(at, t)
	}
	return at, at != now && at.Add(bound) >= now
}

// resolvedWait bounds the wait for a leader's answer: a strict read need not wait longer
// than for a leader, and a stale one not at all.
const resolvedWait = time.Second

// askResolved asks a group's leader, once.
func (r *Executor) askResolved(ctx context.Context, v *placement.View, id placement.GroupID) (said shardgroup.Resolved, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.Opts.RoundTrip.Extend(resolvedWait, 3))
	defer cancel()
	group, node := r.Locate(v, id, 0)
	switch {
	case group != nil:
		return group.ResolvedNow(ctx)
	case node == "":
		return said, router.NotLeaderHere(id, "", router.Subject{})
	}
	body, err := r.Call(ctx, node, api.KindGroupResolved, binary.AppendUvarint([]byte{router.PeerVersion}, uint64(id)), 0)
	if err != nil {
		r.NoteLeaderError(id, err)
		return said, err
	}
	d := router.ReadPeer(body)
	said = shardgroup.Resolved{Time: d.Time(), Index: d.Uvarint()}
	if err := d.End(); err != nil {
		return shardgroup.Resolved{}, api.Refuse(api.CodeInternal, "node %s: the answer about what is resolved is damaged: %v", node, err)
	}
	return said, nil
}

// serveResolved serves KindGroupResolved.
func (r *Executor) serveResolved(ctx context.Context, body []byte) ([]byte, error) {
	d := router.ReadPeer(body)
	id := placement.GroupID(d.Uvarint32())
	return r.AtLeader(id, router.Malformed(d.End(), "question about what is resolved"), func(g router.Group) ([]byte, error) {
		said, err := g.ResolvedNow(ctx)
		b := binary.BigEndian.AppendUint64([]byte{router.PeerVersion}, uint64(said.Time))
		return binary.AppendUvarint(b, said.Index), err
	})
}

// lookHere looks at the replica on this node, if that has everything of then. nil: it
// has not, or there is none.
func (f *finding) lookHere(ctx context.Context, q *groupFind) (*groupFound, error) {
	if f.level != api.LevelStale {
		return nil, nil
	}
	g, ok := f.r.Opts.Groups.Group(q.Group)
	if !ok {
		return nil, nil
	}
	return findIn(ctx, q, func(of fsm.Footprint) (fsm.Snapshot, error) {
		if s, ok := g.SnapshotHere(q.at, of); ok {
			return s, nil
		}
		return nil, nil
	})
}
