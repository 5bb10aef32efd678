package placement

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/txn/hlc"
)

// From Level4 on a dropped or replaced collection is retained: it loses its name, and keeps its descriptor and its
// rows. Groups reject the requests that were routed while it had the name.
//
//	live ──► retained ──► Undrop: live
//	             └──► Purge, or too many are retained ──► Pending, as in a drop below Level4 ──► removed

// Bounds of the retained collections. Beyond them the oldest are purged.
const (
	MaxRetained      = 1000
	maxRetainedBytes = 2 << 20 // of their descriptors
)

// foreverSeconds is how long a dropped collection is retained if its history is kept for ever. A drop must
// free the space in the end, also for programs that cannot purge.
const foreverSeconds = 30 * 24 * 3600

// Undrop gives a retained collection a name again. It is applied at most once per Request.
type Undrop struct {
	Request api.RequestID
	Name    string       // that it had
	Number  CollectionID // 0: the one that was dropped last
	To      string       // empty: Name
}

// Purge removes the rows of retained collections. It is applied at most once per Request.
type Purge struct {
	Request api.RequestID
	Name    string
	Number  CollectionID // 0: all that had the name
}

// Retained reports whether the collection was dropped and can be undropped.
func (c *Collection) Retained() bool { return c.DroppedAt != 0 && len(c.Pending) == 0 }

// nameless reports whether the collection was retained, and its name is free again.
func (c *Collection) nameless() bool { return c.DroppedAt != 0 && c.Renaming == nil }

// Retained yields the collections that can be undropped, in the order of their drops.
func (s Collections) Retained() iter.Seq[*Collection] { return s.list(listRetained, 0) }

// RetainedUntil is when the retention of a dropped collection ends. Its consumers extend it, so that they can deliver
// their remaining changes.
func (s *State) RetainedUntil(c *Collection) hlc.Timestamp {
	seconds := cmp.Or(c.Options.RetentionSeconds, s.Settings.RetentionSeconds)
	if seconds == api.RetainForever {
		seconds = foreverSeconds
	}
	for _, consumer := range s.Consumers {
		if consumer.Collection != c.ID || mutant.On(mutant.ConsumerPurgedEarly) {
			continue
		}
		var spec api.ConsumerSpec
		if api.Decode(consumer.Spec, &spec) == nil {
			seconds = max(seconds, cmp.Or(uint64(spec.KeepSeconds), DefaultConsumerKeep))
		}
	}
	return hlc.Timestamp(c.DroppedAt).Add(time.Duration(seconds) * time.Second)
}

// retain stores a collection as dropped by the journal's last change. It gives up the unique and global
// indexes that are not built, because their builds would keep partitions from moving.
func (s *State) retain(c *Collection) *Result {
	c.DroppedAt = s.Journal.Latest()
	c.Indexes = slices.Clone(c.Indexes)
	for i := range c.Indexes {
		if x := &c.Indexes[i]; x.Converting {
			s.release(x)
		} else if x.Spec.ByValue() && len(x.Building) > 0 {
			x.Building, x.Unheard, x.Failed = nil, nil, "the collection was dropped during the build (create the index again)"
		}
	}
	return s.bind(c)
}

// beginRetainingDrop starts a drop that retains the collection. Its name is reserved until every group has confirmed.
func (s *State) beginRetainingDrop(have *Collection, at uint64) *Result {
	c := s.alter(have)
	c.Renaming = &Renaming{Catalog: s.Catalog, Time: at}
	s.journalCollection(at, api.CatalogDropped, c)
	return s.retain(c)
}

func (s *State) finishRetainingDrop(have *Collection) {
	c := *have
	c.Renaming = nil
	s.journalCollection(0, api.CatalogGone, &c)
	s.put(&c)
	s.trimDropped()
}

// trimDropped purges the oldest retained collections, but never the last one, until the others are within the bounds.
func (s *State) trimDropped() {
	for c := range s.Collections.Retained() {
		if n := s.Collections.retained; n == 1 || n <= MaxRetained && s.Collections.retainedBytes <= maxRetainedBytes {
			return
		}
		if c.nameless() {
			s.remove(*c)
		}
	}
}

// remove makes the groups remove the rows of a retained collection.
func (s *State) remove(c Collection) *Result {
	c.Pending, c.Unheard = s.groupIDs(), nil
	s.Catalog++
	return s.put(&c)
}

// retainedAs returns the retained collections that had a name, and the number unless that is 0.
func (s *State) retainedAs(name string, number CollectionID) (all []*Collection, rejection *Result) {
	for c := range s.Collections.Retained() {
		switch {
		case c.Name != name || number != 0 && c.ID != number:
		case !c.nameless():
			return nil, reject(api.CodeUnavailable, "the drop of %s has not been confirmed by every shard group (retry)", name)
		default:
			all = append(all, c)
		}
	}
	if len(all) == 0 {
		return nil, reject(api.CodeCollectionNotFound, "no such dropped collection %s is retained (idb collection list --dropped names those that are)", name)
	}
	return all, nil
}

func (u *Undrop) apply(s *State) *Result {
	all, rejection := s.retainedAs(u.Name, u.Number)
	if rejection == nil {
		rejection = cmp.Or(s.rejectTakenName(cmp.Or(u.To, u.Name)),
			s.rejectOtherPolicy(all[len(all)-1], cmp.Or(u.To, u.Name)))
	}
	if rejection != nil {
		return rejection
	}
	if s.Collections.Len()-s.Collections.retained >= s.maxCollections() {
		return reject(api.CodeBadCollection, "the cluster has %d collections, which is the limit (drop one first)",
			s.maxCollections())
	}
	c := s.alter(all[len(all)-1])
	c.setName(cmp.Or(u.To, u.Name))
	s.takeName(c, u.Request.Time)
	s.journalChange(u.Request.Time, api.CatalogChange{What: api.CatalogCreated, From: u.Name}, c)
	c.DroppedAt, c.NamedAt = 0, s.Journal.Latest()
	s.resumeReferences(c, u.Name, c.NamedAt)
	return s.bind(c)
}

func (p *Purge) apply(s *State) *Result {
	all, r := s.retainedAs(p.Name, p.Number)
	for _, c := range all {
		r = s.remove(*c)
	}
	return r
}

func (u *Undrop) fields(f *codec) {
	f.request(&u.Request)
	f.text(&u.Name)
	number(f, &u.Number)
	f.text(&u.To)
}

func (u *Undrop) traits() traits {
	return traits{
		kind: kindUndrop, version: indexesVersion, level: Level4,
		request: &u.Request, name: u.Name, grows: true,
	}
}

func (u *Undrop) describe(*State) (action, collection, detail string) {
	return "undrop collection", u.Name, u.To
}

func (p *Purge) fields(f *codec) {
	f.request(&p.Request)
	f.text(&p.Name)
	number(f, &p.Number)
}

func (p *Purge) traits() traits {
	return traits{kind: kindPurge, version: indexesVersion, level: Level4, request: &p.Request, name: p.Name}
}

func (p *Purge) describe(*State) (action, collection, detail string) {
	return "purge collection", p.Name, ""
}
