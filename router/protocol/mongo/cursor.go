package mongo

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/fsm/headroom"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/router/running"
)

// cursor is a source that answers have not used up. It belongs to the node that made
// it; drivers ask no other.
type cursor struct {
	id   int64
	ns   string
	user string // who has opened it
	// reads are the collections that it reads; an empty name stands for all. Each batch needs the right again.
	reads   []string
	scope   auth.Scope      // the user's permissions when it was opened
	lookups *exec.LookupLog // of its reads; nil: they have none
	catalog *placement.View // from before it read what it holds; nil for a change stream

	session string              // in which it was opened, as in records; empty: in none
	txn     *engine.Interactive // in which it was opened; nil: in none
	lasts   bool                // as long as its session (noCursorTimeout)
	left    int64               // documents that its limit leaves; 0: it has none
	plain   bool                // a find without a transaction or a time limit, which may read ahead
	request int                 // bytes of the command, which the source refers to

	indexHints map[string]doc.Raw // of the command that opened it

	// maxTimeMS limits the time of all batches together; spent is what they have taken.
	limit, spent time.Duration

	// These belong to the command that uses it, or to its readAhead.
	from    pipeline.Source
	waiting []byte // the next documents as BSON: read ahead, or too large for the last answer
	buffer  int    // bytes of the memory that they are in
	failed  error  // of reading ahead; it follows those documents
	drained bool   // from has no more
	full    bool   // the last batch was ended by its size
	ended   bool
	run     *running.Query // as people see it
	stream  *streamEvents  // nil: it is no change stream
	tail    *tailable      // nil: it is not tailable

	// Guarded by cursors.mu.
	ahead *readAhead // nil: it is idle, or a command uses it
	used  time.Time
	busy  bool
	bytes int  // that it holds between two commands
	lean  bool // it has released all the memory that it can
}

// codeMemoryLimit is MongoDB's ExceededMemoryLimit.
const codeMemoryLimit = 146

// Sizes of batches.
const (
	firstBatch    = 101 // documents, if the client does not say
	maxBatchBytes = 16 << 20
)

// batch writes up to most documents (0: none, less than 0: any number) as an array.
func (c *cursor) batch(ctx context.Context, r *reply, name string, most int) error {
	defer func(began time.Time) { c.spent += time.Since(began) }(time.Now())
	r.array(name)
	start := len(r.b)
	c.full = false
	if most < 0 && r.fits(len(c.waiting)) {
		r.b = slices.Grow(r.b, len(c.waiting)+len(c.waiting)/16)
	}
	for n := 0; (most < 0 || n < most) && !c.ended; n++ {
		if len(c.waiting) == 0 {
			c.waiting, c.buffer = nil, 0
			d, err := c.next(ctx)
			if err != nil {
				return err
			}
			if d == nil {
				if c.drained = c.tail == nil || c.tail.dead(); c.drained {
					c.finish()
				}
				break
			}
			r.reserve(len(d))
			before := r.mark()
			r.name(0x03, itoa(n))
			at := len(r.b)
			if err := r.raw(d); err != nil {
				return wordOf(err)
			}
			if n > 0 && !r.fits(len(r.b)-start) {
				c.waiting, c.buffer, c.full = slices.Clone(r.b[at:]), len(r.b)-at, true
				r.undo(before)
				break
			}
		} else {
			size, before := int(binary.LittleEndian.Uint32(c.waiting)), r.mark()
			r.reserve(size)
			r.name(0x03, itoa(n))
			if c.full = n > 0 && !r.fits(len(r.b)-start+size); c.full {
				r.undo(before)
				break
			}
			r.b, c.waiting = append(r.b, c.waiting[:size]...), c.waiting[size:]
		}
		if c.left--; c.left == 0 {
			c.finish()
		}
	}
	if len(c.waiting) == 0 {
		c.waiting, c.buffer = nil, 0
	}
	r.end()
	return nil
}

// next returns the source's next document, or nil at its end.
func (c *cursor) next(ctx context.Context) (doc.Raw, error) {
	if c.failed != nil || c.drained {
		return nil, c.failed
	}
	d, err := c.from.Next(ctx)
	if c.drained = d == nil && err == nil; d == nil || err != nil {
		return nil, err
	}
	c.run.Gave(1)
	return d, cmp.Or(checkResult(d), headroom.Await(ctx, len(d)))
}

// checkResult rejects a document that no reply can hold, before it is encoded: its BSON may be ten times as large.
func checkResult(d doc.Raw) error {
	size := len(d)
	if size > maxFrameBytes/16 && size <= api.MaxFrameBytes {
		size, _ = bson.Size(d, bson.Options{CutTimes: true}) // the encoding reports what is wrong
	}
	if size > maxFrameBytes || len(d) > api.MaxFrameBytes {
		return refuse(codeTooLarge, "a result has %d bytes, the limit is %d (return fewer fields)", size, api.MaxDocumentBytes)
	}
	return nil
}

func (c *cursor) finish() {
	c.ended = true
	c.from.Close()
}

// cursors are the open ones of a server. No cursor is closed to make room for another. Past the memory
// limit the least recently used ones drop the documents that they can read again, or spill them to
// files. If that is not enough, or past the limit on their number, the command that needs more fails.
type cursors struct {
	most    int
	room    int
	timeout time.Duration

	mu     sync.Mutex
	all    map[int64]*cursor
	byUser map[string]uint32 // how many of them
	bytes  int               // of all

	readers sync.WaitGroup // that read ahead
}

func newCursors(most, room int, timeout time.Duration) *cursors {
	return &cursors{most: most, room: room, timeout: timeout, all: make(map[int64]*cursor), byUser: map[string]uint32{}}
}

func (cs *cursors) len() int {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return len(cs.all)
}

// keep names a cursor, for getMore. It closes a cursor that it rejects.
func (cs *cursors) keep(c *cursor) (int64, error) {
	var b [8]byte
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if len(cs.all) >= cs.most {
		c.from.Close()
		return 0, refuse(codeMemoryLimit, "this node has %d open cursors, which is the limit (close unused cursors, or read them to the end)", cs.most)
	}
	if user, quotas := c.scope.Quotas(); user != "" && cs.byUser[c.user] >= quotas.Cursors {
		c.from.Close()
		return 0, refuse(codeQuotaExceeded, "%s", api.ExceededQuota(user, "cursors", quotas.Cursors))
	}
	for c.id == 0 || cs.all[c.id] != nil {
		_, _ = rand.Read(b[:]) // never fails
		c.id = int64(binary.LittleEndian.Uint64(b[:]) >> 1)
	}
	cs.all[c.id] = c
	cs.byUser[c.user]++
	return c.id, cs.restLocked(c)
}

// unlistLocked removes a cursor from those that getMore finds, unless that has been done.
func (cs *cursors) unlistLocked(c *cursor) {
	if cs.all[c.id] != c {
		return
	}
	delete(cs.all, c.id)
	cs.byUser[c.user]--
	if cs.byUser[c.user] == 0 {
		delete(cs.byUser, c.user)
	}
}

// smallCursor is how many bytes a cursor may hold even if others have used up the memory.
const smallCursor = 2 << 10

// restLocked notes that a cursor is not in use. If it has grown beyond the memory that is left, it is closed.
func (cs *cursors) restLocked(c *cursor) error {
	before := c.bytes
	c.used, c.busy = time.Now(), false
	cs.countLocked(c, false)
	for cs.bytes > cs.room && cs.relieveLocked() {
	}
	if c.bytes > max(before, smallCursor) && (cs.bytes > cs.room || cs.bytes > cs.room/4 && !headroom.Has(0)) {
		held := min(cs.bytes, cs.room)
		cs.forgetLocked(c)
		return refuse(codeMemoryLimit, "the open cursors of this node hold more than %d MiB (close unused cursors, or read them to the end)", held>>20)
	}
	return nil
}

// countLocked notes what a cursor holds.
func (cs *cursors) countLocked(c *cursor, lean bool) {
	cs.bytes -= c.bytes
	c.bytes, c.lean = c.from.Held(lean && c.lookups == nil)+c.buffer+c.request, lean // with lookups, a page may differ when it is read again
	cs.bytes += c.bytes
}

// forgetLocked closes a cursor that no command uses.
func (cs *cursors) forgetLocked(c *cursor) {
	cs.unlistLocked(c)
	cs.bytes -= c.bytes
	c.from.Close()
}

// relieveLocked has the least recently used cursor release what memory it can. false: all have done so.
func (cs *cursors) relieveLocked() bool {
	var oldest *cursor
	for _, c := range cs.all {
		if !c.busy && !c.lean && c.bytes > c.request && (oldest == nil || cmp.Or(c.used.Compare(oldest.used), cmp.Compare(c.id, oldest.id)) < 0) {
			oldest = c
		}
	}
	if oldest != nil {
		cs.countLocked(oldest, true)
	}
	return oldest != nil
}

// take gives a cursor to one command, which gives it back.
func (cs *cursors) take(id int64) (*cursor, error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.all[id]
	if c == nil {
		return nil, refuse(codeCursorNotFound, "cursor id %d not found", id)
	}
	if c.busy {
		return nil, refuse(codeCursorInUse, "cursor id %d is already in use", id)
	}
	c.busy = true
	return c, nil
}

// back takes a cursor back, and forgets it if it has ended.
func (cs *cursors) back(c *cursor, ended bool) error {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c.ahead = nil
	if ended || cs.all[c.id] != c { // killed meanwhile
		cs.forgetLocked(c)
		return nil
	}
	return cs.restLocked(c)
}

// kill closes a user's cursor, if there is one; one that is in use closes when it is given back.
func (cs *cursors) kill(id int64, user string) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.all[id]
	if c == nil || c.user != user {
		return false
	}
	if c.ahead != nil {
		c.ahead.cancel()
	}
	if c.busy {
		cs.unlistLocked(c)
	} else {
		cs.forgetLocked(c)
	}
	return true
}

// refresh keeps the cursors that last as long as a session.
func (cs *cursors) refresh(session string, now time.Time) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, c := range cs.all {
		if c.lasts && c.session == session {
			c.used = now
		}
	}
}

// expire closes those that nobody has asked for too long.
func (cs *cursors) expire(now time.Time) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, c := range cs.all {
		timeout := cs.timeout
		if c.lasts {
			timeout = max(timeout, sessionMinutes*time.Minute)
		}
		if !c.busy && now.Sub(c.used) > timeout {
			cs.forgetLocked(c)
		}
	}
}

// close closes all, after the last command has ended.
func (cs *cursors) close() {
	cs.mu.Lock()
	for _, c := range cs.all {
		if c.ahead != nil {
			c.ahead.cancel()
		}
	}
	cs.mu.Unlock()
	cs.readers.Wait()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, c := range cs.all {
		cs.forgetLocked(c)
	}
}

// answer writes the first batch, and keeps the cursor if there is more and the client
// will ask for it.
func (c *call) answer(ctx context.Context, r *reply, ns string, from pipeline.Source, most int, single bool) error {
	cur := &cursor{ns: ns, user: c.conn.who.User, reads: c.reads, scope: c.scope, session: c.session.key, txn: c.session.txn, lasts: c.flag("noCursorTimeout"), from: from, run: c.run, limit: c.limit}
	cur.indexHints, cur.catalog = c.indexHints, c.s.o.Engine.Opts.Placement.View()
	if c.usesLookups() {
		cur.lookups = new(exec.LookupLog)
	}
	for _, f := range c.list {
		cur.request += len(f.value)
	}
	if t, ok := from.(*tailable); ok {
		cur.tail, cur.limit, cur.lookups = t, 0, t.lookups
	} else if c.of == "find" {
		cur.left, cur.plain = c.number("limit"), cur.txn == nil && cur.limit == 0
	}
	if single {
		r.pool = nil // a smaller batch would lack documents
	}
	r.document("cursor")
	if err := cur.batch(cur.lookups.With(ctx), r, "firstBatch", most); err != nil {
		from.Close()
		return err
	}
	id := int64(0)
	switch {
	case cur.ended:
	case single:
		cur.finish()
	default:
		var err error
		if id, err = c.s.cursors.keep(cur); err != nil {
			return err
		}
	}
	r.int64("id", id)
	r.string("ns", ns)
	if c.at != 0 {
		r.timestamp("atClusterTime", clusterTime(c.at))
	}
	r.end()
	return nil
}

func init() {
	register("getMore", command{
		fields: shapes{"getMore": whole | required, "collection": text | required, "batchSize": count, "maxTimeMS": anything, "term": whole, "lastKnownCommittedOpTime": object},
		run:    runGetMore,
	})
	register("killCursors", command{fields: shapes{"killCursors": anything, "cursors": array | required}, run: runKillCursors})
}

func runGetMore(ctx context.Context, c *call, r *reply) (err error) {
	if v := c.get("getMore"); !isLong(v) {
		return refuse(codeTypeMismatch, "BSON field 'getMore.getMore' is the wrong type '%s', expected type 'long'", query.TypeName(v))
	}
	if v := c.get("term"); v != nil && !isLong(v) {
		return refuse(codeTypeMismatch, "BSON field 'getMore.term' is the wrong type '%s', expected type 'long'", query.TypeName(v))
	}
	if c.text("collection") == "" {
		return refuse(codeInvalidNamespace, "Collection names cannot be empty")
	}
	c.s.cursors.await(ctx, c.number("getMore"), c.conn.who.User)
	cur, err := c.s.cursors.take(c.number("getMore"))
	if err != nil {
		return err
	}
	ended := true
	defer func() {
		if err == nil && !ended && cur.full && cur.plain {
			err = c.s.cursors.backAndRead(ctx, c.s.o.Engine.Router, cur)
		} else {
			err = cmp.Or(c.s.cursors.back(cur, ended), err)
		}
	}()
	if ns := c.db + "." + c.text("collection"); ns != cur.ns {
		ended = false
		return refuse(codeUnauthorized, "Requested getMore on namespace '%s', but cursor belongs to a different namespace %s", ns, cur.ns)
	}
	if cur.user != c.conn.who.User {
		ended = false
		return refuse(codeUnauthorized, "cursor id %d was not created by the authenticated user", cur.id)
	}
	if err := c.mayUse(cur); err != nil {
		ended = false
		return err
	}
	if err := c.mayDeliver(cur); err != nil {
		return err
	}
	if err := c.refresh(ctx, cur); err != nil {
		return err
	}
	ctx = cur.lookups.With(ctx)
	if cur.tail != nil {
		if err := cur.tail.begin(c); err != nil {
			ended = false
			return err
		}
	}
	if c.indexHints = cur.indexHints; c.indexHints != nil {
		ctx = c.limitIndexes(ctx)
	}
	if cur.run != nil {
		cur.run.Again(c.run)
		c.run = cur.run
	}
	if c.limit = cur.limit; c.limit > 0 {
		var cancel context.CancelFunc
		c.began = time.Now().Add(-cur.spent)
		ctx, cancel = context.WithDeadline(ctx, c.began.Add(c.limit))
		defer cancel()
	}
	most := -1
	if n := c.number("batchSize"); n > 0 {
		most = int(min(n, 1<<31))
	}
	r.document("cursor")
	if cur.stream != nil {
		err = cur.streamBatch(ctx, r, "nextBatch", most, c.streamWait())
	} else {
		err = cur.batch(ctx, r, "nextBatch", most)
	}
	if err == nil {
		err = c.mayDeliver(cur) // the batch may have waited
	}
	if err != nil {
		return err
	}
	ended = cur.ended
	c.more = c.conn.follows && !ended
	id := cur.id
	if ended {
		id = 0
	}
	r.int64("id", id)
	r.string("ns", cur.ns)
	r.end()
	return nil
}

// mayUse refuses a cursor of another session or transaction: one command at a time uses what it reads.
func (c *call) mayUse(cur *cursor) error {
	var code int32
	switch own, txn := c.session.key, c.session.txn; {
	case own != "" && cur.session == "":
		code = 50736
	case own == "" && cur.session != "":
		code = 50737
	case own != cur.session:
		code = 50738
	case txn == cur.txn:
		return nil
	case cur.txn == nil:
		code = 50739
	case txn == nil:
		code = 50740
	default:
		code = 50741
	}
	return refuse(code, "Cannot run getMore on cursor %d, which was created in another session or transaction", cur.id)
}

func runKillCursors(_ context.Context, c *call, r *reply) error {
	if v := c.list[0].value; v.Kind() != doc.KindString {
		return refuse(codeInvalidNamespace, "collection name has invalid type %s", query.TypeName(v))
	}
	var ids, killed, missing []int64
	for i, v := range pipeline.Elements(c.get("cursors")) {
		if isLong(v) {
			ids = append(ids, wholeOf(v))
		} else if !isNull(v) {
			return refuse(codeTypeMismatch, "BSON field 'killCursors.cursors.%d' is the wrong type '%s', "+
				"expected type 'long'", i, query.TypeName(v))
		}
	}
	for _, id := range ids {
		found := c.s.cursors.kill(id, c.conn.who.User)
		if found {
			killed = append(killed, id)
		} else {
			missing = append(missing, id)
		}
	}
	for _, list := range []struct {
		name string
		ids  []int64
	}{{"cursorsKilled", killed}, {"cursorsNotFound", missing}, {"cursorsAlive", nil}, {"cursorsUnknown", nil}} {
		r.array(list.name)
		for i, id := range list.ids {
			r.int64(itoa(i), id)
		}
		r.end()
	}
	return nil
}
