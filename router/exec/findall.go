package exec

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/placement"
)

// anyOrder says that what is wanted is the same in whatever order documents are met.
func (q *groupFind) anyOrder(t *terms) bool {
	return q.want == api.WantCount || q.want == api.WantDistinct || q.want == api.WantGroups && t.group.AnyOrder()
}

// reads are the fields of which memory may keep columns for the query; nil: it needs the documents.
func (q *groupFind) reads(t *terms) []string {
	if q.keys != nil || q.after != "" || !q.anyOrder(t) {
		return nil
	}
	all, whole := []string{}, false
	add := func(paths []string, ok bool) { all, whole = append(all, paths...), whole || !ok }
	add(t.filter.Reads())
	if t.values != nil {
		add(t.values.Reads())
	}
	if t.group != nil {
		add(t.group.Reads())
	}
	// A path such as $_version is not the name that the body has.
	if whole || slices.ContainsFunc(all, func(path string) bool { return strings.HasPrefix(path, "$") }) {
		return nil
	}
	return all
}

// preferColumns has columns in memory answer a query that would go through all documents, or through all
// entries of an index.
func (w *way) preferColumns(q *groupFind, s source) (err error) {
	all := len(w.Walks) == 0 || len(w.Walks) == 1 && w.Walks[0].Bound == 0 && !w.Walks[0].Index.Partial() && !w.Walks[0].Index.Spec().Sparse
	if w.must || q.keys != nil || !all {
		return nil
	}
	if w.columns, err = s.InColumns(0); w.columns {
		w.Plan = plan.Plan{Cost: w.Cost, Others: w.Others}
	}
	return err
}

// A count, groups and distinct values are mostly the same in whatever order documents are met. Then a
// group need not go through them in order of their IDs, for which it would have to merge its partitions
// or to sort what an index names.

// throughPartitions looks at all documents of one partition after the other. The next request asks for
// the partitions that are left. It may follow another plan if this one ends behind a partition; inside
// a large one it ends too when its time is up. done is false if the plan is another one.
func (w *way) throughPartitions(ctx context.Context, q *groupFind, t *terms, s source, f *groupFound) (done bool, err error) {
	if len(w.Walks) > 0 || q.keys != nil || len(q.in.Partitions) < 2 && q.inside == "" && !w.columns || !q.anyOrder(t) {
		return false, nil
	}
	at, begun, most := placement.PartitionID(0), false, uint64(cmp.Or(q.docs, defaultLook))
	last := ""
	walked := s.ByPartition(0, q.after, q.inside, func(p placement.PartitionID, d *api.Document) bool {
		if begun && p != at && (f.looked >= most || f.size > maxDistinct || time.Since(w.start) > lookTime) {
			f.more, f.passed = true, at+1
			return false
		}
		if begun && p == at {
			late := f.size > maxDistinct // an answer has no room for much more
			if f.looked%64 == 0 {
				if err = ctx.Err(); err != nil {
					return false
				}
				late = late || time.Since(w.start) > lookTime
			}
			if late || f.looked >= 8*most {
				f.more, f.passed, f.inside = true, at, last
				return false
			}
		}
		at, begun, last = p, true, d.ID
		f.looked++
		if w.ran.Docs++; err != nil || !w.afford() {
			return false
		}
		if _, own := slices.BinarySearch(q.except, d.ID); !own {
			err = f.meet(ctx, q, t, d)
		}
		return err == nil
	})
	if err == nil {
		err = walked
	}
	f.after, f.by = q.after, w.by()
	return true, err
}

// throughEntries answers from an index's entries in their own order, where each document has one
// and the order is of no matter. It goes through all of them at once, as a count does: a later
// request could follow another plan, and that would not know where to go on. done is false if the plan
// is another one, or if more documents have to be looked up, or more groups or values are found, than one request may.
func (w *way) throughEntries(ctx context.Context, q *groupFind, t *terms, s source, f *groupFound) (done bool, err error) {
	if w.Cover == nil || q.after != "" || !q.anyOrder(t) || w.Walks[0].Index.Traits&(index.Many|index.Wild) != 0 {
		return false, nil
	}
	most := uint64(cmp.Or(q.docs, defaultLook))
	_, walked := w.walk(ctx, s, 0, func(e fsm.IndexEntry) bool {
		if len(q.except) > 0 {
			if _, own := slices.BinarySearch(q.except, e.ID()); own {
				return true
			}
		}
		d, told, failed := w.tell(q, s, &e)
		if err = failed; err != nil {
			return false
		}
		if !told {
			f.looked++
			w.ran.Docs++
		}
		if err = f.meet(ctx, q, t, &d); err != nil && d.ID == "" {
			d.ID = e.ID()
			err = f.meet(ctx, q, t, &d) // again, for an error that names the document
		}
		return err == nil && f.looked <= most && f.size <= maxDistinct && w.afford()
	})
	if err == nil {
		err = walked
	}
	if (f.looked > most || f.size > maxDistinct) && err == nil && w.refused == nil {
		w.wasted, w.ran = w.spent(), plan.Ran{}
		*f = *q.begin(t)
		return false, nil
	}
	f.by = w.by()
	return true, err
}

// tell is document of an entry that was just met. It makes no ID if nobody reads it.
func (w *way) tell(q *groupFind, s source, e *fsm.IndexEntry) (d api.Document, told bool, err error) {
	if !w.Cover.Named() {
		if d.Body, told = w.Cover.Body(e.Key, e.Stored); told {
			w.ran.Told++
			return d, true, nil
		}
	}
	key := fsm.ReadKey{Partition: e.Partition, Epoch: q.in.Epoch, Collection: q.in.Collection, ID: e.ID()}
	return w.document(s, &candidate{ReadKey: key, entry: e.Key, stored: e.Stored})
}
