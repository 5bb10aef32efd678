package shardgroup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
)

// applier implements raft.FSM over a group's state machine. Raft calls all methods from one goroutine, and Persist
// from another.
type applier struct {
	g       *Group
	entries []fsm.Entry

	entriesIn atomic.Uint64 // entries since the last snapshot
}

const (
	// maxUnapplied is roughly how many bytes of committed entries may wait for a follower's state machine. Raft keeps
	// them in memory.
	maxUnapplied = 32 << 20
	// maxRaftOnlyEntries is how many consecutive entries may bypass the state machine. Raft appends such entries at
	// the start of a term.
	maxRaftOnlyEntries = 16
)

// awaitMachine applies backpressure: it blocks until this replica can accept more entries. It waits only while
// committed entries are unapplied, so it never delays a commit.
func (g *Group) awaitMachine(ctx context.Context) {
	if !g.running.Load() {
		return
	}
	committed, applied := g.raft.AppliedIndex(), g.applied.load() // raft's index counts entries that it has dispatched
	if committed <= applied+maxRaftOnlyEntries {
		return
	}
	if to := min(committed, g.logs.log.SuffixWithin(uint32(g.id), maxUnapplied)); to > applied+maxRaftOnlyEntries {
		g.awaitApplied(ctx, to-maxRaftOnlyEntries)
	}
}

var (
	_ raft.BatchingFSM  = (*applier)(nil)
	_ raft.FSMSnapshot  = (*flushSnapshot)(nil)
	_ raft.SnapshotSink = (*snapshotSink)(nil)
)

// Apply applies a batch of one entry.
func (a *applier) Apply(l *raft.Log) any { return a.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies committed entries and returns one response for each. The response is the entry's []fsm.Result,
// or the term if the entry has no commands. It is an error if the replica has halted or the entry was dropped.
func (a *applier) ApplyBatch(logs []*raft.Log) []any {
	a.g.applying.Store(new(time.Now()))
	defer a.g.applying.Store(nil)
	responses := make([]any, len(logs))
	if h := a.g.halted.Load(); h != nil {
		for i := range responses {
			responses[i] = h
		}
		return responses
	}
	// A former leader writes its log asynchronously, so other nodes may commit an entry before it is durable here.
	// The state must not reach the disk before the log.
	if err := a.g.logs.Durable(logs[len(logs)-1].Index, nil, nil); err != nil {
		for i := range responses {
			responses[i] = err // the log has failed or is closed, so nothing more is applied
		}
		return responses
	}
	a.entries = a.entries[:0]
	var failed error
	for i, l := range logs {
		e := fsm.Entry{Index: l.Index, Term: l.Term}
		switch l.Type {
		case raft.LogConfiguration:
			a.g.configure(l.Index, raft.DecodeConfiguration(l.Data))
		case raft.LogCommand:
			stale, err := isStaleEntry(l)
			if err != nil {
				failed = err
			}
			if stale {
				responses[i] = errStaleTerm
			} else {
				e.Data = l.Data
			}
		}
		a.entries = append(a.entries, e)
	}
	var results [][]fsm.Result
	if failed == nil {
		durable := time.Now()
		results, failed = a.g.machine.Apply(a.entries)
		a.g.applyTime.Add(int64(time.Since(durable)))
	}
	clear(a.entries)
	if failed == nil && len(results) != len(logs) {
		failed = fmt.Errorf("machine answered %d results to %d entries", len(results), len(logs))
	}
	if failed != nil {
		a.g.halt(failed)
		for i := range responses {
			responses[i] = failed
		}
		return responses
	}
	for i, l := range logs {
		switch {
		case responses[i] != nil:
		case l.Type != raft.LogCommand || len(l.Data) == 0:
			responses[i] = l.Term
		default:
			responses[i] = results[i]
		}
	}
	a.entriesIn.Add(uint64(len(logs)))
	a.g.host.cfg.Clock.Observe(a.g.machine.Latest())
	a.g.uptime.update(a.g.machine)
	a.g.applied.advance(logs[len(logs)-1].Index)
	if a.g.machine.Building() {
		select {
		case a.g.unbuilt <- struct{}{}:
		default:
		}
	}
	return responses
}

// ApplyTime returns how long the replica has applied entries since its start.
func (g *Group) ApplyTime() time.Duration { return time.Duration(g.applyTime.Load()) }

// ApplyingFor returns how long the replica has been applying its current batch of entries, or 0.
func (g *Group) ApplyingFor() time.Duration {
	if began := g.applying.Load(); began != nil {
		return time.Since(*began)
	}
	return 0
}

// Snapshot records the current applied index. Persist later flushes the state up to it.
func (a *applier) Snapshot() (raft.FSMSnapshot, error) {
	if h := a.g.halted.Load(); h != nil {
		return nil, h
	}
	return &flushSnapshot{g: a.g, applied: a.g.machine.Applied()}, nil
}

// Restore installs the most recently received snapshot. Its data is in staged tables, not in the reader. A failure is
// fatal for the node, because raft would only log it and continue.
func (a *applier) Restore(r io.ReadCloser) error {
	defer r.Close()
	m, err := a.g.snaps.install()
	if err != nil {
		err = fmt.Errorf("shardgroup: install snapshot of %s: %w", a.g.id, err)
		a.g.host.fatal(err)
		return err
	}
	a.g.configure(m.confIndex, m.conf)
	a.entriesIn.Store(0)
	a.g.applied.advance(max(m.index, a.g.machine.Applied()))
	return nil
}

// flushSnapshot is a raft.FSMSnapshot whose data is the state engine's own files.
type flushSnapshot struct {
	g       *Group
	applied uint64
}

// Persist flushes the state up to the index that Snapshot recorded. Only then may the sink write the marker.
func (f *flushSnapshot) Persist(sink raft.SnapshotSink) error {
	s, ok := sink.(*snapshotSink)
	if !ok {
		return errors.New("shardgroup: sink is of another store")
	}
	flush := func() error { _, err := f.g.machine.Flush(); return err }
	if shared := f.g.shared.Swap(nil); shared != nil {
		shared.arrive()
		flush = func() error { <-shared.done; return shared.err }
	}
	if mutant.On(mutant.MarkerUnflushed) {
		flush = func() error { return nil }
	}
	if err := flush(); err != nil {
		err = fmt.Errorf("shardgroup: flush the state of %s: %w", f.g.id, err)
		f.g.host.fatal(err)
		return err
	}
	s.local, s.mark.applied = true, f.applied
	return nil
}

// Release does nothing.
func (f *flushSnapshot) Release() {}
