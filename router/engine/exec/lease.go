package exec

import (
	"cmp"
	"context"
	"crypto/rand"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/txn/hlc"
)

// A scan reads at one timestamp, and may outlast the collection's retention period. It then holds a history
// lease (fsm.Lease) in each group that it reads, from before the history would expire until it ends:
//
//	page … page | lease | page … renewed … page | end
//
// The cursor names the lease, so any node can continue the scan. An abandoned lease expires.

const (
	// leaseTime is the minimum duration of a history lease. A slow client gets three times its last pause, up
	// to maxLeaseTime.
	leaseTime    = time.Minute
	maxLeaseTime = time.Hour
	// leaseQuota is how many bytes of old versions a group keeps for one lease,
	// beyond what the collection's retention keeps.
	leaseQuota = 8 << 30
	// MaxReader bounds the stored name of a lease's owner, in bytes.
	MaxReader = fsm.MaxLeaseOwner
)

// leased is the state of a scan's history leases in its cursor.
type leased struct {
	reader  [16]byte      // zero: there are none
	renewed hlc.Timestamp // in all groups
	lasts   time.Duration
}

// keepHistory places or renews the scan's history leases when they are due. It runs before each page that has
// a continuation. A lease that fails now may be placed later, while the history is retained.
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

// leaseDue reports whether the scan's history may expire within the client's next two requests. Most scans end
// long before that and need no lease.
func (s *scanExecution) leaseDue() bool {
	seconds := s.coll.Options.RetentionSeconds
	seconds = cmp.Or(seconds, s.view.Settings.RetentionSeconds)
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
		// The client may never continue, and short pages must not cost a log entry.
		early = min(early, retention*3/4)
	}
	return now.Time().Sub(s.from.time.Time()) >= retention-early
}

func (s *scanExecution) leaseID() fsm.LeaseID {
	return fsm.LeaseID{Reader: s.from.leased.reader, Collection: s.coll.ID}
}

func (s *scanExecution) placeLease(ctx context.Context, id placement.GroupID) *api.Error {
	owner := s.req.Reader
	owner = cmp.Or(owner, "a scan")
	if len(owner) > MaxReader {
		owner = strings.ToValidUTF8(owner[:MaxReader], "")
	}
	return s.changeLease(ctx, id, fsm.Command{Lease: &fsm.Lease{
		ID: s.leaseID(), At: s.from.time, Seconds: uint32(s.from.leased.lasts / time.Second), Quota: leaseQuota, Owner: owner,
		Holder: auth.LeaseHolder(s.caller, s.view),
	}})
}

// endLeases releases the leases of a finished scan. If that fails, they expire.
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

// expired returns the error for a scan whose history is no longer retained.
func (s *scanExecution) expired(e *api.Error) *api.Error {
	return api.Refuse(api.CodeHistoryExpired, "%s: the scan's snapshot of %s is gone: %s (start the scan again)",
		s.req.Collection, s.from.time.Time().Format(time.RFC3339), e.Message)
}

// whyExpired adds the group's reason for ending the scan's lease to the error, if there is one.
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
		return nil, api.Refuse(api.CodeUnavailable, "%s (it learns the cluster's level; retry)", r.Detail) // a new group, see LeaseAll
	} else if e != nil {
		return nil, &api.Error{Code: e.Code, Message: r.Detail}
	}
	return nil, nil
}
