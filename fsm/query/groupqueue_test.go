package query

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

// A grouping that queues its rows has the results of one that does not, however they are read.
func TestQueuedRows(t *testing.T) {
	begin := func(more string) *Groups {
		by, err := ParseGrouping(parse(t, `{"_id":"$k","sum":{"$sum":"$v"},"n":{"$count":{}},"mean":{"$avg":"$v"}`+more+`}`), Options{})
		if err != nil {
			t.Fatal(err)
		}
		return by.Begin()
	}
	queued, direct := begin(""), begin(`,"max":{"$max":1}`)
	rng := rand.New(rand.NewPCG(1, 2))
	values := []string{`"v":1`, `"v":0.1`, `"v":{"$numberDecimal":"2.5"}`, `"v":[1]`, `"w":1`, `"v":"` + strings.Repeat("x", 100) + `"`}
	add := func(rows int) {
		for range rows {
			key := fmt.Sprint(rng.IntN(2*queuedFrom), []string{"", ".0"}[rng.IntN(2)])
			body := parse(t, `{"k":`+key+`,`+values[rng.IntN(len(values))]+`}`)
			for _, g := range []*Groups{queued, direct} {
				if err := g.Add(body, doc.Meta{}); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	add(3 * queuedFrom)
	for i, read := range []func(){
		func() {},
		func() { queued.Sort(); direct.Sort() },
		func() { from := queued; queued = from.by.Begin(); queued.Adopt(from) },
	} {
		add(maxQueuedRows - 1)
		if len(queued.queue.rows) == 0 {
			t.Fatal("no row is queued")
		}
		read()
		if queued.Len() != direct.Len() {
			t.Fatalf("read %d: %d groups, want %d", i, queued.Len(), direct.Len())
		}
		for n := range direct.Len() {
			if got, want := queued.Result(n), direct.Result(n); !bytes.HasPrefix(want[1:], got[1:]) {
				t.Fatalf("read %d: got %s, want %s", i, got.JSON(), want.JSON())
			}
		}
	}
}
