package native

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	. "github.com/impossibledb/idb/router/routertest"
)

// A write that waits for a leader when its connection ends runs to its end, unless it was canceled or its
// time is up.
func TestWriteOutlivesClient(t *testing.T) {
	update := &api.SessionWriteRequest{Collection: "c", Where: &api.WriteWhere{
		Query: api.FindRequest{Update: Value(t, `{"$inc":{"n":1}}`)}, Batched: true,
	}}
	merge := &api.AggregateRequest{Collection: "c", Pipeline: Value(t, `[{"$set":{"n":1}},{"$merge":"c"}]`), Job: "j"}
	read := &api.AggregateRequest{Collection: "c", Pipeline: Value(t, `[]`)}
	put := &api.WriteRequest{Collection: "c", Items: []api.WriteItem{{Op: api.OpPut, ID: "a", Body: Value(t, `{"n":1}`)}}}
	const never = time.Hour
	for name, tc := range map[string]struct {
		kind            api.Kind
		request         api.Message
		timeout, cancel time.Duration
		want            int
	}{
		"by ID":     {api.KindWrite, put, never, never, 1},
		"by filter": {api.KindSessionWrite, update, never, never, 1},
		"$merge":    {api.KindAggregate, merge, never, never, 1},
		"read":      {api.KindAggregate, read, never, never, 0},
		"timeout":   {api.KindSessionWrite, update, 150 * time.Millisecond, never, 0},
		"canceled":  {api.KindSessionWrite, update, never, 50 * time.Millisecond, 0},
	} {
		t.Run(name, func(t *testing.T) {
			InVirtualTime(t, func(t *testing.T) {
				c := NewFakeCluster(t, 1, 1)
				c.Put("n1", "c", "a", M{"n": 0})
				put.Items[0].RequestID = c.RequestID()
				put.Number, _ = c.Number("n1", "c", false)
				s := wire.NewServer(wire.ServerOptions{
					Handler: Component[*Server](c.Nodes["n1"].Router),
					Hello:   func(*wire.ConnInfo, *api.Hello) (api.HelloReply, *api.Error) { return api.HelloReply{}, nil },
				})
				defer s.Close()
				client, server := net.Pipe()
				go func() { _ = s.ServeConn(server) }() // ends with Close
				conn := wire.NewConn(client, wire.ConnOptions{})
				if _, err := conn.Handshake(t.Context(), api.Hello{}); err != nil {
					t.Fatal(err)
				}

				c.Groups[1].SetLeader("")
				ctx, cancel := context.WithTimeout(t.Context(), tc.timeout)
				defer cancel()
				defer time.AfterFunc(tc.cancel, cancel).Stop()
				time.AfterFunc(100*time.Millisecond, func() { _ = conn.Close() })
				_, _ = conn.Call(ctx, tc.kind, api.Append(nil, tc.request)) // there is no response
				_ = conn.Close()
				time.Sleep(100 * time.Millisecond)
				if n := s.Stats().InFlight; n != int64(tc.want) {
					t.Errorf("%d requests still run, want %d", n, tc.want)
				}

				time.AfterFunc(time.Second, func() { c.Groups[1].SetLeader("n1") })
				if err := s.FinishWrites(t.Context()); err != nil {
					t.Fatal(err)
				}
				_ = s.Close()
				time.Sleep(time.Second)
				docs, _, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: "c", Filter: Value(t, `{"n":1}`)})
				if err != nil || len(docs) != tc.want {
					t.Errorf("%d documents are written, want %d (%v)", len(docs), tc.want, err)
				}
			})
		})
	}
}
