package exec

import (
	"context"
	"time"

	"github.com/impossibledb/idb/fsm/mutant"
)

// maxSetFinds bounds the finds of a ReadSet, and with them the work that a failed validation wastes.
const maxSetFinds = 64

// ReadSet makes several finds one optimistic read. They return unvalidated results, and Validate then checks
// all of them in one round. A find that is not small returns an empty page and fails the set, so the caller
// must use no result before Validate has succeeded. One goroutine uses it at a time.
type ReadSet struct {
	AtLeaders bool // read at the leaders, and not at this node's replicas

	finds  []*findExecution
	failed bool
}

type readSetKey struct{}

// With returns a context whose finds join the set, or none if it is nil. They must be strict, with NoCursor and
// without AtTime.
func (s *ReadSet) With(ctx context.Context) context.Context {
	return context.WithValue(ctx, readSetKey{}, s)
}

func readSetOf(ctx context.Context) *ReadSet {
	s, _ := ctx.Value(readSetKey{}).(*ReadSet)
	return s
}

// Len is the number of finds that have joined the set.
func (s *ReadSet) Len() int { return len(s.finds) }

// Fail makes Validate fail.
func (s *ReadSet) Fail() { s.failed = true }

// Failed reports whether the set has failed, or has no room for another find.
func (s *ReadSet) Failed() bool { return s.failed || len(s.finds) > maxSetFinds }

// add takes what a find has read, and nothing of its results.
func (s *ReadSet) add(f *findExecution) {
	kept := &findExecution{optimistic: f.optimistic}
	kept.r, kept.view = f.r, f.view
	for i := range f.optimistic.reads {
		f.optimistic.reads[i].result = nil
	}
	s.finds = append(s.finds, kept)
}

// Validate reports whether the results of all finds were valid at one instant since the last of them.
func (s *ReadSet) Validate(ctx context.Context) bool {
	if s.Failed() || len(s.finds) == 0 {
		return !s.Failed()
	}
	last := s.finds[len(s.finds)-1]
	all := &findExecution{optimistic: &optimisticRead{}}
	all.r, all.view = last.r, last.view
	for _, f := range s.finds {
		if f == last || !mutant.On(mutant.ReadSetLastOnly) {
			all.optimistic.reads = append(all.optimistic.reads, f.optimistic.reads...)
		}
	}
	ctx, cancel := beforeDeadline(ctx, time.Now().Add(all.r.Opts.RoundTrip.Extend(optimisticTime, 6)))
	defer cancel()
	// All finds must have resolved their collection's name in one catalog.
	return all.validate(ctx) && all.r.Opts.Placement.View().Catalog == s.finds[0].view.Catalog
}
