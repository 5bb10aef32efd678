package search

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
)

func init() {
	scan.RegisterRank("$search", scan.RankKind{ScoreName: "searchScore", MoreNames: []string{"searchHighlights"}, Ordered: true, Separate: true,
		Choose: chooseSearch, New: newRanker})
}

// ranker is a $search query.
type ranker struct {
	spec      doc.Raw
	index     *index.Index
	root      scorer
	leaves    []leaf
	hasPhrase bool
	highlight *highlighter // nil: none

	storesScores bool // it stands for a $text query, whose postings have their scores
}

// compile validates a query, and looks its terms up. x is nil if there is no index.
func compile(spec doc.Raw, x *index.Index, d dictionary) (*ranker, error) {
	c := &compiler{dictionary: d}
	if x != nil {
		c.index = x.Derived().(*searchIndex)
	}
	v := newValue(spec, "").object(append([]string{"index", "highlight", "sort", "scoreDetails", "returnStoredSource", "concurrent", "tracking", "searchNodePreference"}, operators...)...)
	if details := v.field("scoreDetails").raw; len(details) > 0 && details.Kind() != doc.KindBool {
		return nil, badQuery(mongoNotBoolean, "scoreDetails must be a boolean")
	}
	for _, name := range []string{"scoreDetails", "returnStoredSource"} {
		if v.field(name).flag(false) {
			v.field(name).fail("is not supported")
		}
	}
	if v.field("index").text("default") == "" {
		v.field("index").fail("cannot be empty")
	}
	// These only advise. The pipeline applies the sort.
	v.field("concurrent").flag(false)
	v.field("tracking").object("searchTerms")
	if preference := v.field("searchNodePreference").object("key"); preference.present() {
		preference.field("key").required().text("")
	}
	if sort := v.field("sort"); sort.is(doc.KindMap) {
		if s, err := query.ParseSort(sort.raw, query.Options{}); err != nil || s.Empty() || query.CheckMeta(sort.raw, []string{"searchScore"}) != nil {
			sort.fail(`must have fields with 1, -1 or {"$meta": "searchScore"}`)
		}
	}
	r := &ranker{spec: spec, index: x, root: c.operator(v)}
	r.hasPhrase = c.hasPhrase
	r.leaves, r.highlight = c.leaves, newHighlighter(v.field("highlight"), c)
	return r, v.err()
}

// Validate reports what is wrong with the specification of a $search stage, whatever the index.
func Validate(spec doc.Raw) error {
	_, err := compile(spec, nil, listDictionary{})
	return err
}

// IndexName returns the name of the index that a valid $search stage reads.
func IndexName(spec doc.Raw) string { return newValue(spec, "").field("index").text("default") }

func chooseSearch(spec doc.Raw, indexes []placement.Index, o query.Options) (*placement.Index, error) {
	if err := Validate(spec); err != nil {
		return nil, err
	}
	if newValue(spec, "").field("sort").present() {
		return nil, badQuery(mongoUnknown, "$search.sort is for pipelines (sort the query instead)")
	}
	name := IndexName(spec)
	i := slices.IndexFunc(indexes, func(x placement.Index) bool { return x.Spec.Kind == api.SearchIndex && x.Spec.Name == name })
	switch {
	case i < 0 && o.Foreign: // as in MongoDB
		return nil, nil
	case i < 0:
		return nil, api.Refuse(api.CodeIndexNotFound, "there is no search index %.80q (create one with idb index create --search)", name)
	case !indexes[i].Usable():
		return nil, api.Refuse(api.CodeIndexNotFound, "the search index %s is hidden or not ready (see idb index list)", name)
	}
	return &indexes[i], nil
}

func newRanker(spec doc.Raw, x *index.Index, stats scan.Statistics, _ query.Options) (scan.Ranker, error) {
	return compile(spec, x, dictionaryOfStatistics(stats))
}

func (r *ranker) record(d dictionary) (scan.Statistics, error) {
	stats := scan.Statistics{}
	_, err := compile(r.spec, r.index, recorder{d, stats})
	return stats, err
}

func (r *ranker) Count(_ context.Context, s *scan.Search) (scan.Statistics, error) {
	d := &groupDictionary{search: s, known: map[string]fsm.Total{}, vocabularies: map[string]*vocabularyView{}}
	stats, err := r.record(d)
	if err != nil {
		err = api.Refuse(api.CodeBadQuery, "%v", err)
	}
	return stats, cmp.Or(d.err, err)
}

func (r *ranker) CountDocument(d *api.Document) (scan.Statistics, error) {
	var keys index.Keys
	r.index.KeysOf(&keys, d.ID, d.Body)
	return r.record(dictionaryOfDocument(&keys))
}

func (*ranker) Terms(stats scan.Statistics) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(stats)), func(name string) bool { return name[0] != keyPosting })
}

// offerCandidates offers each document that has an entry of any leaf.
func offerCandidates(ctx context.Context, s *scan.Search, all cursors) error {
	for from := (docKey{}); ctx.Err() == nil; {
		d, ok := all.first(from)
		if !ok || !s.Offer(scan.Hit{Partition: d.partition, ID: d.id}) {
			break
		}
		from = d.next()
	}
	return cmp.Or(all.err(), ctx.Err())
}

func (r *ranker) newCandidate() *candidate {
	return &candidate{has: make([]match, len(r.leaves)), payloads: make([][]byte, len(r.leaves))}
}

// evaluate returns a score with the precision of MongoDB's.
func (r *ranker) evaluate(c *candidate) (float64, match) {
	score, m := r.root(c)
	if r.storesScores {
		return score, m
	}
	return float64(float32(min(score, math.MaxFloat32))), m
}

// Search implements scan.Ranker.
func (r *ranker) Search(ctx context.Context, s *scan.Search) error {
	if !s.Unscored {
		if ok, err := r.searchWindows(ctx, s); ok || err != nil {
			return err
		}
	}
	return r.searchCursors(ctx, s)
}

// searchCursors is the MAXSCORE algorithm (Turtle and Flood, 1995), for a tree of operators. Some leaves are
// optional: a document that has no others cannot match, or cannot reach the top-k. Only the remaining leaves supply candidates,
// and the optional ones are looked up for a candidate while it can still reach the top-k.
func (r *ranker) searchCursors(ctx context.Context, s *scan.Search) error {
	keys, essential := make([]index.Range, len(r.leaves)), make([]int, len(r.leaves))
	for i := range r.leaves {
		keys[i], essential[i] = r.leaves[i].keys, i
	}
	slices.SortStableFunc(essential, func(a, b int) int { return cmp.Compare(r.leaves[b].docs, r.leaves[a].docs) })
	all, queue, c := newCursors(s, keys), hitQueue{search: s}, r.newCandidate()
	defer all.close()
	if s.Unscored {
		return offerCandidates(ctx, s, all)
	}
	promising := func() bool {
		score, m := r.evaluate(c)
		if mutant.On(mutant.SearchSkipsTooMuch) {
			score /= 2
		}
		return m != no && s.Wants(score)
	}
	var optional []int
	drivers := slices.Clone(all)
	// demote makes as many leaves optional as the top-k allows, the most frequent first.
	demote := func() {
		clear(c.has)
		c.document, drivers = nil, drivers[:0]
		for _, i := range optional {
			c.has[i] = maybe
		}
		essential = slices.DeleteFunc(essential, func(i int) bool {
			if c.has[i] = maybe; ctx.Err() != nil || promising() {
				c.has[i], drivers = no, append(drivers, all[i])
				return false
			}
			optional = append(optional, i)
			return true
		})
		slices.SortStableFunc(optional, func(a, b int) int { return cmp.Compare(r.leaves[a].docs, r.leaves[b].docs) })
	}
	var d docKey
	var body doc.Raw
	document := func() doc.Raw {
		if body == nil {
			body = s.Body(d.partition, d.id)
		}
		return body
	}
	read := func(i int) {
		c.has[i] = no
		if p := all[i].seek(d); p != nil && p.docKey == d {
			c.has[i], c.payloads[i] = yes, p.payload
		}
	}
	// A demotion evaluates the query once for each essential leaf, so a large query earns it with candidates.
	credit := maxClauses
	if credit >= len(essential) {
		demote()
	}
	for from, ok := d, true; !queue.failed && ctx.Err() == nil; from = d.next() {
		if d, ok = drivers.first(from); !ok {
			break
		}
		c.document, body, credit = nil, nil, credit+1
		for _, i := range essential {
			read(i)
		}
		for _, i := range optional {
			c.has[i] = maybe
		}
		for n := 0; n < len(optional) && ok; n++ {
			if ok = n%(len(optional)/16+1) != 0 || promising(); ok {
				read(optional[n])
			}
		}
		if !ok {
			continue
		}
		c.document, c.steps = document, 0
		if score, m := r.evaluate(c); m == yes && queue.add(d, score) && s.First > 0 && credit >= len(essential) {
			demote()
			credit = 0
		}
		if err := c.tooManySteps(); err != nil {
			return err
		}
	}
	queue.flush()
	return cmp.Or(all.err(), ctx.Err())
}

func (r *ranker) Score(d *api.Document, h *scan.Hit) (bool, error) {
	if !h.Scored {
		var keys index.Keys
		r.index.KeysOf(&keys, d.ID, d.Body)
		c, list := r.newCandidate(), keys.List()
		c.document = func() doc.Raw { return d.Body }
		for i := range r.leaves {
			if at, _ := slices.BinarySearchFunc(list, r.leaves[i].keys.From, bytes.Compare); at < len(list) && r.leaves[i].keys.Has(list[at]) {
				c.has[i], c.payloads[i] = yes, keys.Payload(at)
			}
		}
		var m match
		if h.Score, m = r.evaluate(c); m != yes || c.tooManySteps() != nil {
			return false, c.tooManySteps()
		}
	}
	if r.highlight != nil {
		h.Meta = r.highlight.meta(r.index.Indexed(d.ID, d.Body))
	}
	return true, nil
}
