package shardgroup

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/leader"
	"github.com/impossibledb/idb/shardgroup/transport"
)

// MaxCommandBytes bounds a single command: an entry must fit in one message
// between nodes, or it could never be replicated.
const MaxCommandBytes = transport.MaxEntryBytes - 1<<10

// Outcome is the result of one command of ProposeMany.
type Outcome struct {
	Result fsm.Result
	Err    error // as for Propose
}

// newProposal validates and measures a command, so that a command that cannot be encoded does not fail the others in
// its entry.
func (g *Group) newProposal(c fsm.Command, now time.Time, done func(fsm.Result, error)) (*leader.Proposal, error) {
	if err := c.Check(); err != nil {
		return nil, fmt.Errorf("shardgroup: command cannot be proposed: %w", err)
	}
	if err := g.machine.CheckLevel(&c); err != nil {
		return nil, err
	}
	work, err := g.machine.IndexWork(&c)
	if err != nil {
		return nil, err
	}
	if work.TooLarge != nil {
		c, done = rejecting(fsm.Rejection{Of: c, Reason: work.TooLarge}, done)
	}
	size := c.EncodedLen()
	if size > MaxCommandBytes {
		return nil, fmt.Errorf("shardgroup: command of %d bytes cannot be proposed, %d are possible", size, MaxCommandBytes)
	}
	return &leader.Proposal{Command: c, Size: size, IndexBytes: work.Bytes, Since: now, Done: done}, nil
}

// rejecting returns the command of a rejection, and a callback that gives done the rejected command's result.
func rejecting(r fsm.Rejection, done func(fsm.Result, error)) (fsm.Command, func(fsm.Result, error)) {
	return r.Command(), func(res fsm.Result, err error) {
		if err == nil {
			res, err = r.Result(res)
		}
		done(res, err)
	}
}

// single receives the outcome of one command for a waiting caller.
type single struct {
	out  Outcome
	done chan struct{}
}

func newSingle() *single { return &single{done: make(chan struct{})} }

func (s *single) end(r fsm.Result, err error) {
	s.out = Outcome{r, err}
	close(s.done)
}

// Propose replicates one command and returns its result. It fails with *NotLeaderError, ErrOverloaded, ErrDiskFull,
// ErrTimeout or ErrStopped if nothing was done, and with ErrOutcomeUnknown if the command may still be applied.
// Canceling ctx stops the waiting, not the command.
func (g *Group) Propose(ctx context.Context, c fsm.Command) (fsm.Result, error) {
	if err := g.admit(ctx, &c); err != nil {
		return fsm.Result{}, err
	}
	return g.proposeOne(ctx, c, false)
}

// proposeInternal replicates one of the group's internal commands. It ignores the queue limits and a nearly full
// disk, because these commands free space or are tiny.
func (g *Group) proposeInternal(ctx context.Context, c fsm.Command) (fsm.Result, error) {
	if _, err := g.term(ctx); err != nil {
		return fsm.Result{}, err
	}
	return g.proposeOne(ctx, c, true)
}

func (g *Group) proposeOne(ctx context.Context, c fsm.Command, essential bool) (fsm.Result, error) {
	s := newSingle()
	p, err := g.newProposal(c, time.Now(), s.end)
	if err != nil {
		return fsm.Result{}, err
	}
	p.Span = g.spanOf(ctx)
	g.writer.add([]*leader.Proposal{p}, essential)
	if err := g.await(ctx, s.done); err != nil {
		return fsm.Result{}, err
	}
	return s.out.Result, s.out.Err
}

// ProposeMany replicates commands and returns one outcome for each. They are applied in order unless leadership is
// transferred meanwhile. They may be spread over several entries, and some may fail while others succeed.
func (g *Group) ProposeMany(ctx context.Context, cs []fsm.Command) []Outcome {
	outs := make([]Outcome, len(cs))
	if len(cs) == 0 {
		return outs
	}
	fail := func(err error) []Outcome {
		// The callbacks may still write to the outer slice, so return a new one.
		outs := make([]Outcome, len(cs))
		for i := range outs {
			outs[i].Err = err
		}
		return outs
	}
	if err := g.admit(ctx, nil); err != nil {
		return fail(err)
	}
	var left atomic.Int32
	left.Store(int32(len(cs)))
	done := make(chan struct{})
	props := make([]*leader.Proposal, 0, len(cs))
	now, span := time.Now(), g.spanOf(ctx)
	mostIndexBytes := 0
	for i := range cs {
		end := func(r fsm.Result, err error) {
			outs[i] = Outcome{r, err}
			if left.Add(-1) == 0 {
				close(done)
			}
		}
		if ctx.Err() != nil { // measuring the index work of the earlier commands may have taken long
			end(fsm.Result{}, ErrTimeout)
			continue
		}
		p, err := g.newProposal(cs[i], now, end)
		if err != nil {
			end(fsm.Result{}, err)
			continue
		}
		p.Span = span
		if p.IndexBytes > 0 {
			// The command was measured without the earlier commands, whose index entries it may remove.
			mostIndexBytes = max(mostIndexBytes, p.IndexBytes)
			p.IndexBytes = mostIndexBytes
		}
		props = append(props, p)
	}
	g.writer.add(props, false)
	if err := g.await(ctx, done); err != nil {
		return fail(err)
	}
	return outs
}

// admit returns an error if c cannot be proposed now. If this node has just been elected, it waits until the node is
// ready to serve. c is nil for a batch of commands.
func (g *Group) admit(ctx context.Context, c *fsm.Command) error {
	if ctx.Err() != nil {
		return ErrTimeout
	}
	if _, err := g.term(ctx); err != nil {
		return err
	}
	if c != nil && allowedWhenFull(c) {
		return nil
	}
	return g.checkDiskSpace()
}

// allowedWhenFull reports whether a command is accepted on a full disk. Dropping a collection or an index frees
// space. Finishing a transaction writes only what was stored at prepare, and reads need its outcome. Until a
// partition move ends, no group may serve the partition, and its rows may be on the disk twice.
func allowedWhenFull(c *fsm.Command) bool {
	switch {
	case c.Txn != nil:
		return !waitsForLocks(c.Txn)
	case c.Move != nil:
		return c.Move.Activate != nil || c.Move.Unfence != nil || c.Move.Discard != nil
	}
	return c.Drop != nil || c.SetIndexes != nil
}

// checkDiskSpace returns an error if the leader, or too many members for a quorum, lack disk space.
func (g *Group) checkDiskSpace() error {
	if g.host.full.Load() {
		return &DiskFullError{Group: g.id, Nodes: []placement.NodeID{g.host.cfg.NodeID}}
	}
	if short := g.quorumFull.Load(); short != nil {
		return short
	}
	return nil
}

// await waits until done is closed. It returns ErrOutcomeUnknown if ctx ends or the group shuts down first.
func (g *Group) await(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
	case <-g.stop:
		// Queued commands are being rejected right now. Those in flight get their outcome while raft shuts down.
		select {
		case <-done:
			return nil
		case <-ctx.Done():
		case <-g.down:
		}
	}
	select {
	case <-done:
		return nil
	default:
		return ErrOutcomeUnknown
	}
}

// drain waits until the entries that a reader must see have been applied. A nil channel means that they already are.
func (g *Group) drain(ctx context.Context, drained <-chan error) error {
	if drained == nil {
		return nil
	}
	select {
	case err := <-drained:
		return err
	case <-ctx.Done():
		return ErrTimeout
	case <-g.stop:
		return g.stopError()
	}
}

// ProposeDeferred proposes a command that no client waits for, such as a coordinator's cleanup after it has
// responded. The command is added to the group's next entry (leader.Scheduler.Defer). done is called once and must
// not block. ProposeDeferred returns false, and does not call done, if the group cannot accept the command now.
func (g *Group) ProposeDeferred(c fsm.Command, done func(fsm.Result, error)) bool {
	p, ok := g.tryNewProposal(c, done)
	if !ok {
		return false
	}
	taken, err := false, error(nil)
	g.writer.step(func(s *leader.Scheduler) {
		if taken = s.Defer(p); !taken {
			err = g.writer.rejectionLocked()
		}
	})
	if !taken {
		done(fsm.Result{}, err)
	}
	return true
}

// beginWait and endWait bracket a wait for locks in this group. Meanwhile no command is deferred, because it might
// release the locks.
func (g *Group) beginWait() { g.writer.step(func(s *leader.Scheduler) { s.AddLockWaiters(1) }) }

func (g *Group) endWait() { g.writer.step(func(s *leader.Scheduler) { s.AddLockWaiters(-1) }) }
