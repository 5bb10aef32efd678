package placement

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// This file has the changes of a collection's descriptor. From Level4 on, each increments Collection.Version.
//
// Gateways write by their own copy of the descriptor, which may be stale. A change that writes must observe, such as
// a new schema, is therefore fenced and confirmed:
//  1. The change starts a new epoch, and lists every shard group in Collection.Unheard (State.fence).
//  2. Each group applies fsm.SetIndexes. From then on it rejects writes to the collection that were routed at an
//     older epoch, and their gateways refresh.
//  3. The group's leader confirms the change with IndexHeard, which removes the group from Unheard.
//  4. The change is acknowledged to the client when Unheard is empty.
//
// Invariants:
//   - After the acknowledgment, no group accepts a write that was routed by the old descriptor.
//   - A confirmation counts only if the group has the latest change (IndexHeard.At).
//   - Only shard groups confirm a change, so a node that is down delays nothing.

// SetOptions changes the retention, the order or the cap of a collection. It is applied at most once per Request.
type SetOptions struct {
	Request             api.RequestID
	Collection          string
	Options             api.CollectionOptions
	Retention, Versions bool // which of the Options it sets
	CappedDocuments     bool // the same; it sets Order and CappedBytes unless they are 0
}

// SetView creates a view, or drops it if View.On is empty. It is applied at most once per Request.
type SetView struct {
	Request api.RequestID
	View    api.View
	Replace bool // overwrite a view of that name with another definition
}

// Fold adds the definitions that a system collection stored before Level4, and drops that collection
// in the same entry. It does nothing if Source was dropped, so it can be repeated.
type Fold struct {
	Source  CollectionID
	Request api.RequestID // its Time is that of the drop
	Indexes []FoldedIndex
	Views   []api.View
}

// FoldedIndex is an unbuilt index. If a built one has its name, that one gets the Definition.
type FoldedIndex struct {
	Collection string
	api.IndexInfo
}

// IndexInfos lists the built and the unbuilt indexes, oldest first.
func (c *Collection) IndexInfos() (all []api.IndexInfo) {
	for i := range c.Indexes {
		if !c.Indexes[i].Dropped && !c.Indexes[i].IsOrder() {
			all = append(all, c.Indexes[i].Info())
		}
	}
	for _, x := range c.Unbuilt {
		all = insertIndex(all, x)
	}
	return all
}

// insertIndex inserts an index before the first one that was created later.
func insertIndex(all []api.IndexInfo, x api.IndexInfo) []api.IndexInfo {
	at := slices.IndexFunc(all, func(other api.IndexInfo) bool { return other.CreatedAt > x.CreatedAt })
	if at < 0 {
		at = len(all)
	}
	return slices.Insert(slices.Clip(all), at, x)
}

func (c *Collection) unbuilt(name string) int {
	return slices.IndexFunc(c.Unbuilt, func(x api.IndexInfo) bool { return x.Spec.Name == name })
}

// Preview returns the catalog as a command would leave it at the latest level, and the result.
func (v *View) Preview(c Command) (*View, *Result) {
	s := v.fork()
	s.Level = LatestLevel
	r := s.step(c)
	s.Level = v.Level
	return NewView(s), r
}

// alter increments the versions for a change of a collection, and returns a copy to modify. The caller then stores
// the copy with put or fence.
func (s *State) alter(have *Collection) *Collection {
	c := *have
	s.Catalog++
	if s.Level >= Level4 {
		c.Version++
	}
	return &c
}

// fence stores c, and makes every group reject writes that have not seen its last change.
func (s *State) fence(c *Collection) *Result {
	c.Audit = s.auditOf(c, c.Audit.Own()) // its name or the setting may have changed
	if s.Level >= Level4 && !mutant.On(mutant.DescriptorUnfenced) {
		s.Epoch++
		c.Epoch, c.IndexesAt, c.Unheard = s.Epoch, s.Catalog, s.groupIDs()
	}
	return s.put(c)
}

func (s *State) groupIDs() []GroupID {
	ids := make([]GroupID, len(s.Groups))
	for g := range s.Groups {
		ids[g] = s.Groups[g].ID
	}
	return ids
}

// confirmDescriptor records that a group has applied the last change of a collection.
func (s *State) confirmDescriptor(c *IndexHeard) *Result {
	have, _ := s.CollectionByID(c.Collection)
	if !slices.Contains(have.Unheard, c.Group) || s.Level >= Level4 && c.At < have.IndexesAt {
		return &Result{} // already confirmed, changed again, or dropped
	}
	have.Unheard = slices.DeleteFunc(slices.Clone(have.Unheard), func(g GroupID) bool { return g == c.Group })
	have.Audit.Unconfirmed = have.Audit.Unconfirmed && len(have.Unheard) > 0
	r := s.changeIndexes(have, have.Indexes, false)
	if have.Renaming != nil {
		s.Journal.Closed = max(s.Journal.Closed, c.Time)
		s.finishRename(have.Renaming)
	}
	return r
}

func (c *SetOptions) apply(s *State) *Result {
	have, rejection := s.collection(c.Collection)
	if rejection != nil {
		return rejection
	}
	options := have.Options
	if c.Retention {
		options.RetentionSeconds = c.Options.RetentionSeconds
	}
	if c.Versions {
		options.RetentionVersions = c.Options.RetentionVersions
	}
	err := c.changeOrder(&options)
	if err = cmp.Or(err, CheckCollectionOptions(options, s.Level)); err != nil {
		return reject(api.CodeBadCollection, "%s: %v", c.Collection, err)
	}
	if options.Equal(have.Options) {
		return &Result{Collection: have.Info()}
	}
	next := *have
	next.Options = options
	if rejection := s.rejectOrder(&next); rejection != nil {
		return rejection
	}
	changed := s.alter(&next)
	s.addOrderIndex(changed)
	return s.fence(changed)
}

func (s *State) findView(name string) (int, bool) {
	return slices.BinarySearchFunc(s.Views, name, func(v api.View, name string) int { return strings.Compare(v.Name, name) })
}

// ViewNamed returns the definition of a view, or nil.
func (s *State) ViewNamed(name string) *api.View {
	if i, found := s.findView(name); found {
		return &s.Views[i]
	}
	return nil
}

func (c *SetView) apply(s *State) *Result {
	v, old := &c.View, s.ViewNamed(c.View.Name)
	_, missing := s.collection(v.Name)
	switch {
	case v.On == "" && old == nil:
		return reject(api.CodeCollectionNotFound, "view %s does not exist", v.Name)
	case v.On == "":
	case missing == nil:
		return reject(api.CodeCollectionExists, "a collection %s exists (choose another name for the view)", v.Name)
	case old == nil && s.Protection(v.Name) != nil:
		return reject(api.CodeCollectionExists, "the name %s has kept an access policy or auditing, which a view cannot have "+
			"(choose another name, or first run idb policy remove and idb audit off)", v.Name)
	case old != nil && !c.Replace && (old.On != v.On || !bytes.Equal(old.Pipeline, v.Pipeline) || !bytes.Equal(old.Collation, v.Collation)):
		return reject(api.CodeCollectionExists, "a view %s with a different definition exists (drop or replace it)", v.Name)
	case old == nil && len(s.Views) >= maxViews:
		return reject(api.CodeBadCollection, "the cluster has %d views, which is the limit (drop one first)", len(s.Views))
	}
	s.Views = slices.Clone(s.Views)
	s.putView(c.View)
	s.Catalog++
	return &Result{}
}

// putView changes s.Views in place.
func (s *State) putView(v api.View) {
	i, found := s.findView(v.Name)
	if found {
		s.Views = slices.Delete(s.Views, i, i+1)
	}
	if v.On != "" {
		s.Views = slices.Insert(s.Views, i, v)
	}
}

func (c *Fold) apply(s *State) *Result {
	source, ok := s.CollectionByID(c.Source)
	if !ok || source.Dropping() {
		return &Result{}
	}
	s.Views = slices.Clone(s.Views)
	for _, x := range c.Indexes {
		if have := s.Collections.live.Get(x.Collection); have != nil {
			changed := *have
			changed.Version++
			s.define(&changed, x.IndexInfo)
		}
	}
	for _, v := range c.Views {
		s.putView(v)
	}
	return s.dropCollection(&DropCollection{Request: c.Request, Name: source.Name}, nil)
}

// define adds an unbuilt index in place of a failed or unbuilt one, or gives its Definition to the built
// index of that name. It changes c, which is a copy, and stores it.
func (s *State) define(c *Collection, x api.IndexInfo) *Result {
	c.Indexes = append([]Index(nil), slices.DeleteFunc(slices.Clone(c.Indexes), func(old Index) bool { return old.Spec.Name == x.Spec.Name && old.Failed != "" })...)
	if built, exists := c.Index(x.Spec.Name); exists {
		built.Definition = x.Definition
	} else {
		c.Unbuilt = insertIndex(c.withoutUnbuilt(x.Spec.Name), x)
	}
	return s.put(c)
}

func (c *Collection) withoutUnbuilt(name string) []api.IndexInfo {
	return append([]api.IndexInfo(nil), slices.DeleteFunc(slices.Clone(c.Unbuilt), func(x api.IndexInfo) bool { return x.Spec.Name == name })...)
}

func (c *SetOptions) fields(f *codec) {
	f.request(&c.Request)
	f.text(&c.Collection)
	f.options(&c.Options)
	f.bool(&c.Retention, &c.Versions, &c.CappedDocuments)
}

func (c *SetOptions) traits() traits {
	return traits{
		kind: kindSetOptions, version: indexesVersion, level: Level4,
		request: &c.Request, name: c.Collection, revises: (*State).collectionPart,
	}
}

func (c *SetOptions) describe(*State) (action, collection, detail string) {
	return "alter collection", c.Collection, ""
}

func (c *SetView) fields(f *codec) {
	f.request(&c.Request)
	f.view(&c.View)
	f.bool(&c.Replace)
}

func (c *SetView) traits() traits {
	return traits{
		kind: kindSetView, version: indexesVersion, level: Level4,
		request: &c.Request, name: c.View.Name, grows: true, revises: (*State).viewPart,
	}
}

func (c *SetView) describe(*State) (action, collection, detail string) {
	if c.View.On == "" {
		return "drop view", c.View.Name, ""
	}
	return "define view", c.View.Name, "on " + c.View.On
}

func (c *Fold) fields(f *codec) {
	number(f, &c.Source)
	f.request(&c.Request)
	each(f, &c.Indexes, func(x *FoldedIndex) {
		f.text(&x.Collection)
		f.indexInfo(&x.IndexInfo)
	})
	each(f, &c.Views, f.view)
}

func (*Fold) traits() traits {
	return traits{kind: kindFold, version: indexesVersion, level: Level4, grows: true}
}

func (f *codec) view(v *api.View) {
	f.text(&v.Name, &v.On)
	f.bytes(&v.Pipeline, &v.Collation)
}

// indexInfo visits an index without its number and the state of its build.
func (f *codec) indexInfo(x *api.IndexInfo) {
	f.indexSpec(&x.Spec)
	number(f, &x.CreatedAt)
	f.text(&x.Failed)
	f.bytes(&x.Definition)
	f.bool(&x.Unbuilt)
}

// What Level4 adds to descriptors precedes the history in the record of a state that has any of it:
//
//	| 67 | for each collection: version, the definition of each index, unbuilt indexes | views |
const descriptorsSection = 67

func (f *codec) descriptors(s *State, all []*Collection) {
	hasVersion := func(c *Collection) bool { return c.Version != 0 }
	if !f.section(descriptorsSection, len(s.Views) > 0 || slices.ContainsFunc(all, hasVersion)) {
		return
	}
	for _, c := range all {
		number(f, &c.Version)
		for j := range c.Indexes {
			f.bytes(&c.Indexes[j].Definition)
		}
		each(f, &c.Unbuilt, f.indexInfo)
	}
	each(f, &s.Views, f.view)
}
