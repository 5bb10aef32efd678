package exec

import (
	"context"
	"crypto/rand"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// A scan reads one timestamp to its end, which may come after the collection's
// retention. Then it has a history lease in each group that it reads (fsm.Lease),
// from before its history would expire until its end:
//
//	page … page | lease | page … renewed … page | end
//
// The cursor names the lease, so any node goes on with it. A client that goes
// away leaves a lease that ends by itself.

const (
	// leaseTime is how long a history lease lasts without a renewal, at least. It
	// lasts longer for a client that takes its time: three times the pause that it
	// made last, up to maxLeaseTime.
	leaseTime    = time.Minute
	maxLeaseTime = time.Hour
	// leaseQuota is how many bytes of old versions a group keeps for one lease,
	// beyond what the collection's retention keeps.
	leaseQuota = 8 << 30
	// MaxReader is how much of the reader's name is kept.
	MaxReader = fsm.MaxLeaseOwner
)

// leased is what a cursor knows of a scan's history leases.
type leased struct {
	reader  [16]byte      // zero: there are none
	renewed hlc.Timestamp // in all groups
	lasts   time.Duration
}

// keepHistory places or renews the scan's history leases, if that is due. It is
// called before a client gets something and is to come back for more. What cannot
// be placed now may be placed later, as long as the history is there.
func (s *scanExecution) keepHistory(ctx context.Context) *api.Error {
	if !s.leaseDue() {
		return nil
	}
	l := &s.from.leased
	if l.reader == ([16]byte{}) {
		_, _ = rand.Read(l.reader[:]) // never fails
	}
	now := s.r.Opts.Clock.Now()
	l.lasts = min(max(leaseTime, 3*s.pause), maxLeaseTime)
	errs := make([]*api.Error, len(s.groups))
	s.r.Parallel(len(s.groups), func(i int) { errs[i] = s.placeLease(ctx, s.groups[i].group) })
	all := true
	for _, e := range errs {
		switch {
		case e == nil:
		case e.Code == api.CodeHistoryExpired:
			return s.expired(e)
		default:
			all = false
			s.r.Log.Debug("no history lease", "collection", s.req.Collection, "error", e.Message)
		}
	}
	if s.unleased = !all; all {
		l.renewed = now
	}
	return nil
}

// leaseDue says whether the history that the scan reads may be gone before its
// client has come back twice. Nothing is placed before that: most scans are over
// long before their history expires.
func (s *scanExecution) leaseDue() bool {
	seconds := s.coll.Options.RetentionSeconds
	if seconds == 0 {
		seconds = s.view.Settings.RetentionSeconds
	}
	if seconds == api.RetainForever || s.view.Level < placement.Level2 || s.unleased {
		return false
	}
	now := s.r.Opts.Clock.Now()
	if l := &s.from.leased; l.renewed != 0 {
		age := now.Time().Sub(l.renewed.Time())
		return age < 0 || age >= l.lasts/3
	}
	retention := time.Duration(min(seconds, 100*366*24*3600)) * time.Second
	early := 2 * max(leaseTime, 3*s.pause)
	if s.req.Reader == "" {
		// It may never come back, and short pages must not cost a log entry.
		early = min(early, retention*3/4)
	}
	return now.Time().Sub(s.from.time.Time()) >= retention-early
}

func (s *scanExecution) leaseID() fsm.LeaseID {
	return fsm.LeaseID{Reader: s.from.leased.reader, Collection: s.coll.ID}
}

func (s *scanExecution) placeLease(ctx context.Context, id placement.GroupID) *api.Error {
	owner := s.req.Reader
	if owner == "" {
		owner = "a scan"
	}
	if len(owner) > MaxReader {
		owner = strings.ToValidUTF8(owner[:MaxReader], "")
	}
	return s.changeLease(ctx, id, fsm.Command{Lease: &fsm.Lease{
		ID: s.leaseID(), At: s.from.time, Seconds: uint32(s.from.leased.lasts / time.Second), Quota: leaseQuota, Owner: owner,
	}})
}

// endLeases is for a scan that has come to its end. What fails ends by itself.
func (s *scanExecution) endLeases(ctx context.Context) {
	if s.from.leased.reader == ([16]byte{}) {
		return
	}
	s.r.Parallel(len(s.groups), func(i int) {
		_ = s.changeLease(ctx, s.groups[i].group, fsm.Command{EndLease: &fsm.EndLease{ID: s.leaseID(), Why: fsm.LeaseDone}})
	})
}

func (s *scanExecution) changeLease(ctx context.Context, id placement.GroupID, c fsm.Command) *api.Error {
	return s.r.ChangeLease(ctx, s.view, id, router.Subject{Collection: s.req.Collection}, c)
}

// expired words that the scan's history is gone, with the reason if a lease on it
// has ended.
func (s *scanExecution) expired(e *api.Error) *api.Error {
	return api.Refuse(api.CodeHistoryExpired, "%s: the scan's snapshot of %s is gone: %s (start the scan again)",
		s.req.Collection, s.from.time.Time().Format(time.RFC3339), e.Message)
}

// whyExpired asks a group, which has no history for the scan any more, why.
func (s *scanExecution) whyExpired(ctx context.Context, id placement.GroupID, e *api.Error) *api.Error {
	if s.from.leased.reader != ([16]byte{}) {
		if why := s.placeLease(ctx, id); why != nil && why.Code == api.CodeHistoryExpired {
			e = why
		}
	}
	return s.expired(e)
}

// ChangeLease has a group's leader log a history lease, or its end.
func (r *Executor) ChangeLease(ctx context.Context, v *placement.View, id placement.GroupID, s router.Subject, c fsm.Command) *api.Error {
	_, e := r.leases.Do(ctx, v, s, &leaseRequest{id, []fsm.Command{c}})
	return e
}

// leaseRequest is the request of KindGroupLease. It has one command.
type leaseRequest struct {
	group    placement.GroupID
	commands []fsm.Command
}

func (q *leaseRequest) GroupID() placement.GroupID { return q.group }

func (q *leaseRequest) Fields(c *router.Codec) {
	c.Version()
	router.Uvarint(c, &q.group)
	router.Commands(c, &q.commands, func(x fsm.Command) bool { return x.Lease != nil || x.EndLease != nil })
	if len(q.commands) != 1 {
		c.Reject("%d commands", len(q.commands))
	}
}

func serveLease(ctx context.Context, g router.Group, q *leaseRequest) (*struct{}, error) {
	r, err := g.Propose(ctx, q.commands[0])
	if err != nil {
		return nil, err
	}
	if e := r.Wire.Error; e != nil && e.Code == api.CodeUnsupported {
		return nil, api.Refuse(api.CodeUnavailable, "%s (it learns the cluster's level; retry)", r.Detail) // a new group, see leaseAll
	} else if e != nil {
		return nil, &api.Error{Code: e.Code, Message: r.Detail}
	}
	return nil, nil
}
