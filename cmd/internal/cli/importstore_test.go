package cli

import (
	"bytes"
	"context"
	"net"
	"strings"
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
	_, addr := devCluster(t)
	idb := func(args ...string) string {
		code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr}, args...)
		if code != exitOK {
			t.Errorf("%q: %s", args, errOut)
		}
		return out
	}
	idb("put", "users", "ada", `{"from":"old"}`)
	idb("put", "next", "ada", `{"from":"new"}`)
	replace := sync.OnceFunc(func() { idb("collection", "rename", "next", "users", "--replace") })
	tap := func(data []byte) {
		if bytes.Contains(data, []byte("imported")) {
			replace()
		}
	}
	db, err := client.Dial(t.Context(), addr, client.WithDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		return tappedConn{conn, tap}, err
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()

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
	if got := idb("get", "users", "ada"); !strings.Contains(got, `"from":"new","imported":1,"again":2}`) {
		t.Errorf("the merged document is %s", got)
	}
}
