package balance

import (
	"reflect"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

func TestGrower(t *testing.T) {
	for name, tc := range map[string]struct {
		nodes, groups int
		fixed, down   bool
		building      bool
		gib           float64 // of all documents
		busy          float64 // share of the time in Apply
		want          int
	}{
		"small":               {nodes: 3, groups: 1, gib: 15, busy: 0.7, want: 1},
		"more nodes":          {nodes: 5, groups: 1, want: 5},
		"large":               {nodes: 3, groups: 2, gib: 33, want: 4},
		"busy":                {nodes: 3, groups: 1, busy: 0.9, want: 2},
		"busy with an index":  {nodes: 3, groups: 1, busy: 0.9, building: true, want: 1},
		"busy on every node":  {nodes: 3, groups: 12, busy: 0.9, want: 12},
		"few partitions":      {nodes: 3, groups: 10, gib: 1000, want: 31},
		"two partitions each": {nodes: 3, groups: 6, gib: 100, want: 16},
		"fixed":               {nodes: 5, groups: 1, gib: 100, fixed: true, want: 1},
		"a node is down":      {nodes: 5, groups: 1, down: true, want: 1},
	} {
		t.Run(name, func(t *testing.T) {
			x := newModel(t, 1, tc.nodes, tc.groups, 31, Options{})
			x.do(placement.Command{SetAutoGroups: &placement.SetAutoGroups{Request: x.request(), On: !tc.fixed}})
			if tc.building {
				spec := api.IndexSpec{Name: "n", Version: 2, Fields: []api.IndexField{{Path: "n"}}}
				x.do(placement.Command{CreateCollection: &placement.CreateCollection{Request: x.request(), Name: "c"}})
				x.do(placement.Command{CreateIndex: &placement.CreateIndex{Request: x.request(), Collection: "c", Spec: spec}})
			}
			for p := range x.size {
				x.size[p].Bytes = tc.gib * (1 << 30) / 31
			}
			g := NewGrower(Options{})
			for elapsed := time.Duration(0); elapsed < 2*time.Minute; elapsed += 5 * time.Second {
				reports := x.reports()
				reports[0].Applying = []Applying{{Group: 1, Total: time.Duration(tc.busy * float64(elapsed)).Round(time.Microsecond)}}
				sent, err := ReadReport(reports[0].Node, reports[0].Append(nil))
				if err != nil || !reflect.DeepEqual(sent.Applying, reports[0].Applying) {
					t.Fatalf("the report arrives as %+v, %v", sent, err)
				}
				if tc.down {
					reports = reports[:tc.nodes-1]
				}
				c, reason := g.Step(x.now.Add(elapsed), x.m.View(), reports)
				if c == nil {
					continue
				}
				if r := x.do(*c); r.Code != api.CodeOK || reason == "" || elapsed < 30*time.Second {
					t.Fatalf("after %v, because %q: %+v", elapsed, reason, r)
				}
				if r := x.do(*c); r.Code == api.CodeOK {
					t.Fatal("a second attempt is carried out too")
				}
			}
			if got := len(x.m.View().Groups); got != tc.want {
				t.Errorf("%d shard groups, want %d", got, tc.want)
			}
		})
	}
}

// A plan that arrives after an operator has fixed the number is rejected.
func TestGrowAfterFixing(t *testing.T) {
	x := newModel(t, 1, 3, 1, 31, Options{})
	plan, err := x.m.View().PlanResize(2, nil)
	if err != nil {
		t.Fatal(err)
	}
	if r := x.do(placement.Command{Grow: &placement.Grow{Plan: *plan}}); r.Code == api.CodeOK {
		t.Error("a cluster with a fixed number of groups has grown")
	}
}
