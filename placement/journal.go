package placement

import (
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// maxJournal bounds the changes in the journal, so that the state stays small. Journal.From shows a reader that it
// has missed some.
const maxJournal = 1000

// Journal has the recent changes of the catalog, from Level2 on. Their timestamps come from the same clocks as those
// of documents, so backups and change streams can merge both in order.
type Journal struct {
	From    uint64 // all later changes are here; journalNotStarted: none is
	Changes []api.CatalogChange
	// Closed is the journal's closed timestamp: no change will be added at or below it. A reader of document changes
	// first closes the journal at its end time, so that both are complete up to that time.
	Closed uint64
}

// CloseJournal raises Journal.Closed. It does not increment State.Catalog, because it does not concern clients.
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

// Covers reports whether the journal has every change after t.
func (j *Journal) Covers(t uint64) bool {
	return t >= j.From || len(j.Changes) < maxJournal // nothing was evicted yet
}

// Latest returns the timestamp of the last change, or 0 if there is none.
func (j *Journal) Latest() uint64 {
	if n := len(j.Changes); n > 0 {
		return j.Changes[n-1].Time
	}
	return 0
}

// journalNotStarted marks a cluster that has changed its catalog at Level1. Its journal starts with the first change
// at a later level.
const journalNotStarted = math.MaxUint64

// appendJournal adds a change. Its timestamp is above all earlier ones and above Closed, even if the proposer's clock
// is behind.
func (s *State) appendJournal(at uint64, c api.CatalogChange) {
	if s.Level < Level2 {
		return
	}
	j := &s.Journal
	if j.From == journalNotStarted {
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

func (s *State) journalCollection(at uint64, what api.CatalogEvent, c *Collection) {
	s.journalChange(at, api.CatalogChange{What: what}, c)
}

func (s *State) journalChange(at uint64, change api.CatalogChange, c *Collection) {
	change.Collection = c.Info()
	change.Collection.Dropping, change.Collection.HashName = false, ""
	s.appendJournal(at, change)
}

// Since returns the changes after t.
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
