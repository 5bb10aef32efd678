package live

import (
	"iter"
	"math/rand/v2"

	"github.com/impossibledb/idb/fsm/scan"
)

// tree is an ordered list of entries: a treap whose versions share their unchanged subtrees. So an edit, a frozen
// version and the difference between two versions take logarithmic time for each changed entry.
//
// Invariant: a node of an earlier generation is never modified.
type tree struct {
	root       *node
	generation uint64
}

// node is a subtree. A nil node is an empty one.
type node struct {
	entry       *entry
	left, right *node
	priority    uint32 // not below those of its children
	generation  uint64
	totals
}

// totals are sums over the entries of a subtree.
type totals struct {
	count, bytes int
	digest       uint64
}

func (n *node) sums() totals {
	if n == nil {
		return totals{}
	}
	return n.totals
}

func (t *tree) len() int { return t.root.sums().count }

// search returns the index of a position, or that at which it belongs and nil.
func (t *tree) search(at scan.Position) (index int, found *entry) {
	for n := t.root; n != nil; {
		switch order := n.entry.Compare(at); {
		case order > 0:
			n = n.left
		case order < 0:
			index += n.left.sums().count + 1
			n = n.right
		default:
			return index + n.left.sums().count, n.entry
		}
	}
	return index, nil
}

// last returns the last entry of a tree that is not empty.
func (t *tree) last() *entry {
	n := t.root
	for n.right != nil {
		n = n.right
	}
	return n.entry
}

func (t *tree) insert(index int, e *entry) {
	before, after := t.split(t.root, index)
	leaf := t.with(&node{entry: e, priority: rand.Uint32(), generation: t.generation}, nil, nil)
	t.root = t.join(t.join(before, leaf), after)
}

func (t *tree) delete(index int) {
	before, rest := t.split(t.root, index)
	_, after := t.split(rest, 1)
	t.root = t.join(before, after)
}

// freeze returns up to count entries from an index on. Later edits do not change them.
func (t *tree) freeze(index, count int) *node {
	t.generation++
	_, rest := t.split(t.root, index)
	window, _ := t.split(rest, count)
	t.generation++
	return window
}

// split returns the first count entries of a subtree, and the others.
func (t *tree) split(n *node, count int) (first, others *node) {
	switch {
	case count <= 0:
		return nil, n
	case count >= n.sums().count:
		return n, nil
	case count <= n.left.sums().count:
		first, others = t.split(n.left, count)
		return first, t.with(n, others, n.right)
	}
	first, others = t.split(n.right, count-n.left.sums().count-1)
	return t.with(n, n.left, first), others
}

// join concatenates two subtrees.
func (t *tree) join(a, b *node) *node {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	case a.priority >= b.priority:
		return t.with(a, a.left, t.join(a.right, b))
	}
	return t.with(b, t.join(a, b.left), b.right)
}

// with returns a node with other children. It copies the node if a frozen version may have it.
func (t *tree) with(n, left, right *node) *node {
	if n.generation != t.generation {
		n = &node{entry: n.entry, priority: n.priority, generation: t.generation}
	}
	l, r := left.sums(), right.sums()
	n.left, n.right = left, right
	n.totals = totals{l.count + 1 + r.count, l.bytes + n.entry.size() + r.bytes, l.digest + n.entry.digest + r.digest}
	return n
}

// edit is an entry that only one of two lists has.
type edit struct {
	*entry
	added  bool // the new list has it
	common int  // how many entries that both have come before it
}

// edits yields the differences between two frozen lists in their order. It skips the subtrees that they share.
func edits(before, after *node) iter.Seq[edit] {
	return func(yield func(edit) bool) {
		var old, now remainder
		old.push(before)
		now.push(after)
		for common, more := 0, true; more && len(old)+len(now) > 0; {
			a, b := old.first(), now.first()
			switch {
			case a.subtree != nil && a.subtree == b.subtree:
				common += a.subtree.count
				old.pop()
				now.pop()
			case a.subtree.sums().count > b.subtree.sums().count:
				old.open()
			case b.subtree != nil:
				now.open()
			case a.entry != nil && b.entry != nil && a.entry.digest == b.entry.digest:
				common++
				old.pop()
				now.pop()
			case b.entry == nil || a.entry != nil && a.entry.Compare(b.entry.Position) <= 0:
				more = yield(edit{a.entry, false, common})
				old.pop()
			default:
				more = yield(edit{b.entry, true, common})
				now.pop()
			}
		}
	}
}

// remainder is the rest of a list, as a stack of its parts.
type remainder []part

// part is a subtree or one entry.
type part struct {
	subtree *node
	entry   *entry
}

// first returns the zero part at the end of the list.
func (r remainder) first() part {
	if len(r) == 0 {
		return part{}
	}
	return r[len(r)-1]
}

func (r *remainder) pop() { *r = (*r)[:len(*r)-1] }

func (r *remainder) push(n *node) {
	if n != nil {
		*r = append(*r, part{subtree: n})
	}
}

// open replaces the first part, a subtree, with its own parts.
func (r *remainder) open() {
	n := r.first().subtree
	r.pop()
	r.push(n.right)
	*r = append(*r, part{entry: n.entry})
	r.push(n.left)
}
