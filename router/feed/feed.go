package feed

import (
	"cmp"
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
	More    bool   // the next event is of the same time
}

func (e *Event) size() int {
	return len(e.ID) + len(e.Document.Body) + len(e.Before.Body) + len(e.Provenance.Paths)
}

// Batch has all events behind the place that it was asked for, up to Until.
type Batch struct {
	Events []Event
	Until  fsm.ChangePosition
	// Split says that the last events are of a time of which more may follow.
	Split bool
}

// Size is how many bytes the events' documents have.
func (b *Batch) Size() (size int) {
	for i := range b.Events {
		size += b.Events[i].size()
	}
	return size
}

// Limits end a batch. One commit may pass Events and Bytes, and nothing passes Most bytes but a
// single event.
type Limits struct{ Events, Bytes, Most int }

// catalogPlace is where a change of the catalog stands: before the documents' changes of its time.
func catalogPlace(c *api.CatalogChange) fsm.ChangePosition {
	return fsm.ChangePosition{Time: hlc.Timestamp(c.Time)}
}

// Merge puts together what groups have given behind from, and the catalog's changes. end is how
// far both are known. A page that was cut ends the batch: what other groups have given beyond it
// is asked for again.
func Merge(pages []*fsm.ChangesPage, catalog []api.CatalogChange, from, end fsm.ChangePosition, l Limits) Batch {
	b := Batch{Until: end}
	for _, p := range pages {
		if p.Until.Compare(&b.Until) < 0 {
			b.Until = p.Until
		}
		for _, c := range p.Changes {
			b.Events = append(b.Events, Event{Change: c})
		}
	}
	for i := range catalog {
		if at := catalogPlace(&catalog[i]); at.Compare(&from) > 0 {
			b.Events = append(b.Events, Event{Change: fsm.Change{ChangePosition: at}, Catalog: &catalog[i]})
		}
	}
	slices.SortFunc(b.Events, func(x, y Event) int { return x.Compare(&y.ChangePosition) })
	b.trim()
	// A page may end within the changes of one time. The batch ends before them, if there is
	// anything before them at all.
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
func (b *Batch) markCommits() {
	for i := range b.Events {
		b.Events[i].More = i+1 < len(b.Events) && b.Events[i+1].Time == b.Events[i].Time
	}
}

// trim leaves out what comes behind Until.
func (b *Batch) trim() {
	n := len(b.Events)
	for n > 0 && b.Events[n-1].Compare(&b.Until) > 0 {
		n--
	}
	clear(b.Events[n:])
	b.Events = b.Events[:n]
}

// limit ends the batch behind the first commit that reaches the limits.
func (b *Batch) limit(l Limits) {
	size := 0
	for i := range b.Events {
		e := &b.Events[i]
		if size += e.size(); i > 0 && size > l.Most {
			// Within a commit only if nothing comes before it.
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

// Scope says which collections a feed is of.
type Scope struct {
	Collection string // this one
	Database   string // or those of a database; empty: all
}

// Has says whether a collection of that name is in the scope.
func (s Scope) Has(name string) bool {
	if s.Collection != "" {
		return name == s.Collection
	}
	return router.InDatabase(s.Database, name)
}

// Followed are the collections that a feed is of, with their names: also those that were dropped
// behind the place where the feed is. It may have changes of theirs to come.
type Followed struct {
	Names map[placement.CollectionID]string
	// Whole says that the catalog has every such collection.
	Whole bool
}

// Follow finds them in the catalog. created is from when on a feed of a single collection needs
// no journal: since then there was one collection of that name.
func (s Scope) Follow(v *placement.View, from hlc.Timestamp) Followed {
	f := Followed{Names: map[placement.CollectionID]string{}, Whole: v.Journal.Reaches(uint64(from))}
	for i := range v.Journal.Changes {
		c := &v.Journal.Changes[i]
		if c.Time > uint64(from) && c.Collection.ID != 0 && s.Has(c.Collection.Name) {
			f.Names[placement.CollectionID(c.Collection.ID)] = c.Collection.Name
		}
	}
	for i := range v.Collections {
		c := &v.Collections[i]
		if s.Has(c.Name) {
			f.Names[c.ID] = c.Name
			f.Whole = f.Whole || s.Collection != "" && c.CreatedAt <= uint64(from)
		}
	}
	return f
}

// IDs are the collections' numbers, in order.
func (f *Followed) IDs() []placement.CollectionID {
	ids := make([]placement.CollectionID, 0, len(f.Names))
	for id := range f.Names {
		ids = append(ids, id)
	}
	slices.SortFunc(ids, cmp.Compare)
	return ids
}

// Catalog are the changes of the catalog up to a time that a feed tells.
func (s Scope) Catalog(v *placement.View, from fsm.ChangePosition, to hlc.Timestamp) (out []api.CatalogChange) {
	for _, c := range v.Journal.Changes {
		at := catalogPlace(&c)
		told := c.What == api.CatalogCreated || c.What == api.CatalogAltered || c.What == api.CatalogGone
		if told && at.Compare(&from) > 0 && at.Time <= to && s.Has(c.Collection.Name) {
			out = append(out, c)
		}
	}
	return out
}
