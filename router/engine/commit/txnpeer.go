package commit

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// step is one command of a transaction, in flight to its group's leader.
type step struct {
	x      *fsm.Txn
	born   hlc.Timestamp   // start of the first attempt: the age in conflicts
	free   bool            // the transaction holds nothing elsewhere, so it may wait for any other (Group.ProposeTxn)
	later  bool            // no caller waits for it
	built  placement.Epoch // the epoch from which its writes were derived; 0: no writes
	answer txn.Response
	err    error // no response; the command may have arrived, unless the error rules that out
}

// route sets the command's routing epoch.
func (s *step) route(v *placement.View) {
	if s.x.Epoch = v.Epoch; s.built != 0 {
		s.x.Epoch = v.EffectiveEpoch(s.built)
	}
}

// steps makes one attempt to deliver commands of one group to its leader, local or remote.
func (r *Committer) steps(ctx context.Context, v *placement.View, steps []*step, attempt int) {
	for _, s := range steps {
		s.route(v)
	}
	id := v.Owner(steps[0].x.Partition)
	group, node := r.Locate(v, id, attempt)
	switch {
	case group != nil:
		r.proposeSteps(ctx, group, steps)
		return
	case node == "":
		for _, s := range steps {
			s.err = router.NotLeaderHere(id, "", router.Subject{})
		}
		return
	}
	commands := make([]fsm.Command, len(steps))
	for i, s := range steps {
		commands[i].Txn = s.x
	}
	body := stepsHead(id, steps[0], r.Opts.Clock.Now())
	fail := func(err error) {
		for _, s := range steps {
			s.err = err
		}
	}
	body, err := fsm.AppendEntry(body, commands)
	if err != nil {
		fail(err)
		return
	}
	response, err := r.Call(ctx, node, api.KindGroupTxn, body, len(steps))
	if err != nil {
		r.NoteLeaderError(id, err)
		fail(err)
		return
	}
	if err := decodeSteps(response, steps); err != nil {
		fail(&api.ConnError{Sent: true, Err: fmt.Errorf("node %s: %w", node, err)})
		return
	}
	r.NoteLeader(id, node)
	for _, s := range steps {
		if rejection, ok := errors.AsType[*api.Error](s.err); ok && rejection.Code == api.CodeNotLeader {
			r.NoteLeader(id, placement.NodeID(rejection.Leader))
		}
	}
}

// stepsHead encodes the header of commands for another node:
//
//	| version u8 | group uvarint | flags u8 | born u64 | now u64 | entry |
func stepsHead(id placement.GroupID, first *step, now hlc.Timestamp) []byte {
	b := binary.AppendUvarint([]byte{router.PeerVersion}, uint64(id))
	b = binary.BigEndian.AppendUint64(append(b, first.flags()), uint64(first.born))
	return binary.BigEndian.AppendUint64(b, uint64(now))
}

// proposeSteps proposes steps concurrently in a local group.
func (r *Committer) proposeSteps(ctx context.Context, g router.Group, steps []*step) {
	r.countSteps(ctx, steps)
	// Steps that need not wait start asynchronously; each of the others blocks a goroutine. An asynchronous
	// step writes to a copy, because it may finish after ctx ends.
	type started struct {
		own  step
		done chan struct{}
	}
	pending := make([]*started, len(steps))
	var slow []*step
	for i, s := range steps {
		x := &started{own: *s, done: make(chan struct{})}
		if (s.later || len(steps) > 1) && x.own.start(g, func() { close(x.done) }) {
			pending[i] = x
		} else {
			slow = append(slow, s)
		}
	}
	r.Parallel(len(slow), func(i int) {
		s := slow[i]
		s.take(g.ProposeTxn(ctx, fsm.Command{Txn: s.x}, s.born, s.free))
	})
	for i, x := range pending {
		if x == nil {
			continue
		}
		select {
		case <-x.done:
			*steps[i] = x.own
		case <-ctx.Done():
			steps[i].err = shardgroup.ErrOutcomeUnknown
		}
	}
}

// start proposes the step asynchronously in a local group, and calls done with the result stored. done must
// not block. start returns false if the step has to wait first.
func (s *step) start(g router.Group, done func()) bool {
	begin := g.StartTxn
	if s.later {
		begin = g.ProposeDeferred
	}
	return begin(fsm.Command{Txn: s.x}, func(res fsm.Result, err error) {
		s.take(res, err)
		done()
	})
}

// take stores the result of the command.
func (s *step) take(res fsm.Result, err error) {
	switch {
	case err != nil:
		s.err = err
	case res.Wire.Error != nil:
		e := *res.Wire.Error
		e.Message = res.Detail
		s.err = &e
	case res.Txn == nil:
		s.err = shardgroup.ErrOutcomeUnknown
	default:
		s.answer = *res.Txn
	}
}

// The flags of a request apply to all its steps.
const (
	flagFree  = 1
	flagLater = 2
)

func (s *step) flags() (f byte) {
	if s.free {
		f |= flagFree
	}
	if s.later {
		f |= flagLater
	}
	return f
}

// serveSteps serves KindGroupTxn. The response is:
//
//	| version u8 | for each: kind u8 = 0 result, 1 error (length uvarint, Error), 2 blocker's ID 24 |
func (r *Committer) serveSteps(ctx context.Context, body []byte) ([]byte, error) {
	id, theirs, steps, e := decodeStepsBody(body)
	if e != nil {
		return nil, e
	}
	g, e := r.LocalLeader(id)
	if e != nil {
		return nil, e
	}
	for _, s := range steps {
		if p := s.x.Prepare; p != nil {
			// Convert the deadline from the sender's clock to this node's, which enforces it.
			left := min(max(p.Deadline.Time().Sub(theirs.Time()), 0), maxTxnTimeout)
			p.Deadline = r.Opts.Clock.Now().Add(left)
		}
		if writesUnknownCollection(r.Opts.Placement.View(), s.x) {
			// The new catalog moves this node's clock past the creation, so the commit comes after it.
			if _, err := r.Opts.Placement.Refresh(ctx); err != nil {
				return nil, r.ToReadError(err, router.Subject{})
			}
		}
	}
	r.proposeSteps(ctx, g, steps)
	return r.appendSteps([]byte{router.PeerVersion}, steps), nil
}

// writesUnknownCollection reports whether a command writes to a collection that was created after a view.
func writesUnknownCollection(v *placement.View, x *fsm.Txn) bool {
	isUnknown := func(w txn.Write) bool { return w.Collection > v.NextCollection && !unique.IsEntries(w.Collection) }
	for _, part := range x.Parts() {
		if slices.ContainsFunc(part.Writes, isUnknown) {
			return true
		}
	}
	return false
}

// decodeStepsBody decodes a request of steps, with the sender's clock.
func decodeStepsBody(body []byte) (placement.GroupID, hlc.Timestamp, []*step, *api.Error) {
	d := router.ReadPeer(body)
	id := placement.GroupID(d.Uvarint32())
	flags, born, theirs := d.U8(), d.Time(), d.Time()
	if d.Err() != nil {
		return 0, 0, nil, api.Refuse(api.CodeBadRequest, "the commands from another node are malformed, or of another version: %v", d.Err())
	}
	commands, err := fsm.DecodeEntry(d.B)
	if err != nil || slices.ContainsFunc(commands, func(c fsm.Command) bool { return c.Txn == nil }) {
		return 0, 0, nil, api.Refuse(api.CodeBadRequest, "the commands from another node are not a transaction's: %v", err)
	}
	steps := make([]*step, len(commands))
	for i := range commands {
		steps[i] = &step{x: commands[i].Txn, born: born, free: flags&flagFree != 0, later: flags&flagLater != 0}
	}
	return id, theirs, steps, nil
}

// appendSteps encodes the results of steps for decodeSteps.
func (r *Committer) appendSteps(out []byte, steps []*step) []byte {
	for _, s := range steps {
		var back *shardgroup.YieldError
		switch {
		case s.err == nil:
			out = s.answer.Append(append(out, 0))
		case errors.As(s.err, &back):
			out = txn.AppendID(append(out, 2), back.Holder)
		default:
			rejection := api.Append(nil, r.ToError(s.err, router.Subject{}))
			out = append(binary.AppendUvarint(append(out, 1), uint64(len(rejection))), rejection...)
		}
	}
	return out
}

func decodeSteps(b []byte, steps []*step) error {
	d := router.ReadPeer(b)
	for _, s := range steps {
		switch k := d.U8(); k {
		case 0:
			s.answer.Decode(&d)
		case 1:
			var rejection api.Error
			if err := api.Decode(d.Bytes(64<<10), &rejection); err != nil {
				return err
			}
			s.err = &rejection
		case 2:
			s.err = &shardgroup.YieldError{Holder: d.ID()}
		default:
			d.Fail(fmt.Errorf("answer of kind %d", k))
		}
	}
	return d.End()
}

// Step delivers one command for a leader that resolves transactions (shardgroup.Resolver).
func (r *Committer) Step(ctx context.Context, x *fsm.Txn) (txn.Response, error) {
	var p router.Backoff
	for attempt := 0; ; attempt++ {
		s := step{x: x}
		r.steps(ctx, r.Opts.Placement.View(), []*step{&s}, attempt)
		if s.err == nil {
			return s.answer, nil
		}
		e := r.ToError(s.err, router.Subject{})
		if !router.IsTransient(e.Code) && !e.Code.Unknown() || !p.Wait(ctx, r.Opts.AttemptTimeout) {
			return txn.Response{}, s.err
		}
		r.RefreshFor(ctx, e)
	}
}

// Decision reads a transaction's outcome from its coordinator partition (shardgroup.Resolver).
func (r *Committer) Decision(ctx context.Context, coordinator placement.PartitionID, id txn.ID) (txn.Response, error) {
	v := r.Opts.Placement.View()
	a, e := r.txnReadCall.Do(ctx, v, router.Subject{}, &txnRead{what: readDecision, group: v.Owner(coordinator), epoch: v.Epoch, coordinator: coordinator, id: id})
	if e != nil {
		return txn.Response{}, e
	}
	return a.Response, nil
}

// txnRead reads transaction state at one group's leader.
type txnRead struct {
	what  uint8
	group placement.GroupID
	epoch placement.Epoch

	coordinator placement.PartitionID // with readDecision
	id          txn.ID                // with readDecision
	verify      []fsm.PartitionPart   // with readVerify
	list        api.TxnListRequest    // with readList
}

const (
	readDecision = 0 // the outcome that the coordinator partition has stored
	readVerify   = 1 // whether a read set is unchanged
	readList     = 2 // the transactions that hold locks or wait
)

func (q *txnRead) GroupID() placement.GroupID { return q.group }

func (q *txnRead) Fields(c *router.Codec) {
	c.Version()
	router.Byte(c, &q.what)
	router.Uvarint(c, &q.group)
	router.Uvarint(c, &q.epoch)
	switch q.what {
	case readDecision:
		router.Uvarint(c, &q.coordinator)
		router.TxnID(c, &q.id)
	case readVerify:
		router.List(c, &q.verify, 4, txn.MaxParticipants, func(c *router.Codec, p *fsm.PartitionPart) {
			router.Uvarint(c, &p.Partition)
			router.Custom(c, &p.Part, txn.AppendPart, (*txn.Reader).Part)
		})
	case readList:
		router.Fixed64(c, &q.list.Time)
		router.Bytes(c, &q.list.Random, len(api.RequestID{}.Random))
	default:
		c.Reject("read %d", q.what)
	}
}

// txnReadResponse is a list for readList, and an Answer otherwise.
type txnReadResponse struct {
	txn.Response
	list *api.TxnList
}

func (a *txnReadResponse) Expect(q *txnRead) {
	if q.what == readList {
		a.list = new(api.TxnList)
	}
}

func (a *txnReadResponse) Fields(c *router.Codec) {
	if a.list != nil {
		router.Body(c, a.list)
		return
	}
	router.Custom(c, &a.Response, func(dst []byte, a *txn.Response) []byte { return a.Append(dst) }, func(r *txn.Reader) (a txn.Response) {
		a.Decode(r)
		return a
	})
}

func (r *Committer) txnReadLocal(ctx context.Context, g router.Group, q *txnRead) (a *txnReadResponse, err error) {
	a = new(txnReadResponse)
	switch q.what {
	case readDecision:
		a.Response, err = g.Decision(ctx, q.coordinator, q.epoch, q.id)
	case readVerify:
		a.Conflict, err = g.Verify(ctx, q.verify, q.epoch)
	case readList:
		a.list, err = r.listLocal(q, g)
	}
	return a, err
}

// countSteps adds the writes of steps to the load counters.
func (r *Committer) countSteps(ctx context.Context, steps []*step) {
	v := r.Opts.Placement.View()
	locality := r.Locality(ctx, v)
	for _, s := range steps {
		for p, part := range s.x.Parts() {
			for i := range part.Writes {
				r.Loads.Served(v, p, part.Writes[i].Collection, part.Writes[i].ID, locality, true)
			}
		}
	}
}
