package node

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// An erasure ends the cursors that may hold its documents, and no others.
func TestErasureEndsOpenCursors(t *testing.T) {
	t.Parallel()
	d, ctx := startDev(t, t.TempDir(), 1), t.Context()
	defer stopDev(t, d)
	ask, db := mongoClient(t, d.MongoAddrs()[0]), dial(t, d)
	const documents = `"documents":[{"_id":1,"by":"bob"},{"_id":2,"by":"ada"},{"_id":3,"by":"eve"}]}`
	mongoAnswers(t, ask, []answer{
		{`{"insert":"c",` + documents, `{"n":3,`},
		{`{"insert":"other",` + documents, `{"n":3,`},
		{`{"create":"v","viewOn":"c","pipeline":[]}`, `"ok":1.0`},
	})
	open := func(collection, command string) (getMore string) {
		t.Helper()
		var reply struct{ Cursor struct{ ID json.Number } }
		text := ask(fmt.Sprintf(command, collection))
		if err := json.Unmarshal([]byte(text), &reply); err != nil || reply.Cursor.ID == "0" {
			t.Fatalf("no cursor: %s", text)
		}
		return fmt.Sprintf(`{"getMore":{"$numberLong":%q},"collection":%q,"$db":"shop"}`, reply.Cursor.ID, collection)
	}
	const (
		find = `{"find":%q,"batchSize":1,"$db":"shop"}`
		join = `{"aggregate":%q,"pipeline":[{"$lookup":{"from":"c","localField":"_id","foreignField":"_id","as":"x"}}],` +
			`"cursor":{"batchSize":1},"$db":"shop"}`
	)
	ended, unaffected := []string{open("c", find), open("v", find), open("other", join)}, open("other", find)

	selectors := []client.Selector{{Collection: "shop.c", Path: "by", Values: []any{"ada"}}}
	job, err := db.Erase(ctx, selectors, client.EraseOptions{KeepFiles: true})
	if err == nil {
		job, err = db.WaitJob(ctx, job.ID, nil)
	}
	if err != nil || job.State != api.JobSucceeded {
		t.Fatalf("%+v, %v", job, err)
	}
	for i, getMore := range ended {
		if got := ask(getMore); !strings.Contains(got, `"code":175`) || !strings.Contains(got, "erased") {
			t.Errorf("cursor %d: %s", i, got)
		}
	}
	for _, getMore := range []string{unaffected, open("c", find)} {
		if got := ask(getMore); !strings.Contains(got, `"eve"`) {
			t.Errorf("a cursor without erased documents: %s", got)
		}
	}
}
