package index

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
)

// Kind derives the keys of documents. The planner's half of a kind, which turns predicates into
// key ranges, is plan.Kind.
//
// Keys runs in Apply on every replica. Its result must be the same in every build and on every
// CPU, so a changed rule needs a new name, and a new name needs a new cluster level.
type Kind interface {
	// Keys adds the keys of a document to k, which is empty. See Index.Each, Index.AddKey and Keys.Add.
	Keys(x *Index, k *Keys, body doc.Raw)
}

// Names of the built-in kinds. A definition does not state them: its fields decide.
const (
	Ordered  = ""
	Wildcard = everything
)

var kinds = map[string]Kind{Ordered: ordered{}, Wildcard: allPaths{}}

// Register adds a kind. It is called during initialization, by plan.Register.
func Register(name string, kind Kind) {
	if kinds[name] != nil {
		panic("index: the kind " + name + " is registered twice")
	}
	kinds[name] = kind
}

// Kind returns the name of the index's kind.
func (x *Index) Kind() string {
	if x.wild != nil {
		return Wildcard
	}
	return x.spec.Kind
}

// Each calls fn with the values of a field, as a filter finds them. nil is a missing value.
func (x *Index) Each(field int, body doc.Raw, fn func(doc.Raw)) { x.fields[field].each(body, fn) }

// AddKey adds the key of a derived value, such as a word or a cell. AppendRange with field 0 finds it.
func (x *Index) AddKey(k *Keys, v doc.Raw) {
	if k.Traits&Overflow != 0 {
		return
	}
	key := x.appendField(nil, 0, v, &k.Traits)
	if i, again := slices.BinarySearchFunc(k.list, key, bytes.Compare); !again {
		k.list = slices.Insert(k.list, i, key)
	}
	if len(k.list) > 1 {
		k.Traits |= Multikey
	}
	if len(k.list) > MaxKeys {
		k.Traits, k.list = k.Traits|Overflow, append(k.list[:0], OverflowKey)
	}
}

// readKind determines the kind and the collation, and rejects incompatible options.
func (x *Index) readKind() (err error) {
	s := &x.spec
	if len(s.Collation) > 0 {
		if err = checkPart(s, s.Collation, 2); err == nil {
			x.order, err = collation.New(s.Collation)
		}
		if err != nil {
			return err
		}
		if x.version1() {
			x.order = x.order.Version1()
		}
	}
	if x.Configured() {
		x.kind = kinds[s.Kind]
		return x.checkConfigurable()
	}
	if x.wild, err = readWildcard(s); err != nil {
		return err
	}
	hashed := 0
	for _, f := range s.Fields {
		if f.Hashed {
			hashed++
		}
		if f.Hashed && f.Descending {
			return fmt.Errorf("the field %.40q cannot be hashed and in descending order: hashes have no order", f.Path)
		}
	}
	x.kind = kinds[x.Kind()]
	switch {
	case x.kind == nil || s.Kind == Wildcard:
		return fmt.Errorf("this server has no index kind %.40q", s.Kind)
	case s.Kind != Ordered && x.version1():
		return fmt.Errorf("an index of the kind %.40q needs index version %d", s.Kind, Version2)
	case s.Kind != Ordered && (x.wild != nil || s.ByValue() || s.Expires || s.Sparse || len(s.Include) > 0 ||
		slices.ContainsFunc(s.Fields, func(f api.IndexField) bool { return f.Hashed || f.Descending })):
		return fmt.Errorf("an index of the kind %.40q has no options but a filter and a collation", s.Kind)
	case len(s.Options) > 0:
		return fmt.Errorf("only text, search, vector and geospatial indexes have options")
	case hashed > 1:
		return fmt.Errorf("an index has one hashed field at most, not %d", hashed)
	case hashed > 0 && s.Unique:
		return fmt.Errorf("a unique index has no hashed field (leave the hash out)")
	case x.wild != nil && (s.Unique || s.Expires || hashed > 0):
		return fmt.Errorf("an index by all paths ($**) can neither be unique nor hashed, and no document expires by it")
	case s.Global && (s.Unique || hashed > 0 || x.wild != nil):
		return fmt.Errorf("a global index can neither be unique nor hashed nor by all paths ($**)")
	case !s.Expires && s.ExpireAfter != 0, s.ExpireAfter > api.MaxExpireSeconds:
		return fmt.Errorf("documents expire after 0 to %d seconds, not %d", api.MaxExpireSeconds, s.ExpireAfter)
	case s.Expires && (len(s.Fields) != 1 || hashed > 0):
		return fmt.Errorf("an index by which documents expire has one field, with a date, which is not hashed")
	}
	return nil
}

// Order returns the index's collation. nil means binary comparison.
func (x *Index) Order() *collation.Order { return x.order }

// Unordered reports whether keys are not the fields' values: hashes, collation keys, or those of another kind.
func (x *Index) Unordered() bool { return !x.Sorted() || x.order != nil }

// Sorted reports whether entries are in the order of the fields' values, under the index's collation.
func (x *Index) Sorted() bool {
	for _, f := range x.spec.Fields {
		if f.Hashed {
			return false
		}
	}
	return x.Kind() == Ordered && !x.order.Outdated()
}

// Names returns the top-level fields on which a document's keys depend.
func (x *Index) Names() (names []string) {
	add := func(path string) {
		name, _, _ := strings.Cut(path, ".")
		if names = append(names, name); BodyPath(name) != name {
			names = append(names, BodyPath(name))
		}
	}
	for _, f := range x.spec.Fields {
		add(f.Path)
	}
	for _, path := range x.partial.Paths() {
		add(path)
	}
	return names
}

// collated returns a value with collation keys in place of its strings.
func (x *Index) collated(v doc.Raw) doc.Raw {
	if x.order == nil || !collation.HasText(v) {
		return v
	}
	return x.order.Append(nil, v)
}

func (x *Index) appendKey(dst []byte, v doc.Raw) []byte {
	return doc.AppendOrderedKey(dst, x.collated(v))
}

// hashKey is the prefix of a hash. It lies within All.
const hashKey = 0x80

// appendHash appends the key that a hashed field has for a value with some key.
func appendHash(dst, key []byte) []byte {
	sum := xxhash.Sum64(key) // key may be in the spare capacity of dst
	return binary.BigEndian.AppendUint64(append(dst, hashKey), sum)
}

// Values computes the values of a document in a unique index: its untruncated keys. ok is false if they exceed
// MaxValues or MaxValuesBytes.
func (x *Index) Values(k *Keys, id string, body doc.Raw) (ok bool) {
	whole := *x
	whole.maxFieldBytes, whole.exact, whole.maxKeys = math.MaxInt, true, MaxValues
	whole.keysOf(k, id, body)
	return k.Traits&Overflow == 0
}

// wildcard selects the paths of a wildcard index.
type wildcard struct {
	only  bool     // index only paths and their descendants; otherwise all others
	paths []string // if empty and only is not set, all paths are indexed
}

// everything is the path that stands for all.
const everything = "$**"

// readWildcard parses the paths of a wildcard index. It returns nil for any other index.
func readWildcard(s *api.IndexSpec) (*wildcard, error) {
	under, wild := "", false
	for _, f := range s.Fields {
		if f.Path == everything || strings.HasSuffix(f.Path, "."+everything) {
			under, wild = strings.TrimSuffix(strings.TrimSuffix(f.Path, everything), "."), true
		}
	}
	switch {
	case !wild && len(s.Projection) > 0:
		return nil, fmt.Errorf("only an index by all paths ($**) has a projection")
	case !wild:
		return nil, nil
	case len(s.Fields) > 1:
		return nil, fmt.Errorf("an index by all paths ($**) has no other field")
	case s.Fields[0].Descending:
		return nil, fmt.Errorf("an index by all paths ($**) has no descending order")
	case under != "" && len(s.Projection) > 0:
		return nil, fmt.Errorf("an index by the paths in %.40q has no projection (use $** with one)", under)
	case under != "":
		return &wildcard{only: true, paths: []string{under}}, CheckPath(under)
	}
	w := &wildcard{}
	if len(s.Projection) == 0 {
		return w, nil
	}
	if err := checkPart(s, s.Projection, doc.Form2.MaxDepth()); err != nil {
		return nil, err
	}
	return w, w.project(s.Projection, "")
}

// project parses a projection, in which nested objects may stand for dotted paths.
func (w *wildcard) project(raw doc.Raw, in string) error {
	if raw.Kind() != doc.KindMap || raw.Len() == 0 {
		return fmt.Errorf(`the projection of an index by all paths is like {"a": 1, "b.c": 1}, or with 0 for those to leave out`)
	}
	for it := raw.Iter(); it.Next(); {
		path, v := in+string(it.Key()), it.Value()
		if path == doc.FieldID {
			continue // it is found without an index
		}
		if v.Kind() == doc.KindMap {
			if err := w.project(v, path+"."); err != nil {
				return err
			}
			continue
		}
		on, ok := v.Bool()
		if !ok && (v.Kind() == doc.KindInt || v.Kind() == doc.KindFloat || v.Kind() == doc.KindDecimal) {
			on, ok = doc.Compare(v, doc.AppendInt(nil, 0)) != 0, true
		}
		if !ok {
			return fmt.Errorf("the projection of an index has 1 or 0 for %.40q, not %s", path, v.Kind().Phrase())
		}
		if len(w.paths) > 0 && on != w.only {
			return fmt.Errorf("the projection of an index names the paths to take or those to leave out, not both")
		}
		if err := CheckPath(path); err != nil {
			return err
		}
		w.only, w.paths = on, append(w.paths, path)
	}
	return nil
}

func within(path, of string) bool {
	return strings.HasPrefix(path, of) && (len(path) == len(of) || path[len(of)] == '.')
}

// has reports whether the values at a path are indexed.
func (w *wildcard) has(path string) bool {
	for _, p := range w.paths {
		if within(path, p) {
			return w.only
		}
	}
	return !w.only
}

// leads reports whether the path, or some path below it, may be indexed.
func (w *wildcard) leads(path string) bool {
	if w.has(path) {
		return true
	}
	for _, p := range w.paths {
		if w.only && within(p, path) {
			return true
		}
	}
	return false
}

// Covers reports whether a wildcard index can serve a comparison at a path. It cannot if the path has a number, which
// may be an array position, because keys do not record positions.
func (x *Index) Covers(path string) bool {
	if IsTime(path) {
		return false
	}
	if path = BodyPath(path); x.wild == nil || path == "" || !x.wild.has(path) || within(path, doc.FieldID) {
		return false
	}
	for name := range strings.SplitSeq(path, ".") {
		if _, isPosition := doc.ParseIndex(name); isPosition {
			return false
		}
	}
	return true
}

// maxWildPath is the maximum length of a path's key. A document with a longer one gets OverflowKey.
const maxWildPath = MaxKeyBytes / 2

// appendPath appends the prefix of the keys of the values at a path.
func appendPath(dst []byte, path string) []byte {
	return doc.AppendOrderedKey(dst, doc.AppendString(nil, path))
}

// AtPath returns the key range for a range of values at a path, in a wildcard index.
func (x *Index) AtPath(path string, r Range) Range {
	before := appendPath(nil, BodyPath(path))
	if len(before) > maxWildPath {
		return Range{From: All.To, To: All.To} // such documents have OverflowKey
	}
	return x.AppendRange(before, 0, Range{From: truncate(r.From, len(before)), To: truncateEnd(r.To, len(before)), Point: r.Point})
}

func truncate(key []byte, before int) []byte { return key[:min(len(key), MaxKeyBytes-before)] }

func truncateEnd(key []byte, before int) []byte {
	if len(key) > MaxKeyBytes-before {
		return After(truncate(key, before))
	}
	return key
}

// allPaths is the wildcard kind. It has one key for each path and value. The elements of an array
// are at the array's own path. Nested arrays are omitted, because no indexed comparison finds them.
type allPaths struct{}

func (allPaths) Keys(x *Index, k *Keys, body doc.Raw) {
	full := false
	add := func(path string, v doc.Raw) {
		if full {
			return
		}
		start := len(k.buf)
		k.buf = appendPath(k.buf, path)
		if full = len(k.buf)-start > maxWildPath; full {
			return
		}
		if k.buf = x.appendKey(k.buf, v); len(k.buf)-start > MaxKeyBytes {
			k.buf = k.buf[:start+MaxKeyBytes]
			k.Traits |= Truncated
		}
		k.list = append(k.list, k.buf[start:len(k.buf):len(k.buf)])
		if len(k.list) == 2*MaxKeys {
			k.list = distinct(k.list)
			full = len(k.list) > MaxKeys
		}
	}
	var walk func(in string, v doc.Raw)
	one := func(path string, v doc.Raw) {
		if v.Kind() == doc.KindMap && v.Len() > 0 {
			walk(path+".", v)
		} else if v.Kind() != doc.KindArray && x.wild.has(path) {
			add(path, v)
		}
	}
	walk = func(in string, v doc.Raw) {
		for it := v.Iter(); it.Next() && !full; {
			path, v := in+string(it.Key()), it.Value()
			if path == doc.FieldID || !x.wild.leads(path) {
				continue
			}
			if v.Kind() != doc.KindArray {
				one(path, v)
				continue
			}
			k.Traits |= Multikey
			if v.Len() == 0 && x.wild.has(path) {
				add(path, undefined)
			}
			for it := v.Iter(); it.Next() && !full; {
				one(path, it.Value())
			}
		}
	}
	walk("", body)
	if k.list = distinct(k.list); full || len(k.list) > MaxKeys {
		k.Traits |= Multikey | Overflow
		k.list = append(k.list[:0], OverflowKey)
	}
}
