package exec

import (
	"bytes"
	"cmp"
	"container/heap"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// place is where a document stands in the order of a find: by its sort key, if
// there is a sort, then by its ID.
type place struct {
	key []byte
	id  string
}

func (p place) compare(o place) int {
	return cmp.Or(bytes.Compare(p.key, o.key), strings.Compare(p.id, o.id))
}

// found is a document that matches.
type found struct {
	place
	doc api.Document
}

func (f *found) size() int { return len(f.key) + len(f.id) + len(f.doc.Body) + 64 }

// gathered is what a find has found so far: a group in a part of its documents,
// the router in all of them.
type gathered struct {
	count uint64 // documents that match

	// The first documents in the order of the find: most of them at most, and no
	// more than are needed to reach room bytes. Until some are dropped they lie as they
	// came, and end is where the last one in the order is; then they are a heap with the
	// last one on top.
	found []found
	end   int
	heap  bool
	most  int
	room  int
	size  int
	byID  bool // there is no sort
	left  bool // there are documents behind the last, by ID

	values map[string]doc.Raw // distinct ones, by their keys
	listed int                // about the bytes of the values as an array in BSON

	groups  *query.Groups // nil: none are wanted
	partial []doc.Raw     // parts of groups, from another node
	apart   bool          // parts are not merged, but collected in partial
}

// full says that a document behind the last is of no interest.
func (g *gathered) full() bool {
	return len(g.found) > 0 && (len(g.found) >= g.most || g.size >= g.room)
}

// missing is how many documents may still be among the first ones.
func (g *gathered) missing() int {
	if g.full() {
		return g.most
	}
	return g.most - len(g.found)
}

func (g *gathered) last() *found { return &g.found[g.end] }

// wants says whether a document at a place is among the first ones.
func (g *gathered) wants(p place) bool { return !g.full() || p.compare(g.last().place) < 0 }

// add takes a document that is wanted, and drops those that are not any more.
func (g *gathered) add(f found) {
	if g.found == nil {
		g.found = make([]found, 0, min(g.most, fewDocuments))
	}
	if g.size, g.found = g.size+f.size(), append(g.found, f); g.heap {
		heap.Fix(g, len(g.found)-1)
	} else if f.compare(g.last().place) > 0 {
		g.end = len(g.found) - 1
	}
	for len(g.found) > g.most || g.size-g.last().size() >= g.room {
		g.drop()
	}
}

// fit drops the last documents if all are more than an answer to another node can carry. No room is
// left then: what comes behind the others would come before those that were dropped.
func (g *gathered) fit() {
	for g.size > peerBytes && len(g.found) > 1 {
		g.drop()
		g.room = g.size
	}
}

// drop drops the last document.
func (g *gathered) drop() {
	if !g.heap {
		heap.Init(g)
		g.heap, g.end = true, 0
	}
	heap.Pop(g)
	g.left = true
}

// addValue takes a value. Of equal ones that are written differently, as 1 and
// 1.0, the same stays whatever the order is in which they come.
func (g *gathered) addValue(key []byte, value doc.Raw) {
	old, ok := g.values[string(key)]
	if ok && bytes.Compare(old, value) <= 0 {
		return
	}
	if g.values == nil {
		g.values = make(map[string]doc.Raw)
	}
	if g.values[string(key)] = bytes.Clone(value); !ok {
		g.size, g.listed = g.size+len(key)+64, g.listed+len(value)+7
	}
	g.size += len(value) - len(old)
}

// merge takes what a group found.
func (g *gathered) merge(from *groupFound) error {
	if g.apart {
		for _, part := range from.parts() {
			g.partial = append(g.partial, part)
			g.size += len(part)
		}
		return nil
	}
	for _, part := range from.parts() {
		if err := g.groups.Merge(part); err != nil {
			return err
		}
		g.size = g.groups.Size()
	}
	g.count += from.count
	for i := range from.found {
		if f := &from.found[i]; g.wants(f.place) {
			g.add(*f)
		} else {
			g.left = true
		}
	}
	for key, value := range from.values {
		g.addValue([]byte(key), value)
	}
	return nil
}

// parts are what was found of each group, for another gathering.
func (g *gathered) parts() []doc.Raw {
	if g.groups == nil || g.partial != nil {
		return g.partial
	}
	parts, all := make([]doc.Raw, g.groups.Len()), []byte(nil)
	for i := range parts {
		from := len(all)
		all = g.groups.Partial(all, i)
		parts[i] = all[from:len(all):len(all)]
	}
	return parts
}

// results is the documents of all groups as an array.
func (g *gathered) results() (doc.Raw, *api.Error) {
	out := doc.AppendArrayHead(nil, g.groups.Len())
	for i := range g.groups.Len() {
		if out = append(out, g.groups.Result(i)...); len(out) > 2*maxDistinct {
			return nil, api.Refuse(api.CodeQueryTooLarge, "the groups have more than %d MiB (narrow the filter, or group by something coarser)", 2*maxDistinct>>20)
		}
	}
	return out, nil
}

// sorted is the documents in order. It ends the gathering.
func (g *gathered) sorted() []found {
	slices.SortFunc(g.found, func(a, b found) int { return a.compare(b.place) })
	return g.found
}

// list is the values as an array, in their order.
func (g *gathered) list() doc.Raw {
	keys := make([]string, 0, len(g.values))
	for key := range g.values {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	out := doc.AppendArrayHead(make([]byte, 0, g.listed), len(keys))
	for _, key := range keys {
		out = append(out, g.values[key]...)
	}
	return out
}

// heap.Interface, with the last document on top.

func (g *gathered) Len() int { return len(g.found) }

func (g *gathered) Less(i, j int) bool { return g.found[i].compare(g.found[j].place) > 0 }

func (g *gathered) Swap(i, j int) { g.found[i], g.found[j] = g.found[j], g.found[i] }

// Push is for package heap, which is not asked for it: see add.
func (g *gathered) Push(any) { panic("router: gathered.Push") }

// Pop is for package heap.
func (g *gathered) Pop() any {
	n := len(g.found) - 1
	f := g.found[n]
	g.found[n] = found{}
	g.found = g.found[:n]
	g.size -= f.size()
	return f
}
