// Package sensitive finds personal data and secrets in the plain fields of documents.
//
// It reports field paths and counts, and keeps no value. Encrypted fields are binary values, which it
// does not inspect.
package sensitive

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

const (
	maxText    = 16 << 10 // bytes of a string that are inspected
	maxTallies = 10_000   // documents whose field names are data have unlimited paths
	minWeak    = 3        // valid values that a weak detector needs in one field
)

// Finding is a field with sensitive values.
type Finding struct {
	// Path is dotted, without array indexes. A field name that is sensitive itself is replaced by *.
	Path   string
	Kind   Kind
	Values int // that were found
}

// Scanner inspects the documents of one collection. The zero value is ready for use.
type Scanner struct {
	tallies map[source]tally
}

type source struct {
	path     string
	detector int
}

// tally counts the values that have a detector's shape, and those among them that are valid.
type tally struct{ shaped, valid int }

// Add inspects a document.
func (s *Scanner) Add(id string, body doc.Raw) {
	if !doc.IsTypedID(id) {
		s.text("_id", "", id)
	}
	s.value("", "", body)
}

// value inspects a value of the field that has a path and a plainName.
func (s *Scanner) value(path, name string, v doc.Raw) {
	switch v.Kind() {
	case doc.KindString:
		text, _ := v.Text()
		s.text(path, name, string(text[:min(len(text), maxText)]))
	case doc.KindInt:
		if n, _ := v.Int(); n >= 1e6 {
			s.text(path, name, strconv.FormatInt(n, 10))
		}
	case doc.KindArray:
		for it := v.Iter(); it.Next(); {
			s.value(path, name, it.Value())
		}
	case doc.KindMap:
		if path != "" {
			path += "."
		}
		for it := v.Iter(); it.Next(); {
			key := string(it.Key())
			if s.text(path+"*", "", key) {
				key = "*"
			}
			s.value(path+key, plainName(key), it.Value())
		}
	}
}

// text counts the candidates in a text, and reports whether it has any.
func (s *Scanner) text(path, name, text string) (found bool) {
	word := len(text) < 20 && !strings.ContainsAny(text, "0123456789@") // only a field's name can make it sensitive
	for i, d := range detectors {
		if d.field == nil && word || d.field != nil && !d.field.MatchString(name) {
			continue
		}
		shaped, valid := d.check(text)
		if shaped {
			s.count(source{path, i}, valid)
			found = true
		}
	}
	return found
}

func (d *detector) check(text string) (shaped, valid bool) {
	for _, at := range d.pattern.FindAllStringIndex(text, -1) {
		if !standsAlone(text, at[0], at[1]) {
			continue
		}
		if d.valid == nil || d.valid(text[at[0]:at[1]]) {
			return true, true
		}
		shaped = true
	}
	return shaped, false
}

func (s *Scanner) count(from source, valid bool) {
	t, known := s.tallies[from]
	if !known && len(s.tallies) >= maxTallies {
		return
	}
	t.shaped++
	if valid {
		t.valid++
	}
	if s.tallies == nil {
		s.tallies = map[source]tally{}
	}
	s.tallies[from] = t
}

// Findings returns the sensitive fields by path. One in ten random numbers has a correct check digit, so
// personal data counts only if most values of its shape in the field are valid. One secret is enough.
func (s *Scanner) Findings() []Finding {
	counts := map[Finding]int{}
	for from, t := range s.tallies {
		d := &detectors[from.detector]
		if d.kind.Secret && t.valid > 0 || 2*t.valid > t.shaped && (!d.weak || t.valid >= minWeak) {
			f := Finding{Path: from.path, Kind: d.kind}
			counts[f] = max(counts[f], t.valid)
		}
	}
	all := slices.SortedFunc(maps.Keys(counts), func(a, b Finding) int {
		return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Kind.Name, b.Kind.Name))
	})
	for i, f := range all {
		all[i].Values = counts[f]
	}
	return all
}
