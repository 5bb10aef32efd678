package feature_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/feature/cdc"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

func (c *consumerCluster) erasure(id string, args api.EraseArgs, value string, fields ...string) *api.JobSubmission {
	for _, field := range fields {
		collection, path, _ := strings.Cut(field, ":")
		args.Selectors = append(args.Selectors, api.Selector{Collection: collection, Path: path, Digests: [][]byte{api.ValueDigest(id, routertest.Value(c.t, value))}})
	}
	raw, _ := doc.Form2.Marshal(args)
	return &api.JobSubmission{ID: id, Kind: api.JobErase, Args: raw}
}

// stores reports whether any row of any group has a text.
func (c *consumerCluster) stores(text string) bool {
	var rows bytes.Buffer
	for _, g := range c.Groups {
		export, err := g.Machine.Snapshot()
		if err == nil {
			_, err = export.WriteTo(&rows)
		}
		if err != nil || export.Close() != nil {
			c.t.Fatal(err)
		}
	}
	return bytes.Contains(rows.Bytes(), []byte(text))
}

func TestEraseSelectsAndTellsFeeds(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		c.do(c.admin, api.CodeOK, createRequest("s", &api.SinkSpec{}))
		c.set(-1, "x")
		for id, body := range map[string]string{
			"x1": `{"by":{"id":17},"text":"planted"}`, "x2": `{"by":[{"id":5},{"id":17.0}],"text":"planted"}`, "x3": `{"by":{"id":[17]}}`,
			"x4": `{"by":{"id":"17"}}`, "x5": `{"by":17,"id":17}`,
		} {
			c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: id, Body: routertest.Value(t, body)})
		}
		seen := c.now()
		c.Put("n1", "items", "x1", routertest.M{"by": routertest.M{"id": 18}})
		defer c.runSinks(0)()
		c.awaitInfo("s", func(i api.ConsumerInfo) bool { return i.DeadLetters == 6 })

		c.submit(*c.erasure("dry", api.EraseArgs{DryRun: true}, "17", "items:by.id"))
		if info := c.await("dry", api.JobSucceeded); info.Value("documents in items") != 3 || info.Value("versions") != 3 || len(c.bodies("items", 0)) != 45 {
			t.Errorf("the dry run: %+v", info)
		}
		c.submit(*c.erasure("real", api.EraseArgs{GraceSeconds: 5}, "17", "items:by.id"))
		c.await("real", api.JobSucceeded)
		left := slices.DeleteFunc(slices.Sorted(maps.Keys(c.bodies("items", 0))), func(id string) bool { return id[0] != 'x' })
		if !slices.Equal(left, []string{"x1", "x4", "x5"}) || c.stores("planted") {
			t.Errorf("%v are left; the text is stored: %v", left, c.stores("planted"))
		}
		// The second version of x1, x4, x5, and the two deletions, which have no data.
		c.awaitInfo("s", func(i api.ConsumerInfo) bool { return i.DeadLetters == 5 })

		// The filter cannot be evaluated on what is gone, so its reader gets these changes too.
		page, e := c.admin.Watch(t.Context(), &api.WatchRequest{Collection: "items", After: seen, Filter: routertest.Value(t, `{"text":"planted"}`), Before: true})
		if e != nil || len(page.Events) != 3 || slices.ContainsFunc(page.Events, func(e api.FeedEvent) bool { return !e.Cut }) {
			t.Errorf("a feed that lags: %+v, %v", page, e)
		}
	})
}

// A subscriber that keeps up leaves the changes in its node's buffer, from which later subscribers are served.
func TestEraseEmptiesBuffersOfFeeds(t *testing.T) {
	for _, scope := range []string{"collection", "cluster", "dropped collection", "consumer"} {
		t.Run(scope, func(t *testing.T) {
			inConsumerCluster(t, func(t *testing.T, c *consumerCluster) { testEraseEmptiesBuffer(t, c, scope) })
		})
	}
}

func testEraseEmptiesBuffer(t *testing.T, c *consumerCluster, scope string) {
	req := api.WatchRequest{After: c.now(), Before: true, WaitMillis: 1000}
	var id placement.CollectionID
	switch items, _ := c.Places.View().Collection("items"); scope {
	case "collection":
		req.Collection = items.Name
	case "consumer":
		req.Collection, id = items.Name, items.ID
	}
	ctx, cancel := context.WithCancel(t.Context())
	var subscriber sync.WaitGroup
	defer subscriber.Wait()
	defer cancel()
	subscriber.Go(func() {
		for req := req; ctx.Err() == nil; {
			page, e := c.admin.WatchByID(ctx, &req, id)
			if e != nil {
				if ctx.Err() == nil {
					t.Errorf("the subscriber that keeps up: %v", e)
				}
				return
			}
			req.From = page.Until
		}
	})
	delivers := func(text string) bool {
		page, e := c.admin.WatchByID(ctx, &req, id)
		if e != nil {
			t.Fatal(e)
		}
		return slices.ContainsFunc(page.Events, func(e api.FeedEvent) bool {
			return bytes.Contains(slices.Concat(e.Doc.Body, e.Was.Body), []byte(text))
		})
	}

	c.Put("n1", "items", "x", routertest.M{"by": 17, "text": "planted"})
	if !delivers("planted") {
		t.Fatal("the feed lacks the document before its erasure")
	}
	c.Put("n1", "items", "y", routertest.M{"by": 18, "text": "kept"})
	if scope == "dropped collection" {
		c.alter(api.AlterRequest{Action: api.AlterDrop, Name: "items"})
	}
	defer c.runSinks(0)()
	c.submit(*c.erasure("e", api.EraseArgs{GraceSeconds: 5, IDs: api.EraseNoIDs}, "17", "items:by"))
	c.await("e", api.JobSucceeded)
	if scope == "dropped collection" { // it loses the document's ID too
		if page, e := c.admin.WatchByID(ctx, &req, id); e == nil || e.Code != api.CodeHistoryExpired {
			t.Errorf("a new subscriber gets %+v, %v, want expired history", page, e)
		}
	} else if delivers("planted") || !delivers("kept") {
		t.Errorf("a new subscriber gets the erased document: %t; the other one: %t", delivers("planted"), delivers("kept"))
	}
}

// delivered reports whether the destination has received a text.
func (c *consumerCluster) delivered(text string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.received, func(e cdc.SinkEvent) bool { return bytes.Contains(e.Doc.Body, []byte(text)) })
}

// A sink that retries has its batch in memory.
func TestEraseReachesBatchOfFailingSink(t *testing.T) {
	for name, reject := range map[string]string{"accepted": "", "rejected": "x"} {
		t.Run(name, func(t *testing.T) {
			inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
				c.do(c.admin, api.CodeOK, createRequest("s", &api.SinkSpec{}))
				c.set(0, "")
				c.Put("n1", "items", "x", routertest.M{"by": 17, "text": "planted"})
				c.Put("n1", "items", "y", routertest.M{"by": 18, "text": "kept"})
				defer c.runSinks(0)()
				c.awaitInfo("s", func(i api.ConsumerInfo) bool { return i.State == api.ConsumerRetrying })
				c.submit(*c.erasure("e", api.EraseArgs{GraceSeconds: 5}, "17", "items:by"))
				c.await("e", api.JobSucceeded)
				c.set(-1, reject)
				c.awaitInfo("s", func(i api.ConsumerInfo) bool { return i.State == api.ConsumerActive && i.Pending == 0 })
				if c.delivered("planted") || c.stores("planted") || !c.delivered("kept") {
					t.Errorf("the erased document is delivered: %t; stored: %t; the other one is delivered: %t",
						c.delivered("planted"), c.stores("planted"), c.delivered("kept"))
				}
			})
		})
	}
}

// The sink could not read its batch again, because the erasure removes the document's ID.
func TestEraseFlushesCollectingSink(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		c.collect = time.Hour
		c.do(c.admin, api.CodeOK, createRequest("s", &api.SinkSpec{}))
		c.Put("n1", "items", "x", routertest.M{"by": 17, "text": "planted"})
		defer c.runSinks(0)()
		c.submit(*c.erasure("e", api.EraseArgs{GraceSeconds: 5, IDs: api.EraseAllIDs}, "17", "items:by"))
		c.await("e", api.JobSucceeded)
		if info := c.info("s"); info.Delivered != 2 || info.State != api.ConsumerActive {
			t.Errorf("after the erasure: %+v, want the insert and the delete delivered", info)
		}
	})
}

func TestEraseFollowsReferences(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		for i := range 40 {
			c.Put("n1", "orders", fmt.Sprint(i), routertest.M{"item": "d7"})
		}
		c.createIndex("orders", "item")
		restrict := reference.Encode([]reference.Reference{{Field: "item", To: "items", OnDelete: reference.Restrict}})
		defer c.runSinks(0)()
		c.alter(api.AlterRequest{Name: "orders", Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: api.PolicyReferences, Body: restrict}})

		c.submit(*c.erasure("half", api.EraseArgs{}, `"d7"`, "items:_id"))
		if info := c.await("half", api.JobFailed); info.Code != api.CodeReferenceViolation || strings.Contains(info.Error, "d7") {
			t.Errorf("%+v", info)
		}
		c.submit(*c.erasure("whole", api.EraseArgs{}, `"d7"`, "items:_id", "orders:item"))
		if c.await("whole", api.JobSucceeded); len(c.bodies("orders", 0)) != 0 || len(c.bodies("items", 0)) != 39 {
			t.Error("documents are left")
		}
	})
}

// The versions are removed last, so an attempt that follows a lost response finds the rest.
func TestEraseSurvivesFailures(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		c.alter(api.AlterRequest{Name: "events", Action: api.AlterCreateStreams})
		events := []api.NewEvent{{Type: "a"}, {Type: api.ErasedEvent, Data: routertest.Value(t, `{"text":"planted"}`)}}
		if _, e := c.admin.SessionWrite(t.Context(), &api.SessionWriteRequest{Collection: "events", Append: &api.StreamAppend{Stream: "ada", Events: events}}); e != nil {
			t.Fatal(e)
		}
		c.submit(*c.erasure("e", api.EraseArgs{GraceSeconds: 10}, `"ada"`, "events:stream"))
		stop := c.runSinks(0)
		for i := 0; i < 60 && strings.Contains(fmt.Sprint(c.bodies("events", 0)), "planted"); i++ {
			time.Sleep(time.Second)
		}
		if stop(); !c.stores("planted") {
			t.Fatal("the history is gone before the grace period")
		}
		for _, g := range c.Groups {
			g.Mu.Lock()
			g.Lose = 3
			g.Mu.Unlock()
		}
		defer c.runSinks(0)()
		info := c.await("e", api.JobSucceeded)
		if left := c.bodies("events", 0); c.stores("planted") || len(left) != 2 || info.Value("documents") != 2 || len(info.Skipped) != 1 {
			t.Errorf("%v are left after %+v", left, info)
		}
	})
}

// A renamed collection, and so its branch, keeps the hash name of whichever collection gets its old name.
func TestEraseSparesBranchOfAnotherCollection(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		defer c.runSinks(0)()
		c.alter(api.AlterRequest{Action: api.AlterRename, Name: "items", To: "things"})
		c.alter(api.AlterRequest{Action: api.AlterCreate, Name: "items"})
		c.Put("n1", "things", "d7", routertest.M{"n": 1})
		id := c.submitArgs(api.JobBranch, api.BranchArgs{Name: "trial", Collections: []string{"things"}})
		routertest.Until(t, "the branch is made", func() bool {
			c.ReconcileIndexes(t)
			return !c.Places.View().Job(id).Active()
		})
		c.await(id, api.JobSucceeded)

		for name, want := range map[string]uint64{"items": 0, "things": 1} {
			c.submit(*c.erasure(name, api.EraseArgs{DryRun: true}, `"d7"`, name+":_id"))
			if info := c.await(name, api.JobSucceeded); info.Value("documents in trial.things") != want {
				t.Errorf("an erasure in %s: %+v", name, info)
			}
		}
	})
}

func TestEraseIsChecked(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		root := c.user("root")
		clerk := c.user("clerk", api.Grant{On: "items", Rights: api.RightRead | api.RightWrite | api.RightManage})
		for _, tc := range []struct {
			s     *engine.Session
			args  api.EraseArgs
			field string
			want  api.Code
		}{
			{clerk, api.EraseArgs{}, "items:n", api.CodeNotAllowed},
			{clerk, api.EraseArgs{DryRun: true}, "items:n", api.CodeNotAllowed},
			{root, api.EraseArgs{}, "missing:n", api.CodeCollectionNotFound},
			{root, api.EraseArgs{}, api.SessionRecords + ":n", api.CodeBadCollection},
			{root, api.EraseArgs{}, "items:", api.CodeBadRequest},
			{root, api.EraseArgs{}, "items:a..b", api.CodeBadRequest},
			{root, api.EraseArgs{IDs: "some"}, "items:n", api.CodeBadRequest},
			{root, api.EraseArgs{GraceSeconds: 24*3600 + 1}, "items:n", api.CodeBadRequest},
		} {
			if _, e := tc.s.SubmitJob(t.Context(), c.erasure("bad", tc.args, "0", tc.field)); e == nil || e.Code != tc.want {
				t.Errorf("%+v: %v", tc, e)
			}
		}
	})
}

// The erased versions were the evidence of the conflict.
func TestErasureEndsOlderTransactions(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		defer c.runSinks(0)()
		c.Put("n1", "items", "x", routertest.M{"by": "ada"})
		c.Put("n1", "totals", "first", routertest.M{})
		attempts, counted, before := 0, 0, c.now()
		err := c.admin.Transact(t.Context(), session.Options{Timeout: time.Minute}, func(tx *session.Tx) error {
			attempts, counted = attempts+1, 0
			for _, err := range tx.Scan(t.Context(), api.ScanRequest{Collection: "items", Prefix: "x"}, 0) {
				if counted++; err != nil {
					return err
				}
			}
			if attempts == 1 {
				c.submit(*c.erasure("e", api.EraseArgs{IDs: api.EraseAllIDs}, `"ada"`, "items:by"))
				c.await("e", api.JobSucceeded)
			}
			_, err := tx.Write(t.Context(), "totals", api.WriteItem{Op: api.OpPut, ID: "x", Body: routertest.Value(t, `{}`)})
			return err
		})
		if err != nil || counted != 0 {
			t.Errorf("a transaction that has read %d erased documents has committed: %v", counted, err)
		}

		items, _ := c.Places.View().Collection("items")
		part := api.TxnCollection{Name: "items", Number: uint32(items.ID), Ranges: []api.TxnRange{{Prefix: "x", At: before}}}
		part.Writes = []api.WriteItem{{Op: api.OpPut, ID: "total", Body: routertest.Value(t, `{}`)}}
		request := &api.CommitRequest{ID: c.RequestID(), Collections: []api.TxnCollection{part}}
		if _, e := c.admin.Commit(t.Context(), request); e == nil || e.Code != api.CodeTxnConflict {
			t.Errorf("a client's transaction that has scanned the erased document has committed: %v", e)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		name := routertest.Value(t, `{"id":1}`)
		retryable := engine.BatchOptions{Retry: &engine.OperationID{Session: name, Key: engine.SessionKey("", name), Number: 1}}
		later := engine.Statement{Collection: "items", Filter: routertest.Value(t, `{"_id":"d1"}`), Update: routertest.Value(t, `{"$set":{"a":1}}`)}
		if results, err := c.admin.Execute(ctx, retryable, []engine.Statement{later}); err != nil || results[0].Modified != 1 {
			t.Errorf("a statement after the erasure: %+v, %v", results, err)
		}
	})
}

func TestEraseRemovesStoredErrors(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		defer c.runSinks(0)()
		records := api.MigrationRecords
		c.Put("n1", "items", "x", routertest.M{"by": "ada@example.org"})
		c.Put("n1", records, "quotes", routertest.M{"error": `cannot convert "ada@example.org"`})
		c.Put("n1", records, "names", routertest.M{"steps": []any{routertest.M{"error": "items/x: cannot convert"}}})
		c.Put("n1", records, "other", routertest.M{"error": `items/xy: cannot convert "ada@example.organic"`})
		c.Put("n1", records, "kept", routertest.M{"id": "ada@example.org"})
		c.submit(*c.erasure("e", api.EraseArgs{}, `"ada@example.org"`, "items:by"))
		c.await("e", api.JobSucceeded)
		c.checkBodies(records, map[string]string{
			"quotes": `{"error":"` + placement.ErasedText + `"}`,
			"kept":   `{"id":"` + placement.ErasedText + `"}`,
			"names":  `{"steps":[{"error":"` + placement.ErasedText + `"}]}`,
			"other":  `{"error":"items/xy: cannot convert \"ada@example.organic\""}`,
		})
		if c.stores(`ada@example.org"`) {
			t.Error("an earlier version has the identifier")
		}
	})
}

func TestEraseReachesBranchesOfViews(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		defer c.runSinks(0)()
		c.Put("n1", "items", "x", routertest.M{"by": "ada", "text": "planted"})
		view := api.View{On: "items", Pipeline: routertest.Value(t, `[{"$project":{"text":1}}]`)}
		c.alter(api.AlterRequest{Name: "texts", Action: api.AlterMaterialize, View: view})
		routertest.Until(t, "the view is built", func() bool {
			c.ReconcileIndexes(t)
			docs, _, _ := c.Scan("n2", &api.ScanRequest{Collection: "texts"})
			return len(docs) == 41
		})
		id := c.submitArgs(api.JobBranch, api.BranchArgs{Name: "trial", Collections: []string{"texts"}})
		routertest.Until(t, "the branch is made", func() bool {
			c.ReconcileIndexes(t)
			return !c.Places.View().Job(id).Active()
		})
		c.await(id, api.JobSucceeded)
		c.submit(*c.erasure("e", api.EraseArgs{}, `"ada"`, "items:by"))
		c.await("e", api.JobSucceeded)
		if left := c.bodies("trial.texts", 0); len(left) != 40 || c.stores("planted") {
			t.Errorf("%d rows are left; the text is stored: %v", len(left), c.stores("planted"))
		}
	})
}
