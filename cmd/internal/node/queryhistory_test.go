package node

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/impossibledb/idb/client"
)

func TestQueryHistoryFile(t *testing.T) {
	t.Parallel()
	root, key := t.TempDir(), newMasterKey(t)
	path := filepath.Join(root, "n1", fileQueries)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// session starts the node, and checks the number of proposals after some work.
	session := func(proposals int, work func(*Node, *client.DB)) {
		t.Helper()
		d, err := StartDev(t.Context(), DevConfig{Dir: root, Shards: 1, Node: Config{MasterKey: key}}, nil)
		must(nil, err)
		defer stopDev(t, d)
		db := dial(t, d)
		work(d.nodes[0], db)
		advice, err := db.Collection("c").IndexAdvice(t.Context())
		if must(nil, err); len(advice.Proposals) != proposals {
			t.Fatalf("%+v", advice)
		}
	}
	session(1, func(_ *Node, db *client.DB) {
		bulk := db.Bulk()
		for i := range 300 {
			bulk.Put(db.Collection("c"), fmt.Sprint(i), client.D{"n": i})
		}
		must(bulk.Do(t.Context()))
		must(db.Collection("c").CountWhere(t.Context(), client.D{"n": 7}))
	})
	if data, err := os.ReadFile(path); err != nil || !bytes.HasPrefix(data, []byte("IDBCRYPT")) {
		t.Fatalf("the file is not encrypted: %v", err)
	}
	session(1, func(n *Node, _ *client.DB) { must(nil, n.rewrites.Rotate(t.Context(), "rotation")) })
	session(1, func(*Node, *client.DB) {})
	must(nil, os.Truncate(path, 60))
	session(0, func(*Node, *client.DB) {})
}
