package exec

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine/mutate"
	. "github.com/impossibledb/idb/router/routertest"
)

// History and old versions, by version and by time, from every node.
func TestHistory(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	var times []uint64
	for i := range 5 {
		r := c.Put("n1", "users", "a", M{"n": i})
		if r.Error != nil {
			t.Fatal(r.Error)
		}
		times = append(times, r.Time)
	}
	c.One("n1", "users", api.WriteItem{Op: api.OpDelete, ID: "a"})
	r := c.One("n2", "users", api.WriteItem{Op: api.OpRestore, ID: "a", RestoreVersion: 2})
	if r.Error != nil {
		t.Fatal(r.Error)
	}
	for _, node := range c.Ids {
		var h api.HistoryReply
		if err := c.Serve(node, api.KindHistory, &api.HistoryRequest{Collection: "users", ID: "a", Limit: 4}, &h); err != nil {
			t.Fatal(err)
		}
		if len(h.Versions) != 4 || !h.More || h.Versions[0].Version != r.Version || !h.Versions[1].Deleted {
			t.Errorf("%s: %+v", node, h)
		}
		var rest api.HistoryReply
		if err := c.Serve(node, api.KindHistory, &api.HistoryRequest{Collection: "users", ID: "a", Before: h.Versions[3].Version}, &rest); err != nil {
			t.Fatal(err)
		}
		if len(rest.Versions) != 3 || rest.More || rest.Versions[2].Version != 1 {
			t.Errorf("%s: %+v", node, rest)
		}
		for i, at := range times {
			got, err := c.Get(node, &api.GetRequest{Collection: "users", IDs: []string{"a"}, AtTime: at})
			if err != nil || got.Results[0].Error != nil || got.Results[0].Doc.Version != uint64(i+1) {
				t.Errorf("%s at time %d: %+v %v", node, i, got, err)
			}
			got, err = c.Get(node, &api.GetRequest{Collection: "users", IDs: []string{"a"}, AtVersion: uint64(i + 1)})
			if err != nil || got.Results[0].Error != nil || got.Results[0].Doc.UpdatedAt != at {
				t.Errorf("%s at version %d: %+v %v", node, i+1, got, err)
			}
		}
	}
	for _, x := range []struct {
		req  api.GetRequest
		code api.Code
		text string
	}{
		{api.GetRequest{IDs: []string{"a"}, AtVersion: 99}, api.CodeVersionNotFound, "users/a: has no version 99 (list its history)"},
		{api.GetRequest{IDs: []string{"a"}, AtTime: times[0] - 1}, api.CodeVersionNotFound, "users/a: did not exist at 20"},
		{api.GetRequest{IDs: []string{"a"}, AtTime: 5, AtVersion: 5}, api.CodeBadRequest, "not both"},
		{api.GetRequest{IDs: []string{"a"}, AtTime: uint64(c.Clock.Now().Add(time.Minute))}, api.CodeFutureTime, "in the future"},
		{api.GetRequest{}, api.CodeBadRequest, "no IDs"},
	} {
		x.req.Collection = "users"
		got, err := c.Get("n3", &x.req)
		if err == nil && got.Results[0].Error != nil {
			err = got.Results[0].Error
		}
		var refusal *api.Error
		if !errors.As(err, &refusal) || refusal.Code != x.code || !strings.Contains(refusal.Message, x.text) {
			t.Errorf("%+v: %v, want %d %q", x.req, err, x.code, x.text)
		}
	}
	var h api.HistoryReply
	if err := c.Serve("n1", api.KindHistory, &api.HistoryRequest{Collection: "users", ID: "never"}, &h); CodeOf(err) != api.CodeNotFound {
		t.Error(err)
	}
}

// An answer never outgrows a frame: what has no room is left out, and says so
// where it matters.
func TestAnswersAreBounded(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	var ids []string
	for i := range 420 {
		ids = append(ids, strings.Repeat("d", 1+i%3)+"-"+string(rune('a'+i%26))+strings.Repeat("x", i/26))
	}
	Fill(t, c, "docs", ids, 60_000)
	for _, node := range c.Ids {
		reply, err := c.Get(node, &api.GetRequest{Collection: "docs", IDs: ids})
		if err != nil {
			t.Fatal(err)
		}
		size, left := 0, 0
		for _, r := range reply.Results {
			size += len(r.Doc.Body)
			if r.Error != nil {
				left++
				if r.Error.Code != api.CodeFrameTooLarge {
					t.Fatal(r.Error)
				}
			}
		}
		if size > maxGetBytes || size < maxGetBytes/2 || left == 0 {
			t.Errorf("%s: %d bytes, %d left out", node, size, left)
		}
		req := &api.WriteRequest{Collection: "docs"}
		for _, id := range ids {
			req.Items = append(req.Items, api.WriteItem{Op: api.OpUpdate, ID: id, Body: Body(t, M{"$set": M{"n": 1}}), ReturnDoc: true})
		}
		written, err := c.Write(node, req)
		if err != nil {
			t.Fatal(err)
		}
		size, left = 0, 0
		for i, r := range written.Results {
			if r.Error != nil || r.Version < 2 {
				t.Fatalf("item %d: %+v %v", i, r, r.Error)
			}
			if size += len(r.Doc); len(r.Doc) == 0 {
				left++
			}
		}
		if size > mutate.MaxReturnedBytes || left == 0 {
			t.Errorf("%s: %d bytes returned, %d left out", node, size, left)
		}
	}
}
