package placement

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
)

// Index is an index of a collection.
//
//	CreateIndex: every group is in Building → IndexBuilt, IndexBuilt … → none is: queries use it
//	IndexHeard, of a unique one: the group knows it. When all do, writes begin to take values
//	IndexFailed, of a unique one: two documents have the same value. Groups remove it, and it
//	stays in the catalog with the reason until it is dropped or created again
//	DropIndex: it is gone from the catalog, and then from the groups
//	DropIndex, of one whose entries by value queries use: it is Dropped → IndexHeard: the group has removed it →
//	all have: it is gone from the catalog, and writes do not keep it any more
//
// A group gets the whole list of a collection's indexes whenever it changes (SetIndexes in
// package fsm), and with it the number of the change. So one that missed some learns them
// all, and an old list never comes back.
type Index struct {
	ID        IndexID
	Spec      api.IndexSpec
	CreatedAt uint64    // hlc timestamp, assigned by the proposer
	Building  []GroupID // that have not built it, ascending
	// Unheard, of an index with entries by value, are the groups that do not know it yet,
	// ascending. Until all do, writes give up the values that documents had, and take none: a
	// write that does not know the index may follow, and would leave them behind. Of a Dropped
	// or Releasing one they are the groups that have not removed the entries yet.
	Unheard []GroupID
	// Epoch, of an index with entries by value, is the one that it began, or that began when all
	// groups knew it: a group refuses writes that were routed by an older map, for they keep the
	// index less.
	Epoch Epoch
	// Dropped: the index is gone for clients, and writes go on to keep it. Until all groups
	// have removed it, a node that has not heard of its end finds documents by its entries.
	Dropped bool
	Failed  string // why there can be no such unique index, for people; empty: it has not failed
	// Definition is MongoDB's definition as the index was created; nil: it has none.
	Definition []byte
	Own        bool // it was created at an exact standby; see ownindexes.go
	// GlobalAt is when it last became global, and is in the IDs of its entries; 0: never, or before level 5.
	GlobalAt              uint64
	Converting, Releasing bool // it is becoming global, or local; see globalindex.go

	Spread  []SpreadValue // the values with several buckets; see buckets.go
	Spreads uint8         // how many spreads have begun

	keys *index.Index // of one with entries by value
}

// Keys is an index with entries by value, as writers use it.
func (x *Index) Keys() *index.Index { return x.keys }

// Holds says whether writes keep entries by value for the index: it is unique or global, and has not
// failed.
func (x *Index) Holds() bool { return (x.Spec.ByValue() || x.Releasing) && x.Failed == "" }

// Usable says that every group has built the index, and that queries may use it.
func (x *Index) Usable() bool {
	return !x.Spec.Hidden && !x.Dropped && x.Failed == "" && (len(x.Building) == 0 || x.Converting || mutant.On(mutant.IndexUsedEarly))
}

// Info is the index as clients see it.
func (x *Index) Info() api.IndexInfo {
	info := api.IndexInfo{ID: uint32(x.ID), Spec: x.Spec, CreatedAt: x.CreatedAt, Failed: x.Failed, Definition: x.Definition, GlobalAt: x.GlobalAt}
	for _, g := range x.Building {
		info.Building = append(info.Building, uint32(g))
	}
	return info
}

// Index is the collection's index of that name.
func (c *Collection) Index(name string) (*Index, bool) {
	i := slices.IndexFunc(c.Indexes, func(x Index) bool { return x.Spec.Name == name && !x.Dropped && !x.IsOrder() })
	if i < 0 {
		return nil, false
	}
	return &c.Indexes[i], true
}

// CreateIndex gives a collection an index, or does nothing if it has the same one. Under
// one Request it is done once.
type CreateIndex struct {
	Request    api.RequestID
	Collection string
	Spec       api.IndexSpec
	Time       uint64
	Definition []byte
	Unbuilt    bool // only the Definition is kept, with the Name and Hidden of Spec
	Replace    bool // it takes the place of the search index of its name and kind; see also successor.go
}

// DropIndex takes an index away. Under one Request it is done once.
type DropIndex struct {
	Request    api.RequestID
	Collection string
	Name       string
}

// HideIndex hides an index from queries, or shows it again. Under one Request it is done
// once.
type HideIndex struct {
	Request    api.RequestID
	Collection string
	Name       string
	Hidden     bool
}

// ExpireIndex changes after how many seconds documents expire by an index; one by which none
// did becomes one by which they do. Under one Request it is done once.
type ExpireIndex struct {
	Request    api.RequestID
	Collection string
	Name       string
	After      uint64
}

// IndexFailed says that an index cannot be built, and why: a duplicate value, or a document that does not fit.
type IndexFailed struct {
	Collection CollectionID
	Index      IndexID
	Reason     string
}

// IndexHeard says that a group knows an index with entries by value, or has removed a Dropped one. With
// Index 0 it confirms the collection's descriptor.
type IndexHeard struct {
	Collection CollectionID
	Index      IndexID
	Group      GroupID
	At         uint64 // with Index 0, from Level4 on: the IndexesAt that the group has
	Time       uint64 // with At, of a collection that is Renaming: a timestamp after its reads and writes in the group
}

// IndexBuilt says that a group has built an index. Of one with entries by value it also says that
// each value of the group's documents has its entry.
type IndexBuilt struct {
	Collection CollectionID
	Index      IndexID
	Group      GroupID
}

// CheckIndex refuses an index that cannot be. It gives one without a name its name.
func CheckIndex(spec *api.IndexSpec) error {
	if _, err := index.New(spec); err != nil {
		return err
	}
	if g := index.GeoOf(spec); g != nil && spec.Name == "" {
		spec.Name = g.Name(spec)
	}
	if spec.Name == "" {
		spec.Name = spec.DefaultName()
	}
	return CheckIndexName(spec)
}

// CheckIndexName is the part of CheckIndex that also applies to an unbuilt index.
func CheckIndexName(spec *api.IndexSpec) error {
	if len(spec.Name) > api.MaxIndexNameBytes || !utf8.ValidString(spec.Name) || strings.ContainsAny(spec.Name, "\x00\n") {
		return fmt.Errorf("the index's name %.40q is longer than %d bytes, or no line of UTF-8 (give it a name)", spec.Name, api.MaxIndexNameBytes)
	}
	if strings.HasPrefix(spec.Name, "$") && !strings.HasPrefix(spec.Name, "$**") { // as an index by all paths is called
		return fmt.Errorf("the index's name %.40q begins with '$' (use another one)", spec.Name)
	}
	return nil
}

// collection returns the live collection of a name, or why there is none.
func (s *State) collection(name string) (*Collection, *Result) {
	if c := s.Collections.live.Get(name); c != nil {
		return c, nil
	}
	if s.ViewNamed(name) != nil {
		return nil, refuse(api.CodeBadCollection, "%s", IsView(name))
	}
	return nil, refuse(api.CodeCollectionNotFound, "collection %s does not exist", name)
}

// changeIndexes stores a collection with other indexes. The groups are to learn of it, unless only
// queries care.
func (s *State) changeIndexes(c Collection, to []Index, tell bool) *Result {
	c.Indexes = to
	s.Catalog++
	if tell {
		c.IndexesAt = s.Catalog
	}
	return s.put(&c)
}

func (c *CreateIndex) apply(s *State) *Result {
	have, no := s.collection(c.Collection)
	if no != nil {
		return no
	}
	if c.Unbuilt {
		return s.createUnbuilt(have, c)
	}
	spec := c.Spec
	if err := CheckIndex(&spec); err != nil {
		return refuse(api.CodeBadIndex, "%s: %v", c.Collection, err)
	}
	if s.Level.orFirst() < Level2 {
		return refuse(api.CodeUnavailable, "%s: there can be indexes when every node runs this version of idb (retry)", c.Collection)
	}
	if s.Level >= Level5 && c.promotesSuccessor() {
		return s.promoteSuccessor(c)
	}
	kept := slices.DeleteFunc(slices.Clone(have.Indexes), func(x Index) bool { return x.Failed != "" && x.Spec.Name == spec.Name })
	x, ok := have.Index(spec.Name)
	if c.Replace && (!ok || !spec.IsSearch() || x.Spec.Kind != spec.Kind) {
		return refuse(api.CodeIndexNotFound, "%s: there is no search index %s of the type %q to replace", c.Collection, spec.Name, spec.Kind)
	}
	if c.Replace && !x.Spec.Equal(&spec) {
		kept = slices.DeleteFunc(kept, func(other Index) bool { return other.ID == x.ID })
	} else if ok && x.Failed == "" {
		if s.Level >= Level5 && x.Spec.Global { // an application that creates its indexes at each start keeps working
			spec.Global = true
		}
		switch {
		case !x.Spec.Equal(&spec):
			return c.nameTaken(spec.Name)
		case x.Definition == nil && c.Definition != nil:
			return s.define(s.alter(have), api.IndexInfo{Spec: spec, Definition: c.Definition})
		}
		return &Result{Collection: have.Info()}
	}
	if at := have.unbuilt(spec.Name); at >= 0 && have.Unbuilt[at].Failed == "" && c.Definition == nil {
		return c.nameTaken(spec.Name)
	}
	if other := equalIndex(kept, &spec, s.Level); other != "" {
		return refuse(api.CodeIndexExists, sameIndexText, c.Collection, other)
	}
	if len(kept) >= api.MaxIndexes {
		return refuse(api.CodeBadIndex, "%s: the collection has %d indexes, which is the limit (drop one first)", c.Collection, len(kept))
	}
	if s.NextIndex >= maxIndexID {
		return refuse(api.CodeBadIndex, "%s: the cluster has made all indexes that it can number", c.Collection)
	}
	s.NextIndex++
	x = &Index{ID: s.NextIndex, Spec: spec, CreatedAt: c.Time, Building: s.groupIDs(), Definition: c.Definition}
	if spec.Global && s.Level >= Level5 {
		x.GlobalAt = max(c.Time, 1)
	}
	if spec.ByValue() {
		s.Epoch++
		x.Epoch, x.Unheard = s.Epoch, slices.Clone(x.Building)
		x.parse()
	}
	changed := s.alter(have)
	changed.Indexes, changed.Unbuilt, changed.IndexesAt = append(kept, *x), have.withoutUnbuilt(spec.Name), s.Catalog
	return s.put(changed)
}

const (
	nameTakenText = "%s: there is another index %s (give this one another name, or drop that one first)"
	sameIndexText = "%s: index %s is the same under another name"
)

func (c *CreateIndex) nameTaken(name string) *Result {
	return refuse(api.CodeIndexExists, nameTakenText, c.Collection, name)
}

// equalIndex returns the name of an index that differs from spec only by its name, or "".
func equalIndex(all []Index, spec *api.IndexSpec, level Level) string {
	for j := range all {
		if level >= Level4 && all[j].Spec.IsAutomatic() {
			continue // it must not fail a user's request; the advisor drops it as redundant
		}
		if same := all[j].Spec; same.Name != spec.Name && !all[j].Dropped && !spec.IsSearch() { // queries name a search index
			if same.Name = spec.Name; same.Equal(spec) && !replaces(spec, &same) {
				return all[j].Spec.Name
			}
		}
	}
	return ""
}

// IndexConflict returns why CreateIndex would reject an index because of some working ones, or nil.
func IndexConflict(collection string, all []Index, spec *api.IndexSpec, level Level) *api.Error {
	i := slices.IndexFunc(all, func(x Index) bool { return x.Spec.Name == spec.Name })
	if i >= 0 && !all[i].Spec.Equal(spec) {
		return api.Refuse(api.CodeIndexExists, nameTakenText, collection, spec.Name)
	}
	if other := equalIndex(all, spec, level); i < 0 && other != "" {
		return api.Refuse(api.CodeIndexExists, sameIndexText, collection, other)
	}
	return nil
}

func (s *State) createUnbuilt(have *Collection, c *CreateIndex) *Result {
	for _, x := range have.IndexInfos() {
		switch {
		case x.Spec.Name != c.Spec.Name || x.Failed != "":
		case bytes.Equal(x.Definition, c.Definition):
			return &Result{Collection: have.Info()}
		default:
			return c.nameTaken(x.Spec.Name)
		}
	}
	if len(have.Unbuilt) >= api.MaxIndexes {
		return refuse(api.CodeBadIndex, "%s: the collection has %d unbuilt indexes, which is the limit (drop one first)", c.Collection, len(have.Unbuilt))
	}
	return s.define(s.alter(have), api.IndexInfo{Spec: c.Spec, CreatedAt: c.Time, Definition: c.Definition, Unbuilt: true})
}

// replaces reports whether an index corrects the same one of an older version. Both may exist for
// a while, so that a unique constraint has no gap.
func replaces(spec, old *api.IndexSpec) bool {
	return spec.Version >= index.Version2 && index.Outdated(old) != ""
}

// IndexOf is an index as a client was told of it.
func IndexOf(i *api.IndexInfo) Index {
	x := Index{ID: IndexID(i.ID), Spec: i.Spec, CreatedAt: i.CreatedAt, Failed: i.Failed, GlobalAt: i.GlobalAt}
	for _, g := range i.Building {
		x.Building = append(x.Building, GroupID(g))
	}
	x.parse()
	return x
}

// parse makes an index with entries by value what writers use.
func (x *Index) parse() {
	spec := x.Spec
	spec.Global = spec.Global || x.Releasing
	if spec.ByValue() {
		x.keys, _ = index.New(&spec) // it was checked
	}
}

// indexOf is where a collection has an index.
func (s *State) indexOf(collection, name string) (have *Collection, at int, no *Result) {
	if have, no = s.collection(collection); no != nil {
		return nil, 0, no
	}
	at = slices.IndexFunc(have.Indexes, func(x Index) bool { return x.Spec.Name == name && !x.Dropped && !x.IsOrder() })
	if at < 0 {
		return have, at, refuse(api.CodeIndexNotFound, "%s: there is no index %s (idb index list %s names those that there are)", collection, name, collection)
	}
	return have, at, nil
}

func (c *DropIndex) apply(s *State) *Result {
	have, at, no := s.indexOf(c.Collection, c.Name)
	if have != nil && have.unbuilt(c.Name) >= 0 {
		changed := s.alter(have)
		changed.Unbuilt = changed.withoutUnbuilt(c.Name)
		return s.put(changed)
	}
	if no != nil {
		return no
	}
	if no := have.rejectIfIndexNeeded(at); no != nil {
		return no
	}
	all := slices.Clone(have.Indexes)
	x := &all[at]
	isRead := x.Holds() && len(x.Building) == 0 && (!x.Spec.Unique || s.Level >= Level5)
	if isRead && !mutant.On(mutant.GlobalEndsEarly) {
		x.Dropped, x.Unheard = true, s.groupIDs()
	} else {
		all = slices.Delete(all, at, at+1)
	}
	changed := s.alter(have)
	changed.Indexes, changed.IndexesAt = all, s.Catalog
	return s.fence(changed)
}

func (c *HideIndex) apply(s *State) *Result {
	have, at, no := s.indexOf(c.Collection, c.Name)
	if have != nil && have.unbuilt(c.Name) >= 0 {
		x := have.Unbuilt[have.unbuilt(c.Name)]
		x.Spec.Hidden = c.Hidden
		return s.define(s.alter(have), x)
	}
	if no != nil {
		return no
	}
	if have.Indexes[at].Spec.Hidden == c.Hidden {
		return &Result{Collection: have.Info()}
	}
	if no := have.rejectIfIndexNeeded(at); no != nil {
		return no
	}
	changed := s.alter(have)
	changed.Indexes = slices.Clone(have.Indexes)
	changed.Indexes[at].Spec.Hidden = c.Hidden
	return s.fence(changed)
}

func (c *ExpireIndex) apply(s *State) *Result {
	have, at, no := s.indexOf(c.Collection, c.Name)
	if no != nil {
		return no
	}
	all := slices.Clone(have.Indexes)
	spec := &all[at].Spec
	spec.Expires, spec.ExpireAfter = true, c.After
	if _, err := index.New(spec); err != nil {
		return refuse(api.CodeBadIndex, "%s: %v", c.Collection, err)
	}
	changed := s.alter(have)
	changed.Indexes = all
	return s.fence(changed)
}

func (s *State) indexHeard(c *IndexHeard) *Result {
	if c.Index == 0 {
		return s.descriptorHeard(c)
	}
	have, all, at := s.numberedIndex(c.Collection, c.Index)
	if at < 0 || !slices.Contains(all[at].Unheard, c.Group) {
		return &Result{} // told before, or it was dropped
	}
	x := &all[at]
	if s.Level >= Level5 && x.isChanging() && c.At < have.IndexesAt {
		return &Result{} // it may confirm an earlier step
	}
	x.Unheard = slices.DeleteFunc(slices.Clone(x.Unheard), func(g GroupID) bool { return g == c.Group })
	if len(x.Unheard) > 0 {
		return s.changeIndexes(have, all, false)
	}
	if x.Dropped {
		return s.changeIndexes(have, slices.Delete(all, at, at+1), false)
	}
	if !x.Spec.ByValue() {
		x.Releasing, x.keys = false, nil
		return s.changeIndexes(have, all, false)
	}
	s.Epoch++
	x.Epoch = s.Epoch
	return s.changeIndexes(have, all, true)
}

// numberedIndex returns a collection, a copy of its indexes, and the position of one of them or -1.
func (s *State) numberedIndex(collection CollectionID, id IndexID) (c Collection, all []Index, at int) {
	c, _ = s.CollectionByID(collection)
	return c, slices.Clone(c.Indexes), slices.IndexFunc(c.Indexes, func(x Index) bool { return x.ID == id })
}

func (c *IndexFailed) apply(s *State) *Result {
	have, all, at := s.numberedIndex(c.Collection, c.Index)
	if at < 0 || len(all[at].Building) == 0 || all[at].Failed != "" || all[at].Converting {
		return &Result{} // told before, or it was dropped
	}
	all[at].Building, all[at].Unheard, all[at].Failed = nil, nil, c.Reason
	return s.changeIndexes(have, all, true)
}

func (s *State) indexBuilt(c *IndexBuilt) *Result {
	have, all, at := s.numberedIndex(c.Collection, c.Index)
	if at < 0 || !slices.Contains(all[at].Building, c.Group) || all[at].Converting {
		return &Result{} // told before, or it was dropped
	}
	all[at].Building = slices.DeleteFunc(slices.Clone(all[at].Building), func(g GroupID) bool { return g == c.Group })
	return s.changeIndexes(have, all, false)
}

// IndexSet is a collection's indexes as one group has them.
type IndexSet struct {
	At    uint64    // the change that it has heard of last
	Built []IndexID // those that are complete
	// Failed are those whose build has found documents that do not fit.
	Failed   []IndexFailed
	Prepared bool // it has a Bound, and a prepared transaction writes to it
	Locked   bool // a prepared transaction depends on entries by value that the group has removed
}

// IndexStep is what a group led here, or the catalog, is to learn of indexes.
type IndexStep struct {
	Group      GroupID
	Collection CollectionID
	Set        bool // tell the group the collection's indexes
	At         uint64
	Epoch      Epoch // the last of those that they began
	Indexes    []Index
	Audited    string        // fsm.SetIndexes.Audited
	Heard      []IndexID     // tell the catalog that the group has heard of these; 0: of the descriptor
	Built      []IndexID     // tell the catalog that the group has built these
	Failed     []IndexFailed // tell the catalog that these cannot be built
	Bound      Epoch         // fsm.SetIndexes.Bound; without Set: IndexHeard needs a Time
}

// maxIndexSteps bounds the steps of one group that run at once. A new group lacks the indexes of all collections.
const maxIndexSteps = 512

// indexSteps compares a group's indexes with the catalog's, from the change r.Checked on. checked is the
// first change that the group lacks.
func (v *View) indexSteps(g GroupID, r *Replica) (steps []IndexStep, checked uint64) {
	if r.Level < Level2 || r.Owned == 0 {
		return nil, 0
	}
	checked = v.Catalog + 1
	for c := range v.Collections.list(listChanged, r.Checked) {
		if c.IndexesAt == 0 || len(c.Pending) > 0 {
			continue
		}
		if len(steps) == maxIndexSteps {
			return steps, min(checked, v.Collections.firstChangeFrom(c))
		}
		have := r.Indexes(c.ID)
		if have.At < c.IndexesAt {
			checked = min(checked, c.IndexesAt)
			step := IndexStep{Group: g, Collection: c.ID, Set: true, At: c.IndexesAt, Audited: c.auditName(), Epoch: c.Epoch, Bound: c.Bound}
			for j := range c.Indexes {
				x := &c.Indexes[j]
				if x.Failed != "" {
					continue
				}
				step.Epoch = max(step.Epoch, x.Epoch) // of a dropped one too: writes still keep it
				if !x.Dropped {
					step.Indexes = append(step.Indexes, *x)
				}
			}
			steps = append(steps, step)
			continue
		}
		step := IndexStep{Group: g, Collection: c.ID, Failed: have.Failed}
		if v.Level >= Level4 {
			step.At = have.At
		}
		if slices.Contains(c.Unheard, g) && (c.Renaming == nil || !have.Prepared) {
			if step.Heard = append(step.Heard, 0); c.Renaming != nil {
				step.Bound = c.Bound
			}
		}
		for j := range c.Indexes {
			if x := &c.Indexes[j]; slices.Contains(x.Unheard, g) && !(have.Locked && x.isChanging()) {
				step.Heard = append(step.Heard, x.ID)
			}
			// Whoever gives values their entries tells it (package router).
			if x := &c.Indexes[j]; !x.Spec.ByValue() && slices.Contains(x.Building, g) && slices.Contains(have.Built, x.ID) {
				step.Built = append(step.Built, x.ID)
			}
		}
		if len(step.Built)+len(step.Heard)+len(step.Failed) > 0 {
			steps = append(steps, step)
		}
	}
	return steps, checked
}

func (f *codec) indexSpec(s *api.IndexSpec) { custom(f, s, index.AppendSpec, index.ReadSpec) }

// indexes follow the members in a state that has had an index.
func (f *codec) indexes(s *State, all []*Collection) {
	number(f, &s.NextIndex)
	for _, c := range all {
		number(f, &c.IndexesAt)
		each(f, &c.Indexes, f.index)
	}
}

func (f *codec) index(x *Index) {
	number(f, &x.ID)
	number(f, &x.CreatedAt)
	f.indexSpec(&x.Spec)
	f.groupIDs(&x.Building)
	number(f, &x.Epoch)
	f.groupIDs(&x.Unheard)
	f.text(&x.Failed)
	f.bool(&x.Dropped)
	if f.decoding && f.in.Err() == nil {
		x.parse()
	}
}

func (c *CreateIndex) fields(f *codec) {
	f.request(&c.Request)
	f.text(&c.Collection)
	f.indexSpec(&c.Spec)
	number(f, &c.Time)
	if f.more(c.Definition != nil || c.Unbuilt || c.Replace) {
		f.bytes(&c.Definition)
		f.bool(&c.Unbuilt)
	}
	if f.more(c.Replace) {
		f.bool(&c.Replace)
	}
}

func (c *CreateIndex) traits() traits {
	level := levelIf(c.Spec.Version >= index.Version2 || c.Definition != nil || c.Replace, Level4)
	if (c.Spec.IsSearch() || index.HasTimes(&c.Spec)) && c.Spec.Version >= index.Version3 || collation.IsTailored(c.Spec.Collation) {
		level = Level5
	}
	return traits{
		kind: kindCreateIndex, version: indexesVersion, level: level,
		request: &c.Request, name: c.Collection, grows: true, revises: (*State).collectionPart,
	}
}

func (c *CreateIndex) describe(*State) (action, collection, detail string) {
	return "create index", c.Collection, c.Spec.Name
}

func (c *DropIndex) fields(f *codec) {
	f.request(&c.Request)
	f.text(&c.Collection, &c.Name)
}

func (c *DropIndex) traits() traits {
	return traits{
		kind: kindDropIndex, version: indexesVersion, level: Level1,
		request: &c.Request, name: c.Collection, revises: (*State).collectionPart,
	}
}

func (c *DropIndex) describe(*State) (action, collection, detail string) {
	return "drop index", c.Collection, c.Name
}

func (c *HideIndex) fields(f *codec) {
	f.request(&c.Request)
	f.text(&c.Collection, &c.Name)
	f.bool(&c.Hidden)
}

func (c *HideIndex) traits() traits {
	return traits{
		kind: kindHideIndex, version: indexesVersion, level: Level1,
		request: &c.Request, name: c.Collection, revises: (*State).collectionPart,
	}
}

func (c *HideIndex) describe(*State) (action, collection, detail string) {
	return "hide index", c.Collection, fmt.Sprint(c.Name, ", hidden: ", c.Hidden)
}

func (c *IndexBuilt) fields(f *codec) {
	number(f, &c.Collection)
	number(f, &c.Index)
	number(f, &c.Group)
}

func (*IndexBuilt) traits() traits {
	return traits{kind: kindIndexBuilt, version: indexesVersion, level: Level1}
}

func (c *IndexBuilt) apply(s *State) *Result { return s.indexBuilt(c) }

func (c *ExpireIndex) fields(f *codec) {
	f.request(&c.Request)
	f.text(&c.Collection, &c.Name)
	number(f, &c.After)
}

func (c *ExpireIndex) traits() traits {
	return traits{
		kind: kindExpireIndex, version: indexesVersion, level: Level1,
		request: &c.Request, name: c.Collection, revises: (*State).collectionPart,
	}
}

func (c *ExpireIndex) describe(*State) (action, collection, detail string) {
	return "expire by index", c.Collection, fmt.Sprint(c.Name, ", after ", c.After, "s")
}

func (c *IndexHeard) fields(f *codec) {
	number(f, &c.Collection)
	number(f, &c.Index)
	number(f, &c.Group)
	if f.more(c.At != 0 || c.Time != 0) {
		number(f, &c.At)
	}
	if f.more(c.Time != 0) {
		number(f, &c.Time)
	}
}

func (*IndexHeard) traits() traits {
	return traits{kind: kindIndexHeard, version: indexesVersion, level: Level1}
}

func (c *IndexHeard) apply(s *State) *Result { return s.indexHeard(c) }

func (c *IndexFailed) fields(f *codec) {
	number(f, &c.Collection)
	number(f, &c.Index)
	f.text(&c.Reason)
}

func (*IndexFailed) traits() traits {
	return traits{kind: kindIndexFailed, version: indexesVersion, level: Level1}
}
