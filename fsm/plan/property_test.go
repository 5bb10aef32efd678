package plan

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/testutil"
)

var (
	queriesFlag = flag.Int("queries", 4_000, "how many random queries TestPlansFindWhatMatches tries")
	seed        = flag.Uint64("seed", 1, "its first seed")
)

func queries() int { return testutil.Rounds(*queriesFlag, 1200) }

// some makes documents, filters and indexes over few names and values, so that everything
// meets everything.
type some struct{ *rand.Rand }

func (r some) of(words ...string) string { return words[r.IntN(len(words))] }

func (r some) path() string {
	return r.of("a", "a", "a", "b", "b", "c", "a.b", "a.c", "b.a", "a.0", "c.1.a", "a.b", "a.c", "a.b.c", "_id", "$_version")
}

func (r some) scalar() string {
	if r.IntN(2) == 0 {
		return r.of(`1`, `2`, `3`)
	}
	return r.of(`2`, `2.5`, `1.0`, `{"$numberDecimal":"2.50"}`, `{"$numberDouble":"NaN"}`, `"x"`, `"X"`, `"xy"`, `"Y"`, `"\u0000x"`, `""`, `true`, `false`, `null`,
		`{"$date":"2026-01-01T00:00:00Z"}`, `{"$oid":"507f1f77bcf86cd799439011"}`, `{"$binary":{"base64":"AAE=","subType":"00"}}`, `{"$minKey":1}`, `{"$maxKey":1}`, `{"$undefined":true}`, `{"$regularExpression":{"pattern":"x","options":""}}`, `"`+strings.Repeat("z", 600)+r.of("1", "2")+`"`)
}

func (r some) value(depth int) string {
	switch n := r.IntN(10); {
	case n < 6 || depth > 3:
		return r.scalar()
	case n < 8:
		elements := make([]string, r.IntN(4))
		for i := range elements {
			if elements[i] = r.value(depth + 1); depth == 0 && n == 7 {
				elements[i] = r.document(2)
			}
		}
		return "[" + strings.Join(elements, ",") + "]"
	}
	return r.document(depth + 1)
}

func (r some) document(depth int) string {
	var fields []string
	for _, name := range []string{"a", "b", "c", "_version"} {
		if r.IntN(4) > 0 && (name != "_version" || depth == 0) {
			fields = append(fields, fmt.Sprintf("%q:%s", name, r.value(depth)))
		}
	}
	return "{" + strings.Join(fields, ",") + "}"
}

func (r some) asked() string {
	for {
		if v := r.value(2); !strings.Contains(v, "$undefined") {
			return v
		}
	}
}

func (r some) filter(depth int) string {
	if depth < 3 && r.IntN(4) == 0 {
		parts := make([]string, 1+r.IntN(3))
		for i := range parts {
			parts[i] = r.filter(depth + 1)
		}
		return fmt.Sprintf(`{%q:[%s]}`, r.of("$and", "$or", "$or", "$or", "$nor"), strings.Join(parts, ","))
	}
	one := func() string {
		path, op := r.path(), r.of("$eq", "$eq", "$eq", "$eq", "$lt", "$lte", "$gt", "$gte", "$in", "$in", "$ne", "$ne", "$nin", "$not", "$exists", "$type", "$expr", "$regex", "$elemMatch", "$elemMatch", "between", "between")
		switch op {
		case "between": // also where only an array has values on both sides
			return fmt.Sprintf(`{%q:{%q:%s,%q:%s}}`, path, r.of("$gt", "$gte"), r.of("1", "2", "2.5"), r.of("$lt", "$lte"), r.of("1", "2.5", "3"))
		case "$in", "$nin":
			return fmt.Sprintf(`{%q:{%q:[%s,%s]}}`, path, op, r.scalarAsked(), r.of("null", r.scalarAsked(), r.scalarAsked()))
		case "$ne":
			return fmt.Sprintf(`{%q:{"$ne":%s}}`, path, r.of("null", r.asked()))
		case "$not":
			return fmt.Sprintf(`{%q:{"$not":{%q:%s}}}`, path, r.of("$lt", "$lte", "$gt", "$gte"), r.of("null", r.asked(), r.asked()))
		case "$exists":
			return fmt.Sprintf(`{%q:{"$exists":%s}}`, path, r.of("true", "false"))
		case "$type":
			return fmt.Sprintf(`{%q:{"$type":%s}}`, path, r.of(`"int"`, `"double"`, `"null"`, `"array"`, `"object"`, `["number","string"]`, `["date","bool","binData"]`, `["undefined","minKey","maxKey","regex","objectId"]`))
		case "$expr":
			return fmt.Sprintf(`{"$expr":{"$gte":["$%s",%s]}}`, path, r.of("1", "2.5", "null"))
		case "$regex":
			return fmt.Sprintf(`{%q:%s}`, path, r.of(`{"$regex":"^x"}`, `{"$regex":"^x"}`, `{"$regex":"x"}`, `{"$not":{"$regex":"y"}}`,
				`{"$mod":[2,0]}`, `{"$bitsAnySet":257}`, `{"$bitsAllClear":4}`, `{"$elemMatch":{"$regex":"y"}}`))
		case "$elemMatch":
			inner := r.of(`{"$gte":1}`, `{"$gt":1,"$lt":3}`, `{"b":1,"c":{"$gte":2}}`, `{"b":{"$elemMatch":{"c":1}}}`, fmt.Sprintf(`{"b":%s,"c":%s}`, r.scalarAsked(), r.scalarAsked()), `{"b.c":{"$lte":2},"c":2}`,
				`{"b":{"$gt":2,"$lt":2}}`, `{"$gte":2,"$lte":2.5,"$ne":2}`, `{"$nin":[null,1]}`, `{"b":{"$ne":1}}`, `{"b":{"$exists":true},"c":{"$type":["null","int"]}}`, `{"$type":"string"}`, `{"$or":[{"b":1,"c":2},{"c":1},{"b":{"$gt":2}}]}`)
			return fmt.Sprintf(`{%q:{"$elemMatch":%s}}`, r.of(path, "a"), inner)
		}
		return fmt.Sprintf(`{%q:{%q:%s}}`, path, op, r.asked())
	}
	if r.IntN(2) == 0 {
		return one()
	}
	return fmt.Sprintf(`{"$and":[%s,%s]}`, one(), one())
}

// expression is what a group gathers of a document.
func (r some) expression() string {
	path := r.path()
	return r.of(`"$`+path+`"`, `{"$type":"$`+path+`"}`, `{"x":["$`+path+`","$_id"]}`, `{"$let":{"vars":{"v":"$`+path+`"},"in":"$$v.a"}}`, `{"$ifNull":["$`+path+`","$b"]}`, `"$$ROOT"`)
}

func (r some) scalarAsked() string {
	for {
		if v := r.scalar(); !strings.Contains(v, "$undefined") {
			return v
		}
	}
}

func raw(t testing.TB, json string) doc.Raw {
	t.Helper()
	v, err := doc.FromExtendedJSON([]byte(json), false)
	if err != nil {
		t.Fatalf("%s: %v", json, err)
	}
	return v
}

// partial is a filter that partial indexes may have.
func (r some) partial(depth int) string {
	if depth < 2 && r.IntN(3) == 0 {
		return fmt.Sprintf(`{%q:[%s,%s]}`, r.of("$and", "$or", "$or"), r.partial(depth+1), r.partial(depth+1))
	}
	return fmt.Sprintf(`{%q:%s}`, r.path(), r.of(`{"$exists":true}`, `{"$in":[1,2,`+r.scalarAsked()+`]}`,
		`{"$type":`+r.of(`"int"`, `"number"`, `"null"`, `"array"`, `["string",3]`)+`}`, fmt.Sprintf(`{%q:%s}`, r.of("$eq", "$lt", "$lte", "$gt", "$gte"), r.asked())))
}

// index makes an index, whose filter is often the one given.
func (r some) index(t testing.TB, partial string, collation doc.Raw) *index.Index {
	for {
		s := api.IndexSpec{Sparse: r.IntN(4) == 0, Version: uint32(min(1+r.IntN(4), index.Version))}
		if r.IntN(8) > 0 {
			s.Collation = collation
		}
		if r.IntN(6) == 0 {
			s.Fields = []api.IndexField{{Path: r.of("a.b", "a.b.c")}, {Path: "a.c"}}
		}
		for i := range 1 + r.IntN(3) - min(1, len(s.Fields)) {
			if r.IntN(2) == 0 {
				s.Fields = append(s.Fields, api.IndexField{Path: []string{"a", "b", "c"}[i], Descending: r.IntN(3) == 0})
				continue
			}
			s.Fields = append(s.Fields, api.IndexField{Path: r.path(), Descending: r.IntN(3) == 0})
		}
		if r.IntN(4) == 0 {
			s.Partial = raw(t, r.of(`{"a":{"$exists":true}}`, `{"b":{"$gte":2}}`, `{"a":1}`, `{"$and":[{"a":{"$gt":1}},{"c":"x"}]}`, r.partial(0), partial, partial, partial))
		}
		for r.IntN(3) == 0 {
			s.Include = append(s.Include, r.path())
		}
		switch r.IntN(16) {
		case 0:
			s.Fields, s.Include = []api.IndexField{{Path: "$**"}}, nil
		case 1:
			s.Fields[0].Hashed = true
		}
		s.Name = s.DefaultName()
		if x, err := index.New(&s); err == nil {
			return x
		}
	}
}

// indexed is documents by one index.
type indexed struct {
	Index
	entries []entry
}

type entry struct {
	key, stored []byte
	doc         int
}

// metaOf gives a document an ID: a string or a number.
func metaOf(n int) doc.Meta {
	id, _ := doc.IDOf(doc.AppendInt(nil, int64(n/2)))
	if n%2 == 0 {
		id = fmt.Sprint("x", n)
	}
	return doc.Meta{ID: id}
}

func (x *indexed) add(n int, body doc.Raw) {
	var k index.Keys
	x.KeysOf(&k, metaOf(n).ID, body)
	x.Traits |= k.Traits
	for _, key := range k.List() {
		x.entries = append(x.entries, entry{bytes.Clone(key), bytes.Clone(k.Stored), n})
	}
}

// find returns the entries that an index scan reads.
func (x *indexed) find(w *IndexScan) (found []entry) {
	for _, e := range x.entries {
		if w.Inner != nil && !slices.ContainsFunc(w.Inner, func(r index.Range) bool { return r.Has(e.key[len(x.Prefix(e.key, 1)):]) }) {
			continue
		}
		if slices.ContainsFunc(w.Keys, func(r index.Range) bool { return r.Has(e.key) }) || bytes.Equal(e.key, index.OverflowKey) {
			found = append(found, e)
		}
	}
	return found
}

func (x *indexed) learn() {
	c := NewStatsBuilder(x.Index.Index)
	for _, e := range x.entries {
		c.Add(e.key)
	}
	x.Stats = c.Stats()
}

// trial is one random query over random documents with random indexes.
type trial struct {
	t    *testing.T
	name string
	docs []doc.Raw
	all  []indexed
	q    Query

	stored int // how often an entry told what it stores
}

func (c *trial) fail(p *Plan, format string, args ...any) {
	var lines []string
	for i, d := range c.docs {
		lines = append(lines, fmt.Sprintf("%d %s", i, doc.Form2.AppendJSON(nil, d)))
	}
	for _, w := range p.Scans {
		lines = append(lines, fmt.Sprintf("by %s (traits %d): %+v", w.Index.Spec().Name, w.Index.Traits, w.Keys))
	}
	c.t.Fatalf("%s, by %s: %s\n%s", c.name, p, fmt.Sprintf(format, args...), strings.Join(lines, "\n"))
}

// entries returns the entries that a plan finds. For an intersection, those are of the documents that all scans find.
func (c *trial) entries(p *Plan) (got []entry) {
	times := map[int]int{}
	for i := range p.Scans {
		seen := map[int]bool{}
		for _, e := range c.all[p.Scans[i].Index.Number].find(&p.Scans[i]) {
			if got = append(got, e); !seen[e.doc] {
				seen[e.doc] = true
				times[e.doc]++
			}
		}
	}
	if p.Intersect {
		got = slices.DeleteFunc(got, func(e entry) bool { return times[e.doc] < len(p.Scans) })
	}
	return got
}

// check holds one plan against the filter and the sort, and answers how many match.
func (c *trial) check(p *Plan) (matches int) {
	got := c.entries(p)
	for d, body := range c.docs {
		ok, err := c.q.Filter.Match(body, metaOf(d))
		if err != nil {
			c.t.Fatal(err)
		}
		if ok && !slices.ContainsFunc(got, func(e entry) bool { return e.doc == d }) && !slices.Contains(p.ExtraIDs, metaOf(d).ID) {
			c.fail(p, "document %d matches and is not found", d)
		}
		if !ok && p.Decided && slices.ContainsFunc(got, func(e entry) bool { return e.doc == d }) {
			c.fail(p, "document %d does not match, and a decided plan finds it", d)
		}
		if ok {
			matches++
		}
	}
	if p.Exact && matches != len(got) {
		c.fail(p, "%d match, an exact plan finds %v", matches, got)
	}
	if p.Ordered {
		if p.Reverse {
			slices.Reverse(got)
		}
		last := map[string][]byte{} // by the fields that a merge sets aside
		for _, e := range got {
			key, input := c.sortKey(p, e.doc), string(p.Scans[0].Index.Prefix(e.key, p.Scans[0].Merged))
			if bytes.Compare(key, last[input]) < 0 {
				c.fail(p, "an ordered plan has document %d behind others", e.doc)
			}
			if told := p.AppendSortKey(nil, e.key); !bytes.Equal(told, key) && !mutant.On(mutant.PlanOrderCut) {
				c.fail(p, "the entry of document %d has the sort key %x, want %x", e.doc, told, key)
			}
			last[input] = key
		}
	}
	if p.Cover != nil {
		for _, e := range got {
			c.cover(p, e)
		}
	}
	if filter := p.CoverFilter(c.q.Filter); filter != nil && p.Ordered {
		alone := trial{t: c.t, name: c.name, docs: c.docs, q: Query{Filter: c.q.Filter}}
		for _, e := range got {
			alone.cover(&Plan{Scans: p.Scans, Cover: filter}, e)
		}
	}
	return matches
}

func (c *trial) sortKey(p *Plan, n int) []byte {
	if c.q.Sort == nil {
		return nil
	}
	key, err := c.q.Sort.AppendKey(nil, c.docs[n], metaOf(n))
	if err != nil {
		c.fail(p, "an ordered plan has document %d, which has no order: %v", n, err)
	}
	return key
}

// cover holds what an entry tells of a document against the document.
func (c *trial) cover(p *Plan, e entry) {
	told, ok := p.Cover.Body(e.key, e.stored)
	if !ok {
		return
	}
	if p.Cover.stored {
		c.stored++
	}
	meta := metaOf(e.doc)
	seen := func(body doc.Raw) string {
		ok, err := c.q.Filter.Match(body, meta)
		if err != nil {
			c.t.Fatal(err)
		}
		text := fmt.Sprintf("matches %v", ok)
		if c.q.Sort != nil {
			key, err := c.q.Sort.AppendKey(nil, body, meta)
			text += fmt.Sprintf(", sorted by %x, %v", key, err) // two arrays have no order
		}
		if c.q.Fields != nil {
			shown, err := c.q.Fields.Show(nil, body, meta, 0)
			if err != nil {
				c.t.Fatal(err)
			}
			text += fmt.Sprintf(", shown as %s (%x)", doc.Form2.AppendJSON(nil, shown), []byte(shown))
		}
		if c.q.Values != nil {
			c.q.Values.Each(body, meta, func(_ []byte, v doc.Raw) { text += fmt.Sprintf(", has %x", []byte(v)) })
		}
		if c.q.Group != nil {
			groups := c.q.Group.Begin()
			if err := groups.Add(body, meta); err != nil {
				text += err.Error()
			} else {
				text += fmt.Sprintf(", is the group %x", []byte(groups.Result(0)))
			}
		}
		return text
	}
	if is, want := seen(told), seen(c.docs[e.doc]); is != want {
		c.fail(p, "the entry tells %s of document %d, which %s", is, e.doc, want)
	}
}

// question adds random wishes to a filter.
func (r some) question(t *testing.T, filter *query.Filter, opts query.Options) Query {
	q := Query{Filter: filter, InOrder: r.IntN(2) == 0, FieldsOnly: r.IntN(2) == 0, First: uint64(r.IntN(20)), Documents: uint64(r.IntN(100_000)), Explain: true}
	var err error
	if r.IntN(2) == 0 {
		if q.Sort, err = query.ParseSort(raw(t, fmt.Sprintf(`{%q:%s%s}`, r.of("a", "a", "c", "a.b"), r.of("1", "-1"), r.of("", "", `,"b":1`, `,"b":-1`, `,"_id":1`))), opts); err != nil {
			t.Fatal(err)
		}
	}
	switch r.IntN(5) {
	case 0:
		q.Count = true
	case 3:
		text := fmt.Sprintf(`{"_id":"$%s","n":{"$sum":"$%s"},"is":{"$push":%s}}`, r.path(), r.path(), r.expression())
		text = strings.ReplaceAll(text, "$$_version", "$b") // which would be a variable
		if q.Group, err = query.ParseGrouping(raw(t, text), query.Options{}); err != nil {
			t.Fatal(err)
		}
	case 1:
		if q.Values, err = query.ParseValues(doc.AppendString(nil, r.path()), query.Options{}); err != nil {
			t.Fatal(err)
		}
	case 2:
		if q.Fields, err = query.ParseProjection(raw(t, fmt.Sprintf(`{%q:1%s}`, strings.Replace(r.path(), "_id", "c", 1), r.of("", "", `,"_id":0`, `,"q":1`))), query.Options{}); err != nil {
			q.Fields = nil // the path was there twice
		}
	}
	return q
}

// TestPlansFindWhatMatches holds all plans for a query, not only the cheapest, against the
// filter: what matches is found, an exact plan finds nothing else, an ordered one has the
// sort's order, and what entries tell of documents is what they are.
func TestPlansFindWhatMatches(t *testing.T) {
	used, exact, ordered, unions, both, covered, stored, found := 0, 0, 0, 0, 0, 0, 0, 0
	partials, elements, negations, collated := 0, 0, 0, 0
	multikey := 0 // decided plans
	skips, otherOrders := 0, 0
	for n := range queries() {
		r := some{rand.New(rand.NewPCG(*seed, uint64(n)))}
		plain := r.IntN(2) == 0 // documents without arrays
		c := trial{t: t}
		for len(c.docs) < 12 {
			if json := r.document(0); !plain || !strings.Contains(json, "[") {
				c.docs = append(c.docs, raw(t, json))
			}
		}
		c.all = make([]indexed, 1+r.IntN(5))
		var given []Index
		partial := r.partial(0)
		var opts query.Options
		if r.IntN(5) == 0 {
			opts.Collation = raw(t, r.of(`{"locale":"en","strength":2}`, `{"locale":"en","numericOrdering":true}`))
		}
		for i := range c.all {
			collation := opts.Collation
			if n%7 == 0 && i == 0 {
				collation = raw(t, `{"locale":"en","strength":1}`)
			}
			c.all[i].Index = Index{Number: uint32(i), Index: r.index(t, partial, collation)}
			for d, body := range c.docs {
				c.all[i].add(d, body)
			}
			slices.SortStableFunc(c.all[i].entries, func(a, b entry) int { return bytes.Compare(a.key, b.key) })
			if r.IntN(8) > 0 {
				c.all[i].learn()
			}
			given = append(given, c.all[i].Index)
		}
		text := r.filter(0)
		if r.IntN(4) == 0 {
			text = fmt.Sprintf(`{"$and":[%s,%s]}`, text, partial)
		}
		filter, err := query.ParseFilter(raw(t, text), opts)
		if err != nil {
			continue // no such comparison
		}
		if _, byID := filter.IDs(); byID {
			continue // no index is asked
		}
		c.q, c.name = r.question(t, filter, opts), fmt.Sprintf("seed %d, query %d, %s", *seed, n, text)
		all := enumerate(&c.q, given, nil).plans
		for i := range all {
			p := &all[i]
			if p.Scans == nil {
				continue
			}
			used++
			found += c.check(p)
			if p.Decided && p.Scans[0].Bound > 0 && p.Scans[0].Index.Traits&index.Multikey != 0 {
				multikey++
			}
			for of, is := range map[*int]bool{&exact: p.Exact, &ordered: p.Ordered, &unions: !p.Intersect && len(p.Scans) > 1, &both: p.Intersect, &covered: p.Cover != nil,
				&negations: len(p.Scans[0].Keys) > 1 && p.Scans[0].Fixed == 0 && strings.Contains(text, `"$ne"`), &collated: p.Ordered && opts.Collation != nil,
				&skips: p.Scans[0].Inner != nil, &otherOrders: p.Scans[0].Index.otherOrder && p.Scans[0].Bound > 0,
				&partials: p.Scans[0].Index.Partial(), &elements: p.Scans[0].Bound > 1 && p.Scans[0].Index.field("a.c") == 1 && p.Scans[0].Index.Traits&index.Multikey != 0 && p.Scans[0].Index.PerElement()} {
				if is {
					*of++
				}
			}
		}
		stored += c.stored
	}
	t.Logf("of %d queries there were %d plans with indexes: %d exact, %d ordered, %d unions, %d intersections, %d covered, where %d entries told what they store; they had to find %d documents", queries(), used, exact, ordered, unions, both, covered, stored, found)
	t.Logf("%d used a partial index, %d two fields of a multikey index, %d a negation, and %d the order of a collation", partials, elements, negations, collated)
	t.Logf("%d were skip scans, and %d used an index with another collation", skips, otherOrders)
	if skips == 0 || otherOrders == 0 {
		t.Error("too few")
	}
	if t.Logf("a multikey index decided the filter %d times", multikey); queries() >= 4_000 && multikey < 10 {
		t.Error("too few")
	}
	if queries() >= 4_000 && (negations < 50 || collated < 10 || partials < 50 || elements < 3 || exact < 50 || ordered < 50 || unions < 8 || both < 10 || covered < 50 || stored < 500 || found < 250) {
		t.Error("too few of one kind: the test does not look at what it should")
	}
}

// TestLongOr: a long $or matches the documents that one of its branches matches, and its plans find them.
func TestLongOr(t *testing.T) {
	unions := 0
	for n := range queries() / 20 {
		r := some{rand.New(rand.NewPCG(*seed, uint64(n)))}
		var opts query.Options
		if n%3 == 0 {
			opts.Collation = raw(t, `{"locale":"en","strength":2}`)
		}
		var texts []string
		var branches []*query.Filter
		for len(texts) < 20 {
			text := r.of(fmt.Sprintf(`{"a":%s,"b":%s}`, r.asked(), r.asked()), fmt.Sprintf(`{"b":%s,%q:%s}`, r.asked(), r.of("a.b", "a.0", "_id", "$_version"), r.asked()),
				fmt.Sprintf(`{"$and":[{"a":%s},%s]}`, r.scalarAsked(), r.filter(2)), `{"b":{"$gt":2,"$lt":3}}`)
			if f, err := query.ParseFilter(raw(t, text), opts); err == nil {
				texts, branches = append(texts, text), append(branches, f)
			}
		}
		text := `{"$or":[` + strings.Join(texts, ",") + `]}`
		filter, err := query.ParseFilter(raw(t, text), opts)
		if err != nil {
			t.Fatal(err)
		}
		c := trial{t: t, name: fmt.Sprintf("seed %d, query %d, %s", *seed, n, text), q: Query{Filter: filter, RequireIndex: true}}
		for d := range 12 {
			c.docs = append(c.docs, raw(t, r.document(0)))
			want := slices.ContainsFunc(branches, func(f *query.Filter) bool { ok, _ := f.Match(c.docs[d], metaOf(d)); return ok })
			if got, _ := filter.Match(c.docs[d], metaOf(d)); got != want {
				c.fail(&Plan{}, "document %d matches: %v, and one of its branches: %v", d, got, want)
			}
		}
		var given []Index
		for i, fields := range [][]api.IndexField{{{Path: "a"}, {Path: "b", Descending: true}}, {{Path: "b"}}} {
			x, err := index.New(&api.IndexSpec{Name: fields[0].Path, Fields: fields, Collation: opts.Collation, Version: index.Version})
			if err != nil {
				t.Fatal(err)
			}
			c.all = append(c.all, indexed{Index: Index{Number: uint32(i), Index: x}})
			for d, body := range c.docs {
				c.all[i].add(d, body)
			}
			given = append(given, c.all[i].Index)
		}
		if p := Choose(c.q, given); len(p.Scans) > 0 {
			unions++
			c.check(&p)
		}
	}
	if queries() >= 4_000 && unions < 20 {
		t.Errorf("only %d queries used the indexes", unions)
	}
}

// TestNothingIsNotAnything: comparisons that no value satisfies name no keys, whatever others
// say beside them.
func TestNothingIsNotAnything(t *testing.T) {
	x, err := index.New(&api.IndexSpec{Name: "a", Fields: []api.IndexField{{Path: "a"}}})
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{`{"$and":[{"a":1},{"a":2}]}`, `{"$and":[{"a":{"$in":[1,"x"]}},{"a":false},{"a":1}]}`, `{"a":{"$in":[]}}`} {
		filter, err := query.ParseFilter(raw(t, text), query.Options{})
		if err != nil {
			t.Fatal(err)
		}
		p := Choose(Query{Filter: filter}, []Index{{Number: 1, Index: x}})
		if len(p.Scans) != 1 || len(p.Scans[0].Keys) != 0 {
			t.Errorf("%s: %+v", text, p)
		}
	}
}

// TestLongLists: two long lists for one field are planned soon, and leave what both have.
func TestLongLists(t *testing.T) {
	x, err := index.New(&api.IndexSpec{Name: "a", Fields: []api.IndexField{{Path: "a"}}})
	if err != nil {
		t.Fatal(err)
	}
	list := func(from int) string {
		values := make([]string, 30_000)
		for i := range values {
			values[i] = fmt.Sprint(from + i)
		}
		return `{"a":{"$in":[` + strings.Join(values, ",") + `]}}`
	}
	var filter *query.Filter
	parsing := testutil.CPUTime(func() {
		filter, err = query.ParseFilter(raw(t, `{"$and":[`+list(0)+`,`+list(29_990)+`]}`), query.Options{})
	})
	if err != nil {
		t.Fatal(err)
	}
	testutil.CostsAtMost(t, 20, parsing, "planning", func() {
		p := Choose(Query{Filter: filter, RequireIndex: true}, []Index{{Number: 1, Index: x}})
		if len(p.Scans) != 1 || len(p.Scans[0].Keys) != 10 {
			t.Error(&p)
		}
	})
}

// TestListsByIndex: an index finds the documents of a list of some thousand values.
func TestListsByIndex(t *testing.T) {
	users := pools["users"]
	values := make([]string, 5000)
	for i := range values {
		values[i] = fmt.Sprintf(`"u%d@example.com"`, 3*i)
	}
	filter, err := query.ParseFilter(raw(t, `{"email":{"$in":[`+strings.Join(values, ",")+`]}}`), query.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if p := Choose(Query{Filter: filter, Documents: 1_000_000}, users.known(t)); len(p.Scans) != 1 || len(p.Scans[0].Keys) != len(values) {
		t.Errorf("%d values of a million: %s", len(values), &p)
	}
}

// TestPartialFilterMatchesAsAQuery: a unique index constrains exactly the documents that its filter
// matches, and a query with the same filter can use the index.
func TestPartialFilterMatchesAsAQuery(t *testing.T) {
	for n := range queries() {
		r := some{rand.New(rand.NewPCG(*seed, uint64(n)))}
		text := r.partial(0)
		x, err := index.New(&api.IndexSpec{Fields: []api.IndexField{{Path: "q"}}, Partial: raw(t, text), Version: index.Version2})
		if err != nil {
			if !strings.Contains(text, "$regularExpression") {
				t.Fatalf("%s: %v", text, err)
			}
			continue
		}
		filter, err := query.ParseFilter(raw(t, text), query.Options{})
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if ask, _ := filter.Predicate(); !implied(&Index{Index: x}, conjunction(nil, &ask)) {
			t.Fatalf("seed %d: %s does not imply itself", *seed, text)
		}
		var k index.Keys
		for d := range 8 {
			body := r.document(0)
			want, _ := filter.Match(raw(t, body), metaOf(d))
			if x.Values(&k, metaOf(d).ID, raw(t, body)); (len(k.List()) > 0) != want {
				t.Fatalf("seed %d: %s matches %s: %v, and the index disagrees", *seed, text, body, want)
			}
		}
	}
}

// TestOutdatedCollation: an index with the first collation keys finds equal strings, and serves no range.
func TestOutdatedCollation(t *testing.T) {
	versions := []string{"v0.9", "v1.0", "v00.9", "v10.0", "v0", "V0.9"}
	for _, collation := range []string{`{"locale":"en","numericOrdering":true}`, `{"locale":"en","numericOrdering":true,"strength":5}`} {
		x, err := index.New(&api.IndexSpec{Name: "v", Fields: []api.IndexField{{Path: "v"}}, Collation: raw(t, collation)})
		if err != nil {
			t.Fatal(err)
		}
		c := trial{t: t, all: []indexed{{Index: Index{Index: x}}}}
		for d, v := range versions {
			c.docs = append(c.docs, raw(t, `{"v":"`+v+`"}`))
			c.all[0].add(d, c.docs[d])
		}
		for text, served := range map[string]bool{`{"v":"v0.9"}`: true, `{"v":{"$in":["v0","v10.0"]}}`: true, `{"v":{"$lt":"v1.0"}}`: false} {
			filter, err := query.ParseFilter(raw(t, text), query.Options{Collation: raw(t, collation)})
			if err != nil {
				t.Fatal(err)
			}
			c.q, c.name = Query{Filter: filter, RequireIndex: true}, text
			if p := Choose(c.q, []Index{c.all[0].Index}); (len(p.Scans) > 0) != served || served && c.check(&p) == 0 {
				t.Errorf("%s with %s: %s", text, collation, &p)
			}
		}
	}
}

// An index has only its own collation's keys, so it cannot find the strings that another one makes equal.
func TestOtherCollationFindsEqualStrings(t *testing.T) {
	x, err := index.New(&api.IndexSpec{Version: index.Version, Fields: []api.IndexField{{Path: "a"}}})
	if err != nil {
		t.Fatal(err)
	}
	c := trial{t: t, docs: []doc.Raw{raw(t, `{"a":"X"}`)}, all: []indexed{{Index: Index{Index: x}}}, name: "another collation"}
	c.all[0].add(0, c.docs[0])
	filter, err := query.ParseFilter(raw(t, `{"a":"x"}`), query.Options{Collation: raw(t, `{"locale":"en","strength":2}`)})
	if err != nil {
		t.Fatal(err)
	}
	c.q = Query{Filter: filter, Explain: true}
	plans := enumerate(&c.q, []Index{c.all[0].Index}, nil).plans
	for i := range plans {
		if plans[i].Scans != nil {
			t.Errorf("a document matches and is not found by %+v", plans[i].Scans[0])
		}
	}
}
