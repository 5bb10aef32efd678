package feature_test

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/routertest"
)

// A job under another ID stands for one that the cluster has forgotten, or that a backup did not have.
func TestMigrationReceipt(t *testing.T) {
	c := newJobCluster(t, 300)
	submit := func(id, receipt string) {
		args := routertest.Value(t, `{"collection":"items","update":{"$inc":{"n":1}},"records":"records","receipt":"`+receipt+`"}`)
		for entry := c.submit(api.JobSubmission{ID: id, Kind: api.JobMigrateUpdate, Args: args}); c.attempt(0, entry) != nil; {
		}
		c.checkVisitedOnce("")
	}
	req := api.WriteRequest{Collection: "records"}
	for _, state := range []string{api.ReceiptStarted, api.ReceiptAbandoned} {
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: state, Body: routertest.Body(t, routertest.M{"state": state})})
	}
	if _, err := c.Write("n1", &req); err != nil {
		t.Fatal(err)
	}
	submit("first", "r")
	submit("again", "r")
	if first, again := c.await("first", api.JobSucceeded), c.await("again", api.JobSucceeded); first.Value("changed") != 300 || again.Value("changed") != 0 {
		t.Errorf("results: %+v, %+v", first, again)
	}
	for state, want := range map[string]string{api.ReceiptStarted: "its progress is lost", api.ReceiptAbandoned: "cannot continue"} {
		submit(state, state)
		if info := c.await(state, api.JobFailed); info.Code != api.CodeMigrationConflict || !strings.Contains(info.Error, want) {
			t.Errorf("%s: %+v", state, info)
		}
	}
}

func TestMigrationCannotWriteSessionRecords(t *testing.T) {
	c := newJobCluster(t, 1)
	args := routertest.Value(t, `{"collection":"items","update":{"$inc":{"n":1}},"records":"`+api.SessionRecords+`","receipt":"r"}`)
	for entry := c.submit(api.JobSubmission{ID: "j", Kind: api.JobMigrateUpdate, Args: args}); c.attempt(0, entry) != nil; {
	}
	if info := c.await("j", api.JobFailed); info.Code != api.CodeBadMigration {
		t.Errorf("got %+v", info)
	}
}
