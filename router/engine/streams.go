package engine

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

const (
	// positionIndex is the index by which all streams are read in commit order.
	positionIndex  = "position_1"
	eventPageBytes = 4 << 20
	// maxLongPoll bounds how long a request waits for an event or for a view.
	maxLongPoll = 30 * time.Second
)

// createStreams serves AlterCreateStreams. A retry completes a creation that was interrupted.
func createStreams(ctx context.Context, s *Session, req *api.AlterRequest) (*api.Descriptor, *api.Error) {
	if sep := req.Options.Separator; sep != "" && sep != api.StreamSeparator {
		return nil, api.Refuse(api.CodeBadCollection, "%s: the separator of a stream collection is %s", req.Name, api.StreamSeparator)
	}
	create := *req
	create.Options = create.Options.Exact() // events have their own order
	create.Action, create.Options.Separator = api.AlterCreate, api.StreamSeparator
	create.Policy = api.PolicyChange{Kind: api.PolicyStreams, Body: doc.EmptyMap()}
	d, e := s.AlterPolicy(ctx, &create)
	if e != nil {
		return nil, e
	}
	spec := api.IndexSpec{Name: positionIndex, Fields: []api.IndexField{{Path: api.EventPosition}}}
	_, e = s.e.alter(ctx, &api.AlterRequest{Name: req.Name, Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: spec}, RequestID: s.e.NewRequestID()})
	return d, e
}

// checkStreamsPolicy accepts the policy for an existing collection too, because a restore sets it last.
func checkStreamsPolicy(_ context.Context, s *Session, v *placement.View, name string, body doc.Raw) *api.Error {
	c, exists := v.Collection(name)
	switch {
	case !body.Equal(doc.EmptyMap()):
		return api.Refuse(api.CodeBadPolicy, "%s: a stream collection stays append-only until it is dropped", name)
	case !exists:
		return nil
	case c.Options.Separator != api.StreamSeparator || s.e.derived(v, name) != "":
		return api.Refuse(api.CodeCollectionExists, "collection %s exists, and is not a stream collection", name)
	}
	return s.e.CheckIndexes(c, api.PolicyStreams)
}

// checkStreams returns an error unless a name is that of a stream collection.
func (r *Engine) checkStreams(ctx context.Context, name string) *api.Error {
	if c, exists := r.Opts.Placement.View().Collection(name); exists && c.Policy(api.PolicyStreams) != nil {
		return nil
	}
	v, e := r.CurrentView(ctx, name)
	if e != nil {
		return e
	}
	switch c, exists := v.Collection(name); {
	case !exists:
		return api.Refuse(api.CodeCollectionNotFound, "the stream collection %.255s does not exist (create it with idb stream create)", name)
	case c.Policy(api.PolicyStreams) == nil:
		return api.Refuse(api.CodeBadCollection, "%s is not a stream collection (create one with idb stream create)", name)
	}
	return nil
}

// asksStreamVersion reports whether a scan is that by which an append finds the end of its stream (session.Tx.Append),
// and an access policy may hide events from it.
func (s *Session) asksStreamVersion(req *api.ScanRequest) bool {
	stream, whole := strings.CutSuffix(req.Prefix, api.StreamSeparator)
	if !req.Reverse || req.Limit != 1 || !req.NoBody || len(req.Cursor) > 0 || !whole || session.CheckStreamName(stream) != nil {
		return false
	}
	isStreams := PolicyBody(s.e.Opts.Placement.View(), req.Collection, api.PolicyStreams) != nil
	return isStreams && s.e.Auth.ScopeOf(s.caller).Restricted(req.Collection)
}

// revealLastEvent replaces the last visible event of a stream with the ID of its last one, which is only a version
// number. Otherwise a hidden event would block all appends. A stream without a visible event stays hidden.
func (s *Session) revealLastEvent(ctx context.Context, req *api.ScanRequest, page *api.ScanPage) *api.Error {
	all := *req
	all.AtTime = page.Time
	last, e := s.e.NewSession(nil).ScanPage(ctx, all)
	if e == nil && len(last.Docs) == 1 && last.Docs[0].ID != page.Docs[0].ID {
		page.Docs[0] = api.Document{ID: last.Docs[0].ID, Version: 1, CreatedAt: page.Time, UpdatedAt: page.Time}
	}
	return e
}

func (s *Session) checkAppend(ctx context.Context, req *api.SessionWriteRequest) error {
	if req.Where != nil || len(req.Items) > 0 {
		return api.Refuse(api.CodeBadRequest, "%s: an append has no Items and no Where", req.Collection)
	}
	first := api.WriteItem{ID: api.EventID(req.Append.Stream, 1)}
	if e := s.Authorize(api.KindWrite, &api.WriteRequest{Collection: req.Collection, Items: []api.WriteItem{first}}); e != nil {
		return e
	}
	return router.AsError(s.e.checkStreams(ctx, req.Collection))
}

// appendAlone commits an append. Its session record is in the stream's partition, so both are one log entry.
func (s *Session) appendAlone(ctx context.Context, req *api.SessionWriteRequest) (*api.SessionWriteReply, *api.Error) {
	if err := s.checkAppend(ctx, req); err != nil {
		return nil, s.toError(err)
	}
	write := func(ctx context.Context, tx *session.Tx) (reply api.SessionWriteReply, err error) {
		reply.Version, err = tx.Append(ctx, req.Collection, req.Append)
		return reply, err
	}
	if req.RequestID != (api.RequestID{}) && !mutant.On(mutant.AppendRepeated) {
		reply, e := s.writeOnce(ctx, req, req.Append.Stream, write)
		if conflict := e; conflict != nil && conflict.Code == api.CodeVersionConflict {
			// The conflict may be with a concurrent attempt of this request, and a delayed one must not succeed.
			reply, e = s.writeOnce(ctx, req, req.Append.Stream, func(context.Context, *session.Tx) (api.SessionWriteReply, error) {
				return api.SessionWriteReply{Error: conflict}, nil
			})
		}
		if e == nil && reply.Error != nil {
			return nil, reply.Error
		}
		return reply, e
	}
	var reply api.SessionWriteReply
	var last *session.Tx
	err := s.Transact(ctx, session.Options{}, func(tx *session.Tx) (err error) {
		last = tx
		reply, err = write(ctx, tx)
		return err
	})
	if err != nil {
		return nil, s.toError(err)
	}
	reply.Time = last.Result().Time
	return &reply, nil
}

// ReadEvents reads one stream in order of version, or all streams of a collection in commit order.
func (s *Session) ReadEvents(ctx context.Context, req *api.ReadEventsRequest) (*api.EventsPage, *api.Error) {
	find, e := eventsQuery(req)
	if e != nil {
		return nil, e
	}
	permitted := *find // the check may narrow it
	if e := cmp.Or(router.CheckName(req.Collection), s.Authorize(api.KindFind, &permitted)); e != nil {
		return nil, e
	}
	if e := s.e.checkStreams(ctx, req.Collection); e != nil {
		return nil, e
	}
	b := &backend{s: s}
	deadline := PollDeadline(ctx, req.WaitMillis)
	for {
		if req.Stream == "" || req.WaitMillis > 0 {
			// Every commit that a consistent snapshot lacks gets a later timestamp, and so a later position.
			now, e := s.e.SnapshotNow(ctx)
			if e != nil {
				return nil, e
			}
			find.AtTime = uint64(now)
		}
		found, err := b.Find(ctx, find)
		if err != nil {
			return nil, s.toError(err)
		}
		page := &api.EventsPage{Next: req.After, More: len(found.Docs) == int(find.Limit) || len(found.Cursor) > 0}
		for _, d := range found.Docs {
			event := api.EventOf(d.ID, d.Body)
			page.Events, page.Next = append(page.Events, event), event.Position
		}
		if len(page.Events) > 0 || time.Until(deadline) < time.Millisecond {
			return page, nil
		}
		if e := s.awaitEvent(ctx, req, hlc.Timestamp(find.AtTime), deadline); e != nil {
			return nil, e
		}
	}
}

// PollDeadline is when a request stops waiting. It leaves time to respond before the request's own deadline.
func PollDeadline(ctx context.Context, millis uint32) time.Time {
	wait := min(time.Duration(millis)*time.Millisecond, maxLongPoll)
	if end, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(end)*3/4)
	}
	return time.Now().Add(wait)
}

// awaitEvent waits for an event after a timestamp, or until the deadline.
func (s *Session) awaitEvent(ctx context.Context, req *api.ReadEventsRequest, after hlc.Timestamp, deadline time.Time) *api.Error {
	watch := api.WatchRequest{Collection: req.Collection, After: uint64(after), NoBody: true, MaxEvents: 1, WaitMillis: uint32(max(time.Until(deadline).Milliseconds(), 0))}
	if req.Stream != "" {
		watch.Filter = Object("stream", doc.AppendString(nil, req.Stream))
	}
	_, e := s.Watch(ctx, &watch)
	return e
}

// eventsQuery returns the query for a page of events.
func eventsQuery(req *api.ReadEventsRequest) (*api.FindRequest, *api.Error) {
	_, after, isPosition := api.ParsePosition(req.After)
	switch {
	case req.After != "" && !isPosition:
		return nil, api.Refuse(api.CodeBadCursor, "%s: %.60q is not the position of an event", req.Collection, req.After)
	case req.Stream == "" && (req.Reverse || req.FromVersion != 0):
		return nil, api.Refuse(api.CodeBadRequest, "%s: only a single stream can be read in reverse or from a version", req.Collection)
	case req.Reverse && req.WaitMillis > 0:
		return nil, api.Refuse(api.CodeBadRequest, "%s: a read in reverse cannot wait for events", req.Collection)
	case req.Limit > api.MaxPageEvents:
		return nil, api.Refuse(api.CodeTooManyItems, "%s: a page has at most %d events", req.Collection, api.MaxPageEvents)
	}
	limit := cmp.Or(req.Limit, api.DefaultPageEvents)
	find := &api.FindRequest{Collection: req.Collection, Limit: uint64(limit), MaxDocs: limit, MaxBytes: eventPageBytes, ByID: true}
	if req.Stream == "" {
		find.Filter = Object(api.EventPosition, Object("$gt", doc.AppendString(nil, req.After)))
		find.Sort = Object(api.EventPosition, doc.AppendInt(nil, 1))
		return find, nil
	}
	if e := session.CheckStreamName(req.Stream); e != nil {
		return nil, e
	}
	find.Prefix = req.Stream + api.StreamSeparator
	if req.Reverse {
		find.Sort = Object(doc.FieldID, doc.AppendInt(nil, -1))
	}
	from := min(req.FromVersion, api.MaxStreamVersion)
	switch {
	case req.Reverse && isPosition:
		find.Filter = Object(doc.FieldID, Object("$lt", doc.AppendString(nil, api.EventID(req.Stream, after))))
	case req.Reverse && from > 0:
		find.Filter = Object(doc.FieldID, Object("$lte", doc.AppendString(nil, api.EventID(req.Stream, from))))
	case isPosition:
		find.After = api.EventID(req.Stream, after)
	case from > 0:
		find.After = api.EventID(req.Stream, from-1)
	}
	return find, nil
}

// Object returns an object with one field.
func Object(name string, value doc.Raw) doc.Raw {
	return append(doc.AppendString(doc.AppendMapHead(nil, 1), name), value...)
}
