package commit_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/jobs/tasks"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

type related struct {
	*FakeCluster
	t *testing.T
}

func newRelated(t *testing.T, collections ...string) related {
	c := related{NewFakeCluster(t, 3, 3), t}
	for _, name := range collections {
		if _, err := c.Number("n1", name, true); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func (c related) collection(name string) *placement.Collection {
	coll, _ := c.Places.View().Collection(name)
	return coll
}

func (c related) alter(req api.AlterRequest) error {
	req.RequestID = c.RequestID()
	return c.Serve("n1", api.KindAlter, &req, new(api.Descriptor))
}

func (c related) set(name string, all ...reference.Reference) error {
	return c.alter(api.AlterRequest{Name: name, Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: api.PolicyReferences, Body: reference.Encode(all)}})
}

// add adds a reference without checking the existing documents.
func (c related) add(name, field, to string, action reference.Action) {
	c.t.Helper()
	c.CreateIndex(c.t, name, By(field))
	all := slices.DeleteFunc(c.collection(name).AllReferences(), func(r reference.Reference) bool { return r.Field == field })
	if err := c.set(name, append(all, reference.Reference{Field: field, To: to, OnDelete: action})...); err != nil {
		c.t.Fatal(err)
	}
}

// check runs the checks of new references to their end.
func (c related) check() {
	c.t.Helper()
	for {
		c.ReconcileIndexes(c.t)
		all := Component[*tasks.Tasks](c.Nodes["n1"].Router).ReferenceJobs(c.Places.View())
		if len(all) == 0 {
			return
		}
		var checkpoint []byte
		for steps, done := 0, false; !done; steps++ {
			var err error
			if checkpoint, done, err = all[0].Step(c.t.Context(), &jobs.Run{}, checkpoint); err != nil || steps > 100 {
				c.t.Fatalf("step %d: %v", steps, err)
			}
		}
	}
}

func (c related) refer(name, field, to string, action reference.Action) {
	c.t.Helper()
	c.add(name, field, to, action)
	c.check()
}

// item is "collection/id" for a delete, or that and a body for a put.
func (c related) item(text string) (string, api.WriteItem) {
	key, body, put := strings.Cut(text, " ")
	name, id, _ := strings.Cut(key, "/")
	switch {
	case !put:
		return name, api.WriteItem{Op: api.OpDelete, ID: id}
	case strings.HasPrefix(body, `{"$`):
		return name, api.WriteItem{Op: api.OpUpdate, ID: id, Body: Value(c.t, body)}
	}
	return name, api.WriteItem{Op: api.OpPut, ID: id, Body: Value(c.t, body)}
}

func (c related) one(text string) error {
	name, item := c.item(text)
	if e := c.One("n2", name, item).Error; e != nil {
		return e
	}
	return nil
}

func (c related) transact(texts ...string) error {
	s := Component[*engine.Engine](c.Nodes["n3"].Router).NewSession(nil)
	return s.Transact(c.t.Context(), session.Options{}, func(tx *session.Tx) error {
		for _, text := range texts {
			name, item := c.item(text)
			if _, err := tx.Write(c.t.Context(), name, item); err != nil {
				return err
			}
		}
		return nil
	})
}

func (c related) must(texts ...string) {
	c.t.Helper()
	for _, text := range texts {
		if err := c.one(text); err != nil {
			c.t.Fatalf("%s: %v", text, err)
		}
	}
}

func (c related) fails(err error, code api.Code, message string) {
	c.t.Helper()
	if CodeOf(err) != code || !strings.Contains(err.Error(), message) {
		c.t.Errorf("got %v (code %d), want code %d with %q", err, CodeOf(err), code, message)
	}
}

func (c related) contents(names ...string) (all []string) {
	for _, name := range names {
		docs, _, err := c.Scan("n1", &api.ScanRequest{Collection: name})
		if err != nil {
			c.t.Fatal(err)
		}
		for _, d := range docs {
			all = append(all, fmt.Sprintf("%s/%s %s", name, d.ID, doc.Raw(d.Body).JSON()))
		}
	}
	return all
}

func (c related) has(names string, want ...string) {
	c.t.Helper()
	if got := c.contents(strings.Fields(names)...); !slices.Equal(got, want) {
		c.t.Errorf("the collections have %q, want %q", got, want)
	}
}

// bothWays runs a test with single writes and with transactions.
func bothWays(t *testing.T, collections string, test func(c related, write func(string) error)) {
	t.Run("single", func(t *testing.T) {
		c := newRelated(t, strings.Fields(collections)...)
		test(c, c.one)
	})
	t.Run("transaction", func(t *testing.T) {
		c := newRelated(t, strings.Fields(collections)...)
		test(c, func(text string) error { return c.transact(text) })
	})
}

func TestReferenceRequiresTarget(t *testing.T) {
	bothWays(t, "customers orders", func(c related, write func(string) error) {
		c.refer("orders", "lines.customer", "customers", reference.Restrict)
		c.must(`customers/a {}`, `orders/1 {"lines":[{"customer":"a"},{"customer":null},{}]}`)
		const violation = api.CodeReferenceViolation
		c.fails(write(`orders/2 {"lines":{"customer":["a","b"]}}`), violation, "orders/2: lines.customer references customers/b, which does not exist")
		c.fails(write(`orders/1 {"$push":{"lines":{"customer":5}}}`), violation, "customers/:5, which does not exist")
		c.fails(write(`orders/1 {"$set":{"lines.1.customer":[["a"]]}}`), violation, "an array, cannot be an ID")
		c.fails(write(`customers/a`), violation, "customers/a: is referenced by lines.customer of orders")
		if err := errors.Join(write(`orders/1 {"$unset":{"lines":1}}`), write(`customers/a`)); err != nil {
			c.t.Error(err)
		}
		c.has("customers orders", `orders/1 {}`)
	})
}

func TestReferenceActionsKeepOtherRules(t *testing.T) {
	bothWays(t, "users profiles badges", func(c related, write func(string) error) {
		email, user := By("email"), By("user")
		email.Unique, user.Unique = true, true
		c.CreateUnique(c.t, "profiles", email)
		c.CreateUnique(c.t, "badges", user)
		c.refer("profiles", "user", "users", reference.Cascade)
		if err := c.set("badges", reference.Reference{Field: "user", To: "users", OnDelete: reference.SetNull}); err != nil {
			c.t.Fatal(err)
		}
		c.check()
		c.must(`users/a {}`, `users/b {}`, `profiles/a {"email":"x","user":"a"}`, `badges/secret1 {"user":"a"}`, `badges/secret2 {"user":"b"}`)
		if err := write(`users/a`); err != nil {
			c.t.Fatal(err)
		}
		c.must(`profiles/b {"email":"x","user":"b"}`) // the cascade has released the value
		err := write(`users/b`)
		if c.fails(err, api.CodeReferenceViolation, "users/b: a unique index of badges rejects null"); strings.Contains(err.Error(), "secret") {
			c.t.Errorf("%v names a referencing document", err)
		}
		c.has("users profiles badges", `users/b {}`, `profiles/b {"email":"x","user":"b"}`, `badges/secret1 {"user":null}`, `badges/secret2 {"user":"b"}`)
	})
}

// graph is a model: the values of each document's fields.
type graph map[string]map[string]string

var graphReferences = map[string]reference.Reference{
	"parent": {To: "a", OnDelete: reference.Cascade}, "owner": {To: "b", OnDelete: reference.Cascade},
	"friend": {To: "a", OnDelete: reference.SetNull}, "pin": {To: "b", OnDelete: reference.Restrict},
}

// commit returns the graph after a transaction, or nil if it is rejected. A nil document is a delete.
func (g graph) commit(writes graph) graph {
	next := graph{}
	for _, from := range []graph{g, writes} {
		for key, fields := range from {
			next[key] = maps.Clone(fields)
		}
	}
	for again := true; again; {
		again = false
		for key, fields := range next {
			for field, id := range fields {
				r := graphReferences[field]
				if id == "" || next[r.To+"/"+id] != nil || g[key][field] != id {
					continue
				}
				if r.OnDelete == reference.Cascade {
					next[key], again = nil, true
				} else if r.OnDelete == reference.SetNull {
					fields[field] = ""
				}
			}
		}
	}
	maps.DeleteFunc(next, func(_ string, fields map[string]string) bool { return fields == nil })
	for _, fields := range next {
		for field, id := range fields {
			if id != "" && next[graphReferences[field].To+"/"+id] == nil {
				return nil
			}
		}
	}
	return next
}

func (g graph) texts() (all []string) {
	for _, key := range slices.Sorted(maps.Keys(g)) {
		var fields []string
		for _, field := range slices.Sorted(maps.Keys(g[key])) {
			fields = append(fields, strings.ReplaceAll(fmt.Sprintf("%q:%q", field, g[key][field]), `""`, "null"))
		}
		if g[key] != nil {
			key += " {" + strings.Join(fields, ",") + "}"
		}
		all = append(all, key)
	}
	return all
}

// TestReferencesMatchModel has cycles, self-references, and documents that several actions reach.
func TestReferencesMatchModel(t *testing.T) { InVirtualTime(t, testReferencesMatchModel) }

func testReferencesMatchModel(t *testing.T) {
	c := newRelated(t, "a", "b")
	fields := slices.Sorted(maps.Keys(graphReferences))
	for _, name := range []string{"a", "b"} {
		for _, field := range fields {
			c.add(name, field, graphReferences[field].To, graphReferences[field].OnDelete)
		}
	}
	c.check()
	rng := rand.New(rand.NewPCG(1, 2))
	g, rejected, cascaded := graph{}, 0, 0
	for step := range 300 {
		writes := graph{}
		for range 1 + rng.IntN(2)*rng.IntN(4) {
			key := fmt.Sprintf("%c/%d", 'a'+rng.IntN(2), rng.IntN(5))
			if writes[key] = nil; g[key] != nil && rng.IntN(4) == 0 {
				continue
			}
			writes[key] = map[string]string{}
			for _, field := range fields {
				if id := g[key][field]; id != "" && rng.IntN(4) > 0 {
					writes[key][field] = id
				} else if rng.IntN(4) == 0 {
					writes[key][field] = fmt.Sprint(rng.IntN(5))
				}
			}
		}
		var err error
		if texts := writes.texts(); len(texts) == 1 {
			err = c.one(texts[0])
		} else {
			err = c.transact(texts...)
		}
		want := g.commit(writes)
		if want == nil && CodeOf(err) != api.CodeReferenceViolation || want != nil && err != nil {
			t.Fatalf("step %d: %q on %q: %v, want %q", step, writes.texts(), g.texts(), err, want.texts())
		}
		if want == nil {
			want, rejected = g, rejected+1
		} else if len(want) < len(g)-len(writes) {
			cascaded++
		}
		if got := c.contents("a", "b"); !slices.Equal(got, want.texts()) {
			t.Fatalf("step %d: %q on %q gives %q, want %q", step, writes.texts(), g.texts(), got, want.texts())
		}
		g = want
	}
	if rejected < 20 || cascaded < 3 {
		t.Errorf("only %d rejections and %d cascades", rejected, cascaded)
	}
}

// afterSearch calls f once, after the first search of a collection for referencing documents.
func (c related) afterSearch(collection string, f func()) {
	var once sync.Mutex
	for _, n := range c.Nodes {
		commits := Component[*commit.Committer](n.Router)
		find := commits.Find
		commits.Find = func(ctx context.Context, caller *auth.Principal, req *api.FindRequest, send router.Send) (*api.FindPage, *api.Error) {
			page, e := find(ctx, caller, req, send)
			if req.Collection == collection && once.TryLock() {
				f()
			}
			return page, e
		}
	}
}

func TestReferenceAddedAfterSearch(t *testing.T) {
	bothWays(t, "customers orders", func(c related, write func(string) error) {
		c.refer("orders", "customer", "customers", reference.Cascade)
		c.must(`customers/a {}`, `orders/1 {"customer":"a"}`)
		c.afterSearch("orders", func() { c.must(`orders/2 {"customer":"a"}`) })
		if err := write(`customers/a`); err != nil {
			c.t.Fatal(err)
		}
		if left := c.contents("orders"); len(left) > 0 {
			c.t.Errorf("a reference dangles: %q", left)
		}
	})
}

// deleteCustomers sends one attempt of a transaction that deletes two customers.
func (c related) deleteCustomers(attempt uint32) error {
	req := api.CommitRequest{ID: c.RequestID(), Attempt: attempt, Collections: []api.TxnCollection{{
		Name: "customers", Number: uint32(c.collection("customers").ID),
		Writes: []api.WriteItem{{Op: api.OpDelete, ID: "a"}, {Op: api.OpDelete, ID: "b"}},
	}}}
	return c.Serve("n1", api.KindCommit, &req, new(api.CommitReply))
}

const referenceConflict = "orders: another transaction writes a document that a reference depends on"

// A search depends on its whole collection if a leader is missing for a moment. That is no reason to split the
// transaction, however often it has run.
func TestReferenceConflictOfWideSearch(t *testing.T) {
	c := newRelated(t, "customers", "orders")
	c.refer("orders", "customer", "customers", reference.Cascade)
	c.must(`customers/a {}`, `customers/b {}`, `orders/1 {"customer":"a"}`)
	commits := Component[*commit.Committer](c.Nodes["n1"].Router)
	find := commits.Find
	commits.Find = func(ctx context.Context, caller *auth.Principal, req *api.FindRequest, send router.Send) (*api.FindPage, *api.Error) {
		page, e := find(ctx, caller, req, send)
		if e == nil {
			page.Narrow, page.Searches, page.IDs = false, nil, nil
		}
		c.must(`orders/unrelated {}`)
		return page, e
	}
	c.fails(c.deleteCustomers(3), api.CodeTxnConflict, referenceConflict)
}

// The user may be unable to read the documents on the path of a cascade.
func TestReferenceConflictNamesNoReferrer(t *testing.T) {
	c := newRelated(t, "customers", "orders", "items")
	c.refer("orders", "customer", "customers", reference.Cascade)
	c.refer("items", "order", "orders", reference.Restrict)
	c.must(`customers/a {}`, `customers/b {}`, `orders/secret {"customer":"a"}`, `items/1 {"order":"secret"}`)
	c.afterSearch("items", func() { c.must(`orders/secret {"customer":"a","n":1}`) })
	c.fails(c.deleteCustomers(1), api.CodeTxnConflict, referenceConflict)
}

// TestReferenceAttemptsDoNotMix sends one commit to two nodes, which derive different cascades.
func TestReferenceAttemptsDoNotMix(t *testing.T) { InVirtualTime(t, testAttemptsDoNotMix) }

func testAttemptsDoNotMix(t *testing.T) {
	c := newRelated(t, "customers", "orders", "items")
	c.refer("orders", "customer", "customers", reference.Cascade)
	c.refer("items", "order", "orders", reference.Cascade)
	v := c.Places.View()
	ledBy := func(name string, node placement.NodeID) string {
		for i := 0; ; i++ {
			p := router.PartitionOf(v, c.collection(name), fmt.Sprint(i))
			if c.Groups[v.Owner(p)].Leading() == node && slices.Index(v.Owners, v.Owner(p)) != int(p) { // the first partition has the searches
				return fmt.Sprint(i)
			}
		}
	}
	customer, order, item := ledBy("customers", "n1"), ledBy("orders", "n1"), ledBy("items", "n2")
	kept := fmt.Sprintf(`items/%s {"order":%q}`, item, order)
	c.must("customers/"+customer+" {}", fmt.Sprintf(`orders/%s {"customer":%q}`, order, customer), kept)
	req := api.CommitRequest{ID: c.RequestID(), Collections: []api.TxnCollection{{
		Name: "customers", Number: uint32(c.collection("customers").ID), Writes: []api.WriteItem{{Op: api.OpDelete, ID: customer}},
	}}}
	c.afterSearch("items", func() { c.must("orders/" + order + " {}") })
	sent := make(chan struct{}, 1)
	c.Mu.Lock()
	c.Intercept = func(from, _ placement.NodeID, kind api.Kind) error {
		if from != "n2" || kind != api.KindGroupTxn {
			return nil
		}
		select {
		case sent <- struct{}{}:
		default:
		}
		return &api.ConnError{Err: errors.New("lost")}
	}
	c.Mu.Unlock()
	first := make(chan error)
	go func() { first <- c.Serve("n2", api.KindCommit, new(req), new(api.CommitReply)) }()
	for range 3 { // its messages for the local group have arrived
		<-sent
	}
	second := c.Serve("n1", api.KindCommit, new(req), new(api.CommitReply))
	for _, g := range c.Groups {
		for _, h := range g.Machine.Holders() {
			if h.Partition == router.PartitionOf(v, c.collection("items"), item) {
				t.Errorf("a delete of the first attempt is prepared under the ID of the second (%v)", second)
			}
		}
	}
	c.Mu.Lock()
	c.Intercept = nil
	c.Mu.Unlock()
	if err := errors.Join(<-first, second); err != nil {
		t.Error(err)
	}
	c.has("customers items", kept)
}

func TestReferenceCascadeLimit(t *testing.T) { InVirtualTime(t, testCascadeLimit) }

func testCascadeLimit(t *testing.T) {
	c := newRelated(t, "customers", "orders", "items")
	c.must(`customers/a {}`)
	req := &api.WriteRequest{Collection: "orders"}
	for i := range reference.MaxAffected + 1 {
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(i), Body: Value(t, `{"customer":"a"}`)})
	}
	if _, err := c.Write("n1", req); err != nil {
		t.Fatal(err)
	}
	c.refer("orders", "customer", "customers", reference.Cascade)
	c.refer("items", "order", "orders", reference.SetNull)
	c.fails(c.one(`customers/a`), api.CodeTooManyItems, "customers/a: the delete would change more than 4000 referencing documents")
	c.must(`orders/0`, `customers/a`)
	c.has("customers orders")
}

func TestReferenceChecksExistingDocuments(t *testing.T) {
	c := newRelated(t, "customers", "orders")
	state := func() reference.State { return c.collection("orders").AllReferences()[0].State }
	c.must(`customers/a {}`, `orders/1 {"customer":"a"}`, `orders/2 {"customer":"b"}`)
	c.add("orders", "customer", "customers", reference.Cascade)
	c.fails(c.one(`customers/a`), api.CodeReferenceViolation, "still being checked")
	if c.check(); state() != reference.Failed {
		t.Fatalf("with a dangling value the reference is %s", state())
	}
	c.must(`orders/3 {"customer":"b"}`, `customers/b {}`)
	if err := c.set("orders", reference.Reference{Field: "customer", To: "customers", OnDelete: reference.Cascade, State: reference.Valid}); err != nil || state() != reference.Checking {
		t.Fatalf("a client has set the state %s: %v", state(), err)
	}
	if c.check(); state() != reference.Valid {
		t.Fatalf("the reference is %s", state())
	}
	c.must(`customers/b`)
	c.has("orders", `orders/1 {"customer":"a"}`)
}

func TestReferenceCatalogRules(t *testing.T) {
	c := newRelated(t, "customers", "orders")
	r := reference.Reference{Field: "customer", To: "customers", OnDelete: reference.Restrict}
	c.fails(c.set("orders", r), api.CodeIndexNeeded, "needs an index that begins with customer")
	c.fails(c.set("orders", r, r), api.CodeBadPolicy, "two references")
	c.fails(c.set("orders", reference.Reference{Field: "a", To: "nowhere", OnDelete: reference.Restrict}), api.CodeBadPolicy, "cannot reference nowhere")
	c.fails(c.set("orders", reference.Reference{Field: "a", To: api.SessionRecords, OnDelete: reference.Restrict}), api.CodeBadPolicy, "system collection")
	before := c.collection("customers").Epoch
	if c.add("orders", "customer", "customers", reference.Restrict); c.collection("customers").Epoch == before {
		t.Error("the referenced collection is not fenced")
	}
	index := api.IndexInfo{Spec: api.IndexSpec{Name: "customer_1", Hidden: true}}
	c.fails(c.alter(api.AlterRequest{Name: "customers", Action: api.AlterDrop}), api.CodeReferenceViolation, "customer of orders references this collection")
	c.fails(c.alter(api.AlterRequest{Name: "orders", Action: api.AlterDropIndex, Index: index}), api.CodeReferenceViolation, "needs the index customer_1")
	c.fails(c.alter(api.AlterRequest{Name: "orders", Action: api.AlterHideIndex, Index: index}), api.CodeReferenceViolation, "needs the index customer_1")
	if err := errors.Join(c.alter(api.AlterRequest{Name: "orders", Action: api.AlterDrop}), c.alter(api.AlterRequest{Name: "customers", Action: api.AlterDrop})); err != nil {
		t.Error(err)
	}
}

func TestReferenceFollowsNames(t *testing.T) {
	c := newRelated(t, "customers", "orders", "other")
	c.refer("orders", "customer", "customers", reference.Cascade)
	c.refer("orders", "replaces", "orders", reference.SetNull)
	c.must(`customers/a {}`, `customers/b {}`, `other/a {}`, `orders/1 {"customer":"a"}`, `orders/2 {"customer":"b","replaces":"1"}`)
	alter := func(action api.AlterAction, name, to string, mode api.RenameMode) error {
		defer c.ReconcileIndexes(t)
		return c.alter(api.AlterRequest{Name: name, Action: action, To: to, Rename: mode})
	}
	c.fails(alter(api.AlterRename, "other", "customers", api.RenameReplace), api.CodeReferenceViolation, "customer of orders references this collection")
	if err := errors.Join(alter(api.AlterRename, "other", "customers", api.RenameSwap), alter(api.AlterRename, "orders", "sales", api.RenameOnly)); err != nil {
		t.Fatal(err)
	}
	c.must(`customers/a`)
	c.has("sales", `sales/1 {"customer":"a"}`, `sales/2 {"customer":"b","replaces":"1"}`)
	c.must(`other/a`)
	c.has("sales", `sales/2 {"customer":"b","replaces":null}`)

	if err := errors.Join(alter(api.AlterDrop, "sales", "", 0), c.one(`other/b`), alter(api.AlterUndrop, "sales", "orders", 0)); err != nil {
		t.Fatal(err)
	}
	c.check()
	want := []reference.Reference{
		{Field: "customer", To: "other", OnDelete: reference.Cascade, State: reference.Failed},
		{Field: "replaces", To: "orders", OnDelete: reference.SetNull, State: reference.Valid},
	}
	if got := c.collection("orders").AllReferences(); !slices.Equal(got, want) {
		t.Errorf("after the undrop the references are %v, want %v", got, want)
	}
}
