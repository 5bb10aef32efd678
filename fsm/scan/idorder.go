package scan

import (
	"bytes"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/query"
)

// idRange is the IDs between two strings, without both. Those need not be valid IDs.
type idRange struct{ after, before string }

func (r idRange) has(id string) bool { return r.after < id && id < r.before }

func (r idRange) empty() bool { return r.after >= r.before }

// start is where a scan of the range begins.
func (r idRange) start(reverse bool) string {
	if reverse {
		return r.before
	}
	return r.after
}

// split divides the range above one of its IDs, and returns the parts in scan order.
func (r idRange) split(id string, reverse bool) (first, rest idRange) {
	low, high := idRange{r.after, id + "\x00"}, idRange{id, r.before}
	if reverse {
		return high, low
	}
	return low, high
}

// sortedIDs divides the IDs into ranges, in the order of a sort by _id. Storage has all strings first, and
// a sort has them between the numbers and the objects. Within a range, both have the same order.
var sortedIDs = func() [3]idRange {
	typed, strings := doc.EmptyID[:1], emptyString.before
	return [3]idRange{{typed, strings}, {"", typed}, {strings, "\xff"}}
}()

// emptyString has the only string that is stored among the other types, at its position in the sort.
var emptyString = idRange{doc.EmptyID[:len(doc.EmptyID)-1], doc.EmptyID + "\x00"}

// boundKinds are those of the values that are only compared with values of their own range.
var boundKinds = []doc.Kind{doc.KindInt, doc.KindFloat, doc.KindDecimal, doc.KindString, doc.KindObjectID, doc.KindTime}

// lateKinds are the other kinds that sort after the strings. A comparison with one selects its range, but no part of it.
var lateKinds = []doc.Kind{doc.KindMap, doc.KindBytes, doc.KindBinary, doc.KindBool, doc.KindMongoTime}

// narrowIDs removes from ranges most IDs that fail the filter's comparisons of _id.
func narrowIDs(ranges []idRange, a *query.Predicate) []idRange {
	for i := 0; a.Kind == query.PredAnd && i < len(a.Of); i++ {
		ranges = narrowIDs(ranges, &a.Of[i])
	}
	lower, upper := a.Kind == query.PredGreater || a.Kind == query.PredGreaterOrEqual, a.Kind == query.PredLess || a.Kind == query.PredLessOrEqual
	if !lower && !upper || a.Path != doc.FieldID {
		return ranges
	}
	if slices.Contains(lateKinds, a.In[0].Kind()) {
		return intersect(ranges, sortedIDs[2:])
	}
	if !slices.Contains(boundKinds, a.In[0].Kind()) {
		return ranges
	}
	id, err := doc.IDOf(a.In[0])
	if err != nil || id == "" {
		return ranges
	}
	r := sortedIDs[rangeOf(id)]
	if upper {
		r.before = id + "\x00"
	} else {
		r.after = justBelow(id)
	}
	admitted := []idRange{r}
	if upper && !doc.IsTypedID(id) {
		admitted = append(admitted, emptyString)
	}
	return intersect(ranges, admitted)
}

// justBelow returns a string below an ID, with few or no IDs between them.
func justBelow(id string) string {
	n := len(id) - 1
	if id[n] == 0 {
		return id[:n]
	}
	return id[:n] + string([]byte{id[n] - 1, 0xff})
}

// seekID reads a document in whichever partition has it.
func (x *execution) seekID(id string) (found api.Document, err error) {
	err = x.storage.Iterate(0, justBelow(id), false, func(d api.Document) bool {
		if d.ID == id {
			x.ran.Docs++
			found = d
			found.Body = bytes.Clone(d.Body)
		}
		return d.ID < id
	})
	if err == nil && found.ID == "" {
		err = &fsm.Error{Code: api.CodeNotFound}
	}
	return found, err
}

// boundsIDs reports whether the filter compares _id with a bound, and whether one is an upper bound.
func (q *Request) boundsIDs() (bounded, above bool) {
	if !bytes.Contains(q.Filter.Raw(), []byte(doc.FieldID)) {
		return false, false
	}
	all := []idRange{{"", "\xff"}}
	pred, _ := q.Filter.Predicate()
	ranges := narrowIDs(all, &pred)
	if len(ranges) == 0 {
		return true, true
	}
	isOpen := slices.ContainsFunc(sortedIDs[:], func(r idRange) bool { return r.before == ranges[0].before })
	return ranges[0] != all[0] && !slices.Contains(sortedIDs[:], ranges[0]), !isOpen
}

// prefersIDOrder reports whether a collection scan reads fewer documents in ID order than partition by partition.
// The latter has no upper bound, and as its lower bound only the ID at which an earlier request has ended.
func (x *execution) prefersIDOrder() bool {
	q := x.q
	if q.Inside != "" {
		return false
	}
	bounded, above := q.boundsIDs()
	return above || bounded && q.After == "" || q.Optimistic && q.countsFirst()
}

func intersect(ranges, admitted []idRange) (both []idRange) {
	for _, have := range ranges {
		for _, r := range admitted {
			both = append(both, idRange{max(have.after, r.after), min(have.before, r.before)})
		}
	}
	return slices.DeleteFunc(both, idRange.empty)
}

func rangeOf(id string) int {
	return slices.IndexFunc(sortedIDs[:], func(r idRange) bool { return r.has(id) })
}

// idsBetween are the IDs that a sort by _id has between two others, in its order. An empty ID is no bound.
func idsBetween(first, last string, reverse bool) []idRange {
	if reverse {
		first, last = last, first
	}
	ranges, from, to := sortedIDs, rangeOf(first), rangeOf(last)
	if from >= 0 {
		ranges[from].after = first
	}
	if to >= 0 {
		ranges[to].before = last
	} else {
		to = len(ranges) - 1
	}
	between := ranges[min(max(from, 0), to+1) : to+1]
	if reverse {
		slices.Reverse(between)
	}
	return between
}

// readByID is the part of scanSorted that reads the collection itself, for a sort by _id.
func (s *sortedScan) readByID(ctx context.Context) error {
	q, out := s.q, s.out
	out.Truncated = q.Until.ID != ""
	pred, _ := q.Filter.Predicate()
	if s.outgrowsOptimistic() {
		return fsm.ErrReadTooLarge
	}
	more := true
	for _, r := range narrowIDs(idsBetween(q.Past.ID, q.Until.ID, s.Reverse), &pred) {
		r, stop, err := s.scanWindows(ctx, r, s.Reverse)
		if err != nil {
			return err
		}
		if stop {
			s.ended, s.paused = out.Full(), !out.Full()
			return nil
		}
		if r.empty() {
			continue
		}
		err = s.storage.Iterate(0, r.start(s.Reverse), s.Reverse, func(d api.Document) bool {
			if !r.has(d.ID) {
				return false
			}
			if s.ran.Docs++; q.Optimistic && s.ran.Docs > s.maxExamined() {
				s.err = fsm.ErrReadTooLarge
			}
			more = s.withinBudget() && (s.omits(d.ID) || s.push(ctx, &d))
			out.fitResponse()
			s.ended = out.Full()
			if more && !s.ended && s.ran.Docs%8 == 0 {
				s.paused = len(out.Matches) > 0 && s.timeIsUp()
				more = !s.paused && s.inTime(ctx)
			}
			more = more && !s.ended
			return more
		})
		if err != nil || !more {
			return err
		}
	}
	return nil
}
