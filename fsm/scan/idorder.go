package scan

import (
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

// sortedIDs divides the IDs into ranges, in the order of a sort by _id. Storage has all strings first, and
// a sort has them between the numbers and the objects. Within a range, both have the same order.
var sortedIDs = func() [3]idRange {
	typed, strings := doc.EmptyID[:1], emptyString.before
	return [3]idRange{{typed, strings}, {"", typed}, {strings, "\xff"}}
}()

// emptyString has the only string that is stored among the other types, at its place in the sort.
var emptyString = idRange{doc.EmptyID[:len(doc.EmptyID)-1], doc.EmptyID + "\x00"}

// boundKinds are those of the values that are only compared with values of their own range.
var boundKinds = []doc.Kind{doc.KindInt, doc.KindFloat, doc.KindDecimal, doc.KindString, doc.KindObjectID, doc.KindTime}

// narrowIDs removes from ranges most IDs that fail the filter's comparisons of _id.
func narrowIDs(ranges []idRange, a *query.Ask) []idRange {
	for i := 0; a.Kind == query.AskAll && i < len(a.Of); i++ {
		ranges = narrowIDs(ranges, &a.Of[i])
	}
	lower, upper := a.Kind == query.AskGreater || a.Kind == query.AskGreaterOrEqual, a.Kind == query.AskLess || a.Kind == query.AskLessOrEqual
	if !lower && !upper || a.Path != doc.FieldID || !slices.Contains(boundKinds, a.In[0].Kind()) {
		return ranges
	}
	id, err := doc.IDOf(a.In[0])
	if err != nil || id == "" {
		return ranges
	}
	r := sortedIDs[rangeOf(id)]
	switch n := len(id) - 1; {
	case upper:
		r.before = id + "\x00"
	case id[n] == 0:
		r.after = id[:n]
	default:
		r.after = id[:n] + string([]byte{id[n] - 1, 0xff})
	}
	admitted := []idRange{r}
	if upper && !doc.IsTypedID(id) {
		admitted = append(admitted, emptyString)
	}
	var both []idRange
	for _, have := range ranges {
		for _, r := range admitted {
			both = append(both, idRange{max(have.after, r.after), min(have.before, r.before)})
		}
	}
	return slices.DeleteFunc(both, func(r idRange) bool { return r.after >= r.before })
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
func (s *sortedScan) readByID(ctx context.Context) (err error) {
	q, out := s.q, s.out
	out.Truncated = q.Until.ID != ""
	ask, _ := q.Filter.Ask()
	more := true
	for _, r := range narrowIDs(idsBetween(q.Past.ID, q.Until.ID, s.Reverse), &ask) {
		start := r.after
		if s.Reverse {
			start = r.before
		}
		err = s.storage.Iterate(0, start, s.Reverse, func(d api.Document) bool {
			if !r.has(d.ID) {
				return false
			}
			if s.ran.Docs++; q.Optimistic && s.ran.Docs > s.maxExamined() {
				s.err = fsm.ErrGlance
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
			break
		}
	}
	return err
}
