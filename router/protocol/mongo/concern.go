package mongo

import (
	"context"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// Clients say how safe a write and how fresh a read must be. Here every write is safe and
// every read is fresh: what they say is checked, and has no further effect.

var readConcernShapes = shapes{"level": text, "afterClusterTime": stamp | own, "atClusterTime": stamp | own, "provenance": text, "allowTransactionTableSnapshot": boolean, "waitLastStableRecoveryTimestamp": boolean}

var provenances = map[string]bool{"clientSupplied": true, "implicitDefault": true, "customDefault": true, "getLastErrorDefaults": true, "internalWriteDefault": true}

func (c *call) checkReadConcern(cmd *command) error {
	v := c.get("readConcern")
	if v == nil {
		return nil
	}
	f, err := fieldsOf("readConcern", v, readConcernShapes)
	if err != nil {
		return err
	}
	if f.has("level") {
		switch f.text("level") {
		case "local", "available", "majority", "linearizable", "snapshot":
		default:
			return refuse(codeBadValue, "Enumeration value '%s' for field 'readConcern.level' is not a valid value.", f.text("level"))
		}
		// A getMore may repeat its cursor's, as Go's driver does in snapshot sessions.
		if !cmd.reads && c.of != "getMore" && f.text("level") != "local" && !c.has("startTransaction") {
			return refuse(codeInvalidOptions, "Command %s does not support { readConcern: { level: \"%s\" } }", c.of, f.text("level"))
		}
	}
	at, _ := f.get("atClusterTime").MongoTime()
	switch after, ok := f.get("afterClusterTime").MongoTime(); {
	case f.has("atClusterTime") && (f.text("level") != "snapshot" || at.Seconds == 0 || ok):
		return refuse(codeInvalidOptions, "atClusterTime needs the level snapshot and a time after 0, and excludes afterClusterTime")
	case ok && after == doc.MongoTime{}:
		return refuse(codeInvalidOptions, "afterClusterTime cannot be a null timestamp")
	}
	return checkProvenance("readConcern", &f)
}

func checkProvenance(of string, f *fields) error {
	if f.has("provenance") && !provenances[f.text("provenance")] {
		return refuse(codeBadValue, "Enumeration value '%s' for field '%s.provenance' is not a valid value.", f.text("provenance"), of)
	}
	return nil
}

var writeConcernShapes = shapes{"w": anything | own, "j": flag, "fsync": flag, "wtimeout": anything, "provenance": text, "getLastError": anything, "wOpTime": anything, "wElectionId": anything}

// maxNodes is how many nodes a replica set of MongoDB's has at most.
const maxNodes = 50

func (c *call) checkWriteConcern(cmd *command) error {
	v := c.get("writeConcern")
	if v == nil {
		return nil
	}
	if !cmd.writes {
		return refuse(codeInvalidOptions, "Command %s does not support writeConcern", c.of)
	}
	f, err := fieldsOf("writeConcern", v, writeConcernShapes)
	if err != nil {
		return err
	}
	if n := f.get("wtimeout"); isNumber(n) && wholeOf(n) > math.MaxInt32 {
		return refuse(codeFailedToParse, "wtimeout must be a number of 32 bits")
	}
	w := f.get("w")
	switch kind := w.Kind(); {
	case w == nil, kind == doc.KindString:
	case isNumber(w):
		if n := wholeOf(w); n < 0 || n > maxNodes || isNotFinite(w) {
			return refuse(codeFailedToParse, "w has to be a non-negative number and not greater than %d; found: %s", maxNodes, shown(w))
		}
	case kind == doc.KindMap:
		if w.Len() == 0 {
			return refuse(codeFailedToParse, "tagged write concern requires tags")
		}
		for it := w.Iter(); it.Next(); {
			if !isNumber(it.Value()) {
				return refuse(codeFailedToParse, "tags must be a single level document with only number values")
			}
		}
	default:
		return refuse(codeFailedToParse, "w has to be a number, string, or object; found: %s", query.TypeName(w))
	}
	return checkProvenance("writeConcern", &f)
}

func isNotFinite(v doc.Raw) bool {
	switch v.Kind() {
	case doc.KindFloat:
		f, _ := v.Float()
		return math.IsNaN(f) || math.IsInf(f, 0)
	case doc.KindDecimal:
		d, _ := v.Decimal()
		_, finite := d.Rat()
		return !finite
	}
	return false
}

// hintStatement has a statement leave out the documents that an index lacks which a hint names.
func (c *call) hintStatement(ctx context.Context, hint doc.Raw, st *engine.Statement) error {
	has, err := c.hinted(ctx, hint, st.Collection, nil)
	if err != nil || has == nil {
		return err
	}
	also := []any{has}
	if st.Upsert { // takes values from a filter, but not from within $nor
		not := func(v any) any { return doc.Ordered{{Name: "$nor", Value: []any{v}}} }
		also = []any{not(not(has))}
	}
	var filter doc.Ordered // an _id stays where it is: it says where a retry looks
	for it := st.Filter.Iter(); it.Next(); {
		if e := (doc.E{Name: string(it.Key()), Value: it.Value()}); e.Name == "$and" {
			also = append(also, doc.Ordered{e})
		} else {
			filter = append(filter, e)
		}
	}
	st.Filter, err = doc.Form2.Marshal(append(filter, doc.E{Name: "$and", Value: also}))
	return err
}

// hintPipeline is a pipeline that leaves them out.
func (c *call) hintPipeline(ctx context.Context, collection string, steps doc.Raw) (doc.Raw, error) {
	first, _ := doc.Element(steps, 0)
	filter, replaced := doc.Raw(nil), 0
	if f, ok := doc.Field(first, "$match"); ok && f.Kind() == doc.KindMap {
		filter, replaced = f, 1
	}
	has, err := c.hinted(ctx, c.get("hint"), collection, filter)
	if err != nil || has.Equal(filter) {
		return steps, err
	}
	return pipeline.Array(slices.Replace(pipeline.Elements(steps), 0, replaced, pipeline.Stage("$match", has))), nil
}

// hinted is a filter for the documents that an index has which a hint names, by its name or by the key as
// it was made: MongoDB's clients see only those of a sparse or partial one.
func (c *call) hinted(ctx context.Context, hint doc.Raw, collection string, filter doc.Raw) (doc.Raw, error) {
	switch {
	case hint == nil || hint.Kind() == doc.KindMap && hint.Len() == 0:
		return filter, nil
	case hint.Kind() != doc.KindString && hint.Kind() != doc.KindMap:
		return nil, refuse(codeFailedToParse, "Hint must be a string or an object")
	}
	if hint.Kind() == doc.KindMap {
		it := hint.Iter()
		it.Next()
		if string(it.Key()) == "$natural" {
			if naturalHint(hint) == 0 {
				return nil, refuse(codeBadValue, "$natural hint must be 1 or -1")
			}
			return filter, nil
		}
	}
	have, err := c.indexesOf(ctx, collection)
	if have == nil {
		return filter, err
	}
	name, _ := hint.Str()
	for _, index := range have {
		if hint.Kind() == doc.KindString && indexName(index) == name || hint.Kind() == doc.KindMap && doc.CompareOrdered(indexKey(index), hint) == 0 {
			if hidden, _ := doc.Field(index, "hidden"); truth(hidden) {
				break
			}
			return within(index, filter)
		}
	}
	return nil, refuse(codeBadValue, "hint provided does not correspond to an existing index")
}

// within is a filter with what an index demands of its documents.
func within(index, filter doc.Raw) (doc.Raw, error) {
	has, partial := doc.Field(index, "partialFilterExpression")
	if sparse, _ := doc.Field(index, "sparse"); truth(sparse) {
		var some []any
		for it := indexKey(index).Iter(); it.Next(); {
			some = append(some, doc.Ordered{{Name: string(it.Key()), Value: doc.Ordered{{Name: "$exists", Value: true}}}})
		}
		var err error
		if has, err = doc.Form2.Marshal(doc.Ordered{{Name: "$or", Value: some}}); err != nil {
			return nil, err
		}
	} else if !partial {
		return filter, nil
	}
	if filter == nil {
		return has, nil
	}
	return doc.Form2.Marshal(doc.Ordered{{Name: "$and", Value: []any{filter, has}}})
}
