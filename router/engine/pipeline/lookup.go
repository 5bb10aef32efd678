package pipeline

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// joining is a $lookup: what of another collection belongs to each document.
type joining struct {
	collection     string
	local, foreign []string // paths of fields that must be equal; nil: none
	path           string   // foreign, as text
	let            []variable
	steps          doc.Raw // for the other collection's documents; nil: none
	as             []string
	outer          *parser   // where it was read
	own            *Pipeline // steps, if they are the same for all documents
	keys           *query.Keys
	missing        *query.Filter // which of the other documents match null

	// See correlated.go.
	key     *query.Expression // what foreign must equal, in place of local; nil: none
	many    bool              // key is an array of such values
	only    doc.Raw           // a filter that all partners match; nil: none
	reduces bool              // the shards would sort, limit, count or group the partners
	alone   int               // how many documents run steps with a query of their own before batches begin

	searches int // 1 if the first of the steps is a search or $documents, which must stay first
}

type variable struct {
	name string
	x    *query.Expression
}

func readLookup(p *parser, spec doc.Raw) (stage, error) {
	if spec.Kind() != doc.KindMap {
		return nil, bad(9, "expected a document of from, localField, foreignField and as, not %s", show(spec))
	}
	outer := *p // as it is now
	j := &joining{outer: &outer}
	var from doc.Raw
	var as, local string
	_, hasPipeline := doc.Field(spec, "pipeline")
	spec = withoutNulls(spec)
	err := readOptions(spec, 40415, map[string]func(doc.Raw) error{
		"from": keep(&from), "as": text("as", &as, 14), "localField": text("localField", &local, 14), "foreignField": text("foreignField", &j.path, 14),
		"let":      keepParsed(&j.let, p.readLet),
		"pipeline": keepKind(&j.steps, doc.KindArray, 14, "pipeline is an array of stages"),
	})
	if _, ok := doc.Field(spec, "as"); !ok && err == nil {
		err = bad(40414, "it needs the field as")
	}
	_, hasFrom := doc.Field(spec, "from")
	if !hasFrom && !hasPipeline { // MongoDB checks this first
		err = query.WithMongoCode(err, 9)
	}
	if err != nil {
		return nil, err
	}
	if j.as, err = fieldPath(as); err != nil {
		return nil, err
	}
	hasLocal, hasForeign := local != "", j.path != ""
	switch {
	case hasLocal != hasForeign:
		return nil, bad(9, "localField and foreignField go together")
	case !hasLocal && j.steps == nil:
		code := int32(9)
		if hasPipeline { // it is null
			code = 14
		}
		return nil, bad(code, "it needs localField and foreignField, or a pipeline")
	case j.let != nil && j.steps == nil:
		return nil, bad(9, "let is for a pipeline")
	case hasLocal:
		if j.local, err = fieldPath(local); err != nil {
			return nil, err
		}
		if j.foreign, err = fieldPath(j.path); err != nil {
			return nil, err
		}
	}
	if j.collection, err = p.other(from, j.steps); err != nil {
		return nil, err
	}
	if j.keys, err = query.NewKeys(p.env.Query); err != nil {
		return nil, err
	}
	if let, _ := doc.Field(spec, "let"); !hasLocal {
		j.correlate(let, p.env.Query)
	}
	if j.foreign != nil {
		if j.missing, err = query.ParseFilter(object(j.path, doc.Raw(doc.AppendNull(nil))), p.env.Query); err != nil {
			return nil, err
		}
	}
	if j.steps != nil {
		// What is wrong for any document is wrong now.
		one, err := parse(j.steps, p.env.with(j.let, nil), j.collection, p, inLookup)
		var of *query.Error
		if err != nil && !(len(j.let) > 0 && errors.As(err, &of) && of.Code == api.CodeQueryFailed) {
			return nil, err
		}
		isRandom := MayBeRandom(j.steps) || p.env.HasRandomView != nil && p.env.HasRandomView()
		if len(j.let) == 0 && !hasLocal && !isRandom {
			j.own = one
		}
		if one != nil && (one.ask.Meta || one.fused || one.start != nil) {
			j.searches = 1
		}
		if j.reduces = one == nil || one.pushed > pushMatch; j.reduces {
			j.alone = firstAlone
		}
		if j.foreign == nil || j.collection == "" || j.searches > 0 || one != nil && one.start != nil {
			j.alone = math.MaxInt
		}
	}
	return func(env *Env, from Source) Source {
		return &joined{
			of: j, env: env, from: from, alone: j.alone, small: p.firstBatches(),
			input: stageMemory{env: env}, output: stageMemory{env: env}, table: table{memory: stageMemory{env: env}},
		}
	}, nil
}

// other is the collection that a stage names. It may be none if the pipeline for it begins
// with documents.
func (p *parser) other(v, steps doc.Raw) (string, error) {
	if v == nil {
		first, _ := doc.Element(steps, 0)
		if _, ok := doc.Field(first, "$documents"); ok && first.Kind() == doc.KindMap {
			return "", nil
		}
		return "", bad(9, "it needs the name of a collection, or a pipeline that begins with $documents")
	}
	if v.Kind() == doc.KindMap && p.env.Query.Foreign {
		_, _, err := readNamespace(withoutNulls(v))
		if err != nil {
			return "", err
		}
	}
	name, ok := v.Str()
	if !ok {
		return "", bad(9, "expected the name of a collection, not %s", show(v))
	}
	return p.env.name("", name)
}

func (e *Env) name(db, collection string) (string, error) {
	if e.Collection == nil {
		if db != "" {
			collection = db + "." + collection
		}
		return collection, nil
	}
	return e.Collection(db, collection)
}

func (p *parser) readLet(v doc.Raw) ([]variable, error) {
	if v.Kind() != doc.KindMap {
		return nil, bad(14, "let is a document of variables, not %s", show(v))
	}
	let := []variable{}
	for it := v.Iter(); it.Next(); {
		name := string(it.Key())
		if name == "" {
			return nil, bad(9, "the name of a variable is empty")
		}
		for i := range len(name) {
			c := name[i]
			small, other := c >= 'a' && c <= 'z' || c >= 0x80, c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '_'
			if !small && (i == 0 || !other) {
				return nil, bad(9, "the name of a variable begins with a small letter and has letters, digits and _, and not as %q", name)
			}
		}
		x, err := query.ParseExpression(it.Value(), p.env.Query)
		if err != nil {
			return nil, err
		}
		let = append(let, variable{name, x})
	}
	return let, nil
}

// with is the same with more variables; no values: they are null.
func (e *Env) with(let []variable, values []doc.Raw) *Env {
	if len(let) == 0 {
		return e
	}
	inner := *e
	all := e.Query.Let
	if all == nil {
		all = doc.EmptyMap()
	}
	for i, v := range let {
		value := doc.Raw(doc.AppendNull(nil))
		if values != nil {
			if value = values[i]; value == nil {
				value = doc.AppendUndefined(nil)
			}
		}
		all = setPath(all, []string{v.name}, value)
	}
	inner.Query.Let = all
	return &inner
}

// batch is how many documents look for others at a time.
const (
	batch      = 256
	batchBytes = 8 << 20
)

// joined joins in one of two ways:
//
//   - it looks up the partners of some documents at a time, or
//   - it reads the other collection once, and keeps it by its values: documents that memory does
//     not hold lie in a file.
//
// It begins with the first way, as most joins are of few documents. When the look-ups have cost
// as much as reading all would, it goes over to the second: so neither takes more than twice the
// better one's time, however many documents follow.
type joined struct {
	of   *joining
	env  *Env
	from Source
	// Of the documents that were read, the table has what the ready ones find; the waiting ones have
	// not looked yet.
	ready, waiting []doc.Raw
	ended          bool
	turns          int
	small          []int                              // the sizes of the next batches, before they are full ones
	alone          int                                // documents that are left to run the pipeline with a query of their own
	costs          struct{ batch, all time.Duration } // of looking up one batch, and of the whole collection
	table          table
	fixed          doc.Raw     // the results of a pipeline that is the same for all; nil: it has not run
	input, output  stageMemory // for ready and waiting; for what one document finds
}

func (j *joined) Next(ctx context.Context) (doc.Raw, error) {
	if j.alone > 0 && !j.ended && len(j.ready)+len(j.waiting) == 0 {
		j.alone--
		d, err := j.from.Next(ctx)
		if d == nil || err != nil {
			return nil, err
		}
		found, err := j.run(ctx, d)
		return j.with(d, found, err)
	}
	for len(j.ready) == 0 && (len(j.waiting) > 0 || !j.ended) {
		if err := j.fill(ctx); err != nil {
			return nil, err
		}
	}
	if len(j.ready) == 0 {
		j.Close()
		return nil, nil
	}
	d := j.ready[0]
	j.ready[0], j.ready = nil, j.ready[1:]
	if j.of.steps != nil {
		found, err := j.run(ctx, d)
		return j.with(d, found, err)
	}
	found, err := j.table.find(ctx, j.of, j.of.wants(d), &j.output)
	return j.with(d, found, err)
}

// with is a document with what it has found.
func (j *joined) with(d, found doc.Raw, err error) (doc.Raw, error) {
	if err == nil {
		err = j.output.reserve(len(d) + 2*len(found))
	}
	if err != nil {
		return nil, err
	}
	d = setPath(d, j.of.as, found)
	return d, j.output.reserve(len(j.fixed))
}

// evaluateAll computes variables for a document.
func evaluateAll(ctx context.Context, let []variable, d doc.Raw) ([]doc.Raw, error) {
	values, size := make([]doc.Raw, len(let), len(let)+1), 0
	for i, v := range let {
		var err error
		if values[i], err = v.x.EvalContext(ctx, d, doc.Meta{}); err != nil {
			return nil, err
		}
		if size += len(values[i]); size > maxFound {
			return nil, failed(codeMemoryLimit, "the variables have more than %d MiB", maxFound>>20)
		}
	}
	return values, nil
}

// run runs the pipeline for one document.
func (j *joined) run(ctx context.Context, d doc.Raw) (doc.Raw, error) {
	if j.of.own != nil {
		var err error
		if j.fixed == nil {
			j.fixed, err = gather(ctx, j.env, j.of.own.open(j.env.Trace), 0, maxFound)
		}
		return j.fixed, err
	}
	d = bytes.Clone(d) // the source may be asked again meanwhile
	values, err := evaluateAll(ctx, j.of.let, d)
	if err != nil {
		return nil, err
	}
	own := *j.env.with(j.of.let, values)
	own.Query = own.Query.Shared()
	steps, env := j.of.steps, &own
	if err := j.output.reserve(len(d) + 2*len(env.Query.Let) + j.of.wantBytes(d)); err != nil {
		return nil, err
	}
	from, err := j.candidates(ctx, d)
	if err != nil {
		return nil, err
	}
	if from == nil && j.of.local != nil {
		if wants := j.of.distinct(j.of.wants(d)); len(wants) > maxWanted && j.of.collection != "" && j.of.searches == 0 {
			from = j.partners(wants, j.env.Trace.uses())
		} else {
			steps = array(slices.Insert(elements(steps), j.of.searches, object("$match", j.of.equal(wants))))
		}
	}
	if from != nil {
		p, err := parse(steps, env, "", j.of.outer, inLookup)
		if err != nil {
			return nil, err
		}
		return gather(ctx, j.env, p.Over(from), 0, maxFound)
	}
	p, err := parse(steps, env, j.of.collection, j.of.outer, inLookup)
	if err != nil {
		return nil, err
	}
	return gather(ctx, j.env, p.Open(), 0, maxFound)
}

// distinct has each value once.
func (j *joining) distinct(values []doc.Raw) (out []doc.Raw) {
	seen := map[string]bool{}
	for _, v := range values {
		if key := string(j.keys.Append(nil, v)); !seen[key] {
			seen[key] = true
			out = append(out, v)
		}
	}
	return out
}

// partners are the documents that have one of some values, of which each comes once. One query looks
// for maxWanted of them.
type partners struct {
	Source // of the query that runs
	of     *joining
	store  Store
	uses   *[]api.IndexUse
	values []doc.Raw      // that no query has looked for
	looked map[string]int // the queries that look for the values, by their keys
	at     int            // the query that runs
	null   int            // the one that looks for null; -1: none does
}

func (j *joined) partners(values []doc.Raw, uses *[]api.IndexUse) Source {
	if len(values) <= maxWanted {
		return j.env.Store.Find(j.of.collection, Ask{Filter: j.of.equal(values), Uses: uses})
	}
	p := &partners{Source: listOf(nil), of: j.of, store: j.env.Store, uses: uses, values: values, looked: make(map[string]int, len(values)), at: -1, null: -1}
	for i, v := range values {
		p.looked[string(j.of.keys.Append(nil, v))] = i / maxWanted
		if isNull(v) {
			p.null = i / maxWanted
		}
	}
	return p
}

func (p *partners) Next(ctx context.Context) (doc.Raw, error) {
	for {
		d, err := p.Source.Next(ctx)
		if err != nil {
			return nil, err
		}
		if d == nil {
			if len(p.values) == 0 {
				return nil, nil
			}
			p.Source.Close()
			some := p.values[:min(maxWanted, len(p.values))]
			p.values = p.values[len(some):]
			p.at++
			p.Source = p.store.Find(p.of.collection, Ask{Filter: p.of.equal(some), Uses: p.uses})
			continue
		}
		if again, err := p.again(d); !again || err != nil {
			return d, err
		}
	}
}

// again says that an earlier query has found a document, too: it has several of the values.
func (p *partners) again(d doc.Raw) (again bool, err error) {
	eachForeign(d, p.of.foreign, func(v doc.Raw) {
		at, ok := p.looked[string(p.of.keys.Append(nil, v))]
		again = again || ok && at < p.at
	})
	if !again && p.null >= 0 && p.null < p.at {
		return p.of.missing.Match(d, doc.Meta{})
	}
	return again, nil
}

func (p *partners) Close() {
	p.values = nil
	p.Source.Close()
}

// wants are the values that a document looks for.
func (j *joining) wants(d doc.Raw) (values []doc.Raw) {
	eachLocal(d, j.local, func(v doc.Raw) { values = append(values, v) })
	if len(values) == 0 {
		values = append(values, doc.AppendNull(nil))
	}
	return values
}

// wantBytes is about the memory that it takes to look for a document's values.
func (j *joining) wantBytes(d doc.Raw) (bytes int) {
	if j.local != nil {
		eachLocal(d, j.local, func(v doc.Raw) { bytes += keyBytes + len(v) })
	}
	return bytes
}

// keyBytes is what an entry of a map takes beside its key.
const keyBytes = 64

// eachLocal calls fn with the values at a path, an array's one by one.
func eachLocal(v doc.Raw, path []string, fn func(doc.Raw)) {
	if v.Kind() == doc.KindArray {
		if len(path) > 0 {
			if i, err := strconv.Atoi(path[0]); err == nil && i >= 0 {
				if next, ok := doc.Element(v, i); ok {
					eachLocal(next, path[1:], fn)
				}
				return
			}
		}
		for it := v.Iter(); it.Next(); {
			if len(path) == 0 {
				fn(it.Value())
			} else if it.Value().Kind() == doc.KindMap {
				eachLocal(it.Value(), path, fn)
			}
		}
		return
	}
	if len(path) == 0 {
		fn(v)
		return
	}
	if next, ok := doc.Field(v, path[0]); ok {
		eachLocal(next, path[1:], fn)
	}
}

// eachForeign calls fn with the values that a filter compares at a path.
func eachForeign(v doc.Raw, path []string, fn func(doc.Raw)) {
	if len(path) == 0 {
		fn(v)
		if v.Kind() == doc.KindArray {
			for it := v.Iter(); it.Next(); {
				fn(it.Value())
			}
		}
		return
	}
	if v.Kind() != doc.KindArray {
		if next, ok := doc.Field(v, path[0]); ok {
			eachForeign(next, path[1:], fn)
		}
		return
	}
	for it := v.Iter(); it.Next(); {
		if it.Value().Kind() == doc.KindMap {
			eachForeign(it.Value(), path, fn)
		}
	}
	if i, err := strconv.Atoi(path[0]); err == nil && i >= 0 {
		if next, ok := doc.Element(v, i); ok {
			eachForeign(next, path[1:], fn)
		}
	}
}

// equal is a filter for documents that have one of the values.
func (j *joining) equal(values []doc.Raw) doc.Raw {
	var plain, either []doc.Raw
	for _, v := range values {
		if v.Kind() == doc.KindRegex || v.Kind() == doc.KindMap && query.IsOperators(v) { // $in would not take it for a value
			either = append(either, object(j.path, object("$eq", v)))
		} else {
			plain = append(plain, v)
		}
	}
	in := object(j.path, object("$in", plain))
	if either != nil {
		in = object("$or", append(either, in))
	}
	if j.only != nil {
		return object("$and", []doc.Raw{in, j.only})
	}
	return in
}

// gather reads a batch.
func (j *joined) gather(ctx context.Context) error {
	most := batch
	if len(j.small) > 0 {
		most, j.small = j.small[0], j.small[1:]
	}
	for size := 0; len(j.waiting) < most && size < batchBytes; {
		d, err := j.from.Next(ctx)
		if err != nil {
			return err
		}
		if d == nil {
			j.ended = true
			return nil
		}
		size += len(d) + j.of.wantBytes(d)
		if err := j.input.reserve(size); err != nil {
			return err
		}
		j.waiting = append(j.waiting, bytes.Clone(d))
	}
	return nil
}

// fill makes documents ready. If those of a batch find too much together, fewer look at a time.
func (j *joined) fill(ctx context.Context) error {
	if len(j.waiting) == 0 {
		if err := j.gather(ctx); err != nil {
			return err
		}
	}
	some := len(j.waiting)
	for some > 0 && !j.table.whole && j.alone == 0 {
		wants := make([][]doc.Raw, some)
		for i, d := range j.waiting[:some] {
			wants[i], _ = j.of.sought(ctx, d)
		}
		err := j.look(ctx, wants)
		if err == nil {
			break
		}
		switch {
		case j.table.tooMuch && some > 1:
			some /= 2
		case j.of.steps == nil || ctx.Err() != nil:
			return err
		default: // the documents' own queries may succeed, or else report the error
			j.table.clear()
			j.alone = math.MaxInt
		}
	}
	j.ready, j.waiting = j.waiting[:some], j.waiting[some:]
	return nil
}

const (
	// cheapRead is what reading a collection may cost without any look-up being saved by it.
	cheapRead = 50 * time.Millisecond
	// askCost is what a query costs beside what the planner reckons, and idCost what it costs to
	// look up a document by its ID.
	askCost = 2 * time.Millisecond
	// maxWanted is how many values one query looks for.
	maxWanted = 10_000
	idCost    = 15 * time.Microsecond
)

// look fills the table with what some documents look for, or with all there is.
func (j *joined) look(ctx context.Context, wants [][]doc.Raw) error {
	values := j.of.distinct(slices.Concat(wants...))
	if len(values) > maxWanted && len(wants) > 1 {
		j.table.tooMuch = true
		return failed(10334, "%d documents look for %d values in %s", len(wants), len(values), j.of.collection)
	}
	if j.of.steps != nil && (len(values) == 0 || len(wants) == 1) {
		j.table.clear() // no query would be saved
		return nil
	}
	if len(j.small) == 0 { // the small batches count as one
		j.turns++
	}
	if j.turns == 2 {
		var err error
		some := values[:min(maxWanted, len(values))]
		if j.costs.batch, err = j.env.Store.Cost(ctx, j.of.collection, Ask{Filter: j.of.equal(some)}); err != nil {
			return err
		}
		if j.costs.batch == 0 {
			j.costs.batch = time.Duration(len(some)) * idCost
		}
		j.costs.batch *= time.Duration((len(values) + maxWanted - 1) / maxWanted)
		if j.costs.all, err = j.env.Store.Cost(ctx, j.of.collection, Ask{}); err != nil {
			return err
		}
	}
	spent := time.Duration(j.turns-1) * (j.costs.batch + askCost)
	unknown := j.costs.all == 0 && j.of.steps != nil // as in a transaction, which would then depend on the whole collection
	if j.turns > 1 && !j.table.tooLarge && !unknown && (j.costs.all <= cheapRead || spent >= j.costs.all) {
		j.env.Trace.chose("read " + j.of.collection + " once")
		if err := j.table.load(ctx, j.of, j.env.Store.Find(j.of.collection, Ask{Filter: j.of.only, Uses: j.env.Trace.uses()}), false); err != nil || j.table.whole {
			return err
		}
	}
	j.env.Trace.chose("looked up in " + j.of.collection)
	from := j.partners(values, j.env.Trace.uses())
	if j.of.steps != nil {
		from = &bounded{from, candidatesPerValue * len(values), candidateBytes}
	}
	return j.table.load(ctx, j.of, from, true)
}

func (j *joined) Held(lean bool) int {
	return j.from.Held(lean) + j.input.reserved + j.output.reserved + j.table.memory.reserved
}

func (j *joined) Close() {
	j.from.Close()
	j.input.free()
	j.output.free()
	j.table.memory.free()
	j.table.clear()
	j.ready, j.waiting, j.ended, j.fixed = nil, nil, true, nil
}
