package mongo

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/router/engine/follow"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// A change stream is a subscription of the engine, whose changes are converted to MongoDB's events.
// Further stages work on these one by one:
//
//	Subscription ──► streamEvents: documents ──► $match, $project, … ──► a batch
//	                                                                      └ none: getMore waits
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
	user *engine.Session
	feed *engine.Subscription
	one  bool // of a single collection: it ends when that is dropped

	full, before string // as the options have them
	expanded     bool
	splits       bool // the pipeline ends with splitStage

	until  time.Time    // how long Next may wait
	asked  bool         // since until was set
	drop   *feed.Change // of the collection, if the invalidate event is still to come
	last   doc.Raw      // the token of the last document that Next gave
	over   bool         // nothing follows
	unsent []byte       // the feed's token before the document that waits in the cursor

	prior, lastPlace []byte // the feed's tokens before and after the last event that Next gave
	split            splitEvent
}

// openStream answers an aggregate that begins with $changeStream.
func (c *call) openStream(ctx context.Context, r *reply, steps doc.Raw, most int) error {
	first, _ := doc.Element(steps, 0)
	spec, _ := doc.Field(first, "$changeStream")
	if spec.Kind() != doc.KindMap {
		return refuse(6188500, "$changeStream must take a nested object but found: %s", query.TypeName(spec))
	}
	o, err := fieldsOf("$changeStream", spec, streamOptions)
	if err != nil {
		return err
	}
	s := &streamEvents{s: c.s, user: c.engine, full: "default", before: "off", expanded: o.flag("showExpandedEvents")}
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
	req := api.WatchRequest{Before: true}
	begins := 0
	for _, name := range []string{"resumeAfter", "startAfter"} {
		if o.has(name) {
			begins++
			at, err := parseToken(o.get(name), name == "startAfter")
			if err != nil {
				return err
			}
			req.From, s.split = at.position, at.split
			if drop := at.drop; drop != nil && !isNumber(c.list[0].value) {
				s.drop, s.last = drop, s.tokenOf(tokenDrop, drop.Time, drop.Place)
			}
		}
	}
	if o.has("startAtOperationTime") {
		begins++
		t, _ := o.get("startAtOperationTime").MongoTime()
		req.After = uint64(max(timestampOf(t), 2) - 1) // 0 would mean now
	}
	if o.has("resumeAfter") && o.has("startAfter") {
		return refuse(50865, "Do not specify both 'resumeAfter' and 'startAfter' in a $changeStream stage")
	}
	if begins > 1 {
		return refuse(40674, "Only one type of resume option is allowed, but multiple were found.")
	}
	rest, splits, err := streamStagesOf(steps)
	if err != nil {
		return err
	}
	s.splits = splits
	if s.split.inProgress() && !splits {
		return streamFatal("To resume from a split event, the $changeStream pipeline must include a " + splitStage + " stage")
	}
	p, err := pipeline.Parse(rest, &pipeline.Env{Query: c.options(), Budget: c.s.o.Engine.Memory.Operators}, "")
	if err != nil {
		return err
	}
	ns := c.db + ".$cmd.aggregate"
	switch whole := o.flag("allChangesForCluster"); {
	case whole && (c.db != "admin" || !isNumber(c.list[0].value)):
		return refuse(codeInvalidOptions, "A $changeStream with 'allChangesForCluster:true' may only be opened on the 'admin' database, and with no collection name; found %s", c.namespace())
	case whole:
	case isNumber(c.list[0].value):
		req.Database, err = c.db, checkDatabase(c.db)
	case c.subject() == "system.views", c.subject() == "system.profile": // they are computed, and have no events
		return refuse(codeInvalidNamespace, "$changeStream may not be opened on %s", c.namespace())
	default:
		req.Collection, err = c.writeTarget(ctx) // a view has no events
		ns, s.one = c.namespace(), true
	}
	if err != nil {
		return err
	}
	lookups := new(exec.LookupLog)
	ctx = lookups.With(ctx)
	var failed *api.Error
	if s.feed, failed = c.engine.Subscribe(ctx, req); failed != nil {
		return streamError(failed)
	}
	reads := []string{req.Collection}
	if req.Database != "" {
		reads = append(reads, req.Database+".") // a name that the grants on the database cover
	}
	cur := &cursor{ns: ns, user: c.conn.who.User, session: c.session.key, reads: reads, scope: c.scope, from: p.Over(s), run: c.run, stream: s}
	cur.lookups = lookups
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
			d, err := c.nextEvent(ctx)
			if err == nil && n == 0 && len(s.split.unsent) > 0 {
				err = s.split.sendFragment(r)
			}
			if err != nil {
				return err
			}
			if d == nil {
				token = s.token()
				break
			}
			before := r.mark()
			r.name(0x03, itoa(n))
			at := len(r.b)
			if err := r.raw(d); err != nil {
				return wordOf(err)
			}
			if n > 0 && !r.fits(len(r.b)-start) {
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
	c.ended = s.over && c.waiting == nil && s.drop == nil && !s.split.inProgress()
	if c.ended {
		c.from.Close()
	}
	if err := r.value("postBatchResumeToken", token); err != nil {
		return wordOf(err)
	}
	return nil
}

// nextEvent returns the next result of the pipeline. It returns nil if there is none now, or if fragments are next.
func (c *cursor) nextEvent(ctx context.Context) (doc.Raw, error) {
	s := c.stream
	if len(s.split.unsent) > 0 {
		return nil, nil
	}
	s.unsent = s.feed.Token()
	d, err := c.from.Next(ctx)
	switch {
	case err != nil:
		return nil, streamError(err)
	case d == nil:
		return nil, nil
	case !fieldOf(d, doc.FieldID).Equal(s.last):
		return nil, streamFatal("the pipeline changes or removes the _id of events, by which drivers resume (leave it as it is)")
	}
	c.run.Gave(1)
	if err := s.divide(d); err != nil || s.split.inProgress() {
		return nil, err
	}
	return d, nil
}

// streamFatal is an error after which drivers do not resume.
func streamFatal(text string) error {
	return &Error{Code: codeStreamFatal, Labels: []string{labelNotResumable}, Text: text}
}

// holdsEvents reports whether a change stream has read events that the client has not got.
func (c *cursor) holdsEvents() bool {
	return c.waiting != nil || c.stream.feed.Buffered() > 0 || len(c.stream.split.unsent) > 0
}

// rewindStream drops the events that the client has not got, which are then read again.
func (c *cursor) rewindStream() {
	switch s := c.stream; {
	case s.over || s.drop != nil: // what remains is about the collection, and has no document
	case s.split.inProgress():
		s.split.unsent, s.split.bytes = nil, 0
		s.feed.Rewind(s.split.from)
	case c.waiting != nil:
		c.waiting = nil
		s.feed.Rewind(s.unsent)
	default:
		s.feed.Rewind(s.feed.Token())
	}
}

// token is the place behind all events that Next has gone through.
func (s *streamEvents) token() doc.Raw {
	if s.split.inProgress() {
		return s.split.token
	}
	if s.over || s.drop != nil {
		return s.last
	}
	return s.tokenOf(tokenPlace, 0, s.feed.Token())
}

// streamError tells drivers whether another try can help.
func streamError(err error) error {
	e := *wordOf(err)
	switch cause := apiError(err); {
	case hasCode(err, api.CodeHistoryExpired):
		e.Code, e.Labels = codeHistoryLost, []string{labelNotResumable}
	case cause != nil && cause.Code.Retryable(), errors.Is(err, context.Canceled):
		e.Labels = append(e.Labels, labelResumable)
	}
	return &e
}

// Next gives the next event, or nil if there is none in time.
func (s *streamEvents) Next(ctx context.Context) (doc.Raw, error) {
	if s.drop != nil { // the stream ends with what it was of
		e := s.drop
		s.drop, s.over = nil, true
		return s.event(e, "invalidate"), nil
	}
	for !s.over {
		// There may always be another event that the pipeline leaves out.
		if s.feed.Buffered() == 0 && (s.until.IsZero() || s.asked && !time.Now().Before(s.until)) {
			return nil, nil
		}
		s.asked, s.prior = true, s.feed.Token()
		e, err := s.feed.Next(ctx, time.Until(s.until))
		if e == nil {
			return nil, err
		}
		if s.splits { // it has room for both versions
			if err := follow.Uncut(ctx, s.user, &e.FeedEvent); err != nil {
				return nil, err
			}
		}
		d, err := s.document(e)
		if d != nil || err != nil {
			return d, err
		}
	}
	return nil, nil
}

// Held is what the feed has fetched.
func (s *streamEvents) Held(bool) int { return s.feed.Buffered() + s.split.bytes }

// Close ends the history lease in the background.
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

// event encodes an event: the fields that all have, and then its own. It notes the token.
func (s *streamEvents) event(e *feed.Change, what string, own ...field) doc.Raw {
	kind := tokenPlace
	if s.over {
		kind = tokenEnd
	} else if s.drop != nil {
		kind = tokenDrop
	}
	s.last, s.lastPlace = s.tokenOf(kind, e.Time, e.Place), e.Place
	d := doc.AppendMapHead(nil, 4+len(own))
	d = append(doc.AppendString(d, "_id"), s.last...)
	d = doc.AppendString(doc.AppendString(d, "operationType"), what)
	d = doc.AppendMongoTime(doc.AppendString(d, "clusterTime"), clusterTime(hlc.Timestamp(e.Time)))
	d = doc.AppendTime(doc.AppendString(d, "wallTime"), hlc.Timestamp(e.Time).Time())
	for _, f := range own {
		d = append(doc.AppendString(d, f.name), f.value...)
	}
	return d
}

// document is an event as MongoDB has it; nil: it has none.
func (s *streamEvents) document(e *feed.Change) (doc.Raw, error) {
	db, name, ok := mongoName(e.Collection)
	if !ok {
		return nil, nil // a collection that MongoDB's clients cannot name
	}
	ns := doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 2), "db"), db)
	ns = doc.AppendString(doc.AppendString(ns, "coll"), name)
	switch e.What {
	case api.CatalogCreated:
		if !s.expanded {
			return nil, nil
		}
		return s.event(e, "create", field{"ns", ns}, field{"operationDescription", doc.EmptyMap()}), nil
	case api.CatalogAltered:
		if e.From != "" {
			return s.renameEvent(e, ns), nil
		}
		if !s.expanded {
			return nil, nil
		}
		return s.event(e, "modify", field{"ns", ns}), nil
	case api.CatalogGone:
		if e.From != "" {
			return nil, nil // the rename that replaced it follows
		}
		if s.one {
			s.drop = e
		}
		return s.event(e, "drop", field{"ns", ns}), nil
	}
	var was, is doc.Raw // nil: there is no document, or the old one is too large
	if e.Was.Version != 0 && !e.Cut {
		was = doc.AppendForeign(nil, e.Was.ID, e.Was.Body)
	}
	named := was // a deletion has no body, which would say how the _id was written
	if !e.Doc.Deleted || was == nil {
		is = doc.AppendForeign(nil, e.Doc.ID, e.Doc.Body)
		named = is
	}
	key := append(doc.AppendString(doc.AppendMapHead(nil, 1), "_id"), fieldOf(named, doc.FieldID)...)
	parts := []field{{"ns", ns}, {"documentKey", key}}
	what := operationType(e)
	if what == "update" {
		parts = append(parts, field{"updateDescription", describeUpdate(was, is, e.Paths, s.expanded)})
	}
	if what == "insert" || what == "replace" || what == "update" && s.full != "default" {
		parts = append(parts, field{"fullDocument", is})
	}
	if s.before != "off" && what != "insert" {
		switch {
		case was != nil:
		case s.before == "required" && e.Cut:
			return nil, refuse(47, "Change stream was configured to require a pre-image for all update, delete and replace events, but the pre-image of an event of %s is too large to stand beside the document (resume with 'whenAvailable')", e.Collection)
		case s.before == "required":
			return nil, refuse(47, "Change stream was configured to require a pre-image for all update, delete and replace events, but the pre-image was not found for an event of %s", e.Collection)
		default:
			was = doc.AppendNull(nil)
		}
		parts = append(parts, field{"fullDocumentBeforeChange", was})
	}
	if lsid, number := parseTransactionLabel([]byte(e.Label)); lsid != nil {
		parts = append(parts, field{"txnNumber", doc.AppendLong(nil, number)}, field{"lsid", lsid})
	}
	return s.event(e, what, parts...), nil
}

// operationType names the change of a document. Without a recorded kind, every change of an existing
// document is an update. An update whose old version is too large to compare is reported as a replacement.
func operationType(e *feed.Change) string {
	switch {
	case e.Doc.Deleted:
		return "delete"
	case e.Was.Version == 0, e.Kind == 0 && e.Doc.CreatedAt == e.Doc.UpdatedAt:
		return "insert"
	case e.Cut, e.Kind == txn.Replaced:
		return "replace"
	}
	return "update"
}

// labelMongo begins the label of a driver's transaction:
//
//	| labelMongo u8 | txnNumber u64 | the session's UUID 16 | if a user is logged in: lsid.uid 32 |
const (
	labelMongo  = 'M'
	labelFixed  = 1 + 8 + 16
	subtypeUUID = 4
)

// transactionLabel identifies a driver's transaction in its change events. id is lsid.id.
func transactionLabel(id doc.Raw, user string, number int64) []byte {
	_, uuid, _ := id.Binary()
	if len(uuid) != 16 {
		return nil
	}
	label := append(binary.BigEndian.AppendUint64([]byte{labelMongo}, uint64(number)), uuid...)
	if user != "" {
		uid := userDigest(user)
		label = append(label, uid[:]...)
	}
	return label
}

// parseTransactionLabel returns a nil lsid for the label of another protocol.
func parseTransactionLabel(label []byte) (lsid doc.Raw, number int64) {
	if len(label) != labelFixed && len(label) != labelFixed+sha256.Size || label[0] != labelMongo {
		return nil, 0
	}
	uid := sha256.Sum256(nil)
	copy(uid[:], label[labelFixed:])
	lsid = doc.AppendBinary(doc.AppendString(doc.AppendMapHead(nil, 2), "id"), subtypeUUID, label[9:labelFixed])
	return doc.AppendBytes(doc.AppendString(lsid, "uid"), uid[:]), int64(binary.BigEndian.Uint64(label[1:]))
}

// A resume token is hexadecimal digits:
//
//	tokenTime u8 | cluster time u64 | kind u8 | what the kind adds | a subscription's token
//
// The first two are as in MongoDB's tokens, for connectors that read the time. Below cluster level 4 a token
// begins with its kind, because older nodes read no other.
const (
	tokenTime  byte = 0x82
	tokenPlace byte = 1 // the stream goes on
	tokenEnd   byte = 2 // of the invalidate event
	tokenDrop  byte = 3 // the stream's collection was dropped, and the invalidate event follows. It adds the time u64

	tokenFragment byte = 4 // fragments of the next event follow. It adds a fragmentHead
)

func (s *streamEvents) tokenOf(kind byte, at uint64, position []byte) doc.Raw {
	b := []byte{kind}
	if kind == tokenDrop {
		b = binary.BigEndian.AppendUint64(b, at)
	}
	return s.encodeToken(position, append(b, position...))
}

// encodeToken puts the time of a position before the rest of a token, which begins with its kind.
func (s *streamEvents) encodeToken(position, rest []byte) doc.Raw {
	var b []byte
	if s.s.o.Engine.Opts.Placement.View().Level >= placement.Level4 {
		t := clusterTime(feed.PositionTime(position))
		b = binary.BigEndian.AppendUint64([]byte{tokenTime}, uint64(t.Seconds)<<32|uint64(t.Counter))
	}
	return doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 1), "_data"), fmt.Sprintf("%X", append(b, rest...)))
}

// resumePoint is what a resume token says.
type resumePoint struct {
	position []byte
	drop     *feed.Change // the event of a tokenDrop
	split    splitEvent   // that of a tokenFragment
}

func parseToken(token doc.Raw, afterEnd bool) (resumePoint, error) {
	v, _ := doc.Field(token, "_data")
	text, ok := v.Str()
	b, err := hex.DecodeString(text)
	if len(b) > 9 && b[0] == tokenTime {
		b = b[9:]
	}
	switch {
	case !ok:
		return resumePoint{}, refuse(40647, "Bad resume token: _data of missing or of wrong type")
	case text == "":
		return resumePoint{}, refuse(40649, "Invalid empty resume token")
	case err != nil || len(b) < 2:
	case b[0] == tokenEnd && !afterEnd:
		return resumePoint{}, refuse(codeInvalidToken, "Attempting to resume a change stream using 'resumeAfter' is not allowed from an invalidate notification.")
	case b[0] == tokenPlace, b[0] == tokenEnd:
		return resumePoint{position: b[1:]}, nil
	case b[0] == tokenDrop && len(b) > 9:
		drop := api.FeedEvent{Time: binary.BigEndian.Uint64(b[1:]), Place: b[9:]}
		return resumePoint{position: drop.Place, drop: &feed.Change{FeedEvent: drop}}, nil
	case b[0] == tokenFragment && len(b) > 1+fragmentHead:
		split := parseFragmentToken(b[1:])
		split.token = slices.Clone(token)
		return resumePoint{position: split.from, split: split}, nil
	}
	return resumePoint{}, refuse(codeInvalidToken, "the resume token was not made by this cluster")
}
