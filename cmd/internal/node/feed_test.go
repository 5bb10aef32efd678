package node

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/fsm"
)

// nextEvent waits for the next event that is not of the catalog, or (catalog) for any.
func nextEvent(t *testing.T, f *client.Feed, catalog bool) *client.Event {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for f.Next(ctx) {
		if e := f.Event(); catalog || e.Document != nil {
			return e
		}
	}
	t.Fatalf("the feed ended: %v", f.Err())
	return nil
}

func describeEvent(e *client.Event) string {
	out := string(e.Kind) + " " + e.Collection
	if e.Document != nil {
		out += "/" + e.Document.ID
	}
	if e.Document != nil && !e.Document.Deleted {
		out += " " + string(e.Document.Body().JSON())
	}
	if e.Before != nil {
		out += " was " + string(e.Before.Body().JSON())
	}
	return out
}

// A feed tells what happened in its order: documents with what they were before, transactions as one,
// and where a collection begins and ends. From any of its tokens another one goes on.
func TestFeed(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 3)
	defer stopDev(t, d)
	db := dial(t, d)
	ctx := t.Context()
	if _, err := db.Collection("old").Put(ctx, "x", client.D{"n": 0}); err != nil {
		t.Fatal(err)
	}
	all, err := db.Watch(ctx, client.WithBefore())
	if err != nil {
		t.Fatal(err)
	}
	defer all.Close(ctx)
	users := db.Collection("users")
	adults, err := users.Watch(ctx, client.Matching(client.D{"age": client.D{"$gte": 18}}))
	if err != nil {
		t.Fatal(err)
	}
	defer adults.Close(ctx)
	for _, step := range []func() error{
		func() error { _, err := users.Put(ctx, "ada", client.D{"age": 17}); return err },
		func() error { _, err := users.Put(ctx, "ada", client.D{"age": 18}); return err },
		func() error {
			return db.Transact(ctx, func(tx *client.Tx) error {
				// The read orders the transaction between the writes of ada. Unrelated writes have no fixed order.
				if _, err := tx.Collection("users").Get(ctx, "ada"); err != nil {
					return err
				}
				for _, id := range []string{"a", "b", "c", "d"} {
					if err := tx.Collection("users").Put(id, client.D{"age": 20}); err != nil {
						return err
					}
				}
				return nil
			})
		},
		func() error { _, err := users.Delete(ctx, "ada"); return err },
		func() error { return db.DropCollection(ctx, "users") },
		func() error { _, err := users.Put(ctx, "eve", client.D{"age": 30}); return err },
	} {
		if err := step(); err != nil {
			t.Fatal(err)
		}
	}
	const want = `create users
insert users/ada {"age":17}
update users/ada {"age":18} was {"age":17}
TRANSACTION
delete users/ada was {"age":18}
drop users
create users
insert users/eve {"age":30}
`
	got, inOne := "", map[string]bool{}
	var tokens [][]byte
	var last client.Timestamp
	for !strings.Contains(got, "eve") {
		e := nextEvent(t, all, true)
		if e.Time < last {
			t.Errorf("%s is of %s, after one of %s", describeEvent(e), e.Time, last)
		}
		last = e.Time
		tokens = append(tokens, e.Token)
		if e.Document != nil && len(e.Document.ID) == 1 {
			inOne[e.Document.ID] = true
			if e.More != (len(inOne) < 4) {
				t.Errorf("%s, the %d. of its transaction: more %v", describeEvent(e), len(inOne), e.More)
			}
			if !e.More {
				got += "TRANSACTION\n"
			}
			continue
		}
		got += describeEvent(e) + "\n"
	}
	if got != want {
		t.Errorf("the feed told\n%s\nwant\n%s", got, want)
	}
	for i, token := range tokens[:len(tokens)-1] {
		f, err := db.Watch(ctx, client.ResumeFrom(token))
		if err != nil {
			t.Fatal(err)
		}
		if e := nextEvent(t, f, true); string(e.Token) != string(tokens[i+1]) {
			t.Errorf("behind event %d comes %s", i, describeEvent(e))
		}
		f.Close(ctx)
	}
	for i, want := range []string{"update users/ada", "insert", "insert", "insert", "insert", "delete users/ada", "insert users/eve"} {
		if e := nextEvent(t, adults, false); !strings.HasPrefix(describeEvent(e), want) {
			t.Errorf("event %d of adults is %s, want %s", i, describeEvent(e), want)
		}
	}
	f, err := db.Watch(ctx, client.Since(1))
	if err == nil {
		nextEvent(t, f, true) // the cluster's history begins with it
		f.Close(ctx)
	} else if !errors.Is(err, client.ErrHistoryExpired) {
		t.Error(err)
	}
	if _, err := users.Watch(ctx, client.Matching(client.D{"age": client.D{"$foo": 1}})); !errors.Is(err, client.ErrBadRequest) {
		t.Errorf("a filter that is none: %v", err)
	}
}

// Nothing is missing in a feed, double or out of order, while clients write, the node that it asks
// goes away, and leaders move.
func TestFeedOutlivesNode(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 3)
	defer stopDev(t, d)
	db := dial(t, d)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	feed, err := db.Collection("docs").Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	const writers, docs, rounds = 4, 5, 30
	var all sync.WaitGroup
	for w := range writers {
		all.Go(func() {
			for r := range rounds {
				for n := range docs {
					if _, err := db.Collection("docs").Put(ctx, fmt.Sprint(w, "-", n), client.D{"r": r}); err != nil {
						t.Errorf("a write failed: %v", err)
						return
					}
				}
			}
		})
	}
	versions := map[string]uint64{}
	var last client.Timestamp
	for n := range writers * docs * rounds {
		if n == writers*docs*rounds/3 {
			if err := d.Nodes()[1].Shutdown(ctx); err != nil {
				t.Fatal(err)
			}
		}
		e := nextEvent(t, feed, false)
		if e.Document.Version != versions[e.Document.ID]+1 || e.Time < last {
			t.Fatalf("event %d is %s version %d at %s; before came version %d, and %s", n, e.Document.ID, e.Document.Version, e.Time, versions[e.Document.ID], last)
		}
		versions[e.Document.ID], last = e.Document.Version, e.Time
	}
	all.Wait()
	if feed.TryNext(ctx, 0) {
		t.Errorf("one more: %s", describeEvent(feed.Event()))
	}
}

// TestChangeStream is a session of MongoDB's clients.
func TestChangeStream(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	changing := regexp.MustCompile(`\{"_data":"([0-9A-F]*)"\}|"clusterTime":\{"\$timestamp":\{[^}]*\}\}|"wallTime":\{"\$date":"[^"]*"\}`)
	plain := func(s string) string { return changing.ReplaceAllString(s, "…") }
	cursorID := regexp.MustCompile(`"id":(\d+)`)
	first := ask(`{"aggregate":"c","pipeline":[{"$changeStream":{"fullDocument":"updateLookup","fullDocumentBeforeChange":"whenAvailable"}},{"$match":{"operationType":{"$ne":"delete"}}}],"cursor":{},"$db":"shop"}`)
	id := cursorID.FindStringSubmatch(first)
	if id == nil || id[1] == "0" || !strings.Contains(first, `"postBatchResumeToken":{"_data"`) {
		t.Fatal(first)
	}
	begin := changing.FindString(first)
	for _, c := range []string{
		`{"insert":"c","documents":[{"_id":1,"a":{"b":1,"c":2},"l":[1,2,3]}],"$db":"shop"}`,
		`{"update":"c","updates":[{"q":{"_id":1},"u":{"$set":{"a.b":5},"$unset":{"a.c":1},"$push":{"l":4}}}],"$db":"shop"}`,
		`{"insert":"other","documents":[{"_id":1}],"$db":"shop"}`,
		`{"delete":"c","deletes":[{"q":{"_id":1},"limit":1}],"$db":"shop"}`,
		`{"drop":"c","$db":"shop"}`,
	} {
		if got := ask(c); !strings.Contains(got, `"ok":1.0`) {
			t.Fatal(c, got)
		}
	}
	const insert = `{"_id":…,"operationType":"insert",…,…,"ns":{"db":"shop","coll":"c"},"documentKey":{"_id":1},"fullDocument":{"_id":1,"a":{"b":1,"c":2},"l":[1,2,3]}}`
	const update = `{"_id":…,"operationType":"update",…,…,"ns":{"db":"shop","coll":"c"},"documentKey":{"_id":1},"updateDescription":{"updatedFields":{"a.b":5,"l.3":4},"removedFields":["a.c"],"truncatedArrays":[]},` +
		`"fullDocument":{"_id":1,"a":{"b":5},"l":[1,2,3,4]},"fullDocumentBeforeChange":{"_id":1,"a":{"b":1,"c":2},"l":[1,2,3]}}`
	const ending = `{"_id":…,"operationType":"drop",…,…,"ns":{"db":"shop","coll":"c"}},{"_id":…,"operationType":"invalidate",…,…}`
	var events []string
	for last := ""; !strings.Contains(last, "invalidate"); {
		last = ask(fmt.Sprintf(`{"getMore":{"$numberLong":"%s"},"collection":"c","maxTimeMS":500,"$db":"shop"}`, id[1]))
		batch := plain(last)
		from, to := strings.Index(batch, `"nextBatch":[`), strings.Index(batch, `],"postBatchResumeToken"`)
		if from < 0 || to < 0 || len(events) > 10 {
			t.Fatal(last)
		}
		if one := batch[from+len(`"nextBatch":[`) : to]; one != "" {
			events = append(events, one)
		}
		if strings.Contains(last, "invalidate") && !strings.Contains(last, `"id":0`) {
			t.Errorf("the cursor goes on: %s", last)
		}
	}
	if got, want := strings.Join(events, ","), strings.Join([]string{insert, update, ending}, ","); got != want {
		t.Errorf("events are\n%s\nwant\n%s", got, want)
	}
	again := ask(`{"aggregate":1,"pipeline":[{"$changeStream":{"resumeAfter":` + begin + `}},{"$project":{"ns":1}}],"cursor":{},"$db":"shop"}`)
	if n := strings.Count(again, `"coll":"c"`); n != 4 || !strings.Contains(again, `"coll":"other"`) {
		t.Errorf("of the whole database, from the begin: %s", again)
	}
	for command, want := range map[string]string{
		`{"aggregate":1,"pipeline":[{"$changeStream":{"resumeAfter":` + begin + `}},{"$project":{"_id":0,"ns":1}}],"cursor":{},"$db":"shop"}`:           `"code":280`,
		`{"aggregate":"c","pipeline":[{"$changeStream":{"resumeAfter":{"_data":"zz"}}}],"cursor":{},"$db":"shop"}`:                                      `"code":260`,
		`{"aggregate":"c","pipeline":[{"$changeStream":{}},{"$sort":{"a":1}}],"cursor":{},"$db":"shop"}`:                                                `"code":20`,
		`{"aggregate":"c","pipeline":[{"$changeStream":{"fullDocument":"x"}}],"cursor":{},"$db":"shop"}`:                                                `"code":2`,
		`{"aggregate":1,"pipeline":[{"$changeStream":{"allChangesForCluster":true}}],"cursor":{},"$db":"shop"}`:                                         `"code":72`,
		`{"aggregate":"c","pipeline":[{"$changeStream":{"startAtOperationTime":{"$timestamp":{"t":1,"i":1}}}},{"$match":{}}],"cursor":{},"$db":"shop"}`: `"ok":1.0`,
	} {
		if got := ask(command); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", command, got, want)
		}
	}
	for _, earliest := range []string{`{"$timestamp":{"t":0,"i":0}}`, `{"$timestamp":{"t":0,"i":1}}`} {
		stage := `{"$changeStream":{"startAtOperationTime":` + earliest + `}}`
		expect(t, ask(`{"aggregate":"other","pipeline":[`+stage+`],"cursor":{},"$db":"shop"}`), `"operationType":"insert"`)
	}
}

// Every change of the catalog that a feed sees takes the clocks ahead, for a moment: however many there
// are, they stay near the time of day.
func TestFeedsLeaveClocksNear(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	for i := range 60 {
		if _, err := db.CreateCollection(t.Context(), fmt.Sprintf("c%d", i), client.CollectionOptions{}); err != nil {
			t.Fatal(err)
		}
		f, err := db.Watch(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		f.Close(t.Context())
	}
	if day, last, _ := d.nodes[0].Time(); last.Time().Sub(day) > 2*time.Second {
		t.Errorf("timestamps are %v ahead of the time of day", last.Time().Sub(day))
	}
}

// A feed that is closed when its program ends holds no history any more.
func TestFeedClosedLate(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	ctx, cancel := context.WithCancel(t.Context())
	f, err := db.Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	held := func() (n int) {
		for _, g := range d.nodes[0].host.Groups() {
			for _, l := range g.Machine().Leases() {
				if l.Ended == fsm.LeaseLive {
					n++
				}
			}
		}
		return n
	}
	if held() == 0 {
		t.Fatal("the feed holds nothing")
	}
	cancel()
	f.Close(ctx)
	if n := held(); n > 0 {
		t.Errorf("%d holds are left", n)
	}
}

// An update of a document that does not fit into an answer twice is told without the document before,
// and the feed goes on.
func TestFeedOfLargeDocuments(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db, ctx := dial(t, d), t.Context()
	large := db.Collection("shop.large")
	if _, err := large.Put(ctx, "x", client.D{"v": strings.Repeat("x", 11<<20), "n": 0}); err != nil {
		t.Fatal(err)
	}
	ask := mongoClient(t, d.MongoAddrs()[0])
	first := ask(`{"aggregate":"large","pipeline":[{"$changeStream":{}},{"$project":{"operationType":1,"fullDocument.n":1}}],"cursor":{},"$db":"shop"}`)
	id := regexp.MustCompile(`"id":(\d+)`).FindStringSubmatch(first)
	if id == nil {
		t.Fatal(first)
	}
	plain, err := large.Watch(ctx, client.WithBefore())
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close(ctx)
	matching, err := large.Watch(ctx, client.WithBefore(), client.Matching(client.D{"n": 0})) // which is the one before
	if err != nil {
		t.Fatal(err)
	}
	defer matching.Close(ctx)
	for _, update := range []client.D{{"$inc": client.D{"n": 1}}, {"$set": client.D{"v": "", "n": 0}}} {
		if _, err := large.Update(ctx, "x", update); err != nil {
			t.Fatal(err)
		}
	}
	for name, feed := range map[string]*client.Feed{"plain": plain, "matching": matching} {
		for n, cut := range []bool{true, false} {
			if !feed.Next(ctx) {
				t.Fatalf("%s, event %d: %v", name, n, feed.Err())
			}
			if e := feed.Event(); e.Kind != client.EventUpdated || e.Cut != cut || (e.Before == nil) != cut || e.Document.Version != uint64(n+2) {
				t.Errorf("%s, event %d: a %s of version %d, cut %v, with the one before %v", name, n, e.Kind, e.Document.Version, e.Cut, e.Before != nil)
			}
		}
	}
	events := ""
	for range 10 {
		if events += ask(fmt.Sprintf(`{"getMore":{"$numberLong":"%s"},"collection":"large","maxTimeMS":5000,"$db":"shop"}`, id[1])); strings.Contains(events, `"update"`) {
			break
		}
	}
	if !strings.Contains(events, `"operationType":"replace","fullDocument":{"n":1}}`) || !strings.Contains(events, `"operationType":"update"}`) {
		t.Errorf("MongoDB's clients are told %s", events)
	}
}
