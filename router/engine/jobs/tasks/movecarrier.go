package tasks

import (
	"context"
	"errors"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
)

// carrier carries one move as the source's leader.
type carrier struct {
	r        *Tasks
	g        router.Group
	machine  *fsm.Machine
	m        *placement.Move
	turn     *turn // shared by the moves of a batch
	progress *jobs.Run

	confirmed []fsm.MoveIndexes // the descriptors that the target had before the batch

	out      *fsm.PartitionExport
	seq, sum uint64
	bytes    int
	latency  time.Duration // of the target's last commit
}

// abort has the move end and begin anew, unless it was committed.
func (c *carrier) abort(ctx context.Context, why error) {
	if ctx.Err() != nil {
		return // another node goes on
	}
	abort := placement.EndMove{Number: c.m.Number, Again: true, Reason: why.Error()}
	_, err := c.r.Opts.Placement.Propose(ctx, placement.Command{EndMove: &abort})
	c.r.Log.Debug("partition did not move", "partition", c.m.Partition, "why", why, "error", err)
}

var errMoveOver = errors.New("another leader of the group carried the move")

// wasFenced reports whether a former leader has fenced the partition for this move.
func (c *carrier) wasFenced() bool {
	phase, number := c.machine.Moving(c.m.Partition)
	return number == c.m.Number && phase != fsm.MoveOver
}

// start sends the partition's rows. The caller closes the carrier, also after an error.
func (c *carrier) start(ctx context.Context) (err error) {
	c.r.carried.Store(c.m.Number, true)
	if c.wasFenced() {
		return errMoveOver
	}
	if c.out, err = c.machine.ExportPartition(c.m.Partition); err != nil {
		return err
	}
	if err := c.send(ctx, &fsm.Move{Begin: &fsm.MoveBegin{From: c.m.From}}); err != nil {
		return err
	}
	c.turn.began = time.Now() // only rows call for a rest
	return c.catchUp(ctx)
}

func (c *carrier) close() {
	if c.out != nil {
		c.out.Close()
	}
	c.r.carried.Delete(c.m.Number)
}

// catchUp sends rows until the partition can be fenced.
func (c *carrier) catchUp(ctx context.Context) error {
	for b := (backlog{}); ; {
		begin := time.Now()
		_, walked := c.out.Lag()
		if walked && b.ends(c.out.Backlog()) {
			return nil
		}
		if _, err := c.rows(ctx, nil); err != nil {
			return err
		}
		// Changes have to go faster than clients make them. So they wait for no other move, and rest less.
		if walked && !router.Pause(ctx, time.Since(begin)) || !walked && !c.turn.next(ctx) {
			return ctx.Err()
		}
	}
}

// backlog is what a move knows of the changes that were left before each step.
type backlog struct {
	least  int // bytes
	rounds int // steps since it was least
}

// ends says whether the partition is to be fenced, with so many bytes left. A large backlog takes
// many steps, and is no reason as long as it shrinks.
func (b *backlog) ends(left int) bool {
	if b.rounds++; b.rounds == 1 || left < b.least {
		b.least, b.rounds = left, 1
	}
	return left <= moveLag || b.rounds > moveRounds
}

// checkTarget returns nil if the target could go on with the partition, and nothing else postpones the handover.
func (c *carrier) checkTarget(ctx context.Context) error {
	switch {
	case c.r.Opts.Placement.View().BuildsValueIndex():
		return api.Refuse(api.CodeUnavailable, "a unique or global index is being built")
	case c.r.commits.SnapshotsNeedQuiet():
		return api.Refuse(api.CodeUnavailable, "queries are waiting for a consistent snapshot")
	}
	state, err := c.state()
	if err != nil {
		return err
	}
	return c.check(ctx, state)
}

// check returns nil if the target would accept a partition with that state.
func (c *carrier) check(ctx context.Context, state fsm.MoveState) error {
	return c.r.callMove(ctx, c.m.To, moveCheck, []fsm.Command{c.command(&fsm.Move{Finish: &fsm.MoveFinish{State: state}})})
}

// handOver fences the partition, sends what is left, and has the move committed.
func (c *carrier) handOver(ctx context.Context) (gap time.Duration, err error) {
	if mutant.On(mutant.MoveCommittedEarly) {
		if err := c.commit(ctx); err != nil {
			return 0, err
		}
	}
	timeout := c.r.Opts.RoundTrip.Extend(moveTimeout, moveRoundTrips)
	begin, err := c.fence(ctx, timeout)
	if err != nil {
		return 0, err
	}
	timeout += min(moveCommits*max(time.Since(begin), c.latency), moveOverload)
	fenced, cancel := context.WithDeadline(ctx, begin.Add(timeout))
	defer cancel()
	c.r.Log.Info("partition fenced", "partition", c.m.Partition, "from", c.m.From, "to", c.m.To)
	state, err := c.state()
	if err != nil {
		return 0, err
	}
	for more := true; more; {
		if more, err = c.rows(fenced, &state); err != nil {
			return 0, err
		}
	}
	if err := c.commit(fenced); err != nil {
		return 0, err
	}
	// The target's leader learns it from the placement group too.
	if m := c.r.Opts.Placement.View().MoveOf(c.m.Partition); m != nil && m.Number == c.m.Number {
		_ = c.send(fenced, &fsm.Move{Activate: &fsm.MoveActivate{Epoch: m.Epoch}})
	}
	return time.Since(begin), nil
}

// fence stops the partition's requests. It returns when the successful attempt began.
func (c *carrier) fence(ctx context.Context, timeout time.Duration) (time.Time, error) {
	lastAttempt := time.Now().Add(timeout)
	ctx, cancel := context.WithDeadline(ctx, lastAttempt.Add(moveOverload))
	defer cancel()
	x := c.command(&fsm.Move{Fence: &fsm.MoveFence{To: c.m.To}})
	for {
		begin := time.Now()
		err := proposeMove(ctx, c.g, x.Move)
		var rejection *api.Error
		isSearched := errors.As(err, &rejection) && rejection.Code == api.CodeUnavailable // by a transaction, which ends soon
		if !isSearched || time.Now().After(lastAttempt) || !router.Pause(ctx, moveAgain) {
			return begin, err
		}
		if _, err := c.rows(ctx, nil); err != nil {
			return begin, err
		}
	}
}

func (c *carrier) commit(ctx context.Context) error {
	return router.Propose(ctx, c.r.Opts.Placement, placement.Command{EndMove: &placement.EndMove{Number: c.m.Number, Commit: true}})
}

// rows sends the next rows. With last, the partition is fenced, and the end goes with the last
// of them; more: they were not the last.
func (c *carrier) rows(ctx context.Context, last *fsm.MoveState) (more bool, err error) {
	rows, err := c.out.Next(moveBytes)
	if err != nil {
		return false, err
	}
	var commands []fsm.Command
	if rows != nil {
		c.seq++
		c.sum = fsm.MoveSum(c.sum, rows)
		c.bytes += len(rows)
		c.progress.Advance(uint64(len(rows)))
		commands = append(commands, c.command(&fsm.Move{Rows: &fsm.MoveRows{Seq: c.seq, Rows: rows}}))
	}
	lag, _ := c.out.Lag()
	if more = lag > 0; last != nil && !more {
		commands = append(commands, c.command(&fsm.Move{Finish: &fsm.MoveFinish{Seq: c.seq, Sum: c.sum, State: *last}}))
	}
	if len(commands) == 0 {
		return more, nil
	}
	return more, c.propose(ctx, commands...)
}

func (c *carrier) command(x *fsm.Move) fsm.Command {
	x.Partition, x.Number = c.m.Partition, c.m.Number
	return fsm.Command{Move: x}
}

func (c *carrier) send(ctx context.Context, x *fsm.Move) error {
	return c.propose(ctx, c.command(x))
}

// propose has the target log commands.
func (c *carrier) propose(ctx context.Context, commands ...fsm.Command) error {
	begin := time.Now()
	err := c.r.ProposeMoveSteps(ctx, c.m.To, commands)
	c.latency = time.Since(begin)
	return err
}
