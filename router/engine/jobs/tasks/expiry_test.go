package tasks

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/mutate"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
)

// tooMany are values of which an index would have more keys than it may have of a document.
func tooMany() string {
	var b strings.Builder
	for i := range index.MaxKeys + 1 {
		fmt.Fprint(&b, i, ",")
	}
	return b.String()
}

// expire runs one round of the TTL jobs in the groups that a node leads, and counts the deleted documents.
func (r *Tasks) expire(ctx context.Context, day TimeOfDay) (deleted int, err error) {
	r.TimeOfDay = day
	v, err := r.Opts.Placement.Refresh(ctx)
	for _, job := range r.ttlJobs(v) {
		for _, id := range job.Spec().Groups {
			if g, notLeader := r.LocalLeader(id); notLeader == nil && err == nil {
				var n int
				n, err = expireGroup(ctx, job.(ttlJob), g)
				deleted += n
			}
		}
	}
	return deleted, err
}

func expireGroup(ctx context.Context, job ttlJob, g router.Group) (deleted int, err error) {
	for from := []byte{}; from != nil && err == nil; {
		var n int
		n, from, err = job.deleteBatch(ctx, g, from)
		deleted += n
	}
	return deleted, err
}

// TestExpiry: documents go when their earliest date is so long ago, and others stay.
func TestExpiry(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	date := func(ago time.Duration) string {
		return fmt.Sprintf(`{"$date":%q}`, now.Add(-ago).Format(time.RFC3339Nano))
	}
	many := tooMany()
	for id, seen := range map[string]string{
		"gone at last": date(time.Hour), "gone long ago": date(1000 * time.Hour), "gone by one of many": "[" + date(time.Minute) + "," + date(2*time.Hour) + `,"x"]`,
		"gone among too many": "[" + many + date(2*time.Hour) + "]",
		"young":               date(time.Hour - time.Second), "future": date(-time.Hour), "text": `"2020-01-01T00:00:00Z"`, "number": "5", "null": "null", "none": "[]",
		"young among too many": "[" + many + date(time.Minute) + "]",
	} {
		c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: id, Body: Value(t, `{"seen":`+seen+`}`)})
	}
	c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: "missing", Body: Value(t, `{}`)})
	spec := By("-seen")
	spec.Expires, spec.ExpireAfter = true, 3600
	c.CreateIndex(t, "items", spec)
	expire := func(sure bool) (n int) {
		for _, node := range c.Nodes {
			k, err := Component[*Tasks](node.Router).expire(t.Context(), func() (time.Time, bool) { return now, sure })
			if err != nil {
				t.Fatal(err)
			}
			n += k
		}
		return n
	}
	if n := expire(false); n != 0 {
		t.Errorf("%d documents expired while no time was sure", n)
	}
	if n := expire(true); n != 4 {
		t.Errorf("%d documents expired, want 4", n)
	}
	ids, _, _ := c.All(t, &api.FindRequest{Collection: "items"})
	if want := []string{"future", "missing", "none", "null", "number", "text", "young", "young among too many"}; !slices.Equal(ids, want) {
		t.Errorf("left are %q, want %q", ids, want)
	}
	// The index is changed, and dropped.
	change := func(x *api.ChangeIndexRequest) {
		x.Collection, x.Name = "items", "seen_-1"
		if err := c.Serve("n1", api.KindChangeIndex, x, new(api.IndexInfo)); err != nil {
			t.Fatal(err)
		}
	}
	change(&api.ChangeIndexRequest{Change: api.ExpireIndex, After: 7200})
	if now = now.Add(time.Minute); expire(true) != 0 {
		t.Error("documents expire before their new time")
	}
	if now = now.Add(2 * time.Hour); expire(true) != 2 {
		t.Error("documents do not expire at their new time")
	}
	change(&api.ChangeIndexRequest{Change: api.DropIndex})
	if now = now.Add(100 * time.Hour); expire(true) != 0 {
		t.Error("documents expire by an index that was dropped")
	}
}

// TestExpiryLooksAgain: a document that was written since its date was looked at stays.
func TestExpiryLooksAgain(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	old := Value(t, `{"seen":{"$date":"2020-01-01T00:00:00Z"}}`)
	c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: "a", Body: old})
	c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: "b", Body: old})
	spec := By("seen")
	spec.Expires = true
	c.CreateIndex(t, "items", spec)
	r, v := c.Nodes["n1"].Router, c.Places.View()
	coll, _ := v.Collection("items")
	g, _ := r.Opts.Groups.Group(v.Groups[0].ID)
	e := expiring{r: Component[*Tasks](r), g: g, c: coll, x: &coll.Indexes[0], epoch: v.Epoch}
	items, err := e.find(t.Context(), time.Now())
	if err != nil || len(items) != 2 {
		t.Fatalf("%d documents have expired, %v", len(items), err)
	}
	c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: "a", Body: Value(t, `{"seen":{"$date":"2090-01-01T00:00:00Z"}}`)})
	if _, e := Component[*mutate.Writer](r).InternalWrite(t.Context(), &api.WriteRequest{Collection: "items", Number: uint32(coll.ID), Direct: true, Items: items}); e != nil {
		t.Fatal(e)
	}
	if ids, _, _ := c.All(t, &api.FindRequest{Collection: "items"}); !slices.Equal(ids, []string{"a"}) {
		t.Errorf("left are %q, want a, which was written in time", ids)
	}
}

// rowsRead counts what snapshots of a group have read.
type rowsRead struct {
	router.Group
	rows uint64
}

type countedRows struct {
	fsm.Snapshot
	of *rowsRead
}

func (g *rowsRead) Snapshot(ctx context.Context, at hlc.Timestamp, f fsm.Footprint) (fsm.Snapshot, error) {
	s, err := g.Group.Snapshot(ctx, at, f)
	return countedRows{s, g}, err
}

func (s countedRows) Close() {
	s.of.rows += s.Cost().Rows
	s.Snapshot.Close()
}

// TestExpiryGoesOn: a round does not pass what it has deleted again, for that stays in the index as
// long as the history. Half of the documents have one date.
func TestExpiryGoesOn(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	const docs = 20 * expiryBatch
	req := &api.WriteRequest{Collection: "items"}
	for i := range docs {
		seen := time.Date(2020, 1, 1, 0, 0, max(0, i-docs/2), 0, time.UTC).Format(time.RFC3339)
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(i), Body: Value(t, `{"seen":{"$date":"`+seen+`"}}`)})
	}
	if _, err := c.Write("n1", req); err != nil {
		t.Fatal(err)
	}
	spec := By("seen")
	spec.Expires = true
	c.CreateIndex(t, "items", spec)
	r, v := c.Nodes["n1"].Router, c.Places.View()
	coll, _ := v.Collection("items")
	g, _ := r.Opts.Groups.Group(v.Groups[0].ID)
	read := &rowsRead{Group: g}
	tasks := Component[*Tasks](r)
	tasks.TimeOfDay = func() (time.Time, bool) { return time.Now(), true }
	n, err := expireGroup(t.Context(), ttlJob{tasks, v, coll, &coll.Indexes[0]}, read)
	if err != nil || n != docs {
		t.Fatalf("%d documents have expired, %v", n, err)
	}
	if read.rows > 10*docs {
		t.Errorf("%d rows were read for %d documents", read.rows, docs)
	}
}

// TestExpiryAmongMany: of documents with too many values for an index some are looked at in each round,
// and not the same ones each time.
func TestExpiryAmongMany(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	many := tooMany()
	for i := range expiryBatch + 50 {
		c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("a", i), Body: Value(t, `{"seen":[`+many+`{"$date":"2090-01-01T00:00:00Z"}]}`)})
	}
	last := "z"
	for n := c.Places.View().Partitions(); api.Partition("items", "", last, n) != n-1; {
		last += "z"
	}
	c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: last, Body: Value(t, `{"seen":[`+many+`{"$date":"2020-01-01T00:00:00Z"}]}`)})
	spec := By("seen")
	spec.Expires = true
	c.CreateIndex(t, "items", spec)
	for range 100 {
		n, err := Component[*Tasks](c.Nodes["n1"].Router).expire(t.Context(), func() (time.Time, bool) { return time.Now(), true })
		if err != nil {
			t.Fatal(err)
		}
		if n == 1 {
			return
		}
	}
	t.Error("a document that others stand before never expires")
}

// TestExpiryEndsWithGlobalIndex: groups keep a global index for a while after it was dropped. No document
// expires by it any more.
func TestExpiryEndsWithGlobalIndex(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: "old", Body: Value(t, `{"seen":{"$date":"2020-01-01T00:00:00Z"}}`)})
	spec := By("seen")
	spec.Global, spec.Expires, spec.ExpireAfter = true, true, 1<<31-1
	c.CreateIndex(t, "items", spec)
	r := c.Nodes["n1"].Router
	later := func() (time.Time, bool) { return time.Date(2120, 1, 1, 0, 0, 0, 0, time.UTC), true }
	for x, _ := c.Places.View().Collection("items"); !x.Indexes[0].Usable(); x, _ = c.Places.View().Collection("items") {
		r.BuildUnique(t.Context(), c.Places.View())
		c.ReconcileIndexes(t)
	}
	if err := c.Serve("n1", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: "seen_1", Change: api.DropIndex}, new(api.IndexInfo)); err != nil {
		t.Fatal(err)
	}
	if x, _ := c.Places.View().Collection("items"); len(x.Indexes) != 1 || !x.Indexes[0].Dropped {
		t.Fatalf("%+v", x.Indexes)
	}
	if n, err := Component[*Tasks](r).expire(t.Context(), later); n != 0 || err != nil {
		t.Errorf("%d documents expired by an index that was dropped, %v", n, err)
	}
}

// The loop that deletes expired documents ends with its context, or a node could not shut down.
func TestExpireEnds(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: "a", Body: Value(t, `{}`)})
	spec := By("seen")
	spec.Expires = true
	c.CreateIndex(t, "items", spec)
	for _, node := range c.Nodes {
		ctx, cancel := context.WithCancel(t.Context())
		tasks, runner := Component[*Tasks](node.Router), Component[*jobs.Runner](node.Router)
		tasks.TimeOfDay = func() (time.Time, bool) {
			cancel() // in the middle of a round
			return time.Time{}, false
		}
		runner.Register("ttl", tasks.ttlJobs)
		runner.Run(ctx)
	}
}

// A standby gets the deletes of its primary.
func TestNoExpiryOnStandby(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: "a", Body: Value(t, `{}`)})
	spec := By("seen")
	spec.Expires = true
	c.CreateIndex(t, "items", spec)
	for version, standby := range []bool{true, false} {
		c.Place(placement.Command{SetLinks: &placement.SetLinks{Request: c.RequestID(), Links: placement.Links{Version: uint64(version), Standby: standby}}})
		if n := len(Component[*Tasks](c.Nodes["n1"].Router).ttlJobs(c.Places.View())); (n == 0) != standby {
			t.Errorf("standby: %v, and %d jobs", standby, n)
		}
	}
}

// TestExpiryChecksCatalog: a leader that has not yet heard of a longer lifetime deletes nothing.
func TestExpiryChecksCatalog(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	c.One("n1", "items", api.WriteItem{Op: api.OpPut, ID: "a", Body: Value(t, `{"seen":{"$date":"2020-01-01T00:00:00Z"}}`)})
	spec := By("seen")
	spec.Expires = true
	c.CreateIndex(t, "items", spec)
	tasks := Component[*Tasks](c.Nodes["n1"].Router)
	tasks.TimeOfDay = func() (time.Time, bool) { return time.Now(), true }
	stale := tasks.ttlJobs(c.Places.View())[0].(ttlJob)
	if err := c.Serve("n1", api.KindChangeIndex, &api.ChangeIndexRequest{Collection: "items", Name: "seen_1", Change: api.ExpireIndex, After: 1<<31 - 1}, new(api.IndexInfo)); err != nil {
		t.Fatal(err)
	}
	g, _ := tasks.LocalLeader(1)
	if n, err := expireGroup(t.Context(), stale, g); n != 0 || err != nil {
		t.Errorf("%d documents expired by the former lifetime, %v", n, err)
	}
}

// TestExpiryObservesReferences: more restricted documents than one batch has do not hide a later one.
func TestExpiryObservesReferences(t *testing.T) {
	InVirtualTime(t, func(t *testing.T) {
		c := NewFakeCluster(t, 1, 1)
		req := &api.WriteRequest{Collection: "items"}
		var held []string
		for i := range expiryBatch + 2 {
			seen := time.Date(1990, 1, 1, 0, 0, i, 0, time.UTC).Format(time.RFC3339)
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(i), Body: Value(t, `{"seen":{"$date":"`+seen+`"}}`)})
			held = append(held, fmt.Sprint(i))
		}
		if _, err := c.Write("n1", req); err != nil {
			t.Fatal(err)
		}
		c.Put("n1", "carts", "a", map[string]any{"items": held[:expiryBatch+1]})
		spec := By("seen")
		spec.Expires = true
		c.CreateIndex(t, "items", spec)
		c.CreateIndex(t, "carts", By("items"))
		body := reference.Encode([]reference.Reference{{Field: "items", To: "items", OnDelete: reference.Restrict}})
		c.Place(placement.Command{SetPolicy: &placement.SetPolicy{Request: c.RequestID(), Collection: "carts", Change: api.PolicyChange{Kind: api.PolicyReferences, Body: body}}})
		n, err := Component[*Tasks](c.Nodes["n1"].Router).expire(t.Context(), func() (time.Time, bool) { return time.Now(), true })
		if n != 1 || err != nil {
			t.Errorf("%d documents expired, want the one that is not referenced; %v", n, err)
		}
	})
}

// The copies of a branch get their references after their indexes.
func TestTemporaryCollectionsDoNotExpire(t *testing.T) {
	ttl := []placement.Index{{ID: 1, Spec: api.IndexSpec{Name: "ttl", Expires: true}}}
	for name, want := range map[string]int{"users": 1, api.TemporaryPrefix + "users": 0} {
		all := placement.NewCollections(placement.Collection{ID: 1, Name: name, Indexes: ttl})
		if got := len(new(Tasks).ttlJobs(placement.NewView(&placement.State{Collections: all}))); got != want {
			t.Errorf("%s has %d TTL jobs", name, got)
		}
	}
}
