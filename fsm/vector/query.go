package vector

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
)

// Stage is the name of the ranked find, and of its pipeline stage.
const Stage = "$vectorSearch"

const (
	maxCandidates = 10_000
	maxLimit      = math.MaxInt32 - 17 // as in MongoDB
)

func init() {
	scan.RegisterRank(Stage, scan.RankKind{ScoreName: "vectorSearchScore", InMemory: "codes", Ordered: true,
		Choose: choose, New: newRanker, Limit: func(spec doc.Raw) uint64 {
			limit, _ := doc.Field(spec, "limit")
			n, _ := numberOf(limit)
			return uint64(min(max(n, 0), maxLimit))
		}})
}

// request is the specification of a $vectorSearch.
type request struct {
	index, path       string
	vector            doc.Raw
	limit, candidates int // no candidates: the search is exact
	// filter applies to the objects of a nested field, and otherwise to the document. nil: there is none.
	filter, parentFilter *query.Filter
	filterPaths          []string // of both
	nestedOptions        bool
	average              bool // a document's score is that of all its nested vectors, not of the best
	storedSource         bool
}

// Limit validates the specification of a $vectorSearch as far as that needs no index, and returns its limit.
func Limit(spec doc.Raw, o query.Options) (int, error) {
	r, err := parseRequest(spec, o)
	return r.limit, err
}

func parseRequest(spec doc.Raw, with query.Options) (r request, err error) {
	if spec.Kind() != doc.KindMap {
		return r, rejected(9, "expected an object, not %s", spec.Kind().Phrase())
	}
	if limit, ok := doc.Field(spec, "limit"); ok && limit.Kind() != doc.KindDecimal {
		if n, ok := numberOf(limit); !ok {
			return r, rejected(8575100, "limit: expected a number, not %s", limit.Kind().Phrase())
		} else if n < 1 || math.IsNaN(n) {
			return r, rejected(7912700, "limit: expected a number above 0, not %s", limit)
		}
	}
	o := readOptions(spec, "", &err, "index", "path", "queryVector", "limit", "numCandidates", "exact", "filter",
		"parentFilter", "nestedOptions", "returnStoredSource", "searchNodePreference", "quantization") // the last two are hints
	if filter, ok := doc.Field(spec, "filter"); ok && filter.Kind() != doc.KindMap && filter.Kind() != doc.KindArray {
		return r, rejected(10065, "filter: expected an object, not %s", filter.Kind().Phrase())
	} else if filter.Kind() == doc.KindMap && err == nil {
		if _, err := query.ParseFilter(filter, with.Shared()); err != nil { // MongoDB's own errors come first
			return r, err
		}
	}
	if with.Foreign { // others may omit the only index, and its only vector field
		o.require("index", "path")
	}
	o.require("queryVector", "limit")
	r.index, r.path, r.vector = o.text("index"), o.text("path"), o.value("queryVector")
	r.limit, r.candidates, r.storedSource = o.count("limit", maxLimit), o.count("numCandidates", maxCandidates), o.flag("returnStoredSource")
	switch exact := o.flag("exact"); {
	case exact && r.candidates > 0:
		o.fail("numCandidates", "an exact search has no candidates (omit the option)")
	case !exact && r.candidates < r.limit:
		o.fail("numCandidates", "an approximate search needs at least as many as its limit, %d", r.limit)
	}
	if _, bad := appendVector(make([]float32, 0, 512), r.vector, true); bad != nil {
		o.fail("queryVector", "it %v", bad)
	}
	if preference := o.value("searchNodePreference"); preference != nil {
		key, _ := doc.Field(preference, "key")
		if key.Kind() != doc.KindString {
			o.fail("searchNodePreference", `expected an object with the string "key"`)
		}
	}
	nested := o.object("nestedOptions", "scoreMode")
	r.nestedOptions, r.average = nested.raw != nil, nested.text("scoreMode", "max", "avg") == "avg"
	r.filter, r.parentFilter = r.readFilter(o, "filter", with), r.readFilter(o, "parentFilter", with)
	return r, err
}

func (r *request) readFilter(o options, name string, with query.Options) *query.Filter {
	raw := o.value(name)
	if raw == nil {
		return nil
	}
	if e := r.checkFilter(raw); e != nil {
		if *o.err == nil && name == "filter" {
			e.Path, *o.err = name, e
		}
		o.fail(name, "%s", e.Text)
		return nil
	}
	f, err := query.ParseFilter(raw, with.Shared())
	if err != nil {
		o.fail(name, "%v", err)
	}
	return f
}

// checkFilter accepts the filters that MongoDB does, and lists their paths. Any other goes into the
// filter of the find, or into a $match.
func (r *request) checkFilter(filter doc.Raw) *query.Error {
	if filter.Kind() != doc.KindMap {
		return rejected(mongoUnknownError, "expected an object, not %s", filter.Kind().Phrase())
	}
	for it := filter.Iter(); it.Next(); {
		switch name := string(it.Key()); {
		case name == "$and" || name == "$or" || name == "$nor":
			for each := it.Value().Iter(); each.Next(); {
				if e := r.checkFilter(each.Value()); e != nil {
					return e
				}
			}
		case name == "$text":
			return rejected(2, "$text is not allowed here (combine two searches with $rankFusion)")
		case strings.HasPrefix(name, "$"):
			return rejected(mongoUnknownError, "%.40s is not allowed here (use $and, $or or $nor)", name)
		default:
			r.filterPaths = append(r.filterPaths, name)
			if e := checkCondition(it.Value()); e != nil {
				return e
			}
		}
	}
	return nil
}

func checkCondition(v doc.Raw) *query.Error {
	if v.Kind() != doc.KindMap || v.Len() == 0 {
		return checkOperand(v)
	}
	for it := v.Iter(); it.Next(); {
		var e *query.Error
		switch name, v := string(it.Key()), it.Value(); name {
		case "$eq", "$ne", "$gt", "$gte", "$lt", "$lte":
			e = checkOperand(v)
		case "$in", "$nin":
			e = checkList(name, v)
		case "$not":
			e = checkCondition(v)
		case "$exists":
			if v.Kind() != doc.KindBool {
				e = rejected(mongoUnknownError, "$exists takes true or false")
			}
		case "$near", "$nearSphere", "$geoNear":
			e = rejected(5626500, "%s is not allowed here", name)
		default:
			e = rejected(mongoUnknownError, "%.40q is not allowed here (use $eq, $ne, $gt, $gte, $lt, $lte, $in, $nin, $exists or $not)", name)
		}
		if e != nil {
			return e
		}
	}
	return nil
}

func checkList(name string, list doc.Raw) *query.Error {
	first, _ := doc.Element(list, 0)
	_, numbers := numberOf(first)
	ok := first != nil && !first.IsNull()
	for it := list.Iter(); it.Next() && ok; {
		_, number := numberOf(it.Value())
		ok = numbers && number || it.Value().Kind() == first.Kind() && checkOperand(it.Value()) == nil
	}
	if !ok {
		return rejected(mongoUnknownError, "%s takes an array of one or more values of one type, without null", name)
	}
	return nil
}

func checkOperand(v doc.Raw) *query.Error {
	const uuid = 4
	kinds := []doc.Kind{doc.KindNull, doc.KindBool, doc.KindInt, doc.KindFloat, doc.KindString, doc.KindTime, doc.KindObjectID}
	if subtype, _, _ := v.Binary(); subtype == uuid || slices.Contains(kinds, v.Kind()) {
		return nil
	}
	return rejected(mongoUnknownError, "a field cannot be compared with %s here", v.Kind().Phrase())
}

// choose is scan.RankKind.Choose. MongoDB finds nothing in an index that does not exist, and its clients get the same.
func choose(spec doc.Raw, indexes []placement.Index, o query.Options) (*placement.Index, error) {
	name, _ := doc.Field(spec, "index")
	text, _ := name.Str()
	indexes = slices.DeleteFunc(indexes, func(x placement.Index) bool { return x.Spec.Kind != api.VectorIndex })
	if name == nil && len(indexes) == 1 {
		text = indexes[0].Spec.Name
	}
	at := slices.IndexFunc(indexes, func(x placement.Index) bool { return x.Spec.Name == text })
	if at >= 0 && indexes[at].Usable() {
		return &indexes[at], nil // newRanker reads the rest
	}
	if _, err := parseRequest(spec, o); err != nil || at < 0 && o.Foreign {
		return nil, err
	}
	if at < 0 && text == "" {
		return nil, api.Refuse(api.CodeIndexNotFound, "the search names no index, and the collection has %d vector search indexes (name one, or run idb index create --vector)", len(indexes))
	}
	if at < 0 {
		return nil, api.Refuse(api.CodeIndexNotFound, "there is no vector search index %.60q (see idb index list)", text)
	}
	why := cmp.Or(indexes[at].Failed, "it is hidden, or still being built")
	return nil, api.Refuse(api.CodeIndexNotFound, "the index %s cannot be searched: %s (see idb index status)", text, why)
}

// newRanker is scan.RankKind.New.
func newRanker(spec doc.Raw, x *index.Index, _ scan.Statistics, o query.Options) (scan.Ranker, error) {
	req, err := parseRequest(spec, o)
	if err != nil {
		return nil, err
	}
	d, ok := x.Derived().(*definition)
	if !ok {
		return nil, rejected(mongoUnknownError, "%s is not a vector search index", x.Spec().Name)
	}
	if req.index = x.Spec().Name; req.path == "" && len(d.vectors) == 1 {
		req.path = d.vectors[0].path
	}
	r := &ranker{request: req, definition: d, field: d.vector(req.path)}
	switch {
	case r.field == nil:
		return nil, rejected(mongoUnknownError, "path: %.60q is not a vector field of the index %s", req.path, req.index)
	case req.nestedOptions && !r.field.nested:
		return nil, rejected(mongoUnknownError, "nestedOptions: %s does not lie in the nestedRoot of the index", req.path)
	case req.storedSource && !d.storedSource:
		return nil, rejected(mongoUnknownError, "returnStoredSource: the index %s has no storedSource", req.index)
	}
	for _, path := range req.filterPaths {
		if !slices.Contains(d.filters, path) {
			return nil, rejected(mongoUnknownError, `filter: %.60q is not a filter field of the index %s (add {"type": "filter", "path": …} to its definition)`, path, req.index)
		}
	}
	if r.query, err = r.field.parse(nil, req.vector); err != nil {
		return nil, rejected(mongoUnknownError, "queryVector: it %v", err)
	}
	direction, norm := rotated(r.query)
	r.norm, r.probe = norm, newProbe(direction)
	return r, nil
}
