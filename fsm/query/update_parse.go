package query

import (
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// change is one operator on one path.
type change struct {
	at    *queryPath
	parts []part
	op    *modifier
	value doc.Raw // the operand, if it is a plain value
	extra any     // what the modifier's parse function prepared
	other []part  // the other end of a $rename
}

// modifier is an operator of updates.
type modifier struct {
	name string
	// parse reads the operand, beyond a plain value.
	parse func(b *updateParser, c *change) error
	run   modification
	// makes is set if the operator creates a value that is missing.
	makes bool
	// strict: it fails where its path cannot be.
	strict bool
}

// modification returns the new value, or nil for none. old is nil if there was none.
type modification func(w *updater, c *change, old doc.Raw) (doc.Raw, error)

// modifiers has every operator of updates by its name. Groups add theirs when the
// program starts.
var modifiers = map[string]*modifier{}

func modify(group ...*modifier) {
	for _, m := range group {
		modifiers[m.name] = m
	}
}

// updateParser reads one update.
type updateParser struct {
	*parser
	out     *Update
	filters map[string]*arrayFilter
}

// arrayFilter selects the elements to which $[name] refers.
type arrayFilter struct {
	name string
	root *node // of a document whose only field is the element, under the name
	used bool
}

// operators reads a map of operators.
func (b *updateParser) operators(update doc.Raw) error {
	var top *queryPath
	for it := update.Iter(); it.Next(); {
		name := string(it.Key())
		at := top.field(name)
		op := modifiers[name]
		switch {
		case op == nil:
			return at.bad(codeFailedToParse, "%q is no operator of updates: expected one such as $set or $inc", clip(name))
		case it.Value().Kind() != doc.KindMap:
			return at.bad(codeFailedToParse, "%s wants a document of fields, not %s", name, it.Value().Kind().Phrase())
		}
		for it := it.Value().Iter(); it.Next(); {
			if err := b.change(at.field(string(it.Key())), op, string(it.Key()), it.Value()); err != nil {
				return err
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(b.filters)) {
		if !b.filters[name].used {
			return top.bad(codeFailedToParse, "no path of the update uses the array filter for %q", clip(name))
		}
	}
	slices.SortStableFunc(b.out.changes, comparePaths)
	return disjoint(b.out.changes)
}

// change reads an operator's operand for one path.
func (b *updateParser) change(at *queryPath, op *modifier, path string, v doc.Raw) error {
	if err := b.enter(at, 1); err != nil {
		return err
	}
	parts, err := b.path(at, path)
	if err != nil {
		return err
	}
	if first := parts[0].name; op.makes && strings.HasPrefix(first, "$") {
		switch {
		case !b.Foreign || doc.IsReservedName(first):
			return at.bad(codeDollarName, "the name of a document's field cannot begin with $")
		case len(parts) == 1 && op != setOnInsert:
			b.out.insertOnly = at
		}
	}
	c := &change{at: at, parts: parts, op: op, value: v}
	b.out.changes = append(b.out.changes, c)
	if op.parse != nil {
		return op.parse(b, c)
	}
	return nil
}

// replacement reads a document that takes the place of another.
func (b *updateParser) replacement(update doc.Raw) error {
	var top *queryPath
	for it := update.Iter(); it.Next(); {
		if name := string(it.Key()); strings.HasPrefix(name, "$") {
			if b.Foreign && !doc.IsReservedName(name) {
				b.out.insertOnly = top.field(clip(name))
			} else if _, kept := b.keptName(name[1:]); b.Foreign || kept <= keptID {
				return top.field(clip(name)).bad(codeDollarName, "the name of a document's field cannot begin with $: an update is either a document or operators")
			}
		}
	}
	split := doc.Form2.SplitMeta
	if b.Foreign {
		split = doc.SplitForeign
	}
	var err error
	if _, b.out.replacement, err = split(update); err != nil {
		return top.bad(codeBadValue, "%v", err)
	}
	b.out.id, _ = doc.Field(update, doc.FieldID)
	return nil
}

// arrayFilters reads the filters that $[name] refers to.
func (b *updateParser) arrayFilters(list doc.Raw) error {
	at := (*queryPath)(nil).field("arrayFilters")
	if list == nil {
		return nil
	}
	if list.Kind() != doc.KindArray {
		return at.bad(codeTypeMismatch, "array filters are an array of filters, not %s", list.Kind().Phrase())
	}
	b.filters = map[string]*arrayFilter{}
	b.inner++ // names are those of an element
	defer func() { b.inner-- }()
	for it, i := list.Iter(), 0; it.Next(); i++ {
		here := at.element(i)
		if it.Value().Kind() != doc.KindMap {
			return here.bad(codeTypeMismatch, "an array filter is a document, not %s", it.Value().Kind().Phrase())
		}
		root, err := b.filter(here, it.Value(), 1)
		if err != nil {
			return err
		}
		name, other := root.identifiers("")
		switch {
		case other != "":
			return here.bad(codeFailedToParse, "an array filter speaks of one name, this one of %q and %q", clip(name), clip(other))
		case name == "":
			return here.bad(codeFailedToParse, "an array filter needs the name that it is for")
		case !isIdentifier(name):
			return here.bad(codeBadValue, "the name in an array filter is letters and digits and begins with a small letter, unlike %q", clip(name))
		case b.filters[name] != nil:
			return here.bad(codeFailedToParse, "there is another array filter for %q", clip(name))
		}
		b.filters[name] = &arrayFilter{name: name, root: root}
	}
	return nil
}

// identifiers are the first names of a filter's paths: the first one, and one that
// differs from it.
func (n *node) identifiers(name string) (first, other string) {
	if len(n.path.names) > 0 {
		if name != "" && n.path.names[0] != name {
			return name, n.path.names[0]
		}
		return n.path.names[0], ""
	}
	for _, kid := range n.kids {
		if name, other = kid.identifiers(name); other != "" {
			break
		}
	}
	return name, other
}

func isIdentifier(name string) bool {
	for i := range len(name) {
		c := name[i]
		if (c < 'a' || c > 'z') && (i == 0 || (c < 'A' || c > 'Z') && (c < '0' || c > '9')) {
			return false
		}
	}
	return name != ""
}
