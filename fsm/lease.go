package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Limits on the leases of one group.
const (
	// MaxLeases is the maximum number of leases, including ended ones.
	MaxLeases = 1024
	// MaxLeaseOwner is the maximum length of Lease.Owner.
	MaxLeaseOwner = 128
	// maxLeasesForUsers is the number of live leases from which on only those without a holder can be placed.
	// The rest is for consumer groups, jobs and administrators.
	maxLeasesForUsers = 640
)

// LeaseHolder is the user against whose quota a lease counts, from Level5 on. The zero value is none.
// It follows the text of the owner, in entries and in rows:
//
//	| owner | ff | user u64 | quota u32 |
type LeaseHolder struct {
	User  uint64 // a hash of the name
	Quota uint32 // of live leases in one group
}

const (
	holderMark  = 0xff // UTF-8 does not have it
	holderBytes = 1 + 8 + 4
)

func (l *Lease) appendOwner(dst []byte) []byte {
	dst = append(dst, l.Owner...)
	if l.Holder.User == 0 {
		return dst
	}
	dst = binary.BigEndian.AppendUint64(append(dst, holderMark), l.Holder.User)
	return binary.BigEndian.AppendUint32(dst, l.Holder.Quota)
}

// readOwner leaves a malformed holder in the text, which check rejects.
func (l *Lease) readOwner(b []byte) {
	l.Owner = string(b)
	at := len(b) - holderBytes
	if at < 0 || b[at] != holderMark {
		return
	}
	if user := binary.BigEndian.Uint64(b[at+1:]); user != 0 {
		l.Owner = string(b[:at])
		l.Holder = LeaseHolder{User: user, Quota: binary.BigEndian.Uint32(b[at+9:])}
	}
}

// LeaseID identifies a lease. One reader may have leases on several collections.
type LeaseID struct {
	Reader     [16]byte               // random
	Collection placement.CollectionID // 0: all collections, including future ones
}

func (id LeaseID) compare(o LeaseID) int {
	return cmp.Or(cmp.Compare(id.Collection, o.Collection), bytes.Compare(id.Reader[:], o.Reader[:]))
}

// Lease acquires a history lease, or renews the one with this ID.
//
// A long scan, a backup or a change stream may need versions for longer than the retention period, but a reader that
// has failed must not retain them forever. A lease keeps the history horizon of a collection from rising above At:
//  1. The reader acquires the lease. Apply rejects it if At is already below the horizon.
//  2. Apply limits every Horizon command to the live leases. A lease on all collections is accepted whatever their
//     horizons, and stops each one at At, or where it is if that is later.
//  3. The reader renews the lease. A renewal may raise At, but never lowers it.
//  4. The reader releases the lease with EndLease. The leader ends it if it is not renewed in time, or if the disk is
//     full. Apply ends it if it retains more than its quota, which for a lease on all collections counts the versions
//     of all of them.
//
// An ended lease retains nothing. It stays listed for a while, so that its reader can learn the reason. It can be
// acquired again if At is not below the horizon yet.
//
// Invariants:
//   - Leases and horizons change in the same log, so a horizon cannot pass a lease between the check and the grant.
//   - An expiry names the number of renewals that the leader saw, so a renewal that is applied first prevails.
type Lease struct {
	ID LeaseID
	At hlc.Timestamp // reads at this timestamp stay possible
	// Seconds is the time without a renewal after which the leader ends the lease.
	Seconds uint32
	// Quota limits the estimated bytes of versions that the lease retains beyond the collection's retention. A lease
	// that exceeds it ends. 0 means no limit.
	Quota uint64
	Owner string // describes the reader, for operators

	Holder LeaseHolder
}

// LeaseEnd is the reason for which a lease has ended. The values are stored on disk.
type LeaseEnd uint8

// The reasons for which a lease ends.
const (
	LeaseLive    LeaseEnd = 0 // it has not ended
	LeaseDone    LeaseEnd = 1 // its reader has released it, which deletes it
	LeaseExpired LeaseEnd = 2 // it was not renewed
	LeaseFull    LeaseEnd = 3 // it exceeded its quota
	LeaseNoDisk  LeaseEnd = 4 // the disk is full
)

func (e LeaseEnd) String() string {
	switch e {
	case LeaseLive:
		return "in force"
	case LeaseDone:
		return "done"
	case LeaseExpired:
		return "its reader paused for longer than it lasted"
	case LeaseFull:
		return "it kept more old versions than its quota allows"
	case LeaseNoDisk:
		return "the disk of the group's leader was full"
	}
	return fmt.Sprintf("for the unknown reason %d", uint8(e))
}

// EndLease ends a lease. With LeaseDone, it also deletes the lease.
type EndLease struct {
	ID LeaseID
	// Renewals is the lease's number of renewals when the leader decided to end it. If the lease was renewed since,
	// the command has no effect. LeaseDone ignores this field.
	Renewals uint64
	Why      LeaseEnd
}

// LeaseState is the replicated state of a lease. Its row:
//
//	| format u8 = 1 | at, placed, renewed, quota, renewals, base, seconds, ended u64 | owner |
type LeaseState struct {
	Lease
	Placed   hlc.Timestamp
	Renewed  hlc.Timestamp // equals Placed until the first renewal
	Renewals uint64
	Ended    LeaseEnd

	// base is one more than the minimum number of superseded versions since the lease began to hold back the horizon.
	// That estimates their number without the lease. 0 means that the lease has not held back the horizon yet.
	base uint64
}

func (l *LeaseState) append(dst []byte) []byte {
	dst = appendSmall(dst, uint64(l.At), uint64(l.Placed), uint64(l.Renewed), l.Quota, l.Renewals, l.base, uint64(l.Seconds), uint64(l.Ended))
	return l.appendOwner(dst)
}

func (l *LeaseState) decode(key, value []byte) error {
	var err error
	if l.ID.Collection, l.ID.Reader, err = mvcc.DecodeLeaseKey(key); err != nil {
		return err
	}
	const fixed = 1 + 8*8
	var seconds, ended uint64
	err = decodeSmall("history lease", value[:min(fixed, len(value))], (*uint64)(&l.At), (*uint64)(&l.Placed), (*uint64)(&l.Renewed), &l.Quota, &l.Renewals, &l.base, &seconds, &ended)
	if err != nil {
		return err
	}
	l.Seconds, l.Ended = uint32(seconds), LeaseEnd(ended)
	l.readOwner(value[fixed:])
	return nil
}

func (l *Lease) check() error {
	switch {
	case len(l.Owner) > MaxLeaseOwner || !utf8.ValidString(l.Owner):
		return fmt.Errorf("the owner of a history lease is longer than %d bytes or not UTF-8", MaxLeaseOwner)
	case l.At == 0 || l.Seconds == 0:
		return errors.New("a history lease without time or end")
	}
	return nil
}

// placeLease acquires or renews a lease.
func (a *applier) placeLease(at hlc.Timestamp, l *Lease, r *Result) error {
	no := func(code api.Code, detail string) error {
		r.Wire.Error, r.Detail = &api.Error{Code: code}, detail
		a.fold(opResult, nil, uint64(code))
		return nil
	}
	if a.level() < placement.Level2 {
		return no(api.CodeUnsupported, "the cluster's level has no history leases yet")
	}
	if a.view.isDropped(l.ID.Collection) {
		return no(api.CodeCollectionNotFound, "the collection was dropped")
	}
	now := max(at, a.meta.clock)
	next := LeaseState{Lease: *l, Placed: now, Renewed: now}
	next.Owner = string(append([]byte(nil), l.Owner...)) // Owner aliases the entry
	was, known := a.view.leases[l.ID]
	switch {
	case known && was.Ended == LeaseLive:
		next.At, next.Placed, next.Renewals = max(l.At, was.At), was.Placed, was.Renewals+1
		if next.At == was.At {
			next.base = was.base
		}
	case l.At < a.view.horizons.Get(l.ID.Collection):
		detail := "that time is past the retention window"
		if known {
			detail = "its history lease ended: " + was.Ended.String()
		}
		return no(api.CodeHistoryExpired, detail)
	case l.Holder.User != 0 && !a.view.admitsLease(l.Holder):
		return no(api.CodeQuotaExceeded, fmt.Sprintf("the user has reached the quota leases=%d in %s, or all users together have %d history leases "+
			"(close some feeds and scans, or ask an operator for idb cluster settings --quota leases=N)", l.Holder.Quota, a.m.group, maxLeasesForUsers))
	case known:
		next.Renewals = was.Renewals + 1
	case len(a.view.leases) >= MaxLeases:
		oldest, found := a.oldestEnded()
		if !found {
			return no(api.CodeOverloaded, fmt.Sprintf("%s has %d history leases already", a.m.group, MaxLeases))
		}
		if err := a.removeLease(oldest); err != nil {
			return err
		}
	}
	return a.setLease(&next)
}

// admitsLease reports whether a user may have another live lease.
func (v *view) admitsLease(h LeaseHolder) bool {
	own, all := 0, 0
	for _, l := range v.leases {
		if l.Ended != LeaseLive {
			continue
		}
		all++
		if l.Holder.User == h.User {
			own++
		}
	}
	return own < int(h.Quota) && all < maxLeasesForUsers
}

// oldestEnded returns the ended lease that was acquired first.
func (a *applier) oldestEnded() (oldest LeaseID, found bool) {
	var placed hlc.Timestamp
	for id, l := range a.view.leases {
		if l.Ended != LeaseLive && (!found || cmp.Or(cmp.Compare(l.Placed, placed), id.compare(oldest)) < 0) {
			oldest, placed, found = id, l.Placed, true
		}
	}
	return oldest, found
}

// endLease ends a lease, unless it was renewed meanwhile.
func (a *applier) endLease(e *EndLease) error {
	l, known := a.view.leases[e.ID]
	switch {
	case !known:
		return nil
	case e.Why == LeaseDone:
		return a.removeLease(e.ID)
	case l.Ended != LeaseLive || l.Renewals != e.Renewals:
		return nil
	}
	l.Ended = e.Why
	return a.setLease(&l)
}

func (a *applier) setLease(l *LeaseState) error {
	a.fork().leases[l.ID] = *l
	a.key = mvcc.AppendLeaseKey(a.key[:0], a.m.group, l.ID.Collection, &l.ID.Reader)
	a.row = l.append(a.row[:0])
	return a.set(a.key, a.row)
}

func (a *applier) removeLease(id LeaseID) error {
	delete(a.fork().leases, id)
	a.key = mvcc.AppendLeaseKey(a.key[:0], a.m.group, id.Collection, &id.Reader)
	return a.delete(a.key)
}

// clampToLeases returns the highest horizon up to to that the live leases allow for a collection. It ends the leases
// that have exceeded their quota.
func (a *applier) clampToLeases(c placement.CollectionID, to hlc.Timestamp) (hlc.Timestamp, error) {
	if mutant.On(mutant.HorizonPassesLease) {
		return to, nil
	}
	for _, on := range [...]placement.CollectionID{0, c} {
		var superseded, size uint64
		for _, id := range a.view.leasesOn(on) {
			l := a.view.leases[id]
			switch {
			case l.Ended != LeaseLive || l.At >= to:
				continue
			case on == 0 && l.Quota == 0: // a backup's lease has no quota
				to = l.At
				continue
			case size == 0 && on == 0:
				superseded, size = a.supersededOfAll()
			case size == 0:
				superseded, size = supersededOf(a.occupied(c), c, a.countsOf)
			}
			within, err := a.enforceQuota(&l, superseded, size)
			if err != nil {
				return 0, err
			}
			if within {
				to = l.At
			}
		}
	}
	return to, nil
}

// enforceQuota updates the baseline of a lease, or ends the lease if it exceeds its quota.
func (a *applier) enforceQuota(l *LeaseState, superseded, size uint64) (within bool, err error) {
	switch {
	case l.base == 0 || superseded < l.base-1:
		l.base = 1 + superseded
		return true, a.setLease(l)
	case l.Quota != 0 && l.keeps(superseded)*size > l.Quota:
		l.Ended = LeaseFull
		return false, a.setLease(l)
	}
	return true, nil
}

// supersededOfAll is like supersededOf, for all collections together.
func (a *applier) supersededOfAll() (versions, size uint64) {
	var sum counts
	for k, n := range a.m.counts {
		if _, newer := a.dirty[k]; !newer {
			sum.add(n)
		}
	}
	for _, n := range a.dirty {
		sum.add(n)
	}
	return sum.superseded()
}

// keeps estimates the number of versions that only this lease retains.
func (l *LeaseState) keeps(superseded uint64) uint64 {
	if l.base == 0 || l.Ended != LeaseLive {
		return 0
	}
	return superseded - min(superseded, l.base-1)
}

// supersededOf counts a collection's superseded versions, and estimates the size of one (see counts.superseded).
func supersededOf(partitions []placement.PartitionID, c placement.CollectionID, countsOf func(countKey) counts) (versions, size uint64) {
	var sum counts
	for _, p := range partitions {
		sum.add(countsOf(countKey{p, c}))
	}
	return sum.superseded()
}

// leasesOn lists a collection's leases, in order.
func (v *view) leasesOn(c placement.CollectionID) (ids []LeaseID) {
	for id := range v.leases {
		if id.Collection == c {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, LeaseID.compare)
	return ids
}

// LeaseUsage is a lease with the history that it retains.
type LeaseUsage struct {
	LeaseState
	// Versions counts the collection's superseded versions while the lease holds back its horizon, and Bytes
	// estimates their size. Both include the versions within the retention period. Several leases on one collection
	// may retain the same versions.
	Versions, Bytes uint64
}

// Leases returns the group's history leases in order, including recently ended ones.
func (m *Machine) Leases() []LeaseUsage {
	m.mu.RLock()
	defer m.mu.RUnlock()
	v := m.view.Load()
	if len(v.leases) == 0 {
		return nil
	}
	type kept struct{ versions, size uint64 }
	by := map[placement.CollectionID]kept{0: {}} // no usage is reported for leases on all collections
	all := make([]LeaseUsage, 0, len(v.leases))
	for id, l := range v.leases {
		k, ok := by[id.Collection]
		if !ok {
			total := m.sums.totals[id.Collection]
			k.versions, k.size = total.superseded()
			by[id.Collection] = k
		}
		// The quota counts from base on, which has every version superseded before the horizon reached the lease.
		var n uint64
		if l.base != 0 && l.Ended == LeaseLive {
			n = k.versions
		}
		all = append(all, LeaseUsage{LeaseState: l, Versions: n, Bytes: n * k.size})
	}
	slices.SortFunc(all, func(a, b LeaseUsage) int { return a.ID.compare(b.ID) })
	return all
}

func (l *Lease) encodedLen() int { return 16 + 5 + 8 + 5 + 10 + 10 + len(l.Owner) + holderBytes }

func (l *Lease) append(dst []byte) []byte {
	dst = append(dst, l.ID.Reader[:]...)
	dst = binary.AppendUvarint(dst, uint64(l.ID.Collection))
	dst = binary.BigEndian.AppendUint64(dst, uint64(l.At))
	dst = binary.AppendUvarint(dst, uint64(l.Seconds))
	dst = binary.AppendUvarint(dst, l.Quota)
	return field.AppendBytes(dst, l.appendOwner(nil))
}

func (e *EndLease) append(dst []byte) []byte {
	dst = append(dst, e.ID.Reader[:]...)
	dst = binary.AppendUvarint(dst, uint64(e.ID.Collection))
	dst = binary.AppendUvarint(dst, e.Renewals)
	return append(dst, byte(e.Why))
}

func (d *entryDecoder) leaseID() (id LeaseID) {
	copy(id.Reader[:], d.Take(len(id.Reader)))
	id.Collection = placement.CollectionID(d.Uvarint32())
	return id
}

func (d *entryDecoder) lease() *Lease {
	l := &Lease{ID: d.leaseID(), At: d.Time(), Seconds: d.Uvarint32(), Quota: d.Uvarint()}
	l.readOwner(d.Bytes(MaxLeaseOwner + holderBytes))
	if err := l.check(); err != nil {
		d.Fail(err)
	}
	return l
}

func (d *entryDecoder) endLease() *EndLease {
	e := &EndLease{ID: d.leaseID(), Renewals: d.Uvarint(), Why: LeaseEnd(d.U8())}
	if e.Why == LeaseLive || e.Why > LeaseNoDisk {
		d.Stop(fmt.Errorf("the end of a history lease for reason %d: %w", e.Why, ErrNewer))
	}
	return e
}
