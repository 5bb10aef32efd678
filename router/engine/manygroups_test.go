package engine

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine/pipeline"
	. "github.com/impossibledb/idb/router/routertest"
)

// partsReader counts partial groups. It can run a request for them twice, as after a transient error.
type partsReader struct {
	pipeline.Reader
	repeats  bool
	requests int
	parts    int
}

func (r *partsReader) Find(ctx context.Context, req *api.FindRequest) (*api.FindPage, error) {
	if req.Want != api.WantParts {
		return r.Reader.Find(ctx, req)
	}
	r.requests++
	if r.repeats && r.requests == 1 {
		if _, err := r.Reader.Find(ctx, new(*req)); err != nil {
			return nil, err
		}
	}
	page, err := r.Reader.Find(ctx, req)
	if err == nil {
		r.parts += doc.Raw(page.Values).Len()
	}
	return page, err
}

// Groups that exceed one response count each document once, and need no partial groups from local replicas.
func TestManyGroups(t *testing.T) {
	const want = `{"_id":2,"groups":1000,"sum":1999000}`
	for _, test := range []struct {
		name            string
		shards, keySize int
		repeats         bool
	}{
		{"with one shard group", 1, 6000, false},
		{"with a spill", 1, 25_000, false},
		{"with a repeated request", 1, 6000, true},
		{"with three shard groups", 3, 6000, false},
	} {
		c := NewFakeCluster(t, test.shards, test.shards) // most leaders are on other nodes
		loadJSON(t, c, "c", 2000, func(i int) string { return fmt.Sprintf(`{"k":"%d","n":%d}`, i%1000, i) })
		key := `{"$concat":["$k","` + strings.Repeat("x", test.keySize) + `"]}`
		cur, err := nodeSession(c).Query(t.Context(), pipelineOver(t, "c", `[
			{"$group":{"_id":`+key+`,"ids":{"$addToSet":"$_id"},"sum":{"$sum":"$n"}}},
			{"$group":{"_id":{"$size":"$ids"},"groups":{"$sum":1},"sum":{"$sum":"$sum"}}}]`))
		if err != nil {
			t.Fatal(err)
		}
		reader := &partsReader{Reader: cur.snapshot.Reader, repeats: test.repeats}
		cur.snapshot.Reader = reader
		got, err := cur.Next(t.Context())
		if err != nil || string(got.JSON()) != want {
			t.Errorf("%s: got %s, %v; want %s", test.name, got, err, want)
		}
		cur.Close()
		if reader.requests == 0 || (reader.parts > 0) != test.repeats {
			t.Errorf("%s: %d requests have returned %d partial groups", test.name, reader.requests, reader.parts)
		}
	}
}
