package placement

import (
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// The journal is what happened to the catalog, with the places of these changes among
// those of documents: their times come from the same clocks. Copies and feeds read it
// beside the changes of documents. It is noted from cluster level 2 on.

// maxJournal is how many changes are remembered, so that the state stays small. Who
// comes too late for one is told so by From.
const maxJournal = 1000

// Journal is a part of the State.
type Journal struct {
	From    uint64 // later changes are known; journalUnbegun: none is yet
	Changes []api.CatalogChange
	// Closed is a time at or below which no change will be noted any more. Whoever reads the changes
	// of documents up to a time closes the journal there first: then both are whole up to it.
	Closed uint64
}

// CloseJournal raises Journal.Closed. It does not count in Catalog: clients learn nothing from it.
type CloseJournal struct{ To uint64 }

func (c *CloseJournal) apply(s *State) *Result {
	if s.Level >= Level2 && !mutant.On(mutant.JournalOpen) {
		s.Journal.Closed = max(s.Journal.Closed, c.To)
	}
	return &Result{}
}

func (*CloseJournal) traits() traits {
	return traits{kind: kindCloseJournal, version: operationsVersion, level: Level1}
}

func (c *CloseJournal) fields(f *codec) { number(f, &c.To) }

// Reaches says whether every later change than a time is known.
func (j *Journal) Reaches(t uint64) bool {
	return t >= j.From || len(j.Changes) < maxJournal // it has forgotten nothing yet
}

// Latest is the time of the last change; 0: there is none.
func (j *Journal) Latest() uint64 {
	if n := len(j.Changes); n > 0 {
		return j.Changes[n-1].Time
	}
	return 0
}

// journalUnbegun is of a cluster that has changed its catalog at level 1. Its journal
// begins with the first change after that.
const journalUnbegun = math.MaxUint64

// note adds a change. Times grow, whatever the proposers' clocks say.
func (s *State) note(at uint64, c api.CatalogChange) {
	if s.Level < Level2 {
		return
	}
	j := &s.Journal
	if j.From == journalUnbegun {
		j.From = max(at, 1) - 1
	}
	last := j.From
	if n := len(j.Changes); n > 0 {
		last = j.Changes[n-1].Time
	}
	c.Time = max(at, last+1, j.Closed+1)
	j.Changes = append(j.Changes, c) // see State.fork
	if n := len(j.Changes) - maxJournal; n > 0 {
		j.From, j.Changes = j.Changes[n-1].Time, j.Changes[n:]
	}
}

func (s *State) noteCollection(at uint64, what api.CatalogEvent, c *Collection) {
	s.noteChange(at, api.CatalogChange{What: what}, c)
}

func (s *State) noteChange(at uint64, change api.CatalogChange, c *Collection) {
	change.Collection = c.Info()
	change.Collection.Dropping, change.Collection.HashName = false, ""
	s.note(at, change)
}

// Since are the changes after a time.
func (j *Journal) Since(t uint64) []api.CatalogChange {
	i := slices.IndexFunc(j.Changes, func(c api.CatalogChange) bool { return c.Time > t })
	if i < 0 {
		return nil
	}
	return slices.Clip(j.Changes[i:])
}

// The journal ends the record of a state that has one:
//
//	| version u8 = 2 | from, closed uvarint | n uvarint | that many: time, what uvarint | collection | settings |
//
// Version 1 is that of a journal that was never closed, and has no such field. If what has the flag
// changeRenames, From and More follow it.
const (
	changeRenames = 1 << 6

	openJournalVersion = 1
	journalVersion     = 2
)

func (f *codec) journal(j *Journal) {
	if !f.more(j.From != 0 || len(j.Changes) > 0 || j.Closed != 0) || f.isNext(movesSection) {
		return
	}
	version := byte(openJournalVersion)
	if j.Closed != 0 {
		version = journalVersion
	}
	f.byte(&version)
	f.known(version == openJournalVersion || version == journalVersion, "a journal of version", uint64(version))
	number(f, &j.From)
	if version == journalVersion {
		number(f, &j.Closed)
		f.require(j.Closed != 0, "a journal that is closed at no time")
	}
	each(f, &j.Changes, f.catalogChange)
	f.require(len(j.Changes) <= maxJournal, "a journal of too many changes")
}

func (f *codec) catalogChange(c *api.CatalogChange) {
	what := c.What
	if c.From != "" {
		what |= changeRenames
	}
	number(f, &c.Time)
	number(f, &what)
	set(f, &c.What, what&^changeRenames)
	if what&changeRenames != 0 {
		f.text(&c.From)
		f.bool(&c.More)
	}
	f.collection(&c.Collection)
	f.settings(&c.Settings)
}
