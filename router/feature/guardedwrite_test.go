package feature_test

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

const ownerRule = `{"read":{"owner":"$$user.id"},"write":{"owner":"$$user.id","done":{"$ne":true}},"hidden":["note"],"masked":["card"],"readOnly":["rank"]}`

// guardedCluster has the collection "tasks" under ownerRule. The sessions of ada and bob are on n2, and n1
// leads all groups, so their writes are forwarded.
type guardedCluster struct {
	*consumerCluster
	ada, bob *engine.Session
}

func inGuardedCluster(t *testing.T, test func(*testing.T, *guardedCluster)) {
	routertest.InVirtualTime(t, func(t *testing.T) {
		c := &guardedCluster{consumerCluster: &consumerCluster{jobCluster: &jobCluster{FakeCluster: routertest.NewFakeCluster(t, 3, 3), t: t}}}
		for _, id := range c.Ids {
			c.engines = append(c.engines, routertest.Component[*engine.Engine](c.Nodes[id].Router))
		}
		c.admin = c.engines[1].NewSession(nil)
		for _, g := range c.Groups {
			g.Locks = new(routertest.FakeLocks)
			g.SetLeader("n1")
		}
		c.user("root")
		all := api.Grant{Rights: api.RightRead | api.RightWrite | api.RightManage, On: "*"}
		c.ada, c.bob = c.user("ada", all), c.user("bob", all)
		c.store("first", `{}`)
		c.setRule("tasks", ownerRule)
		test(t, c)
	})
}

func (c *guardedCluster) value(text string) doc.Raw {
	if text == "" {
		return nil
	}
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		c.t.Fatal(text, err)
	}
	return raw
}

func (c *guardedCluster) setPolicy(collection, kind, body string) {
	id := c.engines[0].NewRequestID()
	c.Place(placement.Command{SetPolicy: &placement.SetPolicy{Request: id, Collection: collection, Time: id.Time, Change: api.PolicyChange{Kind: kind, Body: c.value(body)}}})
	c.ReconcileIndexes(c.t)
}

func (c *guardedCluster) setRule(collection, rule string) {
	c.setPolicy(collection, api.PolicyAccess, `{"roles":{"ada":`+rule+`,"bob":`+rule+`}}`)
}

func (c *guardedCluster) write(s *engine.Session, item api.WriteItem) (api.WriteResult, error) {
	item.RequestID = s.Engine().NewRequestID()
	results, err := s.Database().WriteEach(c.t.Context(), "tasks", item)
	if err != nil {
		return api.WriteResult{}, err
	}
	if results[0].Error != nil {
		return results[0], results[0].Error
	}
	return results[0], nil
}

// store puts a document as the node itself, or deletes it if the body is empty.
func (c *guardedCluster) store(id, body string) {
	c.t.Helper()
	item := api.WriteItem{Op: api.OpPut, ID: id, Body: c.value(body)}
	if body == "" {
		item.Op = api.OpDelete
	}
	if _, err := c.write(c.admin, item); err != nil && router.CodeOf(err) != api.CodeNotFound {
		c.t.Fatal(err)
	}
}

func (c *guardedCluster) transact(s *engine.Session, fn func(context.Context, *session.Tx) error) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
	defer cancel()
	return s.Transact(ctx, session.Options{}, func(tx *session.Tx) error { return fn(ctx, tx) })
}

// paths returns the ways in which ada can send a write by ID.
func (c *guardedCluster) paths() map[string]func(api.WriteItem) error {
	direct := c.engines[0].SessionOf(auth.As(c.t.Context(), auth.Identity{User: "ada"}))
	after := func(read func(*session.Tx, context.Context, string, string) (*api.Document, error)) func(api.WriteItem) error {
		return func(item api.WriteItem) error {
			return c.transact(c.ada, func(ctx context.Context, tx *session.Tx) (err error) {
				if read != nil {
					var d *api.Document
					if d, err = read(tx, ctx, "tasks", item.ID); d != nil && strings.Contains(doc.Raw(d.Body).String(), "secret") {
						c.t.Errorf("the transaction has read %s", doc.Raw(d.Body))
					}
				}
				if err == nil {
					_, err = tx.Write(ctx, "tasks", item)
				}
				return err
			})
		}
	}
	return map[string]func(api.WriteItem) error{
		"forwarded": func(item api.WriteItem) error { _, err := c.write(c.ada, item); return err },
		"direct":    func(item api.WriteItem) error { _, err := c.write(direct, item); return err },
		"blind":     after(nil),
		"read":      after((*session.Tx).Get),
		"locked":    after((*session.Tx).GetForUpdate),
	}
}

func TestGuardedWrites(t *testing.T) {
	const (
		mine   = `{"owner":"ada","note":"secret","card":"secret1","rank":1,"n":1}`
		done   = `{"owner":"ada","done":true}`
		theirs = `{"owner":"bob","note":"secret"}`
	)
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		for path, write := range c.paths() {
			for i, tc := range []struct {
				stored string
				op     api.WriteOp
				body   string
				code   api.Code
				want   string
			}{
				{mine, api.OpPut, `{"owner":"ada","card":"****","rank":1,"n":2}`, api.CodeOK, strings.Replace(mine, `"n":1`, `"n":2`, 1)},
				{mine, api.OpUpdate, `{"$unset":{"note":1}}`, api.CodeOK, mine},
				{mine, api.OpUpdate, `{"$rename":{"note":"copy"}}`, api.CodeOK, mine},
				{mine, api.OpUpdate, `[{"$set":{"n":{"$concat":["$card",{"$ifNull":["$note","?"]}]}}}]`, api.CodeOK, strings.Replace(mine, `"n":1`, `"n":"****?"`, 1)},
				{mine, api.OpUpdate, `{"$inc":{"note":1}}`, api.CodeNotAllowed, mine},
				{mine, api.OpUpdate, `{"$inc":{"rank":1}}`, api.CodeNotAllowed, mine},
				{mine, api.OpUpdate, `{"$set":{"owner":"bob"}}`, api.CodeNotAllowed, mine},
				{mine, api.OpDelete, ``, api.CodeOK, ``},
				{done, api.OpUpdate, `{"$set":{"done":false}}`, api.CodeNotAllowed, done},
				{done, api.OpDelete, ``, api.CodeNotAllowed, done},
				{``, api.OpInsert, `{"owner":"ada"}`, api.CodeOK, `{"owner":"ada"}`},
				{``, api.OpInsert, `{"owner":"bob"}`, api.CodeNotAllowed, ``},
				{theirs, api.OpUpdate, `{"$set":{"owner":"ada"}}`, api.CodeNotFound, theirs},
				{theirs, api.OpDelete, ``, api.CodeNotFound, theirs},
				{theirs, api.OpPut, `{"owner":"ada"}`, api.CodeAlreadyExists, theirs},
				{theirs, api.OpInsert, `{"owner":"ada"}`, api.CodeAlreadyExists, theirs},
				{theirs, api.OpUpsert, `{"$set":{"owner":"ada"}}`, api.CodeAlreadyExists, theirs},
			} {
				id := fmt.Sprint(path, i)
				c.store(id, tc.stored)
				item := api.WriteItem{Op: tc.op, ID: id, Body: c.value(tc.body)}
				err := write(item)
				if got := c.bodies("tasks", 0)[id]; router.CodeOf(err) != tc.code || got != tc.want {
					t.Errorf("%s: %s over %s: %v, and it stores %s; want code %d and %s", path, tc.body, tc.stored, err, got, tc.code, tc.want)
				}
				if e, ok := err.(*api.Error); ok && (e.Version != 0 || strings.Contains(e.Message, "secret")) {
					t.Errorf("%s: %s: %#v", path, tc.body, e)
				}
				if tc.code == api.CodeNotFound {
					item.ID = "absent"
					if want := fmt.Sprint(write(item)); strings.ReplaceAll(fmt.Sprint(err), id, "absent") != want {
						t.Errorf("%s: hidden: %v; absent: %s", path, err, want)
					}
				}
			}
		}
	})
}

func TestGuardedRetryAndRestore(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.store("a", `{"owner":"bob","n":1}`)
		c.store("a", `{"owner":"ada","n":2,"note":"old"}`)
		c.store("a", `{"owner":"ada","n":3,"note":"secret"}`)
		if _, err := c.write(c.ada, api.WriteItem{Op: api.OpRestore, ID: "a", RestoreVersion: 1}); router.CodeOf(err) != api.CodeVersionNotFound {
			t.Errorf("a hidden version: %v", err)
		}
		r, err := c.write(c.ada, api.WriteItem{Op: api.OpRestore, ID: "a", RestoreVersion: 2, ReturnDoc: true})
		if got := c.bodies("tasks", 0)["a"]; err != nil || got != `{"owner":"ada","n":2,"note":"secret"}` || doc.Raw(r.Doc).String() != `{"owner":"ada","n":2}` {
			t.Errorf("restored %s, returned %s, %v", got, doc.Raw(r.Doc), err)
		}

		// A retry gets the first result although the document is hidden by now. A client cannot name a subject.
		tasks, _ := c.Places.View().Collection("tasks")
		req := api.WriteRequest{Collection: "tasks", Number: uint32(tasks.ID), Subject: c.engines[0].Auth.ScopeOf(c.bob.Principal()).Subject().Encode()}
		req.Items = []api.WriteItem{{RequestID: c.ada.Engine().NewRequestID(), Op: api.OpUpdate, ID: "a", Body: c.value(`{"$inc":{"n":1}}`), ReturnDoc: true}}
		for attempt := range 2 {
			reply, e := c.ada.Write(t.Context(), &req)
			if e != nil || reply.Results[0].Version != 5 || doc.Raw(reply.Results[0].Doc).String() != `{"owner":"ada","n":3}` || reply.Cost.Docs != 0 {
				t.Errorf("attempt %d: %+v, %v", attempt, reply, e)
			}
			c.store("a", `{"owner":"bob"}`)
		}
	})
}

func TestGuardedCommitReads(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		tasks, _ := c.Places.View().Collection("tasks")
		commit := func(part api.TxnCollection) error {
			part.Name, part.Number = "tasks", uint32(tasks.ID)
			part.Writes = []api.WriteItem{{Op: api.OpPut, ID: "out", Body: c.value(`{"owner":"ada"}`)}}
			if _, e := c.ada.Commit(t.Context(), &api.CommitRequest{ID: c.ada.Engine().NewRequestID(), Collections: []api.TxnCollection{part}}); e != nil {
				return e
			}
			return nil
		}
		before := c.now()
		c.store("secret", `{"owner":"bob"}`)
		absent := api.TxnCollection{Reads: []api.TxnRead{{ID: "secret"}}}
		if err := commit(absent); err != nil {
			t.Errorf("a hidden document that was read as absent: %v", err)
		}
		hit, miss := commit(api.TxnCollection{Ranges: []api.TxnRange{{Prefix: "s", At: before}}}), commit(api.TxnCollection{Ranges: []api.TxnRange{{Prefix: "x", At: before}}})
		if router.CodeOf(hit) != api.CodeTxnConflict || router.CodeOf(miss) != api.CodeTxnConflict || strings.Contains(hit.Error(), "secret") {
			t.Errorf("ranges tell hidden IDs: %v; %v", hit, miss)
		}
		filtered := api.TxnCollection{Ranges: []api.TxnRange{{At: before, Filter: &api.TxnFilter{Condition: c.value(`{"owner":"nobody"}`)}}}}
		if err := commit(filtered); router.CodeOf(err) != api.CodeTxnConflict {
			t.Errorf("a filter tells hidden values: %v", err)
		}
		if err := commit(api.TxnCollection{Searches: []api.TxnSearch{{Index: 1, At: before}}}); router.CodeOf(err) != api.CodeNotAllowed {
			t.Errorf("a range of an index: %v", err)
		}
		c.store("secret", `{"owner":"ada"}`)
		if err := commit(absent); router.CodeOf(err) != api.CodeTxnConflict {
			t.Errorf("a document that has become visible: %v", err)
		}
	})
}

func TestGuardedErrors(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		spec := routertest.By("note", "n")
		spec.Name, spec.Unique = "u", true
		c.CreateUnique(t, "tasks", spec)
		c.store("secret-id", `{"owner":"bob","note":"secret","n":1}`)
		c.store("a", `{"owner":"ada","note":"secret","n":2}`)
		update := api.WriteItem{Op: api.OpUpdate, ID: "a", Body: c.value(`{"$set":{"n":1}}`)}
		for path, write := range c.paths() {
			if err := write(update); router.CodeOf(err) != api.CodeDuplicateValue || strings.Contains(err.Error(), "secret") {
				t.Errorf("%s: a duplicate: %v", path, err)
			}
		}
		probe := &api.UniqueValuesRequest{Collection: "tasks", Docs: []api.Document{{ID: "b", Body: c.value(`{"note":"secret","n":1}`)}}}
		if reply, e := c.ada.UniqueValues(t.Context(), probe); e != nil || len(reply.Values) > 0 {
			t.Errorf("a guess of a hidden value: %+v, %v", reply, e)
		}
		c.setPolicy("tasks", api.PolicySchema, `{"jsonSchema":{"properties":{"note":{"type":"integer"},"n":{"minimum":2}}}}`)
		for path, write := range c.paths() {
			e, _ := write(update).(*api.Error)
			if text := fmt.Sprintf("%v %+v", e, cmp.Or(e, &api.Error{}).Validation); !strings.Contains(text, "n must be") || strings.Contains(text, "note") || len(e.Validation.Info) > 0 {
				t.Errorf("%s: a violation: %s", path, text)
			}
		}
	})
}

// The write filter holds for what a migration derives, and a writer of one shape keeps the other.
func TestGuardedExpansion(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.setPolicy("tasks", api.PolicyExpansion, `{"migration":"m","forward":{"finished":"$done"},"reverse":{"done":"$finished"},"keep":"both"}`)
		for path, write := range c.paths() {
			c.store(path, `{"owner":"ada","done":false,"note":"secret"}`)
			if err := write(api.WriteItem{Op: api.OpUpdate, ID: path, Body: c.value(`{"$set":{"finished":true}}`)}); router.CodeOf(err) != api.CodeNotAllowed {
				t.Errorf("%s: %v", path, err)
			}
			err := write(api.WriteItem{Op: api.OpPut, ID: path, Body: c.value(`{"owner":"ada","done":false}`)})
			if got := c.bodies("tasks", 0)[path]; err != nil || !strings.Contains(got, `"finished":false`) || !strings.Contains(got, "secret") {
				t.Errorf("%s: %s, %v", path, got, err)
			}
		}
	})
}

func TestGuardedStatements(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.setPolicy("tasks", api.PolicySchema, `{"jsonSchema":{"required":["note"]}}`)
		for _, id := range []string{"ada1", "ada2", "bob1"} {
			c.store(id, `{"owner":"`+id[:3]+`","note":"secret","n":0}`)
		}
		inc := c.value(`{"$inc":{"n":1}}`)
		statements := []engine.Statement{
			{Filter: c.value(`{}`), Update: inc, Multi: true},
			{Filter: c.value(`{"n":1}`), Sort: c.value(`{"_id":-1}`), Update: inc, Return: session.ReturnNew},
			{Filter: c.value(`{"_id":"ada1"}`), Update: c.value(`{"owner":"ada","n":1}`)},
			{Filter: c.value(`{"_id":"ada1"}`), Update: c.value(`{"$unset":{"note":1}}`)},
			{Filter: c.value(`{"_id":"bob1"}`)},
			{Filter: c.value(`{"note":"secret"}`), Multi: true},
		}
		var got []string
		for _, st := range statements {
			st.Collection = "tasks"
			results, err := c.ada.Execute(t.Context(), engine.BatchOptions{}, []engine.Statement{st})
			if err != nil || results[0].Err != nil || strings.Contains(string(results[0].Document), "secret") {
				t.Fatalf("%s: %+v, %v", st.Filter, results, err)
			}
			got = append(got, fmt.Sprint(results[0].Matched, "/", results[0].Modified))
		}
		if want := "2/2 1/1 1/0 1/0 0/0 0/0"; strings.Join(got, " ") != want {
			t.Errorf("matched/modified: %v, want %s", got, want)
		}

		// A statement in a transaction is validated with the hidden field that the schema requires.
		synctest.Wait() // the last commit releases its locks after its response
		id := engine.OperationID{Key: "k", Number: 1}
		tx, err := c.ada.BeginInteractive(t.Context(), id, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		results, err := c.ada.Execute(t.Context(), engine.BatchOptions{Tx: tx}, []engine.Statement{{Collection: "tasks", Filter: c.value(`{"_id":"ada1"}`), Update: inc}})
		tx.Release(t.Context(), false)
		if _, failed := c.ada.CommitInteractive(t.Context(), id, ""); cmp.Or(err, results[0].Err, failed) != nil {
			t.Fatal(err, results, failed)
		}
		if err := c.aggregate(`[{"$set":{"n":{"$add":["$n",10]}}},{"$merge":{"into":"tasks","whenMatched":"replace"}}]`); err != nil {
			t.Fatal(err)
		}
		c.checkBodies("tasks", map[string]string{
			"first": `{}`, "ada1": `{"owner":"ada","note":"secret","n":12}`, "ada2": `{"owner":"ada","note":"secret","n":12}`, "bob1": `{"owner":"bob","note":"secret","n":0}`,
		})
	})
}

func (c *guardedCluster) aggregate(pipeline string) error {
	req := &api.AggregateRequest{Collection: "tasks", Pipeline: c.value(pipeline), Job: fmt.Sprint("job", c.ada.Engine().NewRequestID().Time)}
	if _, e := c.ada.Aggregate(c.t.Context(), req, func(api.Message) error { return nil }); e != nil {
		return e
	}
	return nil
}

// A write or a lock through a gateway that has missed a policy observes it.
func TestGuardBehindLaggingGateway(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.store("a", `{"owner":"bob"}`)
		c.setRule("tasks", `{}`)
		late, link := c.Late(t)
		c.GoBy(late)
		c.setRule("tasks", ownerRule)
		node := routertest.Component[*engine.Engine](c.Nodes["n3"].Router)
		ada := node.SessionOf(auth.As(t.Context(), auth.Identity{User: "ada"}))
		tasks, _ := late.View().Collection("tasks")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		items := []api.WriteItem{{RequestID: node.NewRequestID(), Op: api.OpDelete, ID: "a"}}
		reply, e := ada.Write(ctx, &api.WriteRequest{Collection: "tasks", Number: uint32(tasks.ID), Items: items})
		link.Hears.Store(true)
		if e != nil || reply.Results[0].Error.Code != api.CodeNotFound || c.bodies("tasks", 0)["a"] == "" {
			t.Errorf("%+v, %v", reply, e)
		}
		lock, e := ada.Lock(t.Context(), &api.LockRequest{ID: node.NewRequestID(), Collection: "tasks", Document: "a"})
		if e != nil || lock.Result.Error == nil {
			t.Errorf("the lock returns %+v, %v", lock, e)
		}
	})
}

func TestCopiesKeepThePolicy(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.setPolicy("tasks", api.PolicyAccess, "")
		before := c.now()
		c.setRule("tasks", ownerRule)
		branch := api.BranchArgs{Name: "trial", Collections: []string{"tasks"}, At: before}
		for kind, args := range map[string]any{api.JobBranch: branch, api.JobRevert: api.RevertArgs{Collection: "tasks", To: before, DryRun: true}} {
			raw, _ := doc.Form2.Marshal(args)
			if _, e := c.ada.SubmitJob(t.Context(), &api.JobSubmission{ID: "j", Kind: kind, Args: raw}); e == nil || e.Code != api.CodeNotAllowed {
				t.Errorf("%s: %v", kind, e)
			}
		}
		for _, req := range []api.AlterRequest{
			{Action: api.AlterRename, Name: "tasks", To: "copy"},
			{Action: api.AlterRename, Name: "items", To: "tasks", Rename: api.RenameReplace},
			{Action: api.AlterClone, Name: "copy", To: "tasks"},
			{Action: api.AlterMaterialize, Name: "copy", View: api.View{On: "tasks"}},
			{Action: api.AlterCreateIndex, Name: "tasks", Index: api.IndexInfo{Spec: routertest.By("note")}},
		} {
			if _, e := c.ada.Alter(t.Context(), &req); e == nil || e.Code != api.CodeNotAllowed {
				t.Errorf("action %d: %v", req.Action, e)
			}
		}
		if err := c.aggregate(`[{"$out":"tasks"}]`); router.CodeOf(err) != api.CodeNotAllowed {
			t.Errorf("$out: %v", err)
		}

		c.runJobs(0)
		id := c.submitArgs(api.JobBranch, branch)
		routertest.Until(t, "the job ends", func() bool {
			c.ReconcileIndexes(t)
			return !c.Places.View().Job(id).Active()
		})
		c.await(id, api.JobSucceeded)
		if d, err := c.ada.Document(t.Context(), "trial.tasks", "first"); d != nil || err != nil {
			t.Errorf("a branch from before the policy shows %v, %v", d, err)
		}
	})
}

func TestGuardedStream(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.Place(placement.Command{CreateCollection: &placement.CreateCollection{Request: c.RequestID(), Name: "log", Options: api.CollectionOptions{Separator: api.StreamSeparator}}})
		c.setPolicy("log", api.PolicyStreams, `{}`)
		c.setRule("log", `{"read":{"stream":"$$user.id"},"masked":["data.card"]}`)
		add := func(s *engine.Session, stream string) error {
			return c.transact(s, func(ctx context.Context, tx *session.Tx) error {
				_, err := tx.Append(ctx, "log", &api.StreamAppend{Stream: stream, AnyVersion: true, Events: []api.NewEvent{{Type: "paid", Data: c.value(`{"card":"secret"}`)}}})
				return err
			})
		}
		if err := cmp.Or(add(c.ada, "ada"), add(c.ada, "ada"), add(c.bob, "bob")); err != nil {
			t.Fatal(err)
		}
		if err := add(c.ada, "bob"); router.CodeOf(err) != api.CodeNotAllowed {
			t.Errorf("another user's stream: %v", err)
		}
		page, e := c.ada.ReadEvents(t.Context(), &api.ReadEventsRequest{Collection: "log"})
		if e != nil || len(page.Events) != 2 || page.Events[1].Version != 2 || strings.Contains(string(page.Events[1].Data), "secret") {
			t.Errorf("%+v, %v", page, e)
		}
	})
}

func TestGuardedPush(t *testing.T) {
	const stored = `{"items":[{"sku":"A","cost":1},{"sku":"C","cost":3}]}`
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.setRule("tasks", `{"hidden":["items.cost"]}`)
		paths := c.paths()
		paths["statement"] = func(item api.WriteItem) error {
			st := engine.Statement{Collection: "tasks", Filter: c.value(`{"_id":"d"}`), Update: item.Body}
			results, err := c.ada.Execute(t.Context(), engine.BatchOptions{}, []engine.Statement{st})
			if err != nil {
				return err
			}
			return results[0].Err
		}
		paths["filter"] = func(item api.WriteItem) error {
			query := api.FindRequest{Collection: "tasks", Filter: c.value(`{"items.sku":"A"}`), Update: item.Body}
			_, err := session.WriteWhere(t.Context(), c.ada.Backend(), &session.FilterWrite{Query: query})
			return err
		}
		for path, write := range paths {
			for modifiers, want := range map[string]api.Code{
				`"$position":2`:                api.CodeOK,
				`"$position":1`:                api.CodeNotAllowed,
				`"$sort":{"sku":1}`:            api.CodeNotAllowed,
				`"$sort":{"sku":1},"$slice":2`: api.CodeNotAllowed,
			} {
				c.store("d", stored)
				push := c.value(`{"$push":{"items":{"$each":[{"sku":"B"}],` + modifiers + `}}}`)
				err := write(api.WriteItem{Op: api.OpUpdate, ID: "d", Body: push})
				got := c.bodies("tasks", 0)["d"]
				if router.CodeOf(err) != want || !strings.Contains(got, `{"sku":"C","cost":3}`) {
					t.Errorf("%s: %s: %v, and it stores %s; want code %d", path, modifiers, err, got, want)
				}
			}
		}
	})
}

func TestUndeleteKeepsConcealedValues(t *testing.T) {
	const last = `{"owner":"ada","note":"secret","card":"secret1","rank":1}`
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.store("a", last)
		c.store("a", "")
		r, err := c.write(c.ada, api.WriteItem{Op: api.OpRestore, ID: "a", RestoreVersion: 1, ReturnDoc: true})
		if got := c.bodies("tasks", 0)["a"]; err != nil || got != last || strings.Contains(doc.Raw(r.Doc).String(), "secret") {
			t.Errorf("restored %s, returned %s, %v", got, doc.Raw(r.Doc), err)
		}
	})
}

// The hidden fields of both shapes survive a replacement, which must still count as one of a single shape.
func TestReplacementDuringAnExpansion(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.setRule("tasks", `{"hidden":["note","memo"]}`)
		replacements := []string{`{"name":"A"}`, `{"title":"A"}`, `{"name":"B"}`, `{"title":"B"}`}
		for _, id := range replacements { // the expansion has not reached these
			c.store(id, `{"name":"A","note":"n"}`)
		}
		c.setPolicy("tasks", api.PolicyExpansion,
			`{"migration":"m","forward":{"memo":"$note","title":"$name"},"reverse":{"note":"$memo","name":"$title"},"keep":"both"}`)
		replace := func(write func(api.WriteItem) error, id, body string) {
			err := write(api.WriteItem{Op: api.OpPut, ID: id, Body: c.value(body)})
			got, value := c.bodies("tasks", 0)[id], body[len(body)-4:len(body)-1]
			if err != nil || strings.Count(got, value) != 2 || strings.Count(got, `"n"`) != 2 {
				t.Errorf("%s: %s stores %s, %v", id, body, got, err)
			}
		}
		for _, body := range replacements {
			replace(c.paths()["direct"], body, body)
			for path, write := range c.paths() {
				c.store(path, `{"name":"A","note":"n"}`)
				replace(write, path, body)
			}
		}
	})
}

func TestReplacementOfAnExpandedObject(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.setRule("tasks", `{"hidden":["a.h","b.h"]}`)
		c.setPolicy("tasks", api.PolicyExpansion, `{"migration":"m","forward":{"b":"$a"},"reverse":{"a":"$b"},"keep":"both"}`)
		for _, body := range []string{`{"a":{"n":2}}`, `{"b":{"n":2}}`} {
			c.store("d", `{"a":{"n":1,"h":1}}`)
			_, err := c.write(c.ada, api.WriteItem{Op: api.OpPut, ID: "d", Body: c.value(body)})
			if got := c.bodies("tasks", 0)["d"]; err != nil || strings.Count(got, `{"n":2,"h":1}`) != 2 {
				t.Errorf("%s stores %s, %v", body, got, err)
			}
		}
	})
}

// A write to the new shape of a document that the backfill has not reached starts from the converted document.
func TestWriteBeforeTheBackfill(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.setRule("tasks", `{"hidden":["a.h","b.h"]}`)
		writes := []struct {
			op         api.WriteOp
			body, want string
		}{
			{api.OpUpdate, `{"$set":{"b.n":2}}`, `{"n":2,"m":1,"h":1}`},
			{api.OpUpdate, `{"$inc":{"b.m":2}}`, `{"n":1,"m":3,"h":1}`},
			{api.OpUpdate, `{"$set":{"b":{"n":2}}}`, `{"n":2,"h":1}`},
			{api.OpPut, `{"b":{"n":2}}`, `{"n":2,"h":1}`},
		}
		paths := c.paths()
		for path := range paths {
			for _, w := range writes {
				c.store(path+w.body, `{"a":{"n":1,"m":1,"h":1}}`)
			}
		}
		c.setPolicy("tasks", api.PolicyExpansion, `{"migration":"m","forward":{"b":"$a"},"reverse":{"a":"$b"},"keep":"both"}`)
		for path, write := range paths {
			for _, w := range writes {
				err := write(api.WriteItem{Op: w.op, ID: path + w.body, Body: c.value(w.body)})
				if got := c.bodies("tasks", 0)[path+w.body]; err != nil || strings.Count(got, w.want) != 2 {
					t.Errorf("%s: %s stores %s, %v", path, w.body, got, err)
				}
			}
		}
	})
}
