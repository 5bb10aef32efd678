package client

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/route"
)

// EventKind is what an Event tells.
type EventKind string

// What happens to documents and collections.
const (
	EventInserted EventKind = "insert" // there was no document of that ID
	EventUpdated  EventKind = "update"
	EventDeleted  EventKind = "delete"
	EventCreated  EventKind = "create" // a collection
	EventAltered  EventKind = "alter"  // a collection has another name or other options
	EventDropped  EventKind = "drop"   // a collection, after its last change
)

// Event is one change of a document, or of a collection.
type Event struct {
	Kind       EventKind
	Time       Timestamp // of the commit: events come in the order of their times
	Collection string
	// Number is the collection's. A name that was dropped and made anew has another one.
	Number uint32
	// Document is the version that was written. Of a deletion it has no fields. Nil: the event is of a
	// collection.
	Document *Document
	// Before is the version that it replaced; nil: there was none, or WithBefore was not asked for.
	Before *Document
	// Cut says that Before is missing although there was a version and WithBefore asked for it: the two
	// together are too large for one answer, which holds about 18 MiB.
	Cut bool
	// More says that the next event was committed at the same time, mostly by the same transaction.
	// Who applies transactions as a whole collects events up to one without More.
	More bool
	// Info is the collection as it is after a change of it, or as it was before it was dropped.
	Info *CollectionInfo
	// FormerName is the previous name of a collection that was renamed (EventAltered), undropped
	// (EventCreated) or replaced by a rename (EventDropped). Its documents have no events of their own.
	FormerName string
	// Token is the place behind the event, for ResumeFrom.
	Token []byte
}

// WatchOption changes what Watch gives.
type WatchOption func(*Feed)

// ResumeFrom goes on behind a place of an earlier feed (Event.Token, Feed.Token).
func ResumeFrom(token []byte) WatchOption { return func(f *Feed) { f.ask.From = bytes.Clone(token) } }

// Since begins with the changes that are later than a time, as far as the history reaches back.
func Since(t Timestamp) WatchOption { return func(f *Feed) { f.ask.After = uint64(t) } }

// Matching gives only events of documents that match a filter (docs/query.md), or did before the
// change. The servers evaluate it.
func Matching(filter any) WatchOption {
	return func(f *Feed) {
		raw, err := encode(filter)
		if f.ask.Filter = raw; err != nil {
			f.err = refused(api.CodeBadQuery, "watch", f.ask.Collection, "", "the filter: %v", err)
		}
	}
}

// WithBefore also gives documents as they were before the change.
func WithBefore() WatchOption { return func(f *Feed) { f.ask.Before = true } }

// OnlyIDs gives documents without their fields.
func OnlyIDs() WatchOption { return func(f *Feed) { f.ask.NoBody = true } }

// InDatabase gives only events of the collections that MongoDB's clients see in a database: those
// whose names begin with it and a dot.
func InDatabase(name string) WatchOption { return func(f *Feed) { f.ask.Database = name } }

// AsConsumer has the servers keep the history that the feed has yet to read under a name, also
// while the program is away: for keep after the last renewal, and as long as it is no more than quota
// bytes of old versions in each shard group (0: any number). The program stores the token of what
// it has done, and comes back with the same name and ResumeFrom. ForgetConsumer ends it.
//
// The history is kept from the newest token that the program was given, but no longer than keep behind
// what the feed has read. So where events may be further apart than keep, also store Feed.Token
// between them (TryNext).
func AsConsumer(name string, keep time.Duration, quota uint64) WatchOption {
	return func(f *Feed) {
		f.ask.Hold, f.ask.Owner, f.ask.Must, f.ask.Quota = consumerID(name), name, true, quota
		f.ask.Seconds = uint32(min(keep/time.Second, 1<<31))
	}
}

// consumerID is the hold of a consumer's name.
func consumerID(name string) (id RequestID) {
	sum := sha256.Sum256([]byte("consumer:" + name))
	id.Time = 1
	copy(id.Random[:], sum[:])
	return id
}

// ForgetConsumer has the servers keep no more history for a consumer.
func (db *DB) ForgetConsumer(ctx context.Context, name string) error {
	_, err := db.Hold(ctx, HoldRequest{Hold: consumerID(name), Owner: name})
	return err
}

const (
	// watchWait is how long one request of a feed waits.
	watchWait = 20 * time.Second
	// feedPause is between two attempts while no leader can be asked.
	feedPause = 100 * time.Millisecond
	// feedHold is for how long the history of a feed without a name is kept.
	feedHold = 5 * time.Minute
)

// Feed gives events in the order in which they were committed, each once, whatever fails
// meanwhile. It holds no connection between two calls. It is not safe for concurrent use.
//
//	feed, err := users.Watch(ctx)
//	if err != nil { return err }
//	defer feed.Close(ctx)
//	for feed.Next(ctx) {
//		e := feed.Event()
//		…
//		save(e.Token)
//	}
//	return feed.Err()
type Feed struct {
	db   *DB
	ask  api.WatchRequest
	page api.WatchPage
	next int // event of page
	now  *Event
	done []byte // the newest place that the program was given
	err  error

	affinity uint16 // chooses the node; see watching.Affinity
}

// Watch begins a feed of the collection: from now on, unless an option says otherwise. Whatever is
// acknowledged after the call is in it. The collection need not exist yet. Options: ResumeFrom, Since,
// Matching, WithBefore, OnlyIDs, AsConsumer.
//
// ErrHistoryExpired says that some changes behind the place are not known any more. Then read the
// documents by a Scan, and begin with Since and its Timestamp.
func (c *Collection) Watch(ctx context.Context, opts ...WatchOption) (*Feed, error) {
	return c.db.watch(ctx, c.name, opts)
}

// Watch begins a feed of all collections, or with InDatabase of some; see Collection.Watch.
func (db *DB) Watch(ctx context.Context, opts ...WatchOption) (*Feed, error) {
	return db.watch(ctx, "", opts)
}

func (db *DB) watch(ctx context.Context, collection string, opts []WatchOption) (*Feed, error) {
	f := &Feed{db: db, ask: api.WatchRequest{Collection: collection, Hold: db.NewRequestID(), Seconds: uint32(feedHold / time.Second), Owner: db.reader}}
	if len(f.ask.Owner) > maxOwner {
		f.ask.Owner = f.ask.Owner[:maxOwner]
	}
	for _, o := range opts {
		o(f)
	}
	f.affinity = 1 + uint16(crc32.ChecksumIEEE([]byte(f.ask.Collection+f.ask.Database))>>17)
	if f.err == nil {
		f.fetch(ctx, 0)
	}
	return f, f.err
}

// maxOwner is how much of who reads the servers keep.
const maxOwner = 100

// Next waits for the next event, as long as ctx allows; false: there is an error.
func (f *Feed) Next(ctx context.Context) bool {
	for f.err == nil {
		if f.step() {
			return true
		}
		if f.fetch(ctx, watchWait); f.passing() && ctx.Err() == nil {
			f.err = nil // a feed outlives elections
			select {
			case <-time.After(feedPause):
			case <-ctx.Done():
			}
		}
	}
	f.now = nil
	return false
}

// passing says that the last request was refused for a reason that passes.
func (f *Feed) passing() bool { return isTransient(f.err) }

func isTransient(err error) bool {
	e, ok := asError(err)
	return ok && e.Code >= 500 && e.Code < 600 && e.Code != api.CodeNotInitialised && e.Code != api.CodeWrongCluster && !errors.Is(e, ErrClosed)
}

// closeGrace is how long Close tries to let go of the history when its context has ended.
const closeGrace = time.Second

// tryGrace is how long TryNext waits for an answer beyond the time that it was given.
const tryGrace = 5 * time.Second

// TryNext is Next that waits no longer than the time given; false also if there is no event.
func (f *Feed) TryNext(ctx context.Context, wait time.Duration) bool {
	end := time.Now().Add(wait)
	for asked := false; f.err == nil; asked = true {
		if f.step() {
			return true
		}
		left := time.Until(end)
		if asked && !f.page.More && left < time.Millisecond {
			break
		}
		left = min(max(left, 0), watchWait)
		bounded, cancel := context.WithTimeout(ctx, left+tryGrace)
		f.fetch(bounded, left)
		late := bounded.Err() != nil
		cancel()
		if f.err != nil && ctx.Err() == nil && (f.passing() || late) {
			f.err = nil // there may be events, and nobody tells of them now
			break
		}
	}
	f.now = nil
	return false
}

// Event is the one that Next has stepped to.
func (f *Feed) Event() *Event { return f.now }

// Err is why Next gave false.
func (f *Feed) Err() error { return f.err }

// Resume clears the error: the next Next asks again for what it failed to get.
func (f *Feed) Resume() { f.err = nil }

// Token is the place behind the last event that Next gave. Behind the last one of an answer it may
// be later: a feed without events moves on, too.
func (f *Feed) Token() []byte {
	switch {
	case f.next >= len(f.page.Events):
		f.done = f.ask.From
	case f.next > 0:
		f.done = f.page.Events[f.next-1].Place
	default:
		f.done = f.page.From
	}
	return f.done
}

// Waiting is how many events are here and were not stepped to.
func (f *Feed) Waiting() int { return len(f.page.Events) - f.next }

// Held is how many bytes of documents wait in memory.
func (f *Feed) Held() (size int) {
	for i := f.next; i < len(f.page.Events); i++ {
		e := &f.page.Events[i]
		size += len(e.Place) + len(e.Doc.Body) + len(e.Was.Body)
	}
	return size
}

// Close lets go of the history that the feed has held. That of a consumer stays.
func (f *Feed) Close(ctx context.Context) {
	if f.ask.Must || f.page.Held == 0 {
		return
	}
	if ctx.Err() != nil { // as it mostly is when a program ends
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), closeGrace)
		defer cancel()
	}
	_, _ = f.db.Hold(ctx, HoldRequest{Hold: f.ask.Hold, Owner: f.ask.Owner}) // it ends by itself
}

// All ranges over the events, until an error or the end of the loop.
func (f *Feed) All(ctx context.Context) iter.Seq2[*Event, error] {
	return func(yield func(*Event, error) bool) {
		for f.Next(ctx) {
			if !yield(f.now, nil) {
				return
			}
		}
		yield(nil, f.err)
	}
}

func (f *Feed) step() bool {
	if f.next >= len(f.page.Events) {
		return false
	}
	e := &f.page.Events[f.next]
	f.next++
	f.now, f.done = eventOf(e, f.ask.Before), e.Place
	return true
}

// eventOf converts an event. withBefore says that the previous version was requested.
func eventOf(e *api.FeedEvent, withBefore bool) *Event {
	out := &Event{Time: Timestamp(e.Time), Collection: e.Collection, Number: e.Number, More: e.More, Token: e.Place}
	switch {
	case e.What == 0:
		out.Document = documentOf(&e.Doc)
		if out.Kind = EventUpdated; e.Doc.Deleted {
			out.Kind = EventDeleted
		} else if e.Inserts(withBefore) {
			out.Kind = EventInserted
		}
		if out.Cut = e.Cut; e.Was.Version != 0 && !e.Cut {
			out.Before = documentOf(&e.Was)
		}
		return out
	case e.What == api.CatalogCreated:
		out.Kind = EventCreated
	case e.What == api.CatalogGone:
		out.Kind = EventDropped
	default:
		out.Kind = EventAltered
	}
	out.Info, out.FormerName = &e.Info, e.From
	return out
}

// fetch asks for the next page.
func (f *Feed) fetch(ctx context.Context, wait time.Duration) {
	if end, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(end)*9/10)
	}
	f.ask.WaitMillis = uint32(max(wait, 0) / time.Millisecond)
	if f.ask.Must { // who has no name does not come back
		f.ask.Done = f.done
	}
	x := watching{ask: &f.ask, affinity: f.affinity}
	bounded, cancel := f.db.boundBy(ctx, wait)
	err := f.db.c.Do(bounded, api.KindWatch, route.Read, &x)
	cancel()
	if err != nil || x.attempts > 1 {
		f.affinity++ // the node may be cut off from the others
	}
	if err != nil {
		f.err = ofFailure(err, "watch", f.ask.Collection, "")
		return
	}
	if len(f.ask.From) > 0 && !bytes.Equal(x.page.From, f.ask.From) {
		f.err = refused(api.CodeInternal, "watch", f.ask.Collection, "", "the answer has a gap: asked was for what comes behind %x, it comes behind %x", f.ask.From, x.page.From)
		return
	}
	if f.page, f.next = x.page, 0; f.done == nil {
		f.done = x.page.From
	}
	f.ask.From, f.ask.Held = x.page.Until, x.page.Held
}

// watching is the exchange of one page.
type watching struct {
	ask  *api.WatchRequest
	page api.WatchPage

	affinity uint16
	attempts int
}

// Affinity sends the feeds of one collection to the same node, where they share a reader.
func (x *watching) Affinity() uint16 { return x.affinity }

func (x *watching) Place(*route.View) (uint32, bool) { return 0, false }

// Wide has a feed go to the node that leads most groups.
func (x *watching) Wide() bool { return true }

func (x *watching) Append(dst []byte, _ uint64, _ bool) []byte {
	x.attempts++
	return x.ask.AppendTo(dst)
}

func (x *watching) Read(body []byte, _ bool) error {
	return route.BadAnswer(api.Decode(body, &x.page))
}

// boundBy is bound for a request that waits at the server.
func (db *DB) boundBy(ctx context.Context, wait time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok || db.timeout <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, db.timeout+wait)
}

// DecodeEvent decodes the document of an event.
func DecodeEvent[T any](e *Event) (v T, err error) {
	if e.Document == nil || e.Document.Deleted {
		return v, fmt.Errorf("client: an event of kind %s has no document to decode", e.Kind)
	}
	return v, e.Document.Decode(&v)
}
