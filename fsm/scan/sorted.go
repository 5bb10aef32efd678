package scan

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/plan"
)

// maxRun is how many entries with one sort key are put in order at a time.
const maxRun = 1024

// stepsBeforeSeek is how many unwanted entries a scan reads before it seeks past the others.
const stepsBeforeSeek = 8

// sortedScan finds the first documents of a sort in an index that has the sort's order, or for a
// sort by _id in the collection itself (idorder.go).
//
// An entry yields its document's position, and often whether the document matches. Entries with equal
// sort keys are not in ID order, so each such run is sorted first. A document is fetched only when its
// turn has come, and not at all if it is skipped or only its position is wanted.
type sortedScan struct {
	*execution
	filter *plan.Cover // evaluates the filter on an entry; nil: it cannot, or need not
	ties   bool        // plan.HasTies: a run is put in order by its documents
	skip   int         // matches that may still be dropped

	run       []candidate // with the sort key key
	key, next []byte

	// With Access.FirstOfEach. A value is the prefix of an entry up to the sort's first field.
	value   []byte // of the run
	matched bool   // a document of the run is in the result
	served  []byte // the last value that has a document in the result
	passed  int    // entries with that value since

	// Why the scan has stopped: it is too expensive, it has all that is wanted, or its time is up.
	slow, ended, paused bool
}

// scanSorted runs a sortedScan. If that takes too long, it finds nothing and marks the plan as abandoned.
func (x *execution) scanSorted(ctx context.Context) (err error) {
	q, out := x.q, x.out
	out.MaxBytes = x.responseBytes()
	s := sortedScan{execution: x, skip: q.Skip}
	if len(x.Scans) == 0 {
		err = s.readByID(ctx)
	} else {
		err = s.readIndex(ctx)
	}
	if s.slow {
		*out = Result{More: true, Examined: x.ran.Docs, Plan: PlanInfo{Abandoned: true}}
		return err
	}
	out.Plan.Truncated = s.ended || s.paused || out.Truncated || out.Count > uint64(len(out.Matches))
	out.More = len(out.Matches) < out.First && (out.Full() || s.paused) && out.Plan.Truncated
	out.Count, out.Examined = uint64(len(out.Matches)), x.ran.Docs
	return err
}

func (s *sortedScan) readIndex(ctx context.Context) error {
	s.ran.Entries = make([]uint64, 1)
	if !s.Decided {
		s.filter = s.CoverFilter(s.execution.filter)
	}
	more, past := true, s.q.Past.Key
	if s.ties = s.HasTies(s.q.Sort); s.ties && len(past) > 0 {
		past, s.skip = s.EntryPart(past), 0
	}
	if s.Scans[0].Merged > 0 {
		return s.mergeRanges(ctx, s.RangesFrom(past))
	}
	for keys := s.RangesFrom(past); len(keys) > 0; {
		err := s.storage.Entries(0, s.Scans[0].Index, keys[0], s.Reverse, func(e fsm.IndexEntry) bool {
			more = s.visit(ctx, &e)
			return more && s.passed < stepsBeforeSeek
		})
		if err != nil || !more {
			return err
		}
		if s.passed < stepsBeforeSeek {
			keys = keys[1:]
			continue
		}
		keys, s.passed = s.Beyond(keys, s.served), 0
	}
	s.flush(ctx)
	return nil
}

// visit adds an entry to the run, and reports whether the scan continues.
func (s *sortedScan) visit(ctx context.Context, e *fsm.IndexEntry) bool {
	q, out := s.q, s.out
	s.ran.Entries[0]++
	if s.next = s.AppendSortKey(s.next[:0], e.Key); !bytes.Equal(s.next, s.key) {
		if !s.flush(ctx) {
			return false
		}
		// All documents up to the last match have been examined, so the scan can stop here.
		s.key, s.next = s.next, s.key
		s.ended = out.Full() || q.Until.ID != "" && bytes.Compare(s.key, q.Until.Key) > 0
		s.paused = !s.ended && len(out.Matches) > 0 && s.timeIsUp()
		if s.ended || s.paused {
			return false
		}
		s.noteValue(e.Key)
	}
	if s.served != nil && bytes.HasPrefix(e.Key, s.served) {
		s.passed++
		return true
	}
	s.slow = s.tooMany()
	if s.slow || s.ran.Entries[0]%64 == 1 && !s.inTime(ctx) || !s.withinBudget() {
		return false
	}
	c := candidate{ReadKey: s.keyOf(e), matches: s.Decided}
	at := Position{s.key, c.ID}
	if at.Compare(q.Past) <= 0 && !(s.ties && bytes.HasPrefix(q.Past.Key, s.key) && q.Past.ID != "") || s.omits(c.ID) {
		return true
	}
	if q.Until.ID != "" && at.Compare(q.Until) >= 0 || !out.admits(at) {
		out.Truncated = true
		return true
	}
	if s.filter != nil {
		var known bool
		if c.matches, known = s.evaluate(ctx, e, c.ID); known && !c.matches {
			return true
		}
	}
	if s.Cover != nil && !s.needsNoBody(&c) {
		c.entry, c.stored = bytes.Clone(e.Key), bytes.Clone(e.Stored)
	}
	s.run = append(s.run, c)
	if !c.matches || len(s.run) == maxRun && !mutant.On(mutant.SkipSplitsTies) {
		s.skip = 0 // a document's position among the matches is unknown from here on
	}
	return len(s.run) < maxRun || s.flush(ctx)
}

// noteValue ends a run for Access.FirstOfEach, and begins the one of an entry.
func (s *sortedScan) noteValue(entry []byte) {
	if !s.q.Access.FirstOfEach {
		return
	}
	if s.matched || mutant.On(mutant.FirstUnmatched) && s.value != nil {
		s.served, s.matched, s.passed = append(s.served[:0], s.value...), false, 0
	}
	s.value = append(s.value[:0], s.SortPrefix(entry)...)
	if !bytes.Equal(s.value, s.served) {
		s.passed = 0
	}
}

// inTime reports whether the scan may continue. One that has found nothing in its time is abandoned.
func (s *sortedScan) inTime(ctx context.Context) bool {
	s.slow, s.err = !s.forced && len(s.out.Matches) == 0 && s.timeIsUp(), ctx.Err()
	return !s.slow && s.err == nil
}

// evaluate applies the filter to an entry. If that fails, the document will report the error.
func (s *sortedScan) evaluate(ctx context.Context, e *fsm.IndexEntry, id string) (matches, known bool) {
	body, ok := s.filter.Body(e.Key, e.Stored)
	if !ok {
		return false, false
	}
	matches, _, err := s.q.match(ctx, &api.Document{ID: id, Body: body})
	return matches && err == nil, err == nil
}

// flush skips the run, or passes it to the operators in ID order. It reports whether the scan continues.
func (s *sortedScan) flush(ctx context.Context) bool {
	run, out := s.run, s.out
	s.run = run[:0]
	if n := len(run); n <= s.skip {
		s.skip, out.First, out.Skipped = s.skip-n, out.First-n, out.Skipped+n
		return true
	}
	s.skip = 0
	slices.SortFunc(run, func(a, b candidate) int { return strings.Compare(a.ID, b.ID) })
	for i := range run {
		c := &run[i]
		if !out.admits(Position{s.key, c.ID}) {
			out.Truncated = true
			break
		}
		if s.needsNoBody(c) && !s.ties {
			out.add(Match{Position{bytes.Clone(s.key), c.ID}, api.Document{ID: c.ID}})
			continue
		}
		if !s.inTime(ctx) || !s.withinBudget() {
			return false
		}
		if s.q.Optimistic && s.q.NoBody && s.ran.Docs >= s.maxExamined()+uint64(MaxKeys) {
			s.err = fsm.ErrReadTooLarge // a long skip is small only on entries
			return false
		}
		var d api.Document
		before := out.Count
		if d, s.err = s.fetch(c); s.err != nil || !s.push(ctx, &d) {
			return false
		}
		out.fitResponse()
		if s.q.Access.FirstOfEach && out.Count > before {
			s.matched = true
			if !s.ties {
				break
			}
		}
	}
	return true
}
