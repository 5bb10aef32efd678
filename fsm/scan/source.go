package scan

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/placement"
)

// Sources differ in the order of their documents, and so in where the next request resumes:
//
//	scanByID        ID order, or windows   after Result.After, with any plan
//	scanPartitions  one partition at a time  at Result.Passed; inside a partition, with a collection scan only
//	scanEntries     index order            nowhere: it finishes, or starts over in ID order
//	scanSorted      sort order             after the last match

const (
	// maxIntersected bounds the IDs that an index intersection holds in memory.
	maxIntersected = 200_000
	// maxGrouped bounds the documents that a request groups. The more they are, the fewer partial groups the gateway merges.
	maxGrouped = 1_000_000
	// manyGroups is above how many groups their partial results take a notable part of a time slice.
	manyGroups = 10_000
	// manyLookups is after how many documents an index scan is a large read.
	manyLookups = 128
	// fewDocuments is the initial capacity for candidates and matches.
	fewDocuments = 12
)

// scanByID examines the requested keys, the candidates of an index scan, or all documents.
func (x *execution) scanByID(ctx context.Context) error {
	var candidates []candidate
	for _, k := range x.q.Keys {
		candidates = append(candidates, candidate{ReadKey: k})
	}
	truncated := false
	if len(x.Scans) > 0 {
		var err error
		if candidates, truncated, err = x.candidates(ctx); err != nil || x.err != nil {
			return err
		}
	}
	if len(x.Scans) == 0 && x.q.Keys == nil {
		return x.scanCollection(ctx)
	}
	if truncated && x.needsAllCandidates() {
		return fsm.ErrReadTooLarge
	}
	if x.fetchesMany(candidates) && !x.useScanCache() {
		return nil
	}
	// The filter operator also applies the rules, and finds the element of a positional projection.
	skipsFilter := x.q.Rules == nil && (x.q.Fields == nil || !x.q.Fields.Positional())
	if x.Decided && !x.q.aggregates() {
		x.out.Matches = slices.Grow(x.out.Matches, min(len(candidates), x.out.First))
	}
	for i := range candidates {
		d, err := api.Document{ID: candidates[i].ID}, error(nil)
		x.row.matches = skipsFilter && candidates[i].matches
		if x.needsNoBody(&candidates[i]) {
			x.row.matches = true
			x.ran.Covered++
		} else if d, err = x.fetch(&candidates[i]); IsAbsent(err) {
			continue
		} else if err != nil {
			return err
		}
		if !x.withinBudget() || !x.pushByID(ctx, d) {
			break
		}
	}
	if truncated && !x.out.More {
		x.out.More, x.out.After = true, candidates[len(candidates)-1].ID
	}
	x.out.Examined -= min(x.out.Examined, x.ran.Covered)
	return nil
}

// fetchesMany reports whether an index scan is known to be a large read before its first lookup.
func (x *execution) fetchesMany(candidates []candidate) bool {
	if len(candidates) <= manyLookups || x.q.Keys != nil || x.Cover != nil || x.needsNoBody(&candidates[0]) {
		return false
	}
	return x.q.Sort != nil || x.q.First == 0 || x.q.First > manyLookups
}

// needsAllCandidates reports whether the request is optimistic, and is not expected to end before its last candidate.
func (x *execution) needsAllCandidates() bool {
	q := x.q
	unlimited := q.At == 0 && q.First >= MaxKeys
	return q.Optimistic && (q.Sort != nil || q.aggregates() && !q.countsFirst() || unlimited)
}

// scanCollection examines the documents after Request.After, in ID order.
func (x *execution) scanCollection(ctx context.Context) error {
	if x.outgrowsOptimistic() {
		return fsm.ErrReadTooLarge
	}
	if !x.useScanCache() { // after an index scan that was abandoned
		return nil
	}
	pred, _ := x.q.Filter.Predicate()
	more := true
	for _, ids := range narrowIDs([]idRange{{x.q.After, "\xff"}}, &pred) {
		if x.q.Sort == nil {
			var err error
			if ids, x.out.More, err = x.scanWindows(ctx, ids, false); err != nil || x.out.More {
				return err
			}
		}
		if ids.empty() {
			continue
		}
		err := x.storage.Iterate(0, ids.after, false, func(d api.Document) bool {
			if !ids.has(d.ID) {
				return false
			}
			x.ran.Docs++
			more = x.withinBudget() && x.pushByID(ctx, d)
			return more
		})
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// outgrowsOptimistic reports whether an optimistic scan in ID order is certain to examine too many documents.
func (x *execution) outgrowsOptimistic() bool {
	q := x.q
	whole := q.After == "" && q.Past.ID == "" && q.In.Prefix == "" && !bytes.Contains(q.Filter.Raw(), []byte(doc.FieldID))
	if !q.Optimistic || q.At != 0 || !whole || q.First <= fsm.MaxScanned || len(q.In.Partitions) <= 1 {
		return false
	}
	docs, _, err := x.storage.Count(0)
	return err == nil && docs > fsm.MaxScanned
}

// pushByID is push for a source in ID order. It ends the request at its limits.
func (x *execution) pushByID(ctx context.Context, d api.Document) bool {
	q, out := x.q, x.out
	if q.Sort == nil && q.Until.ID != "" && d.ID >= q.Until.ID {
		out.After, out.More = d.ID, true
		return false
	}
	full := out.Examined >= x.maxExamined() || q.Sort == nil && out.Full()
	if out.Examined > 0 && full || x.responseIsFull(&d) {
		out.More = true
		return false
	}
	out.Examined, out.After = out.Examined+1, d.ID
	if ctx.Err() != nil || !x.omits(d.ID) && !x.push(ctx, &d) {
		return false
	}
	out.More = out.Examined%8 == 0 && x.timeIsUp() // an expression may take milliseconds per document
	return !out.More
}

func (x *execution) responseBytes() int { return cmp.Or(x.q.MaxBytes, defaultBytes) }

// responseIsFull reports whether a document must be left to the next request.
func (x *execution) responseIsFull(d *api.Document) bool {
	size := x.out.Size
	return size > 0 && (size >= x.responseBytes() || size+len(d.Body) > resultBytes)
}

func (x *execution) omits(id string) bool {
	_, found := slices.BinarySearch(x.q.Except, id)
	return found
}

// scanPartitions examines one partition after the other, which saves merging them. It ends between
// two partitions, unless one is too large.
func (x *execution) scanPartitions(ctx context.Context) error {
	out, current, last := x.out, placement.PartitionID(0), ""
	out.After = x.q.After
	most := x.maxExamined()
	if x.q.Grouping != nil && x.q.MaxExamined == 0 {
		most = maxGrouped
	}
	return x.storage.ByPartition(0, x.q.After, x.q.Inside, func(p placement.PartitionID, d *api.Document) bool {
		full := out.Size > MaxAggregated
		if x.q.Sort != nil {
			full = x.responseIsFull(d)
		}
		switch {
		case out.Examined == 0:
		case p != current && (out.Examined >= most || full || x.timeIsUp()):
			out.More, out.Passed = true, current+1
		case p == current && (out.Examined >= 8*most || full || out.Examined%64 == 0 && (x.timeIsUp() || ctx.Err() != nil)):
			out.More, out.Passed, out.Inside = true, current, last
		}
		if out.More {
			return false
		}
		current, last = p, d.ID
		out.Examined++
		x.ran.Docs++
		return x.withinBudget() && (x.omits(d.ID) || x.push(ctx, d))
	})
}

// scanEntries serves a covered query from an index with one entry per document, or a plan with EachValue. If it has
// to fetch too many documents, or the result grows too large, it starts over in ID order.
func (x *execution) scanEntries(ctx context.Context) error {
	fits := func() bool { return x.ran.Docs <= x.maxExamined() && x.out.Size <= MaxAggregated }
	visit := func(e fsm.IndexEntry) bool {
		if len(x.q.Except) > 0 && x.omits(e.ID()) {
			return true
		}
		var d api.Document
		covered := false
		if x.Cover != nil && !x.Cover.NeedsID() { // saves decoding the ID
			d.Body, covered = x.Cover.Body(e.Key, e.Stored)
		}
		if covered {
			x.ran.Covered++
		} else if d, x.err = x.fetch(&candidate{ReadKey: x.keyOf(&e), entry: e.Key, stored: e.Stored}); x.err != nil {
			return false
		}
		if !x.push(ctx, &d) && d.ID == "" {
			d.ID = e.ID()
			x.push(ctx, &d) // again, for an error that names the document
		}
		if x.q.Optimistic && x.q.Grouping != nil && x.ran.Covered > x.maxExamined() {
			x.err = fsm.ErrReadTooLarge
		}
		return fits() && x.withinBudget()
	}
	var err error
	if x.skipsEntries() {
		err = x.scanDistinct(ctx, visit)
	} else {
		err = x.scanIndex(ctx, 0, visit)
	}
	x.out.Examined = x.ran.Docs
	if fits() || err != nil || x.err != nil {
		return err
	}
	x.wasted, x.ran = x.spent(), plan.ExecStats{}
	x.reset()
	if x.EachValue && !x.forced {
		x.useCollectionScan()
	}
	return x.scanByID(ctx)
}

// tooMany reports whether the entries read so far cost more than a collection scan.
func (x *execution) tooMany() bool {
	n := x.ran.All()
	return !x.forced && (n/x.groups() > x.MaxEntries || x.Intersect && n > maxIntersected)
}

// scanIndex calls fn with the entries of one of the plan's index scans, until fn returns false or ctx ends.
func (x *execution) scanIndex(ctx context.Context, i int, fn func(fsm.IndexEntry) (more bool)) (err error) {
	if len(x.ran.Entries) == 0 {
		x.ran.Entries = make([]uint64, len(x.Scans))
	}
	w, more := &x.Scans[i], true
	keys := w.Keys
	if w.Index.Traits&index.Overflow != 0 {
		keys = append([]index.Range{index.PointOf(index.OverflowKey)}, keys...)
	}
	visit := func(e fsm.IndexEntry, inRange bool) bool {
		x.ran.Entries[i]++
		if x.ran.Entries[i]%1024 == 0 {
			x.err = ctx.Err()
		}
		more = x.err == nil && (!inRange || fn(e))
		return more
	}
	if w.Dense {
		return x.scanDense(w.Index, keys, visit)
	}
	if w.Inner != nil {
		return x.skipScan(w, visit)
	}
	for n := 0; n < len(keys) && more && err == nil; n++ {
		err = x.storage.Entries(0, w.Index, keys[n], false, func(e fsm.IndexEntry) bool { return visit(e, true) })
	}
	return err
}

// dependOnEmptyScans adds the indexes of the scans without keys to an optimistic read set. Conditions such as {n:
// {$all: [1, 2]}} exclude each other only while no document has an array, and validation compares the traits of just
// those indexes of which something was read.
func (x *execution) dependOnEmptyScans() error {
	for i := range x.Scans {
		w := &x.Scans[i]
		if len(w.Keys) > 0 || !x.q.Optimistic || mutant.On(mutant.EmptyWalkUnseen) {
			continue
		}
		err := x.storage.Entries(0, w.Index, index.PointOf(index.OverflowKey), false, func(fsm.IndexEntry) bool { return false })
		if err != nil {
			return err
		}
	}
	return nil
}

// scanDense reads many ranges in one pass, with the entries between them. It seeks only past a long gap.
func (x *execution) scanDense(of *plan.Index, keys []index.Range, visit func(e fsm.IndexEntry, inRange bool) (more bool)) (err error) {
	for seek := true; seek && err == nil; {
		seek = false
		gap := uint64(0)
		err = x.storage.Entries(0, of, index.Range{From: keys[0].From, To: keys[len(keys)-1].To}, false, func(e fsm.IndexEntry) bool {
			for len(keys) > 1 && bytes.Compare(e.Key, keys[0].To) >= 0 {
				keys, gap = keys[1:], 0
			}
			inRange := keys[0].Has(e.Key)
			if !visit(e, inRange) {
				return false
			}
			if !inRange {
				gap++
			}
			seek = gap > plan.SeekEntries*x.groups()
			return !seek
		})
	}
	return err
}

// candidate is a document that may match, with its index entry if the plan is covered.
type candidate struct {
	fsm.ReadKey
	entry   []byte
	stored  doc.Raw
	matches bool // its entry has shown that it satisfies the filter
	named   bool // by plan.Plan.ExtraIDs, so its partition is not known
}

// needsNoBody reports whether a candidate matches, and only its existence or its position is wanted.
func (x *execution) needsNoBody(c *candidate) bool {
	return c.matches && (x.q.NoBody || x.q.Want == api.WantCount)
}

func (x *execution) keyOf(e *fsm.IndexEntry) fsm.ReadKey {
	return fsm.ReadKey{Partition: e.Partition, Epoch: x.q.In.Epoch, Collection: x.q.In.Collection, ID: e.ID()}
}

// fetch builds the document from its index entry if it can, and reads it otherwise.
func (x *execution) fetch(c *candidate) (api.Document, error) {
	if c.named {
		return x.seekID(c.ID)
	}
	if x.Cover != nil && x.Cover.Serves(c.ID) {
		if body, ok := x.Cover.Body(c.entry, c.stored); ok {
			x.ran.Covered++
			return api.Document{ID: c.ID, Body: body}, nil
		}
	}
	if x.ran.Docs == manyLookups && x.q.Keys == nil && x.err == nil && !x.useScanCache() {
		return api.Document{}, x.err
	}
	d, err := x.storage.Get(c.ReadKey, 0)
	if err == nil {
		x.ran.Docs++
	}
	return d, err
}

// IsAbsent reports whether a read failed because the document did not exist.
func IsAbsent(err error) bool {
	if err == nil {
		return false
	}
	var e *fsm.Error
	return errors.As(err, &e) && (e.Code == api.CodeNotFound || e.Code == api.CodeVersionNotFound)
}

// expectedCandidates is a quarter more than the statistics say, within the bounds of an optimistic read.
func (x *execution) expectedCandidates() int {
	if !x.HasStats || x.q.After != "" {
		return fewDocuments
	}
	return max(fewDocuments, int(min(1.25*x.Cost.Keys, 2*MaxKeys)))
}

// candidates returns the first documents after Request.After that the index scans find, in ID order.
// If they find too many, it replaces the plan with a collection scan.
func (x *execution) candidates(ctx context.Context) (all []candidate, truncated bool, err error) {
	most := int(x.maxExamined())
	compact := func() {
		sortLarge(all, func(a, b *candidate) int { return strings.Compare(a.ID, b.ID) })
		all = slices.CompactFunc(all, func(a, b candidate) bool { return a.ID == b.ID })
		if len(all) > most {
			all, truncated = all[:most], true
		}
	}
	all = make([]candidate, 0, x.expectedCandidates())
	for _, id := range x.ExtraIDs {
		if id > x.q.After {
			all = append(all, candidate{ReadKey: fsm.ReadKey{ID: id}, named: true})
		}
	}
	var intersection, next map[string]bool
	for i := range x.Scans {
		if x.Intersect {
			intersection, next = next, make(map[string]bool)
		}
		err := x.scanIndex(ctx, i, func(e fsm.IndexEntry) bool {
			c := candidate{ReadKey: x.keyOf(&e), matches: x.Decided && x.q.Sort == nil}
			switch {
			case x.tooMany() || !x.withinBudget():
				return false
			case c.ID <= x.q.After || x.Intersect && i > 0 && !intersection[c.ID]:
				return true
			case x.Intersect && i < len(x.Scans)-1:
				if !mutant.On(mutant.PlanBothShort) || len(next) < x.q.First {
					next[c.ID] = true
				}
				return true
			case x.Cover != nil:
				c.entry, c.stored = bytes.Clone(e.Key), bytes.Clone(e.Stored)
			}
			if len(all) == cap(all) { // append would add only a quarter to a long list
				all = slices.Grow(all, len(all))
			}
			all = append(all, c)
			x.named++
			if len(all) >= 2*most || x.named == uint64(most)+1 && x.needsAllCandidates() {
				compact()
			}
			return !truncated || !x.needsAllCandidates()
		})
		if err != nil || x.err != nil {
			return nil, false, err
		}
		if x.tooMany() {
			if x.cache != nil {
				x.cache.Evict(x.shape)
			}
			x.abandoned, x.wasted, x.ran = strings.Join(x.Names(), ", "), x.spent(), plan.ExecStats{}
			x.useCollectionScan()
			return nil, false, nil
		}
	}
	compact()
	x.ran.Candidates = uint64(len(all))
	return all, truncated, nil
}
