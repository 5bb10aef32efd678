package mongo

import (
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/shardgroup"
)

// onePipe is a listener with one connection in memory, so that a server runs in virtual time.
type onePipe struct {
	conns  chan net.Conn
	closed sync.Once
}

func (l *onePipe) Accept() (net.Conn, error) {
	if conn, ok := <-l.conns; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l *onePipe) Close() error   { l.closed.Do(func() { close(l.conns) }); return nil }
func (l *onePipe) Addr() net.Addr { return &net.TCPAddr{} }

// A command that fails after a commit reports what it wrote, and has no label that lets a driver send it again.
func TestPartlyDoneIsNotRetryable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := routertest.NewFakeCluster(t, 1, 1)
		e := routertest.Component[*engine.Engine](c.Nodes["n1"].Router)
		defer e.Close()
		client, server := net.Pipe()
		listener := &onePipe{conns: make(chan net.Conn, 1)}
		listener.conns <- server
		s := NewServer(Options{Engine: e})
		go s.Serve(listener)
		defer s.Close()
		k := &talker{t: t, conn: client}
		k.ask(`{"insert":"c","documents":[{"_id":1},{"_id":2}],"$db":"d"}`)

		for limit, want := range map[string]string{
			"0":    `{"n":1,"nModified":1,"writeErrors":[{"index":1,"code":462,`,
			"1000": "partly done: 1 document",
		} {
			c.Groups[1].Fail = append([]error{nil}, routertest.Repeat(shardgroup.ErrOverloaded, 100_000)...)
			got := k.ask(`{"update":"c","updates":[{"q":{"_id":1},"u":{"$inc":{"n":1}},"multi":true},` +
				`{"q":{"_id":2},"u":{"$inc":{"n":1}},"multi":true}],"maxTimeMS":` + limit + `,"$db":"d"}`)
			if !strings.Contains(got, want) || strings.Contains(got, "errorLabels") || strings.Contains(got, api.NotExecuted) {
				t.Errorf("maxTimeMS %s: one statement was committed, and the response is %s", limit, got)
			}
		}
	})
}
