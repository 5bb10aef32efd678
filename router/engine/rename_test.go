package engine

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
)

func alterNames(c *FakeCluster, req api.AlterRequest) error {
	return c.Serve("n1", api.KindAlter, &req, new(api.Descriptor))
}

func mustAlterNames(t *testing.T, c *FakeCluster, req api.AlterRequest) {
	t.Helper()
	if err := alterNames(c, req); err != nil {
		t.Fatalf("%+v: %v", req, err)
	}
}

func renaming(from, to string, mode api.RenameMode) api.AlterRequest {
	return api.AlterRequest{Name: from, Action: api.AlterRename, To: to, Rename: mode}
}

// fillMarked writes n documents that name their collection.
func fillMarked(t *testing.T, c *FakeCluster, name string, n int) {
	t.Helper()
	for from := 0; from < n; from += 1000 {
		req := &api.WriteRequest{Collection: name}
		for i := from; i < min(n, from+1000); i++ {
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("d", i), Body: Body(t, M{"of": name, "u": i})})
		}
		if _, err := c.Write("n1", req); err != nil {
			t.Fatal(err)
		}
	}
}

// readsByName are all ways to read a collection. Each returns the mark of its documents, or their number.
var readsByName = map[string]func(c *FakeCluster, node placement.NodeID, name string) (string, error){
	"get": func(c *FakeCluster, node placement.NodeID, name string) (string, error) {
		reply, err := c.Get(node, &api.GetRequest{Collection: name, IDs: []string{"d1"}})
		if err != nil {
			return "", err
		} else if e := reply.Results[0].Error; e != nil {
			return "", e
		}
		return markOf([]api.Document{reply.Results[0].Doc}), nil
	},
	"history": func(c *FakeCluster, node placement.NodeID, name string) (string, error) {
		var reply api.HistoryReply
		err := c.Serve(node, api.KindHistory, &api.HistoryRequest{Collection: name, ID: "d1"}, &reply)
		return markOf(reply.Versions), err
	},
	"scan": func(c *FakeCluster, node placement.NodeID, name string) (string, error) {
		var page api.ScanPage
		err := c.Serve(node, api.KindScan, &api.ScanRequest{Collection: name}, &page)
		return markOf(page.Docs), err
	},
	"find": func(c *FakeCluster, node placement.NodeID, name string) (string, error) {
		var page api.FindPage
		err := c.Serve(node, api.KindFind, &api.FindRequest{Collection: name, Filter: Value(c.T, `{"u":1}`)}, &page)
		return markOf(page.Docs), err
	},
	"count": func(c *FakeCluster, node placement.NodeID, name string) (string, error) {
		var reply api.CountReply
		err := c.Serve(node, api.KindCount, &api.CountRequest{Collection: name}, &reply)
		return map[uint64]string{10: "a", 20: "b"}[reply.Count], err
	},
}

func markOf(docs []api.Document) string {
	if len(docs) == 0 {
		return ""
	}
	v, _ := doc.Field(docs[0].Body, "of")
	mark, _ := v.Str()
	return mark
}

func twoMarked(t *testing.T) *FakeCluster {
	c := NewFakeCluster(t, 3, 3)
	fillMarked(t, c, "a", 10)
	fillMarked(t, c, "b", 20)
	return c
}

// expectMark reads a collection in every way. An empty mark means that it does not exist.
func expectMark(t *testing.T, c *FakeCluster, node placement.NodeID, name, want string) {
	t.Helper()
	for _, how := range slices.Sorted(maps.Keys(readsByName)) {
		got, err := readsByName[how](c, node, name)
		if want == "" && CodeOf(err) != api.CodeCollectionNotFound || want != "" && (got != want || err != nil) {
			t.Errorf("%s of %s at %s gives %q, %v; want %q", how, name, node, got, err, want)
		}
	}
}

// A node that has missed a swap serves nothing by the old names.
func TestRenameReachesLaggingNode(t *testing.T) { InVirtualTime(t, testRenameReachesLaggingNode) }

func testRenameReachesLaggingNode(t *testing.T) {
	c := twoMarked(t)
	old, _ := c.Number("n1", "a", false)
	late, link := c.Late(t)
	c.GoBy(late)
	mustAlterNames(t, c, renaming("a", "b", api.RenameSwap))
	for _, group := range c.Groups {
		group.SetLeader("n3")
	}
	c.Timeout = 200 * time.Millisecond
	for _, how := range slices.Sorted(maps.Keys(readsByName)) {
		if got, err := readsByName[how](c, "n3", "a"); err == nil {
			t.Errorf("%s by an old name gives the documents of %q", how, got)
		}
	}
	put := api.WriteItem{Op: api.OpPut, ID: "d1", Body: Body(t, M{"of": "lost"})}
	if reply, err := c.Write("n3", &api.WriteRequest{Collection: "a", Number: old, Items: []api.WriteItem{put}}); err == nil && reply.Results[0].Error == nil {
		t.Error("a write by an old name is acknowledged")
	}
	c.Timeout = 5 * time.Second
	link.Hears.Store(true)
	expectMark(t, c, "n3", "a", "b")
	expectMark(t, c, "n3", "b", "a")
}

// No group serves a new name while another one still serves the old.
func TestRenameWaitsForAllGroups(t *testing.T) { InVirtualTime(t, testRenameWaitsForAllGroups) }

func testRenameWaitsForAllGroups(t *testing.T) {
	c := twoMarked(t)
	id, _ := c.Number("n1", "a", false)
	locked := func(f func()) { c.Mu.Lock(); defer c.Mu.Unlock(); f() }
	locked(func() { c.AutoDrops = false })
	req := renaming("a", "c", api.RenameOnly)
	req.RequestID, c.Timeout = c.RequestID(), 100*time.Millisecond
	if err := alterNames(c, req); CodeOf(err) != api.CodeOutcomeUnknown {
		t.Fatalf("the rename is acknowledged before any group has it: %v", err)
	}
	locked(func() { c.ConfirmLocked(placement.CollectionID(id), 1); c.ConfirmLocked(placement.CollectionID(id), 2) })
	expectMark(t, c, "n2", "c", "")
	for _, other := range []api.AlterRequest{{Name: "c", Action: api.AlterCreate}, {Name: "a", Action: api.AlterDrop}, renaming("b", "c", api.RenameReplace)} {
		if err := alterNames(c, other); CodeOf(err) != api.CodeUnavailable {
			t.Errorf("%+v during the rename: %v", other, err)
		}
	}
	locked(c.FinishNamesLocked)
	c.Timeout = 5 * time.Second
	mustAlterNames(t, c, req) // the retry gets the first result
	expectMark(t, c, "n1", "c", "a")
	expectMark(t, c, "n1", "a", "")
}

// The names have changed, and no group has reopened the collections yet. So a lagging node gets a read timestamp
// from before the change, which it must not use to find the old collection.
func TestReadDoesNotPrecedeRename(t *testing.T) {
	for how, read := range readsByName {
		t.Run(how, func(t *testing.T) {
			InVirtualTime(t, func(t *testing.T) {
				c := twoMarked(t)
				a, _ := c.Number("n1", "a", false)
				b, _ := c.Number("n1", "b", false)
				c.GoBy(c.Lagging(t))
				for _, group := range c.Groups {
					group.SetLeader("n3")
				}
				locked := func(f func()) { c.Mu.Lock(); defer c.Mu.Unlock(); f() }
				locked(func() { c.AutoDrops = false })
				c.Timeout = 100 * time.Millisecond
				if err := alterNames(c, renaming("a", "b", api.RenameSwap)); CodeOf(err) != api.CodeOutcomeUnknown {
					t.Fatalf("the swap is acknowledged before any group has it: %v", err)
				}
				locked(func() {
					for g := range c.Groups {
						c.ConfirmLocked(placement.CollectionID(a), g)
						c.ConfirmLocked(placement.CollectionID(b), g)
					}
				})
				c.Timeout = 5 * time.Second
				if now, err := c.Number("n1", "a", false); now != b {
					t.Fatalf("the name a has collection %d, %v; want %d", now, err, b)
				}
				time.AfterFunc(200*time.Millisecond, func() { locked(c.FinishNamesLocked) })
				if got, err := read(c, "n3", "a"); got != "b" || err != nil {
					t.Errorf("the name a gives the documents of %q, %v; want those of b", got, err)
				}
			})
		})
	}
}

// A transaction that has read a collection conflicts with its swap, although the other one's versions are as old.
func TestRenameConflictsWithReads(t *testing.T) { InVirtualTime(t, testRenameConflictsWithReads) }

func testRenameConflictsWithReads(t *testing.T) {
	c := twoMarked(t)
	_, page, err := c.Scan("n1", &api.ScanRequest{Collection: "a", Limit: 3})
	if err != nil {
		t.Fatal(err)
	}
	at := page.Cost.ReadVersion
	mustAlterNames(t, c, renaming("a", "b", api.RenameSwap))
	number, _ := c.Number("n1", "a", false)
	put := []api.WriteItem{{Op: api.OpPut, ID: "sum", Body: Body(t, M{})}}
	for _, part := range []api.TxnCollection{
		{Ranges: []api.TxnRange{{}}},
		{Ranges: []api.TxnRange{{}}, Writes: put},
		{Reads: []api.TxnRead{{ID: "none"}}, Writes: put},
	} {
		part.Name, part.Number = "a", number
		now, _ := c.Places.View().Collection("a")
		for i := range part.Ranges {
			part.Ranges[i].At = now.NamedAt - 1
		}
		req := &api.CommitRequest{ID: c.RequestID(), Attempt: 1, ReadAt: at, Collections: []api.TxnCollection{part}}
		if err := c.Serve("n1", api.KindCommit, req, new(api.CommitReply)); CodeOf(err) != api.CodeTxnConflict {
			t.Errorf("%+v: %v", part, err)
		}
	}
	// Reads of the past find the collection that had the name.
	for _, req := range []*api.ScanRequest{{Collection: "a", AtTime: at}, {Collection: "a", Cursor: page.Cursor}} {
		if docs, _, err := c.Scan("n1", req); err != nil || markOf(docs) != "a" {
			t.Errorf("%+v gives %q, %v", req, markOf(docs), err)
		}
	}
	mustAlterNames(t, c, renaming("a", "c", api.RenameOnly))
	if _, _, err := c.Scan("n1", &api.ScanRequest{Collection: "c", AtTime: at}); CodeOf(err) != api.CodeCollectionNotFound {
		t.Errorf("a name is read from before it was given: %v", err)
	}
}

// A rename writes the same log entries, whatever the size of the collections, and no version of a document.
func TestRenameCostIsConstant(t *testing.T) {
	cost := func(documents int) (entries, versions uint64) {
		c := NewFakeCluster(t, 1, 3)
		fillMarked(t, c, "a", documents)
		fillMarked(t, c, "b", documents)
		count := func() (entries, versions uint64) {
			for _, g := range c.Groups {
				reply, err := c.Check("n1", api.CheckRequest{Group: uint32(g.ID)})
				if err != nil {
					t.Fatal(err)
				}
				entries, versions = entries+g.Machine.Applied(), versions+reply.Versions
			}
			return entries + c.Places.View().Applied, versions
		}
		entriesBefore, versionsBefore := count()
		mustAlterNames(t, c, renaming("a", "b", api.RenameSwap))
		mustAlterNames(t, c, renaming("a", "c", api.RenameOnly))
		mustAlterNames(t, c, renaming("b", "c", api.RenameReplace))
		entries, versions = count()
		return entries - entriesBefore, versions - versionsBefore
	}
	few, written := cost(10)
	many, alsoWritten := cost(3000)
	if t.Logf("%d log entries", few); few != many || written+alsoWritten != 0 {
		t.Errorf("renames take %d and %d log entries, and write %d and %d versions", few, many, written, alsoWritten)
	}
}

func TestUndrop(t *testing.T) { InVirtualTime(t, testUndrop) }

func testUndrop(t *testing.T) {
	c := twoMarked(t)
	c.CreateUnique(t, "a", By("u"))
	dropped := func() (names string) {
		var reply api.DescribeReply
		if err := c.Serve("n1", api.KindDescribe, &api.DescribeRequest{Dropped: true}, &reply); err != nil {
			t.Fatal(err)
		}
		for _, d := range reply.Descriptors {
			names += d.Collection.Name
		}
		return names
	}
	mustAlterNames(t, c, renaming("b", "a", api.RenameReplace))
	undrop := api.AlterRequest{Name: "a", Action: api.AlterUndrop}
	if err := alterNames(c, undrop); CodeOf(err) != api.CodeCollectionExists {
		t.Errorf("an undrop to a name that is taken: %v", err)
	}
	undrop.To = "old"
	mustAlterNames(t, c, undrop)
	mustAlterNames(t, c, api.AlterRequest{Name: "old", Action: api.AlterDrop})
	expectMark(t, c, "n1", "old", "")
	mustAlterNames(t, c, api.AlterRequest{Name: "old", Action: api.AlterUndrop})
	expectMark(t, c, "n1", "old", "a")
	expectMark(t, c, "n1", "a", "b")
	for u := range 10 {
		if r := c.Put("n1", "old", "other", M{"u": u}); r.Error == nil || r.Error.Code != api.CodeDuplicateValue || !strings.HasPrefix(r.Error.Message, "old/") {
			t.Errorf("a duplicate after the undrop: %v", r.Error)
		}
	}

	mustAlterNames(t, c, api.AlterRequest{Name: "old", Action: api.AlterDrop})
	mustAlterNames(t, c, api.AlterRequest{Name: "a", Action: api.AlterDrop})
	e := Component[*Engine](c.Nodes["n1"].Router)
	if e.PurgeExpired(t.Context(), time.Now().Add(59*time.Minute), hlc.Max); dropped() != "olda" {
		t.Errorf("within the retention time %q are retained", dropped())
	}
	mustAlterNames(t, c, api.AlterRequest{Name: "a", Action: api.AlterPurge})
	if e.PurgeExpired(t.Context(), time.Now().Add(61*time.Minute), hlc.Max); dropped() != "" || c.Places.View().Collections.Len() != 0 {
		t.Errorf("after the retention time %q are retained", dropped())
	}
	for _, g := range c.Groups {
		if reply, err := c.Check("n1", api.CheckRequest{Group: uint32(g.ID)}); err != nil || reply.Versions != 0 {
			t.Errorf("%s after the purge: %+v, %v", g.ID, reply, err)
		}
	}
}

func TestFullDiskPurgesOnlyLaterDrops(t *testing.T) {
	InVirtualTime(t, func(t *testing.T) {
		c := twoMarked(t)
		e := Component[*Engine](c.Nodes["n1"].Router)
		e.Tasks.TimeOfDay = func() (time.Time, bool) { return time.Now(), true }
		var fullSince atomic.Uint64
		fullSince.Store(uint64(hlc.Max))
		ctx, cancel := context.WithTimeout(t.Context(), 5*reclaimEvery)
		defer cancel()
		var reclaiming sync.WaitGroup
		reclaiming.Go(func() {
			e.ReclaimCollections(ctx, func() hlc.Timestamp { return hlc.Timestamp(fullSince.Load()) })
		})
		synctest.Wait()

		mustAlterNames(t, c, api.AlterRequest{Name: "a", Action: api.AlterDrop})
		fullSince.Store(uint64(e.Opts.Clock.Now()))
		mustAlterNames(t, c, api.AlterRequest{Name: "b", Action: api.AlterDrop})
		reclaiming.Wait()

		mustAlterNames(t, c, api.AlterRequest{Name: "a", Action: api.AlterUndrop})
		if err := alterNames(c, api.AlterRequest{Name: "b", Action: api.AlterUndrop}); CodeOf(err) != api.CodeCollectionNotFound {
			t.Errorf("an undrop of what was dropped on a full disk: %v", err)
		}
	})
}

func TestRenameRejections(t *testing.T) {
	c := twoMarked(t)
	mustAlterNames(t, c, api.AlterRequest{Name: "v", Action: api.AlterCreateView, View: api.View{On: "a"}})
	for _, x := range []struct {
		req  api.AlterRequest
		code api.Code
	}{
		{renaming("a", "b", api.RenameOnly), api.CodeCollectionExists},
		{renaming("a", "v", api.RenameReplace), api.CodeCollectionExists},
		{renaming("v", "w", api.RenameOnly), api.CodeBadCollection},
		{renaming("a", "a", api.RenameSwap), api.CodeBadCollection},
		{renaming("a", "", api.RenameOnly), api.CodeBadCollection},
		{renaming("a", "x#", api.RenameOnly), api.CodeBadCollection},
		{renaming("a", api.SessionRecords, api.RenameReplace), api.CodeBadCollection},
		{renaming("a", "none", api.RenameSwap), api.CodeCollectionNotFound},
		{renaming("none", "a", api.RenameReplace), api.CodeCollectionNotFound},
		{renaming("a", "c", 3), api.CodeBadRequest},
		{api.AlterRequest{Name: "a", Action: api.AlterRename, To: "c", Number: 99}, api.CodeCollectionNotFound},
		{api.AlterRequest{Name: "a", Action: api.AlterPurge}, api.CodeCollectionNotFound},
		{api.AlterRequest{Name: "b", Action: api.AlterClone, To: "a"}, api.CodeCollectionExists},
	} {
		before := c.Places.View().Catalog
		if err := alterNames(c, x.req); CodeOf(err) != x.code || c.Places.View().Catalog != before {
			t.Errorf("%s to %s: %v, want code %d and no change", x.req.Name, x.req.To, err, x.code)
		}
	}
	c = NewClusterAtLevel(t, 1, 1, placement.Level3)
	fillMarked(t, c, "a", 1)
	if err := alterNames(c, renaming("a", "b", api.RenameOnly)); err == nil || !strings.Contains(err.Error(), "finalize") {
		t.Errorf("a rename at level 3: %v", err)
	}
}
