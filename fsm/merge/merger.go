package merge

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
)

// candidate is what a version has at one path. The node is nil if it has nothing.
type candidate struct {
	version *version
	*node
}

// merger merges concurrent versions, and collects the values that lose.
type merger struct {
	conflicts []Conflict
}

// merge returns the value at a path, or nil if there is none.
func (m *merger) merge(path []string, all []candidate) *node {
	if len(all) == 1 {
		return all[0].node
	}
	var contenders, removed []candidate
	var remover *version
	for _, c := range current(all) {
		if _, by := surviving(c.created, all, func(n *node) Clock { return n.created }); by != nil {
			removed, remover = append(removed, c), by
		} else {
			contenders = append(contenders, c)
		}
	}
	if len(contenders) == 0 {
		for _, c := range removed {
			m.lose(path, Side{Dot: remover.dot}, c)
		}
		return nil
	}

	slices.SortStableFunc(contenders, byPrecedence)
	result, losers := m.combine(path, contenders)
	for _, c := range contenders {
		result.created = result.created.Join(c.created)
	}
	for _, c := range slices.Concat(losers, removed) {
		m.lose(path, Side{result.changed.latest(), result.value}, c)
	}
	return result
}

// current returns the values that no version has overwritten, each with those of
// its changes for which that is so.
func current(all []candidate) []candidate {
	var present, live []candidate
	for _, c := range all {
		if c.node == nil {
			continue
		}
		present = append(present, c)
		n := *c.node
		n.changed, _ = surviving(c.changed, all, func(n *node) Clock { return n.changed })
		if len(n.changed) > 0 {
			live = append(live, candidate{c.version, &n})
		}
	}
	if len(live) == 0 && len(present) > 0 && len(present) == len(all) {
		// Each value was dropped by another version. The weakest may only have lost an
		// earlier merge, whereas the strongest must have been overwritten.
		return []candidate{slices.MaxFunc(present, byPrecedence)}
	}
	return live
}

// surviving returns the dots that every version either has at this path or has not
// seen. If there are others, it also returns a version that has dropped one.
func surviving(dots Clock, all []candidate, dotsOf func(*node) Clock) (kept Clock, droppedBy *version) {
	kept = dots.Join(nil)
	for _, c := range all {
		for cluster, time := range dots {
			if c.version.clock[cluster] >= time && (c.node == nil || dotsOf(c.node)[cluster] != time) {
				delete(kept, cluster)
				droppedBy = c.version
			}
		}
	}
	return kept, droppedBy
}

// byPrecedence sorts the winner first.
func byPrecedence(a, b candidate) int {
	switch {
	case a.preferred && !b.preferred:
		return -1
	case b.preferred && !a.preferred:
		return 1
	}
	return b.changed.latest().compare(a.changed.latest())
}

// combine merges the values that are of the first one's kind. It returns a new
// node, and the values that this does not account for.
func (m *merger) combine(path []string, contenders []candidate) (*node, []candidate) {
	first := contenders[0]
	result := *first.node
	var merged, losers []candidate
	for _, c := range contenders {
		if first.mergesWith(c.node) {
			merged = append(merged, c)
			result.changed = result.changed.Join(c.changed)
		} else {
			losers = append(losers, c)
		}
	}
	if len(merged) == 1 {
		return &result, losers
	}

	switch result.kind {
	case kindRegister:
		losers = append(losers, repeated(merged)...)
	case kindObject, kindSet:
		m.mergeChildren(path, &result, merged)
	case kindCounter:
		result.counter = joinCounters(merged)
		result.value = number(result.counter.sum(), merged)
		if result.value == nil {
			winner := *first.node
			return &winner, contenders[1:]
		}
		for _, c := range merged {
			if base := c.counter.base; base != nil && base.Cmp(result.counter.base) != 0 {
				losers = append(losers, c)
			}
		}
	case kindMin, kindMax:
		for _, c := range merged {
			order := doc.Compare(c.value, result.value)
			if result.kind == kindMin && order < 0 || result.kind == kindMax && order > 0 {
				result.value = c.value
			}
		}
	}
	return &result, losers
}

// repeated returns those of some equal values that the first one may not account for. Two clusters that add the
// same to a number or an array have equal results, and keeping one loses an addition.
func repeated(equal []candidate) (losers []candidate) {
	var seen Clock
	for _, c := range equal {
		if !c.mayBeAddition() || mutant.On(mutant.LinkEqualUnlisted) {
			continue
		}
		if seen != nil && !seen.shares(c.changed) {
			losers = append(losers, c)
		}
		seen = seen.Join(c.changed)
	}
	return losers
}

// mayBeAddition reports whether an increment or a push may have resulted in a value. Bodies do not tell.
func (c candidate) mayBeAddition() bool {
	if copied := c.version.root.created; copied[beforeLink] != 0 && copied.Includes(c.changed) {
		return false
	}
	isNew := c.created.Includes(c.changed)
	if kind := c.value.Kind(); kind == doc.KindArray || kind == doc.KindMap {
		return !isNew || c.value.Len() > 0
	}
	number := exact(c.value)
	return number != nil && (!isNew || number.Sign() != 0)
}

// mergesWith reports whether the result of n's rule accounts for o too.
func (n *node) mergesWith(o *node) bool {
	switch n.kind {
	case kindRegister:
		return n.value.Equal(o.value)
	case kindMin, kindMax:
		return n.kind == o.kind && doc.SameClass(n.value, o.value)
	}
	return n.kind == o.kind
}

// mergeChildren sets the children and the value of an object or a set.
func (m *merger) mergeChildren(path []string, result *node, parents []candidate) {
	var names []string
	byName := map[string][]candidate{}
	sorted := result.kind == kindObject
	for i, parent := range parents {
		sorted = sorted && slices.IsSortedFunc(parent.children, func(a, b *node) int { return strings.Compare(a.name, b.name) })
		for _, child := range parent.children {
			if byName[child.name] == nil {
				names = append(names, child.name)
				for _, p := range parents {
					byName[child.name] = append(byName[child.name], candidate{version: p.version})
				}
			}
			byName[child.name][i].node = child
		}
	}
	if sorted {
		slices.Sort(names)
	}

	result.children = nil
	var members []byte
	for _, name := range names {
		var child *node
		if result.kind == kindSet {
			child = mergeElement(byName[name])
		} else if child = m.merge(append(path, name), byName[name]); child != nil {
			members = doc.AppendString(members, name)
		}
		if child != nil {
			result.children = append(result.children, child)
			members = append(members, child.value...)
		}
	}
	head := doc.AppendMapHead
	if result.kind == kindSet {
		head = doc.AppendArrayHead
	}
	result.value = append(head(nil, len(result.children)), members...)
}

// mergeElement returns an element of a set, unless every addition of it was removed.
func mergeElement(all []candidate) *node {
	live := current(all)
	if len(live) == 0 {
		return nil
	}
	element := *live[0].node
	for _, c := range live[1:] {
		element.changed = element.changed.Join(c.changed)
	}
	return &element
}
