package merge

import (
	"iter"

	"github.com/impossibledb/idb/client/doc"
)

// node is a value of a version, with the writes that made it. It is immutable once
// it is part of a version.
type node struct {
	name      string // of the field; the encoded value for an element of a set
	value     doc.Raw
	kind      kind
	preferred bool // written by the preferred cluster

	// Each has one dot, or those of the concurrent writes that were merged.
	created Clock
	changed Clock // the last change of the value or of anything in it

	children []*node  // of an object or a set, in the order of members
	counter  *counter // of a counter
}

// members yields the names and values of the children that n must have.
func (n *node) members() iter.Seq2[string, doc.Raw] {
	return func(yield func(string, doc.Raw) bool) {
		if n.kind != kindObject && n.kind != kindSet {
			return
		}
		seen := map[string]bool{}
		for it := n.value.Iter(); it.Next(); {
			name := string(it.Key())
			if n.kind == kindSet {
				name = string(it.Value())
				if seen[name] {
					continue
				}
				seen[name] = true
			}
			if !yield(name, it.Value()) {
				return
			}
		}
	}
}

func (n *node) childrenByName() map[string]*node {
	byName := make(map[string]*node, len(n.children))
	for _, child := range n.children {
		byName[child.name] = child
	}
	return byName
}

// recorder attributes the differences between two bodies to a write.
type recorder struct {
	write    Write
	dots     Clock // for what has changed
	existing bool  // counters start at their values, not at zero
}

// record returns the node for a value that replaces old, which may be nil.
func (r recorder) record(rules Rules, old *node, name string, value doc.Raw) *node {
	if old != nil && old.value.Equal(value) {
		return old
	}
	n := &node{name: name, value: value, kind: rules.kind, created: r.dots, changed: r.dots}
	n.preferred = rules.prefer != "" && (rules.prefer == r.write.Name || rules.prefer == r.write.Cluster)
	if !n.kind.accepts(value) {
		n.kind = kindRegister
	}
	// A counter that stops being one loses its totals, like one that is removed.
	if old != nil && (old.kind != kindCounter || n.kind == kindCounter) {
		n.created = old.created
	}

	switch {
	case old == nil || !n.kind.accepts(old.value):
		old = &node{}
	case old.kind != n.kind:
		// The rule has changed. What the old value has is not this write's doing.
		old = recorder{dots: old.changed, existing: true}.record(rules, nil, name, old.value)
	}

	if n.kind == kindCounter && r.existing {
		n.counter = &counter{base: exact(value)}
	} else if n.kind == kindCounter {
		n.counter = old.counter.set(r.write.Dot, exact(value))
	}
	before := old.childrenByName()
	for name, member := range n.members() {
		memberRules := Rules{kind: kindRegister}
		if n.kind == kindObject {
			memberRules = rules.field(name)
		}
		n.children = append(n.children, r.record(memberRules, before[name], name, member))
	}
	return n
}
