package mutate

import (
	"context"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/commit"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// A refusal that rests on a document that was not there is not kept if the
// document has come and gone since: it may have been what held the value.
func TestRefusalOfWhatCameAndWent(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	c.Put("n1", "users", "other", M{})
	r := c.Nodes["n1"].Router
	v := c.Places.View()
	users, _ := v.Collection("users")
	for _, tc := range []struct {
		name       string
		comesFirst bool
		changes    []api.WriteItem
		again      bool
	}{
		{name: "nothing happened"},
		{"it came and went", false, []api.WriteItem{{Op: api.OpPut, Body: Body(t, M{"v": 1})}, {Op: api.OpDelete}}, true},
		{"it came", false, []api.WriteItem{{Op: api.OpPut, Body: Body(t, M{"v": 1})}}, true},
		{"it was there, and is still", true, nil, false},
		{"it was there, and was written", true, []api.WriteItem{{Op: api.OpPut, Body: Body(t, M{"v": 2})}}, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			id := "doc " + tc.name
			if tc.comesFirst {
				c.Put("n1", "users", id, M{"v": 1})
			}
			p := router.PartitionOf(v, users, id)
			g, _ := r.Opts.Groups.Group(v.Owner(p))
			b := &batch{r: Component[*Writer](r), view: v, coll: users, req: &api.WriteRequest{Collection: "users"}}
			w := &evaluatedWrite{b: b, g: g, item: &api.WriteItem{ID: id, Op: api.OpPut, RequestID: c.RequestID()}, key: fsm.ReadKey{
				Partition: p, Epoch: v.Epoch, Collection: users.ID, ID: id,
			}}
			seen, since, _, _, err := w.read(t.Context(), false)
			if err != nil || (seen.Version != 0) != tc.comesFirst {
				t.Fatalf("read: %+v %v", seen, err)
			}
			for _, item := range tc.changes {
				item.ID = id
				if res := c.One("n1", "users", item); res.Error != nil {
					t.Fatal(res.Error)
				}
			}
			still := w.unchanged(hlc.Timestamp(seen.UpdatedAt), since)
			o, again := w.reject(t.Context(), w.transaction(), &still, &fsm.RejectedWrite{Code: api.CodeDuplicateValue, Detail: "why"})
			if again != tc.again || o.Err != nil {
				t.Fatalf("begins again: %v, %+v", again, o)
			}
			if !again && (o.Result.Wire.Error == nil || o.Result.Wire.Error.Code != api.CodeDuplicateValue) {
				t.Errorf("the refusal is %+v", o.Result)
			}
		})
	}
}

// undecidedRead is a group whose reads find all prepared transactions undecided, and so do not wait for them.
type undecidedRead struct {
	router.Group
	machine *fsm.Machine
	after   func()
}

func (g undecidedRead) Snapshot(_ context.Context, at hlc.Timestamp, f fsm.Footprint) (fsm.Snapshot, error) {
	return closingSnapshot{g.machine.Read(at, f), g.after}, nil
}

type closingSnapshot struct {
	fsm.Snapshot
	after func()
}

func (s closingSnapshot) Close() {
	s.Snapshot.Close()
	s.after()
}

// A transaction that is undecided when a write finds its document missing can commit below the group's clock. If it
// gives the document the value that the write wants, the write is no duplicate.
func TestOwnValueOfLateCommit(t *testing.T) {
	c := NewFakeCluster(t, 3, 4)
	options := api.CollectionOptions{Unique: []api.Unique{{Fields: []string{"u"}}}}
	create := &api.CreateCollectionRequest{Name: "items", Options: options}
	if err := c.Serve("n1", api.KindCreateCollection, create, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	v := c.Places.View()
	items, _ := v.Collection("items")
	set, body := unique.SetOf(items), Body(t, M{"u": 2})
	home := router.PartitionOf(v, items, "doc")
	r := c.Nodes[c.Groups[v.Owner(home)].Leading()].Router
	other := Component[*Writer](r).commits.NewTransaction(home, v.Epoch, hlc.Timestamp(c.RequestID().Time))
	other.Part(home).Writes = []txn.Write{{Collection: items.ID, ID: "doc", Ops: []txn.Op{{Op: api.OpPut, Body: body}}}}
	_, takes := commit.ValueChanges(set, "doc", nil, body)
	for _, claim := range takes {
		other.AddEntry(v, items, claim, commit.TakeOp(set, &claim, "doc"))
	}
	step := func(x fsm.Txn) txn.Response {
		x.Epoch = v.Epoch
		g := c.Groups[v.Owner(x.Partition)]
		results, err := g.Propose(g.Leading(), fsm.Command{Txn: &x})
		if err != nil {
			t.Fatal(err)
		}
		return *results[0].Txn
	}
	var commitAt hlc.Timestamp
	groups := map[placement.GroupID]bool{}
	for p, part := range other.Parts {
		prepare := &fsm.Prepare{CoordinatorPartition: home + 1, Deadline: hlc.Max, Part: *part}
		vote := step(fsm.Txn{ID: other.ID, Partition: p, Prepare: prepare})
		if vote.State != txn.Prepared {
			t.Fatalf("partition %d votes %+v", p, vote)
		}
		commitAt, groups[v.Owner(p)] = max(commitAt, vote.At), true
	}
	if len(groups) != 2 {
		t.Fatal("the document and its entry are in one group, which validates the document first")
	}
	step(fsm.Txn{ID: txn.ID(c.RequestID()), Partition: home, Push: &fsm.PushTxn{Raise: commitAt + 1}})

	replica, _ := r.Opts.Groups.Group(v.Owner(home))
	g := undecidedRead{replica, c.Groups[v.Owner(home)].Machine, sync.OnceFunc(func() {
		for p := range other.Parts {
			step(fsm.Txn{ID: other.ID, Partition: p, Resolve: &fsm.Resolve{Commit: true, At: commitAt}})
		}
	})}
	put := api.WriteItem{RequestID: c.RequestID(), Op: api.OpPut, ID: "doc", Body: body}
	req := &api.WriteRequest{Collection: "items", Items: []api.WriteItem{put}}
	b := &batch{r: Component[*Writer](r), view: v, coll: items, req: req, results: make([]api.WriteResult, 1)}
	b.writeEvaluated(t.Context(), g, 0, set)
	if res := b.results[0]; res.Error != nil || res.Version != 2 {
		t.Errorf("the put has made version %d, want 2: %v", res.Version, res.Error)
	}
}
