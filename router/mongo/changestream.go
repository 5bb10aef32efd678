package mongo

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/pipeline"
	"github.com/impossibledb/idb/txn/hlc"
)

// A change stream is a feed of the Go client, whose events are made into MongoDB's documents.
// Further stages work on these one by one:
//
//	client.Feed ──► streamEvents: documents ──► $match, $project, … ──► a batch
//	                                                                     └ none: getMore waits
const (
	// streamWait is how long a getMore waits for an event if the client does not say.
	streamWait = time.Second
	// maxStreamWait bounds what a client may say.
	maxStreamWait = time.Minute

	codeInvalidToken = 260
	codeStreamFatal  = 280
	codeHistoryLost  = 286

	labelResumable    = "ResumableChangeStreamError"
	labelNotResumable = "NonResumableChangeStreamError"
)

func init() {
	codeNames[codeInvalidToken], codeNames[codeHistoryLost], codeNames[codeStreamFatal] = "InvalidResumeToken", "ChangeStreamHistoryLost", "ChangeStreamFatalError"
}

// streamStages may follow $changeStream: each makes of one document another one, or none.
var streamStages = map[string]bool{
	"$match": true, "$project": true, "$addFields": true, "$set": true, "$unset": true, "$replaceRoot": true, "$replaceWith": true, "$redact": true,
}

// streamOptions are those of $changeStream.
var streamOptions = shapes{
	"fullDocument": text, "fullDocumentBeforeChange": text, "resumeAfter": object, "startAfter": object, "startAtOperationTime": stamp,
	"allChangesForCluster": boolean, "showExpandedEvents": boolean,
}

// streamEvents is a pipeline's source without an end: no document means that there is none now.
type streamEvents struct {
	s    *Server
	feed *client.Feed
	one  bool // of a single collection: it ends when that is dropped

	full, before string // as the options have them
	expanded     bool

	until time.Time     // how long Next may wait
	asked bool          // since until was set
	drop  *client.Event // of the collection, if the invalidate event is still to come
	last  doc.Raw       // the token of the last document that Next gave
	over  bool          // nothing follows
}

// openStream answers an aggregate that begins with $changeStream.
func (c *call) openStream(ctx context.Context, r *reply, steps doc.Raw, most int) error {
	first, _ := doc.Element(steps, 0)
	spec, _ := doc.Field(first, "$changeStream")
	o, err := fieldsOf("$changeStream", spec, streamOptions)
	if err != nil {
		return err
	}
	s := &streamEvents{s: c.s, full: "default", before: "off", expanded: o.flag("showExpandedEvents")}
	if o.has("fullDocument") {
		s.full = o.text("fullDocument")
	}
	if o.has("fullDocumentBeforeChange") {
		s.before = o.text("fullDocumentBeforeChange")
	}
	switch {
	case s.full != "default" && s.full != "updateLookup" && s.full != "whenAvailable" && s.full != "required":
		return refuse(codeBadValue, "Enumeration value '%s' for field '$changeStream.fullDocument' is not a valid value.", s.full)
	case s.before != "off" && s.before != "whenAvailable" && s.before != "required":
		return refuse(codeBadValue, "Enumeration value '%s' for field '$changeStream.fullDocumentBeforeChange' is not a valid value.", s.before)
	case c.transacts():
		return refuse(codeIllegalOperation, "a change stream cannot be opened in a transaction")
	}
	options := []client.WatchOption{client.WithBefore()}
	begins := 0
	for _, name := range []string{"resumeAfter", "startAfter"} {
		if o.has(name) {
			begins++
			place, drop, err := placeOf(o.get(name), name == "startAfter")
			if err != nil {
				return err
			}
			if drop != nil && !isNumber(c.list[0].value) {
				s.drop, s.last = drop, tokenOf(tokenDrop, drop)
			}
			options = append(options, client.ResumeFrom(place))
		}
	}
	if o.has("startAtOperationTime") {
		begins++
		t, _ := o.get("startAtOperationTime").MongoTime()
		options = append(options, client.Since(fromMongoTime(t)-1))
	}
	if begins > 1 {
		return refuse(40674, "Only one type of resume option is allowed, but multiple were found.")
	}
	rest := elementsFrom(steps, 1)
	for it := rest.Iter(); it.Next(); {
		one := it.Value().Iter()
		if one.Next() && !streamStages[string(one.Key())] {
			return refuse(codeIllegalOperation, "%s is not permitted in a $changeStream pipeline", one.Key())
		}
	}
	p, err := pipeline.Parse(rest, &pipeline.Env{Query: c.options(), Budget: c.s.o.Engine.Memory.Operators}, "")
	if err != nil {
		return err
	}
	db, err := c.connect(ctx)
	if err != nil {
		return err
	}
	ns, on := c.db+".$cmd.aggregate", "" // all collections
	switch whole := o.flag("allChangesForCluster"); {
	case whole && (c.db != "admin" || !isNumber(c.list[0].value)):
		return refuse(codeInvalidOptions, "A $changeStream with 'allChangesForCluster:true' may only be opened on the 'admin' database, and with no collection name; found %s", c.namespace())
	case whole:
		s.feed, err = db.Watch(ctx, options...)
	case isNumber(c.list[0].value):
		if err := checkDatabase(c.db); err != nil {
			return err
		}
		s.feed, err = db.Watch(ctx, append(options, client.InDatabase(c.db))...)
	default:
		coll, bad := c.collection(ctx)
		if bad != nil {
			return bad
		}
		ns, on, s.one = c.namespace(), coll.Name(), true
		s.feed, err = coll.Watch(ctx, options...)
	}
	if err != nil {
		return streamError(err)
	}
	cur := &cursor{ns: ns, user: c.conn.who.User, session: c.session.key, reads: []string{on}, scope: c.scope, from: p.Over(s), run: c.run, stream: s}
	r.document("cursor")
	if err := cur.streamBatch(ctx, r, "firstBatch", most, 0); err != nil {
		cur.from.Close()
		return err
	}
	id := int64(0)
	if !cur.ended {
		if id, err = c.s.cursors.keep(cur); err != nil {
			return err
		}
	}
	r.int64("id", id)
	r.string("ns", ns)
	r.end()
	return nil
}

// transacts says that the command is a part of a transaction.
func (c *call) transacts() bool { return c.has("autocommit") }

// elementsFrom is an array without its first elements.
func elementsFrom(all doc.Raw, n int) doc.Raw {
	out := doc.AppendArrayHead(nil, max(all.Len()-n, 0))
	for it := all.Iter(); it.Next(); n-- {
		if n <= 0 {
			out = append(out, it.Value()...)
		}
	}
	return out
}

// streamWait reads how long a getMore may wait for an event.
func (c *call) streamWait() time.Duration {
	if !c.has("maxTimeMS") {
		return streamWait
	}
	d, _ := timeLimit("maxTimeMS", c.get("maxTimeMS")) // which was checked
	return min(d, maxStreamWait)
}

// streamBatch writes the events that there are, and waits only for the first one.
func (c *cursor) streamBatch(ctx context.Context, r *reply, name string, most int, wait time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s := c.stream
	stop := context.AfterFunc(s.s.ctx, cancel)
	defer stop()
	r.array(name)
	start := len(r.b)
	if s.until, s.asked = (time.Time{}), false; wait > 0 {
		s.until = time.Now().Add(wait)
	}
	token := s.token()
	for n := 0; most < 0 || n < most; n++ {
		if c.waiting == nil {
			d, err := c.from.Next(ctx)
			if err != nil {
				return streamError(err)
			}
			if d == nil {
				token = s.token()
				break
			}
			if !fieldOf(d, doc.FieldID).Equal(s.last) {
				return &Error{Code: codeStreamFatal, Labels: []string{labelNotResumable},
					Text: "the pipeline changes or removes the _id of events, by which drivers resume (leave it as it is)"}
			}
			c.run.Gave(1)
			before := r.mark()
			r.name(0x03, itoa(n))
			at := len(r.b)
			if err := r.raw(d); err != nil {
				return wordOf(err)
			}
			if n > 0 && len(r.b)-start > maxBatchBytes {
				c.waiting = append([]byte(nil), r.b[at:]...)
				r.undo(before)
				break
			}
		} else {
			r.name(0x03, itoa(n))
			r.b = append(r.b, c.waiting...)
			c.waiting = nil
		}
		token, s.until = s.last, time.Time{} // what else there is comes along
	}
	r.end()
	c.ended = s.over && c.waiting == nil && s.drop == nil
	if c.ended {
		c.from.Close()
	}
	if err := r.value("postBatchResumeToken", token); err != nil {
		return wordOf(err)
	}
	return nil
}

// token is the place behind all events that Next has gone through.
func (s *streamEvents) token() doc.Raw {
	if s.over || s.drop != nil {
		return s.last
	}
	return tokenOf(tokenPlace, &client.Event{Token: s.feed.Token()})
}

// streamError tells drivers whether another try can help.
func streamError(err error) error {
	e := *wordOf(err)
	switch {
	case errors.Is(err, client.ErrHistoryExpired):
		e.Code, e.Labels = codeHistoryLost, []string{labelNotResumable}
	case errors.Is(err, client.ErrUnavailable), errors.Is(err, context.Canceled):
		e.Labels = append(e.Labels, labelResumable)
	}
	return &e
}

// Next gives the next event, or nil if there is none in time.
func (s *streamEvents) Next(ctx context.Context) (doc.Raw, error) {
	if s.drop != nil { // the stream ends with what it was of
		e := s.drop
		s.drop, s.over = nil, true
		return s.head(e, "invalidate", 4), nil
	}
	for !s.over {
		// There may always be another event that the pipeline leaves out.
		if s.feed.Waiting() == 0 && (s.until.IsZero() || s.asked && !time.Now().Before(s.until)) {
			return nil, nil
		}
		s.asked = true
		if !s.feed.TryNext(ctx, time.Until(s.until)) {
			err := s.feed.Err()
			s.feed.Resume()
			return nil, err
		}
		e := s.feed.Event()
		d, err := s.document(e)
		if d != nil || err != nil {
			return d, err
		}
	}
	return nil, nil
}

// Held is what the feed has fetched.
func (s *streamEvents) Held(bool) int { return s.feed.Held() }

// Close lets go of the history that the feed holds. Nobody waits for that.
func (s *streamEvents) Close() {
	if s.s.ctx.Err() != nil {
		return // it ends by itself
	}
	s.s.bg.Go(func() {
		ctx, cancel := context.WithTimeout(s.s.ctx, 5*time.Second)
		defer cancel()
		s.feed.Close(ctx)
	})
}

// head begins an event: the fields that all have, of so many. It notes the token.
func (s *streamEvents) head(e *client.Event, what string, fields int) doc.Raw {
	kind := tokenPlace
	if s.over {
		kind = tokenEnd
	} else if s.drop != nil {
		kind = tokenDrop
	}
	s.last = tokenOf(kind, e)
	d := doc.AppendMapHead(nil, fields)
	d = append(doc.AppendString(d, "_id"), s.last...)
	d = doc.AppendString(doc.AppendString(d, "operationType"), what)
	d = doc.AppendMongoTime(doc.AppendString(d, "clusterTime"), toMongoTime(e.Time))
	return doc.AppendTime(doc.AppendString(d, "wallTime"), e.Time.Time())
}

// document is an event as MongoDB has it; nil: it has none.
func (s *streamEvents) document(e *client.Event) (doc.Raw, error) {
	db, name, ok := mongoName(e.Collection)
	if !ok {
		return nil, nil // a collection that MongoDB's clients cannot name
	}
	ns := doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 2), "db"), db)
	ns = doc.AppendString(doc.AppendString(ns, "coll"), name)
	switch e.Kind {
	case client.EventCreated:
		if !s.expanded {
			return nil, nil
		}
		d := append(doc.AppendString(s.head(e, "create", 6), "ns"), ns...)
		return append(doc.AppendString(d, "operationDescription"), doc.EmptyMap()...), nil
	case client.EventAltered:
		if !s.expanded {
			return nil, nil
		}
		return append(doc.AppendString(s.head(e, "modify", 5), "ns"), ns...), nil
	case client.EventDropped:
		if s.one {
			s.drop = e
		}
		return append(doc.AppendString(s.head(e, "drop", 5), "ns"), ns...), nil
	}
	named := e.Document // a deletion has no body, which would say how the _id was written
	if e.Document.Deleted && e.Before != nil {
		named = e.Before
	}
	key := append(doc.AppendString(doc.AppendMapHead(nil, 1), "_id"), fieldOf(named.Foreign(), doc.FieldID)...)
	type part struct {
		name  string
		value doc.Raw
	}
	parts := []part{{"ns", ns}, {"documentKey", key}}
	null := doc.AppendNull(nil)
	// What an update has changed cannot be said without the document before. That the new one has taken
	// its place is true.
	what, replaced := string(e.Kind), e.Kind == client.EventUpdated && e.Cut
	if replaced {
		what = "replace"
	} else if e.Kind == client.EventUpdated {
		parts = append(parts, part{"updateDescription", describeUpdate(e, s.expanded)})
	}
	if e.Kind == client.EventInserted || replaced || e.Kind == client.EventUpdated && s.full != "default" {
		parts = append(parts, part{"fullDocument", e.Document.Foreign()})
	}
	if s.before != "off" && e.Kind != client.EventInserted {
		was := doc.Raw(null)
		if e.Before != nil {
			was = e.Before.Foreign()
		} else if s.before == "required" && e.Cut {
			return nil, refuse(47, "Change stream was configured to require a pre-image for all update, delete and replace events, but the pre-image of an event of %s is too large to stand beside the document (resume with 'whenAvailable')", e.Collection)
		} else if s.before == "required" {
			return nil, refuse(47, "Change stream was configured to require a pre-image for all update, delete and replace events, but the pre-image was not found for an event of %s", e.Collection)
		}
		parts = append(parts, part{"fullDocumentBeforeChange", was})
	}
	d := s.head(e, what, 4+len(parts))
	for _, p := range parts {
		d = append(doc.AppendString(d, p.name), p.value...)
	}
	return d, nil
}

// A resume token is hexadecimal digits:
//
//	kind u8 | of tokenDrop only: the time of the drop u64 | a feed's place
const (
	tokenPlace byte = 1 // the stream goes on
	tokenEnd   byte = 2 // of the invalidate event
	tokenDrop  byte = 3 // the stream's collection was dropped, and the invalidate event follows
)

func tokenOf(kind byte, e *client.Event) doc.Raw {
	b := []byte{kind}
	if kind == tokenDrop {
		b = binary.BigEndian.AppendUint64(b, uint64(e.Time))
	}
	return doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 1), "_data"), hex.EncodeToString(append(b, e.Token...)))
}

// placeOf reads a resume token. drop is the event of a tokenDrop.
func placeOf(token doc.Raw, afterEnd bool) (place []byte, drop *client.Event, err error) {
	v, _ := doc.Field(token, "_data")
	text, ok := v.Str()
	b, err := hex.DecodeString(text)
	switch {
	case !ok || err != nil || len(b) < 2:
	case b[0] == tokenEnd && !afterEnd:
		return nil, nil, refuse(codeInvalidToken, "Attempting to resume a change stream using 'resumeAfter' is not allowed from an invalidate notification.")
	case b[0] == tokenPlace, b[0] == tokenEnd:
		return b[1:], nil, nil
	case b[0] == tokenDrop && len(b) > 9:
		return b[9:], &client.Event{Time: client.Timestamp(binary.BigEndian.Uint64(b[1:])), Token: b[9:]}, nil
	}
	return nil, nil, refuse(codeInvalidToken, "the resume token was not made by this cluster")
}

// toMongoTime and fromMongoTime keep all of a timestamp: milliseconds and counter are in the
// number behind the seconds.
func toMongoTime(t client.Timestamp) doc.MongoTime {
	ms := uint64(t.Millis())
	return doc.MongoTime{Seconds: uint32(ms / 1000), Counter: uint32(ms%1000)<<16 | uint32(uint16(t))}
}

func fromMongoTime(t doc.MongoTime) client.Timestamp {
	ms := int64(t.Seconds)*1000 + min(int64(t.Counter>>16), 999)
	return hlc.FromMillis(ms) | client.Timestamp(uint16(t.Counter))
}
