package shardgroup

import (
	"context"
	"time"

	"github.com/impossibledb/idb/fsm"
)

// buildIdle is how often a leader checks for an index to build.
const buildIdle = 100 * time.Millisecond

// build builds the group's indexes step by step. Each step is a log entry that records where the next one starts, so
// a build resumes after a leader change or a restart.
//
// The groups of a node take turns. While clients are active, the node pauses after each step for as long as the step
// took from proposal to apply. That time grows with the write load.
func (k *maintenance) build(ctx context.Context) {
	ticker := k.g.newIdleTicker(buildIdle)
	defer ticker.stop()
	rest := ticker.timer
	unbuilt := k.g.unbuilt // nil after a failed step, whose own entry must not start the next attempt
	for {
		select {
		case <-ctx.Done():
			return
		case <-rest.C:
		case <-ticker.wake:
		case <-unbuilt:
		}
		unbuilt = k.g.unbuilt
		step := k.g.machine.NextBuild()
		if step == nil || k.g.checkDiskSpace() != nil {
			if next := k.updateStatistics(); next != buildIdle {
				rest.Reset(next)
			} else {
				ticker.schedule(step != nil)
			}
			continue
		}
		next := time.Duration(0)
		if !k.buildStep(ctx, step) {
			next, unbuilt = buildIdle, nil
		}
		rest.Reset(next)
	}
}

// buildStep waits for the group's turn and runs one step, or part of the check that precedes the first step. It
// reports whether it succeeded.
func (k *maintenance) buildStep(ctx context.Context, step *fsm.BuildIndex) bool {
	h := k.g.host
	select {
	case h.building <- struct{}{}:
		defer func() { <-h.building }()
	case <-ctx.Done():
		return false
	}
	begin := time.Now()
	passed, err := k.g.machine.CheckBuild(step)
	if err != nil {
		return false
	}
	if passed && !k.propose(ctx, fsm.Command{BuildIndex: step}) {
		return false
	}
	next := k.g.machine.NextBuild()
	if h.cfg.OnIndexBuilt != nil && (next == nil || next.Index != step.Index) {
		h.cfg.OnIndexBuilt()
	}
	if next != nil && !h.cfg.Unthrottled && h.elastic.hasShortOps(time.Now()) {
		rest := time.Since(begin)
		if h.cfg.BuildPause != nil {
			rest += h.cfg.BuildPause(rest)
		}
		select {
		case <-time.After(rest):
		case <-ctx.Done():
		}
	}
	return true
}
