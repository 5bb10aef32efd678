package scan

import (
	"context"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// RankKind is a kind of ranked find: an index yields the documents, each with a score.
//
// A find in rank order is sorted by score and ID, and pages like any sorted find. So a document must
// get the same score in every request at one timestamp.
type RankKind struct {
	ScoreName string   // under which $meta reads Hit.Score
	MoreNames []string // those that Hit.Meta may have
	Ascending bool     // the lowest score is the best
	// Ordered: a find without a sort is in rank order. Otherwise it needs a sort by the score.
	Ordered bool
	// Separate: each group is searched alone. In an fsm.JointRead, entries with one key have no order.
	Separate bool
	InMemory string // what its plan calls the entries of a resident copy; empty: entries

	// InFilter returns the specification that a filter implies, or nil. The function may be nil.
	InFilter func(f *query.Filter) doc.Raw
	// Limit returns how many documents a specification requests, if the kind finds only so many of the best. Such a
	// find must be in rank order and have no higher limit. The function may be nil.
	Limit func(spec doc.Raw) uint64
	// Choose validates a specification at the gateway, and selects one of the collection's indexes.
	// Without an index and an error, the find has no results.
	Choose func(spec doc.Raw, indexes []placement.Index, o query.Options) (*placement.Index, error)
	// Prefer puts the indexes that serve a filter best first, before Choose. The function may be nil.
	Prefer func(indexes []placement.Index, f *query.Filter)
	// New prepares a search of the chosen index. stats is nil before the pass of a Counter.
	New func(spec doc.Raw, x *index.Index, stats Statistics, o query.Options) (Ranker, error)
}

// Ranker searches one index for one query. It is read only, and used by several goroutines.
type Ranker interface {
	// Search offers each document that may match at most once. Any order is correct, and best first is
	// the cheapest.
	Search(ctx context.Context, s *Search) error
	// Score sees a document that satisfies the filter, and may still reject it. It sets h.Score unless
	// h.Scored, and may set h.Meta. A transaction's own writes come without a score.
	Score(d *api.Document, h *Hit) (ok bool, err error)
}

// Counter is a Ranker whose scores depend on all shard groups. The gateway first sums their counts at
// the find's timestamp, and passes the sums to RankKind.New.
type Counter interface {
	Count(ctx context.Context, s *Search) (Statistics, error)
	// CountDocument returns what one document adds to the sums, for a transaction's own writes.
	CountDocument(d *api.Document) (Statistics, error)
	// Terms returns, in order, those names of some statistics that are index keys of the query's terms.
	Terms(Statistics) []string
}

// Statistics are counts by name.
type Statistics map[string]int64

// Hit is a document that a Ranker has found.
type Hit struct {
	Partition placement.PartitionID
	ID        string
	Score     float64
	Scored    bool    // the index has decided the score
	Meta      doc.Raw // a map of further $meta values, which must not be reused; may be nil
}

var rankKinds = map[string]*RankKind{}

// RegisterRank adds a kind of ranked find. Call it during initialization.
func RegisterRank(name string, kind RankKind) { rankKinds[name] = &kind }

// RankKindOf returns a registered kind, or nil.
func RankKindOf(name string) *RankKind { return rankKinds[name] }

// RankInFilter returns the ranked find that a filter implies. The name is empty if there is none.
func RankInFilter(f *query.Filter) (name string, spec doc.Raw) {
	for other, kind := range rankKinds {
		if kind.InFilter == nil || name != "" && name < other {
			continue
		}
		if found := kind.InFilter(f); found != nil {
			name, spec = other, found
		}
	}
	return name, spec
}

// MetaNames lists the $meta values of the kind's documents.
func (k *RankKind) MetaNames() []string {
	names := append([]string{k.ScoreName}, k.MoreNames...)
	if k.Ascending {
		return append(names, "geoNearPoint")
	}
	return append(names, "score")
}

// metaOf returns the $meta values of a hit.
func (k *RankKind) metaOf(h *Hit) doc.Raw {
	names := []string{k.ScoreName, "score"}
	if k.Ascending {
		names = names[:1]
	}
	meta := doc.AppendMapHead(make([]byte, 0, 64+len(h.Meta)), len(names)+h.Meta.Len())
	for _, name := range names {
		meta = doc.AppendFloat(doc.AppendString(meta, name), h.Score)
	}
	for it := h.Meta.Iter(); it.Next(); {
		meta = append(doc.AppendText(meta, it.Key()), it.Value()...)
	}
	return meta
}

// Rank is the ranked source of a find.
type Rank struct {
	Name     string
	Spec     doc.Raw
	Index    uint32
	Stats    Statistics
	InOrder  bool // the results are in rank order, and the query's Sort only says that they are sorted
	Counting bool // this is the pass of a Counter

	Ranker Ranker // nil on another node than the gateway, which prepares it again
}

// Kind returns the rank's kind.
func (r *Rank) Kind() *RankKind { return rankKinds[r.Name] }

// Between nodes: name, specification | index | flags u8 | statistics as a map, or empty.
func (r *Rank) append(b []byte) []byte {
	b = appendNumbers(appendStrings(b, []byte(r.Name), []byte(r.Spec)), uint64(r.Index))
	return field.AppendBytes(append(b, packFlags(r.InOrder, r.Counting)), r.Stats.encode())
}

func readRank(d *txn.Reader) *Rank {
	r := &Rank{Name: d.Text(len(d.B)), Spec: d.Bytes(len(d.B)), Index: d.Uvarint32()}
	unpackFlags(d.U8(), &r.InOrder, &r.Counting)
	if stats := d.Bytes(len(d.B)); len(stats) > 0 {
		r.Stats = Statistics{}
		if err := r.Stats.Add(stats); err != nil {
			d.Fail(err)
		}
	}
	if err := doc.Check(r.Spec, doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()}); err != nil {
		d.Fail(err)
	}
	return r
}

// encode returns bytes as a document value, which is how a Result carries them: n, (name, count) …
func (s Statistics) encode() doc.Raw {
	if s == nil {
		return nil
	}
	b := appendNumbers(nil, uint64(len(s)))
	for _, name := range slices.Sorted(maps.Keys(s)) {
		b = appendNumbers(appendStrings(b, name), uint64(s[name]))
	}
	return doc.AppendBytes(nil, b)
}

// Add adds the counts of one group, which its Result has as a partial group.
func (s Statistics) Add(encoded doc.Raw) error {
	b, _ := encoded.Bytes()
	d := txn.NewReader(b)
	for range d.Count(2, len(b)) {
		name := d.Text(len(b))
		s[name] += int64(d.Uvarint())
	}
	return d.End()
}
