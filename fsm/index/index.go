package index

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
)

const (
	// MaxKeyBytes is the maximum length of a key, all fields together.
	MaxKeyBytes = 1024
	// MaxKeys is the maximum number of keys of a document.
	MaxKeys = 1000
	// MaxValues replaces MaxKeys for the values that a unique index compares.
	MaxValues = 100_000
	// MaxValuesBytes limits the total size of a document's untruncated keys, in which a long value is repeated for
	// each element of an array. Truncated keys never come near it.
	MaxValuesBytes = 64 << 20
)

// OverflowKey is the only key of a document that would have too many. It sorts before all other keys.
var OverflowKey = []byte{0}

// Index is a parsed index definition. It is read only and safe for concurrent use.
type Index struct {
	spec          api.IndexSpec
	kind          Kind
	fields        []path
	partial       Condition
	maxFieldBytes int              // maximum length of one field's key
	order         *collation.Order // collation of strings; nil: binary
	wild          *wildcard        // nil: not a wildcard index
	first         *Index           // of a global index: see First
	rest          *Index           // of a global index: see Rest
	stored        Part             // nil: entries store nothing
	reads         []string         // of a Reader; nil: it may read any field
	timed         []string         // of an index with times: the top-level fields that it reads; otherwise nil
	byID          bool             // a field or the filter reads _id
	// exact is set if the keys are those that a unique index compares. Otherwise a document may have more keys, so
	// that queries find it.
	exact bool
	// maxKeys is MaxKeys, or MaxValues.
	maxKeys int
}

// New parses a definition. An error explains to the user why it is invalid.
func New(spec *api.IndexSpec) (*Index, error) {
	maxFields, maxPartial := limits(spec.Version)
	switch {
	case spec.Version > Latest(spec):
		return nil, fmt.Errorf("the index has version %d, and this server supports up to %d (upgrade it)", spec.Version, Latest(spec))
	case len(spec.Fields) == 0 || len(spec.Fields) > maxFields:
		return nil, fmt.Errorf("an index has 1 to %d fields, not %d", maxFields, len(spec.Fields))
	case len(spec.Fields) == 1 && spec.Fields[0].Path == doc.FieldID && spec.Kind == Ordered && (spec.Version < Version2 || len(spec.Collation) == 0):
		return nil, CheckPath(doc.FieldID)
	}
	x := &Index{spec: *spec, maxFieldBytes: MaxKeyBytes / len(spec.Fields), maxKeys: MaxKeys}
	if err := x.readKind(); err != nil {
		return nil, err
	}
	size := 0
	for i, f := range spec.Fields {
		if x.wild != nil {
			size = len(f.Path)
			break
		}
		field := newPath(f.Path)
		if IsTime(f.Path) && spec.Version >= Version3 {
			if err := x.checkTime(f); err != nil {
				return nil, err
			}
			field = newPath(timePrefix + f.Path)
		} else if err := x.checkField(f.Path); err != nil && !(f.Path == everything && x.Configured()) && !x.IsOrder() {
			return nil, err
		}
		if slices.ContainsFunc(spec.Fields[:i], func(o api.IndexField) bool { return o.Path == f.Path }) {
			return nil, fmt.Errorf("the field %.40q is there twice", f.Path)
		}
		size, x.byID = size+len(f.Path), x.byID || f.Path == everything
		x.fields = append(x.fields, field)
	}
	if size > api.MaxIndexPathsBytes {
		return nil, fmt.Errorf("the fields' names have %d bytes together, at most %d are possible", size, api.MaxIndexPathsBytes)
	}
	if err := x.readStored(); err != nil {
		return nil, err
	}
	if len(spec.Partial) > maxPartial {
		return nil, fmt.Errorf("the partial index's filter has %d bytes, at most %d are possible", len(spec.Partial), maxPartial)
	}
	if len(spec.Partial) > 0 {
		err := checkPart(spec, spec.Partial, doc.Form2.MaxDepth())
		if err == nil {
			x.partial.Of, err = x.readPartial(spec.Partial, 0)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", partialForm, err)
		}
	}
	if HasTimes(spec) {
		x.timed = topLevel(x.Names())
	}
	if spec.Global {
		x.first, x.rest = x.byFirst(), x.byRest()
	}
	if c, ok := x.kind.(Configurable); ok {
		var err error
		if x.kind, err = c.Configure(x); err != nil {
			return nil, err
		}
	}
	if r, ok := x.kind.(Reader); ok {
		x.reads = topLevel(r.Reads(x))
	}
	return x, nil
}

// Spec returns the index's definition.
func (x *Index) Spec() *api.IndexSpec { return &x.spec }

// Filter returns the condition that all documents of a partial index satisfy.
func (x *Index) Filter() *Condition { return &x.partial }

// Partial reports whether the index's filter may leave documents out.
func (x *Index) Partial() bool { return len(x.partial.Of) > 0 }

// Traits record where the keys of an index have less information than the documents; see the package comment.
type Traits uint8

// Bits of Traits. They are on disk.
const (
	Multikey  Traits = 1 << 0
	Truncated Traits = 1 << 1
	Overflow  Traits = 1 << 2
	// Lossy does not affect which documents a scan finds. It means that a key does not preserve the encoding of its
	// value: 1.0 has the key of 1.
	Lossy Traits = 1 << 7
)

// Keys holds one document's keys in an index, sorted and without duplicates. It can be reused for the next document.
type Keys struct {
	Traits Traits
	// Stored is the part of the document that each of its entries stores; empty: none.
	Stored doc.Raw
	// Limit makes Add drop further keys once it holds this many bytes, for a caller that only measures. 0 means no
	// limit.
	Limit int
	buf   []byte
	list  [][]byte
	part  []byte // memory of Stored
	whole []byte // memory of the body with its _id
	timed []byte // memory of the body with its times
	added []added
	exact bool

	created, updated time.Time // of the document, for an index with times
}

// List returns the keys. They are valid until the next call of KeysOf.
func (k *Keys) List() [][]byte { return k.list }

// KeysOf computes a document's keys, and what its entries store. An empty body means that the document does not
// exist, and has no keys. An index with times needs KeysOfVersion.
func (x *Index) KeysOf(k *Keys, id string, body doc.Raw) {
	x.keysOf(k, id, body)
	x.storeOf(k, body)
}

func (x *Index) keysOf(k *Keys, id string, body doc.Raw) {
	k.Traits, k.Stored, k.buf, k.list = 0, nil, k.buf[:0], k.list[:0]
	k.added, k.exact = k.added[:0], x.exact
	if len(body) == 0 {
		return
	}
	if x.byID {
		k.whole = doc.AppendForeign(k.whole[:0], id, body)
		body = k.whole
	}
	if x.timed != nil {
		k.timed = x.appendWithTimes(k.timed[:0], body, k.created, k.updated)
		body = k.timed
	}
	if x.holds(&x.partial, body) {
		x.kind.Keys(x, k, body)
	}
	if len(k.added) > 0 {
		k.listAdded()
	}
}

// ordered is the kind whose keys are the values of the fields, or their hashes.
type ordered struct{}

func (ordered) Keys(x *Index, k *Keys, body doc.Raw) {
	found := false
	for i := range x.fields {
		v, array := x.fields[i].plain(body)
		if array && x.version1() {
			x.arrayKeys(k, body)
			return
		}
		if array {
			x.elementKeys(k, body)
			return
		}
		found = found || v != nil
		k.buf = x.appendField(k.buf, i, v, &k.Traits)
	}
	if found || !x.spec.Sparse {
		k.list = append(k.list, k.buf)
	}
}

// appendField appends the key of one field's value; nil is a missing one.
func (x *Index) appendField(dst []byte, field int, v doc.Raw, t *Traits) []byte {
	if v == nil {
		v = null
	}
	start := len(dst)
	if !roundTrips(v) {
		*t |= Lossy
	}
	dst = x.appendKey(dst, v)
	if x.spec.Fields[field].Hashed {
		return appendHash(dst[:start], dst[start:])
	}
	if len(dst)-start > x.maxFieldBytes {
		dst = dst[:start+x.maxFieldBytes]
		*t |= Truncated
	}
	if x.spec.Fields[field].Descending {
		for i := start; i < len(dst); i++ {
			dst[i] = ^dst[i]
		}
	}
	return dst
}

// arrayKeys computes the keys of a document with arrays in Version1: one for each combination of its fields' values.
func (x *Index) arrayKeys(k *Keys, body doc.Raw) {
	k.Traits, k.list = Multikey, k.list[:0]
	found, combinations := false, 1
	values := make([][][]byte, len(x.fields))
	for i := range x.fields {
		sorted := 0 // length of the prefix of values[i] that is sorted and has no duplicates
		x.fields[i].each(body, func(v doc.Raw) {
			found = found || v != nil
			if len(values[i]) > 2*x.maxKeys {
				return // the traits are those of the values up to here, in every build
			}
			key := x.appendField(nil, i, v, &k.Traits)
			if sorted < 2*x.maxKeys {
				if _, again := slices.BinarySearchFunc(values[i][:sorted], key, bytes.Compare); again {
					return
				}
			}
			if values[i] = append(values[i], key); len(values[i]) == 2*x.maxKeys {
				values[i] = distinct(values[i])
				sorted = len(values[i])
			}
		})
		values[i] = distinct(values[i])
		combinations *= min(len(values[i]), x.maxKeys+1)
		if combinations > x.maxKeys {
			k.Traits |= Overflow
			k.list = append(k.list, OverflowKey)
			return
		}
	}
	if !found && x.spec.Sparse {
		return
	}
	size := 0
	for _, of := range values {
		for _, value := range of {
			size += combinations / len(of) * len(value)
		}
	}
	if size > MaxValuesBytes {
		k.Traits |= Overflow
		k.list = append(k.list, OverflowKey)
		return
	}
	k.list = append(k.list, nil)
	for _, of := range values {
		before := len(k.list)
		for _, key := range k.list[:before] {
			for _, value := range of {
				k.list = append(k.list, slices.Concat(key, value))
			}
		}
		k.list = slices.Delete(k.list, 0, before)
	}
	k.list = distinct(k.list)
}

func distinct(keys [][]byte) [][]byte {
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal)
}

// AppendRange returns the key range for a range of one field's values. prefix is the key of the preceding fields,
// which have single values. Bounds that are too long are truncated like keys, so the result may be wider than r.
func (x *Index) AppendRange(prefix []byte, field int, r Range) Range {
	from, to := r.From, r.To
	if x.spec.Fields[field].Hashed {
		from = appendHash(nil, r.From) // r is a point: hashed fields serve only equality
		to = After(from)
	}
	if len(from) > x.maxFieldBytes {
		from = from[:x.maxFieldBytes]
	}
	if len(to) > x.maxFieldBytes {
		to = After(to[:x.maxFieldBytes])
	}
	if x.spec.Fields[field].Descending {
		from, to = After(inverted(to)), After(inverted(from))
		if r.Point {
			from = inverted(r.From[:min(len(r.From), x.maxFieldBytes)])
		}
	}
	return Range{From: slices.Concat(prefix, from), To: slices.Concat(prefix, to), Point: r.Point, Whole: r.Point && field == len(x.spec.Fields)-1}
}

func inverted(b []byte) []byte {
	out := make([]byte, len(b))
	for i := range b {
		out[i] = ^b[i]
	}
	return out
}
