package query

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

func mustExpression(t *testing.T, text string) *Expression {
	t.Helper()
	x, err := ParseExpression(parse(t, text), Options{})
	if err != nil {
		t.Fatal(err)
	}
	return x
}

// Large evaluations take turns, small ones never wait, and every slot comes back.
func TestLargeEvaluationsTakeTurns(t *testing.T) {
	body := doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 1), "text"), strings.Repeat("a", 1<<20))
	copies := func(n int) *Expression {
		return mustExpression(t, fmt.Sprintf(`{"$size":{"$map":{"input":{"$range":[0,%d]},"in":"$text"}}}`, n))
	}
	large, last := copies(20), tiers[len(tiers)-1].slots
	for range cap(last) {
		last <- struct{}{}
	}
	if v, err := copies(3).Eval(body, doc.Meta{}); err != nil || v.String() != "3" {
		t.Errorf("a small evaluation: %s, %v", v, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if m := (meter{ctx: ctx}); m.charge(20<<20) || !errors.Is(m.err, context.Canceled) {
		t.Errorf("without a free slot: %v", m.err)
	} else {
		m.leave()
	}
	var all sync.WaitGroup
	for range 6 {
		all.Go(func() {
			if v, err := large.Eval(body, doc.Meta{}); err != nil || v.String() != "20" {
				t.Errorf("a large evaluation: %s, %v", v, err)
			}
		})
	}
	for range cap(last) {
		<-last
	}
	all.Wait()
	by, err := ParseGrouping(parse(t, `{"_id":0,"a":{"$push":{"a":"$text","b":"$text"}}}`), Options{})
	if err == nil {
		err = by.Begin().Add(body, doc.Meta{})
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := copies(200).Eval(body, doc.Meta{}); err == nil {
		t.Error("200 MiB were computed")
	}
	for i := range tiers {
		if n := len(tiers[i].slots); n != 0 {
			t.Errorf("%d slots of tier %d were not given back", n, i)
		}
	}
}

// Loops that index arrays and reuse memory compute what a plain program does.
func TestLoopsOverLargeArrays(t *testing.T) {
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 0))
		n := 1 + r.IntN(900)
		var values, places, picked, slices, shifted []string
		for i := range n {
			values = append(values, fmt.Sprintf(`"%d%s"`, i, strings.Repeat("x", r.IntN(40))))
		}
		joined := ""
		for range 100 {
			i := r.IntN(n)
			places, picked = append(places, fmt.Sprint(i-n*r.IntN(2))), append(picked, values[i])
			slices = append(slices, "["+strings.Join(values[i:min(i+3, n)], ",")+"]")
			shifted = append(shifted, fmt.Sprintf("[%d]", 1000+len(shifted)+500))
			joined += strings.Trim(values[i], `"`)
		}
		list := func(all []string) string { return "[" + strings.Join(all, ",") + "]" }
		body := parse(t, `{"v":`+list(values)+`,"at":`+list(places)+`}`)
		for expression, want := range map[string]string{
			`{"$map":{"input":"$at","in":{"$arrayElemAt":["$v","$$this"]}}}`:                                              list(picked),
			`{"$map":{"input":"$at","in":{"$slice":["$v","$$this",3]}}}`:                                                  list(slices),
			`{"$reduce":{"input":"$at","initialValue":"","in":{"$concat":["$$value",{"$arrayElemAt":["$v","$$this"]}]}}}`: `"` + joined + `"`,
			// Each turn has another array of the same size.
			`{"$map":{"input":{"$range":[1000,1100]},"in":{"$slice":[{"$range":["$$this",{"$add":["$$this",600]}]},500,1]}}}`: list(shifted),
		} {
			if got, err := mustExpression(t, expression).Eval(body, doc.Meta{}); err != nil || !got.Equal(parse(t, want)) {
				t.Fatalf("seed %d: %s is %.300s, %v; want %.300s", seed, expression, got, err, want)
			}
		}
	}
}

// Indexing an array in a loop reads the document once, not once for each element.
func TestLoopReadsDocumentOnce(t *testing.T) {
	body := parse(t, `{"v":[`+strings.Repeat("1000,", 5000)+`1]}`)
	m := newMatcher(body, doc.Meta{}, &Options{})
	defer m.done()
	if _, err := m.eval.run(mustExpression(t, `{"$map":{"input":{"$range":[0,5000]},"in":{"$arrayElemAt":["$v","$$this"]}}}`).root); err != nil {
		t.Fatal(err)
	}
	if len(m.eval.fields) != 1 || len(m.eval.offsets) != 1 {
		t.Errorf("%d fields and the offsets of %d arrays are remembered", len(m.eval.fields), len(m.eval.offsets))
	}
}

func TestUpdateIsCancelled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	body := parse(t, `{"v":[`+strings.Repeat("1000,", 5000)+`1]}`)
	for _, update := range []string{
		`[{"$set":{"n":{"$filter":{"input":"$v","cond":{"$in":[-1,"$v"]}}}}}]`,
		`{"$inc":{"v.$[]":1}}`,
	} {
		u, err := ParseUpdate(UpdateSpec{Update: parse(t, update)}, nil, Options{})
		if err != nil {
			t.Fatal(err)
		}
		if _, changed, err := u.ApplyContext(ctx, body, doc.Meta{ID: "a"}); changed || !errors.Is(err, context.Canceled) {
			t.Errorf("%s: changed is %v, the error %v", update, changed, err)
		}
	}
}

// An index can serve the equalities of a $expr, and a long $or is one list.
func TestImpliedConditions(t *testing.T) {
	var describe func(a Predicate) string
	describe = func(a Predicate) string {
		text := ""
		if a.Kind == PredIn {
			text = fmt.Sprintf("%s:%d ", a.Path, len(a.In))
		}
		for _, kid := range a.Of {
			text += describe(kid)
		}
		return text
	}
	for _, tc := range []struct {
		filter, want string
		ids          int
	}{
		{`{"$expr":{"$eq":["$k","$$one"]}}`, "k:1 ", 0},
		{`{"$expr":{"$and":[{"$eq":["a","$k.x"]},{"$gt":["$n",1]},{"$in":["$m",[1,2]]}]}}`, "k.x:1 m:2 ", 0},
		{`{"$expr":{"$in":["$_id",["a","b"]]}}`, "_id:2 ", 2},
		{`{"$expr":{"$eq":["$k",null]}}`, "", 0},
		{`{"$expr":{"$eq":["$k",[1]]}}`, "", 0},
		{`{"$expr":{"$in":[1,"$k"]}}`, "", 0},
		{`{"$expr":{"$or":[{"$eq":["$k",1]},"$b"]}}`, "", 0},
		{`{"$or":[` + strings.Repeat(`{"k":1},`, 199) + `{"k":null}]}`, "k:200 ", 0},
	} {
		f, err := ParseFilter(parse(t, tc.filter), Options{Let: parse(t, `{"one":1}`)})
		if err != nil {
			t.Fatal(err)
		}
		ask, whole := f.Predicate()
		ids, _ := f.IDs()
		if got := describe(ask); got != tc.want || len(ids) != tc.ids || whole != strings.HasPrefix(tc.filter, `{"$or"`) {
			t.Errorf("%.100s asks %q and %d IDs, whole is %v", tc.filter, got, len(ids), whole)
		}
	}
	values := []string{`1`, `1.0`, `"a"`, `null`, `[1]`, `[]`, `{"b":1}`, `[null]`, `[[1]]`, `{"$regularExpression":{"pattern":"a","options":""}}`}
	for _, wanted := range values {
		branch := `{"k":{"$eq":` + wanted + `}}`
		one, err := ParseFilterJSON([]byte(branch), Options{})
		many, err2 := ParseFilterJSON([]byte(`{"$or":[`+strings.Repeat(`{"k":77},`, manyBranches)+branch+`]}`), Options{})
		if err != nil || err2 != nil {
			t.Fatal(err, err2)
		}
		for _, stored := range append(values, `0,"other":1`) {
			for _, body := range []doc.Raw{parse(t, `{"k":`+stored+`}`), doc.EmptyMap()} {
				want, _ := one.Match(body, doc.Meta{})
				if got, _ := many.Match(body, doc.Meta{}); got != want {
					t.Errorf("%s in a long $or matches %s: %v", branch, body, got)
				}
			}
		}
	}
}

func TestWithoutIDs(t *testing.T) {
	for filter, want := range map[string]string{
		`{"_id":{"$in":[1,2]}}`:                      `{}`,
		`{"a":1,"_id":{"$in":[1,2]},"b":2}`:          `{"a":1,"b":2}`,
		`{"_id":{"$in":[1,2],"$ne":1}}`:              ``,
		`{"_id":{"$in":[1,null]}}`:                   ``,
		`{"$and":[{"_id":3}],"_id":{"$in":[1,2]}}`:   ``,
		`{"$and":[{"_id":{"$in":[1,2]}}],"other":1}`: ``,
	} {
		f, err := ParseFilter(parse(t, filter), Options{})
		if err != nil {
			t.Fatal(err)
		}
		if want == "" {
			want = filter
		}
		if got := f.WithoutIDs().Raw(); !got.Equal(parse(t, want)) {
			t.Errorf("%s becomes %s, want %s", filter, got, want)
		}
	}
}
