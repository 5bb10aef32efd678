package plan

import (
	"bytes"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
)

// Cover serves an index-only (covered) plan. It builds documents from index entries, with the fields that the query
// reads, so the same operators run over entries and over documents. An index with included fields stores these
// documents. For any other index, Cover decodes the keys.
type Cover struct {
	index         *Index
	stored        bool      // the entries store all that the query reads
	needsID       bool      // the query reads document IDs
	showID        bool      // its result may contain them
	testID        bool      // its filter may read them
	fields        []covered // sorted by name
	shown         []int     // the index fields whose values are returned
	fetchFraction float64   // estimated fraction of the entries that do not determine those values
}

type covered struct {
	field int // of the index
	names []string
}

// cover returns the Cover with which an index serves the query, or nil if the index does not cover it. A key does not
// record the order of a document's fields, so at most one field may be returned. That order does not matter to a
// $group.
func (q *Query) cover(x *Index) *Cover {
	if !q.FieldsOnly || q.Sort.Natural() != 0 || x.IsOrder() { // no entry has both fields and the position
		return nil
	}
	if named, ok := q.stored(x); ok {
		return &Cover{index: x, stored: true, needsID: named}
	}
	if !x.hasExactKeys() || x.Unordered() {
		return nil
	}
	read, ok := q.Filter.Paths()
	if !ok {
		return nil
	}
	if q.Sort != nil {
		by, ok := q.Sort.Fields()
		if !ok {
			return nil
		}
		for _, f := range by {
			if !isID(f.Path) {
				read = append(read, f.Path)
			}
		}
	}
	var shown []string
	showID := q.Fields != nil
	switch {
	case q.Values != nil:
		path, ok := q.Values.Path()
		if !ok {
			return nil
		}
		shown, showID = append(shown, path), isID(path)
	case q.Group != nil:
		if shown, ok = q.Group.Reads(); !ok {
			return nil
		}
		showID = slices.ContainsFunc(shown, isID)
		shown = slices.DeleteFunc(shown, isID)
	case q.Fields != nil:
		if shown, ok = q.Fields.Paths(); !ok {
			return nil
		}
	}
	if len(shown) > 1 && q.Group == nil || len(shown) > 0 && x.Traits&index.Lossy != 0 && !mutant.On(mutant.PlanCoverWrites) {
		return nil
	}
	tested, known := q.Filter.Reads()
	c := &Cover{index: x, needsID: true, showID: showID, testID: !known || slices.ContainsFunc(tested, isID)}
	all := append(read, shown...)
	slices.Sort(all)
	all = slices.Compact(all)
	for i, path := range all {
		if index.IsTime(path) { // a body has no system fields, and its own field of this name is not the index's
			return nil
		}
		field := x.field(path)
		if field < 0 || index.BodyPath(path) != path || slices.ContainsFunc(all[:i], func(o string) bool { return strings.HasPrefix(path, o+".") }) {
			return nil
		}
		if slices.Contains(shown, path) {
			c.shown = append(c.shown, field)
			if x.Stats != nil {
				c.fetchFraction = min(1, c.fetchFraction+x.Stats.nulls(field))
			}
		}
		c.fields = append(c.fields, covered{field, strings.Split(path, ".")})
	}
	slices.SortFunc(c.fields, func(a, b covered) int { return slices.Compare(a.names, b.names) })
	return c
}

// isID reports whether a path leads to a document's ID, which every entry has.
func isID(path string) bool {
	name, _, _ := strings.Cut(path, ".")
	return name == doc.FieldID
}

// NeedsID reports whether the documents need their IDs, in addition to what Body returns.
func (c *Cover) NeedsID() bool { return c.needsID }

// Deciding returns the length of the prefix of an entry's key from which Body builds the document. It is 0 if the
// document comes from what the entry stores, or if the filter or the result may use its ID.
func (c *Cover) Deciding(key []byte) int {
	if c.stored || c.showID || c.testID {
		return 0
	}
	last := -1
	for _, f := range c.fields {
		last = max(last, f.field)
	}
	return len(c.index.Prefix(key, last+1))
}

// Serves reports whether Body can replace the document with this ID. An ID does not preserve the encoding of its
// value, such as 1 or 1.0, unless it is a string or an ObjectId.
func (c *Cover) Serves(id string) bool {
	if !c.showID || !doc.IsTypedID(id) {
		return true
	}
	v, err := doc.IDValue(id)
	return err == nil && v.Kind() == doc.KindObjectID
}

// CoverFilter returns a Cover of the plan's first index for the filter alone, or nil if the filter needs the
// documents.
func (p *Plan) CoverFilter(f *query.Filter) *Cover {
	return (&Query{Filter: f, FieldsOnly: true}).cover(p.Scans[0].Index)
}

// AppendSortKey appends the sort key (query.Sort.AppendKey) of the document that has an entry of an ordered plan.
func (p *Plan) AppendSortKey(dst, entry []byte) []byte {
	w := &p.Scans[0]
	for _, by := range w.by {
		rest := entry
		for _, f := range w.Index.Spec().Fields {
			n := doc.OrderedKeyLen(rest, flipOf(f.Descending))
			if f.Path == by.Path {
				flip := flipOf(f.Descending != by.Down)
				for _, b := range rest[:n] {
					dst = append(dst, b^flip)
				}
				break
			}
			rest = rest[n:]
		}
	}
	return dst
}

// HasTies reports whether the entries of an ordered plan have only a prefix of the sort key. The insertion order that
// breaks its ties is in the documents.
func (p *Plan) HasTies(s *query.Sort) bool {
	return s.Natural() != 0 && len(p.Scans) > 0 && !p.Scans[0].Index.IsOrder()
}

// EntryPart returns the part of a sort key that AppendSortKey finds in an entry.
func (p *Plan) EntryPart(key []byte) []byte {
	n := 0
	for _, by := range p.Scans[0].by {
		n += doc.OrderedKeyLen(key[n:], flipOf(by.Down))
	}
	return key[:n]
}

// flipOf returns the mask with which the bytes of a key are XORed.
func flipOf(descending bool) byte {
	if descending {
		return 0xff
	}
	return 0
}

// stored reports whether the index's entries store all that the query reads (ok), and whether the query reads
// document IDs (named).
func (q *Query) stored(x *Index) (named, ok bool) {
	if len(x.Spec().Include) == 0 {
		return false, false
	}
	named = q.Fields != nil // a projection returns the ID
	has := func(paths []string, ok bool) bool {
		named = named || slices.ContainsFunc(paths, isID)
		return ok && !slices.ContainsFunc(paths, func(path string) bool { return !x.Stores(path) })
	}
	ok = has(q.Filter.Reads()) && (q.Sort == nil || has(q.Sort.Reads())) && (q.Values == nil || has(q.Values.Reads())) &&
		(q.Group == nil || has(q.Group.Reads())) && (q.Fields == nil || has(q.Fields.Paths()))
	return named, ok
}

// field returns the position of a path among the index's fields, or -1.
func (x *Index) field(path string) int {
	return slices.IndexFunc(x.Spec().Fields, func(f api.IndexField) bool { return f.Path == path })
}

// hasExactKeys reports whether the index has one entry for each of its documents, with untruncated values.
func (x *Index) hasExactKeys() bool { return x.Traits&^index.Lossy == 0 }

// Body builds a document from an entry's key and stored fields. ok is false if the entry does not determine it, and
// the caller must fetch the document.
func (c *Cover) Body(key []byte, stored doc.Raw) (body doc.Raw, ok bool) {
	if c.stored {
		return stored, len(stored) > 0
	}
	values := make([]doc.Raw, len(c.index.Spec().Fields))
	for i, f := range c.index.Spec().Fields {
		n := doc.OrderedKeyLen(key, flipOf(f.Descending))
		if n == 0 {
			return nil, false
		}
		part := key[:n]
		key = key[n:]
		if !slices.ContainsFunc(c.fields, func(f covered) bool { return f.field == i }) {
			continue
		}
		if f.Descending {
			part = bytes.Clone(part)
			for j := range part {
				part[j] = ^part[j]
			}
		}
		var err error
		if values[i], _, err = doc.DecodeOrderedKey(part); err != nil {
			return nil, false
		}
		if slices.Contains(c.shown, i) && (values[i].IsNull() || values[i].Kind() == doc.KindUndefined) {
			return nil, false
		}
	}
	return appendCovered(nil, c.fields, values, 0), true
}

// appendCovered appends an object of the fields, whose first depth names are equal.
func appendCovered(dst doc.Raw, fields []covered, values []doc.Raw, depth int) doc.Raw {
	n := 0
	for i := range fields {
		if i == 0 || fields[i].names[depth] != fields[i-1].names[depth] {
			n++
		}
	}
	dst = doc.AppendMapHead(dst, n)
	for from := 0; from < len(fields); {
		name := fields[from].names[depth]
		to := from + 1
		for to < len(fields) && fields[to].names[depth] == name {
			to++
		}
		dst = doc.AppendString(dst, name)
		if len(fields[from].names) == depth+1 {
			dst = append(dst, values[fields[from].field]...)
		} else {
			dst = appendCovered(dst, fields[from:to], values, depth+1)
		}
		from = to
	}
	return dst
}
