package placement

import (
	"cmp"
	"encoding/binary"
	"iter"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/fsm/cow"
)

// Collections is an immutable set of descriptors, with indexes for everything that runs at each
// change of the catalog. A change shares all but O(log n) of it with the previous version.
// The descriptors that it returns must not be modified.
type Collections struct {
	byID     cow.Map[CollectionID, *Collection]
	live     cow.Map[string, *Collection]  // by name
	dropping cow.Map[string, *Collection]  // by name
	lists    cow.Map[string, CollectionID] // by listKey
	charged  cow.Map[string, usage]        // the live ones, by Collection.Payer
	bytes    int                           // the sum of Collection.size

	retained, retainedBytes int // the part of Len and bytes that can be undropped
	definitionBytes         int // the sum of Collection.definitionsSize, without the retained ones
	rehashed                int // how many have a HashName
}

// A list is an ordered subset of the collections (Collection.listKeys).
type list byte

const (
	listChanged  list = iota // those that shard groups store state for, by IndexesAt or unsettled
	listEpochs               // by the last epoch that each started
	listByValue              // by the ID of each unique or global index
	listExpiring             // those with a TTL index
	listAudited
	listRenaming  // by Renaming.Catalog
	listRetained  // by DroppedAt
	listReferrers // by the namePosition of each collection that they reference
	listChecking  // those with a reference that is being checked
	listMaterialized
	listAccessPolicy
	listIndexing
	listExpanding
	listBuckets
	listSpreading
	listUnsortedSeries
)

// unsettled is the position in listChanged of a collection that waits for a shard group.
const unsettled = math.MaxUint64

func listKey(l list, position uint64, id CollectionID) string {
	key := binary.BigEndian.AppendUint64(append(make([]byte, 0, 13), byte(l)), position)
	return string(binary.BigEndian.AppendUint32(key, uint32(id)))
}

// listKeys returns the entries of c in Collections.lists; nil has none.
func (c *Collection) listKeys() (keys []string) {
	if c == nil {
		return nil
	}
	add := func(l list, position uint64) { keys = append(keys, listKey(l, position, c.ID)) }
	if len(c.Pending)+len(c.Unheard) > 0 || c.Renaming != nil || slices.ContainsFunc(c.Indexes, func(x Index) bool { return len(x.Building)+len(x.Unheard) > 0 }) {
		add(listChanged, unsettled)
	} else if c.IndexesAt != 0 {
		add(listChanged, c.IndexesAt)
	}
	if epoch := c.lastEpoch(); epoch != 0 {
		add(listEpochs, uint64(epoch))
	}
	for i := range c.Indexes {
		x := &c.Indexes[i]
		if x.Spec.ByValue() || x.Releasing {
			add(listByValue, uint64(x.ID))
		}
		if x.hasBuckets() && !c.Dropping() {
			add(listBuckets, 0)
		}
		if _, ok := x.Spreading(); ok && !c.Dropping() {
			add(listSpreading, 0)
		}
	}
	if slices.ContainsFunc(c.Indexes, func(x Index) bool { return x.Spec.Expires }) {
		add(listExpiring, 0)
	}
	if c.Policy(api.PolicyMaterialized) != nil && !c.Dropping() && !api.IsTemporary(c.Name) {
		add(listMaterialized, 0)
	}
	if c.Policy(api.PolicyIndexing) != nil && !c.Dropping() && !api.IsTemporary(c.Name) {
		add(listIndexing, 0)
	}
	if c.Policy(api.PolicyAccess) != nil && !c.Dropping() {
		add(listAccessPolicy, 0)
	}
	if c.Policy(api.PolicyExpansion) != nil && !c.Dropping() {
		add(listExpanding, 0)
	}
	if meta, order := c.SeriesMeta(); meta != "" && order != MetaSorted && !c.Dropping() && !api.IsTemporary(c.Name) {
		add(listUnsortedSeries, 0)
	}
	if c.Audit.Audited != 0 {
		add(listAudited, 0)
	}
	if c.Renaming != nil {
		add(listRenaming, c.Renaming.Catalog)
	}
	if c.Retained() {
		add(listRetained, c.DroppedAt)
	}
	for _, r := range c.references {
		if add(listReferrers, namePosition(r.To)); r.State == reference.Checking {
			add(listChecking, 0)
		}
	}
	return keys
}

// lastEpoch returns the last epoch that a unique or global index of c, or a fenced change of c, started.
func (c *Collection) lastEpoch() (epoch Epoch) {
	if c.Version != 0 {
		epoch = c.Epoch
	}
	for i := range c.Indexes {
		epoch = max(epoch, c.Indexes[i].Epoch)
	}
	return epoch
}

// NewCollections indexes descriptors with distinct IDs.
func NewCollections(all ...Collection) (s Collections) {
	for _, c := range all {
		s.replace(nil, &c)
	}
	return s
}

// with returns the set with another descriptor for an ID, or without the ID if c is nil.
func (s Collections) with(id CollectionID, c *Collection) Collections {
	s.byID, s.live, s.dropping, s.lists = s.byID.Clone(), s.live.Clone(), s.dropping.Clone(), s.lists.Clone()
	s.charged = s.charged.Clone()
	s.replace(s.byID.Get(id), c)
	return s
}

// replace changes a set that is not published yet. Either descriptor may be nil.
func (s *Collections) replace(old, c *Collection) {
	if c != nil {
		c.references = c.enforcedReferences()
	}
	was, is := old.listKeys(), c.listKeys()
	for _, key := range was {
		if !slices.Contains(is, key) {
			s.lists.Delete(key)
		}
	}
	for _, key := range is {
		if !slices.Contains(was, key) {
			s.lists.Set(key, c.ID)
		}
	}
	if old != nil {
		s.count(old, -1)
		if !old.nameless() {
			s.names(old).Delete(old.Name)
		}
	}
	if c == nil {
		s.byID.Delete(old.ID)
		return
	}
	s.count(c, 1)
	if !c.nameless() {
		s.names(c).Set(c.Name, c)
	}
	s.byID.Set(c.ID, c)
}

// count adds a descriptor to the sums, or subtracts it.
func (s *Collections) count(c *Collection, sign int) {
	if c.HashName != "" {
		s.rehashed += sign
	}
	size := sign * c.size()
	if s.bytes += size; c.Retained() {
		s.retained, s.retainedBytes = s.retained+sign, s.retainedBytes+size
	} else {
		s.definitionBytes += sign * c.definitionsSize()
	}
	if c.Payer == "" || c.Dropping() {
		return
	}
	u := s.charged.Get(c.Payer)
	u.collections += sign
	u.bytes += size
	if u.collections == 0 {
		s.charged.Delete(c.Payer)
	} else {
		s.charged.Set(c.Payer, u)
	}
}

func (s *Collections) names(c *Collection) *cow.Map[string, *Collection] {
	if c.Dropping() {
		return &s.dropping
	}
	return &s.live
}

// Rehashed reports whether some collection is not hashed by its name.
func (s *Collections) Rehashed() bool { return s.rehashed > 0 }

// Len counts the collections, including those being dropped.
func (s Collections) Len() int { return s.byID.Len() }

// WithID returns the collection that has a number, in any state, or nil.
func (s Collections) WithID(id CollectionID) *Collection { return s.byID.Get(id) }

// All yields the collections by ID, including those being dropped.
func (s Collections) All() iter.Seq[*Collection] {
	return func(yield func(*Collection) bool) {
		s.byID.All()(func(_ CollectionID, c *Collection) bool { return yield(c) })
	}
}

// Named yields the collection of a name, also if it is being dropped. For "" it is All.
func (s Collections) Named(name string) iter.Seq[*Collection] {
	if name == "" {
		return s.All()
	}
	return func(yield func(*Collection) bool) {
		if c := s.named(name); c != nil {
			yield(c)
		}
	}
}

// Prefixed yields the live collections whose names have a prefix.
func (s Collections) Prefixed(prefix string) iter.Seq[*Collection] {
	return func(yield func(*Collection) bool) {
		for name, c := range s.live.From(prefix) {
			if !strings.HasPrefix(name, prefix) || !yield(c) {
				return
			}
		}
	}
}

// InDatabase yields the live collections of a database, by name.
func (s Collections) InDatabase(database string) iter.Seq[*Collection] {
	prefix := database + "."
	if database == api.DefaultDatabase { // its names need no prefix
		prefix = ""
	}
	return func(yield func(*Collection) bool) {
		for c := range s.Prefixed(prefix) {
			if api.DatabaseOf(c.Name) == database && !yield(c) {
				return
			}
		}
	}
}

func (s Collections) named(name string) *Collection {
	return cmp.Or(s.live.Get(name), s.dropping.Get(name))
}

// Unsettled yields, by ID, the collections with a drop, a change or an index build that some shard
// group has not confirmed.
func (s Collections) Unsettled() iter.Seq[*Collection] { return s.list(listChanged, unsettled) }

// firstChangeFrom returns a lower bound for the IndexesAt of c, and of those that follow it in listChanged.
func (s Collections) firstChangeFrom(c *Collection) uint64 {
	first := c.IndexesAt
	for other := range s.Unsettled() {
		if other.IndexesAt != 0 {
			first = min(first, other.IndexesAt)
		}
	}
	return first
}

// Expiring yields the collections with a TTL index, by ID.
func (s Collections) Expiring() iter.Seq[*Collection] { return s.list(listExpiring, 0) }

// Materialized yields the materialized views, by ID.
func (s Collections) Materialized() iter.Seq[*Collection] { return s.list(listMaterialized, 0) }

// WithAccessPolicy lists the collections that have an access policy.
func (s Collections) WithAccessPolicy() iter.Seq[*Collection] { return s.list(listAccessPolicy, 0) }

// WithIndexing lists the collections that have an indexing policy.
func (s Collections) WithIndexing() iter.Seq[*Collection] { return s.list(listIndexing, 0) }

// Audited yields the audited collections, by ID.
func (s Collections) Audited() iter.Seq[*Collection] { return s.list(listAudited, 0) }

// WithIndex returns the collection of a unique or global index.
func (s Collections) WithIndex(id IndexID) (*Collection, bool) {
	for c := range s.list(listByValue, uint64(id)) {
		return c, slices.ContainsFunc(c.Indexes, func(x Index) bool { return x.ID == id && (x.Spec.ByValue() || x.Releasing) })
	}
	return nil, false
}

// list yields a list from a position on.
func (s Collections) list(l list, from uint64) iter.Seq[*Collection] {
	return func(yield func(*Collection) bool) {
		for key, id := range s.lists.From(listKey(l, from, 0)) {
			if list(key[0]) != l || !yield(s.byID.Get(id)) {
				return
			}
		}
	}
}

// lastEpoch is the largest Collection.lastEpoch.
func (s Collections) lastEpoch() Epoch {
	for _, id := range s.lists.Below(listKey(listEpochs+1, 0, 0)) {
		return s.byID.Get(id).lastEpoch() // zero if the key is of another list
	}
	return 0
}
