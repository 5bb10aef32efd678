package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/txn/hlc"
	txsession "github.com/impossibledb/idb/txn/session"
)

// addSales adds each sale's n to its shop's total. 700 sales take four transactions, and the sales of one
// shop lie in two of them.
const addSales = `[{"$project":{"_id":"$shop","n":1}},{"$merge":{"into":"totals","whenMatched":[{"$set":{"n":{"$add":["$n","$$new.n"]}}}]}}]`

func stagesOf(t *testing.T, text string) doc.Raw {
	t.Helper()
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

// putSales gives each of 100 shops seven sales of n.
func putSales(t *testing.T, db *client.DB, n int) {
	t.Helper()
	b := db.Bulk()
	for i := range 700 {
		b.Put(db.Collection("sales"), fmt.Sprint("sale", i), client.D{"shop": fmt.Sprint("shop", i%100), "n": n})
	}
	if _, err := b.Do(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func wantTotals(t *testing.T, db *client.DB, each int64) {
	t.Helper()
	values, err := client.Distinct[int64](t.Context(), db.Collection("totals"), "n", nil)
	shops, _ := db.Collection("totals").Count(t.Context())
	if err != nil || shops != 100 || len(values) != 1 || values[0] != each {
		t.Errorf("the totals are %v for %d shops, want %d for 100 (%v)", values, shops, each, err)
	}
}

func runJob(t *testing.T, db *client.DB, text string, opts ...client.ReadOption) error {
	t.Helper()
	results, err := client.Collect(db.Collection("sales").Aggregate(t.Context(), stagesOf(t, text), opts...))
	if len(results) > 0 {
		t.Errorf("a pipeline that writes gives %d results", len(results))
	}
	return err
}

// runMonday runs the job "monday" over sales, and writes through db.
func runMonday(t *testing.T, d *Dev, db pipeline.Database, clock *hlc.Clock, stages string) *api.Error {
	ago := func(age time.Duration) hlc.Timestamp { return clock.Now().Add(-age) } // this clock does not jump
	jobs := &pipeline.Jobs{Own: db, Clock: clock, ClockAgo: ago, Dir: t.TempDir()}
	req := &api.AggregateRequest{Collection: "sales", Pipeline: stagesOf(t, stages), Job: "monday"}
	_, e := jobs.Run(t.Context(), db, "", req, func(w pipeline.Writer, at uint64, now time.Time) (pipeline.Results, error) {
		q := &engine.Query{FindRequest: api.FindRequest{Collection: req.Collection, AtTime: at}, Pipeline: req.Pipeline, Writer: w, Now: now}
		return d.nodes[0].engine.NewSession(nil).Query(t.Context(), q)
	})
	return e
}

// hookedDatabase calls before ahead of each transaction.
type hookedDatabase struct {
	pipeline.Database
	before func() error
}

func (h hookedDatabase) Transact(ctx context.Context, o txsession.Options, fn func(*txsession.Tx) error) error {
	if err := h.before(); err != nil {
		return err
	}
	return h.Database.Transact(ctx, o, fn)
}

// attempt runs the job "monday" as a node does, and calls between before the job's second transaction.
func attempt(t *testing.T, d *Dev, between func() error) *api.Error {
	t.Helper()
	steps := 0
	db := hookedDatabase{d.nodes[0].engine.NewSession(nil).Database(), func() error {
		if steps++; steps == 2 {
			return between()
		}
		return nil
	}}
	e := runMonday(t, d, db, hlc.NewClock(nil), addSales)
	if steps < 2 {
		t.Errorf("the attempt has ended after %d steps: %v", steps, e)
	}
	return e
}

// TestJobGoesOn: a job that was interrupted goes on at another node, with the documents as they were when it
// began. A job that is done does nothing.
func TestJobGoesOn(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	putSales(t, db, 1)
	e := attempt(t, d, func() error { return &api.Error{Code: api.CodeUnavailable} })
	if e == nil || e.Code != api.CodeOutcomeUnknown || !strings.Contains(e.Message, `at least 200 results are written (the same pipeline goes on behind them as the job "monday")`) {
		t.Errorf("the interrupted attempt: %v", e)
	}
	putSales(t, db, 10)
	for range 2 {
		if err := runJob(t, db, addSales, client.Job("monday")); err != nil {
			t.Fatal(err)
		}
		wantTotals(t, db, 7)
	}
	if err := runJob(t, db, addSales); err != nil {
		t.Fatal(err)
	}
	wantTotals(t, db, 77)
}

// TestJobIsOvertaken: an attempt that seemed lost writes nothing that another one has written meanwhile.
func TestJobIsOvertaken(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	putSales(t, db, 1)
	if e := attempt(t, d, func() error { return runJob(t, db, addSales, client.Job("monday")) }); e != nil {
		t.Error(e)
	}
	wantTotals(t, db, 7)
}

// TestJobCanceled: a canceled $merge says how much it has written, and resumes under its name.
func TestJobCanceled(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	putSales(t, db, 1)
	e := attempt(t, d, func() error {
		job := awaitJob(t, db, "merge", func(j client.JobInfo) bool { return j.Collection == "totals" && j.Done == 200 })
		_, err := db.CancelJob(t.Context(), job.ID)
		return err
	})
	if e == nil || e.Code != api.CodeQueryEnded || !strings.Contains(e.Message, "was canceled; at least 200 results are written") {
		t.Errorf("the canceled attempt: %v", e)
	}
	if err := runJob(t, db, addSales, client.Job("monday")); err != nil {
		t.Fatal(err)
	}
	wantTotals(t, db, 7)
}

// TestJobOut: $out replaces a collection, once in the day that the job is remembered.
func TestJobOut(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	if _, err := db.Collection("totals").Put(t.Context(), "closed", client.D{"n": 5}); err != nil {
		t.Fatal(err)
	}
	const sums = `[{"$group":{"_id":"$shop","n":{"$sum":"$n"}}},{"$out":"totals"}]`
	for _, n := range []int{1, 10} {
		putSales(t, db, n)
		if err := runJob(t, db, sums, client.Job("monday")); err != nil {
			t.Fatal(err)
		}
		wantTotals(t, db, 7)
	}
	// A day later the job is forgotten.
	later := hlc.NewClock(func() time.Time { return time.Now().Add(25 * time.Hour) })
	if e := runMonday(t, d, d.nodes[0].engine.NewSession(nil).Database(), later, sums); e != nil {
		t.Fatal(e)
	}
	wantTotals(t, db, 70)
}

// TestJobCopies: $merge writes a result's fields, and not the version and times of the document that it was.
func TestJobCopies(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	for n, how := range []string{"merge", "merge", "replace"} {
		for range 2 {
			if _, err := db.Collection("sales").Put(t.Context(), "a", client.D{"n": n}); err != nil {
				t.Fatal(err)
			}
		}
		if err := runJob(t, db, `[{"$merge":{"into":"copy","whenMatched":"`+how+`","whenNotMatched":"`+[]string{"insert", "insert", "fail"}[n]+`"}}]`); err != nil {
			t.Fatal(how, err)
		}
		got, err := db.Collection("copy").Get(t.Context(), "a")
		if want := stagesOf(t, fmt.Sprintf(`{"n":%d}`, n)); err != nil || !got.Body().Equal(want) || got.Version != uint64(n+1) {
			t.Errorf("after %s the copy is %s, %v", how, got.JSON(), err)
		}
	}
}

// TestJobRefused: what a job may not do, and what a user needs for one.
func TestJobRefused(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db, ctx := dial(t, d), t.Context()
	putSales(t, db, 1)
	if _, err := db.CreateCollection(ctx, "totals", client.CollectionOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := db.CreateUser(ctx, "admin", "p", "admin"); err != nil {
		t.Fatal(err)
	}
	as := func(user string) *client.DB {
		awaitUser(t, d, user)
		db, err := client.Dial(ctx, strings.Join(d.Addrs(), ","), client.WithUser(user, "p"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { db.Close() })
		return db
	}
	admin := as("admin")
	grants := []client.Grant{{Rights: api.RightRead, On: "sales"}, {Rights: api.RightRead | api.RightWrite, On: "totals"}}
	if err := errors.Join(admin.SetRole(ctx, client.Role{Name: "clerk", Grants: grants}), admin.CreateUser(ctx, "ada", "p", "clerk")); err != nil {
		t.Fatal(err)
	}
	ada := as("ada")
	for _, db := range []*client.DB{ada, admin} { // each has jobs of her own
		if err := runJob(t, db, addSales, client.Job("monday")); err != nil {
			t.Fatal(err)
		}
	}
	wantTotals(t, admin, 14)
	for _, tc := range []struct {
		stages, job string
		code        api.Code
		text        string
	}{
		{`[{"$merge":"totals"}]`, "monday", api.CodeBadQuery, `the job "monday" was begun with another pipeline`},
		{`[{"$count":"n"}]`, "tuesday", api.CodeBadQuery, "no other pipeline has one"},
		{`[{"$merge":{"into":{"db":"system","coll":"sessions"}}}]`, "", api.CodeBadQuery, "a collection of the system"},
		{`[{"$set":{"n":2}},{"$merge":"sales"}]`, "", api.CodeNotAllowed, "user ada lacks the"},
		{`[{"$project":{"_id":"$shop"}},{"$merge":{"into":"totals","whenMatched":"fail"}}]`, "", api.CodeQueryFailed, "exists"},
	} {
		var e *client.Error
		if err := runJob(t, ada, tc.stages, client.Job(tc.job)); !errors.As(err, &e) || e.Code != tc.code || !strings.Contains(err.Error(), tc.text) {
			t.Errorf("%s: %v", tc.stages, err)
		}
	}
	wantTotals(t, admin, 14)
}
