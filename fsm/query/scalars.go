package query

import (
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// Access policies require scalars with conditions such as {"$nor": [{"owner": {"$type": "array"}}]}. An index of the
// field that has met no array decides them.

var arrayType = typeBit(doc.AppendArrayHead(nil, 0))

func (n *node) testsForArray() bool {
	return n.op == opType && n.types == arrayType && len(n.path.names) > 0 && n.path.kept == keptNothing
}

// WithoutScalars returns a filter for planning that lacks the conditions by which all matches have no array at some paths,
// and these paths. It returns f itself if there is none.
func (f *Filter) WithoutScalars() (rest *Filter, paths []string) {
	root := f.root.withoutScalars(&paths)
	if len(paths) == 0 {
		return f, nil
	}
	return &Filter{root: root, raw: f.raw, opts: f.opts}, paths
}

func (n *node) withoutScalars(paths *[]string) *node {
	if n.op == opNor && !slices.ContainsFunc(n.kids, func(kid *node) bool { return !kid.testsForArray() }) {
		for _, kid := range n.kids {
			path, _ := kid.path.indexed() // if no index has it, the empty path says so
			*paths = append(*paths, path)
		}
		return &node{op: opAnd}
	}
	if n.op != opAnd {
		return n
	}
	out := n
	for i, kid := range n.kids {
		if rest := kid.withoutScalars(paths); rest != kid {
			if out == n {
				out = &node{op: opAnd, kids: slices.Clone(n.kids)}
			}
			out.kids[i] = rest
		}
	}
	return out
}
