package commit

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// This file lists and aborts transactions. The gateway queries every group's leader and merges the results by ID.

const (
	// listedParts bounds the parts per transaction in a list of all transactions.
	listedParts = 64
	// listTimeout is how long a listing waits for a group's leader.
	listTimeout = 2 * time.Second
)

// txnTable merges the reports about transactions.
type txnTable struct {
	by     map[api.RequestID]*txnEntry
	waits  []api.TxnWait
	left   uint32
	filter *api.TxnListRequest
}

type txnEntry struct {
	api.TxnInfo
	parts    map[uint32]*api.TxnPart
	unlisted uint32 // parts that a group counted but did not list
	recorded uint32 // participants in the commit record, coordinator partition included
}

func newTxnTable(filter *api.TxnListRequest) *txnTable {
	return &txnTable{by: map[api.RequestID]*txnEntry{}, filter: filter}
}

// selectsOne reports whether the request is for a single transaction.
func selectsOne(q *api.TxnListRequest) bool { return len(q.Random) > 0 }

func (t *txnTable) wants(id txn.ID) bool {
	return !selectsOne(t.filter) || id.Time == t.filter.Time && bytes.HasPrefix(id.Random[:], t.filter.Random)
}

func (t *txnTable) entry(id api.RequestID) *txnEntry {
	e := t.by[id]
	if e == nil {
		e = &txnEntry{TxnInfo: api.TxnInfo{ID: id, Home: api.NoPartition}, parts: map[uint32]*api.TxnPart{}}
		t.by[id] = e
	}
	return e
}

// rank orders states from the least to the most conclusive.
func rank(s api.TxnState) int {
	return slices.Index([]api.TxnState{api.TxnUnknown, api.TxnResolved, api.TxnOpen, api.TxnPrepared, api.TxnExpired, api.TxnAborted, api.TxnCommitted}, s)
}

func (e *txnEntry) know(s api.TxnState, at uint64) {
	switch {
	case rank(s) > rank(e.State):
		e.State, e.Time = s, at
	case s == e.State:
		e.Time = max(e.Time, at)
	}
}

// add adds a part, or merges it with the part of the same partition.
func (e *txnEntry) add(p api.TxnPart) {
	e.Reads += p.Reads
	e.Writes += p.Writes
	e.Locks += p.Locks
	have := e.parts[p.Partition]
	if have == nil {
		e.parts[p.Partition] = &p
		return
	}
	if rank(p.State) > rank(have.State) {
		have.State, have.Time = p.State, p.Time
	}
	have.Reads += p.Reads
	have.Writes += p.Writes
	have.Locks += p.Locks
	have.Documents = append(have.Documents, p.Documents...)
}

// merge adds another group's list.
func (t *txnTable) merge(l *api.TxnList) {
	t.waits = append(t.waits, l.Waits...)
	t.left += l.LeftOut
	for i := range l.Txns {
		x := &l.Txns[i]
		e := t.entry(x.ID)
		e.know(x.State, x.Time)
		if x.Home != api.NoPartition {
			e.Home = x.Home
		}
		e.Deadline, e.Born = max(e.Deadline, x.Deadline), max(e.Born, x.Born)
		e.Client = cmp.Or(e.Client, x.Client)
		listed := api.TxnInfo{}
		for j := range x.Parts {
			e.add(x.Parts[j])
			listed.Reads += x.Parts[j].Reads
			listed.Writes += x.Parts[j].Writes
			listed.Locks += x.Parts[j].Locks
		}
		e.Reads += x.Reads - listed.Reads
		e.Writes += x.Writes - listed.Writes
		e.Locks += x.Locks - listed.Locks
		if x.State == api.TxnCommitted {
			e.recorded = max(e.recorded, x.Participants)
		} else {
			e.unlisted += x.Participants - uint32(len(x.Parts))
		}
	}
}

// list returns the merged result, truncated to the protocol's limits.
func (t *txnTable) list() *api.TxnList {
	out := &api.TxnList{LeftOut: t.left, Waits: t.waits}
	most := listedParts
	if selectsOne(t.filter) {
		most = api.MaxListedParts
	}
	for _, e := range t.by {
		x := e.TxnInfo
		for _, p := range e.parts {
			x.Parts = append(x.Parts, *p)
		}
		slices.SortFunc(x.Parts, func(a, b api.TxnPart) int { return cmp.Compare(a.Partition, b.Partition) })
		x.Participants = max(uint32(len(x.Parts))+e.unlisted, e.recorded)
		x.Parts = x.Parts[:min(len(x.Parts), most)]
		out.Txns = append(out.Txns, x)
	}
	slices.SortFunc(out.Txns, func(a, b api.TxnInfo) int {
		return cmp.Or(cmp.Compare(a.ID.Time, b.ID.Time), bytes.Compare(a.ID.Random[:], b.ID.Random[:]))
	})
	slices.SortStableFunc(out.Waits, func(a, b api.TxnWait) int { return cmp.Compare(b.Micros, a.Micros) })
	if n := len(out.Txns) - api.MaxListedTxns; n > 0 {
		out.Txns, out.LeftOut = out.Txns[:api.MaxListedTxns], out.LeftOut+uint32(n)
	}
	if n := len(out.Waits) - api.MaxListedTxns; n > 0 {
		out.Waits, out.LeftOut = out.Waits[:api.MaxListedTxns], out.LeftOut+uint32(n)
	}
	return out
}

// txnListing collects the transactions of one group's leader.
type txnListing struct {
	*txnTable
	group     uint32
	m         router.Transactions
	view      *placement.View
	documents int // remaining limit; 0 unless a single transaction is selected
}

// listLocal lists the transactions of a local leader, without confirming leadership.
func (r *Committer) listLocal(q *txnRead, g router.Group) (*api.TxnList, error) {
	l := txnListing{txnTable: newTxnTable(&q.list), group: uint32(q.group), m: g.Transactions()}
	l.view = r.Opts.Placement.View()
	if selectsOne(&q.list) {
		l.documents = api.MaxListedDocs
	}
	l.prepared()
	l.committed()
	l.locked()
	l.waiting()
	if selectsOne(&q.list) {
		if err := l.ended(); err != nil {
			return nil, err
		}
	}
	for id, e := range l.by {
		e.Client = r.owners.client(id)
	}
	return l.list(), nil
}

func (l *txnListing) name(c placement.CollectionID) string {
	if known := l.view.Collections.WithID(c); known != nil {
		return known.Name
	}
	return fmt.Sprintf("collection %d", c)
}

// prepared adds the transactions that hold intents or read locks until they are decided.
func (l *txnListing) prepared() {
	for _, h := range l.m.Holders() {
		if !l.wants(h.ID) {
			continue
		}
		e := l.entry(api.RequestID(h.ID))
		e.know(api.TxnPrepared, uint64(h.At))
		e.Home, e.Deadline, e.Born = uint32(h.CoordinatorPartition), uint64(h.Deadline), uint64(h.FirstAttempt)
		p := api.TxnPart{Group: l.group, Partition: uint32(h.Partition), State: api.TxnPrepared, Time: uint64(h.At), Reads: uint32(h.Reads), Writes: uint32(h.Writes)}
		if l.documents > 0 {
			for _, d := range l.m.LockedDocuments(h.Partition, h.ID, l.documents) {
				x := api.TxnDocument{How: api.HoldRead, Collection: l.name(d.Collection), ID: d.ID, From: d.From, To: d.To}
				switch {
				case d.Write:
					x.How = api.HoldWrite
				case d.Range:
					x.How = api.HoldRange
				}
				p.Documents = append(p.Documents, x)
			}
			l.documents -= len(p.Documents)
		}
		e.add(p)
	}
}

// committed adds the committed transactions with participants that are not resolved yet.
func (l *txnListing) committed() {
	for _, u := range l.m.Unfinished(hlc.Max) {
		if !l.wants(u.ID) {
			continue
		}
		e := l.entry(api.RequestID(u.ID))
		e.know(api.TxnCommitted, uint64(u.Record.At))
		e.Home = uint32(u.CoordinatorPartition)
		e.recorded = uint32(len(u.Record.Participants)) + 1
		e.add(api.TxnPart{Group: l.group, Partition: uint32(u.CoordinatorPartition), State: api.TxnCommitted, Time: uint64(u.Record.At)})
		if selectsOne(l.filter) {
			for _, p := range u.Record.Participants { // their own reports take precedence
				e.add(api.TxnPart{Partition: uint32(p)})
			}
		}
	}
}

// locked adds the transactions that hold pessimistic locks.
func (l *txnListing) locked() {
	for _, f := range l.m.PessimisticLocks() {
		if !l.wants(f.ID) {
			continue
		}
		e := l.entry(api.RequestID(f.ID))
		e.know(api.TxnOpen, 0)
		e.Born = max(e.Born, uint64(f.FirstAttempt))
		p := api.TxnPart{Group: l.group, Partition: uint32(f.Partition), State: api.TxnOpen, Locks: 1}
		if l.documents > 0 {
			l.documents--
			left := max(time.Until(f.Expires), 0)
			p.Documents = []api.TxnDocument{{How: api.HoldFront, Collection: l.name(f.Collection), ID: f.Document, Expires: uint64(left.Milliseconds())}}
		}
		e.add(p)
	}
}

// waiting adds the waiting transactions and their blockers.
func (l *txnListing) waiting() {
	waits := l.m.Waits()
	for i := range waits {
		w := &waits[i]
		mine := w.ID != (txn.ID{}) && l.wants(w.ID)
		if mine {
			e := l.entry(api.RequestID(w.ID))
			e.know(api.TxnOpen, 0)
			e.Born = max(e.Born, uint64(w.FirstAttempt))
			if w.CoordinatorKnown {
				e.Home = uint32(w.CoordinatorPartition)
			}
		}
		for _, f := range w.For {
			if mine || l.wants(f.ID) {
				l.waits = append(l.waits, api.TxnWait{
					ID: api.RequestID(w.ID), For: api.RequestID(f.ID), Micros: uint64(time.Since(w.Since).Microseconds()), What: waitWhat[w.What],
					Group: l.group, Partition: uint32(f.Partition), Collection: l.name(f.Collection), Document: f.Document,
				})
			}
		}
	}
}

// ended adds the outcome of the selected transaction, if the group still has it.
func (l *txnListing) ended() error {
	traces, err := l.m.TxnTraces(l.filter.Time, l.filter.Random)
	for _, x := range traces {
		e := l.entry(api.RequestID(x.ID))
		p := api.TxnPart{Group: l.group, Partition: uint32(x.Partition), State: api.TxnResolved, Time: uint64(x.At)}
		switch x.State {
		case txn.Committed:
			p.State = api.TxnCommitted
		case txn.Aborted:
			p.State = api.TxnAborted
		}
		if p.State != api.TxnResolved {
			e.Home = p.Partition
		}
		e.know(p.State, p.Time)
		e.add(p)
	}
	return err
}

var waitWhat = [...]uint8{
	shardgroup.WaitWrite: api.WaitWrite, shardgroup.WaitLock: api.WaitLock, shardgroup.WaitPrepare: api.WaitPrepare,
	shardgroup.WaitDecide: api.WaitDecide, shardgroup.WaitCommit: api.WaitCommit,
}

// ListTxns serves KindTxnList. Groups without a leader are reported as missing.
func (r *Committer) ListTxns(ctx context.Context, req *api.TxnListRequest) (*api.TxnList, *api.Error) {
	v, e := r.ReadyView()
	if e != nil {
		return nil, e
	}
	if req.Time != 0 || selectsOne(req) {
		if err := api.CheckIDPrefix(req.Time, req.Random); err != nil {
			return nil, r.ToError(err, router.Subject{})
		}
	}
	listCtx, cancel := context.WithTimeout(ctx, r.Opts.RoundTrip.Extend(listTimeout, 3))
	defer cancel()
	lists := make([]*txnReadResponse, len(v.Groups))
	missing := make([]*api.Error, len(v.Groups))
	r.Parallel(len(v.Groups), func(i int) {
		lists[i], missing[i] = r.txnReadCall.Do(listCtx, v, router.Subject{}, &txnRead{what: readList, group: v.Groups[i].ID, epoch: v.Epoch, list: *req})
	})
	t := newTxnTable(req)
	for i := range lists {
		if missing[i] == nil {
			t.merge(lists[i].list)
		}
	}
	all := t.list()
	for i := range missing {
		if missing[i] != nil {
			all.Missing = append(all.Missing, api.TxnMissing{Group: uint32(v.Groups[i].ID), Error: strings.TrimPrefix(missing[i].Message, router.Subject{}.String()+": ")})
		}
	}
	for i := range all.Txns {
		x := &all.Txns[i]
		if x.Home != api.NoPartition {
			x.HomeGroup = uint32(v.Owner(placement.PartitionID(x.Home)))
		}
		for j := range x.Parts {
			if p := &x.Parts[j]; p.Group == 0 { // known only from the commit record
				p.Group = uint32(v.Owner(placement.PartitionID(p.Partition)))
			}
		}
		// For a single transaction, query the coordinator partition: participants may lag.
		if selectsOne(req) && x.Home != api.NoPartition && x.State != api.TxnCommitted && x.State != api.TxnAborted {
			a, err := r.Decision(listCtx, placement.PartitionID(x.Home), txn.ID(x.ID))
			if s, decided := decidedState(a); err == nil && decided {
				x.State, x.Time = s, uint64(a.At)
			}
		}
	}
	all.Now = uint64(r.Opts.Clock.Now())
	return all, nil
}

// decidedState converts a decision to the protocol's state.
func decidedState(a txn.Response) (api.TxnState, bool) {
	switch a.State {
	case txn.Committed:
		return api.TxnCommitted, true
	case txn.Aborted:
		return api.TxnAborted, true
	case txn.Expired:
		return api.TxnExpired, true
	}
	return api.TxnUnknown, false
}

// AbortTxn serves KindTxnAbort. The coordinator partition aborts the transaction if it is undecided, and the
// known participants receive the outcome. Unreachable leaders resolve it themselves later.
func (r *Committer) AbortTxn(ctx context.Context, req *api.TxnAbortRequest) (*api.TxnAbortReply, *api.Error) {
	if err := api.CheckIDPrefix(req.Time, req.Random); err != nil {
		return nil, r.ToError(err, router.Subject{})
	}
	list, e := r.ListTxns(ctx, &api.TxnListRequest{Time: req.Time, Random: req.Random})
	if e != nil {
		return nil, e
	}
	reply := &api.TxnAbortReply{Home: api.NoPartition, Missing: list.Missing}
	switch len(list.Txns) {
	case 0:
		if len(list.Missing) > 0 {
			return nil, api.Refuse(api.CodeUnavailable, "the transaction is not known, but %s: %s", router.Plural(len(list.Missing), "group")+" did not answer", list.Missing[0].Error)
		}
		reply.ID = api.RequestID{Time: req.Time}
		copy(reply.ID.Random[:], req.Random)
		reply.Now = list.Now
		return reply, nil
	case 1:
	default:
		return nil, api.Refuse(api.CodeBadRequest, "%s have IDs that begin so (give more of it)", router.Plural(len(list.Txns), "transaction"))
	}
	x := &list.Txns[0]
	reply.ID, reply.Home, reply.State = x.ID, x.Home, x.State
	if x.Home != api.NoPartition {
		a, err := r.decide(ctx, txn.ID(x.ID), placement.PartitionID(x.Home))
		if err != nil {
			return nil, r.ToReadError(err, router.Subject{Collection: fmt.Sprintf("transaction %s, whose coordinator is partition %d", x.ID, x.Home)})
		}
		state, decided := decidedState(a)
		if !decided {
			return nil, api.Refuse(api.CodeInternal, "transaction %s: its coordinator partition neither aborted it nor reported its outcome", x.ID)
		}
		reply.State, reply.Time, reply.Already = state, uint64(a.At), a.Duplicate || a.State == txn.Committed
		reply.Resolved = r.resolveParts(ctx, x, &a)
	}
	reply.Unlocked = r.unlockParts(ctx, x)
	reply.Now = uint64(r.Opts.Clock.Now())
	return reply, nil
}

// resolveParts sends the outcome to the prepared participants and counts their acknowledgments.
func (r *Committer) resolveParts(ctx context.Context, x *api.TxnInfo, a *txn.Response) (n uint32) {
	held := slices.DeleteFunc(slices.Clone(x.Parts), func(p api.TxnPart) bool { return p.State != api.TxnPrepared || p.Partition == x.Home })
	done := make([]bool, len(held))
	r.Parallel(len(held), func(i int) {
		m := a.Resolve(placement.PartitionID(held[i].Partition), hlc.Timestamp(held[i].Time))
		_, err := r.Step(ctx, fsm.MessageTxn(txn.ID(x.ID), m))
		done[i] = err == nil
	})
	for _, ok := range done {
		if ok {
			n++
		}
	}
	return n
}

// unlockParts releases the pessimistic locks in every group that reported some, and counts them.
func (r *Committer) unlockParts(ctx context.Context, x *api.TxnInfo) (n uint32) {
	groups := map[uint32]*api.UnlockRequest{}
	locks := map[uint32]uint32{}
	for i := range x.Parts {
		p := &x.Parts[i]
		locks[p.Group] += p.Locks
		for j := range p.Documents {
			if d := &p.Documents[j]; d.How == api.HoldFront && groups[p.Group] == nil { // one document identifies the group
				groups[p.Group] = &api.UnlockRequest{ID: x.ID, Direct: true, Collections: []api.TxnCollection{{Name: d.Collection, Reads: []api.TxnRead{{ID: d.ID}}}}}
			}
		}
	}
	for g, sub := range groups {
		var p router.Backoff
		for {
			if r.unlockIn(ctx, r.Opts.Placement.View(), placement.GroupID(g), sub, false) == nil {
				n += locks[g]
				break
			}
			if !p.Wait(ctx, r.Opts.AttemptTimeout) {
				break
			}
		}
	}
	return n
}
