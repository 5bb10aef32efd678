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

// Index is an index of a collection. A unique or global index has entries by value, which are placed by the indexed
// value and not with their document. Gateways write those in the document's transaction.
//
// The life of an index:
//  1. CreateIndex lists every group in Building. For an index with entries by value, it also lists them in Unheard.
//  2. IndexHeard removes a group from Unheard. When that is empty, writes begin to add entries by value.
//  3. IndexBuilt removes a group from Building. When that is empty, queries use the index.
//  4. IndexFailed ends the build instead, as when two documents have the same unique value. The groups remove the
//     index. It stays in the catalog with the reason, until it is dropped or created again.
//  5. DropIndex removes it from the catalog, and then from the groups. If queries use its entries by value, it is
//     only marked as Dropped, and writes maintain it until every group has confirmed its removal with IndexHeard.
//
// At each change, a group receives the collection's whole list of indexes with its version (fsm.SetIndexes). So a
// group that has missed changes catches up, and an old list never replaces a newer one.
type Index struct {
	ID        IndexID
	Spec      api.IndexSpec
	CreatedAt uint64    // hlc timestamp, assigned by the proposer
	Building  []GroupID // the groups that have not built it, ascending
	// Unheard lists the groups that have not confirmed an index with entries by value, ascending. Until it is empty,
	// writes delete the entries of old values and add none, because a later write that does not know the index would
	// leave them behind. For a Dropped or Releasing index, it lists the groups that have not removed the entries yet.
	Unheard []GroupID
	// Epoch, for an index with entries by value, is the epoch that its creation or its last confirmation started. A
	// group rejects writes that were routed at an older epoch, because they do not maintain the index fully.
	Epoch Epoch
	// Dropped hides the index from clients, but writes still maintain it. Until all groups have removed it, a node
	// with a stale view finds documents by its entries.
	Dropped bool
	Failed  string // why the build has failed, for users; empty: it has not
	// Definition is MongoDB's definition as the index was created; nil: it has none.
	Definition []byte
	Own        bool // it was created at an exact standby; see ownindexes.go
	// GlobalAt is when it last became global, and is in the IDs of its entries; 0: never, or before level 5.
	GlobalAt              uint64
	Converting, Releasing bool // it is becoming global, or local; see globalindex.go

	Spread  []SpreadValue // the values with several buckets; see buckets.go
	Spreads uint8         // how many spreads have begun

	keys *index.Index // set if it has entries by value
}

// Keys returns the parsed form of an index with entries by value, with which writers compute the entries.
func (x *Index) Keys() *index.Index { return x.keys }

// HasValueEntries reports whether writes maintain entries by value for the index: it is unique, global or Releasing,
// and has not failed.
func (x *Index) HasValueEntries() bool { return (x.Spec.ByValue() || x.Releasing) && x.Failed == "" }

// Usable reports whether every group has built the index, and queries may use it.
func (x *Index) Usable() bool {
	return !x.Spec.Hidden && !x.Dropped && x.Failed == "" && (len(x.Building) == 0 || x.Converting || mutant.On(mutant.IndexUsedEarly))
}

// Info returns the index in the form of the client protocol.
func (x *Index) Info() api.IndexInfo {
	info := api.IndexInfo{ID: uint32(x.ID), Spec: x.Spec, CreatedAt: x.CreatedAt, Failed: x.Failed, Definition: x.Definition, GlobalAt: x.GlobalAt}
	for _, g := range x.Building {
		info.Building = append(info.Building, uint32(g))
	}
	return info
}

// Index returns the collection's index with that name.
func (c *Collection) Index(name string) (*Index, bool) {
	i := slices.IndexFunc(c.Indexes, func(x Index) bool { return x.Spec.Name == name && !x.Dropped && !x.IsOrder() })
	if i < 0 {
		return nil, false
	}
	return &c.Indexes[i], true
}

// CreateIndex adds an index to a collection, or does nothing if it has the same one. It is applied at most once per
// Request.
type CreateIndex struct {
	Request    api.RequestID
	Collection string
	Spec       api.IndexSpec
	Time       uint64
	Definition []byte
	Unbuilt    bool // only the Definition is kept, with the Name and Hidden of Spec
	Replace    bool // it replaces the search index of its name and kind; see also successor.go
}

// DropIndex drops an index. It is applied at most once per Request.
type DropIndex struct {
	Request    api.RequestID
	Collection string
	Name       string
}

// HideIndex hides an index from queries, or unhides it. It is applied at most once per Request.
type HideIndex struct {
	Request    api.RequestID
	Collection string
	Name       string
	Hidden     bool
}

// ExpireIndex sets the TTL of an index, in seconds. It also turns an ordinary index into a TTL index. It is applied
// at most once per Request.
type ExpireIndex struct {
	Request    api.RequestID
	Collection string
	Name       string
	After      uint64
}

// IndexFailed reports that an index cannot be built, and why: a duplicate value, or a document that cannot be
// indexed.
type IndexFailed struct {
	Collection CollectionID
	Index      IndexID
	Reason     string
}

// IndexHeard confirms that a group has applied the definition of an index with entries by value, or has removed a
// Dropped one. With Index 0 it confirms the collection's descriptor.
type IndexHeard struct {
	Collection CollectionID
	Index      IndexID
	Group      GroupID
	At         uint64 // with Index 0, from Level4 on: the IndexesAt that the group has
	Time       uint64 // with At, during a rename: a timestamp after the collection's reads and writes in the group
}

// IndexBuilt reports that a group has built an index. For an index with entries by value, it also means that each
// value of the group's documents has its entry.
type IndexBuilt struct {
	Collection CollectionID
	Index      IndexID
	Group      GroupID
}

// CheckIndex rejects an invalid index definition. It gives an unnamed index its default name.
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
	// The default name of a wildcard index begins with "$**".
	if strings.HasPrefix(spec.Name, "$") && !strings.HasPrefix(spec.Name, "$**") {
		return fmt.Errorf("the index's name %.40q begins with '$' (use another one)", spec.Name)
	}
	return nil
}

// collection returns the live collection with a name, or a rejection.
func (s *State) collection(name string) (*Collection, *Result) {
	if c := s.Collections.live.Get(name); c != nil {
		return c, nil
	}
	if s.ViewNamed(name) != nil {
		return nil, reject(api.CodeBadCollection, "%s", IsView(name))
	}
	return nil, reject(api.CodeCollectionNotFound, "collection %s does not exist", name)
}

// changeIndexes stores a collection with other indexes. notifyGroups is false for a change that affects only queries.
func (s *State) changeIndexes(c Collection, to []Index, notifyGroups bool) *Result {
	c.Indexes = to
	s.Catalog++
	if notifyGroups {
		c.IndexesAt = s.Catalog
	}
	return s.put(&c)
}

func (c *CreateIndex) apply(s *State) *Result {
	have, rejection := s.collection(c.Collection)
	if rejection != nil {
		return rejection
	}
	if c.Unbuilt {
		return s.createUnbuilt(have, c)
	}
	spec := c.Spec
	if err := CheckIndex(&spec); err != nil {
		return reject(api.CodeBadIndex, "%s: %v", c.Collection, err)
	}
	if s.Level.orFirst() < Level2 {
		return reject(api.CodeUnavailable, "%s: there can be indexes when every node runs this version of idb (retry)", c.Collection)
	}
	if s.Level >= Level5 && c.promotesSuccessor() {
		return s.promoteSuccessor(c)
	}
	kept := slices.DeleteFunc(slices.Clone(have.Indexes), func(x Index) bool { return x.Failed != "" && x.Spec.Name == spec.Name })
	x, ok := have.Index(spec.Name)
	if c.Replace && (!ok || !spec.IsSearch() || x.Spec.Kind != spec.Kind) {
		return reject(api.CodeIndexNotFound, "%s: there is no search index %s of the type %q to replace", c.Collection, spec.Name, spec.Kind)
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
		return reject(api.CodeIndexExists, sameIndexText, c.Collection, other)
	}
	if len(kept) >= api.MaxIndexes {
		return reject(api.CodeBadIndex, "%s: the collection has %d indexes, which is the limit (drop one first)", c.Collection, len(kept))
	}
	if s.NextIndex >= maxIndexID {
		return reject(api.CodeBadIndex, "%s: the cluster has made all indexes that it can number", c.Collection)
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
	return reject(api.CodeIndexExists, nameTakenText, c.Collection, name)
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
		return reject(api.CodeBadIndex, "%s: the collection has %d unbuilt indexes, which is the limit (drop one first)", c.Collection, len(have.Unbuilt))
	}
	return s.define(s.alter(have), api.IndexInfo{Spec: c.Spec, CreatedAt: c.Time, Definition: c.Definition, Unbuilt: true})
}

// replaces reports whether an index corrects the same one of an older version. Both may exist for
// a while, so that a unique constraint has no gap.
func replaces(spec, old *api.IndexSpec) bool {
	return spec.Version >= index.Version2 && index.Outdated(old) != ""
}

// IndexOf is the inverse of Index.Info.
func IndexOf(i *api.IndexInfo) Index {
	x := Index{ID: IndexID(i.ID), Spec: i.Spec, CreatedAt: i.CreatedAt, Failed: i.Failed, GlobalAt: i.GlobalAt}
	for _, g := range i.Building {
		x.Building = append(x.Building, GroupID(g))
	}
	x.parse()
	return x
}

// parse sets keys, if the index has entries by value.
func (x *Index) parse() {
	spec := x.Spec
	spec.Global = spec.Global || x.Releasing
	if spec.ByValue() {
		x.keys, _ = index.New(&spec) // validated when it was created
	}
}

// indexOf returns a collection and the position of its index with a name, or a rejection.
func (s *State) indexOf(collection, name string) (have *Collection, at int, rejection *Result) {
	if have, rejection = s.collection(collection); rejection != nil {
		return nil, 0, rejection
	}
	at = slices.IndexFunc(have.Indexes, func(x Index) bool { return x.Spec.Name == name && !x.Dropped && !x.IsOrder() })
	if at < 0 {
		return have, at, reject(api.CodeIndexNotFound, "%s: there is no index %s (idb index list %s names those that there are)", collection, name, collection)
	}
	return have, at, nil
}

func (c *DropIndex) apply(s *State) *Result {
	have, at, rejection := s.indexOf(c.Collection, c.Name)
	if have != nil && have.unbuilt(c.Name) >= 0 {
		changed := s.alter(have)
		changed.Unbuilt = changed.withoutUnbuilt(c.Name)
		return s.put(changed)
	}
	if rejection != nil {
		return rejection
	}
	if rejection := have.rejectIfIndexNeeded(at); rejection != nil {
		return rejection
	}
	all := slices.Clone(have.Indexes)
	x := &all[at]
	isRead := x.HasValueEntries() && len(x.Building) == 0 && (!x.Spec.Unique || s.Level >= Level5)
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
	have, at, rejection := s.indexOf(c.Collection, c.Name)
	if have != nil && have.unbuilt(c.Name) >= 0 {
		x := have.Unbuilt[have.unbuilt(c.Name)]
		x.Spec.Hidden = c.Hidden
		return s.define(s.alter(have), x)
	}
	if rejection != nil {
		return rejection
	}
	if have.Indexes[at].Spec.Hidden == c.Hidden {
		return &Result{Collection: have.Info()}
	}
	if rejection := have.rejectIfIndexNeeded(at); rejection != nil {
		return rejection
	}
	changed := s.alter(have)
	changed.Indexes = slices.Clone(have.Indexes)
	changed.Indexes[at].Spec.Hidden = c.Hidden
	return s.fence(changed)
}

func (c *ExpireIndex) apply(s *State) *Result {
	have, at, rejection := s.indexOf(c.Collection, c.Name)
	if rejection != nil {
		return rejection
	}
	all := slices.Clone(have.Indexes)
	spec := &all[at].Spec
	spec.Expires, spec.ExpireAfter = true, c.After
	if _, err := index.New(spec); err != nil {
		return reject(api.CodeBadIndex, "%s: %v", c.Collection, err)
	}
	changed := s.alter(have)
	changed.Indexes = all
	return s.fence(changed)
}

func (s *State) confirmIndex(c *IndexHeard) *Result {
	if c.Index == 0 {
		return s.confirmDescriptor(c)
	}
	have, all, at := s.numberedIndex(c.Collection, c.Index)
	if at < 0 || !slices.Contains(all[at].Unheard, c.Group) {
		return &Result{} // already confirmed, or dropped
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
		return &Result{} // already reported, or dropped
	}
	all[at].Building, all[at].Unheard, all[at].Failed = nil, nil, c.Reason
	return s.changeIndexes(have, all, true)
}

func (s *State) indexBuilt(c *IndexBuilt) *Result {
	have, all, at := s.numberedIndex(c.Collection, c.Index)
	if at < 0 || !slices.Contains(all[at].Building, c.Group) || all[at].Converting {
		return &Result{} // already reported, or dropped
	}
	all[at].Building = slices.DeleteFunc(slices.Clone(all[at].Building), func(g GroupID) bool { return g == c.Group })
	return s.changeIndexes(have, all, false)
}

// IndexSet is the state of a collection's indexes in one group.
type IndexSet struct {
	At    uint64    // the last change that the group has applied
	Built []IndexID // those that are complete
	// Failed lists those whose build has found a document that cannot be indexed.
	Failed   []IndexFailed
	Prepared bool // it has a Bound, and a prepared transaction writes to it
	Locked   bool // a prepared transaction depends on entries by value that the group has removed
}

// IndexStep is the next step for a collection in a group that this node leads. It either sends the indexes to the
// group, or reports the group's progress to the placement group.
type IndexStep struct {
	Group      GroupID
	Collection CollectionID
	Set        bool // propose the collection's indexes to the group
	At         uint64
	Epoch      Epoch // the last epoch that they or the descriptor started
	Indexes    []Index
	Audited    string        // fsm.SetIndexes.Audited
	Heard      []IndexID     // confirm these with IndexHeard; 0: the descriptor
	Built      []IndexID     // report these with IndexBuilt
	Failed     []IndexFailed // report these as failed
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
				step.Epoch = max(step.Epoch, x.Epoch) // also for a dropped one, which writes still maintain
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
			// The job that creates entries by value reports their build itself.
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

func (c *IndexHeard) apply(s *State) *Result { return s.confirmIndex(c) }

func (c *IndexFailed) fields(f *codec) {
	number(f, &c.Collection)
	number(f, &c.Index)
	f.text(&c.Reason)
}

func (*IndexFailed) traits() traits {
	return traits{kind: kindIndexFailed, version: indexesVersion, level: Level1}
}
