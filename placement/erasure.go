package placement

import (
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// NoteErasure prepares the catalog for an erasure that is about to remove versions. It is idempotent.
//
// A commit validates a scan by the versions that were written since, which an erasure removes. So a transaction that
// has read one of the collections before Time must fail. The change is fenced for reads and writes.
type NoteErasure struct {
	Time        uint64
	Collections []CollectionID
	// Indexes and Jobs have failed with an error that may quote the erased data, and lose its text.
	Indexes []IndexID
	Jobs    []ErasedJob
}

// ErasedJob replaces the texts of a job that has ended at EndedAt.
type ErasedJob struct {
	ID         string
	EndedAt    uint64
	Message    string
	Checkpoint []byte
}

// ErasedText stands for an error text that an erasure has removed.
const ErasedText = "the details were erased"

const kindNoteErasure = 142

func (*NoteErasure) traits() traits {
	return traits{kind: kindNoteErasure, version: accessVersion, level: Level5}
}

func (n *NoteErasure) apply(s *State) *Result {
	for have := range s.Collections.All() {
		quotes := func(x Index) bool { return x.Failed != "" && slices.Contains(n.Indexes, x.ID) }
		fences := slices.Contains(n.Collections, have.ID) && !have.Dropping() && have.ErasedAt < n.Time
		if !fences && !slices.ContainsFunc(have.Indexes, quotes) {
			continue
		}
		c := s.alter(have)
		c.Indexes = slices.Clone(c.Indexes)
		for i := range c.Indexes {
			if quotes(c.Indexes[i]) {
				c.Indexes[i].Failed = "a document violated the index; " + ErasedText
			}
		}
		if fences {
			c.ErasedAt = n.Time
		}
		if fences && c.Bound != Closed { // a rename ends with such a fence
			s.bind(c)
		} else {
			s.put(c)
		}
	}
	for _, erased := range n.Jobs {
		i := slices.IndexFunc(s.Jobs, func(j *Job) bool { return j.ID == erased.ID && !j.Active() && j.EndedAt == erased.EndedAt })
		if i < 0 {
			continue
		}
		job := *s.Jobs[i]
		job.Message, job.Checkpoint = erased.Message, erased.Checkpoint
		s.Jobs = slices.Clone(s.Jobs)
		s.Jobs[i] = &job
		s.Catalog++
	}
	return &Result{}
}

func (n *NoteErasure) fields(f *codec) {
	number(f, &n.Time)
	each(f, &n.Collections, func(id *CollectionID) { number(f, id) })
	each(f, &n.Indexes, func(id *IndexID) { number(f, id) })
	each(f, &n.Jobs, func(j *ErasedJob) {
		f.text(&j.ID, &j.Message)
		number(f, &j.EndedAt)
		f.bytes(&j.Checkpoint)
	})
}

// Erasures summarizes the erasure jobs, for those who keep documents in memory.
type Erasures struct {
	Active bool
	// Ended is the sum of their end times, so it changes when one ends.
	Ended uint64
}

// Erasures returns the summary of the erasure jobs.
func (s *State) Erasures() (summary Erasures) {
	for _, job := range s.Jobs {
		if job.Kind == api.JobErase {
			summary.Active = summary.Active || job.Active()
			summary.Ended += job.EndedAt
		}
	}
	return summary
}

// A section of a state:
//
//	| 143 | for each collection: ErasedAt |
const erasedSection = 143

func (f *codec) erasedAt(all []*Collection) {
	if !f.section(erasedSection, slices.ContainsFunc(all, func(c *Collection) bool { return c.ErasedAt != 0 })) {
		return
	}
	for _, c := range all {
		number(f, &c.ErasedAt)
	}
}
