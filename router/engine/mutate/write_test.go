package mutate

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/memory"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/shardgroup"
)

// Every operation, through every node, whoever leads.
func TestOperations(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	for n, node := range c.Ids {
		for i := range 12 {
			id := fmt.Sprintf("u%d-%d", n, i)
			r := c.Put(node, "users", id, M{"n": i})
			if r.Error != nil || r.Version != 1 || !r.Created {
				t.Fatalf("put %s at %s: %+v %v", id, node, r, r.Error)
			}
			r = c.One(node, "users", api.WriteItem{Op: api.OpUpdate, ID: id, Body: Body(t, M{"$inc": M{"n": 1}}), IfVersion: 1, ReturnDoc: true})
			if r.Error != nil || r.Version != 2 {
				t.Fatalf("update %s: %+v %v", id, r, r.Error)
			}
		}
	}
	reply, err := c.Get("n2", &api.GetRequest{Collection: "users", IDs: []string{"u0-0", "nobody", "u2-11", ""}})
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []api.Code{0, api.CodeNotFound, 0, api.CodeBadID} {
		got := reply.Results[i]
		if want == 0 && (got.Error != nil || got.Doc.Version != 2) || want != 0 && (got.Error == nil || got.Error.Code != want) {
			t.Errorf("get %d: %+v %v", i, got, got.Error)
		}
	}
	if got := reply.Results[1].Error.Message; got != "users/nobody: does not exist" {
		t.Errorf("message %q", got)
	}
}

// A refusal says what was wrong, where, and what to do.
func TestWriteRefusals(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	for range 9 {
		c.Put("n1", "users", "u17", M{"name": "Ada", "n": 1})
	}
	c.Put("n1", "users", "gone", M{})
	c.One("n1", "users", api.WriteItem{Op: api.OpDelete, ID: "gone"})
	doc := Body(t, M{"a": 1})
	for _, x := range []struct {
		item api.WriteItem
		code api.Code
		text string
	}{
		{api.WriteItem{Op: api.OpPut, ID: "u17", Body: doc, IfVersion: 8}, api.CodeVersionConflict, "users/u17: version is 9, the write expected 8 (re-read and retry)"},
		{api.WriteItem{Op: api.OpInsert, ID: "u17", Body: doc}, api.CodeAlreadyExists, "users/u17: already exists at version 9 (put replaces it)"},
		{api.WriteItem{Op: api.OpPut, ID: "u17", Body: doc, Cond: api.CondAbsent}, api.CodeAlreadyExists, "users/u17: already exists at version 9 (put replaces it)"},
		{api.WriteItem{Op: api.OpPut, ID: "x", Body: doc, Cond: api.CondPresent}, api.CodeNotFound, "users/x: does not exist"},
		{api.WriteItem{Op: api.OpPut, ID: "x", Body: doc, IfVersion: 3}, api.CodeVersionConflict, "users/x: does not exist, the write expected version 3 (re-read and retry)"},
		{api.WriteItem{Op: api.OpUpdate, ID: "x", Body: Body(t, M{"$set": M{"a": 1}})}, api.CodeNotFound, "users/x: does not exist"},
		{api.WriteItem{Op: api.OpDelete, ID: "gone"}, api.CodeNotFound, "users/gone: does not exist"},
		{api.WriteItem{Op: api.OpUpdate, ID: "u17", Body: Body(t, M{"$inc": M{"name": 1}})}, api.CodeUpdateFailed, "users/u17: $inc"},
		{api.WriteItem{Op: api.OpRestore, ID: "u17", RestoreVersion: 99}, api.CodeVersionNotFound, "users/u17: has no version 99 to restore (list its history)"},
		{api.WriteItem{Op: api.OpUpdate, ID: "u17", Body: Body(t, M{"$frob": M{"a": 1}})}, api.CodeBadUpdate, "users/u17: "},
		{api.WriteItem{Op: api.OpUpdate, ID: "u17", Body: doc}, api.CodeBadUpdate, "users/u17: "},
		{api.WriteItem{Op: api.OpUpdate, ID: "u17"}, api.CodeBadUpdate, "no operators"},
		{api.WriteItem{Op: api.OpPut, ID: "u17"}, api.CodeBadDocument, "no document"},
		{api.WriteItem{Op: api.OpPut, ID: "u17", Body: Body(t, []int{1})}, api.CodeBadDocument, "users/u17: "},
		{api.WriteItem{Op: api.OpPut, ID: "u17", Body: Body(t, M{"$set": 1})}, api.CodeBadDocument, "$set"},
		{api.WriteItem{Op: api.OpPut, ID: "u17", Body: Body(t, M{"b": strings.Repeat("x", 70<<10)})}, api.CodeDocumentTooLarge, "users/u17: "},
		{api.WriteItem{Op: api.OpPut, ID: "u17", Body: nested(110)}, api.CodeTooDeep, "nested deeper"},
		{api.WriteItem{Op: api.OpPut, ID: "", Body: doc}, api.CodeBadID, "users: the document ID is empty"},
		{api.WriteItem{Op: api.OpPut, ID: strings.Repeat("i", 1025), Body: doc}, api.CodeBadID, "1025 bytes"},
		{api.WriteItem{Op: api.OpPut, ID: "a\xff", Body: doc}, api.CodeBadID, "not UTF-8"},
		{api.WriteItem{Op: api.OpPut, ID: "u17", Body: Body(t, M{"_id": 5.0})}, api.CodeBadDocument, "users/u17: the document's _id is 5.0"},
		{api.WriteItem{Op: 99, ID: "u17", Body: doc}, api.CodeBadRequest, "unknown write operation 99"},
		{api.WriteItem{Op: api.OpInsert, ID: "u17", Body: doc, IfVersion: 3}, api.CodeBadRequest, "insert"},
		{api.WriteItem{Op: api.OpPut, ID: "u17", Body: doc, IfVersion: 3, Cond: api.CondAbsent}, api.CodeBadRequest, "contradict"},
		{api.WriteItem{Op: api.OpPut, ID: "u17", Body: doc, Cond: 64}, api.CodeBadRequest, "condition"},
		{api.WriteItem{Op: api.OpUpdate, ID: "u17", Body: Body(t, M{"$set": M{"a": 1}}), Cond: api.CondAbsent}, api.CodeBadRequest, "absent"},
		{api.WriteItem{Op: api.OpDelete, ID: "u17", Body: doc}, api.CodeBadRequest, "carries no document"},
		{api.WriteItem{Op: api.OpRestore, ID: "u17"}, api.CodeBadRequest, "names the version"},
		{api.WriteItem{Op: api.OpPut, ID: "u17", Body: doc, RestoreVersion: 1}, api.CodeBadRequest, "only a restore"},
	} {
		r := c.One("n2", "users", x.item)
		if r.Error == nil || r.Error.Code != x.code || !strings.Contains(r.Error.Message, x.text) {
			t.Errorf("op %d on %q: %+v, want %d %q", x.item.Op, x.item.ID, r.Error, x.code, x.text)
		}
	}
	for _, x := range []struct {
		req  api.WriteRequest
		code api.Code
	}{
		{api.WriteRequest{Collection: "users"}, api.CodeBadRequest},
		{api.WriteRequest{Collection: "_x", Items: []api.WriteItem{{Op: api.OpPut, ID: "a", Body: doc}}}, api.CodeBadCollection},
		{api.WriteRequest{Collection: "", Items: []api.WriteItem{{Op: api.OpPut, ID: "a", Body: doc}}}, api.CodeBadCollection},
	} {
		if _, err := c.Write("n1", &x.req); CodeOf(err) != x.code {
			t.Errorf("%+v: %v", x.req, err)
		}
	}
	req := api.WriteRequest{Collection: "users", Number: 1, Items: []api.WriteItem{{Op: api.OpPut, ID: "a", Body: doc}}}
	r := NewFakeNode(c.Nodes["n1"].Router.Opts)
	if _, err := Component[*Writer](r).InternalWrite(t.Context(), &req); err != nil {
		t.Fatal(err)
	} else if reply, _ := Component[*Writer](r).InternalWrite(t.Context(), &req); reply.Results[0].Error == nil {
		t.Error("a write without a request ID was accepted")
	}
}

// nested is {"a":{"a":…1}}, which Marshal refuses to make.
func nested(depth int) []byte {
	return append(bytes.Repeat([]byte{0x81, 0xa1, 'a'}, depth), 1)
}

// The first write makes a collection, once, however many write at once; an
// update of nothing does not, and suggests what was meant.
func TestFirstWrite(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	var all sync.WaitGroup
	for i := range 60 {
		all.Add(1)
		go func() {
			defer all.Done()
			if r := c.Put(c.Ids[i%3], "cities", fmt.Sprint(i), M{"n": i}); r.Error != nil {
				t.Error(r.Error)
			}
		}()
	}
	all.Wait()
	if n := c.Places.View().Collections.Len(); n != 1 {
		t.Errorf("%d collections", n)
	}
	r := c.One("n1", "citeis", api.WriteItem{Op: api.OpUpdate, ID: "x", Body: Body(t, M{"$set": M{"a": 1}})})
	if r.Error == nil || r.Error.Code != api.CodeCollectionNotFound || r.Error.Message != "collection citeis does not exist (did you mean cities?)" {
		t.Errorf("%+v", r.Error)
	}
	if _, err := c.Get("n3", &api.GetRequest{Collection: "city", IDs: []string{"x"}}); CodeOf(err) != api.CodeCollectionNotFound {
		t.Error(err)
	}
	if err := c.Serve("n2", api.KindSettings, &api.SettingsRequest{Settings: api.Settings{ExplicitCollections: true}}, new(api.Settings)); err != nil {
		t.Fatal(err)
	}
	if r := c.Put("n3", "logs", "x", M{}); r.Error == nil || r.Error.Code != api.CodeCollectionNotFound || !strings.Contains(r.Error.Message, "idb collection create logs") {
		t.Errorf("%+v", r.Error)
	}
}

// An ordered bulk stops at the first failure; an unordered one does what it can.
func TestBulk(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	items := func() []api.WriteItem {
		var items []api.WriteItem
		for i := range 40 {
			items = append(items, api.WriteItem{Op: api.OpInsert, ID: fmt.Sprintf("d%02d", i), Body: Body(t, M{"i": i})})
		}
		items[20].ID = "d05" // exists by then
		items[30].ID = ""    // wrong in itself
		return items
	}
	for _, node := range c.Ids {
		name := "unordered-" + string(node)
		reply, err := c.Write(node, &api.WriteRequest{Collection: name, Items: items()})
		if err != nil {
			t.Fatal(err)
		}
		failed := 0
		for i, r := range reply.Results {
			if r.Error != nil {
				failed++
				if i != 5 && i != 20 && i != 30 {
					t.Errorf("item %d: %v", i, r.Error)
				}
			}
		}
		if failed != 2 || reply.Cost.Groups != 4 || reply.Cost.Docs != 38 {
			t.Errorf("%d failed, cost %+v", failed, reply.Cost)
		}

		name = "ordered-" + string(node)
		ordered := items()
		ordered[30].ID = "d30"
		reply, err = c.Write(node, &api.WriteRequest{Collection: name, Ordered: true, Items: ordered})
		if err != nil {
			t.Fatal(err)
		}
		for i, r := range reply.Results {
			want := api.CodeOK
			switch {
			case i == 20:
				want = api.CodeAlreadyExists
			case i > 20:
				want = api.CodeNotAttempted
			}
			got := api.CodeOK
			if r.Error != nil {
				got = r.Error.Code
			}
			if got != want {
				t.Errorf("%s: item %d: %d, want %d", name, i, got, want)
			}
			if want == api.CodeNotAttempted && r.Error != nil && !strings.Contains(r.Error.Message, "item 21 of this ordered write failed") {
				t.Errorf("item %d: %q", i, r.Error.Message)
			}
		}
		var count api.CountReply
		if err := c.Serve(node, api.KindCount, &api.CountRequest{Collection: name}, &count); err != nil || count.Count != 20 {
			t.Errorf("%s: %d documents, %v", name, count.Count, err)
		}
	}
}

// A write is carried through elections, lost answers and dead nodes, once.
func TestWriteRetries(t *testing.T) {
	c := NewFakeCluster(t, 3, 1)
	core := c.Groups[1]
	if r := c.Put("n1", "users", "a", M{}); r.Error != nil {
		t.Fatal(r.Error)
	}
	inc := func() api.WriteItem {
		return api.WriteItem{Op: api.OpUpdate, ID: "a", Body: Body(t, M{"$inc": M{"n": 1}})}
	}
	version := uint64(1)
	for _, x := range []struct {
		name   string
		before func()
		dup    bool
	}{
		{"no leader for a while", func() {
			core.SetLeader("")
			go core.SetLeader("n2")
		}, false},
		{"the answer is lost", func() { core.Lose = 1 }, true},
		{"two answers are lost", func() { core.Lose = 2 }, true},
		{"leader moved", func() { core.SetLeader("n3") }, false},
		{"not proposed", func() { core.Fail = []error{shardgroup.ErrStopped, &shardgroup.NotLeaderError{}} }, false},
		{"the first hop breaks", func() {
			core.SetLeader("n2")
			c.BreakOnce(&api.ConnError{Sent: true, Err: fmt.Errorf("reset")})
		}, false},
	} {
		t.Run(x.name, func(t *testing.T) {
			x.before()
			r := c.One("n1", "users", inc())
			version++
			if r.Error != nil || r.Version != version || r.Duplicate != x.dup {
				t.Fatalf("%+v %v, want version %d, duplicate %v", r, r.Error, version, x.dup)
			}
		})
	}
}

// What may have happened is never reported as refused.
func TestUnknownStaysUnknown(t *testing.T) { InVirtualTime(t, testUnknownStaysUnknown) }

func testUnknownStaysUnknown(t *testing.T) {
	c := NewFakeCluster(t, 3, 1)
	core := c.Groups[1]
	c.Put("n1", "users", "a", M{})
	c.Timeout = 80 * time.Millisecond
	core.SetLeader("n1")
	core.Lose = 1
	core.Fail = append([]error{nil}, Repeat(shardgroup.ErrStopped, 100)...)
	item := api.WriteItem{Op: api.OpUpdate, ID: "a", Body: Body(t, M{"$inc": M{"n": 1}}), RequestID: c.RequestID()}
	r := c.One("n1", "users", item)
	if r.Error == nil || r.Error.Code != api.CodeOutcomeUnknown || !strings.Contains(r.Error.Message, "same request ID") {
		t.Fatalf("%+v", r.Error)
	}
	core.Fail = nil
	if r = c.One("n1", "users", item); r.Error != nil || !r.Duplicate || r.Version != 2 {
		t.Fatalf("the retry: %+v %v", r, r.Error)
	}
	for _, last := range []error{shardgroup.ErrOverloaded, shardgroup.ErrDiskFull} {
		core.Lose, core.Fail = 1, []error{nil, last}
		r = c.One("n1", "users", api.WriteItem{Op: api.OpUpdate, ID: "a", Body: Body(t, M{"$inc": M{"n": 1}}), RequestID: c.RequestID()})
		if r.Error == nil || r.Error.Code != api.CodeOutcomeUnknown {
			t.Fatalf("an attempt was applied and the next refused with %v: %+v", last, r.Error)
		}
	}
	core.Fail = Repeat(shardgroup.ErrStopped, 100)
	if r = c.One("n1", "users", api.WriteItem{Op: api.OpDelete, ID: "a"}); r.Error == nil || r.Error.Code != api.CodeUnavailable {
		t.Fatalf("never proposed: %+v", r.Error)
	}
	core.Fail = []error{shardgroup.ErrOverloaded, shardgroup.ErrDiskFull}
	for _, want := range []api.Code{api.CodeOverloaded, api.CodeDiskFull} {
		if r = c.One("n1", "users", api.WriteItem{Op: api.OpDelete, ID: "a"}); r.Error == nil || r.Error.Code != want || r.Error.RetryAfterMillis == 0 {
			t.Errorf("%+v, want %d", r.Error, want)
		}
	}
}

// An ordered write that is carried again, and stops where the first attempt need
// not have stopped: what follows may have happened too.
func TestOrderedStaysUnknown(t *testing.T) {
	c := NewFakeCluster(t, 3, 1)
	core := c.Groups[1]
	core.SetLeader("n2")
	c.Put("n2", "users", "there", M{})
	for _, x := range []struct {
		name          string
		id            string
		fail          []error
		first, second api.Code
	}{
		{"a refusal of this attempt", "a", []error{shardgroup.ErrDiskFull}, api.CodeOutcomeUnknown, api.CodeOutcomeUnknown},
		{"a refusal of every attempt", "there", nil, api.CodeAlreadyExists, api.CodeNotAttempted},
	} {
		core.Fail = x.fail
		c.BreakOnce(&api.ConnError{Sent: true, Err: fmt.Errorf("reset")})
		reply, err := c.Write("n1", &api.WriteRequest{Collection: "users", Ordered: true, Items: []api.WriteItem{
			{Op: api.OpInsert, ID: x.id, Body: Body(t, M{}), RequestID: c.RequestID()},
			{Op: api.OpInsert, ID: "b", Body: Body(t, M{}), RequestID: c.RequestID()},
		}})
		if err != nil {
			t.Fatal(err)
		}
		for i, want := range []api.Code{x.first, x.second} {
			if e := reply.Results[i].Error; e == nil || e.Code != want {
				t.Errorf("%s: item %d: %+v, want %d", x.name, i, e, want)
			}
		}
	}
}

// An ordered write was routed by the map before a move that has parted its items.
func TestOrderedThroughMove(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	n := c.Nodes["n1"]
	c.Put("n1", "users", "there", M{})
	old := n.Places.View()
	coll, _ := old.Collection("users")
	goes := router.PartitionOf(old, coll, "there")
	from := old.Owner(goes)
	next := ""
	for i := 0; next == ""; i++ {
		if id := fmt.Sprint(i); router.PartitionOf(old, coll, id) != goes && old.Owner(router.PartitionOf(old, coll, id)) == from {
			next = id
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	var bg sync.WaitGroup
	defer bg.Wait()
	defer cancel()
	bg.Go(func() { Component[*jobs.Runner](n.Router).Run(ctx) })
	c.Place(placement.Command{StartMoves: &placement.StartMoves{Request: c.RequestID(), Moves: []placement.MoveOrder{{Partition: goes, To: 3 - from}}}})
	if _, err := n.Places.WaitFor(ctx, func(v *placement.View) bool { return v.Owner(goes) != from && len(v.Moves) == 0 }); err != nil {
		t.Fatal(err)
	}
	req := &api.WriteRequest{Collection: "users", Number: uint32(coll.ID), Ordered: true, Items: []api.WriteItem{
		{Op: api.OpInsert, ID: "there", Body: Body(t, M{}), RequestID: c.RequestID()},
		{Op: api.OpInsert, ID: next, Body: Body(t, M{}), RequestID: c.RequestID()},
	}}
	b := &batch{r: Component[*Writer](n.Router), req: req, view: old, coll: coll, results: make([]api.WriteResult, 2), share: memory.Response{Pool: n.Router.Memory.Writes, Max: MaxReturnedBytes}}
	b.ordered(ctx, []int{0, 1})
	for i, want := range []api.Code{api.CodeAlreadyExists, api.CodeNotAttempted} {
		if e := b.results[i].Error; e == nil || e.Code != want {
			t.Errorf("item %d: %+v, want %d", i, e, want)
		}
	}
	if reply, err := c.Get("n1", &api.GetRequest{Collection: "users", IDs: []string{next}}); err != nil || reply.Results[0].Doc.Version != 0 {
		t.Errorf("after the failed item: %+v, %v", reply, err)
	}
}

// A direct request is refused with the leader's name, and makes no hop.
func TestDirect(t *testing.T) {
	c := NewFakeCluster(t, 3, 1)
	core := c.Groups[1]
	core.SetLeader("n2")
	c.Put("n2", "users", "a", M{})
	reply, err := c.Write("n1", &api.WriteRequest{Collection: "users", Direct: true, Items: []api.WriteItem{{Op: api.OpDelete, ID: "a"}}})
	if err != nil {
		t.Fatal(err)
	}
	if e := reply.Results[0].Error; e == nil || e.Code != api.CodeNotLeader || e.Leader != "n2" || e.Message != "users/a: g1 is led by n2 (retry there)" {
		t.Errorf("%+v", e)
	}
	if n := c.Calls[api.KindWrite]; n != 0 {
		t.Errorf("%d hops", n)
	}
	got, err := c.Get("n3", &api.GetRequest{Collection: "users", Direct: true, IDs: []string{"a"}})
	if err != nil || got.Results[0].Error == nil || got.Results[0].Error.Leader != "n2" {
		t.Errorf("%+v %v", got, err)
	}
	core.SetLeader("")
	got, err = c.Get("n2", &api.GetRequest{Collection: "users", Direct: true, IDs: []string{"a"}})
	if err != nil || got.Results[0].Error == nil || got.Results[0].Error.Code != api.CodeNotLeader || got.Results[0].Error.Leader != "" {
		t.Errorf("%+v %v", got, err)
	}
	var history api.HistoryReply
	if err := c.Serve("n1", api.KindHistory, &api.HistoryRequest{Collection: "users", ID: "a", Direct: true}, &history); CodeOf(err) != api.CodeNotLeader {
		t.Error(err)
	}
}

// A node whose catalog is older than a drop finds out from the machine.
func TestDropAndAgain(t *testing.T) { InVirtualTime(t, testDropAndAgain) }

func testDropAndAgain(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	for i := range 10 {
		c.Put("n1", "users", fmt.Sprint(i), M{"old": true})
	}
	var info api.CollectionInfo
	if err := c.Serve("n2", api.KindDropCollection, &api.DropCollectionRequest{Name: "users"}, &info); err != nil || info.Dropping || info.ID != 1 {
		t.Fatalf("%+v %v", info, err)
	}
	if err := c.Serve("n2", api.KindDropCollection, &api.DropCollectionRequest{Name: "users"}, &info); CodeOf(err) != api.CodeCollectionNotFound {
		t.Error(err)
	}
	if _, err := c.Get("n3", &api.GetRequest{Collection: "users", IDs: []string{"1"}}); CodeOf(err) != api.CodeCollectionNotFound {
		t.Error(err)
	}
	if r := c.Put("n3", "users", "1", M{"new": true}); r.Error != nil || r.Version != 1 {
		t.Fatalf("%+v %v", r, r.Error)
	}
	var count api.CountReply
	if err := c.Serve("n1", api.KindCount, &api.CountRequest{Collection: "users"}, &count); err != nil || count.Count != 1 {
		t.Errorf("%d, %v", count.Count, err)
	}

	// A drop that a group does not confirm: decided, waited for, not reported
	// as done; and the name waits with it.
	c.Mu.Lock()
	c.AutoDrops = false
	c.Mu.Unlock()
	c.Timeout = 80 * time.Millisecond
	err := c.Serve("n2", api.KindDropCollection, &api.DropCollectionRequest{Name: "users"}, &info)
	if CodeOf(err) != api.CodeOutcomeUnknown {
		t.Error(err)
	}
	if r := c.Put("n1", "users", "2", M{}); r.Error == nil || r.Error.Code != api.CodeUnavailable || !strings.Contains(r.Error.Message, "being dropped") {
		t.Errorf("%+v", r.Error)
	}
	c.Timeout = 5 * time.Second
	done := make(chan api.WriteResult)
	go func() { done <- c.Put("n1", "users", "2", M{}) }()
	c.Mu.Lock()
	for coll := range c.Places.View().Collections.All() {
		if coll.Dropping() {
			c.FinishDropLocked(coll.ID)
		}
	}
	c.Mu.Unlock()
	if r := <-done; r.Error != nil {
		t.Errorf("the write that waited for the drop: %v", r.Error)
	}
}

func TestNotInitialised(t *testing.T) {
	service := placement.NewService(placement.Options{Self: "n1"})
	defer service.Close()
	c := NewFakeCluster(t, 1, 1)
	o := c.Nodes["n1"].Router.Opts
	o.Placement = service
	r := NewFakeNode(o)
	for kind, req := range map[api.Kind]api.Message{
		api.KindWrite:            &api.WriteRequest{Collection: "c", Items: []api.WriteItem{{ID: "a"}}},
		api.KindGet:              &api.GetRequest{Collection: "c", IDs: []string{"a"}},
		api.KindScan:             &api.ScanRequest{Collection: "c"},
		api.KindCount:            &api.CountRequest{Collection: "c"},
		api.KindHistory:          &api.HistoryRequest{Collection: "c", ID: "a"},
		api.KindFind:             &api.FindRequest{Collection: "c"},
		api.KindCreateCollection: &api.CreateCollectionRequest{Name: "c"},
		api.KindDropCollection:   &api.DropCollectionRequest{Name: "c"},
		api.KindSettings:         &api.SettingsRequest{},
		api.KindLeaders:          &api.LeadersRequest{},
		api.KindCollection:       &api.CollectionRequest{Name: "c"},
		api.KindTopology:         &api.TopologyRequest{},
	} {
		_, err := r.Serve(t.Context(), kind, api.Append(nil, req), nil)
		if CodeOf(err) != api.CodeNotInitialised {
			t.Errorf("kind %d: %v", kind, err)
		}
	}
	for _, kind := range []api.Kind{api.KindClusterStatus, api.KindNodeStatus, api.KindPing} {
		if _, err := r.Serve(t.Context(), kind, nil, nil); err != nil {
			t.Errorf("kind %d: %v", kind, err)
		}
	}
	if _, err := r.Serve(t.Context(), 255, nil, nil); CodeOf(err) != api.CodeUnsupported {
		t.Error(err)
	}
	for kind := range api.KindSettings + 1 {
		if _, err := r.Serve(t.Context(), kind, []byte{0xc1, 0xff}, nil); kind != api.KindPing && kind != api.KindClusterStatus && kind != api.KindNodeStatus && CodeOf(err) == api.CodeOK {
			t.Errorf("kind %d accepted garbage", kind)
		}
	}
}
