package mongo

import (
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// difference is the updateDescription of a change event. Applied to the old version it gives the new one,
// except for the order of fields. It is found by comparing the versions. The comparison stops at the paths
// that the update names, so a value that the update set is reported whole.
type difference struct {
	updated     []byte // names and values
	updates     int
	removed     []byte // names
	removals    int
	truncated   []byte // documents
	truncations int
	ambiguous   []byte // paths that can be read in two ways, and their parts
	ambiguities int
}

// path is where a value lies in a document.
type path struct {
	text      string // with dots between the parts
	parts     []byte // names, and numbers of elements
	n         int
	ambiguous bool       // a name looks like a number, or has a dot
	named     [][]string // the remaining parts of the update's paths that lead here
}

func (p path) field(name string) path {
	_, err := strconv.ParseUint(name, 10, 64)
	ambiguous := err == nil || strings.Contains(name, ".")
	return p.with(name, doc.AppendString(nil, name), ambiguous, func(part string) bool { return part == name })
}

// element is the path of an array's element. added says that the old array was shorter.
func (p path) element(i int, added bool) path {
	index := strconv.Itoa(i)
	return p.with(index, doc.AppendInt(nil, int64(i)), false, func(part string) bool {
		return part == index || strings.HasPrefix(part, "$") || part == "" && added
	})
}

func (p path) with(text string, part []byte, ambiguous bool, matches func(string) bool) path {
	if p.n > 0 {
		text = p.text + "." + text
	}
	next := path{text: text, parts: append(slices.Clip(p.parts), part...), n: p.n + 1, ambiguous: p.ambiguous || ambiguous}
	for _, rest := range p.named {
		if matches(rest[0]) {
			next.named = append(next.named, rest[1:])
		}
	}
	return next
}

// report records a path of the description, and returns its text.
func (d *difference) report(p path) string {
	if p.ambiguous {
		d.ambiguous = append(doc.AppendArrayHead(doc.AppendString(d.ambiguous, p.text), p.n), p.parts...)
		d.ambiguities++
	}
	return p.text
}

// describeUpdate is {updatedFields, removedFields, truncatedArrays}, and if wanted disambiguatedPaths.
// paths are those of api.ChangedPaths; empty: they were not recorded.
func describeUpdate(was, is doc.Raw, paths string, disambiguated bool) doc.Raw {
	var root path
	for text := range strings.SplitSeq(paths, "\x00") {
		if text != "" {
			root.named = append(root.named, strings.Split(text, "."))
		}
	}
	var d difference
	d.maps(root, was, is)
	fields := 3
	if disambiguated {
		fields = 4
	}
	out := doc.AppendString(doc.AppendMapHead(nil, fields), "updatedFields")
	out = append(doc.AppendMapHead(out, d.updates), d.updated...)
	out = append(doc.AppendArrayHead(doc.AppendString(out, "removedFields"), d.removals), d.removed...)
	out = append(doc.AppendArrayHead(doc.AppendString(out, "truncatedArrays"), d.truncations), d.truncated...)
	if disambiguated {
		out = append(doc.AppendMapHead(doc.AppendString(out, "disambiguatedPaths"), d.ambiguities), d.ambiguous...)
	}
	return out
}

func (d *difference) maps(at path, was, is doc.Raw) {
	for it := is.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		if old, there := doc.Field(was, name); !there || !old.Equal(v) {
			d.value(at.field(name), old, v)
		}
	}
	for it := was.Iter(); it.Next(); {
		if _, there := doc.Field(is, string(it.Key())); !there {
			d.removed = doc.AppendString(d.removed, d.report(at.field(string(it.Key()))))
			d.removals++
		}
	}
}

// value reports a changed value. was is nil if the value is new.
func (d *difference) value(at path, was, is doc.Raw) {
	kind, named := is.Kind(), len(at.named) > 0
	switch {
	case was.Kind() != kind, kind != doc.KindMap && kind != doc.KindArray:
	case slices.ContainsFunc(at.named, func(rest []string) bool { return len(rest) == 0 }): // the update set it
	case kind == doc.KindMap && (named || was.Len() > 0 && is.Len() > 0):
		d.maps(at, was, is)
		return
	case kind == doc.KindArray && was.Len() > 0 && (named && elementsNamed(at, was, is) || !named && mostlyKept(was, is)):
		d.arrays(at, was, is)
		return
	}
	d.updated = append(doc.AppendString(d.updated, d.report(at)), is...)
	d.updates++
}

// elementsNamed reports whether the update's paths name every changed element of an array. MongoDB reports
// the whole array if $slice moves elements, or if $[] changes several.
func elementsNamed(at path, was, is doc.Raw) bool {
	each := slices.ContainsFunc(at.named, func(rest []string) bool { return strings.HasPrefix(rest[0], "$[") })
	a, b, changed := was.Iter(), is.Iter(), 0
	for i := 0; a.Next(); i++ {
		if !b.Next() {
			return false
		}
		if a.Value().Equal(b.Value()) {
			continue
		}
		if changed++; each && changed > 1 || len(at.element(i, false).named) == 0 {
			return false
		}
	}
	return true
}

// mostlyKept reports whether an array that the update does not name is better described by its elements.
func mostlyKept(was, is doc.Raw) bool {
	same := 0
	for a, b := was.Iter(), is.Iter(); a.Next() && b.Next(); {
		if was, is := a.Value(), b.Value(); was.Equal(is) || was.Len() > 0 && is.Len() > 0 && was.Kind() == doc.KindMap && is.Kind() == doc.KindMap {
			same++ // at least in part
		}
	}
	return same > 0 && (is.Len() >= was.Len() || same == is.Len())
}

// arrays reports changed and added elements, and a smaller length.
func (d *difference) arrays(at path, was, is doc.Raw) {
	a, b := was.Iter(), is.Iter()
	for i := 0; b.Next(); i++ {
		var old doc.Raw
		if a.Next() {
			old = a.Value()
		}
		if old != nil && old.Equal(b.Value()) {
			continue
		}
		element := at.element(i, old == nil)
		padding := old == nil && isNull(b.Value()) && len(at.named) > 0 && len(element.named) == 0 && i+1 < is.Len()
		if !padding {
			d.value(element, old, b.Value())
		}
	}
	if is.Len() < was.Len() {
		d.truncated = doc.AppendString(doc.AppendString(doc.AppendMapHead(d.truncated, 2), "field"), d.report(at))
		d.truncated = doc.AppendInt(doc.AppendString(d.truncated, "newSize"), int64(is.Len()))
		d.truncations++
	}
}
