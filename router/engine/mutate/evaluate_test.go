package mutate

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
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
