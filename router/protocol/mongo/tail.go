package mongo

import (
	"cmp"
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

const (
	codeTailOfView = 168
	// tailBytes is the size of the pages that a tailable cursor reads.
	tailBytes = 1 << 20
)

// tailable is the source of a tailable cursor. No document means that there is none now.
type tailable struct {
	server  *Server
	session *engine.Session
	req     api.FindRequest
	awaits  bool   // a getMore waits for a document
	skip    uint64 // documents that are still to be skipped
	left    int64  // documents that its limit leaves; negative: it has none

	lookups *exec.LookupLog // of docs

	docs  []api.Document
	wait  time.Duration // of the next request
	fresh bool          // the batch may send a request
	begun bool          // a request has succeeded
}

// openTail returns the source of a find with tailable.
func (c *call) openTail(ctx context.Context, q *engine.Query) (pipeline.Source, error) {
	switch sort := c.get("sort"); {
	case sort.Len() > 0 && naturalHint(sort) != 1:
		return nil, refuse(codeBadValue, "cannot use tailable option with a sort other than {$natural: 1}")
	case c.flag("singleBatch"):
		return nil, refuse(codeBadValue, "cannot use tailable option with the 'singleBatch' option")
	case c.flag("returnKey") || c.get("min").Len()+c.get("max").Len() > 0:
		return nil, refuse(codeNotSupported, "find: a tailable cursor has no min, max or returnKey")
	case c.transacts() || c.at != 0:
		return nil, refuse(codeInvalidOptions, "It is illegal to open a tailable cursor in a transaction or at a snapshot")
	}
	switch d, err := c.describe(ctx, q.Collection); {
	case err != nil:
		return nil, err
	case d == nil:
		return pipeline.List(nil), nil
	case d.View != nil || d.Policy(api.PolicyTimeSeries) != nil:
		return nil, refuse(codeTailOfView, "Tailable cursors are not supported in aggregation.")
	case !d.Collection.Options.Capped():
		return nil, refuse(codeBadValue, "error processing query: tailable cursor requested on non capped collection")
	case naturalHint(c.get("hint")) < 0: // nothing is ever inserted before the oldest document
		return c.open(ctx, q)
	}
	t := &tailable{server: c.s, session: c.engine, req: q.FindRequest, awaits: c.flag("awaitData"), skip: q.Skip, left: cmp.Or(int64(q.Limit), -1), fresh: true}
	t.req.Tail, t.req.Sort, t.req.Skip, t.req.Limit, t.req.MaxBytes = true, nil, 0, 0, tailBytes
	c.reads, t.lookups = []string{q.Collection}, new(exec.LookupLog)
	return t, t.fetch(ctx)
}

// begin prepares the batch of a getMore.
func (t *tailable) begin(c *call) error {
	if !t.awaits && c.has("maxTimeMS") {
		return refuse(codeBadValue, "cannot set maxTimeMS on getMore command for a non-awaitData cursor")
	}
	if t.wait, t.fresh = 0, true; t.awaits && len(t.docs) == 0 {
		t.wait = c.streamWait()
	}
	return nil
}

// dead reports whether the collection was empty when the cursor was opened, which ends it in MongoDB too.
func (t *tailable) dead() bool { return t.begun && len(t.req.Cursor) == 0 }

func (t *tailable) fetch(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.server.ctx, cancel)()
	t.req.WaitMillis, t.wait = uint32(t.wait.Milliseconds()), 0
	t.lookups.Clear()
	page, err := t.session.FindPage(t.lookups.With(ctx), &t.req)
	if err != nil {
		return pipeline.IgnoreMissing(err, true)
	}
	skipped := min(t.skip, uint64(len(page.Docs)))
	t.docs, t.skip, t.req.Cursor, t.begun, t.fresh = page.Docs[skipped:], t.skip-skipped, page.Cursor, true, skipped > 0
	return nil
}

// Next implements pipeline.Source.
func (t *tailable) Next(ctx context.Context) (doc.Raw, error) {
	if t.left == 0 { // MongoDB keeps the cursor open
		return nil, nil
	}
	for len(t.docs) == 0 {
		if !t.fresh || t.dead() {
			return nil, nil
		}
		if err := t.fetch(ctx); err != nil {
			return nil, err
		}
	}
	d := &t.docs[0]
	t.left--
	if t.docs = t.docs[1:]; len(t.req.Fields) > 0 {
		return d.Body, nil
	}
	return doc.AppendForeign(nil, d.ID, d.Body), nil
}

func (t *tailable) Held(bool) (size int) {
	for i := range t.docs {
		size += len(t.docs[i].ID) + len(t.docs[i].Body)
	}
	return size
}

func (t *tailable) Close() { t.docs, t.fresh = nil, false }
