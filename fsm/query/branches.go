package query

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
)

// branchTable holds the branches of a long $or that have equalities on the same fields, so that a
// document is tested only against those with its values.
type branchTable struct {
	paths    []*path
	branches []*node
	byValues map[string][]*node // by the keys of the values, in the order of paths
}

// tabulate sorts the branches of a long $or into tables.
func tabulate(n *node) {
	if n.op != opOr || n.tables != nil || len(n.kids) < manyBranches {
		return
	}
	byPaths := map[string]*branchTable{}
	for _, kid := range n.kids {
		var paths []*path
		var names strings.Builder
		var key []byte
		for tests := []*node{kid}; len(tests) > 0; tests = tests[1:] {
			switch t := tests[0]; t.op {
			case opAnd:
				tests = append(tests, t.kids...)
			case opEq:
				paths, key = append(paths, &t.path), doc.AppendOrderedKey(key, t.value)
				names.WriteString(t.path.text + "\x00")
			}
		}
		table := byPaths[names.String()]
		if table == nil {
			table = &branchTable{paths: paths, byValues: map[string][]*node{}}
			byPaths[names.String()], n.tables = table, append(n.tables, table)
		}
		table.branches, table.byValues[string(key)] = append(table.branches, kid), append(table.byValues[string(key)], kid)
	}
}

// matchTables is match for an $or with tables. v is an object.
func (m *matcher) matchTables(n *node, v doc.Raw) bool {
	position := m.position
	defer func() { m.position = position }()
	return slices.ContainsFunc(n.tables, func(t *branchTable) bool {
		return m.err == nil && m.eval.spend(stepWork/8+len(v)) &&
			slices.ContainsFunc(m.branches(t, v), func(kid *node) bool { return m.err == nil && m.match(kid, v) })
	})
}

// branches are those of a table that an object can match.
func (m *matcher) branches(t *branchTable, object doc.Raw) []*node {
	defer func(keys int) { m.eval.buf = m.eval.buf[:keys] }(len(m.eval.buf)) // of a collation
	key := make([]byte, 0, 128)
	for _, p := range t.paths {
		v, array := m.plainValue(object, p)
		if array && !mutant.On(mutant.QueryBranchArray) {
			return t.branches
		}
		v = orNull(v)
		key = doc.AppendOrderedKey(key, m.eval.collated(v))
	}
	return t.byValues[string(key)]
}

// Tests estimates how many tests the filter applies to a document that does not match.
func (f *Filter) Tests() int { return f.root.tests() }

func (n *node) tests() (sum int) {
	for _, t := range n.tables {
		sum += len(t.paths) + len(t.branches)/len(t.byValues)
	}
	if n.tables == nil {
		for _, kid := range n.kids {
			sum += kid.tests()
		}
	}
	return max(sum, 1)
}
