package insight

import (
	"hash/maphash"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
)

const (
	traceTime   = time.Second // for which lookups are compared with a result
	traceRows   = 100
	rowValues   = 32 // traced values of one row
	minLoop     = 6  // lookups; so many are in order by chance once in 720 times
	maxLoops    = 64 // pairs of fields in one trace
	deepSkip    = 1000
	maxPathSize = 256 // bytes of a field path or a sort order
)

var seed = maphash.MakeSeed()

// Trace detects N+1 patterns. It has hashes of the values in one query result. A client that loops over the
// result looks these values up in their order, whereas other clients meet them in any order. So a trace needs
// no identity of a client, and a node needs to see only a part of the lookups.
type Trace struct {
	observer   *Observer
	collection placement.CollectionID
	rows       int
	values     map[uint64][]origin // constant after Start
	expires    time.Time

	mu    sync.Mutex
	loops map[Key]*loop // guarded by mu
}

// origin is the first position of a value in one field of a result.
type origin struct {
	field    string
	position int
}

// loop has the lookups of one field's values in one target.
type loop struct {
	seen       map[int]bool // positions
	last       int
	outOfOrder int
}

// NewTrace returns an empty trace if it is time for the next one, and otherwise nil.
func (o *Observer) NewTrace(c placement.CollectionID) *Trace {
	now, next := time.Now(), o.nextTrace.Load()
	wait := time.Duration(next - now.UnixNano()) // more than traceTime: the clock has gone back
	if wait > 0 && wait <= traceTime || !o.nextTrace.CompareAndSwap(next, now.Add(traceTime/10).UnixNano()) {
		return nil
	}
	return &Trace{observer: o, collection: c, values: map[uint64][]origin{}, loops: map[Key]*loop{}}
}

// Add adds a row of the result, and reports whether the trace takes more. id is empty if body has the _id.
func (t *Trace) Add(id string, body doc.Raw) bool {
	position := t.rows * rowValues
	t.rows++
	add := func(field, key string) {
		hash := maphash.String(seed, key)
		position++
		for _, o := range t.values[hash] {
			if o.field == field {
				return
			}
		}
		t.values[hash] = append(t.values[hash], origin{field, position})
	}
	if id != "" {
		add(doc.FieldID, id)
	}
	for f := range fields(body, true) {
		if position >= t.rows*rowValues {
			break
		}
		if key, ok := lookupKey(f.value); ok {
			add(f.path, key)
		}
	}
	return t.rows < traceRows
}

// Start compares the lookups of the next moments with the rows. The trace must not be used afterwards.
func (t *Trace) Start() {
	if t.rows < minLoop {
		return
	}
	t.expires = time.Now().Add(traceTime)
	t.observer.nextTrace.Store(t.expires.UnixNano())
	if old := t.observer.trace.Swap(t); old != nil {
		old.end()
	}
}

// lookupKey returns a value that may identify a document, in the form of an ID.
func lookupKey(v doc.Raw) (string, bool) {
	switch v.Kind() {
	case doc.KindString, doc.KindInt, doc.KindObjectID, doc.KindBinary:
		key, err := doc.IDOf(v)
		return key, err == nil && key != ""
	}
	return "", false
}

// Get notes a read of one document by its ID.
func (o *Observer) Get(c placement.CollectionID, id string) {
	if t := o.trace.Load(); t != nil {
		t.lookup(c, doc.FieldID, id)
	}
}

// Query notes a query. Its filter and sort may be empty.
func (o *Observer) Query(c placement.CollectionID, filter, sort doc.Raw, skip uint64) {
	if skip >= deepSkip {
		key := Key{Collection: c, Field: sortOrder(sort)}
		o.count(DeepPages, key, 1)
		o.count(Skipped, key, min(skip, 1<<40))
	}
	t := o.trace.Load()
	if t == nil || filter.Kind() != doc.KindMap {
		return
	}
	for it := filter.Iter(); it.Next(); {
		v := it.Value()
		if equal, ok := doc.Field(v, "$eq"); ok {
			v = equal
		}
		if key, ok := lookupKey(v); ok && len(it.Key()) <= maxPathSize && !strings.HasPrefix(string(it.Key()), "$") {
			t.lookup(c, string(it.Key()), key)
		}
	}
}

// sortOrder writes a sort as the command line takes it.
func sortOrder(sort doc.Raw) string {
	if sort.Kind() != doc.KindMap {
		return ""
	}
	var order []string
	for it := sort.Iter(); it.Next(); {
		field := string(it.Key())
		if field == query.IndexOrder {
			continue
		}
		if direction, _ := it.Value().Int(); direction < 0 {
			field = "-" + field
		}
		order = append(order, field)
	}
	if text := strings.Join(order, ","); len(text) <= maxPathSize {
		return text
	}
	return ""
}

func (t *Trace) lookup(target placement.CollectionID, field, value string) {
	origins := t.values[maphash.String(seed, value)]
	if origins == nil || time.Now().After(t.expires) || !t.mu.TryLock() { // a missed lookup does no harm
		return
	}
	defer t.mu.Unlock()
	for _, o := range origins {
		key := Key{Collection: t.collection, Field: o.field, Target: target, TargetField: strings.Clone(field)}
		l := t.loops[key]
		if l == nil && len(t.loops) < maxLoops {
			l = &loop{seen: map[int]bool{}}
			t.loops[key] = l
		}
		if l == nil || l.seen[o.position] {
			continue
		}
		if o.position < l.last {
			l.outOfOrder++
		}
		l.seen[o.position], l.last = true, o.position
	}
}

func (o *Observer) endExpiredTrace() {
	if t := o.trace.Load(); t != nil && time.Now().After(t.expires) && o.trace.CompareAndSwap(t, nil) {
		t.end()
	}
}

// end counts the loops whose lookups were nearly in the order of the result.
func (t *Trace) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.observer.count(Traces, Key{Collection: t.collection}, 1)
	for key, l := range t.loops {
		if n := len(l.seen); n >= minLoop && l.outOfOrder <= (n-1)/8 {
			t.observer.count(Loops, key, 1)
			t.observer.count(Lookups, key, uint64(n))
		}
	}
}
