package scan

import (
	"bytes"
	"container/heap"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// Position locates a document in the order of a find: its sort key, if there is a sort, and its ID.
type Position struct {
	Key []byte
	ID  string
}

// Compare orders positions.
func (p Position) Compare(o Position) int {
	if c := bytes.Compare(p.Key, o.Key); c != 0 {
		return c
	}
	return strings.Compare(p.ID, o.ID)
}

// Match is a document that satisfies the filter.
type Match struct {
	Position
	Doc api.Document
}

// Size is the memory that the match takes, approximately.
func (m *Match) Size() int { return len(m.Key) + len(m.ID) + len(m.Doc.Body) + len(m.Doc.Meta) + 64 }

// Accumulator is the state of a top-k, a count, a distinct or a grouping. A shard group fills one
// from its documents, and the gateway merges those into another.
type Accumulator struct {
	Count uint64 // documents that match
	Size  int    // memory, in bytes

	// Matches are the first documents in the query's order: at most First, and no more than are
	// needed to reach MaxBytes. They are in order of arrival until one is dropped, and a max-heap
	// from then on.
	Matches         []Match
	First, MaxBytes int
	Truncated       bool // other matches may follow the last
	Skipped         int  // matches before the first that were left out (Request.Skip)
	last            int
	isHeap          bool

	values     map[string]doc.Raw // distinct ones, by their keys
	ValueBytes int                // their size as a BSON array, approximately

	Groups  *query.Groups // nil: partial groups are collected in Partial, unmerged
	Partial []doc.Raw
	Sunk    uint64 // documents that went to Request.Sink instead
}

// Full reports whether a document after the last one would be dropped.
func (a *Accumulator) Full() bool {
	return len(a.Matches) > 0 && (len(a.Matches) >= a.First || a.Size >= a.MaxBytes)
}

// Last is the position of the last match in the query's order.
func (a *Accumulator) Last() Position { return a.Matches[a.last].Position }

func (a *Accumulator) admits(p Position) bool { return !a.Full() || p.Compare(a.Last()) < 0 }

// add inserts an admitted match, and drops those that it displaces.
func (a *Accumulator) add(m Match) {
	if a.Matches == nil {
		a.Matches = make([]Match, 0, min(a.First, fewDocuments))
	}
	if n := len(a.Matches); n == cap(a.Matches) { // append would add only a quarter to a long list
		a.Matches = slices.Grow(a.Matches, n)
	}
	a.Size, a.Matches = a.Size+m.Size(), append(a.Matches, m)
	if a.isHeap {
		heap.Fix((*maxHeap)(&a.Matches), len(a.Matches)-1)
	} else if m.Compare(a.Last()) > 0 {
		a.last = len(a.Matches) - 1
	}
	for len(a.Matches) > a.First || a.Size-a.Matches[a.last].Size() >= a.MaxBytes {
		a.dropLast()
	}
}

// addAll inserts the matches that are admitted. It may overwrite the list.
func (a *Accumulator) addAll(matches []Match) {
	if a.Matches == nil {
		a.Matches = matches[:0]
	}
	a.Matches = slices.Grow(a.Matches, max(0, min(len(matches), a.First-len(a.Matches))))
	for i := range matches {
		if m := &matches[i]; a.admits(m.Position) {
			a.add(*m)
		} else {
			a.Truncated = true
		}
	}
}

// fitResponse drops matches until a response can carry the rest. The accumulator is then full, because a later
// document must not replace a dropped one that precedes it.
func (a *Accumulator) fitResponse() {
	for a.Size > resultBytes && len(a.Matches) > 1 {
		a.dropLast()
		a.MaxBytes = a.Size
	}
}

func (a *Accumulator) dropLast() {
	if !a.isHeap {
		heap.Init((*maxHeap)(&a.Matches))
		a.isHeap, a.last = true, 0
	}
	a.Size, a.Truncated = a.Size-a.Matches[0].Size(), true
	heap.Pop((*maxHeap)(&a.Matches))
}

// addValue inserts a distinct value. Of equal values with different encodings, such as 1 and 1.0,
// it keeps the same one in whatever order they arrive.
func (a *Accumulator) addValue(key []byte, value doc.Raw) {
	old, ok := a.values[string(key)]
	if ok && bytes.Compare(old, value) <= 0 {
		return
	}
	if a.values == nil {
		a.values = make(map[string]doc.Raw)
	}
	a.values[string(key)] = bytes.Clone(value)
	if !ok {
		a.Size, a.ValueBytes = a.Size+len(key)+64, a.ValueBytes+len(value)+7
	}
	a.Size += len(value) - len(old)
}

// Merge adds what another accumulator holds, and may take its groups and matches away. Only merging groups can fail.
func (a *Accumulator) Merge(from *Accumulator) error {
	if a.Groups != nil && from.Groups != nil && a.Groups.Adopt(from.Groups) {
		a.Size = a.Groups.Weight()
	}
	for _, group := range from.partialGroups() {
		if a.Groups == nil {
			a.Partial, a.Size = append(a.Partial, group), a.Size+len(group)
			continue
		}
		if err := a.Groups.Merge(group); err != nil {
			return err
		}
		a.Size = a.Groups.Weight()
	}
	a.Count, a.Skipped = a.Count+from.Count, a.Skipped+from.Skipped
	a.Sunk += from.Sunk
	a.addAll(from.Matches)
	for key, value := range from.values {
		a.addValue([]byte(key), value)
	}
	return nil
}

func (a *Accumulator) partialGroups() []doc.Raw {
	if a.Groups == nil {
		return a.Partial
	}
	groups, all := make([]doc.Raw, a.Groups.Len()), []byte(nil)
	for i := range groups {
		from := len(all)
		all = a.Groups.Partial(all, i)
		groups[i] = all[from:len(all):len(all)]
	}
	return groups
}

// Sorted returns the matches in order. Nothing may be added afterwards.
func (a *Accumulator) Sorted() []Match {
	sortLarge(a.Matches, func(a, b *Match) int { return a.Compare(b.Position) })
	a.last = len(a.Matches) - 1
	return a.Matches
}

// sortLarge sorts large elements: it sorts their numbers, and then moves each element once.
func sortLarge[T any](all []T, compare func(a, b *T) int) {
	from := slices.Grow(make([]int32, 0, fewDocuments), len(all))
	for i := range all {
		from = append(from, int32(i))
	}
	slices.SortFunc(from, func(a, b int32) int { return compare(&all[a], &all[b]) })
	for start := range all {
		first, at := all[start], start
		for int(from[at]) != start {
			next := int(from[at])
			all[at], from[at] = all[next], int32(at)
			at = next
		}
		all[at], from[at] = first, int32(at)
	}
}

// AppendValues appends the distinct values in their order, each as a body.
func (a *Accumulator) AppendValues(out []api.Document) []api.Document {
	for _, key := range slices.Sorted(maps.Keys(a.values)) {
		out = append(out, api.Document{Body: a.values[key]})
	}
	return out
}

// maxHeap has the last match on top. Matches are appended in place, so Push is not used.
type maxHeap []Match

func (h maxHeap) Len() int           { return len(h) }
func (h maxHeap) Less(i, j int) bool { return h[i].Compare(h[j].Position) > 0 }
func (h maxHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *maxHeap) Push(m any)        { *h = append(*h, m.(Match)) }
func (h *maxHeap) Pop() any          { *h = slices.Delete(*h, len(*h)-1, len(*h)); return nil }
