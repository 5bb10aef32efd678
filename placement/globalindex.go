package placement

import (
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
)

// An index becomes global or local in place. Its local entries stay, so queries can use it throughout.
//
//	local ─► Converting: all groups learn it, then each builds the entries by value ─► global
//	  ▲                          │ canceled or failed                                    │
//	  └── Releasing: writes keep the entries until all groups have removed them ◄────────┘

const (
	kindSetGlobal = 146
	kindConverted = 147
)

// SetGlobal makes an index global or local. It is applied at most once per Request.
type SetGlobal struct {
	Request    api.RequestID
	Collection string
	Name       string
	Global     bool
	Time       uint64
}

func (c *SetGlobal) apply(s *State) *Result {
	have, at, rejection := s.indexOf(c.Collection, c.Name)
	if have != nil && have.unbuilt(c.Name) >= 0 {
		return reject(api.CodeBadIndex, "%s: the index %s is only a stored definition, and has no entries", c.Collection, c.Name)
	}
	if rejection != nil {
		return rejection
	}
	x := have.Indexes[at]
	if x.Spec.Global == c.Global {
		return &Result{Collection: have.Info()}
	}
	x.Spec.Global = c.Global
	_, err := index.New(&x.Spec)
	switch {
	case err != nil:
		return reject(api.CodeBadIndex, "%s: %v", c.Collection, err)
	case x.Failed != "":
		return reject(api.CodeBadIndex, "%s: the build of the index %s has failed (create it again)", c.Collection, c.Name)
	case x.Releasing || len(x.Building) > 0 && !x.Converting:
		return reject(api.CodeUnavailable, "%s: the index %s is still being built or changed (retry when that is done)", c.Collection, c.Name)
	}
	if c.Global {
		x.Converting = true
		x.Spread, x.Spreads = nil, 0
		x.GlobalAt = max(c.Time, x.GlobalAt+1)
		x.Epoch = s.Epoch + 1
		x.Building, x.Unheard = s.groupIDs(), s.groupIDs()
		x.parse()
	} else {
		s.release(&x)
	}
	return s.replaceIndex(have, at, &x)
}

// Converted takes the place of IndexBuilt and IndexFailed for an index that is becoming global. It names the
// attempt, because a late report of an earlier one must not count.
type Converted struct {
	Collection CollectionID
	Index      IndexID
	Group      GroupID
	GlobalAt   uint64
	Failed     bool // a document has too many values
}

func (c *Converted) apply(s *State) *Result {
	have, all, at := s.numberedIndex(c.Collection, c.Index)
	if at < 0 || !all[at].Converting || all[at].GlobalAt != c.GlobalAt || !slices.Contains(all[at].Building, c.Group) {
		return &Result{}
	}
	x := &all[at]
	if c.Failed {
		s.release(x)
		return s.replaceIndex(&have, at, x)
	}
	x.Building = slices.DeleteFunc(slices.Clone(x.Building), func(g GroupID) bool { return g == c.Group })
	x.Converting = len(x.Building) > 0
	return s.changeIndexes(have, all, false)
}

// release makes an index local.
func (s *State) release(x *Index) {
	x.Spec.Global = false
	x.Converting, x.Releasing = false, !mutant.On(mutant.GlobalEndsEarly)
	x.Building, x.Unheard = nil, s.groupIDs()
}

// replaceIndex stores the index at a position of a collection's list, as a fenced change.
func (s *State) replaceIndex(have *Collection, at int, x *Index) *Result {
	changed := s.alter(have)
	changed.Indexes = slices.Clone(have.Indexes)
	changed.Indexes[at] = *x
	return s.fence(changed)
}

// Locates reports whether the entries by value are complete, so that a query can find its documents by them.
func (x *Index) Locates() bool { return x.Spec.ByValue() && x.Usable() && len(x.Building) == 0 }

// isChanging reports whether the entries by value are being added to a local index, or removed.
func (x *Index) isChanging() bool { return x.Converting || x.Releasing || x.Dropped }

func (c *SetGlobal) fields(f *codec) {
	f.request(&c.Request)
	f.text(&c.Collection, &c.Name)
	f.bool(&c.Global)
	number(f, &c.Time)
}

func (c *SetGlobal) traits() traits {
	return traits{
		kind: kindSetGlobal, version: indexesVersion, level: Level5,
		request: &c.Request, name: c.Collection, revises: (*State).collectionPart,
	}
}

func (c *SetGlobal) describe(*State) (action, collection, detail string) {
	return "change index", c.Collection, fmt.Sprint(c.Name, ", global: ", c.Global)
}

func (c *Converted) fields(f *codec) {
	number(f, &c.Collection)
	number(f, &c.Index)
	number(f, &c.Group)
	number(f, &c.GlobalAt)
	f.bool(&c.Failed)
}

func (*Converted) traits() traits {
	return traits{kind: kindConverted, version: indexesVersion, level: Level5}
}

// A section of a state:
//
//	| 146 | for each index of each collection: GlobalAt, Converting, Releasing |
const globalSection = 146

func (f *codec) globalIndexes(all []*Collection) {
	isPresent := func(c *Collection) bool {
		return slices.ContainsFunc(c.Indexes, func(x Index) bool { return x.GlobalAt != 0 || x.Releasing })
	}
	if !f.section(globalSection, slices.ContainsFunc(all, isPresent)) {
		return
	}
	for _, c := range all {
		for i := range c.Indexes {
			x := &c.Indexes[i]
			number(f, &x.GlobalAt)
			f.bool(&x.Converting)
			f.bool(&x.Releasing)
			if f.decoding && x.Releasing && f.in.Err() == nil {
				x.parse()
			}
		}
	}
}
