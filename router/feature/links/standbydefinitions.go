package links

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/definition"
)

// rebuildAfter is the pause before a standby repeats the build of an index. Its documents may have had duplicates
// that the primary removed during its own build.
const rebuildAfter = 10 * time.Second

// mirrors reports whether a collection of this cluster is one that an exact link replicates.
func (s *Service) mirrors(c *placement.Collection) bool {
	return placement.IsMirrored(c.Name) && s.e.CopyRules().Excluded(c.Policies, definition.Standby) == ""
}

// followCatalog gives this cluster the catalog that the source had at the standby's position. It compares the two,
// so it can be interrupted anywhere. Copies become visible together, with their definitions.
func (f *standby) followCatalog(ctx context.Context, reply *api.PullReply) error {
	var want api.StandbyCatalog
	encoded, err := decompress(reply.StandbyCatalog)
	if err != nil || api.Decode(encoded, &want) != nil {
		return errDamaged
	}
	isView := func(d api.Descriptor) bool { return d.View != nil }
	collections := slices.DeleteFunc(slices.Clone(want.Descriptors), isView)
	views := slices.DeleteFunc(want.Descriptors, func(d api.Descriptor) bool { return !isView(d) })
	f.omitted = want.Warnings
	for _, step := range []func() error{
		func() error { return f.noteBacklog(ctx) },
		func() error { return f.awaitCatalog(ctx) },
		func() error { return f.findCopies(ctx, collections, reply.Created) },
		func() error { return f.define(ctx, collections, true) },
		func() error { return f.dropViews(ctx, views) },
		func() error { return f.rename(ctx, f.newNames(collections)) },
		func() error { return f.define(ctx, collections, false) },
		func() error { return f.setViews(ctx, views) },
		func() error { return f.followAccess(ctx, want.Access) },
		func() error { return f.followPlugins(ctx, want.Plugins) },
		func() error { return f.store(ctx, func(s *pullProgress) { s.Has = s.Position.Time }) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	digest := sha256.Sum256(encoded)
	f.digest, f.rebuildAt = digest[:], time.Time{}
	if failed := f.failedBuilds(collections); len(failed) > 0 {
		f.omitted, f.rebuildAt = append(f.omitted, failed...), time.Now().Add(rebuildAfter)
	}
	return nil
}

// noteBacklog makes the reported lag grow until the next page of changes is applied.
func (f *standby) noteBacklog(ctx context.Context) error {
	if f.stored.Backlog {
		return nil
	}
	return f.store(ctx, func(s *pullProgress) { s.Backlog = true })
}

func (f *standby) mirror(ctx context.Context, change *placement.Mirror) (*placement.Result, error) {
	change.Request, change.Links = f.e.NewRequestID(), f.links.Version
	result, e := f.e.ProposeCatalog(ctx, router.Subject{}, change.Request, router.FixedCommand(placement.Command{Mirror: change}))
	return result, router.AsError(e)
}

// awaitCatalog waits until all shard groups have confirmed the catalog.
func (f *standby) awaitCatalog(ctx context.Context) error {
	_, err := f.e.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		for c := range v.Collections.Unsettled() {
			if c.Renaming != nil || len(c.Unheard) > 0 && !c.Dropping() {
				return false
			}
		}
		return true
	})
	return err
}

// awaitBuilds waits until the builds of some indexes of a collection have ended.
func (f *standby) awaitBuilds(ctx context.Context, id placement.CollectionID, matters func(*api.IndexSpec) bool) error {
	_, err := f.e.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		c, _ := v.CollectionByID(id)
		return c.Dropping() || !slices.ContainsFunc(c.Indexes, func(x placement.Index) bool { return len(x.Building) > 0 && !x.Own && matters(&x.Spec) })
	})
	return err
}

// define corrects the definitions of the copies that have temporary names, or of the others. Readers must not see
// later writes without an index that the source has completed, so it waits for those.
func (f *standby) define(ctx context.Context, want []api.Descriptor, staged bool) error {
	for _, d := range want {
		c, _ := f.view().CollectionByID(f.copies[d.Collection.ID])
		if isStaged(&c) != staged {
			continue
		}
		source := d.Collection.Name
		d.Collection.ID, d.Collection.Name = uint32(c.ID), c.Name
		now := placement.Definition{Options: c.Options, Indexes: c.IndexInfos(), Policies: c.Policies}
		now.Indexes = slices.DeleteFunc(now.Indexes, func(x api.IndexInfo) bool { return c.HasOwnIndex(x.Spec.Name) })
		have := describeMirrored(&c, mirroredDefinition{now, c.Audit.Own()})
		if definition.Equal(&have, &d) && len(now.Indexes) == len(d.Indexes) {
			continue
		}
		if _, err := f.mirror(ctx, &placement.Mirror{Define: &d}); err != nil {
			return fmt.Errorf("the definition of %s: %w", source, err)
		}
	}
	for i := range want {
		isComplete := func(spec *api.IndexSpec) bool {
			x := definition.IndexNamed(&want[i], spec.Name)
			return x == nil || len(x.Building) == 0
		}
		if err := f.awaitBuilds(ctx, f.copies[want[i].Collection.ID], isComplete); err != nil {
			return err
		}
	}
	return f.awaitCatalog(ctx)
}

// newNames gives each copy the name of its original, and drops all other collections.
func (f *standby) newNames(want []api.Descriptor) (names []placement.NewName) {
	v, numbers := f.view(), f.sourceNumbers()
	for c := range v.Collections.Prefixed("") {
		if numbers[c.ID] == 0 && f.mirrors(c) {
			names = append(names, placement.NewName{Number: c.ID})
		}
	}
	for i := range want {
		info := &want[i].Collection
		if c, _ := v.CollectionByID(f.copies[info.ID]); c.Name != info.Name {
			names = append(names, placement.NewName{Number: c.ID, To: info.Name})
		}
	}
	return names
}

func (f *standby) rename(ctx context.Context, names []placement.NewName) error {
	if len(names) == 0 {
		return nil
	}
	if _, err := f.mirror(ctx, &placement.Mirror{Names: names}); err != nil {
		return err
	}
	return f.awaitCatalog(ctx)
}

func (f *standby) dropViews(ctx context.Context, want []api.Descriptor) error {
	wanted := map[string]bool{}
	for i := range want {
		wanted[want[i].View.Name] = true
	}
	for _, view := range f.view().Views {
		if wanted[view.Name] || !placement.IsMirrored(view.Name) {
			continue
		}
		if _, err := f.mirror(ctx, &placement.Mirror{View: &api.View{Name: view.Name}}); err != nil {
			return err
		}
	}
	return nil
}

// setViews skips a view while a collection has its name. The timestamp of a view is that of its request, which may
// precede the end of the collection's drop.
func (f *standby) setViews(ctx context.Context, want []api.Descriptor) error {
	for i := range want {
		view := want[i].View
		_, isTaken := f.view().Collection(view.Name)
		if have := f.view().ViewNamed(view.Name); isTaken || have != nil && definition.Equal(have, view) {
			continue
		}
		if _, err := f.mirror(ctx, &placement.Mirror{View: view}); err != nil {
			return fmt.Errorf("the view %s: %w", view.Name, err)
		}
	}
	return nil
}

// failedBuilds returns a warning for each index of the source whose build has failed here.
func (f *standby) failedBuilds(want []api.Descriptor) (warnings []string) {
	for i := range want {
		c, _ := f.view().CollectionByID(f.copies[want[i].Collection.ID])
		for _, x := range c.Indexes {
			if x.Failed != "" && !x.Own {
				warnings = append(warnings, fmt.Sprintf("%s lacks the index %s, whose build is repeated", c.Name, x.Spec.Name))
			}
		}
	}
	return warnings
}
