package feed

import (
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// Event is a change of a document, or (Catalog is not nil) of the catalog.
type Event struct {
	fsm.Change
	Catalog *api.CatalogChange
	Name    string // of the document's collection
	More    bool   // the next event has the same timestamp
}

func (e *Event) size() int {
	return len(e.ID) + len(e.Document.Body) + len(e.Before.Body) + len(e.Provenance.Paths)
}

// eventBatch holds all events after the requested position, up to Until.
type eventBatch struct {
	Events []Event
	Until  fsm.ChangePosition
	// Split means that more events with the last timestamp may follow.
	Split bool
}

// Size returns the size of the events in bytes.
func (b *eventBatch) Size() (size int) {
	for i := range b.Events {
		size += b.Events[i].size()
	}
	return size
}

// batchLimits bound a batch. A single commit may exceed Events and Bytes. Only a single event may exceed Most bytes.
type batchLimits struct{ Events, Bytes, Most int }

// catalogPosition returns the position of a catalog change: before the document changes of its timestamp.
func catalogPosition(c *api.CatalogChange) fsm.ChangePosition {
	return fsm.ChangePosition{Time: hlc.Timestamp(c.Time)}
}

// mergePages merges the groups' pages and the catalog changes after from. Both are complete up to end. A truncated
// page ends the batch, and later changes of other groups are read again.
func mergePages(pages []*fsm.ChangesPage, catalog []api.CatalogChange, from, end fsm.ChangePosition, l batchLimits) eventBatch {
	b := eventBatch{Until: end}
	for _, p := range pages {
		if p.Until.Compare(&b.Until) < 0 {
			b.Until = p.Until
		}
		for _, c := range p.Changes {
			b.Events = append(b.Events, Event{Change: c})
		}
	}
	for i := range catalog {
		if at := catalogPosition(&catalog[i]); at.Compare(&from) > 0 {
			b.Events = append(b.Events, Event{Change: fsm.Change{ChangePosition: at}, Catalog: &catalog[i]})
		}
	}
	slices.SortFunc(b.Events, func(x, y Event) int { return x.Compare(&y.ChangePosition) })
	b.trim()
	// If a page ends within a timestamp, end the batch before that timestamp, unless it is the first.
	if before := fsm.AfterChanges(b.Until.Time - 1); !b.Until.Whole() && before.Compare(&from) > 0 {
		b.Until = before
		b.trim()
	}
	b.limit(l)
	b.Split = !b.Until.Whole()
	b.markCommits()
	if b.Split && mutant.On(mutant.FeedTimeCut) {
		b.Until, b.Split = fsm.AfterChanges(b.Until.Time), false
	}
	return b
}

// markCommits sets More.
func (b *eventBatch) markCommits() {
	for i := range b.Events {
		b.Events[i].More = i+1 < len(b.Events) && b.Events[i+1].Time == b.Events[i].Time
	}
}

// trim removes the events after Until.
func (b *eventBatch) trim() {
	n := len(b.Events)
	for n > 0 && b.Events[n-1].Compare(&b.Until) > 0 {
		n--
	}
	clear(b.Events[n:])
	b.Events = b.Events[:n]
}

// limit ends the batch after the first commit that reaches the limits.
func (b *eventBatch) limit(l batchLimits) {
	size := 0
	for i := range b.Events {
		e := &b.Events[i]
		if size += e.size(); i > 0 && size > l.Most {
			// Split a commit only if it is the first.
			b.Until = b.Events[i-1].ChangePosition
			if e.Time != b.Events[i-1].Time {
				b.Until = fsm.AfterChanges(b.Until.Time)
			} else if first := b.Events[0].Time; first != e.Time {
				b.Until = fsm.AfterChanges(e.Time - 1)
			}
			b.trim()
			return
		}
		last := i+1 == len(b.Events) || b.Events[i+1].Time != e.Time
		if last && i+1 < len(b.Events) && (i+1 >= l.Events || size >= l.Bytes) {
			b.Until = fsm.AfterChanges(e.Time)
			b.trim()
			return
		}
	}
}

// feedScope selects the collections of a feed.
type feedScope struct {
	Collection string // one collection
	Database   string // otherwise a database; empty: all
	// ID replaces both: one collection under whatever name it has, without its catalog events.
	ID placement.CollectionID
	// Names replaces both: several collections.
	Names *Names
}

// Has reports whether a collection is in the scope.
func (s feedScope) Has(name string) bool {
	if s.Names != nil {
		return (*s.Names)[name]
	}
	if s.Collection != "" {
		return name == s.Collection
	}
	return router.InDatabase(s.Database, name)
}

// followedSet names the collections of a feed. It includes those dropped after the feed's position, whose changes
// may still be pending.
type followedSet struct {
	Names map[placement.CollectionID]string
	// Whole means that the catalog still knows all of them.
	Whole bool

	renames []api.CatalogChange // the changes after the feed's position, if one of them changes a name
}

// Name returns the name that a collection had when a change was committed.
func (f *followedSet) Name(c *fsm.Change) string {
	if name, ok := api.NameBefore(api.ChangesAfter(f.renames, uint64(c.Time)), uint32(c.Collection)); ok {
		return name
	}
	return f.Names[c.Collection]
}

// concerns reports whether a change of the catalog is in the scope, by the old name or the new one.
func (s feedScope) concerns(c *api.CatalogChange) bool {
	return s.Has(c.Collection.Name) || c.What == api.CatalogAltered && c.From != "" && s.Has(c.From)
}

// Follow returns the scope's collections after from. A single collection that existed at from needs no journal.
func (s feedScope) Follow(v *placement.View, from hlc.Timestamp) followedSet {
	if s.ID != 0 {
		if router.IsVault(v, s.ID) {
			return followedSet{Whole: true}
		}
		c, _ := v.CollectionByID(s.ID)
		return followedSet{Names: map[placement.CollectionID]string{s.ID: c.Name}, Whole: true}
	}
	f := followedSet{Names: map[placement.CollectionID]string{}, Whole: v.Journal.Covers(uint64(from))}
	later := api.ChangesAfter(v.Journal.Changes, uint64(from))
	for i := range later {
		c := &later[i]
		id := placement.CollectionID(c.Collection.ID)
		_, followed := f.Names[id] // it may leave the scope by a change that the feed does not report, such as an undrop
		if id != 0 && (followed && !mutant.On(mutant.FeedKeepsFormerName) || s.concerns(c)) {
			f.Names[id] = c.Collection.Name
		}
		if c.From != "" {
			f.renames = later
		}
	}
	for c := range v.Collections.Named(s.Collection) {
		if s.Has(c.Name) && (c.DroppedAt == 0 || c.Renaming != nil) {
			f.Names[c.ID] = c.Name
			f.Whole = f.Whole || s.Collection != "" && max(c.CreatedAt, c.NamedAt) <= uint64(from)
		}
	}
	maps.DeleteFunc(f.Names, func(id placement.CollectionID, _ string) bool { return router.IsVault(v, id) })
	return f
}

// IDs returns the collection IDs in order.
func (f *followedSet) IDs() []placement.CollectionID {
	return slices.Sorted(maps.Keys(f.Names))
}

// Catalog returns the catalog changes that a feed reports after from, up to to.
func (s feedScope) Catalog(v *placement.View, from fsm.ChangePosition, to hlc.Timestamp) (out []api.CatalogChange) {
	if s.ID != 0 {
		return nil
	}
	for _, c := range v.Journal.Changes {
		at := catalogPosition(&c)
		reported := c.What == api.CatalogCreated || c.What == api.CatalogAltered || c.What == api.CatalogGone
		if reported && at.Compare(&from) > 0 && at.Time <= to && s.concerns(&c) {
			out = append(out, c)
		}
	}
	return out
}
