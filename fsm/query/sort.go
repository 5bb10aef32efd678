package query

import (
	"bytes"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
)

// Sort puts documents in order. It is read only and safe for concurrent use.
type Sort struct {
	keys    []sortKey
	natural int8        // the last key is the insertion order, or with -1 its reverse; 0: it is not
	index   *indexOrder // nil: an ordinary sort
	raw     doc.Raw
	opts    Options
}

type sortKey struct {
	path path
	meta string // the $meta value that takes the place of path; empty: none
	down bool
}

const maxSortKeys = 32 // as in MongoDB

// ParseSort reads a sort: {"country": 1, "population": -1}.
func ParseSort(raw doc.Raw, opts Options) (*Sort, error) { return parseSort(raw, opts, false) }

// ParseFindSort reads the sort of a find, which may also be {"$natural": 1}, {"$natural": -1} or an IndexSort.
func ParseFindSort(raw doc.Raw, opts Options) (*Sort, error) {
	if v, ok := doc.Field(raw, api.Natural); ok && (raw.Len() > 1 || NaturalDirection(v) == 0) {
		return nil, (*queryPath)(nil).bad(codeBadValue, "$natural must be the only field of a sort, and its direction is 1 or -1")
	}
	return parseSort(raw, opts, true)
}

// NaturalDirection returns the value of $natural in a sort or a hint if it is 1 or -1, and otherwise 0.
func NaturalDirection(v doc.Raw) int8 {
	for _, n := range []int8{1, -1} {
		if isNumber(v) && doc.CompareOrdered(v, doc.AppendInt(nil, int64(n))) == 0 {
			return n
		}
	}
	return 0
}

// ThenNatural returns the sort with its ties in insertion order, or with -1 in the reverse of it.
func (s *Sort) ThenNatural(direction int8) *Sort {
	then := *s
	then.natural, then.raw = direction, doc.AppendMapHead(nil, s.raw.Len()+1)
	for it := s.raw.Iter(); it.Next(); {
		then.raw = append(doc.AppendString(then.raw, string(it.Key())), it.Value()...)
	}
	then.raw = doc.AppendInt(doc.AppendString(then.raw, api.Natural), int64(direction))
	return &then
}

// Natural returns 1 if the sort ends with the insertion order, -1 for its reverse, and otherwise 0. Fields and
// Reads leave that key out. s may be nil.
func (s *Sort) Natural() int8 {
	if s == nil {
		return 0
	}
	return s.natural
}

// OnlyNatural reports whether the sort has no other key than that of Natural. s may be nil.
func (s *Sort) OnlyNatural() bool { return s.Natural() != 0 && len(s.keys) == 0 }

// parseSort reads a sort. With natural, its last fields may be IndexOrder and $natural.
func parseSort(raw doc.Raw, opts Options, natural bool) (*Sort, error) {
	var top *queryPath
	p, err := newParser(opts)
	if err != nil {
		return nil, err
	}
	if raw == nil {
		raw = doc.EmptyMap()
	}
	if raw.Kind() != doc.KindMap {
		return nil, top.bad(15973, `a sort is a document such as {"age": -1}, not %s`, raw.Kind().Phrase())
	}
	fields := raw.Len()
	for _, name := range []string{IndexOrder, api.Natural} {
		if _, ok := doc.Field(raw, name); ok && natural {
			fields--
		}
	}
	if fields > maxSortKeys {
		return nil, top.bad(13103, "a sort has at most %d fields, this one has %d", maxSortKeys, raw.Len())
	}
	s := &Sort{raw: raw, opts: p.Options}
	for it := raw.Iter(); it.Next(); {
		name := string(it.Key())
		at := top.field(name)
		if natural && name == api.Natural && it.Left() == 0 {
			s.natural = NaturalDirection(it.Value())
			break
		}
		if natural && name == IndexOrder && len(s.keys) == fields && fields > 0 {
			if err := s.readIndexOrder(at, it.Value()); err != nil {
				return nil, err
			}
			continue
		}
		if v := it.Value(); v.Kind() == doc.KindMap {
			switch {
			case firstName(v) != "$meta":
				return nil, at.bad(17312, "the direction is 1 or -1, not a map")
			case v.Len() > 1:
				return nil, at.bad(codeFailedToParse, "$meta must stand alone")
			}
			key, err := parseMetaKey(at, v)
			if err != nil {
				return nil, err
			}
			s.keys = append(s.keys, key)
			continue
		}
		if !isNumber(it.Value()) {
			return nil, at.bad(15974, "the direction is 1 or -1, not %s", it.Value().Kind().Phrase())
		}
		n, ok := truncated(it.Value())
		if it.Value().Kind() == doc.KindDecimal {
			n, ok = halfEven(it.Value())
		}
		if !ok || n != 1 && n != -1 {
			return nil, at.bad(15975, "the direction is 1 or -1, not %s", show(it.Value()))
		}
		where, err := p.fieldPath(at, name, true)
		if err != nil {
			return nil, err
		}
		s.keys = append(s.keys, sortKey{path: where, down: n < 0})
	}
	return s, nil
}

// Empty reports whether the sort leaves the order of the documents unchanged.
func (s *Sort) Empty() bool { return len(s.keys) == 0 && s.natural == 0 }

// Raw is the document that the sort was parsed from.
func (s *Sort) Raw() doc.Raw { return s.raw }

// AppendKey appends a document's sort key; keys compare bytewise. An array sorts by its least element, or by its
// greatest in a descending sort. A missing field sorts as null. Parallel arrays (neither contains the other) are an
// error.
func (s *Sort) AppendKey(dst []byte, body doc.Raw, meta doc.Meta) ([]byte, error) {
	start := len(dst)
	dst, err := s.appendFields(dst, body, meta)
	if s.index != nil {
		dst = dst[:min(len(dst), start+maxIndexOrderKey)]
	}
	if err == nil && s.natural != 0 {
		key := sortKey{down: s.natural < 0}
		dst = key.append(dst, doc.AppendInt(nil, int64(meta.Created))) // as index.AppendOrderKey has it
	}
	return dst, err
}

func (s *Sort) appendFields(dst []byte, body doc.Raw, meta doc.Meta) ([]byte, error) {
	m := newMatcher(body, meta, &s.opts)
	defer m.done()
	start, hasArray := len(dst), false
	for i := range s.keys {
		k := &s.keys[i]
		v, array := m.plainValue(m.body, &k.path)
		if k.meta != "" {
			v, _ = doc.Field(m.ranked, k.meta)
		}
		switch {
		case !array:
			dst = k.append(dst, m.eval.collated(v))
		case s.index != nil:
			return s.indexKey(m, dst[:start])
		case v.Len() == 0 || hasArray || k.path.kept != keptNothing:
			return s.arrayKey(m, dst[:start])
		default:
			dst, hasArray = k.appendLeast(m, dst, v), true
		}
	}
	return dst, nil
}

// appendLeast appends the least key of an array's elements.
func (k *sortKey) appendLeast(m *matcher, dst []byte, array doc.Raw) []byte {
	start := len(dst)
	for it := array.Iter(); it.Next(); {
		end := len(dst)
		dst = k.append(dst, m.eval.collated(it.Value()))
		if end == start || bytes.Compare(dst[end:], dst[start:end]) < 0 && !mutant.On(mutant.QuerySortFirst) {
			dst = append(dst[:start], dst[end:]...)
		} else {
			dst = dst[:end]
		}
	}
	return dst
}

func (k *sortKey) append(dst []byte, v doc.Raw) []byte {
	v = orNull(v)
	start := len(dst)
	dst = doc.AppendOrderedKey(dst, v)
	if k.down {
		for i := start; i < len(dst); i++ {
			dst[i] = ^dst[i]
		}
	}
	return dst
}

// plainValue follows a path through objects only, and reports whether it met an array. It returns an array that is at
// the end of the path.
func (m *matcher) plainValue(v doc.Raw, p *path) (value doc.Raw, array bool) {
	for i, name := range p.names {
		ok := false
		if i == 0 && p.kept != keptNothing {
			v, ok = m.kept(p.kept)
		} else {
			v, ok = doc.Field(v, name)
		}
		if !ok {
			return nil, false
		}
		if v.Kind() == doc.KindArray && i < len(p.names)-1 {
			return nil, true
		}
	}
	return v, v.Kind() == doc.KindArray
}

// cursor is how far one field of a sort has come.
type cursor struct {
	at   doc.Raw // what the next name is looked for in, or the value
	part int     // of the next name
	done bool
}

// arrayKey is the least of the keys that a document's arrays give it. Those within an index's bounds come first.
func (s *Sort) arrayKey(m *matcher, dst []byte) ([]byte, error) {
	start := make([]cursor, len(s.keys))
	for i := range s.keys {
		start[i].at = m.body
		if name := s.keys[i].meta; name != "" {
			start[i].at, _ = doc.Field(m.ranked, name)
			start[i].done = true
		}
		if kept := s.keys[i].path.kept; kept != keptNothing {
			v, ok := m.kept(kept)
			if v.Kind() == doc.KindArray && len(s.keys) > 1 {
				continue // the _id of a $group: alone it counts as a whole, as in MongoDB, else like any field
			}
			start[i] = cursor{at: bytes.Clone(v), part: 1, done: !ok || len(s.keys[i].path.names) == 1}
			if !ok {
				start[i].at = nil
			}
		}
	}
	var least, space []byte
	bounds, leastWithin := boundsCheck{Sort: s, m: m}, false
	var walk func(now []cursor) error
	walk = func(now []cursor) error {
		var array, met doc.Raw
		inside := make([]bool, len(now))
		for i := range now {
			found, first := s.keys[i].path.toArray(&now[i])
			if first == nil {
				continue
			}
			if met != nil && &met[0] != &first[0] || array != nil && found != nil && &array[0] != &found[0] {
				return (*queryPath)(nil).failed(codeBadValue, "a sort cannot use two arrays of one document that do not lie in each other")
			}
			if met = first; found != nil {
				array, inside[i] = found, true
			}
		}
		if array == nil {
			space = space[:0]
			for i := range now {
				space = s.keys[i].append(space, m.eval.collated(now[i].at))
			}
			isLess := least == nil || bytes.Compare(space, least) < 0 && !mutant.On(mutant.QuerySortFirst)
			if !isLess && leastWithin {
				return nil
			}
			if within := bounds.contain(space, now); within || isLess && !leastWithin {
				least, leastWithin = append(least[:0], space...), within
			}
			return nil
		}
		next := make([]cursor, len(now))
		each := func(v doc.Raw) error {
			copy(next, now)
			for i := range next {
				if inside[i] {
					next[i].at = v
					next[i].done = next[i].part == len(s.keys[i].path.names)
				}
			}
			return walk(next)
		}
		if array.Len() == 0 {
			return each(undefined)
		}
		for it := array.Iter(); it.Next(); {
			if err := each(it.Value()); err != nil {
				return err
			}
		}
		return nil
	}
	if err := walk(start); err != nil {
		return dst, err
	}
	return append(dst, least...), nil
}

var undefined = doc.Raw(doc.AppendUndefined(nil))

// toArray goes on until the value, which is in c then, or an array to look into. first is the first
// array on the way, also if the path has an index into it.
func (p *path) toArray(c *cursor) (array, first doc.Raw) {
	for !c.done {
		v, ok := doc.Field(c.at, p.names[c.part])
		c.part++
		for ok && v.Kind() == doc.KindArray {
			if first == nil {
				first = v
			}
			if c.part == len(p.names) || p.index[c.part] < 0 {
				return v, first
			}
			v, ok = doc.Element(v, p.index[c.part])
			c.part++
			if c.part == len(p.names) {
				if v.Kind() == doc.KindArray && v.Len() == 0 {
					v = undefined
				}
				break
			}
		}
		c.at, c.done = v, !ok || c.part == len(p.names)
	}
	return nil, first
}
