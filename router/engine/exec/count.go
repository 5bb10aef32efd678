package exec

import (
	"context"
	"time"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/txn/hlc"
)

// Count serves KindCount. It counts what the caller's rules show.
func (r *Executor) Count(ctx context.Context, caller *auth.Principal, req *api.CountRequest) (*api.CountReply, *api.Error) {
	return r.count(ctx, caller, req, snapshot)
}

// Size is Count for a caller that needs no read timestamp. It usually writes no log entry.
func (r *Executor) Size(ctx context.Context, caller *auth.Principal, req *api.CountRequest) (*api.CountReply, *api.Error) {
	return r.count(ctx, caller, req, validated)
}

func (r *Executor) count(ctx context.Context, caller *auth.Principal, req *api.CountRequest, mode consistency) (*api.CountReply, *api.Error) {
	s := &scanExecution{r: r, caller: caller, req: &api.ScanRequest{Collection: req.Collection, Prefix: req.Prefix}, start: time.Now()}
	subj := router.Subject{Collection: req.Collection}
	if len(req.Prefix) > api.MaxIDBytes || !utf8.ValidString(req.Prefix) {
		return nil, api.Refuse(api.CodeBadID, "%s: the prefix is longer than %d bytes or not UTF-8", subj, api.MaxIDBytes)
	}
	var p router.Backoff
	for {
		if e := s.locate(ctx); e != nil {
			return nil, e
		}
		if hides(s.rules) && s.rules.Read != nil {
			return r.countVisible(ctx, caller, req)
		}
		if mode == validated && req.Prefix == "" && !s.restricted() {
			if reply, ok := s.countOptimistic(ctx); ok {
				return reply, nil
			}
		}
		reply, e := s.countAll(ctx, subj)
		if e == nil {
			if hides(s.rules) { // the bytes include hidden fields
				reply.Bytes, reply.Cost = 0, auth.RedactCost(reply.Cost)
			}
			return reply, nil
		}
		if !r.RefreshStale(ctx, e, false, &p) {
			return nil, e
		}
	}
}

// countOptimistic reads the counters of this node's replicas, and validates them. It fails if the node lacks a
// replica, or if the collection was written meanwhile.
func (s *scanExecution) countOptimistic(ctx context.Context) (_ *api.CountReply, ok bool) {
	reply := &api.CountReply{Cost: api.Cost{Groups: uint32(len(s.groups))}}
	f := &findExecution{optimistic: &optimisticRead{}}
	f.r, f.view = s.r, s.view
	for _, p := range s.groups {
		replica, ok := s.r.Opts.Groups.Group(p.group)
		if !ok {
			return nil, false
		}
		view := replica.OptimisticRead(fsm.Footprint{Ranges: []fsm.Range{s.in(p)}})
		docs, bytes, err := view.Count(0)
		f.optimistic.reads = append(f.optimistic.reads, groupRead{part: p, seen: view.ReadSet()})
		view.Close()
		if err != nil {
			return nil, false
		}
		reply.Count += docs
		reply.Bytes += bytes
	}
	ctx, cancel := beforeDeadline(ctx, s.start.Add(s.r.Opts.RoundTrip.Extend(optimisticTime, 6)))
	defer cancel()
	ok = f.validate(ctx)
	reply.Cost.WaitMicros = router.Micros(s.start)
	return reply, ok
}

const (
	// exactCuts bounds the snapshots of a count. The stored counts are not exact if a snapshot finds a committed
	// transaction that they lack. The count then takes another one, or counts the keys if that is quicker.
	exactCuts = 3
	// keyCountTime estimates the time to count one key.
	keyCountTime = time.Microsecond
)

// countAll counts at one moment. Kept counts come with a cut's fences, as of its
// timestamp if no transaction was found committed that they may not have.
func (s *scanExecution) countAll(ctx context.Context, subj router.Subject) (*api.CountReply, *api.Error) {
	reply := &api.CountReply{Cost: api.Cost{Groups: uint32(len(s.groups))}}
	var at hlc.Timestamp
	var bytes uint64
	var e *api.Error
	prefixes := s.prefixes()
	switch {
	case len(s.view.Groups) == 1 && len(prefixes) == 1: // of one group there is nobody elsewhere who could know better
	case len(prefixes) == 1 && prefixes[0] == "":
		for try := 0; at == 0 || try < exactCuts; try++ {
			began := time.Now()
			run, e := s.r.commits.Snapshot(ctx, s.view, s.groupIDs(), s.coll.ID, true)
			if e != nil {
				return nil, e
			}
			kept, counted := run.Kept[s.coll.ID]
			if !counted { // others have had so many collections counted that there was no room
				try--
				continue
			}
			if s.view.Epoch < kept.Bound {
				return nil, api.Refuse(api.CodeStaleEpoch, "%s: the collection was renamed or dropped since the request was routed (retry)", subj)
			}
			at, bytes = run.At, kept.Bytes
			if run.Exact {
				reply.Count, reply.Bytes = kept.Documents, bytes
				reply.Cost.WaitMicros, reply.Cost.ReadVersion = router.Micros(s.start), uint64(at)
				return reply, nil
			}
			if time.Duration(kept.Documents)*keyCountTime < time.Since(began) {
				break
			}
		}
	default:
		if at, e = s.readTimestamp(ctx); e != nil {
			return nil, e
		}
	}
	parts := make([]*api.CountReply, len(s.groups)*len(prefixes))
	errs := make([]*api.Error, len(parts))
	count := func(i int) {
		of := s.groups[i%len(s.groups)]
		span := scan.Span{Group: of.group, In: s.inside(of, prefixes[i/len(s.groups)]), At: at}
		parts[i], errs[i] = s.r.counts.Do(ctx, s.view, subj, &countRequest{span, time.Now()})
	}
	for n := range prefixes {
		s.r.Parallel(len(s.groups), func(i int) { count(n*len(s.groups) + i) })
	}
	for i := range parts {
		if errs[i] != nil {
			return nil, errs[i]
		}
		reply.Count += parts[i].Count
		reply.Bytes += parts[i].Bytes
		reply.Cost.Keys += parts[i].Cost.Keys
		reply.Cost.Docs += parts[i].Cost.Docs
	}
	reply.Cost.WaitMicros, reply.Cost.ReadVersion = router.Micros(s.start), uint64(at)
	switch {
	case len(prefixes) > 1 || prefixes[0] != "":
		reply.Bytes = 0
	case at != 0:
		reply.Bytes = bytes // as kept, just before
	}
	return reply, nil
}
