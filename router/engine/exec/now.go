package exec

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// All pages of a find have one $$NOW. Its snapshot cannot provide that: the timestamp is that of the last write,
// however old. So the first page takes the node's clock, and the cursor carries it. Nodes below cluster level 5
// reject such a cursor.

type nowKey struct{}

// WithNow gives a find the $$NOW of the query that it is a part of, unless that is zero.
func WithNow(ctx context.Context, req *api.FindRequest, now time.Time) context.Context {
	if now.IsZero() || !mayUseNow(req) {
		return ctx
	}
	return context.WithValue(ctx, nowKey{}, now)
}

var namesOfNow = [][]byte{[]byte("$$NOW"), []byte("$$CLUSTER_TIME"), []byte("$currentDate")}

func mayUseNow(q *api.FindRequest) bool {
	for _, part := range [...][]byte{q.Filter, q.Sort, q.Fields, q.Update, q.ArrayFilters, q.Group, q.Rank} {
		if slices.ContainsFunc(namesOfNow, func(name []byte) bool { return bytes.Contains(part, name) }) {
			return true
		}
	}
	return false
}

// present returns the time of WithNow, or else the node's clock.
func (f *findExecution) present(ctx context.Context) (now time.Time, given bool) {
	if now, given = ctx.Value(nowKey{}).(time.Time); given {
		return now, true
	}
	return f.r.Opts.Clock.Now().Time(), false
}

// fixNow returns the $$NOW of a find at a snapshot. That of a find of the past is its timestamp.
func (f *findExecution) fixNow(ctx context.Context) time.Time {
	q := f.want
	now, given := f.present(ctx)
	inTransaction := q.Narrow || q.AnyOrder
	isPresent := given || inTransaction || q.Tail || q.AtTime == 0
	if isPresent && (len(q.Cursor) == 0 || q.Tail) && f.view.Level >= placement.Level5 && mayUseNow(q) {
		f.nowMillis = now.UnixMilli()
	}
	if f.nowMillis == 0 {
		return f.from.time.Time()
	}
	return time.UnixMilli(f.nowMillis).UTC()
}
