package scan

import (
	"cmp"
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/headroom"
	"github.com/impossibledb/idb/placement"
)

// slabBytes is how much memory a chunk allocates for bodies at a time.
const slabBytes = 64 << 10

// Chunk reads the next documents of the span. The page has a Cursor of one byte if more follow.
func (q *Span) Chunk(ctx context.Context, s fsm.Snapshot) (*api.ScanPage, error) {
	page := &api.ScanPage{Time: uint64(q.At)}
	limit, maxBytes, size := cmp.Or(q.Limit, 1000), cmp.Or(q.MaxBytes, defaultBytes), 0
	var slab []byte
	var denied error
	err := q.iterate(s, func(d api.Document) bool {
		if len(page.Docs) == limit || size >= maxBytes {
			page.Cursor = []byte{1}
			return false
		}
		if q.NoBody {
			d.Body = nil
		}
		denied = headroom.Admit(ctx, len(d.Body))
		if denied != nil {
			return false
		}
		if n := len(d.Body); n > 0 {
			if n > cap(slab)-len(slab) {
				slab = make([]byte, 0, max(n, min(maxBytes-size, slabBytes)))
			}
			slab = append(slab, d.Body...)
			d.Body = slab[len(slab)-n : len(slab) : len(slab)]
		}
		size += len(d.ID) + len(d.Body)
		page.Docs = append(page.Docs, d)
		return true
	})
	page.Cost = api.Cost{Groups: 1, Keys: s.Cost().Rows, Docs: uint64(len(page.Docs)), Bytes: uint64(size), ReadVersion: uint64(q.At)}
	return page, cmp.Or(err, denied)
}

func (q *Span) iterate(s fsm.Snapshot, fn func(api.Document) (more bool)) error {
	if !q.ByPartition {
		return s.Iterate(0, q.After, q.Reverse, fn)
	}
	return s.ByPartition(0, "", q.After, func(_ placement.PartitionID, d *api.Document) bool { return fn(*d) })
}
