package engine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// timeForms returns the JSON of a timestamp in every form that a read returns. The first one is the date.
func timeForms(at uint64) []string {
	text := strconv.Quote(hlc.Timestamp(at).Time().Format(time.RFC3339Nano))
	return []string{`{"$date":` + text + `}`, text, fmt.Sprint(at), fmt.Sprintf(`"%d"`, at), strconv.Quote(hlc.Timestamp(at).String())}
}

// writeAtRandom writes alone or in a transaction, and returns the timestamp. The documents have their own _createdAt too.
func (c orderedCluster) writeAtRandom(random *rand.Rand) uint64 {
	put := func() api.WriteItem {
		body := routertest.M{"n": random.IntN(4), "tags": random.Perm(4)[:2], "_createdAt": random.IntN(3)}
		return api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(random.IntN(40)), Body: routertest.Body(c.t, body)}
	}
	if random.IntN(4) == 0 {
		c.One("n2", "log", api.WriteItem{Op: api.OpDelete, ID: put().ID})
	}
	if random.IntN(2) == 0 {
		return c.One("n1", "log", put()).Time
	}
	// The previous transaction may still hold its locks, and this younger one then has to run again.
	items := []api.WriteItem{put(), put(), put()}
	var last *session.Tx
	err := c.session(1).Transact(c.t.Context(), session.Options{}, func(tx *session.Tx) error {
		last = tx
		_, err := tx.Write(c.t.Context(), "log", items...)
		return err
	})
	if err != nil {
		c.t.Fatal(err)
	}
	return last.Result().Time
}

// With any index and any form of a time, a query returns what a collection scan returns for the date.
func TestTimeIndexesEqualScan(t *testing.T) {
	random := rand.New(rand.NewPCG(testutil.Seed(t), 1))
	pick := func(all ...string) string { return all[random.IntN(len(all))] }
	c := newOrderedCluster(t, 3, api.CollectionOptions{})
	for range 30 {
		c.writeAtRandom(random)
	}
	hints := []string{"", ""}
	for i, fields := range []string{"-_createdAt", "_updatedAt", "n -_updatedAt", "tags _createdAt", "_createdAt -_updatedAt _id", "$_createdAt _createdAt"} {
		spec := routertest.By(strings.Fields(fields)...)
		spec.Name = fmt.Sprint("index", i)
		if i == 1 {
			spec.Include = []string{"n"}
		}
		c.CreateIndex(t, "log", spec)
		hints = append(hints, spec.Name)
	}
	partial := routertest.By("-_updatedAt")
	partial.Partial = routertest.Value(t, `{"n":1}`)
	c.CreateIndex(t, "log", partial)
	c.CreateIndex(t, "log", routertest.By("$**"))

	var times []uint64
	for round := range testutil.Rounds(3000, 600) {
		if round%4 == 0 {
			times = append(times, c.writeAtRandom(random))
		}
		recent := func() uint64 { return times[len(times)-1-random.IntN(min(len(times), 20))] }
		test := pick(`@`, `{"$in":[@,5]}`, `{"$lt":@}`, `{"$lte":@}`, `{"$gt":@}`, `{"$gte":@}`, `{"$ne":@}`, `{"$nin":[@]}`, `1`, `null`, `{"$exists":true}`)
		filter := fmt.Sprintf(pick(`{%q:%s}`, `{"n":1,%q:%s}`, `{"tags":2,%q:%s}`, `{"$or":[{"n":1},{%q:%s}]}`), pick("_createdAt", "_updatedAt"), test)
		sort := pick(`{}`, `{"_createdAt":-1}`, `{"_createdAt":1}`, `{"_updatedAt":-1}`, `{"n":1,"_updatedAt":-1}`)
		forms := timeForms(recent())
		q := api.FindRequest{Collection: "log", Hint: api.Natural, Foreign: random.IntN(6) == 0}
		q.Filter = routertest.Value(t, strings.ReplaceAll(filter, "@", forms[0]))
		if random.IntN(3) == 0 {
			q.AtTime = recent()
		}
		switch random.IntN(4) {
		case 0:
			q.Want = api.WantCount
		case 1:
			q.Fields, q.Bare = routertest.Value(t, `{"n":1}`), true
			fallthrough
		default:
			q.Sort = routertest.Value(t, sort)
			q.Skip, q.Limit, q.MaxDocs = uint64(random.IntN(3)), uint64(random.IntN(3)*8), uint32(random.IntN(2)*7)
		}
		_, wantCount, _, want := c.Read(t, &q)
		if !q.Foreign {
			filter = strings.ReplaceAll(filter, "@", pick(forms...))
			q.Filter = routertest.Value(t, filter)
		}
		q.Hint = pick(hints...)
		if _, count, _, got := c.Read(t, &q); got != want || count != wantCount {
			t.Fatalf("%s, sort %s, %+v:\ngot %d\n%s\nwant %d\n%s", filter, sort, q, count, got, wantCount, want)
		}
	}
}

func TestFilterWithTimeJustRead(t *testing.T) {
	c := newOrderedCluster(t, 1, api.CollectionOptions{})
	at := c.Put("n1", "log", "a", routertest.M{}).Time
	c.CreateIndex(t, "log", routertest.By("$**")) // which has no times
	for _, form := range timeForms(at) {
		for _, filter := range []string{`{"_createdAt":%s}`, `{"_updatedAt":{"$in":[%s]}}`, `{"_updatedAt":{"$lte":%s}}`} {
			c.expect(api.FindRequest{Filter: routertest.Value(t, fmt.Sprintf(filter, form))}, []string{"a"})
		}
	}
}

func TestNewestDocumentsCost(t *testing.T) {
	c := newOrderedCluster(t, 1, api.CollectionOptions{})
	var last uint64
	for i := range 1000 {
		last = c.Put("n1", "log", fmt.Sprint(i), routertest.M{"n": i % 2}).Time
	}
	c.CreateIndex(t, "log", routertest.By("_createdAt"))
	c.CreateIndex(t, "log", routertest.By("n", "-_updatedAt"))
	for filter, sort := range map[string]string{
		`{}`:      `{"_createdAt":-1}`,
		`{"n":1}`: `{"_updatedAt":-1}`,
		fmt.Sprintf(`{"_createdAt":{"$lt":%d}}`, last): `{"_createdAt":-1}`,
	} {
		q := api.FindRequest{Collection: "log", Filter: routertest.Value(t, filter), Sort: routertest.Value(t, sort), Limit: 20}
		docs, page, err := c.Find(t.Context(), "n1", &q)
		if err != nil || len(docs) != 20 || page.Cost.Docs > 25 {
			t.Errorf("%s: %d documents at the cost %+v: %v", filter, len(docs), page.Cost, err)
		}
	}
}

// An index does not change where a transaction sees its own writes, and a newer document is a conflict.
func TestTimeIndexInTransaction(t *testing.T) {
	c := newOrderedCluster(t, 3, api.CollectionOptions{})
	c.insert(0, "1", "2", "3")
	c.CreateIndex(t, "log", routertest.By("_updatedAt"))
	// Documents of one millisecond are ordered by ID, so the transactions begin in a later one.
	now := func() int64 {
		item := api.WriteItem{Op: api.OpPut, ID: "tick", Body: routertest.Value(t, `{}`)}
		return hlc.Timestamp(c.One("n1", "ticks", item).Time).Millis()
	}
	for inserted, tries := now(), 0; now() == inserted; tries++ {
		if tries == 100_000 {
			t.Fatal("the clock does not advance")
		}
	}
	var results [][]string
	for _, hint := range []string{api.Natural, "_updatedAt_1"} {
		tx := c.session(1).Begin(session.Options{})
		if _, err := tx.Get(t.Context(), "log", "1"); err != nil { // so both writes have the read timestamp
			t.Fatal(err)
		}
		for _, id := range []string{"2", "4"} {
			if _, err := tx.Write(t.Context(), "log", api.WriteItem{Op: api.OpPut, ID: id, Body: routertest.Value(t, `{}`)}); err != nil {
				t.Fatal(err)
			}
		}
		page, err := tx.Query(t.Context(), api.FindRequest{Collection: "log", Sort: routertest.Value(t, `{"_updatedAt":-1}`), Hint: hint})
		if err != nil {
			t.Fatal(err)
		}
		results = append(results, routertest.IdsOf(page.Docs))
		c.insert(0, "5")
		if _, err := tx.Commit(t.Context()); api.CodeOf(err) != api.CodeTxnConflict {
			t.Errorf("hint %s: the commit after an insert: %v", hint, err)
		}
		c.One("n1", "log", api.WriteItem{Op: api.OpDelete, ID: "5"})
	}
	if !slices.Equal(results[0], results[1]) || !slices.Equal(results[0][:2], []string{"2", "4"}) {
		t.Errorf("without and with the index: %v", results)
	}
}

// A write has provisional times until the commit, also if the transaction has read nothing.
func TestTimesOfOwnWrite(t *testing.T) {
	c := newOrderedCluster(t, 3, api.CollectionOptions{})
	c.insert(0, "1", "2")
	tx := c.session(0).Begin(session.Options{})
	if _, err := tx.Write(t.Context(), "log", api.WriteItem{Op: api.OpPut, ID: "0", Body: routertest.Value(t, `{}`)}); err != nil {
		t.Fatal(err)
	}
	own, err := tx.Get(t.Context(), "log", "0")
	if err != nil {
		t.Fatal(err)
	}
	for _, filter := range []string{`{}`, fmt.Sprintf(`{"_createdAt":%d,"_updatedAt":%d}`, own.CreatedAt, own.UpdatedAt)} {
		newest := api.FindRequest{Collection: "log", Filter: routertest.Value(t, filter), Sort: routertest.Value(t, `{"_updatedAt":-1,"_id":1}`), Limit: 1}
		page, err := tx.Query(t.Context(), newest)
		if ids := routertest.IdsOf(page.Docs); err != nil || !slices.Equal(ids, []string{"0"}) {
			t.Fatalf("the newest of %s is %v: %v", filter, ids, err)
		}
		if at := page.Docs[0].UpdatedAt; at != own.UpdatedAt {
			t.Errorf("the time has changed from %d to %d", own.UpdatedAt, at)
		}
	}
}

func TestTimeIndexRejections(t *testing.T) {
	create := func(c *routertest.FakeCluster, spec api.IndexSpec) error {
		c.Put("n1", "log", "a", routertest.M{})
		return c.Serve("n1", api.KindCreateIndex, &api.CreateIndexRequest{Collection: "log", Spec: spec}, new(api.IndexInfo))
	}
	c := routertest.NewFakeCluster(t, 1, 1)
	fields := routertest.By("_createdAt").Fields
	for _, spec := range []api.IndexSpec{
		{Fields: fields, Unique: true},
		{Fields: fields, Global: true},
		{Fields: fields, Expires: true},
		{Fields: fields, Kind: api.TextIndex},
		{Fields: fields, Kind: api.SearchIndex},
		{Fields: fields, Version: 2},
		{Fields: fields, Include: []string{"_updatedAt"}},
		{Fields: fields, Partial: routertest.Value(t, `{"_updatedAt":{"$exists":true}}`)},
		{Fields: []api.IndexField{{Path: "_createdAt", Hashed: true}}},
		routertest.By("_createdAt.year"),
		routertest.By("_version"),
	} {
		if err := create(c, spec); api.CodeOf(err) != api.CodeBadIndex {
			t.Errorf("%+v: %v", spec, err)
		}
	}
	err := create(routertest.NewClusterAtLevel(t, 1, 1, placement.Level4), api.IndexSpec{Fields: fields})
	if err == nil || !strings.Contains(err.Error(), "finalize") {
		t.Errorf("before the upgrade is finalized: %v", err)
	}
}
