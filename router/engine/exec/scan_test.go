package exec

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
)

// A scan answers every matching document once, in order, whatever the groups,
// the direction, the prefix, the limits and the node that is asked, and
// whatever is written meanwhile.
func TestScanMerge(t *testing.T) {
	testScanMerge(t, NewFakeCluster(t, 3, 5))
	testScanMerge(t, NewClusterAtLevel(t, 3, 5, placement.Level4))
	testScanMerge(t, NewSizedCluster(t, 3, 2, 1, placement.DefaultPartitions))
}

func testScanMerge(t *testing.T, c *FakeCluster) {
	random := rand.New(rand.NewPCG(3, 4))
	var ids []string
	for i := range 700 {
		ids = append(ids, fmt.Sprintf("%c%c/%04d", 'a'+i%5, 'a'+i%7, i))
	}
	Fill(t, c, "docs", ids, 40)
	slices.Sort(ids)
	for _, prefix := range []string{"", "a", "ab/", "c", "zz", "ab/0141"} {
		var sorted []string
		for _, id := range ids {
			if strings.HasPrefix(id, prefix) {
				sorted = append(sorted, id)
			}
		}
		for _, order := range []string{"by ID", "reverse", "any"} {
			want, reverse := slices.Clone(sorted), order == "reverse"
			switch order {
			case "reverse":
				slices.Reverse(want)
			case "any": // partition by partition
				partition := func(id string) uint32 { return api.Partition("docs", "", id, c.Places.View().Partitions()) }
				slices.SortStableFunc(want, func(a, b string) int { return cmp.Compare(partition(a), partition(b)) })
			}
			whole := want
			for _, limit := range []uint32{0, 1, 7, 100, 5000} {
				want := whole
				var got []string
				var at uint64
				req := &api.ScanRequest{Collection: "docs", Prefix: prefix, Reverse: reverse, AnyOrder: order == "any", Limit: limit, NoBody: limit == 7}
				for page := 0; ; page++ {
					node := c.Ids[random.IntN(3)]
					docs, last, err := c.Scan(node, req)
					if err != nil {
						t.Fatalf("%q, order %s, limit %d: %v", prefix, order, limit, err)
					}
					if limit > 0 && len(docs) > int(limit) {
						t.Fatalf("%d documents, the limit is %d", len(docs), limit)
					}
					if page > 0 && last.Time != at {
						t.Fatalf("the scan moved from time %d to %d", at, last.Time)
					}
					at = last.Time
					got = append(got, IdsOf(docs)...)
					if len(last.Cursor) == 0 {
						break
					}
					if page == 0 { // after the first page, the scan sees nothing of this
						c.Put("n2", "docs", fmt.Sprintf("ab/new-%d-%s-%s", limit, order, prefix), M{})
						c.One("n3", "docs", api.WriteItem{Op: api.OpDelete, ID: fmt.Sprintf("ab/new-%d-%s-%s", limit, order, prefix)})
					}
					if limit == 1 && page > 20 { // enough of a slow one
						want = want[:len(got)]
						break
					}
					req.Cursor = last.Cursor
				}
				if !slices.Equal(got, want) {
					t.Fatalf("%q, order %s, limit %d: %d documents, want %d", prefix, order, limit, len(got), len(want))
				}
			}
		}
	}
}

// What was acknowledged before a scan began is in it, and its pages are of one
// state: documents changed after the first page are seen as they were.
func TestScanSnapshot(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	var ids []string
	for i := range 60 {
		ids = append(ids, fmt.Sprintf("d%03d", i))
	}
	Fill(t, c, "docs", ids, 0)
	first, last, err := c.Scan("n2", &api.ScanRequest{Collection: "docs", Limit: 10})
	if err != nil || len(first) != 10 {
		t.Fatal(len(first), err)
	}
	for _, id := range ids {
		if r := c.Put("n1", "docs", id, M{"changed": true}); r.Error != nil {
			t.Fatal(r.Error)
		}
	}
	for _, core := range c.Groups { // leaders change, and another node is asked
		core.SetLeader("n3")
	}
	rest, _, err := c.Scan("n1", &api.ScanRequest{Collection: "docs", Cursor: last.Cursor})
	if err != nil || len(rest) != 50 {
		t.Fatal(len(rest), err)
	}
	for _, d := range rest {
		if d.Version != 1 {
			t.Errorf("%s is at version %d in a scan that began before", d.ID, d.Version)
		}
	}
	again, _, err := c.Scan("n1", &api.ScanRequest{Collection: "docs"})
	if err != nil || len(again) != 60 || again[59].Version != 2 {
		t.Errorf("%d documents, %v", len(again), err)
	}
	past, _, err := c.Scan("n1", &api.ScanRequest{Collection: "docs", AtTime: last.Time})
	if err != nil || len(past) != 60 || past[59].Version != 1 {
		t.Errorf("at the time of the first: %d documents, %v", len(past), err)
	}
}

// A large answer comes in several pages, each with a cursor to go on from.
func TestScanPages(t *testing.T) {
	c := NewFakeCluster(t, 1, 3)
	var ids []string
	for i := range 300 {
		ids = append(ids, fmt.Sprintf("d%03d", i))
	}
	Fill(t, c, "docs", ids, 2000)
	var pages []*api.ScanPage
	last, e := Component[*Executor](c.Nodes["n1"].Router).Scan(t.Context(), nil, &api.ScanRequest{Collection: "docs"}, func(p api.Message) error {
		pages = append(pages, p.(*api.ScanPage))
		return nil
	})
	if e != nil {
		t.Fatal(e)
	}
	if len(pages) < 2 || len(last.Cursor) != 0 || last.Cost.Docs != 300 || last.Cost.Groups != 3 || last.Cost.Keys < 300 {
		t.Errorf("%d pages before the last, cost %+v", len(pages), last.Cost)
	}
	n := len(pages[0].Docs)
	docs, _, err := c.Scan("n1", &api.ScanRequest{Collection: "docs", Cursor: pages[0].Cursor})
	if err != nil || len(docs) != 300-n || docs[0].ID != ids[n] {
		t.Errorf("%d documents after the first page of %d, %v", len(docs), n, err)
	}
	docs, page, err := c.Scan("n1", &api.ScanRequest{Collection: "docs", MaxBytes: 50_000})
	if err != nil || len(docs) < 20 || len(docs) > 26 || len(page.Cursor) == 0 {
		t.Errorf("%d documents in 50 kB, %v", len(docs), err)
	}
	// From cursor to cursor, whatever ended a page: every document once.
	for _, req := range []api.ScanRequest{{Limit: 7}, {MaxBytes: 20_000}, {Limit: 1, Reverse: true, Prefix: "d29"}} {
		var want, got []string
		for _, id := range ids {
			if strings.HasPrefix(id, req.Prefix) {
				want = append(want, id)
			}
		}
		if req.Reverse {
			slices.Reverse(want)
		}
		req.Collection = "docs"
		for more := true; more; more = len(req.Cursor) > 0 {
			docs, page, err := c.Scan("n1", &req)
			if err != nil || len(got) > len(want) {
				t.Fatalf("after %d documents: %v", len(got), err)
			}
			for i := range docs {
				got = append(got, docs[i].ID)
			}
			req.Cursor = page.Cursor
		}
		if !slices.Equal(got, want) {
			t.Errorf("limit %d, %d bytes, reverse %v: cursors led past %d documents of %d", req.Limit, req.MaxBytes, req.Reverse, len(got), len(want))
		}
	}
	// A client that does not take its pages stops the scan.
	fail := fmt.Errorf("gone")
	if _, e := Component[*Executor](c.Nodes["n1"].Router).Scan(t.Context(), nil, &api.ScanRequest{Collection: "docs"}, func(api.Message) error { return fail }); e == nil {
		t.Error("the scan went on")
	}
}

// With a separator, a prefix that holds it is one partition's, and only its
// group is asked.
func TestScanOneGroup(t *testing.T) {
	c := NewSparseCluster(t, 3, 4, 10)
	var info api.CollectionInfo
	if err := c.Serve("n1", api.KindCreateCollection, &api.CreateCollectionRequest{Name: "orders", Options: api.CollectionOptions{Separator: "/"}}, &info); err != nil {
		t.Fatal(err)
	}
	var ids []string
	for i := range 90 {
		ids = append(ids, fmt.Sprintf("tenant%d/order-%d", i%9, i))
	}
	Fill(t, c, "orders", ids, 0)
	docs, last, err := c.Scan("n2", &api.ScanRequest{Collection: "orders", Prefix: "tenant4/"})
	if err != nil || len(docs) != 10 || last.Cost.Groups != 1 {
		t.Errorf("%d documents, %+v, %v", len(docs), last, err)
	}
	docs, last, err = c.Scan("n2", &api.ScanRequest{Collection: "orders", Prefix: "tenant"})
	if err != nil || len(docs) != 90 || last.Cost.Groups != 4 {
		t.Errorf("%d documents, %+v, %v", len(docs), last, err)
	}
	var count api.CountReply
	if err := c.Serve("n3", api.KindCount, &api.CountRequest{Collection: "orders", Prefix: "tenant4/"}, &count); err != nil || count.Count != 10 || count.Cost.Groups != 1 {
		t.Errorf("%+v %v", count, err)
	}
	if err := c.Serve("n3", api.KindCount, &api.CountRequest{Collection: "orders", Prefix: "tenant"}, &count); err != nil || count.Count != 90 {
		t.Errorf("%+v %v", count, err)
	}
	if err := c.Serve("n3", api.KindCount, &api.CountRequest{Collection: "orders"}, &count); err != nil || count.Count != 90 || count.Bytes == 0 {
		t.Errorf("%+v %v", count, err)
	}
}

// Scans and counts go on through elections, and say so when they cannot.
func TestScanFaults(t *testing.T) { InVirtualTime(t, testScanFaults) }

func testScanFaults(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	Fill(t, c, "docs", []string{"a", "b", "c", "d"}, 0)
	core := c.Groups[1]
	leader := core.Leading()
	core.SetLeader("")
	done := make(chan error)
	go func() {
		docs, _, err := c.Scan("n1", &api.ScanRequest{Collection: "docs"})
		if err == nil && len(docs) != 4 {
			err = fmt.Errorf("%d documents", len(docs))
		}
		done <- err
	}()
	core.SetLeader(leader)
	if err := <-done; err != nil {
		t.Error(err)
	}
	core.SetLeader("")
	for _, n := range c.Nodes {
		n.Router.Opts.RetryTimeout = 30 * time.Millisecond
	}
	req := &api.ScanRequest{Collection: "docs"}
	_, err := c.Nodes["n1"].Router.Serve(t.Context(), api.KindScan, api.Append(nil, req), nil)
	if CodeOf(err) != api.CodeNotLeader && CodeOf(err) != api.CodeUnavailable {
		t.Error(err)
	}
	_, err = c.Nodes["n1"].Router.Serve(t.Context(), api.KindCount, api.Append(nil, &api.CountRequest{Collection: "docs"}), nil)
	if CodeOf(err) != api.CodeNotLeader && CodeOf(err) != api.CodeUnavailable {
		t.Error(err)
	}
}

func TestCursor(t *testing.T) {
	for _, c := range []cursor{
		{collection: 1, after: "a", time: 1},
		{collection: 7, prefix: "ab", after: "ab", time: hlc.Max, reverse: true},
		{collection: 1<<32 - 1, prefix: strings.Repeat("é", 256), after: strings.Repeat("é", 256), time: 99},
		{collection: 1, after: "a", time: 1, made: 2},
		{collection: 1<<32 - 1, prefix: strings.Repeat("é", 256), after: strings.Repeat("é", 256), time: 99, made: 100, leased: leased{[16]byte{1}, 101, time.Minute}},
	} {
		got, e := decodeCursor(c.encode())
		if e != nil || got != c {
			t.Errorf("%+v came back as %+v, %v", c, got, e)
		}
	}
}

// Whatever a client sends as a cursor, it is refused or means what it says.
func FuzzCursor(f *testing.F) {
	f.Add([]byte(nil))
	f.Add(cursor{collection: 3, prefix: "p", after: "pq", time: 5}.encode())
	f.Add(cursor{collection: 3, after: "\x00", time: 5, reverse: true}.encode())
	f.Add(cursor{collection: 3, after: "x", time: 5, made: 6, leased: leased{reader: [16]byte{9}, renewed: 6, lasts: time.Minute}}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		c, e := decodeCursor(b)
		if e != nil {
			if e.Code != api.CodeBadCursor || e.Message == "" {
				t.Fatalf("%+v", e)
			}
			return
		}
		if again := c.encode(); string(again) != string(b) {
			t.Fatalf("%x means %+v, which is %x", b, c, again)
		}
	})
}

func TestHostileCursors(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	Fill(t, c, "docs", []string{"a1", "a2", "b1"}, 0)
	Fill(t, c, "other", []string{"a1", "a2"}, 0)
	_, page, err := c.Scan("n1", &api.ScanRequest{Collection: "docs", Prefix: "a", Limit: 1})
	if err != nil {
		t.Fatal(err)
	}
	good := page.Cursor
	ahead := cursor{collection: 1, prefix: "a", after: "a1", time: c.Clock.Now().Add(time.Hour)}
	gone := cursor{collection: 99, prefix: "a", after: "a1", time: c.Clock.Now()}
	flipped := slices.Clone(good)
	flipped[9] ^= 1
	newer := slices.Clone(good)
	newer[0] = cursorVersion + 1
	for name, x := range map[string]struct {
		req  api.ScanRequest
		code api.Code
	}{
		"good":                {api.ScanRequest{Collection: "docs", Prefix: "a", Cursor: good}, api.CodeOK},
		"other prefix":        {api.ScanRequest{Collection: "docs", Prefix: "", Cursor: good}, api.CodeBadCursor},
		"other direction":     {api.ScanRequest{Collection: "docs", Prefix: "a", Reverse: true, Cursor: good}, api.CodeBadCursor},
		"other collection":    {api.ScanRequest{Collection: "other", Prefix: "a", Cursor: good}, api.CodeBadCursor},
		"other time":          {api.ScanRequest{Collection: "docs", Prefix: "a", Cursor: good, AtTime: 5}, api.CodeBadCursor},
		"unknown collection":  {api.ScanRequest{Collection: "docs", Prefix: "a", Cursor: gone.encode()}, api.CodeBadCursor},
		"from the future":     {api.ScanRequest{Collection: "docs", Prefix: "a", Cursor: ahead.encode()}, api.CodeFutureTime},
		"damaged":             {api.ScanRequest{Collection: "docs", Prefix: "a", Cursor: flipped}, api.CodeBadCursor},
		"of a newer version":  {api.ScanRequest{Collection: "docs", Prefix: "a", Cursor: newer}, api.CodeBadCursor},
		"cut":                 {api.ScanRequest{Collection: "docs", Prefix: "a", Cursor: good[:len(good)-1]}, api.CodeBadCursor},
		"one byte":            {api.ScanRequest{Collection: "docs", Prefix: "a", Cursor: []byte{1}}, api.CodeBadCursor},
		"a megabyte":          {api.ScanRequest{Collection: "docs", Prefix: "a", Cursor: make([]byte, 1<<20)}, api.CodeBadCursor},
		"prefix too long":     {api.ScanRequest{Collection: "docs", Prefix: strings.Repeat("a", 1100)}, api.CodeBadID},
		"prefix not UTF-8":    {api.ScanRequest{Collection: "docs", Prefix: "\xff"}, api.CodeBadID},
		"time in the future":  {api.ScanRequest{Collection: "docs", AtTime: uint64(c.Clock.Now().Add(time.Hour))}, api.CodeFutureTime},
		"nothing by the name": {api.ScanRequest{Collection: "dcos"}, api.CodeCollectionNotFound},
	} {
		_, _, err := c.Scan("n1", &x.req)
		if CodeOf(err) != x.code {
			t.Errorf("%s: %v, want %d", name, err, x.code)
		}
	}
}

// A node that has not heard that a name was dropped scans the collection of
// that name that there is now, and says so if there is none.
func TestScanOfDropped(t *testing.T) {
	for _, again := range []bool{false, true} {
		c := NewFakeCluster(t, 3, 3)
		Fill(t, c, "users", []string{"old1", "old2"}, 0)
		late, way := c.Late(t)
		var info api.CollectionInfo
		if err := c.Serve("n1", api.KindDropCollection, &api.DropCollectionRequest{Name: "users"}, &info); err != nil {
			t.Fatal(err)
		}
		if again {
			Fill(t, c, "users", []string{"new"}, 0)
		}
		if old, ok := late.View().Collection("users"); !ok || uint32(old.ID) != info.ID || old.Dropping() {
			t.Fatal("n3 has heard of the drop: nothing is tested")
		}
		c.Mu.Lock()
		c.Intercept = func(from, _ placement.NodeID, kind api.Kind) error {
			if from == "n3" && c.Nodes["n1"].Router.PeerHandlers()[kind] != nil {
				way.Hears.Store(true)
			}
			return nil
		}
		c.Mu.Unlock()
		c.GoBy(late)
		docs, _, err := c.Scan("n3", &api.ScanRequest{Collection: "users"})
		switch {
		case again && (err != nil || len(docs) != 1 || docs[0].ID != "new"):
			t.Errorf("the new collection has %v, %v", IdsOf(docs), err)
		case !again && (CodeOf(err) != api.CodeCollectionNotFound || !strings.Contains(err.Error(), "users")):
			t.Errorf("a dropped collection has %v, %v", IdsOf(docs), err)
		}
	}
}

// A time that came from an answer is not in the future, also for a node whose
// clock is an hour behind those that gave it.
func TestTimesOfOtherClocks(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	Fill(t, c, "docs", []string{"a", "b"}, 0)
	docs, last, err := c.Scan("n1", &api.ScanRequest{Collection: "docs"})
	if err != nil || len(docs) != 2 {
		t.Fatal(docs, err)
	}
	n := c.Nodes["n3"]
	o := n.Router.Opts
	for _, ask := range []func() error{
		func() error {
			_, err := c.Get("n3", &api.GetRequest{Collection: "docs", IDs: []string{"a"}, AtTime: last.Time})
			return err
		},
		func() error {
			docs, _, err := c.Scan("n3", &api.ScanRequest{Collection: "docs", AtTime: last.Time})
			if err == nil && len(docs) != 2 {
				t.Errorf("%d documents", len(docs))
			}
			return err
		},
	} {
		o.Clock = hlc.NewClock(func() time.Time { return time.Now().Add(-time.Hour) })
		n.Router = NewFakeNode(o)
		if err := ask(); err != nil {
			t.Error(err)
		}
	}
	// What no clock has reached is.
	ahead := uint64(c.Clock.Now().Add(time.Hour))
	if _, err := c.Get("n3", &api.GetRequest{Collection: "docs", IDs: []string{"a"}, AtTime: ahead}); CodeOf(err) != api.CodeFutureTime {
		t.Error(err)
	} else if no := new(api.Error); !errors.As(err, &no) || no.Version < last.Time || no.Version >= ahead {
		t.Errorf("it says that now is %d; the last write was at %d, and %d is in the future", no.Version, last.Time, ahead)
	}
}

// A node that has not heard of a change of the catalog tells of it all the same,
// if it is asked for what is there now.
func TestFreshCatalog(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	late, way := c.Late(t)
	Fill(t, c, "users", []string{"a"}, 0)
	c.GoBy(late)
	names := func(fresh bool) (names []string, err error) {
		var top api.Topology
		err = c.Serve("n3", api.KindTopology, &api.TopologyRequest{Fresh: fresh}, &top)
		for _, x := range top.Collections {
			names = append(names, x.Name)
		}
		return names, err
	}
	if list, err := names(false); err != nil || len(list) != 0 {
		t.Fatalf("n3 has heard of the collection, nothing is tested: %v, %v", list, err)
	}
	if list, err := names(true); CodeOf(err) != api.CodeUnavailable {
		t.Errorf("n3 reaches nobody, and tells what is there now: %v, %v", list, err)
	}
	way.Hears.Store(true)
	if list, err := names(true); err != nil || !slices.Equal(list, []string{"users"}) {
		t.Errorf("asked for what is there now, n3 tells %v, %v", list, err)
	}
}
