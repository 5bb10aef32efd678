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

// applier is raft's FSM over a group's machine. raft calls it from one
// goroutine, except Persist.
type applier struct {
	g       *Group
	entries []fsm.Entry

	entriesIn atomic.Uint64 // entries since the last snapshot
}

const (
	// maxUnapplied is about how many bytes of committed entries wait for a follower's
	// machine. Raft keeps them in memory.
	maxUnapplied = 32 << 20
	// unseen is how many entries in a row may be none of the machine's: raft's own at the
	// beginning of a term.
	unseen = 16
)

// awaitMachine returns when this replica can take more entries. It waits only while the
// machine has committed ones to apply, so it holds up no commit.
func (g *Group) awaitMachine(ctx context.Context) {
	if !g.running.Load() {
		return
	}
	committed, applied := g.raft.AppliedIndex(), g.applied.load() // that raft has handed on, and that are applied
	if committed <= applied+unseen {
		return
	}
	if to := min(committed, g.logs.log.Short(uint32(g.id), maxUnapplied)); to > applied+unseen {
		g.reaches(ctx, to-unseen)
	}
}

var (
	_ raft.BatchingFSM  = (*applier)(nil)
	_ raft.FSMSnapshot  = (*flushed)(nil)
	_ raft.SnapshotSink = (*snapshotSink)(nil)
)

// Apply is ApplyBatch of one.
func (a *applier) Apply(l *raft.Log) any { return a.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies committed entries. The answer to an entry is its
// []fsm.Result, the term for an empty one, or an error if the replica halted
// or the entry was dropped.
func (a *applier) ApplyBatch(logs []*raft.Log) []any {
	a.g.applying.Store(new(time.Now()))
	defer a.g.applying.Store(nil)
	answers := make([]any, len(logs))
	if h := a.g.halted.Load(); h != nil {
		for i := range answers {
			answers[i] = h
		}
		return answers
	}
	// What this node led and followed again in may be committed by others before
	// it is on disk here.
	if err := a.g.logs.Durable(logs[len(logs)-1].Index, nil, nil); err != nil {
		for i := range answers {
			answers[i] = err // nothing is applied any more: the log is broken or closed
		}
		return answers
	}
	a.entries = a.entries[:0]
	var failed error
	for i, l := range logs {
		e := fsm.Entry{Index: l.Index, Term: l.Term}
		switch l.Type {
		case raft.LogConfiguration:
			a.g.configure(l.Index, raft.DecodeConfiguration(l.Data))
		case raft.LogCommand:
			void, err := voidEntry(l)
			if err != nil {
				failed = err
			}
			if void {
				answers[i] = errVoid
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
		for i := range answers {
			answers[i] = failed
		}
		return answers
	}
	for i, l := range logs {
		switch {
		case answers[i] != nil:
		case l.Type != raft.LogCommand || len(l.Data) == 0:
			answers[i] = l.Term
		default:
			answers[i] = results[i]
		}
	}
	a.entriesIn.Add(uint64(len(logs)))
	a.g.host.cfg.Clock.Observe(a.g.machine.Latest())
	a.g.ran.learn(a.g.machine)
	a.g.applied.advance(logs[len(logs)-1].Index)
	if a.g.machine.Building() {
		select {
		case a.g.unbuilt <- struct{}{}:
		default:
		}
	}
	return answers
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

// Snapshot promises that the state as it is now will be on disk.
func (a *applier) Snapshot() (raft.FSMSnapshot, error) {
	if h := a.g.halted.Load(); h != nil {
		return nil, h
	}
	return &flushed{g: a.g, applied: a.g.machine.Applied()}, nil
}

// Restore takes over the snapshot that was received last. raft has opened it;
// the bytes lie in tables, not in the reader. A failure ends the node, because
// raft would only log it and go on.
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

// flushed is a snapshot that consists of the state engine's own files.
type flushed struct {
	g       *Group
	applied uint64
}

// Persist makes the state durable up to where it was at Snapshot, and only
// then lets the sink write the marker.
func (f *flushed) Persist(sink raft.SnapshotSink) error {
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

// Release has nothing to release.
func (f *flushed) Release() {}
