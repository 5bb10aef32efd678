package transfer

import (
	"bytes"
	"context"
	"net"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
)

// tappedConn calls a function before it sends anything.
type tappedConn struct {
	net.Conn
	tap func(data []byte)
}

func (c tappedConn) Write(data []byte) (int, error) {
	c.tap(data)
	return c.Conn.Write(data)
}

// The collection is replaced between the read and the write of a merge. Its new document has the same version.
func TestMergeAcrossReplacement(t *testing.T) {
	dev, other := devCluster(t)
	put(t, other, "users", "ada", client.D{"from": "old"})
	put(t, other, "next", "ada", client.D{"from": "new"})
	replace := sync.OnceFunc(func() {
		if _, err := other.ReplaceCollection(t.Context(), "next", "users"); err != nil {
			t.Error(err)
		}
	})
	tap := func(data []byte) {
		if bytes.Contains(data, []byte("imported")) {
			replace()
		}
	}
	db := dial(t, dev, client.WithDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		return tappedConn{conn, tap}, err
	}))

	var items []importItem
	for _, fields := range []string{`{"imported":1}`, `{"again":2}`} {
		body, err := doc.FromJSON([]byte(fields))
		if err != nil {
			t.Fatal(err)
		}
		items = append(items, importItem{id: "ada", body: body})
	}
	results, err := newClientStore(db, "users").merge(t.Context(), items)
	if err != nil || results[0] != nil || results[1] != nil {
		t.Fatal(results, err)
	}
	if d, err := other.Collection("users").Get(t.Context(), "ada"); err != nil || d.Body().String() != `{"from":"new","imported":1,"again":2}` {
		t.Errorf("the merged document is %v, %v", d, err)
	}
}
