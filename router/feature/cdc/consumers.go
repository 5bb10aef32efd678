package cdc

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"regexp"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/follow"
)

const (
	minKeep, maxKeep = 60, 10 * 24 * 3600 // seconds
	maxConsumerBytes = 64 << 10           // of a definition
	// describedAtOnce bounds the consumers whose lag a list measures concurrently.
	describedAtOnce = 8
)

var consumerName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,99}$`)

// consumers lists and changes consumer groups and sinks. docs/cdc.md has the permissions.
func consumers(ctx context.Context, s *engine.Session, req *api.ConsumersRequest) (*api.ConsumersReply, error) {
	switch {
	case req.Action > api.ConsumersDiscardLetters:
		return nil, api.Refuse(api.CodeBadRequest, "unknown action %d on consumers", req.Action)
	case !consumerName.MatchString(req.Name) && (req.Name != "" || req.Action != api.ConsumersList):
		return nil, api.Refuse(api.CodeBadRequest, "invalid consumer name %.40q: use 1 to 100 letters, digits, dots, underscores and hyphens, beginning with a letter or digit", req.Name)
	}
	ctx, cancel := s.Engine().WithDeadline(ctx)
	defer cancel()
	v, e := s.Engine().CurrentView(ctx, "")
	switch {
	case e != nil:
		return nil, e
	case req.Action == api.ConsumersList:
		return listConsumers(ctx, s, v, req.Name)
	case v.Level < placement.Level4 && req.Action != api.ConsumersCreate:
		return nil, placement.ConsumerNotFound(req.Name)
	case v.Level < placement.Level4:
		return nil, api.Refuse(api.CodeUnsupported, "consumer groups and sinks need cluster level 4 (upgrade all nodes, then run idb cluster finalize)")
	case req.Action == api.ConsumersCreate:
		return createConsumer(ctx, s, req)
	case req.Action == api.ConsumersDrop && v.Consumer(req.Name) == nil: // an earlier attempt may have dropped it
		return &api.ConsumersReply{}, proposeConsumer(ctx, s, req, placement.Consumer{Name: req.Name})
	}
	c, err := findConsumer(ctx, s.Engine(), req.Name)
	if err != nil {
		return nil, err
	}
	if err := mayChange(s, c, req.Action); err != nil {
		return nil, err
	}
	if !req.Action.Alters() {
		return deadLetters(ctx, s, c, req)
	}
	next := *c.Consumer
	if next.Spec = nil; req.Action == api.ConsumersReplace {
		if next, err = replacement(ctx, s, c, req.Spec); err != nil {
			return nil, err
		}
	}
	if err := proposeConsumer(ctx, s, req, next); err != nil {
		return nil, err
	}
	if req.Action == api.ConsumersDrop {
		cleanup, cancel := s.Engine().WithDeadline(context.WithoutCancel(ctx))
		defer cancel()
		// A repeated request has dropped an earlier consumer of the name, and not this one.
		if v, e := s.Engine().CurrentView(cleanup, ""); e == nil && c.droppedIn(v) {
			_ = c.release(cleanup) // the lease expires, and records that stay are never read again
		}
	}
	c.Consumer = &next
	if req.Action == api.ConsumersReplace { // a paused sink would keep its lease of the old duration
		if err := c.ensureLease(ctx, true); err != nil {
			return nil, err
		}
	}
	return &api.ConsumersReply{Consumers: []api.ConsumerInfo{c.info()}}, nil
}

// controls reports whether a user may use and drop a group without being an operator.
func (c *consumer) controls(scope auth.Scope) bool {
	return !c.IsSink() && (c.ownedBy(scope) || scope.Has(api.RightManage, c.collection()))
}

func mayChange(s *engine.Session, c *consumer, action api.ConsumersAction) error {
	switch {
	case !c.IsSink() && action != api.ConsumersDrop:
		return api.Refuse(api.CodeBadRequest, "%s is a consumer group, not a sink", c.Name)
	case c.controls(s.Engine().Auth.ScopeOf(s.Principal())):
		return nil
	case !action.Alters(): // dead letters have documents
		return cmp.Or(s.Require(api.RightOperate, ""), s.Require(api.RightRead, c.collection()))
	}
	return s.Require(api.RightOperate, "")
}

func proposeConsumer(ctx context.Context, s *engine.Session, req *api.ConsumersRequest, c placement.Consumer) error {
	source, _ := s.Engine().Opts.Placement.View().CollectionByID(c.Collection)
	change := &placement.SetConsumer{Request: cmp.Or(req.RequestID, s.Engine().NewRequestID()), Action: req.Action, Source: source.Name, Consumer: c}
	_, e := s.Engine().ProposeCatalog(ctx, router.Subject{}, change.Request, router.FixedCommand(placement.Command{SetConsumer: change}))
	return router.AsError(e)
}

// defineConsumer validates a definition and the permissions for it. It changes nothing.
func defineConsumer(ctx context.Context, s *engine.Session, name string, spec *api.ConsumerSpec) (entry placement.Consumer, err error) {
	entry = placement.Consumer{Name: name, ID: s.Engine().NewRequestID(), Spec: api.Append(nil, spec), User: s.Engine().Auth.ScopeOf(s.Principal()).User()}
	if entry.User != "" {
		who, _ := auth.UserOf(s.Engine().Auth.WithUser(auth.Itself(ctx), s.Principal()))
		entry.Claims = who.Unexpiring().Claims
	}
	if e := router.CheckName(spec.Collection); e != nil {
		return entry, e
	}
	switch {
	case engine.IsSystem(spec.Collection):
		return entry, api.Refuse(api.CodeBadCollection, "%s: a system collection cannot have consumers", spec.Collection)
	case spec.KeepSeconds != 0 && (spec.KeepSeconds < minKeep || spec.KeepSeconds > maxKeep):
		return entry, api.Refuse(api.CodeBadRequest, "consumer %s: changes can be retained for a minute to ten days, not for %d seconds", name, spec.KeepSeconds)
	case len(entry.Spec) > maxConsumerBytes:
		return entry, api.Refuse(api.CodeBadRequest, "consumer %s: its definition has %d bytes, and the limit is %d", name, len(entry.Spec), maxConsumerBytes)
	case spec.Sink != nil:
		if err := checkSink(s, &entry, spec); err != nil {
			return entry, err
		}
	}
	// The consumer reads by ID. A read by name would also need all changes of the catalog since the start.
	var id placement.CollectionID
	if known, ok := s.Engine().Opts.Placement.View().Collection(spec.Collection); ok {
		id = known.ID
	}
	// This checks the permissions and the filter, and fixes the start.
	page, e := s.WatchByID(ctx, &api.WatchRequest{Collection: spec.Collection, Filter: spec.Filter, After: spec.After, MaxEvents: 1, NoBody: true}, id)
	if e != nil {
		return entry, e
	}
	v, source, e := s.Engine().LookupCollection(ctx, spec.Collection)
	if e != nil {
		return entry, e
	}
	if e := router.RejectVault(v, spec.Collection, "consumers"); e != nil { // the feed's view may have been stale
		return entry, e
	}
	entry.Collection, entry.Start = source.ID, cmp.Or(spec.After, page.Time)
	return entry, nil
}

func createConsumer(ctx context.Context, s *engine.Session, req *api.ConsumersRequest) (*api.ConsumersReply, error) {
	entry, err := defineConsumer(ctx, s, req.Name, &req.Spec)
	if err != nil {
		return nil, err
	}
	old := s.Engine().Opts.Placement.View().Consumer(req.Name)
	isOutdated := old != nil && old.Collection != entry.Collection && bytes.Equal(old.Spec, entry.Spec)
	if !s.Engine().HasCollection(api.ConsumerRecords) {
		if err := s.Engine().Own().EnsureCollection(auth.Itself(ctx), api.ConsumerRecords, consumerRecordsOptions); err != nil {
			return nil, err
		}
	}
	err = proposeConsumer(ctx, s, req, entry)
	if isOutdated && router.CodeOf(err) == api.CodeConsumerExists { // the catalog's own message is replicated state
		const text = "consumer %s exists with another definition: it reads an earlier collection of that name " +
			"(choose another name, or drop it)"
		return nil, api.Refuse(api.CodeConsumerExists, text, req.Name)
	}
	if err != nil {
		return nil, err
	}
	c, err := findConsumer(ctx, s.Engine(), req.Name) // an equal one may have existed
	if err == nil && !c.IsSink() {
		err = mayWork(s, c)
	}
	if err == nil {
		err = c.ensureLease(ctx, false)
	}
	if err != nil {
		return nil, err
	}
	return &api.ConsumersReply{Consumers: []api.ConsumerInfo{c.info()}}, nil
}

// ensureLease renews the history lease after a definition was stored, if that is due or forced.
func (c *consumer) ensureLease(ctx context.Context, force bool) error {
	st, err := c.load(ctx)
	if err == nil && (force || c.renewalDue(st)) {
		err = c.retain(ctx, st)
	}
	if err != nil {
		if e := c.e.ToError(err, router.Subject{}); router.JobRetries(e.Code) {
			return api.Refuse(api.CodeOutcomeUnknown, "consumer %s exists, but may not retain its history yet: %s (repeat the request)", c.Name, e.Message)
		}
	}
	return err
}

// replacement returns a sink with a new definition and owner, and the same source and position.
func replacement(ctx context.Context, s *engine.Session, c *consumer, spec api.ConsumerSpec) (placement.Consumer, error) {
	if spec.Sink == nil || spec.After != 0 || spec.Sink.Snapshot && !c.spec.Sink.Snapshot {
		return placement.Consumer{}, api.Refuse(api.CodeBadRequest, "sink %s keeps its position: its replacement needs a destination, and takes no start or snapshot", c.Name)
	}
	next, err := defineConsumer(ctx, s, c.Name, &spec)
	if err == nil && next.Collection != c.Collection {
		const text = "sink %s reads %s, and cannot change its collection (create another sink)"
		err = api.Refuse(api.CodeBadRequest, text, c.Name, c.describeSource())
	}
	sink := *spec.Sink
	sink.Snapshot = c.spec.Sink.Snapshot
	spec.Collection, spec.Sink = c.spec.Collection, &sink // the snapshot reads the name of its time
	next.ID, next.Start, next.Spec = c.ID, c.Start, api.Append(nil, &spec)
	c.spec = spec
	return next, err
}

// describeSource names the collection, and distinguishes a dropped one from its successor.
func (c *consumer) describeSource() string {
	if _, state := c.source(); state != "" {
		return "the " + state + " collection " + c.collection()
	}
	return c.collection()
}

func listConsumers(ctx context.Context, s *engine.Session, v *placement.View, name string) (*api.ConsumersReply, error) {
	scope := s.Engine().Auth.ScopeOf(s.Principal())
	var visible []*consumer
	for _, entry := range v.Consumers {
		c, err := openConsumer(s.Engine(), entry)
		if err != nil {
			return nil, err
		}
		if (name == "" || name == c.Name) && (scope.Has(api.RightOperate|api.RightMonitor, "") || c.controls(scope)) {
			visible = append(visible, c)
		}
	}
	if len(visible) == 0 {
		if name != "" {
			return nil, placement.ConsumerNotFound(name)
		}
		return &api.ConsumersReply{}, nil
	}
	reply := &api.ConsumersReply{Consumers: make([]api.ConsumerInfo, len(visible))}
	var all router.Tasks
	all.SetLimit(describedAtOnce)
	for i, c := range visible {
		all.Go(func() (err error) {
			reply.Consumers[i], err = c.describe(ctx, s)
			return err
		})
	}
	var retained map[string]uint64
	if !scope.Restricted("") || scope.Has(api.RightOperate|api.RightMonitor, "") { // the bytes count hidden documents
		retained = retainedBytes(ctx, s.Engine())
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	for i, c := range visible {
		reply.Consumers[i].RetainedBytes = retained[hex.EncodeToString(c.ID.Random[:])]
	}
	return reply, nil
}

// retainedBytes returns what each history lease retains, by its reader.
func retainedBytes(ctx context.Context, r *engine.Engine) map[string]uint64 {
	retained := map[string]uint64{}
	for _, n := range r.Admin.ClusterStatus(ctx).Nodes {
		for _, g := range n.Status.Groups {
			for _, lease := range g.Leases {
				retained[lease.Reader] += lease.Bytes
			}
		}
	}
	return retained
}

func (c *consumer) info() api.ConsumerInfo {
	info := api.ConsumerInfo{
		Name: c.Name, Type: api.ConsumerGroup, Collection: c.collection(), User: c.User,
		Destination: c.Destination, Format: c.Format, KeepSeconds: c.keepSeconds(),
	}
	if c.IsSink() {
		info.Type = api.ConsumerSink
	}
	_, info.CollectionState = c.source()
	return info
}

// describe adds the state. The lag is measured by reading the feed, so it is right for a stopped consumer too.
func (c *consumer) describe(ctx context.Context, viewer *engine.Session) (api.ConsumerInfo, error) {
	info, now := c.info(), c.e.Opts.Clock.Now()
	st, err := c.load(ctx)
	if err == nil && c.IsSink() {
		info.DeadLetters, err = c.countLetters(ctx)
	}
	if err != nil {
		return info, err
	}
	for _, w := range st.Workers {
		if w.isAlive(now) {
			info.Workers = append(info.Workers, w.Name)
		}
	}
	info.Delivered, info.Error = st.Delivered, st.Error
	switch {
	case c.Paused:
		info.State, info.Error = api.ConsumerPaused, ""
	case st.Error != "":
		info.State = api.ConsumerRetrying
	case st.InSnapshot:
		info.State = api.ConsumerSnapshot
	case !c.IsSink() && len(info.Workers) == 0:
		info.State = api.ConsumerIdle
	default:
		info.State = api.ConsumerActive
	}
	redacted := "" // replaces an error that may quote documents
	if scope := c.e.Auth.ScopeOf(viewer.Principal()); c.IsSink() || !c.ownedBy(scope) {
		viewer = c.e.NewSession(nil) // only a group's owner may be limited to some documents
		if !scope.Has(api.RightRead, info.Collection) {
			redacted = "the details require the read permission on " + info.Collection
		}
	}
	if info.Error != "" {
		info.Error = cmp.Or(redacted, info.Error)
	}
	page, err := c.read(ctx, viewer, api.WatchRequest{From: st.oldest(allSlots), NoBody: true})
	if err != nil {
		if ctx.Err() != nil || router.JobRetries(router.CodeOf(err)) {
			return info, err
		}
		info.State, info.Error = api.ConsumerFailed, err.Error()
		if router.CodeOf(err) == api.CodeQueryFailed {
			info.Error = cmp.Or(redacted, info.Error)
		}
		return info, nil
	}
	if st.InSnapshot {
		info.LagMillis = uint64(follow.Age(c.Start, c.e.Opts.Clock).Milliseconds())
	}
	for i := range page.Events {
		if event := &page.Events[i]; st.isPending(event, allSlots) {
			info.Pending++
			age := follow.Age(event.Time, c.e.Opts.Clock)
			info.LagMillis = max(info.LagMillis, uint64(age.Milliseconds()))
		}
	}
	return info, nil
}
