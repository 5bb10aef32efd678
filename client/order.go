package client

import (
	"context"
	"iter"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// Values of CollectionOptions.Order and Settings.Order.
const (
	OrderByInsertion = api.OrderByInsertion
	OrderByID        = api.OrderByID
)

// tailWait is how long one request of Tail waits at the server.
const tailWait = 5 * time.Second

// Tail returns the documents that match a filter in insertion order, and then waits for new ones until ctx
// ends. It neither skips nor repeats a document. The collection must have insertion order. If it is capped and
// has evicted the tail's position, the iteration fails with ErrHistoryExpired.
//
// Options: Fields, Projection, Collation, Let, Foreign, Prefix, and FromCursor with a cursor of TailPage.
func (c *Collection) Tail(ctx context.Context, filter any, opts ...ReadOption) iter.Seq2[*Document, error] {
	return func(yield func(*Document, error) bool) {
		for cursor := readingOf(opts).cursor; ; {
			docs, next, err := c.TailPage(ctx, filter, cursor, tailWait, opts...)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, d := range docs {
				if !yield(d, nil) {
					return
				}
			}
			cursor = next
		}
	}
}

// TailPage is one step of Tail, for a reader that stores its position. It returns the documents after a cursor
// (nil: from the start), waits up to wait if there are none, and returns the cursor after them.
func (c *Collection) TailPage(ctx context.Context, filter any, cursor []byte, wait time.Duration, opts ...ReadOption) (docs []*Document, next []byte, err error) {
	r := readingOf(opts)
	q := c.query("tail", filter, &r)
	x := finding{req: q.ask}
	x.req.Tail, x.req.Cursor, x.req.Limit, x.req.WaitMillis = true, cursor, r.limit, uint32(min(max(wait, 0), time.Minute).Milliseconds())
	ctx, cancel := c.db.bound(ctx)
	defer cancel()
	if err := q.do(ctx, &x); err != nil {
		return nil, cursor, err
	}
	for i := range x.docs {
		docs = append(docs, projected(&x.docs[i], &x.req))
	}
	return docs, x.last.Cursor, nil
}
