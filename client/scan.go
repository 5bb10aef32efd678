package client

import (
	"context"
	"errors"
	"iter"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/route"
)

// What one request of a scan asks for at most. A larger PageSize has more bytes too, up to
// largeScanBytes.
const (
	scanDocs       = 1000
	scanBytes      = 1 << 20
	largeScanBytes = 8 << 20
)

// Scan reads documents in order of ID, all as of one instant:
//
//	for d, err := range users.Scan(ctx, client.Prefix("acme/")) {
//		if err != nil { return err }
//		…
//	}
//
// The next documents are fetched while the loop works on these. An error ends
// the iteration. Options: Prefix, Limit, Reverse, FromCursor, AtTime, NoBody,
// PageSize, CostTo. For a position to go on from later, use Iterator.
//
// A scan without a Limit may take longer than the collection's retention: the
// servers keep what it reads while it goes on, and for a minute at least when the
// loop pauses.
func (c *Collection) Scan(ctx context.Context, opts ...ReadOption) iter.Seq2[*Document, error] {
	return stepping(ctx, func() *Iterator { return c.Iterator(opts...) })
}

// stepping steps through an iterator, a new one every time that it is ranged over.
func stepping(ctx context.Context, begin func() *Iterator) iter.Seq2[*Document, error] {
	return func(yield func(*Document, error) bool) {
		it := begin()
		ctx, cancel := context.WithCancel(ctx)
		var ahead chan answer // the fetch under way
		defer func() {
			cancel()
			if ahead != nil {
				<-ahead
			}
		}()
		for {
			a := answer{}
			if ahead != nil {
				a = <-ahead
				ahead = nil
			} else {
				a = it.fetch(ctx, it.position)
			}
			if !it.take(a) {
				yield(nil, it.err)
				return
			}
			if next := it.position; it.more() {
				ahead = make(chan answer, 1)
				go func() { ahead <- it.fetch(ctx, next) }()
			}
			for it.step() {
				if !yield(it.current, nil) {
					return
				}
			}
			if ahead == nil {
				return
			}
		}
	}
}

// Iterator is a scan or a query taken step by step. It holds no connection and needs no
// Close. It is not safe for concurrent use.
//
//	it := users.Iterator(client.Prefix("acme/"))
//	for it.Next(ctx) {
//		var u User
//		err := it.Decode(&u)
//	}
//	err := it.Err()
type Iterator struct {
	c *Collection
	r reading
	q *query // nil: it is a scan

	docs     []api.Document // of the last answer, not yet stepped over
	current  *Document
	stamp    uint64 // of the snapshot; 0: not fixed yet
	position position
	behind   position // where the last answer began
	given    uint64   // documents of the next answer that Next has given before
	err      error
}

// position is where the next answer begins.
type position struct {
	cursor []byte
	taken  uint64 // documents answered before
	ended  bool
}

// Iterator starts a scan; nothing is sent before the first Next.
func (c *Collection) Iterator(opts ...ReadOption) *Iterator {
	it := &Iterator{c: c, r: readingOf(opts)}
	it.position.cursor = it.r.cursor
	it.behind = it.position
	return it
}

// Next steps to the next document; false at the end or at an error.
func (it *Iterator) Next(ctx context.Context) bool {
	for it.err == nil {
		if it.step() {
			return true
		}
		if !it.more() {
			return false
		}
		it.take(it.fetch(ctx, it.position))
	}
	it.current = nil
	return false
}

// Document is the one that Next stepped to.
func (it *Iterator) Document() *Document { return it.current }

// Decode decodes the document that Next stepped to.
func (it *Iterator) Decode(v any) error {
	if it.current == nil {
		return errors.New("client: Decode without a successful Next")
	}
	return it.current.Decode(v)
}

// Err is why Next gave false; nil at the end. After an error Resume goes on.
func (it *Iterator) Err() error { return it.err }

// Resume clears the error: the next Next asks again for what it failed to get.
func (it *Iterator) Resume() { it.err = nil }

// Timestamp is the instant that the scan reads at; zero before the first Next, and for some
// queries with NoCursor.
func (it *Iterator) Timestamp() Timestamp { return Timestamp(it.stamp) }

// Cursor is where the page of the current document begins or, once all of its
// documents have been stepped over, where the next one does. A scan from it, in
// this process or another, has the same snapshot and may repeat documents of
// that page, none before it. It is nil before the first page has been used up,
// and at the end of the documents (More is false).
func (it *Iterator) Cursor() []byte {
	if len(it.docs) > 0 {
		return it.behind.cursor
	}
	return it.position.cursor
}

// Done says that Next will give no more documents: the scan is at its end or at
// its Limit. More tells which.
func (it *Iterator) Done() bool { return len(it.docs) == 0 && !it.more() && it.err == nil }

// More says that documents may follow those that Next has given. After a scan
// that ended at its Limit, a scan from Cursor begins with them.
func (it *Iterator) More() bool { return len(it.docs) > 0 || !it.position.ended }

// Held is how many bytes of documents wait in memory for Next.
func (it *Iterator) Held() (size int) {
	for i := range it.docs {
		size += len(it.docs[i].ID) + len(it.docs[i].Body)
	}
	return size
}

// Drop lets go of the documents that wait in memory for Next, which reads them again.
func (it *Iterator) Drop() {
	if len(it.docs) == 0 || it.stamp == 0 { // without a timestamp they might be others then
		return
	}
	it.given = it.position.taken - it.behind.taken - uint64(len(it.docs))
	it.docs, it.position = nil, it.behind
}

// more says that there is another answer to fetch.
func (it *Iterator) more() bool {
	return !it.position.ended && (it.r.limit == 0 || it.position.taken < it.r.limit)
}

// step goes to the next document of the last answer.
func (it *Iterator) step() bool {
	if len(it.docs) == 0 {
		it.current = nil
		return false
	}
	if it.q != nil {
		it.current = projected(&it.docs[0], &it.q.ask)
	} else {
		it.current = documentOf(&it.docs[0])
	}
	it.docs = it.docs[1:]
	return true
}

// answer is a whole answer, put together from its pages (api.ScanPage).
type answer struct {
	docs   []api.Document
	cursor []byte
	time   uint64
	cost   Cost
	uses   []IndexUse
	err    error
}

// take makes a fetched answer the last one.
func (it *Iterator) take(a answer) bool {
	it.r.report(a.cost, a.uses)
	if a.err != nil {
		if it.err = a.err; it.stamp != 0 && !dropEndsRead {
			it.err = interrupted(a.err, 0)
		}
		return false
	}
	it.behind = it.position
	it.docs = a.docs
	if it.r.limit > 0 {
		it.docs = a.docs[:min(uint64(len(a.docs)), it.r.limit-it.position.taken)]
	}
	if a.time != 0 {
		it.stamp = a.time
	}
	it.position = position{
		cursor: a.cursor,
		taken:  it.position.taken + uint64(len(it.docs)),
		ended:  len(a.cursor) == 0,
	}
	given := min(it.given, uint64(len(it.docs)))
	it.docs = it.docs[given:]
	it.given -= given
	return true
}

// pageSize is how many documents, and bytes of them, one answer has at most.
func (r *reading) pageSize() (docs, bytes uint32) {
	if r.page == 0 {
		return scanDocs, scanBytes
	}
	return uint32(min(r.page, 1<<31)), uint32(min(max(r.page, scanBytes>>10), largeScanBytes>>10)) << 10
}

// fetch asks for one answer. It reads only what does not change while a scan is
// under way, so that it may run beside the stepping.
func (it *Iterator) fetch(ctx context.Context, at position) answer {
	if it.q != nil {
		return it.q.fetch(ctx, it, at)
	}
	x := scan{req: api.ScanRequest{
		Collection: it.c.name, Prefix: it.r.prefix, Cursor: at.cursor,
		NoBody: it.r.noBody, AtTime: it.r.atTime, Reverse: it.r.reverse, AnyOrder: it.r.anyOrder, Dropped: it.r.dropped,
	}}
	if len(at.cursor) == 0 && it.stamp != 0 { // after Drop
		x.req.AtTime = it.stamp
	}
	x.req.Limit, x.req.MaxBytes = it.r.pageSize()
	if it.r.limit > 0 {
		x.req.Limit = uint32(min(uint64(x.req.Limit), it.r.limit-at.taken))
	} else {
		x.req.Reader = it.c.db.reader
	}
	ctx, cancel := it.c.db.bound(ctx)
	defer cancel()
	it.c.db.c.Clock().Await(ctx, it.r.atTime)
	if err := it.c.db.c.Do(ctx, api.KindScan, route.Read, &x); err != nil {
		return answer{err: ofFailure(err, "scan", it.c.name, "")}
	}
	return x.got
}

// scan is the exchange of one answer. What came of a broken stream is dropped:
// the answer is asked for again.
type scan struct {
	req api.ScanRequest
	got answer
}

func (x *scan) Place(*route.View) (uint32, bool) { return 0, false }

func (x *scan) Append(dst []byte, _ uint64, _ bool) []byte { return x.req.AppendTo(dst) }

func (x *scan) Begin() { x.got = answer{} }

func (x *scan) Part(body []byte) error {
	var page api.ScanPage
	if err := api.Decode(body, &page); err != nil {
		return route.BadAnswer(err)
	}
	if x.got.docs == nil {
		x.got.docs = page.Docs
	} else {
		x.got.docs = append(x.got.docs, page.Docs...)
	}
	x.got.cursor = page.Cursor
	x.got.time = page.Time
	addCost(&x.got.cost, &page.Cost)
	return nil
}

func (x *scan) Read([]byte, bool) error { return nil }

// Collect gathers an iteration into a slice, up to its first error.
func Collect[T any](seq iter.Seq2[T, error]) ([]T, error) {
	var all []T
	for v, err := range seq {
		if err != nil {
			return all, err
		}
		all = append(all, v)
	}
	return all, nil
}

// Get reads a document as a T.
func Get[T any](ctx context.Context, c *Collection, id string, opts ...ReadOption) (T, error) {
	var v T
	err := c.GetInto(ctx, id, &v, opts...)
	return v, err
}

// Scan reads documents as Ts; see Collection.Scan.
func Scan[T any](ctx context.Context, c *Collection, opts ...ReadOption) iter.Seq2[T, error] {
	return decoding[T](c.Scan(ctx, opts...))
}

// decoding is documents as Ts.
func decoding[T any](docs iter.Seq2[*Document, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for d, err := range docs {
			var v T
			if err == nil {
				err = d.Decode(&v)
			}
			if !yield(v, err) || err != nil {
				return
			}
		}
	}
}
