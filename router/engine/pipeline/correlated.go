package pipeline

import (
	"bytes"
	"context"
	"errors"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// A $lookup runs its pipeline for each document. If the pipeline reads only documents with some values of one
// field, a single query fetches those candidates for a batch of documents, and the pipeline runs over them here.

const (
	// A batch may find candidatesPerValue documents for each value, and candidateBytes in all. With more, a
	// query per document costs little beside them, and lets the shards sort, limit and project.
	candidatesPerValue = 64
	candidateBytes     = 16 << 20
	// firstAlone is how many documents query on their own, if the shards would reduce their candidates.
	firstAlone = 32
	// maxKeyBytes bounds the values that a document adds to a batch.
	maxKeyBytes = 8 << 10
)

var errTooManyCandidates = errors.New("pipeline: too many candidates for a batch")

// correlate looks for {$match: {$expr: {$eq: ["$field", "$$variable"]}}}, or $in, at the start of the pipeline.
// It sets the join's key unless an index might serve another condition that the batch's query would lack.
func (j *joining) correlate(let doc.Raw, o query.Options) {
	first, _ := doc.Element(j.steps, 0)
	if stageName(first) != "$match" {
		return
	}
	match := stageSpec(first)
	condition, _ := doc.Field(match, "$expr")
	only, found := setPath(match, []string{"$expr"}, nil), equalities(condition)
	for it := only.Iter(); it.Next(); {
		if bytes.HasPrefix(it.Key(), []byte("$")) {
			return
		}
	}
	if len(found) != 1 {
		return
	}
	args, many := elements(stageSpec(found[0])), stageName(found[0]) == "$in"
	if len(args) != 2 {
		return
	}
	field, _ := args[0].Str()
	variable, _ := args[1].Str()
	if !many && strings.HasPrefix(field, "$$") {
		field, variable = variable, field
	}
	name, _, _ := strings.Cut(strings.TrimPrefix(variable, "$$"), ".")
	value, bound := doc.Field(let, name)
	foreign, err := fieldPath(strings.TrimPrefix(field, "$"))
	if !bound || !strings.HasPrefix(variable, "$$") || bytes.Contains(value, []byte("$rand")) ||
		err != nil || field[0] != '$' || foreign[0][0] == '_' && foreign[0] != doc.FieldID {
		return
	}
	if key, err := query.ParseExpression(object("$let", object("vars", object(name, value), "in", variable)), o); err == nil {
		j.key, j.many, j.path, j.foreign = key, many, field[1:], foreign
		if only.Len() > 0 {
			j.only = only
		}
	}
}

// equalities are the $eq and $in among the conditions of an expression.
func equalities(x doc.Raw) (all []doc.Raw) {
	switch stageName(x) {
	case "$eq", "$in":
		return []doc.Raw{x}
	case "$and":
		if stageSpec(x).Kind() != doc.KindArray {
			return nil
		}
		for _, one := range elements(stageSpec(x)) {
			all = append(all, equalities(one)...)
		}
	}
	return all
}

// sought are the values that a document looks for. ok is false if a filter with them might miss a document for
// which the $expr holds, or if they cannot be computed; the document's own query then reports the error.
func (j *joining) sought(ctx context.Context, d doc.Raw) (values []doc.Raw, ok bool) {
	if j.key == nil {
		return j.wants(d), true
	}
	v, err := j.key.EvalContext(ctx, d, doc.Meta{})
	if err != nil || len(v) > maxKeyBytes || j.many && v.Kind() != doc.KindArray {
		return nil, false
	}
	if values = []doc.Raw{v}; j.many {
		values = elements(v)
	}
	for _, v := range values {
		switch v.Kind() {
		case doc.KindNull, doc.KindInt, doc.KindFloat, doc.KindDecimal, doc.KindString, doc.KindBytes, doc.KindBinary, doc.KindObjectID, doc.KindBool, doc.KindTime:
		default:
			return nil, false
		}
	}
	return values, true
}

// candidates returns the table's documents for one of the batch; nil: it needs a query of its own.
func (j *joined) candidates(ctx context.Context, d doc.Raw) (Source, error) {
	if !j.table.loaded() {
		return nil, nil
	}
	values, ok := j.of.sought(ctx, d)
	if !ok {
		return nil, nil
	}
	places, err := j.table.places(ctx, j.of, values)
	if err != nil || j.table.whole && j.of.reduces && len(places) > batch*max(len(values), 4) {
		return nil, err
	}
	return j.env.Trace.step(0, j.of.collection).watch(&tableRows{Source: List(nil), table: &j.table, places: places}), nil
}

// tableRows are some documents of a table.
type tableRows struct {
	Source
	table  *table
	places []int
}

func (r *tableRows) Next(context.Context) (doc.Raw, error) {
	if len(r.places) == 0 {
		return nil, nil
	}
	at := r.places[0]
	r.places = r.places[1:]
	return r.table.at(at)
}

// bounded fails after a number of documents or bytes.
type bounded struct {
	Source
	docs, bytes int
}

func (b *bounded) Next(ctx context.Context) (doc.Raw, error) {
	d, err := b.Source.Next(ctx)
	if b.docs, b.bytes = b.docs-1, b.bytes-len(d); d != nil && (b.docs < 0 || b.bytes < 0) {
		return nil, errTooManyCandidates
	}
	return d, err
}
