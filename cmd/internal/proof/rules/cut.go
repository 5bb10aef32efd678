package rules

import (
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/leader"
	"github.com/impossibledb/idb/txn"
)

// Cuts steps reads of several groups at once beside transactions and single
// writes: production coordinators of cuts, over leaders that keep writes back in
// package leader's memory, forget their fences when they change, and let them
// expire.
var Cuts = ring{"cuts", func(r *Run, pool *enginePool) { runTxns(r, pool, true, noMistake) }}

// cutFenceTime is how long a fence lasts: some are over before the promise comes.
const cutFenceTime = 30 * time.Millisecond

// letGo ends the fences whose time is up.
func (g *txnGroup) letGo() {
	g.sched.ExpireFences(g.run.wall)
	g.schedule()
}

// fence is shardgroup's Fence.
func (g *txnGroup) fence(done func(txn.FenceResponse)) {
	h := txn.FenceResponse{Term: g.term}
	answer := func(err error) {
		if err != nil {
			return
		}
		holders, clock := g.m.Undecided([]placement.CollectionID{1})
		h.Clock = clock
		for _, o := range holders {
			h.Undecided = append(h.Undecided, txn.UnresolvedTxn{ID: o.ID, CoordinatorPartition: o.CoordinatorPartition})
		}
		if g.run.mistake == cutUnlisted {
			h.Undecided = nil
		}
		done(h)
	}
	token, landed, ok := g.sched.Fence(g.run.wall, []placement.CollectionID{1}, answer)
	h.Token = token
	if ok && g.run.mistake == cutUnfenced {
		g.sched.Release(h.Term, token)
	}
	if ok && landed {
		answer(nil)
	}
	g.schedule()
}

// redeem is shardgroup's CloseAndRelease.
func (g *txnGroup) redeem(m txn.SnapshotMessage, done func(ok bool)) {
	c := fsm.Command{CloseTimestamp: &fsm.CloseTimestamp{To: m.At, Epoch: 1}}
	_, c.CloseTimestamp.Partitions = g.m.Owned()
	ended := func(r fsm.Result, err error) {
		if err == nil {
			done(r.Wire.Error == nil)
		}
	}
	p := &leader.Proposal{Command: c, Size: c.EncodedLen(), Since: g.run.wall, Done: ended}
	ok := g.sched.CloseAndRelease(m.Term, m.Token, g.run.wall, p)
	if !ok && (g.run.mistake == cutUnbroken || g.run.mistake == cutUnfenced) {
		if _, ok = g.sched.CloseTimestamp(m.At, nil, func(error) {}); ok {
			g.sched.Add([]*leader.Proposal{p}, true)
		}
	}
	if !ok {
		g.run.Met("promises refused", 1)
		done(false)
		return
	}
	g.schedule()
}

// cutDriver carries the messages of one cut.
type cutDriver struct {
	s     *txnRun
	c     *txn.SnapshotProtocol
	asked map[txn.ID]bool
	done  func()
	ended bool
}

func (d *cutDriver) send(ms []txn.SnapshotMessage) {
	s := d.s
	for _, m := range ms {
		switch m.Step {
		case txn.FenceWrites:
			g := s.groups[m.Group]
			ask(s, g, m, func(answer func(txn.FenceResponse)) { g.fence(answer) }, func(h txn.FenceResponse) { d.send(d.c.HandleFence(m, h)) })
		case txn.QueryStatus:
			again := d.asked[m.ID]
			d.asked[m.ID] = true
			if again && s.mistake == cutAskedOnce {
				d.send(d.c.HandleStatus(m, txn.Response{}))
				continue
			}
			raise := m.At
			if s.mistake == cutRaisesNothing {
				raise = 0
			}
			home := s.of(m.CoordinatorPartition)
			ask(s, home, m, func(answer func(txn.Response)) {
				home.propose(fsm.Command{Txn: &fsm.Txn{ID: m.ID, Partition: m.CoordinatorPartition, Epoch: 1, Push: &fsm.PushTxn{Raise: raise}}},
					func(r fsm.Result) { answer(*r.Txn) })
			}, func(a txn.Response) {
				s.pollStaged(m.ID, m.CoordinatorPartition, raise, a, func(a txn.Response) {
					d.send(d.c.HandleStatus(m, a))
				})
			})
		case txn.CloseTimestamp:
			g := s.groups[m.Group]
			// Once: what is sent again finds its fence redeemed.
			s.net.Send("reader", g.name, m, func() {
				g.redeem(m, func(ok bool) {
					s.net.Send(g.name, "reader", ok, func() {
						if ok {
							d.c.HandleClosed(m)
						} else {
							d.send(d.c.Lost(m))
						}
						d.look()
					})
				})
			})
		case txn.ReleaseFence:
			g := s.groups[m.Group]
			s.net.Send("reader", g.name, m, func() {
				g.sched.Release(m.Term, m.Token)
				g.schedule()
			})
		}
	}
	d.look()
}

func (d *cutDriver) look() {
	if d.ended {
		return
	}
	s := d.s
	switch _, ok := d.c.Outcome(); {
	case ok:
		d.ended = true
		s.Met("cuts", 1)
		if d.c.Rounds() > 0 {
			s.Met("cuts that asked", 1)
		}
		if d.c.Rounds() > 1 {
			s.Met("cuts that asked again", 1)
		}
		s.Met("commits found by a cut", d.c.Late())
		d.done()
	case d.c.Failed():
		d.ended = true
		s.Met("cuts refused", 1)
	}
}

// cutRead reads documents of several groups at a cut.
func (s *txnRun) cutRead() {
	// Homes are mostly elsewhere: what is read in one or two groups is the hard part.
	groups := make([]placement.GroupID, 0, txnGroups)
	for _, g := range s.Perm(txnGroups)[:1+s.IntN(txnGroups)] {
		groups = append(groups, placement.GroupID(g))
	}
	var keys []docKey
	for _, k := range s.keys {
		if slices.Contains(groups, placement.GroupID(s.group(k.partition))) {
			keys = append(keys, k)
		}
	}
	c := s.begin()
	d := &cutDriver{s: s, c: txn.NewSnapshotProtocol(groups), asked: map[txn.ID]bool{}}
	d.done = func() {
		c.at, _ = d.c.Outcome()
		read := func() {
			c.read(keys, func() {
				s.Met("cut reads", 1)
				c.end(history.Done, "")
			})
		}
		if s.Once(2) {
			read()
		} else {
			s.later = append(s.later, read)
		}
	}
	d.send(d.c.Begin())
}

// follow writes a document when a transaction has ended: one that another, which
// is not decided, is about to write too and has not locked yet. If that one
// commits, it comes after both.
func (s *txnRun) follow() {
	var next []docKey
	for _, d := range s.drivers {
		if part := d.parts[d.spec.CoordinatorPartition]; part != nil && !d.told {
			for i := range part.Writes {
				next = append(next, docKey{d.spec.CoordinatorPartition, 1, part.Writes[i].ID})
			}
		}
	}
	if len(next) == 0 {
		s.single()
		return
	}
	s.put(next[s.IntN(len(next))], func() {})
}

// comeToIt lets a reader that has a cut's timestamp begin to read at it.
func (s *txnRun) comeToIt() {
	if len(s.later) > 0 {
		i := s.IntN(len(s.later))
		read := s.later[i]
		s.later = slices.Delete(s.later, i, i+1)
		read()
	}
}

// pair is a client that writes one document and, as soon as it is told, another
// one of another group: who sees the second must see the first.
func (s *txnRun) pair() {
	first, second := s.keys[s.IntN(len(s.keys))], s.keys[s.IntN(len(s.keys))]
	s.put(first, func() { s.put(second, func() {}) })
}

// put writes one document without a transaction.
func (s *txnRun) put(k docKey, then func()) {
	c := s.begin()
	value := fmt.Sprintf("v%d", c.t.Client)
	body, err := doc.FromJSON(fmt.Appendf(nil, `{"v":%q}`, value))
	s.Must("body", err)
	c.t.Parts = []history.Part{{Input: history.Input{Key: k.id, Verb: history.Put, Value: value}}}
	c.save()
	g := s.of(k.partition)
	item := api.WriteItem{RequestID: api.RequestID{Time: uint64(c.at), Random: [16]byte{byte(c.t.Client), byte(c.t.Client >> 8), 15: 2}}, Op: api.OpPut, ID: k.id, Body: body}
	ask(s, g, "write "+k.id, func(answer func(fsm.Result)) {
		g.propose(fsm.Command{Write: &fsm.Write{Partition: k.partition, Epoch: 1, Collection: 1, Item: item}}, func(r fsm.Result) {
			if r.Wire.Error != nil && r.Wire.Error.Code == api.CodeLocked {
				s.Met("single writes at a lock", 1)
				return // it is sent again
			}
			answer(r)
		})
	}, func(r fsm.Result) {
		if r.Wire.Error != nil {
			c.end(history.Refused, r.Wire.Error.Code.String())
			return
		}
		c.end(history.Done, "")
		then()
	})
}
