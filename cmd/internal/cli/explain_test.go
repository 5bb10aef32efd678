package cli

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// TestExplained: groups with one plan share its tree, and what was read is added up.
func TestExplained(t *testing.T) {
	t.Parallel()
	use := func(group uint32, n uint64) client.IndexUse {
		return client.IndexUse{
			Group: group, Index: "country_1", How: "one country (1 range)", Keys: 2 * n, Docs: n, Found: n - 1, Bytes: 100 * n, Micros: 20 * n, Cost: 15 * n,
			Steps: []api.PlanStep{
				{What: "match the filter, sort", Expected: n, Rows: n - 1},
				{Depth: 1, What: "fetch documents", Expected: n, Rows: n},
				{Depth: 2, What: "one country (1 range)", Index: "country_1", Expected: n + 1, Rows: n},
			},
			Others: []api.PlanOther{{How: "all documents", Cost: 53000, Why: "costs 88 times as much"}, {Index: "name_1", Why: "the filter does not bound name"}},
		}
	}
	scan := client.IndexUse{Group: 3, How: "all documents", Keys: 9, Docs: 9, Micros: 90}
	want := `GROUP  KEYS  DOCUMENTS  FOUND    BYTES    TIME  INDEX
g1       80         40     39  3.9 KiB  0.8 ms  country_1
g2      100         50     48  4.9 KiB  1.0 ms  country_1
g3        9          9      0      0 B   90 µs  -

g2, g1: one country (1 range)
estimated cost 1.4 ms
ESTIMATED  ACTUAL  STEP
       90      87  match the filter, sort
       90      90  · fetch documents
       93      90  · · country_1: one country (1 range)

Plans rejected by g2:
  all documents: costs 88 times as much, 53 ms
  name_1: the filter does not bound name
`
	got := explained([]client.IndexUse{use(2, 20), use(1, 40), use(2, 30), scan})
	if got != want {
		t.Errorf("it is\n%s\nwant\n%s", got, want)
	}
	if line := tooWide(got); line != "" {
		t.Errorf("too wide: %s", line)
	}
}

// TestTopOf: shapes of all nodes are put together, or told apart, and sorted as is wanted.
func TestTopOf(t *testing.T) {
	t.Parallel()
	shape := func(name string, calls, micros, docs, last uint64) client.QueryShape {
		return client.QueryShape{Collection: "users", What: "find", Shape: name, Calls: calls, Micros: micros, MaxMicros: micros, Docs: docs, Found: 1, Plan: name + " by " + strings.Repeat("i", int(last)), Last: last}
	}
	nodes := []client.NodeQueries{
		{Node: "n1", Queries: []client.QueryShape{shape("a", 10, 100, 5, 1), shape("b", 1, 500, 900, 1)}},
		{Node: "n2", Queries: []client.QueryShape{shape("a", 20, 450, 5, 2), shape("c", 2, 20, 2000, 3)}},
	}
	for by, want := range map[string]string{"total": "a b c", "calls": "a c b", "mean": "b a c", "max": "b a c", "looked": "c b a"} {
		var got []string
		for _, v := range topOf(nodes, false, topOrders[by], 10) {
			got = append(got, v.Query)
		}
		if text := strings.Join(got, " "); text != want {
			t.Errorf("by %s: %s, want %s", by, text, want)
		}
	}
	all := topOf(nodes, false, topOrders["total"], 1)
	if len(all) != 1 || all[0].Calls != 30 || all[0].Micros != 550 || all[0].Plan != "a by ii" {
		t.Errorf("%+v", all[0])
	}
	if apart := topOf(nodes, true, topOrders["calls"], 10); len(apart) != 4 || apart[0].Node != "n2" {
		t.Errorf("%d shapes, the first of %s", len(apart), apart[0].Node)
	}
	if line := tooWide(topText(all)); line != "" {
		t.Errorf("too wide: %s", line)
	}
}

// TestStagesText: a pipeline is drawn as it ran, and then how its documents were found.
func TestStagesText(t *testing.T) {
	t.Parallel()
	stages := []client.StageRun{
		{Stage: "cities: $match", Shards: true, In: 171075, Out: 17343, Bytes: 1 << 20, Micros: 250_000, Uses: []client.IndexUse{{Group: 1, How: "all documents", Keys: 171075, Docs: 171075, Found: 17343}}},
		{Stage: "$lookup", In: 17343, Out: 17343, Bytes: 3 << 20, Micros: 90_000, How: "read countries once"},
		{Stage: "countries: $match", Shards: true, Depth: 1, In: 200, Out: 200, Bytes: 9000, Micros: 900},
		{Stage: "$sort", In: 17343, Out: 10, Bytes: 500, Micros: 30_000, Spilled: 2 << 20},
	}
	want := `WHERE        IN     OUT    BYTES    TIME  SPILLED  STAGE
shards  171,075  17,343  1.0 MiB  250 ms        -  cities: $match
node     17,343  17,343  3.0 MiB   90 ms        -  $lookup (read countries once)
shards      200     200  8.8 KiB  0.9 ms        -  · countries: $match
node     17,343      10    500 B   30 ms  2.0 MiB  $sort

cities: $match

GROUP     KEYS  DOCUMENTS   FOUND  BYTES  TIME  INDEX
g1     171,075    171,075  17,343    0 B  0 µs  -
`
	got := stagesText(stages)
	if got != want {
		t.Errorf("it is\n%s\nwant\n%s", got, want)
	}
	if line := tooWide(got); line != "" {
		t.Errorf("too wide: %s", line)
	}
}

// TestRunningText: how far each query is, and then what it is.
func TestRunningText(t *testing.T) {
	t.Parallel()
	nodes := []client.NodeRunning{{Node: "n1"}, {Node: "n2", Queries: []client.RunningQuery{
		{ID: "n2:17", Client: ownName + " at 10.0.0.7:50122", Collection: "orders", What: "aggregate", Shape: `[{"$match":{"total":{"$gt":?}}}]`, Micros: 12_400_000, Docs: 4_310_000},
		{ID: "n2:18", Client: "shop at 10.0.0.8:50100", Collection: "orders", What: "find", Shape: "{}", Micros: 900, Docs: 5000, Found: 5000, Waiting: true},
	}}}
	want := `ID       TIME   EXAMINED  FOUND  CLIENT
n2:17    12 s  4,310,000      0  CLI at 10.0.0.7:50122
n2:18  0.9 ms      5,000  5,000  shop at 10.0.0.8:50100 (idle cursor)

n2:17  aggregate orders [{"$match":{"total":{"$gt":?}}}]

n2:18  find orders {}
`
	if got := strings.ReplaceAll(runningText(nodes), ownName, "CLI"); got != want {
		t.Errorf("it is\n%s\nwant\n%s", got, want)
	}
	if n := lookedBy(nodes, ownName); n != 4_310_000 {
		t.Errorf("this process has looked at %d documents", n)
	}
	older := client.NodeRunning{Node: "n3", Queries: []client.RunningQuery{{ID: "n3:1", Micros: 5_000_000}}}
	if all := oldestFirst(append(nodes, older)); all[0].ID != "n2:17" || all[1].ID != "n3:1" || all[2].ID != "n2:18" {
		t.Errorf("the queries of two nodes: %+v", all)
	}
	if got := runningText(nodes[:1]); got != "no running queries\n" {
		t.Error(got)
	}
}
