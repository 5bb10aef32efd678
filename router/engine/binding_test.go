package engine

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/pipeline"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

// bindingCluster has a gateway, n3, that leads nothing. The catalog is changed through n1.
type bindingCluster struct {
	*FakeCluster
	t              *testing.T
	admin, gateway *Session
	peers          *steppedPeers
}

// steppedPeers calls a function after one of the gateway's reads.
type steppedPeers struct {
	placement.Peers
	mu    sync.Mutex
	left  int // reads until then
	after func()
}

func (p *steppedPeers) Call(ctx context.Context, to placement.NodeID, kind api.Kind, body []byte) ([]byte, error) {
	reply, err := p.Peers.Call(ctx, to, kind, body)
	if kind == api.KindGroupTxn || kind == api.KindGroupCut {
		return reply, err // the fake groups do not delay a catalog change for a commit or a snapshot
	}
	p.mu.Lock()
	p.left--
	due, after := p.left == 0, p.after
	p.mu.Unlock()
	if due {
		after()
	}
	return reply, err
}

// schedule sets the function, and reports whether the previous one was called.
func (p *steppedPeers) schedule(reads int, after func()) (called bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	called = p.left <= 0
	p.left, p.after = reads, after
	return called
}

func newBindingCluster(t *testing.T) *bindingCluster {
	c := &bindingCluster{FakeCluster: NewFakeCluster(t, 3, 2), t: t}
	for _, g := range c.Groups {
		g.SetLeader("n1")
	}
	n := c.Nodes["n3"]
	c.peers = &steppedPeers{Peers: n}
	o := n.Router.Opts
	o.Peers = c.peers
	n.Router = NewFakeNode(o)
	c.admin, c.gateway = c.session("n1"), c.session("n3")
	return c
}

func (c *bindingCluster) session(node placement.NodeID) *Session {
	return Component[*Engine](c.Nodes[node].Router).NewSession(nil)
}

// lag gives the gateway a catalog that stays as it is until the gateway refreshes it.
func (c *bindingCluster) lag() {
	c.GoBy(c.Lagging(c.t))
	c.gateway = c.session("n3")
}

func (c *bindingCluster) alter(req api.AlterRequest) {
	if _, e := c.admin.Alter(c.t.Context(), &req); e != nil {
		c.t.Errorf("%+v: %v", req, e)
	}
}

func (c *bindingCluster) drop(name string) {
	c.alter(api.AlterRequest{Name: name, Action: api.AlterDrop})
}

func (c *bindingCluster) setView(name, on, stages string) {
	c.alter(api.AlterRequest{Name: name, Action: api.AlterReplaceView, View: api.View{On: on, Pipeline: rawJSON(c.t, stages)}})
}

// fill writes a document with a price to each collection. One commit writes all, so their versions are alike.
func (c *bindingCluster) fill(id string, prices map[string]int) {
	err := c.admin.Transact(c.t.Context(), session.Options{}, func(tx *session.Tx) error {
		for name, price := range prices {
			item := api.WriteItem{Op: api.OpPut, ID: id, Body: Body(c.t, M{"k": 1, "price": price})}
			if _, err := tx.Write(c.t.Context(), name, item); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		c.t.Error(err)
	}
}

// results runs a query to its end, and returns its results as JSON.
func (c *bindingCluster) results(s *Session, q *Query) (all string, err error) {
	cur, err := s.Query(c.t.Context(), q)
	if err != nil {
		return "", err
	}
	defer cur.Close()
	for {
		d, err := cur.Next(c.t.Context())
		if d == nil || err != nil {
			return all, err
		}
		all += d.String()
	}
}

func (c *bindingCluster) contents(name string) string {
	all, err := c.results(c.admin, pipelineOver(c.t, name, `[{"$project":{"price":1,"score":1}}]`))
	if err != nil {
		c.t.Error(err)
	}
	return all
}

// replacements take a name from its collection, whose document has the price 1. Another has the price 2.
var replacements = map[string]func(c *bindingCluster, name, other string){
	"rename": func(c *bindingCluster, name, other string) { c.alter(renaming(other, name, api.RenameReplace)) },
	"reload": func(c *bindingCluster, name, _ string) {
		c.drop(name)
		c.fill("d", map[string]int{name: 2})
	},
	"recreate": func(c *bindingCluster, name, _ string) {
		c.drop(name)
		c.alter(api.AlterRequest{Name: name, Action: api.AlterCreate})
	},
	"drop": func(c *bindingCluster, name, _ string) { c.drop(name) },
}

// Whichever of its reads a replacement follows, a write stores nothing of the old collection in the new one.
func TestWritesAcrossReplacement(t *testing.T) { InVirtualTime(t, testWritesAcrossReplacement) }

func testWritesAcrossReplacement(t *testing.T) {
	c := newBindingCluster(t)
	ctx, set := t.Context(), rawJSON(t, `{"$set":{"score":7}}`)
	byID, byFilter := rawJSON(t, `{"_id":"d"}`), rawJSON(t, `{"k":1}`)
	execute := func(all ...Statement) func(string) error {
		return func(name string) error {
			for i := range all {
				all[i].Collection = name
			}
			c.gateway.e.contention.Record(name, staleReads) // so that a claim's query has a request to follow
			results, err := c.gateway.Execute(ctx, BatchOptions{Ordered: true}, all)
			if err == nil {
				err = results[len(results)-1].Err
			}
			return err
		}
	}
	transact := func(read func(tx *session.Tx, name string) (*api.Document, error)) func(string) error {
		return func(name string) error {
			return unlessMissing(c.gateway.Transact(ctx, session.Options{}, func(tx *session.Tx) error {
				d, err := read(tx, name)
				if d != nil {
					_, err = tx.Write(ctx, name, api.WriteItem{Op: api.OpPut, ID: d.ID, Body: d.Body})
				}
				return err
			}))
		}
	}
	merge := func(stages string) func(string) error {
		return func(name string) error {
			q := pipelineOver(t, name, fmt.Sprintf(stages, name))
			q.Writer = &pipeline.CollectionWriter{DB: c.gateway.Database()}
			_, err := c.results(c.gateway, q)
			if e := (&backend{}).Status(err); e != nil && e.Mongo == api.MongoQueryKilled {
				return nil
			}
			return err
		}
	}
	writes := map[string]func(name string) error{
		"update by ID":      execute(Statement{Filter: byID, Update: set}),
		"upsert by ID":      execute(Statement{Filter: byID, Update: set, Upsert: true}),
		"update by filter":  execute(Statement{Filter: byFilter, Update: set}),
		"sorted update":     execute(Statement{Filter: byFilter, Update: set, Sort: byFilter}),
		"update of many":    execute(Statement{Filter: byFilter, Update: set, Multi: true}),
		"bulk of updates":   execute(Statement{Filter: byID, Update: set}, Statement{Filter: rawJSON(t, `{"_id":"e"}`), Update: set}),
		"$merge that puts":  merge(`[{"$merge":{"into":%q,"whenMatched":"replace"}}]`),
		"$merge of updates": merge(`[{"$merge":{"into":%q}}]`),
		"get and put":       transact(func(tx *session.Tx, name string) (*api.Document, error) { return tx.Get(ctx, name, "d") }),
		"lock and put":      transact(func(tx *session.Tx, name string) (*api.Document, error) { return tx.GetForUpdate(ctx, name, "d") }),
		"scan and put": transact(func(tx *session.Tx, name string) (*api.Document, error) {
			for d, err := range tx.Scan(ctx, api.ScanRequest{Collection: name}, 1) {
				return d, err
			}
			return nil, nil
		}),
	}
	n := 0
	for what, write := range writes {
		for how, replace := range replacements {
			for reads := 1; ; reads++ {
				n++
				name, other := fmt.Sprint("live", n), fmt.Sprint("fresh", n)
				c.fill("d", map[string]int{name: 1, other: 2})
				c.peers.schedule(reads, func() { replace(c, name, other) })
				err := write(name)
				if !c.peers.schedule(0, nil) {
					if reads == 1 {
						t.Errorf("%s has no read to follow", what)
					}
					break
				}
				_, exists := c.Places.View().Collection(name)
				if got := c.contents(name); err != nil || strings.Contains(got, `"price":1`) {
					t.Errorf("%s with a %s after read %d: %s, %v", what, how, reads, got, err)
				} else if exists && how == "drop" && what != "upsert by ID" {
					t.Errorf("%s with a drop after read %d has created the collection again", what, reads)
				}
			}
		}
	}
}

// The batches of a write by filter do not go on in another collection.
func TestBatchesAcrossReplacement(t *testing.T) { InVirtualTime(t, testBatchesAcrossReplacement) }

func testBatchesAcrossReplacement(t *testing.T) {
	c := newBindingCluster(t)
	for _, id := range []string{"a", "b", "c"} {
		c.fill(id, map[string]int{"live": 1, "fresh": 2})
	}
	want := c.contents("fresh")
	w := &session.FilterWrite{Query: api.FindRequest{Collection: "live", MaxDocs: 1}, Delete: true, Batched: true}
	w.BetweenBatches = func(deleted uint64) {
		if deleted == 1 {
			replacements["rename"](c, "live", "fresh")
		}
	}
	done, err := session.WriteWhere(t.Context(), &backend{s: c.gateway}, w)
	if got := c.contents("live"); got != want || done.Modified != 1 || !strings.Contains(fmt.Sprint(err), "partly done") {
		t.Errorf("%d were deleted, with the error %v; the new collection has %s", done.Modified, err, got)
	}
}

// interactive begins a transaction of the gateway. A reader reads a consistent snapshot.
func (c *bindingCluster) interactive(key string, reader bool) *Interactive {
	firstRead := map[bool]string{true: key}[reader]
	t, err := c.gateway.BeginInteractive(c.t.Context(), OperationID{Key: key, Number: 1}, firstRead, nil)
	if err != nil {
		c.t.Fatal(err)
	}
	return t
}

func (c *bindingCluster) readIn(t *Interactive, name string) (string, error) {
	q := pipelineOver(c.t, name, `[{"$project":{"price":1}}]`)
	t.Include(q)
	return c.results(c.gateway, q)
}

// commit writes to the collection "log", if write is set, and commits.
func (c *bindingCluster) commit(t *Interactive, write bool) error {
	if write {
		insert := []Insertion{{ID: t.ID.Key, Body: doc.EmptyMap()}}
		if _, err := c.gateway.Insert(c.t.Context(), BatchOptions{Tx: t}, "log", insert, nil); err != nil {
			c.t.Error(err)
		}
	}
	t.Release(c.t.Context(), false)
	_, err := c.gateway.CommitInteractive(c.t.Context(), t.ID, t.RecoveryToken())
	return err
}

func TestTransactionAcrossCatalogChange(t *testing.T) {
	InVirtualTime(t, testTransactionAcrossCatalogChange)
}

func testTransactionAcrossCatalogChange(t *testing.T) {
	c := newBindingCluster(t)
	c.fill("d", map[string]int{"log": 0, "source": 1})
	for how, replace := range replacements {
		for _, write := range []bool{false, true} {
			name := fmt.Sprint(how, write)
			c.fill("d", map[string]int{name: 1, name + "2": 2})
			tx := c.interactive(name, false)
			if _, err := c.readIn(tx, name); err != nil {
				t.Fatal(err)
			}
			replace(c, name, name+"2")
			if err := c.commit(tx, write); CodeOf(err) != api.CodeTxnConflict {
				t.Errorf("the commit after a %s (it writes: %t): %v", how, write, err)
			}
		}
	}

	changes := map[string]func(name string){
		"redefined": func(name string) { c.setView(name, "source", `[{"$set":{"price":2}}]`) },
		"dropped":   func(name string) { c.alter(api.AlterRequest{Name: name, Action: api.AlterDropView}) },
	}
	for how, change := range changes {
		for _, write := range []bool{false, true} {
			name := fmt.Sprint(how, write)
			c.setView(name, "source", `[]`)
			tx, late := c.interactive(name, true), c.interactive(name+"late", true)
			first, _ := c.readIn(tx, name)
			change(name)
			if second, err := c.readIn(tx, name); second != first || err != nil {
				t.Errorf("a view that is %s gives %s, and then %s, %v", how, first, second, err)
			}
			// A snapshot precedes the change. A write would follow it.
			if err := c.commit(tx, write); (CodeOf(err) == api.CodeTxnConflict) != write {
				t.Errorf("the commit after a view was %s (it writes: %t): %v", how, write, err)
			}
			if got, err := c.readIn(late, name); CodeOf(err) != api.CodeTxnConflict {
				t.Errorf("a view that was %s after the snapshot gives %s, %v", how, got, err)
			}
			late.Release(t.Context(), true)
		}
	}

	tx := c.interactive("missing", false)
	if _, err := c.readIn(tx, "missing"); err != nil {
		t.Fatal(err)
	}
	c.setView("missing", "source", `[]`)
	if err := c.commit(tx, true); CodeOf(err) != api.CodeTxnConflict {
		t.Errorf("the commit after a missing name became a view: %v", err)
	}
}

// A node whose catalog still has a collection serves the view that has taken its name.
// TestUniqueValueOfAReplacement: a value that only the successor of a collection has is a conflict, not a duplicate.
func TestUniqueValueOfAReplacement(t *testing.T) {
	InVirtualTime(t, func(t *testing.T) {
		c := newBindingCluster(t)
		unique := api.CollectionOptions{Unique: []api.Unique{{Fields: []string{"price"}}}}
		for _, name := range []string{"prices", "next"} {
			c.alter(api.AlterRequest{Name: name, Action: api.AlterCreate, Options: unique})
		}
		c.fill("d", map[string]int{"prices": 1, "next": 2})
		tx := c.interactive("tx", false)
		if _, err := c.readIn(tx, "prices"); err != nil {
			t.Fatal(err)
		}
		c.alter(renaming("next", "prices", api.RenameSwap))
		result, err := c.gateway.Insert(t.Context(), BatchOptions{Tx: tx}, "prices", []Insertion{{ID: "e", Body: Body(t, M{"price": 2})}}, nil)
		if CodeOf(err) != api.CodeTxnConflict {
			t.Errorf("the insert: %+v, %v", result, err)
		}
		tx.Release(t.Context(), true)
	})
}

func TestLaggingNodeFindsView(t *testing.T) { InVirtualTime(t, testLaggingNodeFindsView) }

func testLaggingNodeFindsView(t *testing.T) {
	c := newBindingCluster(t)
	ctx := t.Context()
	c.fill("d", map[string]int{"source": 2})
	query := func(on, stages string) func(string) (string, error) {
		return func(name string) (string, error) {
			q := pipelineOver(t, strings.ReplaceAll(on, "NAME", name), strings.ReplaceAll(stages, "NAME", name))
			q.Writer = &pipeline.CollectionWriter{DB: c.gateway.Database()}
			got, err := c.results(c.gateway, q)
			if strings.Contains(stages, "$out") {
				got = c.contents("copy")
			}
			return got, err
		}
	}
	write := func(st Statement) func(string) (string, error) {
		return func(name string) (string, error) {
			st.Collection, st.Update = name, rawJSON(t, `{"$set":{"score":7}}`)
			results, err := c.gateway.Execute(ctx, BatchOptions{}, []Statement{st})
			return fmt.Sprint(results[0].Err), err
		}
	}
	for i, x := range []struct {
		what, want string
		run        func(name string) (string, error)
	}{
		{"a pipeline", `"price":2`, query("NAME", `[]`)},
		{"$lookup", `"as":[{`, query("source", `[{"$lookup":{"from":"NAME","localField":"k","foreignField":"k","as":"as"}}]`)},
		{"$out", `"price":2`, query("NAME", `[{"$out":"copy"}]`)},
		{"a query", `"price":2`, func(name string) (string, error) {
			return c.results(c.gateway, &Query{FindRequest: api.FindRequest{Collection: name}})
		}},
		{"a native find", "1", func(name string) (string, error) {
			page, err := c.gateway.FindPage(ctx, &api.FindRequest{Collection: name})
			if err != nil {
				return "", err
			}
			return fmt.Sprint(len(page.Docs)), nil
		}},
		{"a count", "1", func(name string) (string, error) {
			size, err := c.gateway.Size(ctx, name)
			return fmt.Sprint(size.Count), err
		}},
		{"a transaction", "run the transaction again", func(name string) (string, error) {
			tx := c.interactive(name, true)
			defer tx.Release(ctx, true)
			_, err := c.readIn(tx, name)
			return fmt.Sprint(err), nil
		}},
		{"an update by ID", "is a view", write(Statement{Filter: rawJSON(t, `{"_id":"d"}`)})},
		{"an update by filter", "is a view", write(Statement{Filter: rawJSON(t, `{"k":5}`)})},
		{"an update of many", "is a view", write(Statement{Multi: true})},
	} {
		name := fmt.Sprint("name", i)
		c.fill("d", map[string]int{name: 1})
		c.lag()
		c.drop(name)
		c.setView(name, "source", `[]`)
		if got, err := x.run(name); err != nil || !strings.Contains(got, x.want) {
			t.Errorf("%s gives %q, %v; want %s", x.what, got, err, x.want)
		}
	}
}

// A statement has the default collation of the collection that it writes, not of an earlier one.
func TestLaggingNodeInheritsCollation(t *testing.T) {
	InVirtualTime(t, testLaggingNodeInheritsCollation)
}

func testLaggingNodeInheritsCollation(t *testing.T) {
	c := newBindingCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i, st := range []Statement{
		{Filter: rawJSON(t, `{"tags":"ADA"}`), Multi: true},
		{Filter: rawJSON(t, `{"tags":"ADA"}`)},
		{Filter: rawJSON(t, `{"_id":1}`), Update: rawJSON(t, `{"$pull":{"tags":"ADA"}}`)},
		{Filter: rawJSON(t, `{"_id":1}`), Update: rawJSON(t, `{"$addToSet":{"tags":"ADA"}}`)},
	} {
		st.Collection = fmt.Sprint("name", i)
		c.alter(api.AlterRequest{Name: st.Collection, Action: api.AlterCreate})
		set := &placement.SetPolicy{Request: c.RequestID(), Collection: st.Collection}
		set.Change = api.PolicyChange{Kind: api.PolicyCollation, Body: rawJSON(t, `{"locale":"en","strength":2}`)}
		c.Place(placement.Command{SetPolicy: set})
		c.lag()
		if c.gateway.DefaultCollation(st.Collection) == nil {
			t.Fatal("the collection has no default collation")
		}
		c.drop(st.Collection)
		c.Put("n1", st.Collection, OnlyID(rawJSON(t, `{"_id":1}`)), M{"tags": []any{"ada"}})
		results, err := c.gateway.Execute(ctx, BatchOptions{}, []Statement{st})
		if err != nil || results[0].Err != nil || (results[0].Modified == 1) != (i == 3) {
			t.Errorf("statement %d: %+v, %v", i, results, err)
		}
	}
}
