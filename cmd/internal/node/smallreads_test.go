package node

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/router/routertest"
)

// appliedEntries is the sum of the shard groups' log indexes.
func appliedEntries(d *Dev) (sum uint64) {
	for _, g := range d.nodes[0].places.View().Groups {
		most := uint64(0)
		for _, n := range d.nodes {
			if r, ok := n.host.Group(g.ID); ok {
				most = max(most, r.Machine().Applied())
			}
		}
		sum += most
	}
	return sum
}

func TestSmallReads(t *testing.T) {
	t.Parallel()
	d, ctx := startStable(t), t.Context()
	defer stopDev(t, d)
	db, ask := dial(t, d), mongoClient(t, d.MongoAddrs()[0])
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"indexed", "plain"} {
		var docs []string
		for i := range 30 {
			docs = append(docs, fmt.Sprintf(`{"_id":"d%02d","team":%d,"name":"n%d","n":1}`, i, i%3, i))
		}
		expect(t, ask(`{"insert":"`+name+`","documents":[`+strings.Join(docs, ",")+`],"$db":"shop"}`), `"n":30`)
	}
	expect(t, ask(`{"createIndexes":"indexed","indexes":[{"key":{"team":1},"name":"team"},{"key":{"name":1},"name":"name","unique":true}],"$db":"shop"}`), `"ok":1`)

	t.Run("write no log entry", func(t *testing.T) {
		for _, name := range []string{"indexed", "plain"} {
			c, team := db.Collection("shop."+name), client.D{"team": 1}
			mongo := func(command string) func() string {
				return func() string { return ask(strings.Replace(command, "@", name, 1) + `,"$db":"shop"}`) }
			}
			for _, read := range []struct {
				name, want string
				run        func() string
			}{
				{"Skip", "9 <nil>", func() string {
					n, last := 0, error(nil)
					for _, last = range c.Find(ctx, team, client.Skip(1)) {
						n++
					}
					return fmt.Sprint(n, last)
				}},
				{"CountWhere", "10 <nil>", func() string { return fmt.Sprint(c.CountWhere(ctx, team)) }},
				{"GroupWhere", "10 <nil>", func() string {
					groups, err := c.GroupWhere(ctx, team, client.D{"_id": "$name"})
					return fmt.Sprint(len(groups), err)
				}},
				{"skip", `"firstBatch":[{"_id":"d28"`, mongo(`{"find":"@","filter":{"team":1},"skip":9`)},
				{"count", `"n":10`, mongo(`{"count":"@","query":{"team":1}`)},
				{"distinct", `"values":[1]`, mongo(`{"distinct":"@","key":"n","query":{"team":1}`)},
				{"countDocuments", `"n":10`, mongo(`{"aggregate":"@","pipeline":[{"$match":{"team":1}},{"$group":{"_id":1,"n":{"$sum":1}}}],"cursor":{}`)},
				{"$group", `{"_id":"n28","n":1}`, mongo(`{"aggregate":"@","pipeline":[{"$match":{"team":1}},{"$group":{"_id":"$name","n":{"$sum":"$n"}}}],"cursor":{}`)},
				{"Aggregate", "9 <nil>", func() string {
					all, err := client.Collect(c.Aggregate(ctx, []client.D{{"$match": team}, {"$sort": client.D{"name": 1}}, {"$skip": 1}}))
					return fmt.Sprint(len(all), err)
				}},
			} {
				// Maintenance writes an entry now and then, and a busy machine may miss the optimistic deadline.
				quiet := 0
				routertest.Until(t, read.name+" on "+name+" to write no entry three times in a row", func() bool {
					must(c.Update(ctx, "d01", client.Inc("writes", 1)))
					awaitResolved(t, d)
					before := appliedEntries(d)
					expect(t, read.run(), read.want)
					if quiet++; appliedEntries(d) != before {
						quiet = 0
					}
					return quiet == 3 || t.Failed()
				})
			}
		}
	})

	t.Run("conflict only with what they read", func(t *testing.T) {
		c := db.Collection("shop.indexed")
		for name, other := range map[string]struct {
			id       string
			body     client.D
			conflict bool
		}{
			"another team":     {"d02", client.D{"team": 2, "name": "n2"}, false},
			"a new team":       {"new1", client.D{"team": 7, "name": "new1"}, false},
			"a phantom":        {"new2", client.D{"team": 1, "name": "new2"}, true},
			"a found document": {"d04", client.D{"team": 1, "name": "n4"}, true},
		} {
			awaitResolved(t, d)
			tx := db.Begin()
			in := tx.Collection("shop.indexed")
			if err := in.Put("d00", client.D{"team": 1, "name": "n0"}); err != nil {
				t.Fatal(err)
			}
			must(in.CountWhere(ctx, client.D{"team": 1}))
			for found, err := range in.Find(ctx, client.D{"team": 1}, client.Skip(1)) {
				must(found, err)
			}
			must(c.Put(ctx, other.id, other.body))
			if _, err := tx.Commit(ctx); errors.Is(err, client.ErrTxConflict) != other.conflict || !other.conflict && err != nil {
				t.Errorf("after a write to %s: %v", name, err)
			}
		}

		// Two transactions of MongoDB's clients, each between accounts of its own.
		in := func(tx int, command, more string) string {
			database := "shop"
			if strings.Contains(command, "commit") {
				database = "admin"
			}
			return ask(strings.Replace(session(command, database, `,"txnNumber":{"$numberLong":"1"},"autocommit":false`+more), "AQ==", []string{"AQ==", "Ag=="}[tx], 1))
		}
		awaitResolved(t, d)
		for step, more := range []string{`,"startTransaction":true`, ""} {
			for tx := range 2 {
				n := 10 + 2*tx + step
				expect(t, in(tx, fmt.Sprintf(`{"find":"indexed","filter":{"name":"n%d"},"limit":1}`, n), more), fmt.Sprintf(`"_id":"d%d"`, n))
				expect(t, in(tx, fmt.Sprintf(`{"update":"indexed","updates":[{"q":{"name":"n%d"},"u":{"$inc":{"n":1}}}]}`, n), ""), `"nModified":1`)
			}
		}
		for tx := range 2 {
			expect(t, in(tx, `{"commitTransaction":1}`, ""), `"ok":1`)
		}
	})
}
