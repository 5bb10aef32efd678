package route

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
)

// leaderless is a distant node that rejects every request.
type leaderless struct{}

func (leaderless) ServeWire(_ context.Context, _ *wire.Request, w *wire.Responder) {
	time.Sleep(40 * time.Millisecond) // virtual
	_ = w.Fail(api.Refuse(api.CodeUnavailable, "there is no leader"))
}

// emptyRequest may be sent to any node.
type emptyRequest struct{}

func (emptyRequest) Place(*View) (uint32, bool)                 { return 0, false }
func (emptyRequest) Append(dst []byte, _ uint64, _ bool) []byte { return dst }
func (emptyRequest) Read([]byte, bool) error                    { return nil }

// A write whose attempts are all rejected was not executed, wherever its deadline falls between them.
func TestRejectedWriteIsNotInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := wire.NewServer(wire.ServerOptions{
			Handler: leaderless{},
			Hello: func(*wire.ConnInfo, *api.Hello) (api.HelloReply, *api.Error) {
				return api.HelloReply{NodeID: "n1", ClusterID: "c"}, nil
			},
		})
		var served sync.WaitGroup
		defer served.Wait()
		defer server.Close()
		c, err := Open(t.Context(), Options{Addrs: []string{"n1:1"}, Dial: func(context.Context, string) (net.Conn, error) {
			here, there := net.Pipe()
			served.Go(func() { _ = server.ServeConn(there) })
			return here, nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		for timeout := 500 * time.Millisecond; timeout < 3*time.Second; timeout += 37 * time.Millisecond {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			err := c.Do(ctx, api.KindWrite, Write, emptyRequest{})
			cancel()
			if f, ok := errors.AsType[*Failure](err); !ok || f.Unknown || f.Attempts < 2 || f.Took != timeout || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("with a timeout of %v: %v", timeout, err)
			}
		}
	})
}
