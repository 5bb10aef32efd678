package exec

import (
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// A query in a transaction sees what the transaction has written. The client sends
// these documents along (FindRequest.Own). The router looks at them itself, and has
// the groups leave out the stored ones in whose place they stand.

// takeOwn checks the reader's documents and puts them in order.
func (f *finding) takeOwn() *api.Error {
	q := f.want
	if len(q.Own) == 0 || mutant.On(mutant.OwnUnseen) {
		return nil
	}
	f.own = slices.SortedFunc(slices.Values(q.Own), func(a, b api.Document) int { return strings.Compare(a.ID, b.ID) })
	limits := doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()}
	for i := range f.own {
		d := &f.own[i]
		if e := router.CheckID(q.Collection, d.ID); e != nil {
			return e
		}
		if i > 0 && f.own[i-1].ID == d.ID {
			return api.Refuse(api.CodeBadRequest, "%s: the transaction's document is named twice", router.Subject{Collection: q.Collection, ID: d.ID})
		}
		if len(d.Body) == 0 {
			continue
		}
		if err := doc.Check(d.Body, limits); err != nil {
			return api.Refuse(api.CodeBadDocument, "%s: %v", router.Subject{Collection: q.Collection, ID: d.ID}, err)
		}
	}
	return nil
}

func (f *finding) isOwn(id string) bool {
	_, ok := slices.BinarySearchFunc(f.own, id, func(d api.Document, id string) int { return strings.Compare(d.ID, id) })
	return ok
}

// standIn notes which group has what the reader's documents stand in for.
func (f *finding) standIn() {
	if len(f.own) == 0 || f.ids != nil { // what is looked up has none of them
		return
	}
	f.except = make(map[placement.GroupID][]string)
	for i := range f.own {
		id := f.own[i].ID
		g := f.view.Owner(router.PartitionOf(f.view, f.coll, id))
		f.except[g] = append(f.except[g], id)
	}
}

// behind are those of IDs, which are in order, that lie behind one.
func behind(ids []string, after string) []string {
	i, ok := slices.BinarySearch(ids, after)
	if ok {
		i++
	}
	return ids[i:]
}

// lookAtOwn looks at the reader's documents as a group looks at its own.
func (f *finding) lookAtOwn(ctx context.Context, q *groupFind) (*groupFound, *api.Error) {
	found := q.begin(&f.terms)
	err := found.lookAt(ctx, q, &f.terms, func(fn func(api.Document) bool) error {
		for _, d := range f.own {
			if d.ID <= q.after || len(d.Body) == 0 || !strings.HasPrefix(d.ID, f.want.Prefix) {
				continue
			}
			if !fn(d) {
				break
			}
		}
		return nil
	})
	if err != nil {
		return nil, f.ofDocument(f.r.ToReadError(err, router.Subject{Collection: f.want.Collection}))
	}
	return found, nil
}
