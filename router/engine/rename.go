package engine

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/txn/hlc"
)

// changeName serves AlterRename, AlterClone, AlterUndrop and AlterPurge.
func (r *Engine) changeName(ctx context.Context, req *api.AlterRequest) (*api.Descriptor, *api.Error) {
	id, number := req.RequestID, placement.CollectionID(req.Number)
	names := []string{req.Name}
	if req.To != "" || req.Action == api.AlterRename || req.Action == api.AlterClone {
		names = append(names, req.To)
	}
	for _, name := range names {
		if e := router.CheckName(name); e != nil {
			return nil, e
		}
		if IsSystem(name) && !api.IsTemporary(name) {
			return nil, api.Refuse(api.CodeBadCollection, "the name %s belongs to the system database", name)
		}
	}
	var c placement.Command
	switch {
	case req.Rename > api.RenameSwap, (req.Rename != 0 || req.ToNumber != 0) && req.Action != api.AlterRename,
		req.Action == api.AlterClone && number != 0, req.Action == api.AlterPurge && req.To != "":
		return nil, api.Refuse(api.CodeBadRequest, "%s: the request has an option that its action does not take", req.Name)
	case req.Action == api.AlterRename:
		name := placement.NewName{From: req.Name, To: req.To, Number: number, ToNumber: placement.CollectionID(req.ToNumber)}
		c.Rename = &placement.Rename{Request: id, Names: []placement.NewName{name}, Replace: req.Rename == api.RenameReplace}
		if req.Rename == api.RenameSwap {
			c.Rename.Names = append(c.Rename.Names, placement.NewName{From: req.To, To: req.Name})
		}
	case req.Action == api.AlterClone:
		c.Clone = &placement.Clone{Request: id, Name: req.Name, Source: req.To, Time: uint64(r.Opts.Clock.Now())}
	case req.Action == api.AlterUndrop:
		c.Undrop = &placement.Undrop{Request: id, Name: req.Name, Number: number, To: req.To}
	default:
		c.Purge = &placement.Purge{Request: id, Name: req.Name, Number: number}
	}
	d, e := r.ProposeNames(ctx, req.Name, id, c)
	if e != nil && e.Code == api.CodeCollectionNotFound && req.Action == api.AlterUndrop {
		e.Message += "; a key vault is never retained"
	}
	return d, e
}

// IsSystem reports whether a collection belongs to the nodes. It is not retained after a drop.
func IsSystem(name string) bool { return !router.InDatabase("", name) || catalog.IsStored(name) }

// ProposeNames commits a Rename, Clone, Undrop or Purge, and waits until the shard groups have completed it.
func (r *Engine) ProposeNames(ctx context.Context, name string, id api.RequestID, c placement.Command) (*api.Descriptor, *api.Error) {
	result, e := r.ProposeCatalog(ctx, router.Subject{Collection: name}, id, router.FixedCommand(c))
	if e != nil {
		return nil, e
	}
	var now placement.Collection
	_, err := r.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		now, _ = v.CollectionByID(placement.CollectionID(result.Collection.ID))
		switch {
		case c.Purge != nil:
			return len(now.Pending) == 0
		case now.Renaming != nil:
			return now.Renaming.Catalog > result.Catalog // the next rename has begun
		case c.Clone != nil && slices.ContainsFunc(now.Indexes, func(x placement.Index) bool { return len(x.Building) > 0 }):
			return false
		}
		return len(now.Unheard) == 0
	})
	if err != nil {
		return nil, api.Refuse(api.CodeOutcomeUnknown, "%s: the change is committed, and takes effect when all shard groups have confirmed it (see idb cluster status)", name)
	}
	d := &api.Descriptor{Collection: result.Collection, Version: now.Version}
	if c.Rename != nil {
		d.Collection.Name = c.Rename.Names[0].To
	}
	if d.Collection.HashName = ""; now.ID != 0 && now.Hash() != d.Collection.Name {
		d.Collection.HashName = now.Hash()
	}
	return d, nil
}

// ForwardRenamed lets this node forward a client's request for a collection that is not hashed by its name.
// Released clients hash the name, so they would never find the right leader.
func (r *Engine) ForwardRenamed(req api.Message) {
	v := r.Opts.Placement.View()
	if !v.Collections.Rehashed() {
		return
	}
	forward := func(direct *bool, name string) {
		if c, ok := v.Collection(name); ok && c.HashName != "" {
			*direct = false
		}
	}
	switch q := req.(type) {
	case *api.GetRequest:
		forward(&q.Direct, q.Collection)
	case *api.WriteRequest:
		forward(&q.Direct, q.Collection)
	case *api.HistoryRequest:
		forward(&q.Direct, q.Collection)
	case *api.LockRequest:
		forward(&q.Direct, q.Collection)
	case *api.UnlockRequest:
		for i := range q.Collections {
			forward(&q.Direct, q.Collections[i].Name)
		}
	}
}

// describeDropped lists the retained collections of a name, or all of them.
func (s *Session) describeDropped(v *placement.View, req *api.DescribeRequest) *api.DescribeReply {
	reply, scope := &api.DescribeReply{}, s.e.Auth.ScopeOf(s.caller)
	for c := range v.Collections.Retained() {
		if c.Name != cmp.Or(req.Name, c.Name) {
			continue
		}
		d := api.Descriptor{Collection: c.Info(), Version: c.Version, Redacted: !scope.SeesDefinitions(c.Name), DroppedAt: c.DroppedAt}
		d.RetainedUntil = uint64(v.RetainedUntil(c))
		if req.Indexes && !d.Redacted {
			d.Indexes = listedIndexes(c)
		}
		reply.Descriptors = append(reply.Descriptors, d)
	}
	return reply
}

// reclaimEvery is how often a node looks for collections to remove.
const reclaimEvery = 5 * time.Second

// ReclaimCollections calls DropAbandoned and PurgeExpired until ctx ends. Every node does, so the pauses are
// random. While this node's disk is full, a drop is meant to free space, and its collection is purged at once.
// diskFullSince returns hlc.Max while the disk is not full.
func (r *Engine) ReclaimCollections(ctx context.Context, diskFullSince func() hlc.Timestamp) {
	started := r.Opts.Clock.Now() // a starting node checks its disk before its clock has seen the stored timestamps
	for router.Pause(ctx, reclaimEvery+rand.N(reclaimEvery)) {
		droppedAfter := max(started, diskFullSince())
		now, ok := r.Tasks.TimeOfDay()
		if !ok {
			now = time.UnixMilli(0) // no retention has ended by then
		}
		ctx, cancel := r.WithDeadline(ctx)
		r.DropAbandoned(ctx)
		r.PurgeExpired(ctx, now, droppedAfter)
		cancel()
	}
}

// PurgeExpired purges the dropped collections whose retention has ended, and those that were dropped after a
// timestamp. The next call repeats what fails.
func (r *Engine) PurgeExpired(ctx context.Context, now time.Time, droppedAfter hlc.Timestamp) {
	expired := func(v *placement.View) []*placement.Collection {
		return slices.DeleteFunc(slices.Collect(v.Collections.Retained()), func(c *placement.Collection) bool {
			return c.Renaming != nil || v.RetainedUntil(c) > hlc.FromTime(now) && hlc.Timestamp(c.DroppedAt) <= droppedAfter
		})
	}
	if len(expired(r.Opts.Placement.View())) == 0 {
		return
	}
	v, e := r.CurrentView(ctx, "") // the retention may be longer by now
	if e != nil {
		return
	}
	for _, c := range expired(v) {
		purge := &placement.Purge{Request: r.NewRequestID(), Name: c.Name, Number: c.ID}
		if _, e := r.ProposeCatalog(ctx, router.Subject{}, purge.Request, router.FixedCommand(placement.Command{Purge: purge})); e != nil {
			return // another node may be doing the same
		}
	}
}
