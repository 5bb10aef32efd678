package exec

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/txn/hlc"
)

// consistency is how a find gets a result that was valid at one instant.
// router/engine/commit/DESIGN.md has the protocols.
type consistency uint8

const (
	// snapshot reads at one timestamp: the request's, the cursor's, or readTimestamp.
	snapshot consistency = iota
	// validated reads any replicas, and then has the leaders confirm that nothing read has changed.
	// It writes no log entry and delays no writer.
	validated
	// validatedAtCommit reads at the leaders, and names what it read for the transaction's commit.
	validatedAtCommit
)

var (
	// errTooLarge: the find is not small, or failed. Run it at a snapshot, which reports any error.
	errTooLarge = errors.New("exec: the query is too large for an optimistic read")
	// errConflict: what was read may have changed. Read again.
	errConflict = errors.New("exec: the optimistic read failed validation")
)

// missingError says that the current catalog lacks the collection. A snapshot would only read the catalog again.
type missingError struct{ cause *api.Error }

func (e missingError) Error() string { return e.cause.Error() }

// chooseConsistency is the cheapest protocol that the request allows. Whether its plan is small
// enough for an optimistic one shows only while it runs.
func chooseConsistency(q *api.FindRequest) consistency {
	switch {
	case q.Level != api.LevelStrict || q.Tail || len(q.Cursor) > 0 || q.Skip > optimisticSkip || q.Skip > optimisticDocs && len(q.Sort) == 0:
		return snapshot
	case q.Narrow:
		return validatedAtCommit
	case q.NoCursor && q.AtTime == 0:
		return validated
	}
	return snapshot
}

// Find serves KindFind. It sends all pages but the last, which it returns.
func (r *Executor) Find(ctx context.Context, caller *auth.Principal, req *api.FindRequest, send router.Send) (*api.FindPage, *api.Error) {
	if isStaleSize(req) {
		if page := r.staleSize(ctx, caller, req); page != nil {
			return page, nil
		}
	}
	start, lookups := time.Now(), &lookupReads{r: r, at: req.AtTime}
	if len(req.Cursor) > 0 {
		lookups.at = 0
	}
	for mode := chooseConsistency(req); mode != snapshot; {
		page, err := r.findOptimistic(ctx, caller, lookups, req, mode, start) // too short to be listed as running
		if missing, ok := errors.AsType[missingError](err); ok {
			return nil, missing.cause
		}
		if err != nil {
			break
		}
		if again, e := lookups.validate(ctx); e != nil {
			return nil, e
		} else if !again {
			return r.sendFound(req, page, send)
		}
	}
	if set := readSetOf(ctx); set != nil {
		set.Fail()
		return &api.FindPage{}, nil
	}
	ctx, cancel := beforeDeadline(ctx, time.Time{})
	defer cancel()
	run := r.begin(caller, req, cancel)
	defer run.End()
	charged, shrink := r.chargePage(gatherBytes + int64(min(cmp.Or(req.MaxBytes, findBytes), findBytes)))
	defer r.Memory.Pages.Release(charged)
	var page *api.FindPage
	var e, failed *api.Error
	for again := true; again; { // an error may quote a document too
		page, e = r.findAtSnapshot(ctx, caller, lookups, run, req, start, shrink)
		again, failed = lookups.validate(ctx)
	}
	if e = cmp.Or(failed, e); e == nil && !run.Ended() {
		page, e = r.sendFound(req, page, send)
	}
	if run.Ended() { // even with a complete page, whose cursor another node would continue
		return nil, Canceled(run)
	}
	return page, e
}

// beforeDeadline ends shortly before the request's deadline, so that the client still learns what
// was waited for, and at limit unless that is zero.
func beforeDeadline(ctx context.Context, limit time.Time) (context.Context, context.CancelFunc) {
	if end, ok := ctx.Deadline(); ok {
		end = end.Add(-min(time.Until(end)/10, 250*time.Millisecond))
		if limit.IsZero() || end.Before(limit) {
			limit = end
		}
	}
	if limit.IsZero() {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, limit)
}

// readRound runs one round of a pass with the find's protocol. A small query needs one round per pass.
func (f *findExecution) readRound(ctx context.Context, round int, q *scan.Request, all *scan.Accumulator, open []*shardCursor) error {
	switch {
	case f.optimistic == nil:
		return f.readSnapshot(ctx, q, all, open)
	case round > 0:
		return errTooLarge
	}
	q.MaxExamined, q.MaxBytes = optimisticDocs, optimisticBytes
	return f.readOptimistic(ctx, q, open)
}

// maxStale is the largest staleness bound, in microseconds: an hour.
const maxStale = 3600 * 1e6

// readTimestamp chooses the snapshot for a read level:
//
//	strict    has everything acknowledged before the read began. Leaders agree on it.
//	snapshot  the present by this node's clock, and not before the client's last write.
//	stale     one that this node's replicas can serve, if that is recent enough; otherwise as snapshot.
//
// A node that has just started does not know what is recent, and reads strictly.
func (s *scanExecution) readTimestamp(ctx context.Context) (hlc.Timestamp, *api.Error) {
	subj := router.Subject{Collection: s.req.Collection}
	if s.level == api.LevelStrict || !s.r.KnowsTime() {
		return s.r.commits.ReadTimestamp(ctx, s.view, s.groupIDs(), s.coll.ID, subj)
	}
	now := s.r.Opts.Clock.Now()
	if s.level == api.LevelStale {
		if at, ok := s.r.resolved(ctx, s.view, s.groupIDs(), now, s.bound); ok && uint64(at) >= max(s.coll.NamedAt, s.notBefore) {
			return at, nil
		}
	}
	if s.seen <= now {
		return now, nil
	}
	if s.seen == hlc.Timestamp(s.notBefore) { // the application has chosen it
		return s.seen, s.r.CheckTime(ctx, s.view, s.notBefore, subj)
	}
	return s.seen, s.r.rejectFuture(ctx, s.view, uint64(s.seen), subj)
}
