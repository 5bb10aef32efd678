package query

import (
	"bytes"
	"cmp"
	"flag"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/testutil"
)

var finds = flag.Int("query.finds", 5_000, "how many queries TestFindsAgainstNaive makes")

// found is a document that a query finds.
type found struct {
	whole    doc.Ordered
	position int // of the element that matched
}

// find is a whole query: the documents that match, in order, some of them, and what
// is shown.
type find struct {
	filter     doc.Ordered
	by         string // then by _id
	down       bool
	skip, most int
	fields     doc.Ordered
}

func (m maker) find() find {
	q := find{filter: m.filter(1), by: pick(m, "a", "b", "a.b", "c", "_id"), down: m.IntN(2) == 0, skip: max(0, m.IntN(6)-3), most: 1 + m.IntN(6)}
	if m.IntN(2) == 0 {
		q.filter = q.filter[:1]
	}
	name := pick(m, "a", "b")
	other := pick(m, "0", "c.a", "b.a", "a.b")
	for other[0] == name[0] {
		other = pick(m, "0", "c.a", "b.a", "a.b")
	}
	field := func(name string, with any) { q.fields = append(q.fields, doc.E{Name: name, Value: with}) }
	switch shows := m.IntN(2) == 0; m.IntN(7) {
	case 0:
	case 1:
		field(name, shows)
		field(other, shows)
	case 2:
		field(name+".b", shows)
	case 3:
		field(name, doc.Ordered{{Name: "$slice", Value: pick[any](m, int64(1), int64(-2), []any{int64(1), int64(2)}, []any{int64(-2), int64(1)})}})
		field(other, shows)
	case 4:
		field(name, doc.Ordered{{Name: "$elemMatch", Value: m.operators(0)}})
	case 5:
		field("x", "$"+pick(m, "a", "b.a", "a.b", "a.b.a"))
		field(name, true)
	case 6: // the filter says nothing of other arrays
		q.filter = doc.Ordered{{Name: name, Value: doc.Ordered{{Name: pick(m, "$gt", "$lte", "$ne", "$eq"), Value: m.scalar()}}}}
		if q.filter[0].Value.(doc.Ordered)[0].Name != "$ne" { // which matches no element
			field(name+".$", true)
		}
	}
	if m.IntN(4) == 0 && q.fields != nil {
		field("_id", false)
	}
	return q
}

// naive answers the query from the naive evaluator. It is refused if a positional $
// means no element.
func (q *find) naive(all []doc.Ordered) (out []doc.Ordered, refused bool) {
	var list []found
	for _, d := range all {
		if !naiveMatch(q.filter, d) {
			continue
		}
		f := found{whole: d, position: -1}
		if array, ok := naiveMember(d, q.filter[0].Name).([]any); ok {
			f.position = slices.IndexFunc(array, func(v any) bool { return naiveField(q.filter[0].Value, []any{v}, nil) })
		}
		list = append(list, f)
	}
	slices.SortStableFunc(list, func(a, b found) int {
		c := naiveCompare(naiveSortValue(a.whole, q.by, q.down), naiveSortValue(b.whole, q.by, q.down))
		if q.down {
			c = -c
		}
		return cmp.Or(c, naiveCompare(a.whole[0].Value, b.whole[0].Value))
	})
	for i, f := range list {
		if i < q.skip || i >= q.skip+q.most {
			continue
		}
		for _, field := range q.fields {
			name, positional := strings.CutSuffix(field.Name, ".$")
			refused = refused || positional && f.position < 0 && naiveClass(naiveMember(f.whole, name)) == "array"
		}
		if !refused {
			out = append(out, naiveShow(q.fields, f))
		}
	}
	return out, refused
}

// naiveShow is a projection.
func naiveShow(fields doc.Ordered, f found) doc.Ordered {
	includes, hasID := false, true
	var named [][]string // paths that are included, or left out
	for _, field := range fields {
		shows, plain := field.Value.(bool)
		switch {
		case field.Name == "_id":
			hasID = shows
			continue
		case plain:
			named = append(named, strings.Split(strings.TrimSuffix(field.Name, ".$"), "."))
		}
		_, computed := field.Value.(string)
		includes = includes || shows || computed
		if options, ok := field.Value.(doc.Ordered); ok && options[0].Name == "$elemMatch" {
			includes = true
		}
	}
	for _, field := range fields { // an array's part is shown beside what is included
		if options, ok := field.Value.(doc.Ordered); ok && includes && options[0].Name == "$slice" {
			named = append(named, []string{field.Name})
		}
	}
	if includes {
		named = append(named, []string{"_id"})
	}
	out := f.whole
	if includes || named != nil {
		out, _ = naivePart(f.whole, named, includes).(doc.Ordered)
	}
	out = slices.DeleteFunc(slices.Clone(out), func(f doc.E) bool { return f.Name == "_id" && !hasID })
	for _, field := range fields {
		name := strings.TrimSuffix(field.Name, ".$")
		i := slices.IndexFunc(out, func(f doc.E) bool { return f.Name == name })
		options, _ := field.Value.(doc.Ordered)
		array, isArray := naiveMember(f.whole, name).([]any)
		switch expression, computed := field.Value.(string); {
		case computed:
			if v := naivePath(f.whole, strings.Split(expression[1:], ".")); v != any(absent{}) {
				out = append(out, doc.E{Name: name, Value: v})
			}
		case name != field.Name && isArray:
			out[i].Value = array[f.position : f.position+1]
		case options == nil || !isArray:
		case options[0].Name == "$slice":
			from, most := 0, 0
			switch n := options[0].Value.(type) {
			case int64:
				if most = int(n); n < 0 {
					from, most = max(0, len(array)+int(n)), int(-n)
				}
			case []any:
				from, most = int(n[0].(int64)), int(n[1].(int64))
				if from < 0 {
					from = max(0, len(array)+from)
				}
			}
			from = min(from, len(array))
			out[i].Value = array[from:min(from+most, len(array))]
		default:
			for _, v := range array {
				if naiveField(options[0].Value, []any{v}, slices.DeleteFunc([]any{v}, notArray)) {
					out = append(out, doc.E{Name: name, Value: []any{v}})
					break
				}
			}
		}
	}
	return out
}

// naivePart is what paths leave of a value: what they lead to, or all else.
func naivePart(v any, paths [][]string, includes bool) any {
	switch v := v.(type) {
	case []any:
		out := []any{}
		for _, element := range v {
			if element = naivePart(element, paths, includes); element != any(absent{}) {
				out = append(out, element)
			}
		}
		return out
	case doc.Ordered:
		out := doc.Ordered{}
		for _, f := range v {
			var deeper [][]string
			named := false
			for _, path := range paths {
				if path[0] == f.Name {
					if named = len(path) == 1; named {
						break
					}
					deeper = append(deeper, path[1:])
				}
			}
			switch {
			case deeper != nil && !named:
				if f.Value = naivePart(f.Value, deeper, includes); f.Value == any(absent{}) {
					continue
				}
			case named != includes:
				continue
			}
			out = append(out, f)
		}
		return out
	}
	if includes {
		return absent{}
	}
	return v
}

// naivePath is a field in an expression: through an array it collects.
func naivePath(v any, names []string) any {
	if len(names) == 0 {
		return v
	}
	if array, ok := v.([]any); ok {
		out := []any{}
		for _, element := range array {
			if naiveClass(element) != "map" {
				continue
			}
			if element = naivePath(element, names); element != any(absent{}) {
				out = append(out, element)
			}
		}
		return out
	}
	if naiveClass(v) != "map" {
		return absent{}
	}
	return naivePath(naiveMember(v, names[0]), names[1:])
}

// row is a stored document, and what a query learns of it.
type row struct {
	body     doc.Raw
	meta     doc.Meta
	key      []byte
	position int
}

// answer is the package's.
func (q *find) answer(t *testing.T, all []row) (out []doc.Raw, refused error) {
	opts := Options{Foreign: true}
	filter, err := ParseFilter(marshal(t, q.filter), opts)
	if err != nil {
		t.Fatal(err)
	}
	direction := map[bool]int64{true: -1, false: 1}[q.down]
	order := doc.Ordered{{Name: q.by, Value: direction}, {Name: "_id", Value: int64(1)}}
	if q.by == "_id" {
		order = order[:1]
	}
	sort, err := ParseSort(marshal(t, order), opts)
	if err != nil {
		t.Fatal(err)
	}
	projection, err := ParseProjection(marshal(t, append(doc.Ordered{}, q.fields...)), opts)
	if err != nil {
		t.Fatalf("%s: %v", marshal(t, q.fields), err)
	}
	var rows []row
	for _, r := range all {
		ok := false
		if ok, r.position, err = filter.MatchAt(r.body, r.meta); err != nil {
			t.Fatal(err)
		}
		if !ok {
			continue
		}
		if r.key, err = sort.AppendKey(nil, r.body, r.meta); err != nil {
			t.Fatal(err)
		}
		rows = append(rows, r)
	}
	slices.SortFunc(rows, func(a, b row) int { return bytes.Compare(a.key, b.key) })
	for i, r := range rows {
		if i < q.skip || i >= q.skip+q.most {
			continue
		}
		shown, err := projection.Show(nil, r.body, r.meta, r.position)
		if err != nil {
			return nil, err
		}
		out = append(out, shown)
	}
	return out, nil
}

// Every query finds, orders, cuts and shows documents as the naive evaluator does.
func TestFindsAgainstNaive(t *testing.T) {
	m := maker{rand.New(rand.NewPCG(testutil.Seed(t), 3))}
	const perCollection = 20
	shown := 0
	total := testutil.Rounds(*finds, 1500)
	for range total / perCollection {
		var plain []doc.Ordered
		var stored []row
		for i := range 10 {
			d := append(doc.Ordered{{Name: "_id", Value: int64(i)}}, m.document(3)...)
			id, body, err := doc.SplitForeign(marshal(t, d))
			if err != nil {
				t.Fatal(err)
			}
			plain, stored = append(plain, d), append(stored, row{body: body, meta: doc.Meta{ID: id}})
		}
		for range perCollection {
			q := m.find()
			got, err := q.answer(t, stored)
			want, refused := q.naive(plain)
			if shown += len(got); refused && err != nil {
				continue
			}
			same := len(got) == len(want) && err == nil && !refused
			for i := range min(len(got), len(want)) {
				same = same && got[i].Equal(marshal(t, want[i]))
			}
			if !same {
				t.Fatalf("the query %s, by %s (down %v), skip %d, limit %d, shows %s\nof %s\nfinds\n%s, %v\nthe naive evaluator\n%s, refused %v",
					marshal(t, q.filter), q.by, q.down, q.skip, q.most, marshal(t, q.fields), marshal(t, plain), got, err, marshal(t, want), refused)
			}
		}
	}
	if shown < total/2 {
		t.Errorf("%d queries show %d documents: too few test anything", total, shown)
	}
}
