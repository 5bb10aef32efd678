package links

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/definition"
)

// catalogPeriod is what a standby follows of the catalog, between two of its changes.
type catalogPeriod struct {
	version  uint64 // of the catalog that it was derived from
	users    bool
	from, to uint64 // it holds from the first timestamp until before the second

	numbers []placement.CollectionID // sorted
	names   map[uint32]string
	encoded []byte // an api.StandbyCatalog
	digest  [sha256.Size]byte
}

// catalogAt returns the period that has a timestamp.
func (s *Service) catalogAt(v *placement.View, at uint64, users bool) (*catalogPeriod, error) {
	if p := s.period.Load(); p != nil && p.version == v.Catalog && p.users == users && p.from <= at && at < p.to {
		return p, nil
	}
	changes, revisions := api.ChangesAfter(v.Journal.Changes, at), v.Revisions(at, false)
	if !v.Journal.Covers(at) || revisions.From > at {
		return nil, api.Refuse(api.CodeHistoryExpired, "the changes of the catalog that the standby lacks have expired")
	}
	p := &catalogPeriod{version: v.Catalog, users: users, from: at, to: nextChange(changes, revisions), names: map[uint32]string{}}
	var all api.StandbyCatalog
	rules := s.e.CopyRules()
	for _, c := range collectionsAt(v, changes) {
		then := c.definitionAt(v, at, revisions)
		if why := rules.Excluded(then.Policies, definition.Standby); why != "" {
			all.Warnings = append(all.Warnings, c.Name+" is not replicated: it is "+why)
			continue
		}
		all.Descriptors = append(all.Descriptors, describeMirrored(&c.Collection, then))
		p.numbers, p.names[uint32(c.ID)] = append(p.numbers, c.ID), c.Name
	}
	for _, view := range viewsAt(v, revisions) {
		all.Descriptors = append(all.Descriptors, api.Descriptor{Collection: api.CollectionInfo{Name: view.Name}, View: &view})
	}
	all.Plugins = pluginsFor(v, users)
	for _, p := range v.Plugins {
		if slices.ContainsFunc(p.Current.Settings, func(x api.PluginValue) bool { return x.Secret && x.Value == "" }) {
			all.Warnings = append(all.Warnings, "plugin "+p.Name+" is disabled, because it lacks a secret setting at the source (set it there, and enable it)")
		}
	}
	if users {
		all.Access = accessOf(v, false)
	}
	p.encoded = api.Append(nil, &all)
	p.digest = sha256.Sum256(p.encoded)
	s.period.Store(p)
	return p, nil
}

func concernsStandby(c *api.CatalogChange) bool {
	return c.Collection.ID != 0 && (placement.IsMirrored(c.Collection.Name) || c.From != "" && placement.IsMirrored(c.From))
}

// nextChange returns the timestamp at which the first of some changes takes effect.
func nextChange(changes []api.CatalogChange, revisions api.Revisions) uint64 {
	next, concerned := uint64(math.MaxUint64), false
	if mutant.On(mutant.StandbyUncut) {
		return next
	}
	for i := range changes {
		if concerned = concerned || concernsStandby(&changes[i]); concerned && !changes[i].More {
			next = changes[i].Time
			break
		}
	}
	for i := range revisions.List {
		next = min(next, revisions.List[i].Time)
	}
	return next
}

// formerCollection is a collection under the name of an earlier time. If it was purged, it has only its options.
type formerCollection struct{ placement.Collection }

// collectionsAt returns the collections that a standby has before some changes, by number. A drop counts from its
// end, until which the collection accepts writes.
func collectionsAt(v *placement.View, later []api.CatalogChange) (all []formerCollection) {
	known := map[placement.CollectionID]placement.Collection{}
	for c := range v.Collections.All() {
		if !c.Dropping() || isEnding(c) {
			known[c.ID] = *c
		}
	}
	for _, change := range slices.Backward(later) {
		info := &change.Collection
		id := placement.CollectionID(info.ID)
		if change.What == api.CatalogCreated || id == 0 {
			delete(known, id)
			continue
		}
		c, exists := v.CollectionByID(id)
		if !exists {
			c = placement.Collection{ID: id, Options: info.Options}
		}
		c.Name, _ = api.NameBefore([]api.CatalogChange{change}, info.ID)
		known[id] = c
	}
	for _, id := range slices.Sorted(maps.Keys(known)) {
		if placement.IsMirrored(known[id].Name) {
			all = append(all, formerCollection{known[id]})
		}
	}
	return all
}

// isEnding reports whether the drop of a collection has begun, and some shard group may still accept writes to it.
func isEnding(c *placement.Collection) bool {
	return c.DroppedAt != 0 && c.Renaming != nil || c.DroppedAt == 0 && len(c.Pending) > 0
}

// mirroredDefinition is placement.Definition with the auditing.
type mirroredDefinition struct {
	placement.Definition
	audited api.Audited
}

// definitionAt undoes the later revisions. A collection keeps its last definition while it is being dropped.
func (c *formerCollection) definitionAt(v *placement.View, at uint64, later api.Revisions) mirroredDefinition {
	if _, exists := v.CollectionByID(c.ID); !exists {
		for i := range v.Journal.Changes {
			if x := &v.Journal.Changes[i]; x.Collection.ID == uint32(c.ID) && x.What == api.CatalogDropped && x.Time <= at {
				later = v.Revisions(x.Time-1, false)
			}
		}
	}
	then := mirroredDefinition{audited: c.Audit.Own()}
	then.Definition, _ = c.DefinitionAt(at, later) // the caller has checked that the revisions reach back
	for _, r := range slices.Backward(later.List) {
		if r.Kind == api.RevisionCollection && r.Collection == uint32(c.ID) {
			then.audited = r.Audited
		}
	}
	return then
}

// describeMirrored describes a collection without what differs between clusters. It omits an index that has failed
// since, or that may still fail on a duplicate.
func describeMirrored(c *placement.Collection, then mirroredDefinition) api.Descriptor {
	d := api.Descriptor{Collection: api.CollectionInfo{ID: uint32(c.ID), Name: c.Name, Options: then.Options.Exact(), Audited: then.audited}}
	for _, x := range then.Indexes {
		now, exists := c.Index(x.Spec.Name)
		isCurrent := exists && now.CreatedAt == x.CreatedAt
		isBuilding := isCurrent && len(now.Building) > 0
		if x.Failed != "" || isCurrent && now.Failed != "" || isBuilding && x.Spec.Unique {
			continue
		}
		info := api.IndexInfo{Spec: x.Spec, Definition: x.Definition, Unbuilt: x.Unbuilt}
		if isBuilding {
			info.Building = []uint32{0} // in whichever groups
		}
		d.Indexes = append(d.Indexes, info)
	}
	for _, p := range then.Policies {
		d.Policies = append(d.Policies, api.Policy{Kind: p.Kind, Body: p.Body})
	}
	return d
}

func viewsAt(v *placement.View, later api.Revisions) (all []api.View) {
	byName := map[string]api.View{}
	for _, view := range v.Views {
		byName[view.Name] = view
	}
	for _, r := range slices.Backward(later.List) {
		if r.Kind == api.RevisionView {
			byName[r.Name] = r.View
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		if view := byName[name]; view.On != "" && placement.IsMirrored(name) {
			all = append(all, view)
		}
	}
	return all
}

// createdAt returns the number of the collection that was created empty at a timestamp, or 0.
func createdAt(v *placement.View, at uint64) uint32 {
	if later := v.Journal.Since(at - 1); len(later) > 0 && later[0].Time == at && later[0].What == api.CatalogCreated && later[0].From == "" {
		return later[0].Collection.ID
	}
	return 0
}

func stagedName(at uint64, number uint32) string {
	return fmt.Sprintf("%s%x.%d", placement.StagedPrefix, at, number)
}
