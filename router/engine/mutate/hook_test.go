package mutate

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/router/engine/hook"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// hookFunc applies to the collection "checked".
type hookFunc func(*hook.Change) error

func (hookFunc) Applies(c *placement.Collection) bool             { return c.Name == "checked" }
func (f hookFunc) Before(_ context.Context, c *hook.Change) error { return f(c) }

func setHook(c *FakeCluster, f hookFunc) {
	for _, n := range c.Nodes {
		Component[*commit.Committer](n.Router).Hooks = hook.Chain{f}
	}
}

func fromJSON(t testing.TB, text string) doc.Raw {
	t.Helper()
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

func stored(t *testing.T, c *FakeCluster, collection, id string) string {
	t.Helper()
	reply, err := c.Get("n1", &api.GetRequest{Collection: collection, IDs: []string{id}})
	if err != nil {
		t.Fatal(err)
	}
	if reply.Results[0].Error != nil {
		return ""
	}
	return string(doc.Form2.AppendJSON(nil, reply.Results[0].Doc.Body))
}

// writers run one write alone, and in a transaction that has not read the document.
var writers = map[string]func(*FakeCluster, string, api.WriteItem) *api.Error{
	"write": func(c *FakeCluster, collection string, w api.WriteItem) *api.Error {
		w.RequestID = c.RequestID()
		return c.One("n2", collection, w).Error
	},
	"transaction": func(c *FakeCluster, collection string, w api.WriteItem) *api.Error {
		return commitWrites(c, c.RequestID(), collection, w)
	},
}

func commitWrites(c *FakeCluster, id api.RequestID, collection string, writes ...api.WriteItem) *api.Error {
	coll, _ := c.Places.View().Collection(collection)
	req := &api.CommitRequest{ID: id, Collections: []api.TxnCollection{{Name: collection, Number: uint32(coll.ID), Writes: writes}}}
	_, e := Component[*commit.Committer](c.Nodes["n2"].Router).Commit(context.Background(), req)
	return e
}

func TestUpdateLanguageByID(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	for name, write := range writers {
		for i, tc := range []struct {
			before, update, filters string
			full                    bool
			want                    string // the document, or a part of the error
			code                    api.Code
		}{
			{before: `{"a":[1,2]}`, update: `{"$inc":{"a.$[]":1}}`, want: `{"a":[2,3]}`},
			{before: `{"a":[1,5]}`, update: `{"$set":{"a.$[x]":0}}`, filters: `[{"x":{"$gt":2}}]`, want: `{"a":[1,0]}`},
			{before: `{"a":[1,2,3],"n":5}`, update: `{"$pullAll":{"a":[1,3]},"$bit":{"n":{"or":2}}}`, want: `{"a":[2],"n":7}`},
			{before: `{"a":2}`, update: `[{"$set":{"b":{"$multiply":["$a",3]}}}]`, want: `{"a":2,"b":6}`},
			{update: `{"$bit":{"n":{"or":2}},"$setOnInsert":{"new":true}}`, want: `{"n":2,"new":true}`},
			{update: `[{"$set":{"named":{"$type":"$_id"}}}]`, want: `{"named":"string"}`},
			// The released operators keep their results, unless the request says otherwise.
			{before: `{"a":[{"b":[{"c":1}]}]}`, update: `{"$pull":{"a":{"b.c":1}}}`, want: `{"a":[{"b":[{"c":1}]}]}`},
			{before: `{"a":[{"b":[{"c":1}]}]}`, update: `{"$pull":{"a":{"b.c":1}}}`, full: true, want: `{"a":[]}`},

			{before: `{"n":"x"}`, update: `{"$bit":{"n":{"or":2}}}`, code: api.CodeUpdateFailed, want: "$bit"},
			{before: `{"n":1}`, update: `{"$bit":{"n":2}}`, code: api.CodeBadUpdate, want: "$bit"},
			{before: `{"n":1}`, update: `{"n":2}`, code: api.CodeBadUpdate},
			{before: `{"n":1}`, update: `{"n":2}`, full: true, code: api.CodeBadUpdate, want: "put replaces"},
			{before: `{"n":1}`, update: `{"$set":{"n":2}}`, filters: `[{"x":1}]`, code: api.CodeBadUpdate},
			{before: `{"n":1}`, update: `[{"$set":{"_id":"other"}}]`, code: api.CodeUpdateFailed, want: "_id"},
		} {
			id := fmt.Sprint(name, i)
			if tc.before != "" {
				c.One("n1", "docs", api.WriteItem{Op: api.OpPut, ID: id, Body: fromJSON(t, tc.before), RequestID: c.RequestID()})
			}
			w := api.WriteItem{Op: api.OpUpsert, ID: id, Body: fromJSON(t, tc.update), FullLanguage: tc.full}
			if tc.filters != "" {
				w.ArrayFilters = fromJSON(t, tc.filters)
			}
			e, want := write(c, "docs", w), tc.want
			if tc.code != 0 {
				want = tc.before
				if e == nil || e.Code != tc.code || !strings.Contains(e.Message, tc.want) {
					t.Errorf("%s of %s: %+v, want code %d and %q", name, tc.update, e, tc.code, tc.want)
				}
			} else if e != nil {
				t.Errorf("%s of %s: %v", name, tc.update, e)
			}
			if got := stored(t, c, "docs", id); got != want {
				t.Errorf("%s of %s: the document is %s, want %s", name, tc.update, got, want)
			}
		}
		if e := write(c, "docs", api.WriteItem{Op: api.OpUpdate, ID: "none", Body: fromJSON(t, `{"$pullAll":{"a":[1]}}`)}); e == nil || e.Code != api.CodeNotFound {
			t.Errorf("%s to a missing document: %v", name, e)
		}
	}
}

// A hook that accepts everything changes no result: random writes give the same documents and errors with
// and without it.
func TestHookKeepsResults(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	setHook(c, func(*hook.Change) error { return nil })
	for _, collection := range []string{"plain", "checked"} {
		c.Put("n1", collection, "first", M{})
	}
	rng := rand.New(rand.NewPCG(1, 2))
	random := func(id string) api.WriteItem {
		w := api.WriteItem{ID: id, Op: []api.WriteOp{api.OpPut, api.OpInsert, api.OpUpdate, api.OpUpsert, api.OpDelete}[rng.IntN(5)]}
		switch w.Op {
		case api.OpPut, api.OpInsert:
			w.Body = fromJSON(t, []string{`{"n":1}`, `{"n":"x"}`, `{}`}[rng.IntN(3)])
		case api.OpUpdate, api.OpUpsert:
			w.Body = fromJSON(t, []string{`{"$inc":{"n":1}}`, `{"$push":{"l":1}}`, `{"$bit":{"m":{"xor":1}}}`}[rng.IntN(3)])
		}
		return w
	}
	code := func(e *api.Error) api.Code {
		if e == nil {
			return api.CodeOK
		}
		return e.Code
	}
	for range 400 {
		id := fmt.Sprint(rng.IntN(3))
		writes := []api.WriteItem{random(id), random(id), random(id)}[:1+rng.IntN(3)]
		var results [2]string
		for i, collection := range []string{"plain", "checked"} {
			var e *api.Error
			if len(writes) == 1 {
				e = writers["write"](c, collection, writes[0])
			} else {
				e = commitWrites(c, c.RequestID(), collection, writes...)
			}
			results[i] = fmt.Sprint(code(e), " ", stored(t, c, collection, id))
		}
		if results[0] != results[1] {
			t.Fatalf("%+v: %s without the hook, %s with it", writes, results[0], results[1])
		}
	}
}

func TestHookChangesDocument(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	c.Put("n1", "checked", "first", M{})
	var result doc.Raw
	var failure error
	setHook(c, func(change *hook.Change) error {
		change.New = result
		return failure
	})
	for name, write := range writers {
		put := api.WriteItem{Op: api.OpPut, ID: name, Body: Body(t, M{"n": 1})}
		result, failure = fromJSON(t, `{"stamped":true}`), nil
		if e := write(c, "checked", put); e != nil {
			t.Fatal(e)
		}
		for want, set := range map[api.Code]func(){
			api.CodeBadDocument:   func() { result, failure = fromJSON(t, `[1]`), nil },
			api.CodeInternal:      func() { result, failure = nil, errors.New("out of fuel") },
			api.CodeWriteRejected: func() { result, failure = nil, hook.Reject("no") },
		} {
			set()
			if e := write(c, "checked", put); e == nil || e.Code != want {
				t.Errorf("%s: %+v, want code %d", name, e, want)
			}
		}
		if got := stored(t, c, "checked", name); got != `{"stamped":true}` {
			t.Errorf("%s: the document is %s", name, got)
		}
	}
}

// A retry gets the result of the first attempt, although the hook would now decide otherwise.
func TestHookRetry(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	c.Put("n1", "checked", "a", M{"n": 0})
	rejects := false
	setHook(c, func(*hook.Change) error {
		if rejects {
			return hook.Reject("no")
		}
		return nil
	})
	inc := api.WriteItem{Op: api.OpUpdate, ID: "a", Body: fromJSON(t, `{"$inc":{"n":1}}`)}
	for _, first := range []bool{false, true} {
		w, id := inc, c.RequestID()
		w.RequestID = c.RequestID()
		for _, rejects = range []bool{first, !first} {
			if e := c.One("n2", "checked", w).Error; (e != nil) != first {
				t.Errorf("write, first rejected %v, now %v: %v", first, rejects, e)
			}
			if e := commitWrites(c, id, "checked", inc); (e != nil) != first {
				t.Errorf("transaction, first rejected %v, now %v: %v", first, rejects, e)
			}
		}
	}
	if got := stored(t, c, "checked", "a"); got != `{"n":2}` {
		t.Errorf("the document is %s", got)
	}
}

// A write that comes between the hook and the log is not lost: the hook runs again on the new version.
func TestHookSeesReplacedVersion(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	for name, write := range writers {
		setHook(c, func(*hook.Change) error { return nil })
		c.Put("n1", "checked", name, M{"n": 0})
		var once sync.Once
		setHook(c, func(*hook.Change) error {
			once.Do(func() {
				v := c.Places.View()
				coll, _ := v.Collection("checked")
				p := router.PartitionOf(v, coll, name)
				group, _ := c.Nodes[c.Groups[v.Owner(p)].Leading()].Group(v.Owner(p))
				item := api.WriteItem{Op: api.OpPut, ID: name, Body: Body(t, M{"n": 10}), RequestID: c.RequestID()}
				if _, err := group.Propose(t.Context(), fsm.Command{Write: &fsm.Write{Partition: p, Epoch: v.Epoch, Collection: coll.ID, Item: item}}); err != nil {
					t.Error(err)
				}
			})
			return nil
		})
		inc := api.WriteItem{Op: api.OpUpdate, ID: name, Body: fromJSON(t, `{"$inc":{"n":1}}`)}
		e := write(c, "checked", inc)
		if e != nil && e.Code == api.CodeTxnConflict {
			e = write(c, "checked", inc)
		}
		if got := stored(t, c, "checked", name); e != nil || got != `{"n":11}` {
			t.Errorf("%s: %v, and the document is %s", name, e, got)
		}
	}
}

// Concurrent updates of one document are each evaluated once.
func TestHotDocumentTakesTurns(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	c.Put("n1", "checked", "a", M{"n": 0})
	var calls atomic.Int64
	setHook(c, func(*hook.Change) error { calls.Add(1); return nil })
	req := &api.WriteRequest{Collection: "checked"}
	for range 200 {
		req.Items = append(req.Items, api.WriteItem{Op: api.OpUpdate, ID: "a", Body: fromJSON(t, `{"$inc":{"n":1}}`), RequestID: c.RequestID()})
	}
	if _, err := c.Write("n1", req); err != nil {
		t.Fatal(err)
	}
	if got := stored(t, c, "checked", "a"); got != `{"n":200}` || calls.Load() != 200 {
		t.Errorf("the document is %s after %d evaluations", got, calls.Load())
	}
	if n := len(Component[*Writer](c.Nodes["n1"].Router).latches.held); n != 0 {
		t.Errorf("%d latches are left", n)
	}
}

// lockingGroup has one pessimistic lock, and counts the commits that meet it.
type lockingGroup struct {
	router.Group
	holder  txn.ID
	blocked int
}

func (g *lockingGroup) Lock(_ context.Context, id txn.ID, _ hlc.Timestamp, _ fsm.ReadKey, _ time.Duration, _ bool) error {
	g.holder = id
	return nil
}

func (g *lockingGroup) TransferLocks(from, to txn.ID) {
	if g.holder == from {
		g.holder = to
	}
}

func (g *lockingGroup) ProposeTxn(ctx context.Context, c fsm.Command, born hlc.Timestamp, free bool) (fsm.Result, error) {
	if g.holder != c.Txn.ID {
		g.blocked++
		return fsm.Result{}, &shardgroup.YieldError{Holder: g.holder}
	}
	return g.Group.ProposeTxn(ctx, c, born, free)
}

// A write locks its document after a conflict. Its rejection, a commit of its own, does not wait for that lock.
func TestRejectionTakesOverLock(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	c.Put("n1", "checked", "a", M{})
	n := c.Nodes["n1"]
	replica, _ := n.Group(1)
	g := &lockingGroup{Group: replica}
	o := n.Router.Opts
	o.Groups = GroupsFunc(func() router.Group { return g })
	n.Router = NewFakeNode(o)
	setHook(c, func(*hook.Change) error { return hook.Reject("no") })
	e := c.One("n1", "checked", api.WriteItem{Op: api.OpDelete, ID: "a", RequestID: c.RequestID()}).Error
	if e == nil || e.Code != api.CodeWriteRejected || g.blocked != 1 { // only the first attempt, which has no lock
		t.Errorf("%v, after %d blocked commits", e, g.blocked)
	}
}

func (hookFunc) Sees(o hook.Origin) bool { return o != hook.Restore }
