package query

import (
	"bytes"
	"flag"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/testutil"
)

var updates = flag.Int("query.updates", 20_000, "how many updates TestUpdatesAgainstNaive makes")

// updatePath leads to a value of a document, or next to one.
func (m maker) updatePath(v any) (path string, found any) {
	for {
		name := pick(m, "a", "b", "0", "1", "c")
		found = absent{}
		switch at := v.(type) {
		case doc.Ordered:
			if len(at) > 0 && m.IntN(5) > 0 {
				name = at[m.IntN(len(at))].Name
			}
			found = naiveMember(at, name)
		case []any:
			if name = pick(m, "$[]", "$[]", "$[i]", "$[i]", "$", "0", "1", "2", "3", "a"); len(at) > 0 {
				found = at[m.IntN(len(at))]
			}
		}
		if path += name; m.IntN(3) > 0 || found == any(absent{}) && m.IntN(4) > 0 {
			return path, found
		}
		path += "."
		v = found
	}
}

// modifier is an operator with an operand that mostly fits a value.
func (m maker) modifier(v any) (name string, with any) {
	number := func() any {
		return pick[any](m, int64(1), int64(-2), doc.Long(3), 1.5, 0.1, m.decimal("1.50"), int64(1)<<62, int64(1<<31-1))
	}
	list := func() []any {
		out := make([]any, m.IntN(4))
		for i := range out {
			out[i] = m.value(1)
		}
		return out
	}
	fitting := []string{"$set", "$unset", "$min", "$max", "$rename", "$setOnInsert"}
	switch class := naiveClass(v); {
	case m.IntN(12) == 0:
		fitting = append(fitting, "$inc", "$mul", "$bit", "$push", "$addToSet", "$pull", "$pullAll", "$pop")
	case class == "absent":
		fitting = append(fitting, "$inc", "$mul", "$bit", "$push", "$addToSet", "$pull")
	case class == "number":
		fitting = []string{"$inc", "$mul", "$bit", "$min", "$max"}
	case class == "array":
		fitting = []string{"$push", "$push", "$push", "$addToSet", "$addToSet", "$pull", "$pull", "$pullAll", "$pop", "$set"}
	}
	name = pick(m, fitting...)
	switch name {
	case "$inc", "$mul":
		with = number()
	case "$bit":
		with = doc.Ordered{{Name: pick(m, "and", "or", "xor"), Value: pick[any](m, int64(5), doc.Long(3))}}
	case "$rename":
		with = pick(m, "c", "b", "a.c", "b.c", "a.0", "d.e")
	case "$pullAll":
		with = list()
	case "$pop":
		with = pick[any](m, int64(1), int64(-1))
	case "$pull":
		if with = m.value(1); m.IntN(2) == 0 {
			with = m.filter(0)
		}
		if m.IntN(2) == 0 {
			with = doc.Ordered{{Name: pick(m, "$gt", "$lte", "$ne"), Value: m.value(1)}}
		}
	case "$addToSet":
		if with = m.value(1); m.IntN(2) == 0 {
			with = doc.Ordered{{Name: "$each", Value: list()}}
		}
	case "$push":
		if m.IntN(4) == 0 {
			return name, m.value(1)
		}
		all := doc.Ordered{{Name: "$each", Value: list()}}
		if m.IntN(3) == 0 {
			all = append(all, doc.E{Name: "$position", Value: int64(m.IntN(7) - 3)})
		}
		if m.IntN(3) == 0 {
			all = append(all, doc.E{Name: "$slice", Value: int64(m.IntN(7) - 3)})
		}
		if m.IntN(3) == 0 {
			all = append(all, doc.E{Name: "$sort", Value: pick[any](m, int64(1), int64(-1), doc.Ordered{{Name: "b", Value: int64(-1)}})})
		}
		with = all
	default:
		with = m.value(2)
	}
	return name, with
}

// update is up to three operators with a few paths.
func (m maker) update(before doc.Ordered) doc.Ordered {
	out := doc.Ordered{}
	for len(out) == 0 || len(out) < 3 && m.IntN(2) == 0 {
		path, v := m.updatePath(before)
		name, with := m.modifier(v)
		if name == "$rename" && (strings.Contains(path, "$") || path[0] == with.(string)[0]) {
			continue
		}
		i := slices.IndexFunc(out, func(f doc.E) bool { return f.Name == name })
		if i < 0 {
			out = append(out, doc.E{Name: name, Value: doc.Ordered{{Name: path, Value: with}}})
		} else if fields := out[i].Value.(doc.Ordered); naiveMember(fields, path) == any(absent{}) {
			out[i].Value = append(fields, doc.E{Name: path, Value: with})
		}
	}
	return out
}

func (m maker) decimal(text string) doc.Decimal {
	d, err := doc.ParseDecimal(text)
	if err != nil {
		panic(err)
	}
	return d
}

func marshal(t testing.TB, v any) doc.Raw {
	raw, err := doc.Form2.Marshal(v)
	if err != nil {
		t.Fatalf("%v: %v", v, err)
	}
	return raw
}

// Every update makes the document that the naive updater makes, or fails where it
// does.
func TestUpdatesAgainstNaive(t *testing.T) {
	m := maker{rand.New(rand.NewPCG(testutil.Seed(t), 2))}
	count := map[string]int{}
	for range *updates {
		before := m.document(3)
		update := m.update(before)
		element, array := m.scalar(), []any(nil)
		if array, _ = naiveMember(before, "a").([]any); len(array) > 0 {
			if v := array[m.IntN(len(array))]; naiveClass(v) != "map" && naiveClass(v) != "array" {
				element = v
			}
		}
		identifier := doc.Ordered{{Name: "i", Value: m.operators(0)}}
		for strings.Contains(marshal(t, identifier).String(), `"$all":[]`) { // it is like no condition at all
			identifier[0].Value = m.operators(0)
		}
		spec := UpdateSpec{Update: marshal(t, update), ArrayFilters: marshal(t, []any{identifier})}
		if !bytes.Contains(spec.Update, []byte("$[i]")) {
			spec.ArrayFilters = nil
		}
		filter, err := ParseFilter(marshal(t, doc.Ordered{{Name: "a", Value: element}}), Options{Foreign: true})
		if err != nil {
			t.Fatal(err)
		}
		position := -1
		for i, v := range array {
			if naiveCompare(v, element) == 0 {
				position = i
				break
			}
		}
		body := marshal(t, before)
		u, err := ParseUpdate(spec, filter, Options{Foreign: true})
		var got doc.Raw
		changed := false
		if err == nil {
			got, changed, err = u.Apply(body, doc.Meta{ID: "u1"})
		}
		want, wantErr := naiveUpdate(update, doc.Ordered{{Name: "i", Value: identifier}}, before, position, false)
		switch {
		case wantErr != nil && err != nil:
			count["refused"]++
			continue
		case wantErr == nil && err == nil && bytes.Equal(got, marshal(t, want)) && changed != bytes.Equal(got, body):
			count["fine"]++
			if changed {
				count["changed"]++
			}
			continue
		}
		t.Fatalf("the update %s\nwith %s and {a: %s}\nof the document %s\nmakes %s, %v\nthe naive updater %s, %v",
			spec.Update, spec.ArrayFilters, marshal(t, element), body, got, err, marshal(t, want), wantErr)
	}
	if t.Logf("%v", count); count["changed"] < *updates/3 || count["refused"] < *updates/20 {
		t.Errorf("of %d updates: %v: too few test anything", *updates, count)
	}
}

// A document that an upsert inserts is what the naive updater makes of the filter's
// values.
func TestInsertsAgainstNaive(t *testing.T) {
	m := maker{rand.New(rand.NewPCG(testutil.Seed(t), 4))}
	made := 0
	for range *updates / 4 {
		// Values that the filter says are there, and how it says so.
		values, filter := doc.Ordered{}, doc.Ordered{{Name: "c", Value: doc.Ordered{{Name: "$gt", Value: int64(1)}}}}
		for _, name := range []string{pick(m, "_id", "0"), pick(m, "a", "a.b", "a.0"), pick(m, "a.c", "b", "b.a"), pick(m, "b.c", "d")} {
			v := m.value(1)
			if name == "_id" {
				v = int64(m.IntN(2))
			}
			values = append(values, doc.E{Name: name, Value: v})
			switch m.IntN(5) {
			case 0:
				filter = append(filter, doc.E{Name: name, Value: doc.Ordered{{Name: "$eq", Value: v}, {Name: "$exists", Value: true}}})
			case 1:
				filter = append(filter, doc.E{Name: name, Value: doc.Ordered{{Name: pick(m, "$in", "$all"), Value: []any{v}}}})
			case 2:
				list, _ := naiveMember(filter, "$and").([]any)
				filter = slices.DeleteFunc(filter, func(f doc.E) bool { return f.Name == "$and" })
				filter = append(filter, doc.E{Name: "$and", Value: append(list, doc.Ordered{{Name: name, Value: v}})})
			default:
				filter = append(filter, doc.E{Name: name, Value: v})
			}
		}
		slices.SortFunc(values, func(a, b doc.E) int { return strings.Compare(a.Name, b.Name) })
		start, wantErr := naiveUpdate(doc.Ordered{{Name: "$set", Value: values}}, nil, doc.Ordered{}, -1, true)
		var want doc.Ordered
		update := m.update(append(doc.Ordered{{Name: "a", Value: m.value(1)}}, start...))
		if wantErr == nil {
			want, wantErr = naiveUpdate(update, doc.Ordered{{Name: "i", Value: doc.Ordered{}}}, start, -1, true)
		}
		idOf := func(d doc.Ordered) doc.Raw {
			if v := naiveMember(d, "_id"); v != any(absent{}) {
				return marshal(t, v)
			}
			return nil
		}
		if wantErr == nil && idOf(start) != nil && !idOf(start).Equal(idOf(want)) {
			wantErr = errNaive
		}
		parsed, err := ParseFilter(marshal(t, filter), Options{Foreign: true})
		if err != nil {
			t.Fatal(err)
		}
		spec := UpdateSpec{Update: marshal(t, update)}
		if bytes.Contains(spec.Update, []byte("$[i]")) {
			continue
		}
		u, err := ParseUpdate(spec, parsed, Options{Foreign: true})
		var id, body doc.Raw
		if err == nil {
			id, body, err = u.Insert()
		}
		if wantErr != nil && err != nil {
			continue
		}
		made++
		if id != nil {
			body = withOwnID(id, body)
		}
		i := slices.IndexFunc(want, func(f doc.E) bool { return f.Name == "_id" })
		if i > 0 { // it comes first
			want = append(doc.Ordered{want[i]}, slices.Delete(want, i, i+1)...)
		}
		if wantErr != nil || err != nil || !body.Equal(marshal(t, want)) {
			t.Fatalf("the update %s\nof the filter %s\ninserts %s, %v\nthe naive updater %s, %v", spec.Update, marshal(t, filter), body, err, marshal(t, want), wantErr)
		}
	}
	if made < *updates/20 {
		t.Errorf("%d updates insert %d documents: too few test anything", *updates/4, made)
	}
}
