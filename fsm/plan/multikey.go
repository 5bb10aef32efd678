package plan

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// combinable returns the predicates that may bound a multikey index together. {"l.a": 1, "l.b": 2} also matches if
// two elements of l have one value each, and then no key has both. So among fields that may lead through the same
// array only the first is bounded, unless one $elemMatch compares them.
func (x *Index) combinable(all []query.Predicate) []query.Predicate {
	if x.Traits&index.Multikey == 0 || !x.PerElement() {
		return all
	}
	fields := x.Spec().Fields
	for i := range fields {
		var related []string // the field, and those after it that begin with the same name
		for _, f := range fields[i:] {
			if firstName(f.Path) == firstName(fields[i].Path) {
				related = append(related, f.Path)
			}
		}
		if len(related) == 1 || x.leader(fields[i].Path) != i {
			continue
		}
		element, together := sharedElement(all, related)
		all = slices.DeleteFunc(slices.Clone(all), func(a query.Predicate) bool {
			at := slices.Index(related, a.Path)
			return at >= together || at >= 0 && element != nil && a.Element != element
		})
	}
	return all
}

// decidesMultikey reports whether every entry that a scan finds in a multikey index belongs to a matching document.
// That holds if the filter is one positive predicate for each bounded field, because any element satisfies it
// regardless of the others. A path with a number is excluded: it has keys for more values than the filter compares.
func (r *planner) decidesMultikey(w *IndexScan) bool {
	x := w.Index
	if !r.whole || x.Traits&^index.Lossy != index.Multikey || x.Unordered() || len(r.all) != w.Bound ||
		!r.boundsAreExact(w) {
		return false
	}
	return !slices.ContainsFunc(r.all, func(a query.Predicate) bool {
		_, positive := compared[a.Kind]
		return !positive || a.Element != nil || slices.ContainsFunc(strings.Split(a.Path, "."), isPosition)
	})
}

func isPosition(name string) bool {
	_, ok := doc.ParseIndex(name)
	return ok
}

func firstName(path string) string {
	name, _, _ := strings.Cut(path, ".")
	return name
}

// leader returns the position of the first field that begins with the same name as a path.
func (x *Index) leader(path string) int {
	return slices.IndexFunc(x.Spec().Fields, func(f api.IndexField) bool { return firstName(f.Path) == firstName(path) })
}

// sharedElement returns the $elemMatch that compares the longest prefix of paths, and the length of that prefix. It
// returns nil and 1 if none compares two. The paths must diverge directly inside the element, or they might lead
// through another array there.
func sharedElement(all []query.Predicate, paths []string) (element *query.Element, most int) {
	most = 1
	for _, a := range all {
		if a.Element == nil || a.Path != paths[0] {
			continue
		}
		var names []string
		for _, path := range paths {
			inner, inside := strings.CutPrefix(path, a.Element.Path+".")
			if !inside || slices.Contains(names, firstName(inner)) ||
				!slices.Contains(a.Element.Paths, path) {
				break
			}
			names = append(names, firstName(inner))
		}
		if len(names) > most {
			element, most = a.Element, len(names)
		}
	}
	return element, most
}
