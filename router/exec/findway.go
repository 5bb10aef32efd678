package exec

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math/bits"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/txn/hlc"
)

// way is how a group finds the documents of one request: a plan, and how far it is carried
// out.
type way struct {
	plan.Plan
	must   bool   // it may not be given up
	groups uint64 // that follow the plan together; it was made for one
	start  time.Time
	ran    plan.Ran

	cache *plan.Cache // nil: the plan is none of its
	shape uint64

	columns bool // memory has all that is read

	gaveUp string  // the indexes that were given up; empty: none was
	wasted float64 // what they have cost, in microseconds

	budget  uint64 // what it may cost, in microseconds; 0: no limit
	refused error  // it would cost more

	more bool   // there are candidates behind last
	last string // the ID of the last candidate
}

// maxAgreed is how many documents an index may name that others have to agree with: their IDs
// are in memory.
const maxAgreed = 200_000

// tooMany says that an index that names so many documents costs more than a look at documents
// in their own order.
func (w *way) tooMany(n uint64) bool {
	return !w.must && (n/w.groups > w.Most || w.Both && n > maxAgreed)
}

// afford says whether the way may go on; else refused says why not.
func (w *way) afford() bool {
	if w.budget > 0 && w.refused == nil {
		if spent := w.spent(); spent > float64(w.budget) {
			w.refused = tooDear("the query has cost", spent, w.budget, w.String())
		}
	}
	return w.refused == nil
}

func (w *way) spent() float64 { return w.wasted + w.Spent(w.ran.All(), w.ran.Docs) }

// way plans.
func (q *groupFind) way(s source, t *terms) (w way, err error) {
	a := &q.allowed
	w.start, w.budget, w.groups = time.Now(), a.budget, uint64(max(q.groups, 1))
	if q.keys != nil {
		w.IDs = max(1, len(q.keys))
		return w, nil
	}
	if len(a.numbers) == 0 && !a.must && !a.explain && a.budget == 0 {
		return w, nil
	}
	w.must = a.must || a.hint != ""
	indexes, docs, err := s.Indexes(0)
	if err != nil {
		return w, err
	}
	indexes = slices.DeleteFunc(indexes, func(x plan.Index) bool { return !slices.Contains(a.numbers, x.Number) })
	ask := q.question(t)
	if ask.Documents = docs; q.in.Prefix != "" && len(indexes) > 0 {
		ask.Prefix = true
		if ask.Documents, err = q.within(s, docs); err != nil {
			return w, err
		}
	}
	if a.pick > 0 {
		if all := plan.Plans(ask, indexes); len(all) > 0 {
			w.Plan, w.must = all[a.pick%uint64(len(all))], true
		}
	} else {
		w.cache, w.shape = s.Plans(), q.shape(t)
		w.Plan = w.cache.Choose(w.shape, ask, indexes)
	}
	if q.inside != "" { // only a look at all documents goes on there
		w.Plan = plan.Plan{Cost: w.Cost, Others: w.Others}
	}
	switch {
	case len(w.Walks) == 0 && a.hint != "":
		return w, api.Refuse(api.CodeIndexNotFound, "the index %s cannot serve this query: it may lack some of the documents, or was built after the time that is read (leave the hint out)", a.hint)
	case len(w.Walks) == 0 && a.must:
		return w, api.Refuse(api.CodeIndexNeeded, "no index serves the query, and a collection scan is not allowed (create an index on a field of the filter)")
	case w.budget > 0 && w.Known && w.Cost.Micros > float64(w.budget):
		return w, tooDear("the query would cost", w.Cost.Micros, w.budget, w.String())
	}
	return w, nil
}

// question is what the planner is asked.
func (q *groupFind) question(t *terms) plan.Question {
	a := &q.allowed
	ask := plan.Question{Filter: t.filter, Sort: t.sort, Fields: t.fields, Values: t.values, Group: t.group, Hint: a.hint, Must: a.must, Explain: a.explain}
	ask.Count = q.want == api.WantCount
	if !ask.Count && t.values == nil && q.want != api.WantGroups {
		ask.First = uint64(cmp.Or(q.share, q.most))
		ask.InOrder = !a.scan && q.after == ""
	}
	ask.Bare = ask.Count || t.values != nil || t.group != nil || q.noBody || a.bare && t.fields != nil
	return ask
}

// within is how many documents have the prefix that is asked for, about.
func (q *groupFind) within(s source, docs uint64) (n uint64, err error) {
	const most = 50
	err = s.Iterate(0, "", false, func(api.Document) bool { n++; return n < most })
	if n == most {
		n = max(most, docs/10)
	}
	return n, err
}

// shape is a hash of what queries have in common for which one plan is best.
func (q *groupFind) shape(t *terms) uint64 {
	a := &q.allowed
	h := xxhash.New()
	_, _ = h.WriteString(query.Shape(t.filter.Raw()))
	var sort, fields, values []byte
	if t.sort != nil {
		sort = t.sort.Raw()
	}
	if t.fields != nil {
		fields = t.fields.Raw()
	}
	if t.values != nil {
		values = t.values.Raw()
	}
	if t.group != nil {
		values = t.group.Raw()
	}
	for _, part := range [][]byte{sort, fields, values, []byte(a.hint)} {
		_, _ = h.Write(part)
		_, _ = h.Write([]byte{0})
	}
	few := bits.Len(uint(q.most)) / 3
	_, _ = h.Write([]byte{byte(q.want), byte(few), byte(q.in.Collection), byte(q.in.Collection >> 8), flagsOf(a.must, a.bare, q.noBody, q.in.Prefix != "", a.scan || q.after != "")})
	for _, n := range a.numbers {
		_, _ = h.Write([]byte{byte(n), byte(n >> 8)})
	}
	return h.Sum64()
}

// by tells how the documents were found.
func (w *way) by() foundBy {
	by := foundBy{names: strings.Join(w.Names(), ", "), how: w.String(), ordered: w.Ordered}
	if w.columns {
		by.how += ", from columns in memory"
	}
	if w.gaveUp != "" {
		by.how += " (" + w.gaveUp + " named too many)"
	}
	return by
}

// done completes what the group answers.
func (w *way) done(q *groupFind, t *terms, f *groupFound) error {
	w.ran.Docs, w.ran.Found = f.looked, f.count
	if t.values != nil {
		w.ran.Found = uint64(len(f.values))
	}
	if w.cache != nil && len(w.Walks) > 0 {
		w.cache.Ran(w.shape, &w.Plan, w.ran.All()/w.groups, w.ran.Docs/w.groups)
	}
	f.by.spent = uint64(w.spent())
	if q.in.Prefix != "" && len(w.Walks) == 0 && q.keys == nil {
		f.by.how = strings.Replace(f.by.how, plan.LookAtAll, "scan of an ID prefix", 1)
	}
	if !q.allowed.explain || w.refused != nil {
		return w.refused
	}
	use := api.IndexUse{Micros: uint64(time.Since(w.start).Microseconds()), Cost: uint64(w.Cost.Micros)}
	for _, s := range w.Steps(&w.ran, t.sort != nil) {
		use.Steps = append(use.Steps, api.PlanStep{Depth: uint32(s.Depth), What: s.What, Index: s.Index, Expected: s.Expected, Rows: s.Rows})
	}
	for _, o := range w.Others {
		use.Others = append(use.Others, api.PlanOther{Index: o.Index, How: o.How, Cost: uint64(o.Cost), Why: o.Why})
	}
	f.by.details = api.Append(nil, &use)
	return nil
}

// walk calls fn with the entries that one of the plan's walks names. There may be millions, and whoever
// asked for them may have gone.
func (w *way) walk(ctx context.Context, s source, i int, fn func(fsm.IndexEntry) (more bool)) (more bool, err error) {
	if len(w.ran.Entries) == 0 {
		w.ran.Entries = make([]uint64, len(w.Walks))
	}
	more = true
	x := w.Walks[i].Index
	keys := w.Walks[i].Keys
	if x.Traits&index.Wild != 0 {
		keys = append([]index.Range{index.PointOf(index.Any)}, keys...)
	}
	var ended error
	for _, r := range keys {
		err = s.Entries(0, x, r, false, func(e fsm.IndexEntry) bool {
			if w.ran.Entries[i]++; w.ran.Entries[i]%1024 == 0 {
				ended = ctx.Err()
			}
			more = ended == nil && fn(e)
			return more
		})
		err = cmp.Or(err, ended)
		if err != nil || !more {
			return more, err
		}
	}
	return more, nil
}

// each calls fn with the documents to look at, in order of ID, until it answers false.
func (w *way) each(ctx context.Context, q *groupFind, s source, fn func(api.Document) (more bool)) error {
	look := func(d api.Document) bool {
		w.ran.Docs++
		return w.afford() && fn(d)
	}
	if len(w.Walks) == 0 {
		return q.each(s, look)
	}
	all, ok, err := w.candidates(ctx, q, s)
	if err != nil || w.refused != nil {
		return err
	}
	if !ok {
		w.giveUp()
		return q.each(s, look)
	}
	for i := range all {
		d, told, err := w.document(s, &all[i])
		if NotThere(err) {
			continue
		}
		if err != nil {
			return err
		}
		if told && !fn(d) || !told && !look(d) {
			return nil
		}
	}
	return nil
}

// giveUp has all documents looked at, for the indexes name too many.
func (w *way) giveUp() {
	if w.cache != nil {
		w.cache.GiveUp(w.shape)
	}
	w.gaveUp, w.wasted = strings.Join(w.Names(), ", "), w.spent()
	w.Plan, w.ran = plan.Plan{Cost: w.Cost, Others: w.Others}, plan.Ran{}
}

// fewDocuments is for how many documents a query has room at first.
const fewDocuments = 12

// candidate is a document that an index names.
type candidate struct {
	fsm.ReadKey
	entry  []byte  // its key, if the entry may tell all
	stored doc.Raw // what the entry stores
}

// document is the candidate, as its entry tells it or as it is stored.
func (w *way) document(s source, c *candidate) (d api.Document, told bool, err error) {
	if c.entry != nil && (len(c.stored) > 0 || !doc.IsTypedID(c.ID)) {
		if body, ok := w.Cover.Body(c.entry, c.stored); ok {
			w.ran.Told++
			return api.Document{ID: c.ID, Body: body}, true, nil
		}
	}
	d, err = s.Get(c.ReadKey, 0)
	return d, false, err
}

// MetaOf is what the database keeps beside a document's body.
func MetaOf(d *api.Document) doc.Meta {
	return doc.Meta{ID: d.ID, Version: d.Version, Created: hlc.Timestamp(d.CreatedAt), Updated: hlc.Timestamp(d.UpdatedAt)}
}

func NotThere(err error) bool {
	if err == nil {
		return false
	}
	var no *fsm.Error
	return errors.As(err, &no) && (no.Code == api.CodeNotFound || no.Code == api.CodeVersionNotFound)
}

// candidates are the first documents behind q.after that the indexes name. ok is false if
// there are too many.
func (w *way) candidates(ctx context.Context, q *groupFind, s source) (all []candidate, ok bool, err error) {
	most := cmp.Or(q.docs, defaultLook)
	tidy := func() {
		slices.SortFunc(all, func(a, b candidate) int { return strings.Compare(a.ID, b.ID) })
		all = slices.CompactFunc(all, func(a, b candidate) bool { return a.ID == b.ID })
		if len(all) > most {
			all, w.more = all[:most], true
		}
	}
	goOn := func() bool { return !w.tooMany(w.ran.All()) && w.afford() }
	all = make([]candidate, 0, fewDocuments)
	agreed, walks := map[string]bool(nil), len(w.Walks)
	for i := range walks {
		var named map[string]bool
		if w.Both {
			named = make(map[string]bool)
		}
		more, err := w.walk(ctx, s, i, func(e fsm.IndexEntry) bool {
			id := e.ID()
			switch {
			case !goOn():
				return false
			case id <= q.after || w.Both && i > 0 && !agreed[id]:
				return true
			case w.Both && i < walks-1:
				if !mutant.On(mutant.PlanBothShort) || len(named) < q.most {
					named[id] = true
				}
				return true
			}
			c := candidate{ReadKey: fsm.ReadKey{Partition: e.Partition, Epoch: q.in.Epoch, Collection: q.in.Collection, ID: id}}
			if w.Cover != nil {
				c.entry, c.stored = bytes.Clone(e.Key), bytes.Clone(e.Stored)
			}
			if all = append(all, c); len(all) >= 2*most {
				tidy()
			}
			return true
		})
		if err != nil || !more {
			return nil, false, err
		}
		agreed = named
	}
	if tidy(); len(all) > 0 {
		w.last = all[len(all)-1].ID
	}
	w.ran.Named = uint64(len(all))
	return all, true, nil
}

// end notes how far the candidates went.
func (w *way) end(f *groupFound) {
	if w.more && !f.more {
		f.more, f.after = true, w.last
	}
	f.looked -= min(f.looked, w.ran.Told)
	f.by = w.by()
}

// count counts entries, if every one is of a document that matches.
func (w *way) count(ctx context.Context, q *groupFind, s source, f *groupFound) (done bool, err error) {
	if q.want != api.WantCount || !w.Exact || len(w.Walks) != 1 || q.after != "" || len(q.except) > 0 {
		return false, nil
	}
	_, err = w.walk(ctx, s, 0, func(fsm.IndexEntry) bool { f.count++; return w.afford() })
	f.by = w.by()
	return true, err
}

// inOrder looks at documents in the sort's order, until those that are wanted are found. done
// is false if that would take too long: then nothing was found.
func (w *way) inOrder(ctx context.Context, q *groupFind, t *terms, s source, f *groupFound) (done bool, err error) {
	if !w.Ordered || q.after != "" {
		return false, nil
	}
	f.room = cmp.Or(q.maxBytes, defaultChunk)
	w.ran.Entries = make([]uint64, 1)
	slow, ended, paused := false, false, false
	var same, key []byte // an entry's key, and the sort key of documents that have it
	var failed error
	for _, r := range w.Behind(q.past.key) {
		err = s.Entries(0, w.Walks[0].Index, r, w.Reverse, func(e fsm.IndexEntry) bool {
			w.ran.Entries[0]++
			next := !bytes.Equal(e.Key, same)
			if ended = next && f.full() && w.SortsByKeys(); ended {
				return false
			}
			id := e.ID()
			if f.full() && !next && (place{key, id}).compare(f.last().place) > 0 {
				f.left = true // behind those that were found, as others with this key may not be
				return true
			}
			if _, own := slices.BinarySearch(q.except, id); own {
				return true
			}
			late := time.Since(w.start) > lookTime
			slow = !w.must && (w.tooMany(w.ran.Entries[0]) || late && len(f.found) == 0)
			if failed = ctx.Err(); failed != nil || slow || !w.afford() {
				return false
			}
			c := candidate{ReadKey: fsm.ReadKey{Partition: e.Partition, Epoch: q.in.Epoch, Collection: q.in.Collection, ID: id}}
			if w.Cover != nil {
				c.entry, c.stored = e.Key, e.Stored
			}
			d, told, err := w.document(s, &c)
			if err != nil {
				failed = err
				return false
			}
			if !told {
				f.looked++
				w.ran.Docs++
			}
			if next {
				same = append(same[:0], e.Key...)
				if key, failed = t.sort.AppendKey(key[:0], d.Body, MetaOf(&d)); failed != nil {
					failed = queryRefusal(d.ID, "sort", failed)
					return false
				}
				// Documents with one sort key come in no order. Behind the last of them all up to it
				// were looked at.
				behind := len(f.found) > 0 && bytes.Compare(key, f.last().key) > 0
				ended = f.full() && behind || q.until.id != "" && bytes.Compare(key, q.until.key) > 0
				if paused = late && behind && !ended; ended || paused {
					return false
				}
			}
			failed = f.meet(ctx, q, t, &d)
			f.fit()
			return failed == nil
		})
		if failed != nil {
			err = failed
		}
		if err != nil || slow || ended || paused || w.refused != nil {
			break
		}
	}
	if slow && err == nil {
		again := q.begin(t)
		again.by = foundBy{how: "collection scan, after an index matched too many documents", scan: true}
		again.more, again.looked = true, f.looked
		*f = *again
		return true, nil
	}
	f.by = w.by()
	f.by.cut = ended || paused || f.left || f.count > uint64(len(f.found))
	f.more = len(f.found) < f.most && (f.full() || paused) && f.by.cut
	f.count = uint64(len(f.found))
	return true, err
}
