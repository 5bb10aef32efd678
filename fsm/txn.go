package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Limits on the prepared transactions of one group.
const (
	maxPrepared      = 20_000
	maxPreparedBytes = 256 << 20
)

// Txn is one step of the commit protocol at one partition. Exactly one of the step pointers is set.
//
// A transaction must commit in all of its partitions or in none, although its coordinator can fail at any time, and
// its messages can be repeated, delayed or reordered. So all protocol state is in the replicated state machines, and
// every step is idempotent. Package txn drives the steps:
//  1. Prepare: a participant validates its reads and evaluates its writes into intents. It then either stores a
//     prepared record, which locks all of them (see lockTable), and votes yes with a prepare timestamp, or stores a
//     no vote.
//  2. Decide: the coordinator partition validates and writes its own part, and stores the decision. This is the
//     commit point. In a parallel commit the coordinator partition prepares too ("stages"). The transaction is then
//     committed once all partitions have prepared, and Confirm or Reject stores the decision.
//  3. Resolve: a participant turns its intents into versions at the commit timestamp, or discards them. It releases
//     its locks and stores the outcome Done.
//  4. Forget: the coordinator partition deletes its list of participants. The decision stays under the transaction's
//     ID.
//
// Commit does all of this in one command, if the group owns all partitions. PushTxn and Poll let a blocked reader or
// the recovery determine an outcome without the coordinator.
//
// Invariants:
//   - Votes and decisions are final. A repeated step finds the record or the stored outcome, so a delayed Prepare
//     cannot lock again.
//   - Outcomes expire at the request horizon, and an ID below it can neither prepare nor be decided anew. Prepared
//     and committed records do not expire.
//   - A prepared transaction can always commit: its locks keep its reads valid and its documents unchanged.
//   - The commit timestamp is at or above every prepare timestamp. It may be below the group clock, but is above
//     every version of the written documents.
//   - Resolve raises the clock to the commit timestamp, so later writes to the unlocked documents are ordered after
//     it.
type Txn struct {
	ID        txn.ID
	Partition placement.PartitionID // a participant, or the coordinator partition
	Epoch     placement.Epoch

	Prepare *Prepare
	Decide  *Decide
	Resolve *Resolve
	Push    *PushTxn
	Commit  *Commit
	Forget  *Forget
	Confirm *Confirm
	Reject  *Reject
	Poll    *Poll

	// Request is the single write that a Commit or a Decide executes, or nil.
	Request *Request
}

// Prepare requests a participant's vote, which is Prepared or, permanently, VotedNo.
//
// With Participants, it stages the transaction at the coordinator partition, whose no vote is Aborted. A staged
// transaction is committed once all of its participants have prepared.
type Prepare struct {
	Participants []placement.PartitionID

	CoordinatorPartition placement.PartitionID
	Deadline             hlc.Timestamp
	FirstAttempt         hlc.Timestamp
	Part                 txn.Part
}

// Decide commits a transaction at the coordinator partition, if that partition's own part is valid. All participants
// have voted yes, and MaxP is the largest of their prepare timestamps.
type Decide struct {
	MaxP         hlc.Timestamp
	Participants []placement.PartitionID
	Part         txn.Part
	Bulk         *Bulk // replaces Part; nil: none
}

// Resolve applies the decision at a participant. At is the commit timestamp.
type Resolve struct {
	Commit bool
	At     hlc.Timestamp
}

// PushTxn returns the status of a transaction at its coordinator partition. If the transaction is neither decided nor
// staged, Abort aborts it. Without Abort, the clock is raised to Raise, so that it can commit only above that
// timestamp.
type PushTxn struct {
	Abort bool
	Raise hlc.Timestamp
}

// Commit commits a transaction in one phase. The group must own all of its partitions. Txn.Partition is the
// coordinator partition.
type Commit struct{ Parts []PartitionPart }

// PartitionPart is a transaction's reads and writes in one partition.
type PartitionPart struct {
	Partition placement.PartitionID
	Part      txn.Part
}

// Parts yields the reads and writes that the step carries, by partition. t may be nil.
func (t *Txn) Parts() iter.Seq2[placement.PartitionID, *txn.Part] {
	return func(yield func(placement.PartitionID, *txn.Part) bool) {
		switch {
		case t == nil:
		case t.Prepare != nil:
			yield(t.Partition, &t.Prepare.Part)
		case t.isBulk():
			yieldParts(t.Decide.Bulk.Parts, yield)
		case t.Decide != nil:
			yield(t.Partition, &t.Decide.Part)
		case t.Commit != nil:
			yieldParts(t.Commit.Parts, yield)
		}
	}
}

func yieldParts(parts []PartitionPart, yield func(placement.PartitionID, *txn.Part) bool) {
	for i := range parts {
		if !yield(parts[i].Partition, &parts[i].Part) {
			return
		}
	}
}

func (t *Txn) isBulk() bool { return t.Decide != nil && t.Decide.Bulk != nil }

// Forget deletes the coordinator partition's record of a commit, after every participant has resolved it.
type Forget struct{}

// Confirm tells the coordinator partition that every participant of a staged transaction has prepared. At is the
// largest prepare timestamp, including that of the coordinator partition.
type Confirm struct{ At hlc.Timestamp }

// Reject tells the coordinator partition that a participant has voted no. It aborts an undecided or staged
// transaction.
type Reject struct{}

// Poll returns a participant's state: Prepared, VotedNo, Done or Expired. If the participant has not voted, Deny
// makes it vote no. Without Deny it returns None, and its clock is raised to Raise, so that it can prepare only above
// that timestamp.
type Poll struct {
	Deny  bool
	Raise hlc.Timestamp
}

// MessageTxn returns the command for a message without a part: any step except Prepare and Decide.
func MessageTxn(id txn.ID, m txn.Message) *Txn {
	x := &Txn{ID: id, Partition: m.To}
	switch m.Step {
	case txn.AbortIfUndecided:
		x.Push = &PushTxn{Abort: true}
	case txn.PushTimestamp:
		x.Push = &PushTxn{Raise: m.At}
	case txn.Confirm:
		x.Confirm = &Confirm{At: m.At}
	case txn.Reject:
		x.Reject = &Reject{}
	case txn.Poll:
		x.Poll = &Poll{Raise: m.At}
	case txn.Deny:
		x.Poll = &Poll{Deny: true}
	case txn.Resolve:
		x.Resolve = &Resolve{Commit: m.Commit, At: m.At}
	case txn.Forget:
		x.Forget = &Forget{}
	}
	return x
}

func (t *Txn) kind() commandKind {
	switch {
	case t.Prepare != nil && len(t.Prepare.Participants) > 0:
		return kindStage
	case t.Confirm != nil:
		return kindConfirm
	case t.Reject != nil:
		return kindReject
	case t.Poll != nil:
		return kindPoll
	case t.Prepare != nil:
		return kindPrepare
	case t.isBulk():
		return kindDecideBulk
	case t.Decide != nil && t.Request != nil:
		return kindDecideWrite
	case t.Decide != nil:
		return kindDecide
	case t.Resolve != nil:
		return kindResolve
	case t.Push != nil:
		return kindPushTxn
	case t.Commit != nil && t.Request != nil:
		return kindCommitWrite
	case t.Commit != nil:
		return kindCommit
	default:
		return kindForget
	}
}

func (t *Txn) check() error {
	set := 0
	for _, s := range [...]bool{t.Prepare != nil, t.Decide != nil, t.Resolve != nil, t.Push != nil, t.Commit != nil, t.Forget != nil, t.Confirm != nil, t.Reject != nil, t.Poll != nil} {
		if s {
			set++
		}
	}
	switch {
	case set != 1:
		return fmt.Errorf("a transaction's command says %d things instead of one", set)
	case t.Commit != nil && (len(t.Commit.Parts) == 0 || len(t.Commit.Parts) > txn.MaxParticipants):
		return fmt.Errorf("a transaction of %d partitions", len(t.Commit.Parts))
	case t.Prepare != nil && len(t.Prepare.Participants) > 0 && t.Prepare.CoordinatorPartition != t.Partition:
		return fmt.Errorf("partition %d is asked to stage a transaction whose home is partition %d", t.Partition, t.Prepare.CoordinatorPartition)
	case t.Prepare != nil && len(t.Prepare.Participants) > txn.MaxParticipants:
		return fmt.Errorf("a transaction of %d participants", len(t.Prepare.Participants))
	case t.Decide != nil && len(t.Decide.Participants) > txn.MaxParticipants:
		return fmt.Errorf("a transaction of %d participants", len(t.Decide.Participants))
	}
	for _, part := range t.Parts() {
		if err := part.Check(); err != nil {
			return err
		}
	}
	return t.checkRequest()
}

const txnHead = txn.IDLen + 5 + 10

func (t *Txn) encodedLen() int {
	n := txnHead + 3*10
	if t.Request != nil {
		n += t.Request.encodedLen()
	}
	switch {
	case t.Prepare != nil:
		return n + 3 + 5*len(t.Prepare.Participants) + txn.PartLen(&t.Prepare.Part)
	case t.isBulk():
		return n + 5*len(t.Decide.Participants) + partsLen(t.Decide.Bulk.Parts) + txn.IDLen*len(t.Decide.Bulk.Requests)
	case t.Decide != nil:
		return n + 5*len(t.Decide.Participants) + txn.PartLen(&t.Decide.Part)
	case t.Commit != nil:
		return n + partsLen(t.Commit.Parts)
	}
	return n
}

func (t *Txn) append(dst []byte) []byte {
	dst = txn.AppendID(dst, t.ID)
	dst = binary.AppendUvarint(dst, uint64(t.Partition))
	dst = binary.AppendUvarint(dst, uint64(t.Epoch))
	if t.Request != nil {
		dst = t.Request.append(dst)
	}
	switch {
	case t.Prepare != nil:
		p := t.Prepare
		if len(p.Participants) > 0 {
			dst = txn.AppendPartitions(dst, p.Participants)
		}
		dst = binary.AppendUvarint(dst, uint64(p.CoordinatorPartition))
		dst = binary.BigEndian.AppendUint64(dst, uint64(p.Deadline))
		dst = binary.BigEndian.AppendUint64(dst, uint64(p.FirstAttempt))
		dst = txn.AppendPart(dst, &p.Part)
	case t.Decide != nil:
		dst = binary.BigEndian.AppendUint64(dst, uint64(t.Decide.MaxP))
		dst = txn.AppendPartitions(dst, t.Decide.Participants)
		if t.isBulk() {
			return t.Decide.Bulk.append(dst)
		}
		dst = txn.AppendPart(dst, &t.Decide.Part)
	case t.Resolve != nil:
		dst = append(dst, bit(t.Resolve.Commit))
		dst = binary.BigEndian.AppendUint64(dst, uint64(t.Resolve.At))
	case t.Push != nil:
		dst = append(dst, bit(t.Push.Abort))
		dst = binary.BigEndian.AppendUint64(dst, uint64(t.Push.Raise))
	case t.Confirm != nil:
		dst = binary.BigEndian.AppendUint64(dst, uint64(t.Confirm.At))
	case t.Poll != nil:
		dst = append(dst, bit(t.Poll.Deny))
		dst = binary.BigEndian.AppendUint64(dst, uint64(t.Poll.Raise))
	case t.Commit != nil:
		dst = appendParts(dst, t.Commit.Parts)
	}
	return dst
}

func bit(v bool) byte {
	if v {
		return 1
	}
	return 0
}

// txnBuffer holds a decoded Txn and its most frequent steps, to save allocations.
type txnBuffer struct {
	txn     Txn
	prepare Prepare
	confirm Confirm
	resolve Resolve
}

// txn reads a transaction's command.
func (d *entryDecoder) txn(kind commandKind) *Txn {
	r := &d.Reader
	if len(d.txns) == cap(d.txns) {
		d.txns = make([]txnBuffer, 0, cap(d.commands)) // earlier commands keep the old array
	}
	d.txns = d.txns[:len(d.txns)+1]
	buf := &d.txns[len(d.txns)-1]
	t := &buf.txn
	t.ID, t.Partition, t.Epoch = r.ID(), placement.PartitionID(r.Uvarint32()), placement.Epoch(r.Uvarint())
	truth := func() bool {
		v := r.U8()
		if v > 1 {
			r.Fail(fmt.Errorf("%d where 0 or 1 should be", v))
		}
		return v == 1
	}
	switch kind {
	case kindPrepare, kindStage:
		t.Prepare = &buf.prepare
		if kind == kindStage {
			if t.Prepare.Participants = r.Partitions(); len(t.Prepare.Participants) == 0 {
				r.Fail(errors.New("staged without participants"))
			}
		}
		p := t.Prepare
		p.CoordinatorPartition = placement.PartitionID(r.Uvarint32())
		if kind == kindStage && p.CoordinatorPartition != t.Partition {
			r.Fail(errors.New("staged outside the coordinator partition"))
		}
		p.Deadline, p.FirstAttempt, p.Part = r.Time(), r.Time(), r.Part()
	case kindConfirm:
		t.Confirm = &buf.confirm
		t.Confirm.At = r.Time()
	case kindReject:
		t.Reject = &Reject{}
	case kindPoll:
		t.Poll = &Poll{Deny: truth(), Raise: r.Time()}
	case kindDecide, kindDecideWrite:
		if kind == kindDecideWrite {
			t.Request = readRequest(r)
		}
		t.Decide = &Decide{MaxP: r.Time(), Participants: r.Partitions(), Part: r.Part()}
	case kindDecideBulk:
		t.Decide = &Decide{MaxP: r.Time(), Participants: r.Partitions(), Bulk: readBulk(r)}
	case kindResolve:
		t.Resolve = &buf.resolve
		t.Resolve.Commit, t.Resolve.At = truth(), r.Time()
	case kindPushTxn:
		t.Push = &PushTxn{Abort: truth(), Raise: r.Time()}
	case kindCommit, kindCommitWrite:
		if kind == kindCommitWrite {
			t.Request = readRequest(r)
		}
		t.Commit = &Commit{Parts: readParts(r)}
	case kindForget:
		t.Forget = &Forget{}
	}
	if err := t.checkRequest(); err != nil {
		r.Fail(err)
	}
	return t
}

// txnRow identifies a transaction record.
type txnRow struct {
	txnKey
	role mvcc.Role
}

// txn runs one step of a transaction, and adds its response to the digest.
func (a *applier) txn(c *Command, r *Result) error {
	t := c.Txn
	rejected := func(code api.Code, detail string) error {
		r.Wire.Error, r.Detail = &api.Error{Code: code, Epoch: uint64(a.meta.epoch)}, detail
		a.fold(opResult, nil, uint64(code))
		return nil
	}
	if !a.view.check(t.Partition, t.Epoch) {
		return rejected(api.CodeStaleEpoch, a.view.notOwnedDetail(a.m.group, t.Partition, t.Epoch))
	}
	if t.Commit != nil {
		for i := range t.Commit.Parts {
			if p := t.Commit.Parts[i].Partition; !a.view.check(p, t.Epoch) {
				return rejected(api.CodeStaleEpoch, a.view.notOwnedDetail(a.m.group, p, t.Epoch))
			}
		}
	}
	if a.view.awaitsMap(t) {
		return rejected(api.CodeStaleEpoch, "the collection "+movedDetail)
	}
	if (t.Prepare != nil || t.Decide != nil || t.Commit != nil) && a.overBudget() {
		return rejected(api.CodeUnavailable, overBudgetDetail)
	}
	a.derivedBefore = a.derivedBytes
	var response txn.Response
	var err error
	switch {
	case t.Prepare != nil:
		if a.m.txns.prepared[txnKey{t.Partition, t.ID}] == nil && (len(a.m.txns.prepared) >= maxPrepared || a.m.txns.bytes >= maxPreparedBytes) {
			return rejected(api.CodeOverloaded, "too many transactions wait for their decision")
		}
		response, err = a.prepare(a.reserve(c.Time, t), t)
	case t.Decide != nil:
		response, err = a.decideTxn(a.reserve(c.Time, t), t)
	case t.Resolve != nil:
		if _, staged := a.staged(txnKey{t.Partition, t.ID}); staged {
			return rejected(api.CodeBadRequest, "it is staged here, and home decides")
		}
		if h := a.m.txns.prepared[txnKey{t.Partition, t.ID}]; h != nil && t.Resolve.Commit && t.Resolve.At < h.rec.At {
			return rejected(api.CodeBadRequest, "a commit timestamp below the prepare timestamp")
		}
		response, err = a.resolve(t)
	case t.Push != nil:
		response, err = a.pushTxn(t)
	case t.Commit != nil:
		response, err = a.commitTxn(a.reserve(c.Time, t), t)
	case t.Forget != nil:
		response, err = a.forget(t)
	case t.Confirm != nil:
		if h := a.m.txns.prepared[txnKey{t.Partition, t.ID}]; h != nil && (len(h.rec.Participants) == 0 || t.Confirm.At < h.rec.At) {
			return rejected(api.CodeBadRequest, "not staged here, or a commit timestamp below the prepare timestamp")
		}
		response, err = a.confirm(t)
	case t.Reject != nil:
		response, err = a.reject(t)
	case t.Poll != nil:
		response, err = a.poll(t)
	}
	if err != nil {
		return err
	}
	if len(a.responses) == cap(a.responses) {
		a.responses = make([]txn.Response, 0, len(a.m.decoder.commands))
	}
	a.responses = append(a.responses, response)
	r.Txn = &a.responses[len(a.responses)-1]
	var code uint64
	if response.Conflict != nil {
		code = uint64(response.Conflict.Code)
	}
	a.fold(opResult, nil, uint64(response.State), uint64(response.At), code)
	return nil
}

// reserve returns the earliest timestamp of a step. It reserves timestamps for the positions of the step's txn.Order.
func (a *applier) reserve(at hlc.Timestamp, t *Txn) hlc.Timestamp {
	for _, p := range t.Parts() {
		if o := p.Order; o.Inserts > 0 {
			return max(at, a.meta.clock+1, o.After+1) + hlc.Timestamp(o.Inserts-1)
		}
	}
	return at
}

// prepare casts the vote of a participant, or stages the transaction at the coordinator partition.
func (a *applier) prepare(at hlc.Timestamp, t *Txn) (txn.Response, error) {
	k := txnKey{t.Partition, t.ID}
	if h := a.m.txns.prepared[k]; h != nil {
		return txn.Response{State: txn.Prepared, At: h.rec.At, Duplicate: true}, nil
	}
	staged := len(t.Prepare.Participants) > 0
	no := txn.VotedNo
	if staged {
		no = txn.Aborted
		if response, found, err := a.decided(k); found || err != nil {
			return response, err
		}
	} else if state, found, err := a.participantOutcome(k); found && !(mutant.On(mutant.LatePrepare) && state == txn.Done) || err != nil {
		return txn.Response{State: state, Duplicate: true}, err
	}
	if a.expired(t.ID) {
		return txn.Response{State: txn.Expired}, nil
	}
	ts := max(at, a.meta.clock+1)
	intents, conflict, err := a.evaluatePart(t, t.Partition, &t.Prepare.Part, ts)
	switch {
	case err != nil:
		return txn.Response{}, err
	case conflict != nil:
		a.storeOutcome(k, no)
		return txn.Response{State: no, Conflict: conflict}, nil
	}
	if ts, err = a.nextTimestamp(at); err != nil {
		return txn.Response{}, err
	}
	rec := txn.PreparedRecord{
		Participants:         t.Prepare.Participants,
		By:                   t.Prepare.Part.By,
		CoordinatorPartition: t.Prepare.CoordinatorPartition, At: ts, Deadline: t.Prepare.Deadline,
		FirstAttempt: t.Prepare.FirstAttempt,
		Reads:        t.Prepare.Part.Reads, Ranges: t.Prepare.Part.Ranges, Intents: intents,
	}
	if mutant.On(mutant.ReadsUnlocked) {
		rec.Reads, rec.Ranges = nil, nil
	}
	// The lock table outlives the entry, so it needs its own copy of the record.
	a.row = rec.Append(a.row[:0])
	h, err := newPreparedTxn(k, bytes.Clone(a.row))
	if err != nil {
		return txn.Response{}, err
	}
	a.change(lockChange{add: h})
	return txn.Response{State: txn.Prepared, At: ts}, a.setRecord(k, mvcc.RolePrepared, a.row)
}

// staged returns the status of a transaction that is staged at this partition, and reports whether it is.
func (a *applier) staged(k txnKey) (txn.Response, bool) {
	if h := a.m.txns.prepared[k]; h != nil && len(h.rec.Participants) > 0 {
		return h.staged(), true
	}
	return txn.Response{}, false
}

// decided returns the coordinator partition's stored decision, and reports whether there is one.
func (a *applier) decided(k txnKey) (txn.Response, bool, error) {
	if rec := a.m.txns.committed[k]; rec != nil {
		return txn.Response{State: txn.Committed, At: rec.At, Duplicate: true}, true, nil
	}
	if a.expired(k.id) {
		return txn.Response{}, false, nil // ignore an expired outcome whose row is not deleted yet
	}
	id := api.RequestID(k.id)
	b, found, err := a.findResult(k.partition, &id, ofRequest|ofCoordinator)
	if err != nil || !found {
		return txn.Response{}, false, err
	}
	response, err := decodeDecision(b)
	response.Duplicate = true
	return response, err == nil, err
}

// decideTxn is the commit point of a transaction that was not staged.
func (a *applier) decideTxn(at hlc.Timestamp, t *Txn) (txn.Response, error) {
	k := txnKey{t.Partition, t.ID}
	known, err := a.knownRequest(t)
	if err != nil {
		return txn.Response{}, err
	}
	if response, found, err := a.decided(k); found || err != nil {
		response.Write = known
		return response, err
	}
	if response, found := a.staged(k); found {
		return response, nil
	}
	switch {
	case a.expired(t.ID) || a.expiredRequest(t):
		return txn.Response{State: txn.Expired}, nil
	case known != nil: // another attempt of the request has a result
		a.storeOutcome(k, txn.Aborted)
		return txn.Response{State: txn.Aborted, Duplicate: true, Write: known}, nil
	}
	at = max(at, t.Decide.MaxP)
	if t.isBulk() {
		return a.decideBulk(at, t)
	}
	intents, conflict, err := a.evaluatePart(t, t.Partition, &t.Decide.Part, max(at, a.meta.clock+1))
	switch {
	case err != nil:
		return txn.Response{}, err
	case conflict != nil:
		a.storeOutcome(k, txn.Aborted)
		return txn.Response{State: txn.Aborted, Conflict: conflict}, nil
	}
	c, err := a.nextTimestamp(at)
	if err != nil {
		return txn.Response{}, err
	}
	if err := a.applyIntents(t.Partition, t.Decide.Part.By, intents, c); err != nil {
		return txn.Response{}, err
	}
	if err := a.recordDecision(k, c, t.Decide.Participants); err != nil {
		return txn.Response{}, err
	}
	response := txn.Response{State: txn.Committed, At: c}
	if t.Request != nil {
		response.Write, err = a.recordWrite(t, &intents[0], c)
	}
	return response, err
}

// recordDecision stores the commit of a transaction over several partitions: as a committed record, from which
// recovery resolves the participants, and as a result under its ID.
func (a *applier) recordDecision(k txnKey, c hlc.Timestamp, participants []placement.PartitionID) error {
	if len(participants) > 0 {
		rec := &txn.CommittedRecord{At: c, Participants: participants}
		a.change(lockChange{of: true, committed: k, record: rec})
		a.row = rec.Append(a.row[:0])
		if err := a.setRecord(k, mvcc.RoleCommitted, a.row); err != nil {
			return err
		}
	}
	return a.recordCommit(k, c)
}

// recordCommit stores a commit under the transaction's ID, in the same entry as its effects.
func (a *applier) recordCommit(k txnKey, c hlc.Timestamp) error {
	if mutant.On(mutant.CommitUnrecorded) {
		return nil
	}
	id := api.RequestID(k.id)
	return a.storeResult(&id, k.partition, &Result{Wire: api.WriteResult{Time: uint64(c)}}, false)
}

// resolve applies the decision at a participant.
func (a *applier) resolve(t *Txn) (txn.Response, error) {
	k := txnKey{t.Partition, t.ID}
	done := txn.Response{State: txn.Done}
	h := a.m.txns.prepared[k]
	if h == nil {
		_, found, err := a.participantOutcome(k)
		if found || err != nil || a.expired(t.ID) {
			return done, err
		}
		a.storeOutcome(k, txn.Done)
		return done, nil
	}
	if t.Resolve.Commit {
		// Once the locks are released, new writes must get timestamps above the commit timestamp.
		if !mutant.On(mutant.ClockUnraised) {
			a.raise(t.Resolve.At)
		}
		if err := a.applyIntents(k.partition, h.rec.By, h.rec.Intents, t.Resolve.At); err != nil {
			return done, err
		}
	}
	return done, a.release(h)
}

// release deletes a prepared record and releases its locks. A participant also stores the outcome Done.
func (a *applier) release(h *preparedTxn) error {
	a.change(lockChange{remove: h})
	if err := a.deleteRecord(h.txnKey, mvcc.RolePrepared); err != nil || a.expired(h.id) || len(h.rec.Participants) > 0 {
		return err
	}
	a.storeOutcome(h.txnKey, txn.Done)
	return nil
}

// confirm commits a staged transaction at the coordinator partition.
func (a *applier) confirm(t *Txn) (txn.Response, error) {
	k := txnKey{t.Partition, t.ID}
	h := a.m.txns.prepared[k]
	if h == nil {
		if response, found, err := a.decided(k); found || err != nil {
			return response, err
		}
		if a.expired(t.ID) {
			return txn.Response{State: txn.Expired}, nil
		}
		return txn.Response{}, nil
	}
	c := t.Confirm.At
	a.raise(c) // as in resolve
	if err := a.applyIntents(k.partition, h.rec.By, h.rec.Intents, c); err != nil {
		return txn.Response{}, err
	}
	if err := a.release(h); err != nil {
		return txn.Response{}, err
	}
	return txn.Response{State: txn.Committed, At: c}, a.recordDecision(k, c, h.rec.Participants)
}

// reject aborts a transaction at the coordinator partition, after a participant has voted no.
func (a *applier) reject(t *Txn) (txn.Response, error) {
	k := txnKey{t.Partition, t.ID}
	if response, found, err := a.decided(k); found || err != nil {
		return response, err
	}
	if h := a.m.txns.prepared[k]; h != nil {
		if err := a.release(h); err != nil {
			return txn.Response{}, err
		}
	}
	if a.expired(t.ID) {
		return txn.Response{State: txn.Expired}, nil
	}
	a.storeOutcome(k, txn.Aborted)
	return txn.Response{State: txn.Aborted}, nil
}

// poll runs a Poll.
func (a *applier) poll(t *Txn) (txn.Response, error) {
	k := txnKey{t.Partition, t.ID}
	if h := a.m.txns.prepared[k]; h != nil {
		return txn.Response{State: txn.Prepared, At: h.rec.At, Duplicate: true}, nil
	}
	if state, found, err := a.participantOutcome(k); found || err != nil {
		return txn.Response{State: state, Duplicate: true}, err
	}
	switch {
	case a.expired(t.ID):
		return txn.Response{State: txn.Expired}, nil
	case t.Poll.Deny && mutant.On(mutant.DenyUnwritten):
		return txn.Response{State: txn.VotedNo}, nil
	case t.Poll.Deny:
		a.storeOutcome(k, txn.VotedNo)
		return txn.Response{State: txn.VotedNo}, nil
	}
	if !mutant.On(mutant.PollRaisesNothing) {
		a.raise(t.Poll.Raise)
	}
	return txn.Response{State: txn.None}, nil
}

// raise advances the clock without writing a version.
func (a *applier) raise(to hlc.Timestamp) {
	if to > a.meta.clock {
		a.meta.clock = to
		a.meta.ceiling = max(a.meta.ceiling, to)
		a.dirtyB = true
	}
	a.fold(opState, nil, uint64(a.meta.clock))
}

// pushTxn runs a PushTxn.
func (a *applier) pushTxn(t *Txn) (txn.Response, error) {
	k := txnKey{t.Partition, t.ID}
	if response, found, err := a.decided(k); found || err != nil {
		return response, err
	}
	if response, found := a.staged(k); found {
		if t.Push.Abort && mutant.On(mutant.StagedAborted) {
			return a.reject(t)
		}
		return response, nil
	}
	switch {
	case a.expired(t.ID): // it can no longer commit
		return txn.Response{State: txn.Expired}, nil
	case t.Push.Abort && mutant.On(mutant.AbortUnwritten):
		return txn.Response{State: txn.Aborted}, nil
	case t.Push.Abort:
		a.storeOutcome(k, txn.Aborted)
		return txn.Response{State: txn.Aborted}, nil
	}
	if !mutant.On(mutant.AskRaisesNothing) {
		a.raise(t.Push.Raise)
	}
	return txn.Response{State: txn.None}, nil
}

// commitTxn runs a one-phase Commit.
func (a *applier) commitTxn(at hlc.Timestamp, t *Txn) (txn.Response, error) {
	coordinator := txnKey{t.Partition, t.ID}
	known, err := a.knownRequest(t)
	if err != nil {
		return txn.Response{}, err
	}
	if response, found, err := a.decided(coordinator); found || err != nil {
		response.Write = known
		return response, err
	}
	if response, found := a.staged(coordinator); found {
		return response, nil // staged before a move brought all its partitions here
	}
	switch {
	case a.expired(t.ID) || a.expiredRequest(t):
		return txn.Response{State: txn.Expired}, nil
	case known != nil: // this or another attempt has a result
		return txn.Response{State: txn.Aborted, Duplicate: true, Write: known}, nil
	}
	abort := func(why *txn.Conflict) (txn.Response, error) {
		a.storeOutcome(coordinator, txn.Aborted)
		return txn.Response{State: txn.Aborted, Conflict: why}, nil
	}
	ts := max(at, a.meta.clock+1)
	all := make([][]txn.Intent, len(t.Commit.Parts))
	for i := range t.Commit.Parts {
		p := &t.Commit.Parts[i]
		if p.Partition != t.Partition {
			// Before the partition moved here, another coordinator may have sent it a step of the same transaction,
			// and left an outcome.
			_, found, err := a.participantOutcome(txnKey{p.Partition, t.ID})
			if err != nil {
				return txn.Response{}, err
			}
			if found {
				return abort(nil)
			}
		}
		var conflict *txn.Conflict
		if all[i], conflict, err = a.evaluatePart(t, p.Partition, &p.Part, ts); err != nil {
			return txn.Response{}, err
		}
		if conflict != nil {
			return abort(conflict)
		}
	}
	if t.Request != nil && t.Request.Rejected != nil {
		row, err := a.recordRejection(t)
		return txn.Response{State: txn.Aborted, Write: row}, err
	}
	c, err := a.nextTimestamp(at)
	if err != nil {
		return txn.Response{}, err
	}
	for i := range t.Commit.Parts {
		k := txnKey{t.Commit.Parts[i].Partition, t.ID}
		err := a.applyIntents(k.partition, t.Commit.Parts[i].Part.By, all[i], c)
		switch h := a.m.txns.prepared[k]; {
		case err != nil:
		case h != nil:
			err = a.release(h)
		case k != coordinator:
			a.storeOutcome(k, txn.Done)
		}
		if err != nil {
			return txn.Response{}, err
		}
	}
	response := txn.Response{State: txn.Committed, At: c}
	if t.Request == nil {
		return response, a.recordCommit(coordinator, c)
	}
	// The transaction's own ID needs no result, because nothing was prepared under it.
	response.Write, err = a.recordWrite(t, &all[slices.IndexFunc(t.Commit.Parts, t.isCoordinatorPart)][0], c)
	return response, err
}

// forget deletes the committed record. The commit stays stored under the transaction's ID.
func (a *applier) forget(t *Txn) (txn.Response, error) {
	k := txnKey{t.Partition, t.ID}
	rec := a.m.txns.committed[k]
	if rec == nil {
		return txn.Response{State: txn.None}, nil
	}
	a.change(lockChange{of: true, committed: k})
	return txn.Response{State: txn.Committed, At: rec.At}, a.deleteRecord(k, mvcc.RoleCommitted)
}

// expired reports whether an ID is below the request horizon. Its outcomes may have been deleted, so no new vote or
// decision is allowed.
func (a *applier) expired(id txn.ID) bool { return hlc.Timestamp(id.Time) < a.meta.requests }

// change updates Apply's lock table, and queues the change for the readers' copy.
func (a *applier) change(c lockChange) {
	a.m.txns.apply(&c)
	a.changes = append(a.changes, c)
}
