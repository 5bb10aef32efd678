package pipeline

import (
	"bytes"
	"context"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// $rankFusion runs several pipelines over its collection, and orders their documents by reciprocal rank
// fusion (Cormack, Clarke and Büttcher, SIGIR 2009): the sum of weight / (60 + rank) over the pipelines.
//
//	inputs, one after the other → sort by _id → one document for each _id → sort by score
//
// Both sorts spill, so an input needs no limit.

const (
	rankConstant      = 60
	fusionDescription = "reciprocal rank fusion: the sum of weight / (60 + rank) over the input pipelines that returned the document"

	// Between the first two steps, the $meta values of a document also have its input's position and its rank there.
	metaInput, metaRank = "input", "rank"
)

type fusion struct {
	inputs  []fusionInput
	details bool
}

type fusionInput struct {
	name     string
	pipeline *Pipeline
	weight   float64
	order    *query.Sort // documents with equal keys share a rank; nil: none do
}

func readRankFusion(p *parser, spec doc.Raw) (stage, error) {
	switch {
	case p.step > 0:
		return nil, errFusionNotFirst()
	case p.place == inFacet:
		return nil, bad(40600, "$rankFusion is not allowed within $facet")
	case p.collection == "":
		return nil, bad(73, "$rankFusion needs a collection")
	case spec.Kind() != doc.KindMap:
		return nil, bad(9, "expected a document with the field input, not %s", show(spec))
	}
	var input, combination, details doc.Raw
	err := readOptions(withoutNulls(spec), 40415, map[string]func(doc.Raw) error{"input": keep(&input), "combination": keep(&combination), "scoreDetails": keep(&details)})
	if err != nil {
		return nil, err
	}
	f := &fusion{}
	if on, ok := details.Bool(); details != nil && !ok {
		return nil, bad(14, "scoreDetails is true or false, not %s", show(details))
	} else if p.metaNames = []string{"score"}; on {
		f.details, p.metaNames = true, append(p.metaNames, "scoreDetails")
	}
	pipelines, err := onlyObject(input, "input", "pipelines")
	if err != nil {
		return nil, err
	}
	if pipelines.Len() == 0 {
		return nil, bad(2, "input.pipelines needs at least one pipeline")
	}
	for it := pipelines.Iter(); it.Next(); {
		one, err := p.readFusionInput(string(it.Key()), it.Value())
		if err != nil {
			return nil, err
		}
		f.inputs = append(f.inputs, one)
	}
	if combination != nil {
		if err := f.readWeights(combination); err != nil {
			return nil, err
		}
	}
	if p.env.Rereads != nil {
		p.env.Rereads()
	}
	p.start, p.fused, p.hasMeta = func() Source { return List(nil) }, true, true
	return func(env *Env, _ Source) Source { return f.open(env) }, nil
}

func errFusionNotFirst() error { return bad(10170100, "$rankFusion can only be the first stage") }

// onlyObject returns the one field of an option, which is a document.
func onlyObject(option doc.Raw, name, field string) (v doc.Raw, err error) {
	if option != nil && option.Kind() != doc.KindMap {
		return nil, bad(14, "%s is a document, not %s", name, show(option))
	}
	switch err = readOptions(option, 40415, map[string]func(doc.Raw) error{field: keep(&v)}); {
	case err != nil:
	case v == nil || v.IsNull():
		err = bad(40414, "it needs the field %s.%s", name, field)
	case v.Kind() != doc.KindMap:
		err = bad(14, "%s.%s is a document, not %s", name, field, show(v))
	}
	return v, err
}

func (p *parser) readFusionInput(name string, steps doc.Raw) (in fusionInput, err error) {
	switch {
	case name == "":
		return in, bad(15998, "the name of a pipeline is empty")
	case name[0] == '$':
		return in, bad(16410, "the name of a pipeline cannot begin with $")
	case strings.Contains(name, "."):
		return in, bad(16412, "the name of a pipeline cannot have a dot")
	case steps.Kind() != doc.KindArray:
		return in, bad(14, "the pipeline %.40q is an array of stages, not %s", name, show(steps))
	case steps.Len() == 0:
		return in, bad(9834300, "the pipeline %.40q has no stages", name)
	}
	var order doc.Raw
	ranked := false
	for i, step := range elements(steps) {
		if step.Kind() != doc.KindMap || step.Len() != 1 {
			continue // parse rejects it
		}
		switch stage, spec := stageName(step), stageSpec(step); {
		case stage == "$sort":
			order, ranked = spec, true
		case stage == "$search" || stage == "$vectorSearch":
			order, ranked = object("score", object("$meta", "score")), true
		case stage == "$geoNear" && valueAt(spec, []string{"distanceField"}) == nil && valueAt(spec, []string{"includeLocs"}) == nil:
			order, ranked = object("distance", object("$meta", "geoNearDistance")), true
		case stage == "$sample":
			order = nil
		case (stage == "$rankFusion" || stage == "$scoreFusion") && i > 0:
			return in, errFusionNotFirst()
		case stage == "$rankFusion" || stage == "$scoreFusion":
			return in, bad(10473002, "the pipeline %.40q cannot be a fusion itself", name)
		case stages[stage].read != nil && stage != "$match" && stage != "$skip" && stage != "$limit":
			return in, bad(9191103, "the pipeline %.40q may only select and order documents, and %s changes them", name, stage)
		}
	}
	in = fusionInput{name: name, weight: 1}
	if in.pipeline, err = parse(steps, p.env, p.collection, p, inUnion); err != nil {
		return in, err
	}
	if in.pipeline.keepsMeta = true; !ranked {
		return in, bad(9191100, "the pipeline %.40q has no order (begin it with a search, or add a $sort)", name)
	}
	if order != nil {
		in.order, err = query.ParseSort(order, p.env.Query)
	}
	return in, err
}

func (f *fusion) readWeights(combination doc.Raw) error {
	weights, err := onlyObject(combination, "combination", "weights")
	if err != nil {
		return err
	}
	if weights.Len() > len(f.inputs) {
		return bad(9460301, "there are more weights than pipelines")
	}
	for it := weights.Iter(); it.Next(); {
		at := slices.IndexFunc(f.inputs, func(in fusionInput) bool { return in.name == string(it.Key()) })
		weight := floatOf(it.Value())
		if d, ok := it.Value().Decimal(); ok && d.String() == "Infinity" {
			weight = math.Inf(1)
		}
		switch {
		case !isNumber(it.Value()):
			return bad(13118, "the weight of %.40q is a number, not %s", it.Key(), show(it.Value()))
		case at < 0:
			return bad(9967500, "there is a weight for %.40q, but no such pipeline", it.Key())
		case weight < 0 || math.IsNaN(weight):
			return bad(9460300, "the weight of %.40q must be 0 or more, not %s", it.Key(), show(it.Value()))
		}
		f.inputs[at].weight = weight
	}
	return nil
}

func (f *fusion) open(env *Env) Source {
	if env.Trace != nil {
		env.Trace.apart = true
	}
	byID := &sorted{from: &ranking{of: f, env: env, Source: List(nil), input: -1}, sorter: sorter{memory: stageMemory{env: env}}}
	byID.key = func(_ context.Context, d doc.Raw) ([]byte, error) {
		if id, ok := doc.Field(d, doc.FieldID); ok {
			return doc.AppendOrderedKey(nil, id), nil
		}
		return nil, failed(2, "$rankFusion needs documents with an _id")
	}
	byScore, _ := query.ParseSort(object("score", object("$meta", "score")), query.Options{})
	return sortedBy(env, &fusing{of: f, sorted: byID}, byScore, 0) // the sort is stable, so ties stay in order of _id
}

// ranking returns the documents of all inputs, each with its rank.
type ranking struct {
	Source // of the current input
	of     *fusion
	env    *Env

	input      int
	seen, rank int64
	key        []byte // of the last document
}

func (r *ranking) Next(ctx context.Context) (doc.Raw, error) {
	d, err := r.Source.Next(ctx)
	for d == nil && err == nil && r.input+1 < len(r.of.inputs) {
		r.Source.Close()
		r.input, r.seen = r.input+1, 0
		in := &r.of.inputs[r.input]
		t := r.env.Trace.step(r.input, in.name)
		r.Source = t.watch(in.pipeline.open(t))
		d, err = r.Source.Next(ctx)
	}
	if d == nil || err != nil {
		return nil, err
	}
	var key []byte
	if order := r.of.inputs[r.input].order; order != nil {
		if key, err = order.AppendKey(nil, d, doc.Meta{}); err != nil {
			return nil, err
		}
	}
	if r.seen++; r.seen == 1 || key == nil || !bytes.Equal(key, r.key) {
		r.rank, r.key = r.seen, key
	}
	return query.WithMeta(d, Merged(query.MetaValues(d), object(metaInput, int64(r.input), metaRank, r.rank))), nil
}

func (r *ranking) Close() {
	r.input = len(r.of.inputs)
	r.Source.Close()
}

// Merged returns the fields of two documents. Those of the second win. The first may be nil.
func Merged(first, second doc.Raw) doc.Raw {
	if first == nil {
		return second
	}
	for it := second.Iter(); it.Next(); {
		first = SetField(first, string(it.Key()), it.Value())
	}
	return first
}

// fusing makes one document of those with the same _id, and gives it its score.
type fusing struct {
	*sorted
	of   *fusion
	next item // it has another _id than the last result
}

func (f *fusing) Next(ctx context.Context) (doc.Raw, error) {
	var first item
	var meta doc.Raw
	score, details := 0.0, map[int64]doc.Raw{}
	for ; ; f.next = (item{}) {
		if f.next.doc == nil {
			var err error
			if f.next, err = f.item(ctx); err != nil {
				return nil, err
			}
		}
		if f.next.doc == nil || first.doc != nil && !bytes.Equal(first.key, f.next.key) {
			break
		}
		if first.doc == nil {
			first = item{bytes.Clone(f.next.key), bytes.Clone(f.next.doc)}
		}
		at, _ := query.MetaValue(f.next.doc, metaInput).Int()
		rank, _ := query.MetaValue(f.next.doc, metaRank).Int()
		in := &f.of.inputs[at]
		score += in.weight / float64(rankConstant+rank)
		meta = Merged(meta, bytes.Clone(query.MetaValues(f.next.doc)))
		if f.of.details {
			details[at] = object("inputPipelineName", in.name, "rank", rank, "weight", doc.AppendFloat(nil, in.weight),
				"value", query.MetaValue(f.next.doc, "score"), "details", []doc.Raw{})
		}
	}
	if first.doc == nil {
		return nil, nil
	}
	value := doc.AppendFloat(nil, score)
	if meta = SetField(meta, "score", value); f.of.details {
		all := make([]doc.Raw, len(f.of.inputs))
		for i := range all {
			if all[i] = details[int64(i)]; all[i] == nil {
				all[i] = object("inputPipelineName", f.of.inputs[i].name, "rank", "NA")
			}
		}
		meta = SetField(meta, "scoreDetails", object("value", value, "description", fusionDescription, "details", all))
	}
	return query.WithMeta(first.doc, meta), nil
}
