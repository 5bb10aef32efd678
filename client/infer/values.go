package infer

import (
	"regexp"

	"github.com/impossibledb/idb/client/doc"
)

var (
	// identifier matches the names that people give to fields.
	identifier = regexp.MustCompile(`^[\pL_][\pL\pM\d_ -]{0,63}$`)
	// generated matches names with as many digits as dates, account numbers and random keys have.
	generated = regexp.MustCompile(`(\d.*){4}`)
)

// ForgetValues removes what the schema knows about values: enumerations, ranges, and the field names that are
// probably data. Such a name does not look like an identifier, or is in at most half of the objects at a
// nested path whose fields all have one type. Call it after the last Add.
func (s *Schema) ForgetValues() { s.root.forgetValues(true) }

func (n *node) forgetValues(root bool) {
	if n == nil {
		return
	}
	n.enum, n.freeText, n.min, n.max = nil, true, nil, nil
	keyed := !root && n.hasOneFieldType()
	data := map[*node]bool{}
	for name, f := range n.fields {
		if !identifier.MatchString(name) || generated.MatchString(name) || keyed && 2*f.count <= n.objects {
			data[f] = true
		}
	}
	if len(data) > 0 && n.other == nil {
		n.other = &node{}
	}
	n.foldFields(func(f *node) bool { return data[f] })
	for _, f := range n.fields {
		f.forgetValues(false)
	}
	n.items.forgetValues(false)
	n.other.forgetValues(false)
}

// hasOneFieldType reports whether all fields have the same kinds, apart from null.
func (n *node) hasOneFieldType() bool {
	var kinds uint32
	for _, f := range n.fields {
		own := f.kinds &^ (1 << doc.KindNull)
		if kinds != 0 && own != 0 && own != kinds {
			return false
		}
		kinds |= own
	}
	return true
}
