package query

import (
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// Within returns what a planner may assume of the stored documents that satisfy a guard, and satisfy f after
// some fields were removed or replaced. The result is only for planning, and must not be matched.
//
// guard may be nil. conceals reports whether a path may lead to such a field; it is nil if there is none.
func (f *Filter) Within(guard *Filter, conceals func(path string) bool) *Filter {
	both := &Filter{root: f.root, raw: f.raw, opts: f.opts}
	if conceals != nil {
		both.root = f.root.without(conceals)
	}
	if guard == nil {
		return both
	}
	if f.All() && f.opts.collator == nil {
		return guard
	}
	known := guard.root
	if f.opts.collator != nil { // no index compares strings as both do
		known = &node{op: opUnknown}
	}
	both.root = &node{op: opAnd, kids: []*node{both.root, known}}
	both.raw = doc.AppendArrayHead(doc.AppendString(doc.AppendMapHead(make([]byte, 0, 8+len(f.raw)+len(guard.raw)), 1), "$and"), 2)
	both.raw = append(append(both.raw, f.raw...), guard.raw...)
	return both
}

// without replaces the conditions that may read a concealed path with ones that no index can serve.
func (n *node) without(conceals func(path string) bool) *node {
	if paths, ok := n.reads(nil); ok && !slices.ContainsFunc(paths, conceals) {
		return n
	}
	if n.op != opAnd && n.op != opOr {
		return &node{op: opUnknown}
	}
	out := &node{op: n.op}
	for _, kid := range n.kids {
		out.kids = append(out.kids, kid.without(conceals))
	}
	return out
}
