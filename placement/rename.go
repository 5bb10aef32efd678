package placement

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// A rename changes no document: rows are stored by the collection's ID, in the partitions of its hash name.
// It has two phases, so that no request uses an old name after another one has used a new name:
//
//	Rename: the collections are Closed, and their names are reserved
//	→ each group rejects their reads and writes, resolves their prepared transactions, and reports its clock
//	→ the last IndexHeard changes all names at once, at a timestamp after those clocks, and begins an Epoch
//	→ each group serves the requests that were routed by that Epoch or a later one

// Closed is the Bound of a collection that accepts no request.
const Closed Epoch = math.MaxUint64

// Rename renames collections atomically. It is applied at most once per Request.
type Rename struct {
	Request api.RequestID
	Names   []NewName
	Replace bool // a collection that has one of the new names, and gets no other, is dropped
	Alike   bool // a replaced collection must have the definition of its successor
}

// NewName is one collection's part of a Rename.
type NewName struct {
	From, To         string
	Number, ToNumber CollectionID // of the collections that must have these names; 0: any
}

// Renaming is a rename or a drop that waits for the shard groups.
type Renaming struct {
	Catalog uint64 // the change that began it, which identifies the collections of one rename
	Time    uint64 // of the request
	To      string // empty: the collection is dropped
}

// Clone creates an empty collection with the definition and the hash name of another. A temporary one may name a
// Source that does not exist, and then gets only its name as the hash name. It is applied at most once per Request.
type Clone struct {
	Request      api.RequestID
	Name, Source string
	Time         uint64
}

// Hash is the name by which documents are assigned to partitions. It never changes.
func (c *Collection) Hash() string {
	if c.HashName != "" {
		return c.HashName
	}
	return c.Name
}

// setName changes the name and keeps the hash name.
func (c *Collection) setName(name string) {
	if c.HashName, c.Name = c.Hash(), name; c.HashName == name {
		c.HashName = ""
	}
}

// rejectReservedName rejects a change of a name that a rename is about to take or to free.
func (s *State) rejectReservedName(name string) *Result {
	for c := range s.Collections.list(listRenaming, 0) {
		if name != "" && c.DroppedAt == 0 && (c.Name == name || c.Renaming.To == name) {
			return reject(api.CodeUnavailable, "the name %s is part of a rename that not every shard group has confirmed (retry)", name)
		}
	}
	return nil
}

// rejectUnavailableName rejects a new name that is invalid, a view's, or not free yet. A live collection may have it.
func (s *State) rejectUnavailableName(name string) *Result {
	if err := CheckCollectionName(name, s.Level); err != nil {
		return reject(api.CodeBadCollection, "%v", err)
	}
	if s.ViewNamed(name) != nil {
		return reject(api.CodeCollectionExists, "a view %s exists (drop it, or choose another name)", name)
	}
	if s.Collections.dropping.Has(name) {
		return reject(api.CodeUnavailable, "collection %s is being dropped, and its name is free when every shard group has confirmed (retry)", name)
	}
	return s.rejectReservedName(name)
}

// rejectTakenName is rejectUnavailableName, but it also rejects the name of a live collection.
func (s *State) rejectTakenName(name string) *Result {
	if s.Collections.live.Has(name) {
		return reject(api.CodeCollectionExists, "collection %s exists (choose another name)", name)
	}
	return s.rejectUnavailableName(name)
}

func (c *Rename) apply(s *State) *Result {
	var all []*Collection
	to, targets := map[CollectionID]string{}, map[string]bool{}
	for _, n := range c.Names {
		if rejection := s.rejectReservedName(n.From); rejection != nil {
			return rejection
		}
		have, rejection := s.collection(n.From)
		switch {
		case rejection != nil:
			return rejection
		case n.Number != 0 && n.Number != have.ID:
			return reject(api.CodeCollectionNotFound, "collection %s has the ID %d, not %d", n.From, have.ID, n.Number)
		case n.From == n.To:
			return reject(api.CodeBadCollection, "%s: the new name is the same as the old one", n.From)
		case to[have.ID] != "" || targets[n.To]:
			return reject(api.CodeBadRequest, "the rename names %s or %s twice", n.From, n.To)
		}
		if rejection := cmp.Or(s.rejectUnavailableName(n.To), s.rejectOtherPolicy(have, n.To),
			s.rejectIfUnprotected(have)); rejection != nil {
			return rejection
		}
		all, to[have.ID], targets[n.To] = append(all, have), n.To, true
	}
	for i, n := range c.Names {
		switch target := s.Collections.live.Get(n.To); {
		case n.ToNumber != 0 && (target == nil || target.ID != n.ToNumber):
			return reject(api.CodeCollectionNotFound, "collection %s does not have the ID %d", n.To, n.ToNumber)
		case target == nil || to[target.ID] != "":
		case !c.Replace:
			return reject(api.CodeCollectionExists, "collection %s exists (replace it, or choose another name)", n.To)
		case c.Alike && !target.definedAs(all[i]):
			return reject(api.CodeCollectionExists, "the options, indexes or policies of %s were changed meanwhile (repeat the operation)", n.To)
		default:
			if rejection := s.rejectIfReferenced(target, nil); rejection != nil {
				return rejection
			}
			all = append(all, target)
		}
	}
	began := s.Catalog + 1
	for _, have := range all {
		closed := s.alter(have)
		closed.Bound, closed.Renaming = Closed, &Renaming{Catalog: began, Time: c.Request.Time, To: to[have.ID]}
		s.fence(closed)
	}
	return &Result{Collection: all[0].Info()}
}

// definedAs reports whether two collections have the same definition.
func (c *Collection) definedAs(other *Collection) bool {
	indexes := func(c *Collection) []api.IndexInfo {
		return slices.DeleteFunc(c.IndexInfos(), func(x api.IndexInfo) bool { return x.Failed != "" || x.Spec.IsAutomatic() })
	}
	other = new(*other)
	other.retarget(map[string]string{other.Name: c.Name})
	return c.Options.Equal(other.Options) && c.Audit.Own() == other.Audit.Own() &&
		slices.EqualFunc(c.Policies, other.Policies, func(a, b api.Policy) bool { return a.Kind == b.Kind && bytes.Equal(a.Body, b.Body) }) &&
		slices.EqualFunc(indexes(c), indexes(other), func(a, b api.IndexInfo) bool {
			return a.Spec.Equal(&b.Spec) && bytes.Equal(a.Definition, b.Definition)
		})
}

// finishRename ends a rename or a drop if all groups have confirmed all of its collections.
func (s *State) finishRename(r *Renaming) {
	var renamed, replaced []*Collection
	for c := range s.Collections.list(listRenaming, r.Catalog) {
		switch {
		case c.Renaming.Catalog != r.Catalog:
		case len(c.Unheard) > 0:
			return
		case c.DroppedAt != 0:
			s.finishRetainingDrop(c)
			return
		case c.Renaming.To == "":
			replaced = append(replaced, c)
		default:
			renamed = append(renamed, c)
		}
	}
	for _, have := range slices.Concat(replaced, renamed) {
		s.leaveName(have)
	}
	for _, have := range replaced {
		before := *s
		c := s.alter(have)
		c.Renaming = nil
		s.journalChange(r.Time, api.CatalogChange{What: api.CatalogDropped, From: c.Name, More: true}, c)
		s.retain(c)
		s.revise(&before, &Command{DropCollection: &DropCollection{Name: c.Name}})
		s.journalChange(r.Time, api.CatalogChange{What: api.CatalogGone, From: c.Name, More: true}, c)
	}
	for i, have := range renamed {
		c := *have
		c.setName(c.Renaming.To)
		if at, found := s.protectedAt(c.Name); found {
			c.inherit(s.Protected[at], r.Time)
		}
		s.journalChange(r.Time, api.CatalogChange{
			What: api.CatalogAltered, From: have.Name, More: i+1 < len(renamed),
		}, &c)
		s.Collections = s.Collections.with(c.ID, nil) // another one may need its name
	}
	names := map[string]string{}
	for _, have := range renamed {
		names[have.Name] = have.Renaming.To
		c := s.alter(have)
		c.setName(c.Renaming.To)
		c.Renaming, c.NamedAt = nil, s.Journal.Latest()
		s.takeName(c, c.NamedAt)
		s.bind(c)
	}
	s.followRenames(names)
	s.trimDropped()
}

// bind stores c, and makes every group reject the reads and writes that were routed before.
func (s *State) bind(c *Collection) *Result {
	if c.Bound = s.Epoch + 1; mutant.On(mutant.RenameUnfenced) {
		c.Bound = 1
	}
	return s.fence(c)
}

// awaitGroup makes the changes of names wait for a new group too, which may get partitions before they end.
func (s *State) awaitGroup(g GroupID) {
	for have := range s.Collections.Unsettled() {
		if c := *have; c.Bound != 0 && len(c.Pending) == 0 && (c.Renaming != nil || len(c.Unheard) > 0) {
			c.Unheard = append(slices.Clip(c.Unheard), g)
			s.put(&c)
		}
	}
}

func (s *State) clone(c *Clone) *Result {
	source, rejection := s.collection(c.Source)
	if rejection != nil && rejection.Code == api.CodeCollectionNotFound && api.IsTemporary(c.Name) {
		source, rejection = &Collection{Name: c.Source, Options: withOrder(api.CollectionOptions{}, s.defaultOrder(c.Source))}, nil
	}
	if rejection == nil {
		rejection = cmp.Or(s.rejectTakenName(c.Name), s.rejectOtherPolicy(source, c.Name))
	}
	if rejection != nil {
		return rejection
	}
	if int(s.NextIndex)+len(source.Indexes) >= maxIndexID {
		return reject(api.CodeBadIndex, "%s: the cluster has made all indexes that it can number", c.Name)
	}
	kept := s.Protection(c.Name)
	created := s.createCollection(&CreateCollection{Name: c.Name, Options: source.Options.Exact(), Time: c.Time})
	if created.Code != api.CodeOK {
		return created
	}
	clone := s.alter(source)
	clone.setName(c.Name)
	clone.retarget(map[string]string{source.Name: c.Name})
	clone.ID, clone.CreatedAt, clone.Indexes = s.NextCollection, c.Time, nil
	clone.Bound, clone.NamedAt, clone.Renaming, clone.ErasedAt = 0, 0, nil, 0
	if kept != nil {
		clone.inherit(kept, c.Time)
	}
	for _, x := range source.Indexes {
		if x.Dropped || x.Failed != "" {
			continue
		}
		s.NextIndex++
		x.Spread, x.Spreads = nil, 0
		if x.Converting || x.Releasing {
			x.Converting, x.Releasing, x.Unheard, x.keys = false, false, nil, nil
			x.parse()
		}
		if x.ID, x.Building = s.NextIndex, s.groupIDs(); x.Spec.ByValue() {
			x.Epoch, x.Unheard = s.Epoch+1, s.groupIDs()
		}
		clone.Indexes = append(clone.Indexes, x)
	}
	s.addOrderIndex(clone)
	return s.fence(clone)
}

// Former returns the collection that had a name at a time, if it has lost the name since and is not dropped now.
// A replaced collection does not count as dropped while it is retained. The result has that name.
func (v *View) Former(name string, at uint64) (*Collection, bool) {
	c, dropped := v.former(name, at)
	if c == nil || dropped {
		return nil, false
	}
	return c, true
}

// CollectionAt returns the collection that had a name at a time, if it still has its documents. The result has that name.
func (v *View) CollectionAt(name string, at uint64) (*Collection, bool) {
	if c, _ := v.former(name, at); c != nil {
		return c, true
	}
	c, ok := v.Collection(name)
	if !ok || max(c.CreatedAt, c.NamedAt) > at {
		return nil, false
	}
	return c, true
}

// NameAt returns the name under which a read at a time finds a collection. It is empty if the collection did not
// exist then, or if the journal no longer has the name.
func (v *View) NameAt(c *Collection, at uint64) string {
	name, _ := api.NameBefore(api.ChangesAfter(v.Journal.Changes, at), uint32(c.ID))
	name = cmp.Or(name, c.Name)
	if then, ok := v.CollectionAt(name, at); !ok || then.ID != c.ID {
		return ""
	}
	return name
}

// former returns the collection that had a name at a time and has lost it since, or nil.
func (v *View) former(name string, at uint64) (_ *Collection, dropped bool) {
	later := api.ChangesAfter(v.Journal.Changes, at)
	lost := slices.IndexFunc(later, func(x api.CatalogChange) bool {
		return x.From == name && x.What != api.CatalogCreated || x.What == api.CatalogDropped && x.Collection.Name == name
	})
	if lost < 0 {
		return nil, false
	}
	id := later[lost].Collection.ID
	c, ok := v.CollectionByID(CollectionID(id))
	then, _ := api.NameBefore(later, id)
	if !ok || then != name || c.CreatedAt > at || len(c.Pending) > 0 {
		return nil, false
	}
	for _, x := range later {
		switch {
		case x.Collection.ID != id:
		case x.What == api.CatalogCreated: // an undrop
			dropped = false
		case x.From == "" && (x.What == api.CatalogDropped || x.What == api.CatalogGone):
			dropped = true
		}
	}
	c.setName(name)
	return &c, dropped
}

// Rebound reports whether a rename or an undrop has changed what a name stands for after a time.
func (v *View) Rebound(name string, at uint64) bool {
	if c, ok := v.Collection(name); ok && c.NamedAt > at {
		return true
	}
	return slices.ContainsFunc(api.ChangesAfter(v.Journal.Changes, at), func(x api.CatalogChange) bool {
		return x.From == name && x.What != api.CatalogCreated
	})
}

// Replaced reports whether a name has lost its collection after a time, or has got one that existed before.
// The end of a drop counts, because it is after every read of the collection.
func (v *View) Replaced(name string, at uint64) bool {
	if c, ok := v.Collection(name); ok && c.CreatedAt > at && !v.Journal.Covers(at) {
		return true // the journal may have evicted a drop
	}
	dropped := slices.ContainsFunc(api.ChangesAfter(v.Journal.Changes, at), func(x api.CatalogChange) bool {
		return x.What == api.CatalogGone && x.Collection.Name == name
	})
	return dropped && !mutant.On(mutant.NameUnbound) || v.Rebound(name, at)
}

func (c *Rename) describe(*State) (action, collection, detail string) {
	for _, n := range c.Names {
		detail += ", " + n.From + " to " + n.To
	}
	if c.Replace {
		detail += ", replacing"
	}
	if collection = c.Names[0].From; api.IsTemporary(collection) {
		collection = c.Names[0].To
	}
	return "rename collection", collection, detail[2:]
}

func (c *Rename) fields(f *codec) {
	f.request(&c.Request)
	each(f, &c.Names, func(n *NewName) {
		f.text(&n.From, &n.To)
		number(f, &n.Number, &n.ToNumber)
	})
	f.bool(&c.Replace, &c.Alike)
	f.require(len(c.Names) > 0, "a rename without names")
}

func (c *Rename) traits() traits {
	t := traits{kind: kindRename, version: indexesVersion, level: Level4, request: &c.Request}
	if len(c.Names) > 0 {
		t.name = c.Names[0].From
	}
	return t
}

func (c *Clone) fields(f *codec) {
	f.request(&c.Request)
	f.text(&c.Name, &c.Source)
	number(f, &c.Time)
}

func (c *Clone) traits() traits {
	return traits{
		kind: kindClone, version: indexesVersion, level: Level4,
		request: &c.Request, name: c.Name, grows: true,
	}
}

func (c *Clone) apply(s *State) *Result { return s.clone(c) }

func (c *Clone) describe(*State) (action, collection, detail string) {
	return "create collection", c.Name, "like " + c.Source
}

// What renames and drops add to descriptors precedes the history in the record of a state that has any of it:
//
//	| 77 | for each collection: hash name, bound, named at, dropped at | renaming: 0, or catalog, time, to |
const namesSection = 77

func (f *codec) names(all []*Collection) {
	isRenamed := func(c *Collection) bool { return c.Bound != 0 || c.HashName != "" }
	if !f.section(namesSection, slices.ContainsFunc(all, isRenamed)) {
		return
	}
	for _, c := range all {
		f.text(&c.HashName)
		number(f, &c.Bound)
		renaming := cmp.Or(c.Renaming, new(Renaming))
		number(f, &c.NamedAt, &c.DroppedAt, &renaming.Catalog)
		if renaming.Catalog != 0 {
			number(f, &renaming.Time)
			f.text(&renaming.To)
			set(f, &c.Renaming, renaming)
		}
	}
}
