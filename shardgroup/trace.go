package shardgroup

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/leader"
)

// spanOf returns the span for a proposal, or nil if it is not traced.
func (g *Group) spanOf(ctx context.Context) *trace.Span {
	if !g.host.cfg.Trace {
		return nil
	}
	return trace.Of(ctx)
}

// traceEntry records two spans for each traced command of a completed entry: the time in the queue, and the time to
// replicate and apply.
func traceEntry(e *leader.Entry, g placement.GroupID, err error) {
	now := time.Now()
	for _, p := range e.Proposals {
		if p.Span == nil {
			continue
		}
		attributes := []trace.Attribute{{Name: "idb.group", Value: g.String()}, {Name: "idb.commands", Value: int64(len(e.Proposals))}}
		if err != nil {
			attributes = append(attributes, trace.Attribute{Name: "idb.error", Value: err.Error()})
		}
		p.Span.Child("wait for an entry", p.Since, e.Since, attributes...)
		p.Span.Child("replicate and apply", e.Since, now, attributes...)
	}
}

// tracedWrites maps an entry to its spans, so that the log store can trace the write. The entry passes through raft,
// which preserves the address of its data.
type tracedWrites struct {
	n  atomic.Int64
	mu sync.Mutex
	of map[*byte][]*trace.Span // guarded by mu; keyed by the address of an entry's data
}

// watch traces the log write of an entry until forget is called.
func (t *tracedWrites) watch(data []byte, e *leader.Entry) (forget func()) {
	var spans []*trace.Span
	for _, p := range e.Proposals {
		if p.Span != nil {
			spans = append(spans, p.Span)
		}
	}
	if len(spans) == 0 || len(data) == 0 {
		return func() {}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.of == nil {
		t.of = map[*byte][]*trace.Span{}
	}
	t.of[&data[0]] = spans
	t.n.Add(1)
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.of, &data[0])
		t.n.Add(-1)
	}
}

// begin is called before entries are written. It returns a function to call when they are durable, or nil if none of
// them is traced.
func (t *tracedWrites) begin(logs []*raft.Log) (synced func()) {
	if t.n.Load() == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	var spans []*trace.Span
	for _, l := range logs {
		if len(l.Data) > 0 {
			spans = append(spans, t.of[&l.Data[0]]...)
		}
	}
	if len(spans) == 0 {
		return nil
	}
	began := time.Now()
	return func() {
		now := time.Now()
		for _, s := range spans {
			s.Child("write and sync the leader's log", began, now, trace.Attribute{Name: "idb.entries", Value: int64(len(logs))})
		}
	}
}
