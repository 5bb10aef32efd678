package feature_test

import (
	"reflect"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

// liveNames lists the collections, without the one that has checkpoints.
func (c *jobCluster) liveNames() (names []string) {
	for x := range c.Places.View().Collections.All() {
		if !x.Dropping() && x.Name != api.SessionRecords {
			names = append(names, x.Name)
		}
	}
	return names
}

func (c *jobCluster) createIndex(collection, field string) {
	spec := routertest.By(field)
	spec.Name = field
	id := c.engines[0].NewRequestID()
	c.Place(placement.Command{CreateIndex: &placement.CreateIndex{Request: id, Collection: collection, Spec: spec, Time: id.Time}})
	c.ReconcileIndexes(c.t)
}

func TestBranch(t *testing.T) {
	c := newJobCluster(t, 300)
	c.Put("n1", "items", "d1", routertest.M{"n": 1})
	c.Put("n1", "other", "x", routertest.M{"n": 1})
	c.createIndex("items", "n")
	at := c.now()
	then, _, _ := c.Scan("n1", &api.ScanRequest{Collection: "items"})
	want := c.bodies("items", 0)
	c.Put("n1", "items", "d2", routertest.M{"n": 2})
	c.remove("items", "d3")
	c.createIndex("items", "later")

	c.runJobs(0)
	id := c.submitArgs(api.JobBranch, api.BranchArgs{Name: "trial", Collections: []string{"items", "other"}, At: at})
	routertest.Until(t, "the job ends", func() bool {
		c.ReconcileIndexes(t)
		names := c.liveNames()
		if slices.Contains(names, "trial.items") != slices.Contains(names, "trial.other") {
			t.Errorf("a part of the branch is visible: %v", names)
		}
		return !c.Places.View().Job(id).Active()
	})
	if info := c.await(id, api.JobSucceeded); info.Value("copied") != 301 || info.Value("snapshotAt") != at {
		t.Errorf("result: %+v", info)
	}
	c.checkBodies("trial.items", want)
	copied, _, _ := c.Scan("n1", &api.ScanRequest{Collection: "trial.items"})
	if !slices.EqualFunc(then, copied, func(a, b api.Document) bool { return a.Version == b.Version && a.CreatedAt == b.CreatedAt }) {
		t.Error("the copies have other versions or creation times")
	}
	branch, _ := c.Places.View().Collection("trial.items")
	if len(branch.Indexes) != 1 || branch.Indexes[0].Spec.Name != "n" || !branch.Indexes[0].Usable() {
		t.Errorf("indexes: %+v", branch.Indexes)
	}

	source := c.bodies("items", 0)
	c.Put("n1", "trial.items", "d4", routertest.M{"n": 4})
	c.checkBodies("items", source)
	c.Put("n1", "items", "d5", routertest.M{"n": 5})
	want["d4"] = `{"n":4}`
	c.checkBodies("trial.items", want)

	for _, tc := range []struct {
		args api.BranchArgs
		want api.Code
	}{
		{api.BranchArgs{Name: "trial", Collections: []string{"other"}}, api.CodeCollectionExists},
		{api.BranchArgs{Name: "a.b", Collections: []string{"other"}}, api.CodeBadCollection},
		{api.BranchArgs{Name: "system", Collections: []string{"other"}}, api.CodeBadCollection},
		{api.BranchArgs{Name: "b", Collections: []string{"other", "other"}}, api.CodeBadCollection},
		{api.BranchArgs{Name: "b", Collections: []string{"other", "trial.items"}}, api.CodeBadCollection},
		{api.BranchArgs{Name: "b", Collections: []string{api.SessionRecords}}, api.CodeBadCollection},
		{api.BranchArgs{Name: "b", Collections: []string{"missing"}}, api.CodeCollectionNotFound},
		{api.BranchArgs{Name: "b", Collections: []string{"trial.items"}, At: at}, api.CodeHistoryExpired},
		{api.BranchArgs{Name: "b"}, api.CodeTooManyItems},
	} {
		raw, _ := doc.Form2.Marshal(tc.args)
		if _, e := c.engines[0].NewSession(nil).SubmitJob(t.Context(), &api.JobSubmission{ID: "bad", Kind: api.JobBranch, Args: raw}); e == nil || e.Code != tc.want {
			t.Errorf("%+v: %v, want code %d", tc.args, e, tc.want)
		}
	}
}

func TestCanceledBranchLeavesNothing(t *testing.T) {
	c := newJobCluster(t, 10)
	c.createIndex("items", "n")
	c.runJobs(0)
	id := c.submitArgs(api.JobBranch, api.BranchArgs{Name: "trial", Collections: []string{"items"}})
	entry := c.Places.View().Job(id)
	routertest.Until(t, "the copy exists", func() bool { return len(c.liveNames()) == 2 }) // nothing builds its index
	if _, e := engine.Do[*api.JobsReply](t.Context(), c.engines[1].NewSession(nil), api.KindJobs, &api.JobsRequest{Cancel: id}); e != nil {
		t.Fatal(e)
	}
	c.await(id, api.JobCanceled)
	late := c.Place(placement.Command{CreateCopy: &placement.CreateCopy{Run: entry.Run, Name: api.TemporaryPrefix + "late"}})
	if names := c.liveNames(); !reflect.DeepEqual(names, []string{"items"}) || late.Err() == nil {
		t.Errorf("collections: %v", names)
	}
}
