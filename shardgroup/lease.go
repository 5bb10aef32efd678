package shardgroup

import (
	"context"
	"encoding/hex"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
)

const (
	// leaseTick is how often a leader checks the group's history leases.
	leaseTick = time.Second
	// endedLease is how long an ended lease stays listed, so that its reader can learn why it ended.
	endedLease = 10 * time.Minute
	// fullLease is how long a disk must be full before history leases end. Other programs can fill a disk briefly,
	// and the next backup needs its lease to continue from the previous one.
	fullLease = 10 * time.Second
)

// leaseWatch tracks how long this leader has seen no renewal of each history lease. Expiry is measured in elapsed
// time, not by wall clocks. A new leader starts over, so a lease may last longer than its duration, but never
// shorter.
type leaseWatch struct {
	next time.Time
	full time.Time // when the disk became full; zero: it is not full
	seen map[fsm.LeaseID]seenLease
}

type seenLease struct {
	renewals uint64
	ended    fsm.LeaseEnd
	since    time.Time
}

// due returns the commands that end expired history leases. If the disk stays full it ends all leases, so that the
// versions they retain can be collected.
func (w *leaseWatch) due(leases []fsm.LeaseUsage, full bool, now time.Time) (ends []fsm.EndLease) {
	if !full {
		w.full = time.Time{}
	} else if w.full.IsZero() {
		w.full = now
	}
	seen := make(map[fsm.LeaseID]seenLease, len(leases))
	for _, l := range leases {
		s := seenLease{renewals: l.Renewals, ended: l.Ended, since: now}
		if old, ok := w.seen[l.ID]; ok && old.renewals == s.renewals && old.ended == s.ended {
			s = old
		}
		seen[l.ID] = s
		end := fsm.EndLease{ID: l.ID, Renewals: l.Renewals}
		switch age := now.Sub(s.since); {
		case l.Ended != fsm.LeaseLive && age >= endedLease:
			end.Why = fsm.LeaseDone
		case l.Ended != fsm.LeaseLive:
			continue
		case age >= time.Duration(l.Seconds)*time.Second:
			end.Why = fsm.LeaseExpired
		case full && now.Sub(w.full) >= fullLease:
			end.Why = fsm.LeaseNoDisk
		default:
			continue
		}
		ends = append(ends, end)
	}
	w.seen = seen
	return ends
}

// endLeases ends the history leases that are due.
func (k *maintenance) endLeases(ctx context.Context, w *leaseWatch, now time.Time) {
	if now.Before(w.next) {
		return
	}
	w.next = now.Add(leaseTick)
	leases := k.g.machine.Leases()
	for _, end := range w.due(leases, k.g.host.full.Load(), now) {
		if !k.propose(ctx, fsm.Command{EndLease: &end}) {
			break
		}
		if end.Why != fsm.LeaseDone {
			l := leases[slices.IndexFunc(leases, func(l fsm.LeaseUsage) bool { return l.ID == end.ID })]
			k.g.log.Info("history lease ended", "collection", l.ID.Collection, "owner", l.Owner, "why", end.Why.String(), "kept_bytes", l.Bytes)
		}
	}
	for _, c := range k.g.machine.PurgeableCollections() {
		if !k.propose(ctx, fsm.Command{Drop: &fsm.Drop{Collection: c}}) {
			break
		}
	}
}

// listedLeases is how many history leases a status lists.
const listedLeases = 100

// leases returns the group's history leases for its status.
func (g *Group) leases() (out []api.HistoryLease) {
	for _, l := range g.machine.Leases() {
		if len(out) == listedLeases {
			break
		}
		ended := ""
		if l.Ended != fsm.LeaseLive {
			ended = l.Ended.String()
		}
		out = append(out, api.HistoryLease{
			Reader: hex.EncodeToString(l.ID.Reader[:]), Collection: uint32(l.ID.Collection), Owner: l.Owner, At: uint64(l.At),
			Placed: uint64(l.Placed), Ends: uint64(l.Renewed.Add(time.Duration(l.Seconds) * time.Second)),
			Versions: l.Versions, Bytes: l.Bytes, Ended: ended,
		})
	}
	return out
}
