package session

import (
	"context"
	"hash/maphash"
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// A query carries the transaction's writes, which stand in for the stored documents. If each carried all of them,
// n statements would cost n². So a query with an equality condition carries only those that have its value.
//
// The stored version of another written document may still match. The result then has its ID, and the query runs
// again with that write too. A count, a group or a skip would hide that ID, and a ranked search scores by all
// documents, so those queries carry all writes.
const (
	// fewWrites is how many writes a query carries without an index.
	fewWrites = 32
	// maxOwnIndexes bounds the indexed paths of one collection.
	maxOwnIndexes = 8
)

// ExactComparer is a Backend that knows how a collection's queries compare strings.
type ExactComparer interface {
	// ComparesExactly reports whether a query without a collation sees strings as they were written, and compares
	// their bytes. A default collation and an access policy prevent that.
	ComparesExactly(collection string) bool
}

// ownIndex has the written documents by the values that they have, or have had, at a path.
type ownIndex struct {
	path    []string
	indexed int // how many of collection.changed it has
	docs    map[uint64][]*pendingDoc
	entries map[ownEntry]bool
}

type ownEntry struct {
	hash uint64
	doc  *pendingDoc
}

var ownSeed = maphash.MakeSeed()

// hashOf is the same for values that are equal in a filter.
func hashOf(v doc.Raw) uint64 {
	var key [64]byte
	return maphash.Bytes(ownSeed, doc.AppendOrderedKey(key[:0], v))
}

// add indexes every value that the rest of the path leads to, through arrays of any depth.
func (x *ownIndex) add(p *pendingDoc, v doc.Raw, path []string) {
	switch {
	case v.Kind() == doc.KindArray:
		for it := v.Iter(); it.Next(); {
			x.add(p, it.Value(), path)
		}
	case len(path) > 0:
		if inner, ok := doc.Field(v, path[0]); ok {
			x.add(p, inner, path[1:])
		}
	case v.Kind() != doc.KindMap:
		entry := ownEntry{hashOf(v), p}
		if !x.entries[entry] {
			x.entries[entry] = true
			x.docs[entry.hash] = append(x.docs[entry.hash], p)
		}
	}
}

// comparesExactly reports whether a query's strings match only equal bytes.
func (tx *Tx) comparesExactly(req *api.FindRequest) bool {
	b, ok := tx.backend.(ExactComparer)
	return ok && len(req.Collation) == 0 && b.ComparesExactly(req.Collection)
}

// candidatesLocked returns the writes whose values can match a query, and perhaps others. ok is false if the query
// needs all writes.
func (tx *Tx) candidatesLocked(ctx context.Context, c *collection, req *api.FindRequest) (fewest []*pendingDoc, ok bool, err error) {
	returnsIDs := req.Want == api.WantDocuments || req.Want == api.WantChanged
	if c.writes.len() <= fewWrites || !returnsIDs || req.Skip != 0 || len(req.Rank) > 0 || !isConjunction(req.Filter) {
		return nil, false, nil
	}
	exact := tx.comparesExactly(req)
	for it := doc.Raw(req.Filter).Iter(); it.Next(); {
		value := equalTo(it.Value(), exact)
		if value == nil {
			continue
		}
		docs, indexed, err := tx.lookUpLocked(ctx, c, string(it.Key()), value)
		if err != nil {
			return nil, false, err
		}
		if indexed && (!ok || len(docs) < len(fewest)) {
			fewest, ok = docs, true
		}
	}
	return slices.Clone(fewest), ok, nil
}

// isConjunction reports whether a filter is a well-formed list of conditions on fields.
func isConjunction(filter doc.Raw) bool {
	limits := doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()}
	if filter.Kind() != doc.KindMap || doc.Check(filter, limits) != nil {
		return false
	}
	for it := filter.Iter(); it.Next(); {
		if strings.HasPrefix(string(it.Key()), "$") {
			return false
		}
	}
	return true
}

// equalTo returns the value that a condition requires, if an index has all its matches. Otherwise it returns nil.
func equalTo(condition doc.Raw, exactStrings bool) doc.Raw {
	if v, ok := doc.Field(condition, "$eq"); ok && condition.Len() == 1 {
		condition = v
	}
	switch condition.Kind() {
	case doc.KindInt, doc.KindFloat, doc.KindDecimal, doc.KindObjectID, doc.KindBytes, doc.KindBinary, doc.KindTime, doc.KindBool:
		return condition
	case doc.KindString:
		if exactStrings {
			return condition
		}
	}
	return nil
}

// lookUpLocked returns the writes that may have a value at a path. indexed is false if no index can tell.
func (tx *Tx) lookUpLocked(ctx context.Context, c *collection, path string, value doc.Raw) (docs []*pendingDoc, indexed bool, err error) {
	if path == doc.FieldID {
		id, err := doc.StoredID(value)
		if p, written := c.writes.get(id); written {
			docs = append(docs, p)
		}
		return docs, err == nil, nil
	}
	x := c.indexOf(path)
	if x == nil {
		return nil, false, nil
	}
	if err := tx.fetchOwnLocked(ctx, c, c.changed[x.indexed:]); err != nil {
		return nil, false, err
	}
	for ; x.indexed < len(c.changed); x.indexed++ {
		p := c.changed[x.indexed]
		d, err := tx.visibleLocked(ctx, c, p.id)
		if err != nil {
			return nil, false, err
		}
		if d != nil {
			x.add(p, d.Body, x.path)
		}
	}
	return x.docs[hashOf(value)], true, nil
}

// indexOf returns the index of a path, which the first call creates, or nil.
func (c *collection) indexOf(path string) *ownIndex {
	if x := c.indexes[path]; x != nil || len(c.indexes) == maxOwnIndexes {
		return x
	}
	names := strings.Split(path, ".")
	isPosition := func(name string) bool {
		_, err := strconv.Atoi(name)
		return err == nil
	}
	isMetadata := slices.Contains([]string{doc.FieldID, doc.FieldVersion, doc.FieldCreatedAt, doc.FieldUpdatedAt}, names[0])
	if isMetadata || strings.Contains(path, "$") || slices.ContainsFunc(names, isPosition) {
		return nil
	}
	if c.indexes == nil {
		c.indexes = map[string]*ownIndex{}
		c.changed = slices.Collect(c.writes.values())
	}
	c.indexes[path] = &ownIndex{path: names, docs: map[uint64][]*pendingDoc{}, entries: map[ownEntry]bool{}}
	return c.indexes[path]
}

// noteChange makes the indexes read a document again before their next use.
func (c *collection) noteChange(p *pendingDoc) {
	if c.indexes != nil && !ownIndexStale {
		c.changed = append(c.changed, p)
	}
}

// missedBy returns the written documents whose stored versions are in a result, because its query lacked them.
func (c *collection) missedBy(result []api.Document, carried []*pendingDoc) (missed []*pendingDoc) {
	has := make(map[*pendingDoc]bool, len(carried))
	for _, p := range carried {
		has[p] = true
	}
	for i := range result {
		if p, written := c.writes.get(result[i].ID); written && !has[p] {
			missed = append(missed, p)
		}
	}
	return missed
}
