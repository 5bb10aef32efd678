package cdc

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"math/bits"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/txn/hlc"
)

// A consumer group has no coordinator. Each request of a worker is a transaction on the group's state, at
// any node. A worker gives up slots only when it fetches, and then has no batch in progress. So two workers
// process the same document at once only after one of them has timed out.

const (
	defaultWorkerTimeout = 30 * time.Second
	maxWorkerTimeout     = time.Hour
	// consumeRound bounds the wait of a fetch, and so the time until a waiting worker shares its slots.
	consumeRound   = 2 * time.Second
	maxWorkers     = 256
	maxWorkerName  = 100
	defaultEvents  = 1000
	maxFetchEvents = 10_000
)

// consume commits a worker's last batch, and then returns the next one, keeps the worker alive or removes it.
// The group's owner may do so, and a user who may read and manage the whole collection.
func consume(ctx context.Context, s *engine.Session, req *api.ConsumeRequest) (*api.ConsumePage, error) {
	timeout := cmp.Or(time.Duration(req.TimeoutMillis)*time.Millisecond, defaultWorkerTimeout)
	switch {
	case req.Worker == "" || len(req.Worker) > maxWorkerName || !utf8.ValidString(req.Worker):
		return nil, api.Refuse(api.CodeBadRequest, "the name of a worker must have 1 to %d bytes of UTF-8", maxWorkerName)
	case timeout < time.Second || timeout > maxWorkerTimeout:
		return nil, api.Refuse(api.CodeBadRequest, "the timeout of a worker must be between a second and an hour, not %s", timeout)
	case req.Action > api.ConsumeLeave:
		return nil, api.Refuse(api.CodeBadRequest, "unknown action %d of a worker", req.Action)
	case req.MaxEvents > maxFetchEvents:
		return nil, api.Refuse(api.CodeBadRequest, "a batch has at most %d events, not %d", maxFetchEvents, req.MaxEvents)
	}
	ctx, cancel := s.Engine().WithDeadline(ctx)
	defer cancel()
	c, err := findConsumer(ctx, s.Engine(), req.Group)
	if err != nil {
		return nil, err
	}
	if err := mayWork(s, c); err != nil {
		return nil, err
	}
	done, err := c.decodeReceipt(ctx, req.Commit)
	if err != nil {
		return nil, err
	}
	st, err := c.update(ctx, func(st *consumerState) error {
		if err := st.commit(req.Worker, done); err != nil {
			return err
		}
		return st.act(req.Worker, req.Action, s.Engine().Opts.Clock.Now(), timeout)
	})
	if err != nil || req.Action != api.ConsumeFetch {
		return &api.ConsumePage{}, err
	}
	return c.fetch(ctx, s, st, req, min(time.Duration(req.WaitMillis)*time.Millisecond, timeout/3, consumeRound))
}

// mayWork admits only workers that see all events of the group, because a commit also passes the others.
func mayWork(s *engine.Session, c *consumer) error {
	switch name := c.collection(); {
	case c.IsSink():
		return api.Refuse(api.CodeBadRequest, "%s is a sink, which has no workers", c.Name)
	case c.ownedBy(s.Engine().Auth.ScopeOf(s.Principal())):
		return router.AsError(s.Authorize(api.KindWatch, &api.WatchRequest{Collection: name}))
	default:
		return cmp.Or(s.Require(api.RightRead, name), s.Require(api.RightManage, name))
	}
}

// fetch returns the pending events of a worker's slots.
func (c *consumer) fetch(ctx context.Context, s *engine.Session, st *consumerState, req *api.ConsumeRequest, wait time.Duration) (*api.ConsumePage, error) {
	next := receipt{slots: st.slotsOf(req.Worker), generation: st.Generation}
	if next.slots == 0 {
		router.Pause(ctx, wait/4) // until other workers have given up some
		return &api.ConsumePage{}, nil
	}
	from := st.oldest(next.slots)
	if mutant.On(mutant.ConsumerSkipsTakeover) {
		from = st.Slots[bits.TrailingZeros64(next.slots)].Position
	}
	limit := cmp.Or(int(req.MaxEvents), defaultEvents)
	scanned := uint32(limit * len(st.Slots) / bits.OnesCount64(next.slots)) // the feed also has the others' events
	var events []api.FeedEvent
	for began, more := time.Now(), true; more && len(events) == 0; {
		left := max(wait-time.Since(began), 0)
		page, err := c.read(ctx, s, api.WatchRequest{From: from, WaitMillis: uint32(left.Milliseconds()), MaxEvents: scanned})
		if err != nil {
			return nil, err
		}
		events = slices.DeleteFunc(page.Events, func(e api.FeedEvent) bool { return !st.isPending(&e, next.slots) })
		from, more = page.Until, time.Since(began) < wait-time.Millisecond || page.More && time.Since(began) < consumeRound
	}
	if len(events) > limit {
		events, from = events[:limit], events[limit-1].Place
	}
	next.until, next.events = from, uint64(len(events))
	if len(events) > 0 {
		return &api.ConsumePage{Events: events, Receipt: c.encodeReceipt(next)}, nil
	}
	if bytes.Compare(from, st.oldest(next.slots)) <= 0 {
		return &api.ConsumePage{}, nil
	}
	// The positions must pass the events of other slots, or the history lease would stay behind.
	_, err := c.update(ctx, func(st *consumerState) error {
		_ = st.commit(req.Worker, next) // if the worker was replaced, its successor passes them
		return nil
	})
	return &api.ConsumePage{}, err
}

func (st *consumerState) slotsOf(worker string) (slots uint64) {
	for i := range st.Slots {
		if st.Slots[i].Worker == worker {
			slots |= 1 << i
		}
	}
	return slots
}

var errFenced = api.Refuse(api.CodeWorkerFenced, "the worker has timed out, and its partitions were reassigned (fetch again without a commit)")

// commit moves the positions past a batch. It succeeds without effect if they are past it already.
func (st *consumerState) commit(worker string, r receipt) error {
	var behind []*consumerSlot
	for i := range st.Slots {
		slot := &st.Slots[i]
		if r.slots&(1<<i) == 0 || bytes.Compare(slot.Position, r.until) >= 0 {
			continue
		}
		if slot.Worker != worker || slot.Since > r.generation {
			return errFenced
		}
		behind = append(behind, slot)
	}
	for _, slot := range behind {
		slot.Position = r.until
	}
	if len(behind) > 0 {
		st.Delivered += r.events
	}
	return nil
}

// act applies the action of a worker to the members and their slots.
func (st *consumerState) act(worker string, action api.ConsumeAction, now hlc.Timestamp, timeout time.Duration) error {
	isWorker := func(w consumerWorker) bool { return w.Name == worker }
	switch action {
	case api.ConsumeLeave:
		st.remove(isWorker)
		return nil
	case api.ConsumeFetch:
		st.remove(func(w consumerWorker) bool { return !isWorker(w) && !w.isAlive(now) })
	}
	rank := slices.IndexFunc(st.Workers, isWorker)
	switch {
	case rank >= 0:
	case action == api.ConsumeHeartbeat:
		return errFenced
	case len(st.Workers) == maxWorkers:
		return api.Refuse(api.CodeTooManyItems, "the group has %d workers, which is the limit", maxWorkers)
	default:
		rank, st.Workers = len(st.Workers), append(st.Workers, consumerWorker{Name: worker})
	}
	w := &st.Workers[rank]
	w.TimeoutMillis = uint32(timeout.Milliseconds())
	if !w.isAlive(now) || w.Expires < uint64(now.Add(timeout)) {
		w.Expires = uint64(workerExpiry(now, timeout))
	}
	if action == api.ConsumeFetch {
		st.balance(rank)
	}
	return nil
}

// remove removes some workers, and frees their slots.
func (st *consumerState) remove(gone func(consumerWorker) bool) {
	st.Workers = slices.DeleteFunc(st.Workers, gone)
	for i := range st.Slots {
		slot := &st.Slots[i]
		if !slices.ContainsFunc(st.Workers, func(w consumerWorker) bool { return w.Name == slot.Worker }) {
			slot.Worker = ""
		}
	}
}

// balance makes one worker give up the slots beyond its share, or take free ones up to it.
func (st *consumerState) balance(rank int) {
	worker, share := st.Workers[rank].Name, len(st.Slots)/len(st.Workers)
	if rank < len(st.Slots)%len(st.Workers) {
		share++
	}
	owned := bits.OnesCount64(st.slotsOf(worker))
	for i := range st.Slots {
		switch slot := &st.Slots[i]; {
		case owned > share && slot.Worker == worker:
			slot.Worker = ""
			owned--
		case owned < share && slot.Worker == "":
			st.Generation++
			slot.Worker, slot.Since = worker, st.Generation
			owned++
		}
	}
}

// receipt names a batch. A worker gets it as
//
//	| version u8 = 1 | 8 bytes of the group's ID | slots, generation, events uvarint | until |
type receipt struct {
	slots, generation, events uint64
	until                     []byte
}

const receiptVersion = 1

func (c *consumer) receiptHead() []byte { return append([]byte{receiptVersion}, c.ID.Random[:8]...) }

func (c *consumer) encodeReceipt(r receipt) []byte {
	b := c.receiptHead()
	for _, n := range []uint64{r.slots, r.generation, r.events} {
		b = binary.AppendUvarint(b, n)
	}
	return append(b, r.until...)
}

// decodeReceipt returns a receipt without slots for an empty one.
func (c *consumer) decodeReceipt(ctx context.Context, b []byte) (receipt, error) {
	if len(b) == 0 {
		return receipt{}, nil
	}
	rest, ours := bytes.CutPrefix(b, c.receiptHead())
	d := field.Reader{B: rest}
	r := receipt{slots: d.Uvarint(), generation: d.Uvarint(), events: d.Uvarint()}
	r.until = d.B
	v := c.e.Opts.Placement.View()
	at, e := feed.TokenTime(v, r.until)
	damaged := !ours || d.Err() != nil || e != nil || r.events > maxFetchEvents
	if !damaged && at > c.e.Opts.Clock.Now().Add(time.Hour) { // after a restart this node's clock may be far behind
		e = c.e.Reads.CheckTime(ctx, v, uint64(at), router.Subject{})
	}
	switch {
	case damaged || e != nil && e.Code == api.CodeFutureTime:
		return r, api.Refuse(api.CodeBadCursor, "consumer %s: the receipt is damaged, or of another group (fetch without a commit)", c.Name)
	case e != nil:
		return r, e
	}
	return r, nil
}
