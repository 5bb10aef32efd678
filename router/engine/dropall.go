package engine

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// DropAll drops collections and views, also those that reference each other. Up to placement.MaxDrops of them are
// one catalog change, which drops all or none. Before cluster level 5, each is a change of its own.
func (s *Session) DropAll(ctx context.Context, all []api.Descriptor) *api.Error {
	for i := range all {
		if e := s.Authorize(api.KindAlter, dropRequest(&all[i])); e != nil {
			return e
		}
	}
	v, e := s.e.ReadyView()
	if e != nil {
		return e
	}
	size, drop := placement.MaxDrops, s.dropTogether
	if v.Level < placement.Level5 {
		size, drop = 1, s.dropAlone
	}
	all = referrersFirst(v, all)
	for len(all) > 0 {
		var referenced []api.Descriptor
		var rejection *api.Error
		for part := range slices.Chunk(all, size) {
			switch e := drop(ctx, part); {
			case e == nil:
			case e.Code == api.CodeReferenceViolation:
				referenced, rejection = append(referenced, part...), e
			default:
				return e
			}
		}
		if len(referenced) == len(all) {
			return rejection
		}
		all = referenced
	}
	return nil
}

func dropRequest(d *api.Descriptor) *api.AlterRequest {
	if d.View != nil {
		return &api.AlterRequest{Name: d.View.Name, Action: api.AlterDropView}
	}
	return &api.AlterRequest{Name: d.Collection.Name, Action: api.AlterDrop}
}

// referrersFirst puts the collections with references first, so that a cycle lies in one change.
func referrersFirst(v *placement.View, all []api.Descriptor) []api.Descriptor {
	var referrers, others []api.Descriptor
	for _, d := range all {
		if c, exists := v.Collection(d.Collection.Name); exists && len(c.References()) > 0 {
			referrers = append(referrers, d)
		} else {
			others = append(others, d)
		}
	}
	return append(referrers, others...)
}

func (s *Session) dropAlone(ctx context.Context, one []api.Descriptor) *api.Error {
	_, e := s.Alter(ctx, dropRequest(&one[0]))
	if e != nil && e.Code == api.CodeCollectionNotFound {
		return nil
	}
	return e
}

// dropTogether commits one change, and waits until the shard groups confirm it.
func (s *Session) dropTogether(ctx context.Context, all []api.Descriptor) *api.Error {
	r, first := s.e, dropRequest(&all[0]).Name
	ctx, cancel := r.WithDeadline(r.Auth.WithActor(ctx, s.caller, api.KindAlter))
	defer cancel()
	v, e := r.catalogToChange(ctx, first)
	if e != nil {
		return e
	}
	command := &placement.DropAll{Request: r.NewRequestID()}
	for i := range all {
		name := dropRequest(&all[i]).Name
		isView := all[i].View != nil && r.derived(v, name) == ""
		command.Drops = append(command.Drops, placement.Drop{Name: name, IsView: isView, Retain: !isView && isRetained(v, name)})
	}
	result, e := r.ProposeCatalog(ctx, router.Subject{Collection: first}, command.Request, router.FixedCommand(placement.Command{DropAll: command}))
	if e != nil {
		return e
	}
	unconfirmed := first
	_, err := r.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		for _, d := range command.Drops {
			if _, isPending := v.Dropped(d.Name); isPending {
				unconfirmed = d.Name
				return false
			}
		}
		return v.Catalog >= result.Catalog
	})
	if err != nil {
		return api.Refuse(api.CodeOutcomeUnknown, "%s: the drop is committed, but a shard group did not confirm it in time", unconfirmed)
	}
	return nil
}

// isRetained reports whether a collection can be undropped after its drop.
func isRetained(v *placement.View, name string) bool {
	return v.Level >= placement.Level4 && !IsSystem(name) && router.RejectVault(v, name, "undrop") == nil
}
