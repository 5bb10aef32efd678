package feed

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// What was written through any node is read once, in the order of timestamps, and a
// reader who comes back gets what has happened since.
func TestChanges(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	rng := rand.New(rand.NewPCG(1, 2))
	var want []api.Document
	write := func(n int) {
		for range n {
			id := fmt.Sprintf("d%02d", rng.IntN(40))
			r := c.Put(c.Ids[rng.IntN(3)], "users", id, map[string]any{"n": rng.IntN(100)})
			want = append(want, api.Document{ID: id, Version: r.Version, UpdatedAt: r.Time})
		}
	}
	check := func(got []api.Document) {
		t.Helper()
		if len(got) != len(want) {
			t.Fatalf("%d changes of %d", len(got), len(want))
		}
		for i := range got {
			if i > 0 && got[i].UpdatedAt < got[i-1].UpdatedAt {
				t.Fatalf("%s of %d comes after one of %d", got[i].ID, got[i].UpdatedAt, got[i-1].UpdatedAt)
			}
			found := false
			for _, w := range want {
				found = found || w.ID == got[i].ID && w.Version == got[i].Version && w.UpdatedAt == got[i].UpdatedAt && len(got[i].Body) > 0
			}
			if !found {
				t.Fatalf("nobody wrote %+v", got[i])
			}
		}
		want = want[:0]
	}
	write(200)
	got, last, err := c.Follow(api.ChangesRequest{Collection: "users", After: 1, MaxChanges: 17})
	if err != nil {
		t.Fatal(err)
	}
	check(got)
	write(50)
	if got, last, err = c.Follow(api.ChangesRequest{From: last.Until, MaxBytes: 200}); err != nil {
		t.Fatal(err)
	}
	check(got)
	if got, _, err = c.Follow(api.ChangesRequest{Collection: "users", From: last.Until}); err != nil || len(got) != 0 {
		t.Fatalf("nothing has changed: %v, %v", got, err)
	}

	for name, x := range map[string]struct {
		req  api.ChangesRequest
		want api.Code
	}{
		"a damaged place":         {api.ChangesRequest{From: []byte{1, 2}}, api.CodeBadCursor},
		"a newer place":           {api.ChangesRequest{From: append([]byte{9}, last.Until[1:]...)}, api.CodeBadCursor},
		"a collection of nobody":  {api.ChangesRequest{Collection: "nobody"}, api.CodeCollectionNotFound},
		"the future":              {api.ChangesRequest{To: uint64(c.Clock.Now().Add(1e12))}, api.CodeFutureTime},
		"a name that none can be": {api.ChangesRequest{Collection: "a$b"}, api.CodeBadCollection},
	} {
		if _, _, err := c.Follow(x.req); CodeOf(err) != x.want {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Large documents of several groups do not have to fit into one answer.
func TestLargeChanges(t *testing.T) {
	var pages []*fsm.ChangesPage
	end := fsm.AfterChanges(100)
	for i := range 4 {
		at := fsm.ChangePosition{Time: hlc.Timestamp(10 + i), Partition: placement.PartitionID(i), Collection: 1, ID: "a"}
		pages = append(pages, &fsm.ChangesPage{Until: end, Changes: []fsm.Change{{ChangePosition: at, Document: api.Document{ID: "a", Body: make([]byte, 7<<20)}}}})
	}
	out, _, _ := mergeChanges(&placement.View{State: &placement.State{}}, pages, &api.ChangesRequest{}, fsm.ChangesQuery{To: 100}, 10)
	if len(out.Docs) != 1 || !out.More || !bytes.Equal(out.Until, encodePosition(pages[0].Changes[0].ChangePosition)) {
		t.Errorf("%d documents until %x, more %v", len(out.Docs), out.Until, out.More)
	}
	for _, p := range pages {
		p.Changes[0].Document.Body = make([]byte, 2<<20)
	}
	if out, _, _ = mergeChanges(&placement.View{State: &placement.State{}}, pages, &api.ChangesRequest{}, fsm.ChangesQuery{To: 100}, 10); len(out.Docs) != 4 || out.More {
		t.Errorf("%d documents, more %v", len(out.Docs), out.More)
	}
}

// Whoever comes after the retention is told that changes are missing. A hold keeps
// them, and the catalog's changes have their place among those of documents.
func TestHold(t *testing.T) {
	c := NewFakeCluster(t, 2, 3)
	id, _ := c.Short("short", 1)
	hold := &api.HoldRequest{Hold: c.RequestID(), Seconds: 60, Owner: "a copy"}
	var held api.HoldReply
	if err := c.Serve("n1", api.KindHold, hold, &held); err != nil {
		t.Fatal(err)
	}
	if len(held.Collections) != 1 || held.Collections[0].Name != "short" || held.Time == 0 {
		t.Fatalf("held is %+v", held)
	}
	c.Put("n1", "short", "d0001", map[string]any{"n": 1})
	c.Put("n1", "short", "d0001", map[string]any{"n": 2})
	c.Forget(id)
	got, _, err := c.Follow(api.ChangesRequest{Collection: "short", After: held.Time})
	if err != nil || len(got) != 2 {
		t.Fatalf("with a hold: %d changes, %v", len(got), err)
	}

	var later api.CollectionInfo
	if err := c.Serve("n1", api.KindCreateCollection, &api.CreateCollectionRequest{Name: "later", RequestID: c.RequestID()}, &later); err != nil {
		t.Fatal(err)
	}
	first := c.Put("n2", "later", "a", map[string]any{})
	if err := c.Serve("n2", api.KindDropCollection, &api.DropCollectionRequest{Name: "later", RequestID: c.RequestID()}, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	hold.At, hold.Since = held.Time, held.Time
	var again api.HoldReply
	if err := c.Serve("n2", api.KindHold, hold, &again); err != nil {
		t.Fatal(err)
	}
	if log := again.Catalog; len(log) != 3 || log[0].What != api.CatalogCreated || log[1].What != api.CatalogDropped || log[2].What != api.CatalogGone || log[0].Collection.Name != "later" ||
		log[0].Time >= first.Time || log[1].Time <= first.Time || again.Time != held.Time || again.CatalogFrom > held.Time {
		t.Errorf("a write of %d, and the catalog's changes %+v", first.Time, again)
	}

	hold.Seconds = 0
	if err := c.Serve("n1", api.KindHold, hold, &again); err != nil {
		t.Fatal(err)
	}
	if live, ended := c.Leases(); live+ended != 0 {
		t.Errorf("%d leases are left", live+ended)
	}
	c.Forget(id)
	if _, _, err := c.Follow(api.ChangesRequest{Collection: "short", After: held.Time}); CodeOf(err) != api.CodeHistoryExpired {
		t.Errorf("without a hold: %v", err)
	}
	for _, bad := range []api.HoldRequest{{Seconds: 1}, {Hold: c.RequestID(), Seconds: maxHold + 1}, {Hold: c.RequestID(), Seconds: 1, Owner: string(make([]byte, 200))}} {
		if err := c.Serve("n1", api.KindHold, &bad, &again); CodeOf(err) != api.CodeBadRequest {
			t.Errorf("%+v: %v", bad, err)
		}
	}
}

// A feed goes on from any place at any node, and waits no longer than it was asked to. One that nobody holds is
// told when it comes too late; a consumer's history is there.
func TestWatch(t *testing.T) {
	c := NewFakeCluster(t, 2, 3)
	id, _ := c.Short("short", 1)
	watch := func(node int, req api.WatchRequest) (page api.WatchPage, err error) {
		t.Helper()
		err = c.Serve(c.Ids[node], api.KindWatch, &req, &page)
		if err == nil && (len(page.From) == 0 || len(req.From) > 0 && !bytes.Equal(page.From, req.From)) {
			t.Fatalf("a page from %x, asked was from %x", page.From, req.From)
		}
		return page, err
	}
	begin, err := watch(0, api.WatchRequest{Collection: "short"})
	if err != nil || len(begin.Events) != 0 || len(begin.Until) == 0 || begin.More {
		t.Fatalf("a feed begins with %+v, %v", begin, err)
	}
	if page, err := watch(1, api.WatchRequest{Collection: "short", From: begin.Until, WaitMillis: 20}); err != nil || len(page.Events) != 0 {
		t.Fatalf("nothing has changed: %+v, %v", page, err)
	}
	hold := c.RequestID()
	held, err := watch(0, api.WatchRequest{Collection: "short", From: begin.Until, Hold: hold, Seconds: 60, Must: true})
	if err != nil || held.Held == 0 {
		t.Fatalf("not held: %+v, %v", held, err)
	}
	for n := range 3 {
		c.Put("n1", "short", "d0001", map[string]any{"n": n})
	}
	c.Forget(id)
	// A feed that begins with events has a place before them.
	since, err := watch(0, api.WatchRequest{Collection: "short", After: begin.Time})
	if err != nil || len(since.Events) != 3 {
		t.Fatalf("since a time: %+v, %v", since, err)
	}
	if again, err := watch(1, api.WatchRequest{Collection: "short", From: since.From}); err != nil || len(again.Events) != 3 {
		t.Errorf("from where it began: %+v, %v", again, err)
	}
	from := begin.Until
	for n := range 3 {
		page, err := watch(n%2, api.WatchRequest{Collection: "short", From: from, MaxEvents: 1, WaitMillis: 5000, Before: true})
		if err != nil || len(page.Events) != 1 || page.More != (n < 2) {
			t.Fatalf("event %d: %+v, %v", n, page, err)
		}
		if e := page.Events[0]; e.Doc.ID != "d0001" || e.Was.Version+1 != e.Doc.Version || e.Collection != "short" || e.More {
			t.Errorf("event %d is %+v", n, e)
		}
		from = page.Events[0].Place
	}
	if err := c.Serve("n2", api.KindHold, &api.HoldRequest{Hold: hold}, new(api.HoldReply)); err != nil {
		t.Fatal(err)
	}
	c.Forget(id)
	for name, x := range map[string]struct {
		req  api.WatchRequest
		want api.Code
	}{
		"too late":               {api.WatchRequest{Collection: "short", From: begin.Until}, api.CodeHistoryExpired},
		"too late for a hold":    {api.WatchRequest{Collection: "short", From: begin.Until, Hold: hold, Seconds: 60, Must: true}, api.CodeHistoryExpired},
		"a damaged place":        {api.WatchRequest{From: []byte{1, 2}}, api.CodeBadCursor},
		"a filter that is none":  {api.WatchRequest{Filter: Body(t, M{"a": M{"$foo": 1}})}, api.CodeBadQuery},
		"of two kinds":           {api.WatchRequest{Collection: "short", Database: "shop"}, api.CodeBadRequest},
		"a hold without an end":  {api.WatchRequest{Hold: hold}, api.CodeBadRequest},
		"a hold without its end": {api.WatchRequest{Hold: hold, Seconds: maxHold + 1}, api.CodeBadRequest},
	} {
		if _, err := watch(0, x.req); CodeOf(err) != x.want {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A consumer comes back with the token of the last event that it has done, however far the feed has read
// on since. A hold that was lost does not end a feed that can go on.
func TestWatchHoldsWhatIsNotDone(t *testing.T) {
	c := NewFakeCluster(t, 2, 3)
	id, _ := c.Short("short", 1)
	watch := func(req api.WatchRequest) (page api.WatchPage) {
		t.Helper()
		req.Collection, req.Seconds, req.Must = "short", 60, true
		if err := c.Serve("n1", api.KindWatch, &req, &page); err != nil {
			t.Fatal(err)
		}
		return page
	}
	hold := c.RequestID()
	done := watch(api.WatchRequest{Hold: hold}).Until
	c.Put("n1", "other", "a", M{})
	read := watch(api.WatchRequest{Hold: hold, From: done, Done: done}).Until
	if bytes.Equal(read, done) {
		t.Fatal("the feed has not read on")
	}
	watch(api.WatchRequest{Hold: hold, From: read, Done: done})
	c.Put("n1", "short", "d0001", M{})
	c.Put("n1", "short", "d0001", M{})
	c.Forget(id)
	page := watch(api.WatchRequest{Hold: hold, From: done})
	if len(page.Events) != 2 {
		t.Fatalf("back from the last token: %+v", page)
	}
	if err := c.Serve("n2", api.KindHold, &api.HoldRequest{Hold: hold}, new(api.HoldReply)); err != nil {
		t.Fatal(err)
	}
	c.Forget(id)
	if again := watch(api.WatchRequest{Hold: hold, From: page.Until, Done: done}); again.Held == 0 {
		t.Error("the feed goes on without a hold")
	}
}

// A transaction comes in one answer, however few events were asked for: a group gives only its share at once.
func TestWatchWholeTransaction(t *testing.T) {
	c := NewFakeCluster(t, 2, 3)
	c.Put("n1", "users", "first", M{})
	users, _ := c.Places.View().Collection("users")
	var begin api.WatchPage
	if err := c.Serve("n1", api.KindWatch, &api.WatchRequest{Collection: "users"}, &begin); err != nil {
		t.Fatal(err)
	}
	of := api.TxnCollection{Name: "users", Number: uint32(users.ID)}
	for i := range 90 {
		of.Writes = append(of.Writes, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("u", i), Body: Body(t, M{"n": i})})
	}
	id := c.RequestID()
	if err := c.Serve("n1", api.KindCommit, &api.CommitRequest{ID: id, Born: id.Time, Collections: []api.TxnCollection{of}}, new(api.CommitReply)); err != nil {
		t.Fatal(err)
	}
	// A real group resolves its intents before it reports changes. These groups do not.
	Until(t, "every group has applied the commit", func() bool {
		docs, _, _ := c.Follow(api.ChangesRequest{Collection: "users"})
		return len(docs) == 91
	})
	c.Put("n1", "users", "last", M{})
	var page api.WatchPage
	if err := c.Serve("n2", api.KindWatch, &api.WatchRequest{Collection: "users", From: begin.Until, MaxEvents: 10, WaitMillis: 5000}, &page); err != nil {
		t.Fatal(err)
	}
	ids := map[string]bool{}
	for i, e := range page.Events {
		if ids[e.Doc.ID] = true; e.More != (i < len(page.Events)-1) {
			t.Errorf("event %d of %d: more %v", i, len(page.Events), e.More)
		}
	}
	if len(ids) != 90 || len(page.Events) != 90 || !page.More {
		t.Errorf("%d events of %d documents, more %v", len(page.Events), len(ids), page.More)
	}
	if err := c.Serve("n2", api.KindWatch, &api.WatchRequest{Collection: "users", From: page.Until, MaxEvents: 10, WaitMillis: 5000}, &page); err != nil || len(page.Events) != 1 || page.Events[0].Doc.ID != "last" {
		t.Errorf("then %d events, %v", len(page.Events), err)
	}
}

// A partition comes to a group without any, after its old group has told its changes and before the
// new one is asked.
func TestWatchThroughMove(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	n := c.Nodes["n1"]
	ctx, cancel := context.WithCancel(t.Context())
	var bg sync.WaitGroup
	defer bg.Wait()
	defer cancel()
	bg.Go(func() { Component[*jobs.Runner](n.Router).Run(ctx) })
	move := func(to placement.GroupID, all ...placement.PartitionID) {
		t.Helper()
		var orders []placement.MoveOrder
		for _, p := range all {
			orders = append(orders, placement.MoveOrder{Partition: p, To: to})
		}
		c.Place(placement.Command{StartMoves: &placement.StartMoves{Request: c.RequestID(), Moves: orders}})
		if _, err := n.Places.WaitFor(ctx, func(v *placement.View) bool { return v.Owner(all[len(all)-1]) == to && len(v.Moves) == 0 }); err != nil {
			t.Fatal(err)
		}
	}
	move(1, n.Places.View().PartitionsOf(2)...)
	var begin, page api.WatchPage
	if err := c.Serve("n1", api.KindWatch, &api.WatchRequest{Collection: "users"}, &begin); err != nil {
		t.Fatal(err)
	}
	c.Put("n1", "users", "ada", M{})
	users, _ := n.Places.View().Collection("users")

	told := make(chan struct{})
	c.Groups[1].Changes = func(read func() (*fsm.ChangesPage, error)) (*fsm.ChangesPage, error) {
		defer close(told)
		return read()
	}
	c.Groups[2].Changes = func(read func() (*fsm.ChangesPage, error)) (*fsm.ChangesPage, error) {
		<-told
		move(2, router.PartitionOf(n.Places.View(), users, "ada"))
		return read()
	}
	if err := c.Serve("n1", api.KindWatch, &api.WatchRequest{Collection: "users", From: begin.Until}, &page); err != nil {
		t.Fatal(err)
	}
	var ids []string
	for _, e := range page.Events {
		ids = append(ids, e.Doc.ID)
	}
	if want := []string{"", "ada"}; !slices.Equal(ids, want) { // the collection's creation, and the write
		t.Errorf("the feed tells of %q, want %q", ids, want)
	}
}

func FuzzDecodePosition(f *testing.F) {
	f.Add(encodePosition(fsm.AfterChanges(7)))
	f.Add(encodePosition(fsm.ChangePosition{Time: 7, Partition: 270, Collection: 3, ID: "ada"}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, e := decodePosition(b); e == nil && !bytes.Equal(encodePosition(p), b) {
			t.Errorf("%x came back as %x", b, encodePosition(p))
		}
	})
}

func FuzzDecodeGroupChanges(f *testing.F) {
	page := &changesResponse{Until: fsm.AfterChanges(9), More: true, Changes: []fsm.Change{{
		ChangePosition: fsm.ChangePosition{Time: 8, Partition: 2, Collection: 3, ID: "ada"},
		Document:       api.Document{ID: "ada", Version: 2, CreatedAt: 1, UpdatedAt: 8, Body: []byte{0x80}},
	}}}
	f.Add(page.AppendPeer(nil))
	page.Changes[0].Provenance = txn.Provenance{Kind: txn.Updated, Order: 1, Label: "t", Paths: "a\x00"}
	f.Add(page.AppendPeer(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		var page, again changesResponse
		if page.DecodePeer(b) != nil {
			return
		}
		err := again.DecodePeer(page.AppendPeer(nil))
		if err != nil || len(again.Changes) != len(page.Changes) || again.Until != page.Until {
			t.Errorf("%x came back as %+v, %v", b, again, err)
		}
	})
}

// Nobody waits for a collection that does not exist.
func TestChangesOfNothing(t *testing.T) {
	c := NewFakeCluster(t, 3, 1)
	c.Put("n2", "users", "a", M{})
	asked := func() (all int) {
		c.Mu.Lock()
		defer c.Mu.Unlock()
		for _, n := range c.Calls {
			all += n
		}
		return all
	}
	before := asked()
	if err := c.Serve("n2", api.KindChanges, &api.ChangesRequest{Collection: "nobody"}, &api.ChangesPage{}); CodeOf(err) != api.CodeCollectionNotFound {
		t.Errorf("changes of a collection that does not exist: %v", err)
	}
	if n := asked() - before; n > 5 {
		t.Errorf("other nodes were asked %d times", n)
	}
}

// TestWatchBetween: what happens to a collection between two questions of a feed comes with the second one.
func TestWatchBetween(t *testing.T) {
	c := NewFakeCluster(t, 2, 3)
	c.Put("n1", "users", "first", M{})
	var begin, page api.WatchPage
	if err := c.Serve("n1", api.KindWatch, &api.WatchRequest{Collection: "users"}, &begin); err != nil {
		t.Fatal(err)
	}
	if err := c.Serve("n1", api.KindDropCollection, &api.DropCollectionRequest{Name: "users", RequestID: c.RequestID()}, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	if err := c.Serve("n2", api.KindWatch, &api.WatchRequest{Collection: "users", From: begin.Until, WaitMillis: 5000}, &page); err != nil {
		t.Fatal(err)
	}
	if len(page.Events) != 1 || page.Events[0].What != api.CatalogGone {
		t.Errorf("the feed tells %+v", page.Events)
	}
}
