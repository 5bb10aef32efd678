package exec

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	. "github.com/impossibledb/idb/router/routertest"
)

// Scans and finds are charged while they run. Without memory they do not wait, and a find returns smaller pages.
func TestPagesAreCharged(t *testing.T) {
	c := NewFakeCluster(t, 1, 2)
	const docs = 60
	for i := range docs {
		c.Put("n1", "c", fmt.Sprintf("%02d", i), M{"n": -i, "pad": strings.Repeat("x", 50_000)})
	}
	r := Component[*Executor](c.Nodes["n1"].Router)
	pool := r.Memory.Pages
	read := func() (pages int) {
		before, _ := pool.Usage()
		n := 0
		charged := func(more int) error {
			if used, _ := pool.Usage(); used <= before {
				t.Error("nothing is charged while a response is sent")
			}
			n += more
			return nil
		}
		last, e := r.Scan(t.Context(), nil, &api.ScanRequest{Collection: "c"}, func(m api.Message) error { return charged(len(m.(*api.ScanPage).Docs)) })
		if e != nil {
			t.Fatal(e)
		}
		n += len(last.Docs)
		for req := (api.FindRequest{Collection: "c", Sort: Value(t, `{"n":1}`)}); pages == 0 || len(req.Cursor) > 0; pages++ {
			last, e := r.Find(t.Context(), nil, &req, func(m api.Message) error { return charged(len(m.(*api.FindPage).Docs)) })
			if e != nil {
				t.Fatal(e)
			}
			n, req.Cursor = n+len(last.Docs), last.Cursor
		}
		if used, _ := pool.Usage(); used != before || n != 2*docs {
			t.Errorf("%d documents were read, and %d bytes stay charged", n, used-before)
		}
		return pages
	}
	if pages := read(); pages != 1 {
		t.Errorf("%d pages with memory", pages)
	}
	pool.Grant(1<<40, 0)
	if pages := read(); pages != 3 {
		t.Errorf("%d pages without memory", pages)
	}
}
