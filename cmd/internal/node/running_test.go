package node

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
)

// slow takes a few milliseconds for every document, at the shard groups.
const slow = `{"$match":{"secret":{"$ne":4711},"$expr":{"$gte":[{"$sum":{"$range":["$n",20000]}},0]}}}`

// TestRunningQueries: every node lists what runs on any of them, and ends it there with all its parts.
func TestRunningQueries(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	db := dial(t, d)
	c := db.Collection("things")
	bulk := db.Bulk()
	for i := range 4000 {
		bulk.Put(c, fmt.Sprint(i), client.D{"n": i % 10, "secret": i})
	}
	if _, err := bulk.Do(t.Context()); err != nil {
		t.Fatal(err)
	}
	pipeline, err := doc.Form2.FromJSON([]byte(`[` + slow + `,{"$group":{"_id":"$n"}}]`))
	if err != nil {
		t.Fatal(err)
	}
	filter, _ := doc.Field(mustElement(t, pipeline, 0), "$match")
	list := func() (all []client.RunningQuery, late error) {
		t.Helper()
		nodes, err := db.Running(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			if n.Error != "" {
				late = fmt.Errorf("%s: %s", n.Node, n.Error)
			}
			all = append(all, n.Queries...)
		}
		return all, late
	}
	until := func(what string, holds func([]client.RunningQuery) bool) []client.RunningQuery {
		t.Helper()
		late := time.Now().Add(30 * time.Second)
		for {
			all, err := list()
			if err == nil && holds(all) {
				return all
			}
			if time.Now().After(late) {
				t.Fatalf("%s: %+v, %v", what, all, err)
			}
			time.Sleep(time.Millisecond)
		}
	}
	ask := mongoClient(t, d.MongoAddrs()[1])
	admin := mongoClient(t, d.MongoAddrs()[2])
	for name, run := range map[string]func() error{
		"aggregate": func() error {
			_, err := client.Collect(c.Aggregate(t.Context(), pipeline))
			return err
		},
		"count": func() error { _, err := c.CountWhere(t.Context(), filter); return err },
		"find":  func() error { _, err := client.Collect(c.Find(t.Context(), filter)); return err },
	} {
		failed := make(chan error, 1)
		go func() { failed <- run() }()
		all := until(name, func(all []client.RunningQuery) bool {
			if len(failed) > 0 {
				t.Fatalf("%s ended by itself: %v", name, <-failed)
			}
			return len(all) == 1 && all[0].Docs > 0
		})
		q := all[0]
		if q.What != name || q.Collection != "things" || q.Within != "" || !strings.Contains(q.Client, "127.0.0.1") || !strings.Contains(q.Shape, `"secret":{"$ne":?}`) || strings.Contains(q.Shape, "4711") {
			t.Errorf("%+v", q)
		}
		if ended, err := db.CancelQuery(t.Context(), q.ID); err != nil || ended == nil {
			t.Fatalf("%s: %v %v", q.ID, ended, err)
		}
		var examined []uint64 // by the query and its parts, at each listing after the cancellation
		until("it goes on", func(all []client.RunningQuery) bool {
			var docs uint64
			for _, q := range all {
				docs += q.Docs
			}
			examined = append(examined, docs)
			return len(all) == 0
		})
		if more := slices.Max(examined) - examined[0]; more > 500 {
			t.Errorf("%s examined %d documents after its cancellation", name, more)
		}
		if err := <-failed; !errors.Is(err, client.ErrQueryEnded) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if q, err := db.CancelQuery(t.Context(), "n1:99999"); q != nil || err != nil {
		t.Errorf("a query that does not run: %v %v", q, err)
	}

	// MongoDB's commands see and end the same.
	answer := make(chan string, 1)
	go func() {
		answer <- ask(`{"aggregate":"things","pipeline":[` + slow + `,{"$sort":{"n":1}}],"cursor":{},"$db":"idb"}`)
	}()
	opid := regexp.MustCompile(`"opid":"([^"]+)".*?"op":"command","ns":"idb.things"`)
	var id []string
	until("currentOp", func([]client.RunningQuery) bool {
		id = opid.FindStringSubmatch(admin(`{"currentOp":1,"filter":{"ns":"idb.things"},"$db":"admin"}`))
		return id != nil
	})
	if got := admin(`{"aggregate":1,"pipeline":[{"$currentOp":{}},{"$match":{"ns":"idb.things"}},{"$project":{"opid":1}}],"cursor":{},"$db":"admin"}`); !strings.Contains(got, `[{"opid":"`+id[1]+`"}]`) {
		t.Errorf("$currentOp: %s", got)
	}
	if got := admin(`{"killOp":1,"op":"` + id[1] + `","$db":"admin"}`); got != `{"info":"attempting to kill op","ok":1.0}` {
		t.Error(got)
	}
	if got := <-answer; !strings.Contains(got, `"code":11601,"codeName":"Interrupted"`) {
		t.Error(got)
	}
}

// cpuTime is what this process has used. Other processes do not change it.
func mustElement(t *testing.T, v doc.Raw, i int) doc.Raw {
	t.Helper()
	e, ok := doc.Element(v, i)
	if !ok {
		t.Fatal("no element")
	}
	return e
}
