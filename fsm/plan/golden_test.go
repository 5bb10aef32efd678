package plan

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// goldenDocuments is how many documents each collection of the golden file has.
const goldenDocuments = 20_000

// pool is a collection of the golden file: its documents, and what it is indexed by. An index
// is its fields, a "-" before those in descending order; behind a space a partial one's filter,
// "sparse", or a "+" and the included fields.
type pool struct {
	document func(r some, i int) string
	indexes  []string
}

// rare is a number below n, small ones much more often.
func (r some) rare(n int) int { return int(float64(n) * r.Float64() * r.Float64() * r.Float64()) }

// day is a timestamp of the year 2026, by its day.
func day(n int) string {
	return fmt.Sprintf(`{"$date":"2026-%02d-%02dT%02d:%02d:00Z"}`, 1+n/28%12, 1+n%28, n%24, n*7%60)
}

var pools = map[string]pool{
	"users": {func(r some, i int) string {
		return fmt.Sprintf(`{"email":"u%d@example.com","name":"%s %d","country":%q,"status":%q,"tenant":"t%d","plan":%q,"createdAt":%s%s}`, i,
			r.of("Ada", "Bob", "Eve", "Zoe"), r.IntN(3000), r.of("US", "US", "US", "DE", "DE", "FR", "NZ", "IS"), r.of("active", "active", "active", "active", "active", "active", "active", "active", "suspended", "invited"),
			r.rare(200), r.of("free", "free", "free", "pro", "team"), day(r.IntN(336)), r.of(``, ``, ``, fmt.Sprintf(`,"phone":"+%d"`, i)))
	}, []string{"email", "tenant,name", "country,-createdAt", "status", "phone sparse"}},
	"orders": {func(r some, i int) string {
		status := r.of("done", "done", "done", "done", "done", "done", "done", "paid", "shipped", r.of("open", "open", "failed"))
		return fmt.Sprintf(`{"user":"u%d","status":%q,"total":%d,"createdAt":%s,"due":%s,"shop":"s%d","items":[{"sku":"p%d","n":%d},{"sku":"p%d","n":1}]}`,
			r.rare(4000), status, 1+r.rare(2000), day(i/60), day(r.IntN(336)), r.IntN(20), r.rare(1000), 1+r.IntN(5), r.rare(1000))
	}, []string{"user,-createdAt", "status", "createdAt", "items.sku", `due {"status":"open"}`, "shop,status"}},
	"events": {func(r some, i int) string {
		return fmt.Sprintf(`{"device":"d%d","type":%q,"at":%s,"level":%d,"value":%d.5}`, r.IntN(500), r.of("ping", "ping", "ping", "ping", "read", "read", "alarm"), day(i/60), r.IntN(5), r.IntN(1000))
	}, []string{"device,at", "type,-at", "at"}},
	"sessions": {func(r some, i int) string {
		return fmt.Sprintf(`{"token":"k%05d","user":"u%d","expiresAt":%s,"active":%s,"ip":"10.0.%d.%d"}`, i, r.rare(4000), day(r.IntN(336)), r.of("true", "false", "false"), r.IntN(9), r.IntN(256))
	}, []string{"token", "user", "expiresAt", "ip"}},
	"products": {func(r some, i int) string {
		return fmt.Sprintf(`{"sku":"p%d","name":"%s %d","category":"c%d","brand":"b%d","price":%d,"stock":%d,"tags":[%q,%q]}`, i,
			r.of("Lamp", "Desk", "Chair", "Shelf"), i, r.rare(60), r.rare(300), 1+r.rare(900), r.rare(100), r.of("new", "sale", "eco"), r.of("red", "blue", "oak", "steel", "glass"))
	}, []string{"sku", "category,price", "brand", "price", "tags", "name"}},
	"messages": {func(r some, i int) string {
		return fmt.Sprintf(`{"room":"r%d","from":"u%d","to":"u%d","at":%s,"read":%s,"text":"message %d"}`, r.rare(300), r.rare(2000), r.rare(2000), day(i/60), r.of("true", "true", "true", "true", "false"), i)
	}, []string{"room,at", "to,read", "from"}},
	"sales": {func(r some, i int) string {
		return fmt.Sprintf(`{"shop":"s%d","item":"p%d","total":%d.5,"at":%s,"buyer":{"country":%q,"age":%d},"tags":[%q,"x"]}`, r.rare(200), r.rare(1000), 1+r.rare(900), day(i/60), r.of("US", "DE", "FR"), 18+r.IntN(60), r.of("new", "sale"))
	}, []string{"shop +total,buyer.country,tags", "at", "item"}},
}

// known are a collection's indexes with their statistics.
func (p *pool) known(t testing.TB) (out []Index) {
	r := some{rand.New(rand.NewPCG(1, 1))}
	docs := make([]doc.Raw, goldenDocuments)
	for i := range docs {
		docs[i] = raw(t, p.document(r, i))
	}
	for n, text := range p.indexes {
		fields, option, _ := strings.Cut(text, " ")
		s := api.IndexSpec{Sparse: option == "sparse"}
		for path := range strings.SplitSeq(fields, ",") {
			path, down := strings.CutPrefix(path, "-")
			s.Fields = append(s.Fields, api.IndexField{Path: path, Descending: down})
		}
		if strings.HasPrefix(option, "{") {
			s.Partial = raw(t, option)
		}
		if included, ok := strings.CutPrefix(option, "+"); ok {
			s.Include = strings.Split(included, ",")
		}
		s.Name = s.DefaultName()
		x, err := index.New(&s)
		if err != nil {
			t.Fatal(err)
		}
		one := Index{Number: uint32(n + 1), Index: x}
		var keys [][]byte
		var k index.Keys
		for _, body := range docs {
			x.KeysOf(&k, "x", body)
			one.Traits |= k.Traits
			for _, key := range k.List() {
				keys = append(keys, bytes.Clone(key))
			}
		}
		slices.SortFunc(keys, bytes.Compare)
		c := NewStatsBuilder(x)
		for _, key := range keys {
			c.Add(key)
		}
		one.Stats = c.Stats()
		out = append(out, one)
	}
	slices.SortFunc(out, func(a, b Index) int { return cmp.Compare(a.Spec().Name, b.Spec().Name) })
	return out
}

// asked reads a query of the golden file: collection, filter and options, two spaces between.
func asked(t *testing.T, line string) (collection string, q Query) {
	parts := strings.Split(line, "  ")
	filter := "{}"
	if len(parts) > 1 {
		filter = parts[1]
	}
	must := func(err error) {
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
	}
	var err error
	q = Query{Documents: goldenDocuments, InOrder: true, First: 100_000}
	q.Filter, err = query.ParseFilter(raw(t, filter), query.Options{})
	must(err)
	for _, option := range parts[min(2, len(parts)):] {
		switch name, v, _ := strings.Cut(option, " "); name {
		case "sort":
			q.Sort, err = query.ParseSort(raw(t, v), query.Options{})
		case "limit":
			q.First, err = strconv.ParseUint(v, 10, 64)
		case "fields":
			q.Fields, err = query.ParseProjection(raw(t, v), query.Options{})
			q.FieldsOnly = true
		case "distinct":
			q.Values, err = query.ParseValues(doc.AppendString(nil, v), query.Options{})
			q.FieldsOnly, q.First, q.InOrder = true, 0, false
		case "group":
			q.Group, err = query.ParseGrouping(raw(t, v), query.Options{})
			q.FieldsOnly, q.First, q.InOrder = true, 0, false
		case "count":
			q.Count, q.FieldsOnly, q.First, q.InOrder = true, true, 0, false
		default:
			err = fmt.Errorf("no option %s", name)
		}
		must(err)
	}
	return parts[0], q
}

// round has a number with two digits: golden files are not about the others.
func round(n float64) string {
	two, _ := strconv.ParseFloat(strconv.FormatFloat(n, 'g', 2, 64), 64)
	return strconv.FormatFloat(two, 'f', -1, 64)
}

// TestGoldenPlans holds the plans of queries as applications send them. A change of the planner
// shows as a difference in testdata/queries.txt; IDB_TEST_GOLDEN=write writes the plans anew.
func TestGoldenPlans(t *testing.T) {
	const file = "testdata/queries.txt"
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	known := map[string][]Index{}
	var out strings.Builder
	queries := 0
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "\t") { // a plan
			continue
		}
		out.WriteString(line)
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		queries++
		collection, q := asked(t, line)
		p, ok := pools[collection]
		if !ok {
			t.Fatalf("%s: there is no such collection", line)
		}
		if known[collection] == nil {
			known[collection] = p.known(t)
		}
		best := Choose(q, known[collection])
		how := best.String()
		if names := best.Names(); names != nil {
			how = strings.Join(names, ", ") + ": " + how
		}
		if prefix := q.Filter.IDPrefix(); prefix != "" {
			how += ", of IDs that begin with " + prefix
		}
		fmt.Fprintf(&out, "\t%s\n\t%s entries, %s documents, %s match, %s µs\n", how, round(best.Cost.Keys), round(best.Cost.Docs), round(best.Cost.Found), round(best.Cost.Micros))
	}
	if queries < 100 {
		t.Errorf("there are %d queries, want 100", queries)
	}
	if os.Getenv("IDB_TEST_GOLDEN") == "write" {
		if err := os.WriteFile(file, []byte(out.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if out.String() != string(text) {
		is, want := strings.Split(out.String(), "\n"), strings.Split(string(text), "\n")
		for i := range min(len(is), len(want)) {
			if is[i] != want[i] {
				t.Fatalf("%s:%d: the plan is %q, want %q (IDB_TEST_GOLDEN=write writes all anew)", file, i+1, is[i], want[i])
			}
		}
		t.Fatalf("%s has another length", file)
	}
}
