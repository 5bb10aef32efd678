package cdc

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/router/engine/follow"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn/hlc"
)

// A sink is a consumer whose only worker is a job at the placement group's leader:
//
//	read a batch ─► deliver it, with retries ─► store its dead letters ─► commit the position
//
// Every runner starts at a committed position and delivers in order. So even beside a runner that has been
// replaced, the first delivery of a change follows that of the document's previous change.
//
// A batch in memory must not outlast an erasure. So a sink stops collecting during one. After one, it reads its batch
// again instead of retrying it or storing its dead letters.

// maxSinkRetry is the longest pause before a failed delivery is repeated.
const maxSinkRetry = 10 * time.Second

// SinkEvent is a change of a document that a sink delivers.
type SinkEvent struct {
	api.FeedEvent
	ID       string // the same in every delivery
	Snapshot bool   // the document existed when the sink started
	Sequence uint64 // the number of events that the sink has committed before this one

	// The destination sets one of these. Rejected is why it will never accept the event.
	Delivered bool
	Rejected  string
}

// Destination is where a sink delivers to. Its errors and descriptions must not contain secrets.
type Destination interface {
	// Deliver delivers the events of each document in order, and marks them. After an error it is called
	// again with those that it has not marked.
	Deliver(ctx context.Context, events []*SinkEvent) error
	Describe() DestinationInfo
	Close()
}

// Pinner is a Destination with a default that must not change during the life of a sink.
type Pinner interface {
	// Pin returns the destination to store, with that default spelled out. previous is the sink's stored
	// definition, or nil for a new sink.
	Pin(previous *api.SinkSpec) string
}

// DestinationInfo describes a Destination.
type DestinationInfo struct {
	Address, Format string
	Collect         time.Duration // how long to collect events for one delivery
}

// SinkConfig is what a Destination is opened with.
type SinkConfig struct {
	api.SinkSpec
	Name, Cluster string
	Start         time.Time
	Before        bool // events have the previous version
}

func openDestination(r *engine.Engine, entry *placement.Consumer, spec *api.ConsumerSpec) (Destination, error) {
	open, _ := engine.ServiceOf[*OpenSink](r)
	if *open == nil {
		return nil, api.Refuse(api.CodeUnsupported, "this node does not support sinks")
	}
	d, err := (*open)(SinkConfig{
		SinkSpec: *spec.Sink, Name: entry.Name, Cluster: r.Opts.Placement.View().ClusterID, Start: hlc.Timestamp(entry.Start).Time(), Before: spec.Before,
	})
	if err != nil {
		return nil, api.Refuse(api.CodeBadRequest, "sink %s: %v", entry.Name, err)
	}
	return d, nil
}

// checkSink validates a sink, pins its defaults, and describes it in its entry. A destination receives documents and
// makes the nodes connect to any address, so it needs the permission that can grant all others.
func checkSink(s *engine.Session, entry *placement.Consumer, spec *api.ConsumerSpec) error {
	if err := cmp.Or(s.Require(api.RightUsers, ""), s.Require(api.RightOperate, ""), s.Require(api.RightRead, spec.Collection)); err != nil {
		return err
	}
	if spec.Sink.Snapshot && spec.After != 0 {
		return api.Refuse(api.CodeBadRequest, "sink %s: it can start with a snapshot or at a time, but not both", entry.Name)
	}
	d, err := openDestination(s.Engine(), entry, spec)
	if err != nil {
		return err
	}
	defer d.Close()
	if p, ok := d.(Pinner); ok {
		var previous api.ConsumerSpec
		if stored := s.Engine().Opts.Placement.View().Consumer(entry.Name); stored != nil {
			if err := api.Decode(stored.Spec, &previous); err != nil {
				return err
			}
		}
		spec.Sink.Destination = p.Pin(previous.Sink)
		entry.Spec = api.Append(nil, spec)
	}
	info := d.Describe()
	if keep := time.Duration(cmp.Or(spec.KeepSeconds, defaultKeep)) * time.Second; keep < 4*info.Collect { // collecting does not renew the lease
		return api.Refuse(api.CodeBadRequest, "sink %s: it must retain changes for at least four flush intervals", entry.Name)
	}
	entry.Destination, entry.Format = info.Address, info.Format
	return nil
}

// sinkJob is a sink that is not paused, for the runner.
type sinkJob struct {
	e     *engine.Engine
	entry *placement.Consumer
}

func sinkJobs(r *engine.Engine, v *placement.View) (active []jobs.Job) {
	for _, c := range v.Consumers {
		if c.IsSink() && !c.Paused {
			active = append(active, sinkJob{r, c})
		}
	}
	return active
}

func (j sinkJob) Spec() jobs.Spec {
	c := j.entry
	return jobs.Spec{
		ID: "sink-" + c.Name, Description: "deliver changes to " + c.Destination, Groups: jobs.Cluster,
		Revision: fmt.Sprint(c.ID, c.User, c.Claims, sha256.Sum256(c.Spec)),
	}
}

func (j sinkJob) Cancel(context.Context, *api.JobInfo) (string, error) {
	return "", api.Refuse(api.CodeBadRequest, "sink %s cannot be canceled (use idb sink pause or idb sink drop)", j.entry.Name)
}

// Step runs the sink from its committed position, until an error other than the destination's.
func (j sinkJob) Step(ctx context.Context, run *jobs.Run, _ []byte) ([]byte, bool, error) {
	c, err := openConsumer(j.e, j.entry)
	if err != nil {
		return nil, false, err
	}
	s := &sink{consumer: c, run: run, session: j.e.NewSession(nil)}
	if c.User != "" {
		owner := auth.As(context.Background(), auth.Identity{User: c.User, Claims: c.Claims})
		s.session = j.e.NewSession(auth.PrincipalOf(auth.Via(owner, "sink", c.Name)))
	}
	if err = s.work(ctx); ctx.Err() == nil && !router.JobRetries(router.CodeOf(err)) {
		s.report(ctx, err)
		run.Wait(api.JobRetrying, maxSinkRetry)
	}
	if router.CodeOf(err) == api.CodeQueryFailed { // it quotes a document, and listing jobs needs no read permission
		err = api.Refuse(api.CodeQueryFailed, "the filter of sink %s has failed (see idb sink list)", c.Name)
	}
	return nil, false, err
}

// sink is one attempt to run a sink. One goroutine uses it.
type sink struct {
	*consumer
	run      *jobs.Run
	session  *engine.Session // of the owner
	to       Destination
	stored   *consumerState
	erasures uint64 // placement.Erasures.Ended before the batch was read
}

var errErased = api.Refuse(api.CodeUnavailable, "an erasure has ended, so the sink reads its changes again")

func (s *sink) currentErasures() placement.Erasures { return s.e.Opts.Placement.View().Erasures() }

// mayHoldErased reports whether an erasure has ended since the batch was read.
func (s *sink) mayHoldErased() bool { return s.currentErasures().Ended != s.erasures }

func (s *sink) isUrgent() bool { return s.currentErasures().Active || s.mayHoldErased() }

func (s *sink) work(ctx context.Context) (err error) {
	if s.to, err = openDestination(s.e, s.Consumer, &s.spec); err != nil {
		return err
	}
	defer s.to.Close()
	if s.stored, err = s.load(ctx); err != nil {
		return err
	}
	s.run.Progress(s.stored.Delivered, 0)
	s.erasures = s.currentErasures().Ended
	lease := &follow.Lease{
		Engine: s.e, Reader: s.ID.Random, Owner: "consumer " + s.Name, Seconds: s.keepSeconds(), Renewal: s.renewal(),
		Source:   func() placement.CollectionID { return s.Collection },
		Obsolete: func() bool { return s.droppedIn(s.e.Opts.Placement.View()) },
	}
	_ = lease.Keep(ctx, s.needs()) // the feed reports lost history
	defer lease.End()
	for s.stored.InSnapshot {
		if err := s.deliverSnapshot(ctx); err != nil {
			return err
		}
	}
	follower := follow.Follower{
		Read: s.changes, Commit: s.deliverChanges, Lease: lease, Urgent: s.isUrgent,
		Collect: s.to.Describe().Collect, SaveEvery: s.renewal(), Failing: s.stored.Error != "",
	}
	if s.spec.Before {
		follower.Previous = s.session
	}
	return follower.Run(ctx, follow.Position{Token: s.stored.Slots[0].Position})
}

// needs returns the timestamp from which on the stored position needs history.
func (s *sink) needs() uint64 {
	at, _ := feed.TokenTime(s.e.Opts.Placement.View(), s.stored.Slots[0].Position) // the feed rejects a bad one
	return uint64(at)
}

func (s *sink) changes(ctx context.Context, req api.WatchRequest) (*feed.Page, error) {
	page, err := s.read(ctx, s.session, req)
	return page, cmp.Or(s.mayRead(), err)
}

func (s *sink) deliverChanges(ctx context.Context, page *feed.Page) (stored uint64, err error) {
	err = s.deliver(ctx, page.Events, func(st *consumerState) { st.Slots[0].Position = page.Until })
	return s.needs(), err
}

// deliverSnapshot delivers the next documents of the snapshot, which it collects as the follower does.
func (s *sink) deliverSnapshot(ctx context.Context) error {
	var batch []api.FeedEvent
	end, size := time.Now().Add(s.to.Describe().Collect), 0
	for scanned := s.stored.Scanned; ; {
		events, last, more, err := s.scan(ctx, scanned)
		if err != nil {
			return err
		}
		for i := range events {
			size += len(events[i].Doc.Body)
		}
		batch, scanned = append(batch, events...), last
		isFull := size >= follow.MaxBatchBytes || len(batch) >= follow.MaxBatchEvents
		if !more || isFull || time.Until(end) <= 0 || s.isUrgent() {
			return s.deliver(ctx, batch, func(st *consumerState) { st.Scanned, st.InSnapshot = scanned, more })
		}
	}
}

// eventID identifies a version of a document. IDs sort by commit timestamp.
func eventID(cluster string, e *api.FeedEvent) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s/%d/%s", cluster, e.Number, e.Doc.ID))
	return fmt.Sprintf("%016x-%x", e.Time, sum[:10])
}

// mayRead fails unless the owner may read all documents. Otherwise the feed would silently omit some.
func (s *sink) mayRead() error {
	if name := s.collection(); s.session.Require(api.RightRead, name) != nil {
		return api.Refuse(api.CodeNotAllowed, "permission denied: %s, the owner of sink %s, may no longer read %s (grant the permission, or take the sink over with idb sink create --replace)", s.User, s.Name, name)
	}
	return nil
}

// scan returns the documents of the snapshot that follow an ID, and the last ID that it has read.
func (s *sink) scan(ctx context.Context, after []byte) (events []api.FeedEvent, scanned []byte, more bool, err error) {
	at, name := hlc.Timestamp(s.Start), s.collection()
	options := query.Options{Now: at.Time(), Collation: collation.Simple} // as in the feed
	filter, err := engine.ParseJobFilter(s.e.Opts.Placement.View(), name, s.spec.Filter, options)
	if err = cmp.Or(err, s.mayRead()); err != nil {
		return nil, nil, false, err
	}
	cursor := exec.PartitionCursor(uint32(s.Collection), string(after), at, s.e.Opts.Clock.Now())
	req := api.ScanRequest{
		Collection: s.spec.Collection, Cursor: cursor, AtTime: s.Start,
		Limit: defaultEvents, MaxBytes: engine.VisitBytes,
	}
	page, e := s.session.ScanPage(ctx, req)
	if e != nil {
		return nil, nil, false, e
	}
	docs := page.Docs
	for i := range docs {
		matches, err := engine.MatchDocument(ctx, filter, name, &docs[i])
		if err != nil {
			return nil, nil, false, err
		}
		if matches {
			events = append(events, api.FeedEvent{Time: docs[i].UpdatedAt, Number: uint32(s.Collection), Collection: name, Doc: docs[i]})
		}
	}
	if scanned = after; len(docs) > 0 {
		scanned = []byte(docs[len(docs)-1].ID)
	}
	s.run.Yield(ctx)
	return events, scanned, len(page.Cursor) > 0, nil
}

// deliver sends a batch, and then commits the position after it, unless another runner has committed one.
func (s *sink) deliver(ctx context.Context, events []api.FeedEvent, advance func(*consumerState)) error {
	was, cluster := s.stored, s.e.Opts.Placement.View().ClusterID
	batch := make([]*SinkEvent, len(events))
	for i, e := range events {
		batch[i] = &SinkEvent{FeedEvent: e, ID: eventID(cluster, &e), Snapshot: was.InSnapshot, Sequence: was.Delivered + uint64(i)}
	}
	if err := s.send(ctx, batch); err != nil {
		return err
	}
	next, err := s.transact(ctx, func(st *consumerState) error {
		if st.Generation != was.Generation {
			return engine.ErrReplaced
		}
		st.Generation++
		st.Delivered += uint64(len(batch))
		st.Error = ""
		advance(st)
		return nil
	})
	if err == nil {
		s.stored = next
		s.erasures = s.currentErasures().Ended
		s.run.Progress(next.Delivered, 0)
	}
	return err
}

// send returns when every event has been delivered or stored as a dead letter. It outlasts any outage.
func (s *sink) send(ctx context.Context, batch []*SinkEvent) error {
	left, progressed := slices.Clone(batch), time.Now()
	for len(batch) > 0 {
		err := s.mayRead()
		if err != nil {
			return err
		}
		if tried := len(left); tried > 0 {
			err = s.to.Deliver(ctx, left)
			if left = slices.DeleteFunc(left, func(e *SinkEvent) bool { return e.Delivered || e.Rejected != "" }); len(left) < tried {
				progressed = time.Now()
			}
		}
		if s.mayHoldErased() && slices.ContainsFunc(batch, func(e *SinkEvent) bool { return e.Rejected != "" }) {
			return errErased
		}
		if err == nil {
			err = s.storeLetters(ctx, batch)
		}
		if err == nil {
			break
		}
		s.report(ctx, err)
		s.run.Failed("sink " + s.Name)
		if !router.Pause(ctx, follow.RetryDelay(time.Since(progressed), maxSinkRetry)) {
			return ctx.Err()
		}
		if s.mayHoldErased() {
			return errErased
		}
	}
	s.run.Succeeded("sink " + s.Name)
	return nil
}

// report stores an error for listings on any node. A sink that fails before its lease is placed also keeps its history.
func (s *sink) report(ctx context.Context, cause error) {
	if ctx.Err() != nil {
		return
	}
	_, _ = s.update(ctx, func(st *consumerState) error { // the next attempt reports again
		st.Error = audit.Clean(cause.Error(), 500)
		return nil
	})
}
