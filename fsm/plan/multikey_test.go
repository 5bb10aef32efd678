package plan

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// TestMultikeyPlansFindWhatMatches is TestPlansFindWhatMatches for fields of one array, with so few values
// that different elements often satisfy one comparison each.
func TestMultikeyPlansFindWhatMatches(t *testing.T) {
	together := 0
	for n := range queries() {
		r := some{rand.New(rand.NewPCG(*seed, uint64(n)))}
		v := func() string { return r.of("1", "1", "2", "2", "null") }
		inner := func() string { return fmt.Sprintf(`{"x":%s,"y":%s}`, v(), v()) }
		element := func() string {
			return r.of(`7`, `{}`, fmt.Sprintf(`{"a":%s,"b":[%s,%s]}`, v(), v(), v()), fmt.Sprintf(`{"a":%s,"b":%s,"m":[%s,%s]}`, v(), v(), inner(), inner()))
		}
		paths := []string{"l.a", "l.b", "l.m.x", "l.m.y", "l.0.a", "c"}
		r.Shuffle(len(paths), func(i, j int) { paths[i], paths[j] = paths[j], paths[i] })
		spec := api.IndexSpec{Version: index.Version2, Sparse: r.IntN(4) == 0}
		for _, path := range paths[:3] {
			spec.Fields = append(spec.Fields, api.IndexField{Path: path})
		}
		x, err := index.New(&spec)
		if err != nil {
			t.Fatal(err)
		}
		c := trial{t: t, all: []indexed{{Index: Index{Index: x}}}}
		for d := range 8 {
			c.docs = append(c.docs, raw(t, fmt.Sprintf(`{"c":%s,"l":[%s,%s,%s]}`, v(), element(), element(), element())))
			c.all[0].add(d, c.docs[d])
		}
		parts := make([]string, 2+r.IntN(2))
		for i := range parts {
			parts[i] = r.of(fmt.Sprintf(`{%q:%s}`, paths[i], v()), fmt.Sprintf(`{%q:%s}`, paths[i], v()), fmt.Sprintf(`{"l":{"$elemMatch":{"a":%s,"b":%s}}}`, v(), v()),
				fmt.Sprintf(`{"l":{"$elemMatch":{"m.x":%s,"m.y":%s,"a":%s}}}`, v(), v(), v()), fmt.Sprintf(`{"l":{"$elemMatch":{"a":%s,"m":{"$elemMatch":%s}}}}`, v(), inner()),
				r.of(fmt.Sprintf(`{%q:{"$ne":%s}}`, paths[i], v()), `{"l":{"$elemMatch":{"b":{"$gt":1,"$lt":2}}}}`, `{"l":{"$elemMatch":{"a":1,"b":{"$elemMatch":{"$gte":1,"$ne":2}}}}}`,
					`{"l":{"$elemMatch":{"$or":[{"a":1,"b":2},{"a":2,"m.x":1}],"b":{"$type":"int"}}}}`))
		}
		c.name = fmt.Sprintf(`{"$and":[%s]}`, strings.Join(parts, ","))
		if c.q.Filter, err = query.ParseFilter(raw(t, c.name), query.Options{}); err != nil {
			t.Fatal(err)
		}
		for _, p := range Plans(Query{Filter: c.q.Filter, RequireIndex: true}, []Index{c.all[0].Index}) {
			if c.check(&p) > 0 && p.Scans[0].Bound > 1 && paths[0] != "c" && paths[1] != "c" {
				together++
			}
		}
	}
	if queries() >= 4_000 && together < 20 {
		t.Errorf("only %d plans bounded two fields of one array", together)
	}
}

// TestMultikeyDecides: a comparison that holds for a key of a multikey index holds for its document.
func TestMultikeyDecides(t *testing.T) {
	decided, exact := 0, 0
	for n := range queries() / 4 {
		r := some{rand.New(rand.NewPCG(*seed, uint64(n)))}
		c := trial{t: t, all: []indexed{{Index: Index{Index: r.index(t, `{"a":{"$exists":true}}`, nil)}}}}
		for len(c.docs) < 12 {
			if json := r.document(0); !strings.Contains(json, "zzz") { // whose keys are cut
				c.all[0].add(len(c.docs), raw(t, json))
				c.docs = append(c.docs, raw(t, json))
			}
		}
		var parts []string
		for fields := c.all[0].Spec().Fields; len(fields) > 0 && (parts == nil || r.IntN(3) > 0); fields = fields[1:] {
			parts = append(parts, fmt.Sprintf(`{%q:%s}`, fields[0].Path, r.of(r.asked(), r.asked(), `1`, `2`, `{"$in":[1,2,"x"]}`, `{"$gte":2}`, `{"$lt":`+r.asked()+`}`,
				`{"$gt":1,"$lt":3}`, `{"$ne":1}`, `{"$nin":[1,2]}`, `{"$exists":true}`, `{"$elemMatch":{"$gte":2}}`)))
		}
		text := `{"$and":[` + strings.Join(parts, ",") + `]}`
		filter, err := query.ParseFilter(raw(t, text), query.Options{})
		if err != nil {
			continue
		}
		c.q, c.name = Query{Filter: filter, Count: true, RequireIndex: true}, fmt.Sprintf("seed %d, query %d, %s", *seed, n, text)
		if p := Choose(c.q, []Index{c.all[0].Index}); p.Decided && c.all[0].Traits&index.Multikey != 0 &&
			c.check(&p) > 0 {
			if decided++; p.Exact {
				exact++
			}
		}
	}
	if t.Logf("%d plans were decided, %d of them exact", decided, exact); queries() >= 4_000 && (decided < 30 || exact < 5) {
		t.Error("too few")
	}
}

// An index decides the conditions by which access policies require scalars, unless it has met an array.
func TestScalarConditions(t *testing.T) {
	exact := 0
	for n := range queries() {
		r := some{rand.New(rand.NewPCG(*seed, uint64(n)))}
		path := r.of("a", "a.b", "a.0")
		x, err := index.New(&api.IndexSpec{Version: index.Version2, Fields: []api.IndexField{{Path: path}}})
		if err != nil {
			t.Fatal(err)
		}
		c := trial{t: t, all: []indexed{{Index: Index{Index: x}}}}
		for d := range 3 {
			a := r.of(`1`, `1`, `2`, `{"b":1}`, `{"b":1}`, `{"0":1}`, `[1]`, `[]`, `[1,1]`, `[{"b":1}]`, `{"b":[1]}`, `[[1]]`)
			c.docs = append(c.docs, raw(t, fmt.Sprintf(`{"a":%s,"c":%s}`, a, r.of("1", "[1]"))))
			c.all[0].add(d, c.docs[d])
		}
		c.name = fmt.Sprintf(`{"$and":[{%q:1},{"$nor":[{%q:{"$type":"array"}},{%q:{"$type":"array"}}]}]}`, path, path, r.of("a", "a", "a.b", "c"))
		if c.q.Filter, err = query.ParseFilter(raw(t, c.name), query.Options{}); err != nil {
			t.Fatal(err)
		}
		for _, p := range Plans(Query{
			Filter: c.q.Filter, RequireIndex: true, FieldsOnly: true,
		}, []Index{c.all[0].Index}) {
			if c.check(&p); p.Exact {
				exact++
			}
		}
	}
	if queries() >= 1_000 && exact < 20 {
		t.Errorf("only %d plans decide the filter", exact)
	}
}
