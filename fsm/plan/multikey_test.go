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
	for n := range *queries / 2 {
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
				fmt.Sprintf(`{"l":{"$elemMatch":{"m.x":%s,"m.y":%s,"a":%s}}}`, v(), v(), v()), fmt.Sprintf(`{"l":{"$elemMatch":{"a":%s,"m":{"$elemMatch":%s}}}}`, v(), inner()))
		}
		c.name = fmt.Sprintf(`{"$and":[%s]}`, strings.Join(parts, ","))
		if c.q.Filter, err = query.ParseFilter(raw(t, c.name), query.Options{}); err != nil {
			t.Fatal(err)
		}
		for _, p := range Plans(Question{Filter: c.q.Filter, Must: true}, []Index{c.all[0].Index}) {
			if c.check(&p) > 0 && p.Walks[0].Bound > 1 && paths[0] != "c" && paths[1] != "c" {
				together++
			}
		}
	}
	if *queries >= 4_000 && together < 20 {
		t.Errorf("only %d plans bounded two fields of one array", together)
	}
}
