package mongo

import (
	"context"

	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/router"
)

// aheadBytes is how much of its next batch a cursor reads while the client processes the last one.
const aheadBytes = maxBatchBytes - 1<<20

// readAhead is the work of a cursor between two commands. The cursor is busy until done is closed.
type readAhead struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// backAndRead is back for a cursor whose client reads full batches. It begins to read the next one,
// unless the cursors would then hold more than a quarter of their memory: that batch cannot be dropped.
func (cs *cursors) backAndRead(ctx context.Context, r *router.Router, c *cursor) error {
	cs.mu.Lock()
	if cs.all[c.id] != c || cs.bytes-c.bytes+2*maxBatchBytes > cs.room/4 || c.failed != nil {
		cs.mu.Unlock()
		return cs.back(c, false)
	}
	defer cs.mu.Unlock()
	cs.bytes, c.bytes = cs.bytes-c.bytes+2*maxBatchBytes, 2*maxBatchBytes // the batch, and a page of the source
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	ahead := &readAhead{cancel, make(chan struct{})}
	c.ahead = ahead
	cs.readers.Go(func() {
		defer close(ahead.done)
		defer cancel()
		c.failed = r.Guard("the cursor", func() error { return c.read(ctx) })
		_ = cs.back(c, false) // a cursor that has outgrown the memory is closed, which getMore reports
	})
	return nil
}

// read adds documents to those that wait.
func (c *cursor) read(ctx context.Context) error {
	c.waiting, c.buffer = append(make([]byte, 0, maxBatchBytes), c.waiting...), maxBatchBytes
	for len(c.waiting) < aheadBytes {
		d, err := c.next(ctx)
		if err != nil || d == nil {
			return err
		}
		more, err := bson.Append(c.waiting, d, bson.Options{CutTimes: true})
		if err != nil {
			return wordOf(err)
		}
		c.waiting, c.buffer = more, cap(more)
	}
	return nil
}

// await returns when a cursor has finished reading ahead. If ctx ends first, the cursor fails.
func (cs *cursors) await(ctx context.Context, id int64, user string) {
	var ahead *readAhead
	cs.mu.Lock()
	if c := cs.all[id]; c != nil && c.user == user {
		ahead = c.ahead
	}
	cs.mu.Unlock()
	if ahead != nil {
		defer context.AfterFunc(ctx, ahead.cancel)()
		<-ahead.done
	}
}
