package engine

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/headroom"
	"github.com/impossibledb/idb/router/memory"
	"github.com/impossibledb/idb/router/routertest"
)

// A read of a large document is denied while the pool is used up, on the leader's node and on another one.
func TestLargeDocumentsAreAdmitted(t *testing.T) {
	routertest.InVirtualTime(t, func(t *testing.T) {
		c := routertest.NewFakeCluster(t, 2, 1)
		for _, n := range c.Nodes {
			n.Router.Opts.MaxDocument = api.MaxDocumentBytes
		}
		began := c.Put("n1", "c", "small", routertest.M{}).Time
		if r := c.Put("n1", "c", "large", routertest.M{"s": strings.Repeat("x", 2*headroom.LargeDocument)}); r.Error != nil {
			t.Fatal(r.Error)
		}
		discard := func(api.Message) error { return nil }
		for name, read := range map[string]func(context.Context, *Session) *api.Error{
			"find": func(ctx context.Context, s *Session) *api.Error {
				_, e := s.Find(ctx, &api.FindRequest{Collection: "c", Filter: routertest.Value(t, `{"n":null}`)}, discard)
				return e
			},
			"scan": func(ctx context.Context, s *Session) *api.Error {
				_, e := s.Scan(ctx, &api.ScanRequest{Collection: "c"}, discard)
				return e
			},
			"feed": func(ctx context.Context, s *Session) *api.Error {
				_, e := s.WatchByID(ctx, &api.WatchRequest{Collection: "c", After: began}, 0)
				return e
			},
		} {
			for _, node := range c.Ids {
				e := routertest.Component[*Engine](c.Nodes[node].Router)
				e.Memory.Documents = memory.NewPool(64 << 20)
				e.Memory.Documents.Grant(64<<20, 0)
				try := func() *api.Error {
					ctx, share := e.WithShare(t.Context())
					defer share.Release()
					return read(ctx, e.NewSession(nil))
				}
				if err := try(); err == nil || err.Code != api.CodeOverloaded {
					t.Errorf("a %s on %s without memory: %v", name, node, err)
				}
				time.AfterFunc(time.Second, func() { e.Memory.Documents.Release(64 << 20) })
				if err := try(); err != nil {
					t.Errorf("a %s on %s that has waited: %v", name, node, err)
				}
			}
		}
	})
}

func TestUpdateReturnsTheLargestDocument(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 1)
	c.Nodes["n1"].Router.Opts.MaxDocument = api.MaxDocumentBytes
	const size = api.MaxDocumentBytes - 100
	c.Put("n1", "c", "a", routertest.M{"s": strings.Repeat("x", size)})
	r := c.One("n1", "c", api.WriteItem{Op: api.OpUpdate, ID: "a", Body: routertest.Value(t, `{"$inc":{"n":1}}`), ReturnDoc: true})
	if r.Error != nil || len(r.Doc) < size {
		t.Errorf("a document of %d bytes, %v", len(r.Doc), r.Error)
	}
}
