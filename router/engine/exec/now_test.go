package exec

import (
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
)

func TestNowIsThatOfTheFirstPage(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	FillItems(t, c, 10)
	q := api.FindRequest{Collection: "items", Fields: Value(t, `{"now":"$$NOW"}`), MaxDocs: 3}
	read := func() (time.Time, *api.FindPage) {
		c.Clock.Observe(c.Clock.Now().Add(10 * time.Second))
		docs, page, err := c.Find(t.Context(), "n1", &q)
		if err != nil {
			t.Fatal(err)
		}
		v, _ := doc.Field(docs[0].Body, "now")
		now, _ := v.Time()
		return now, page
	}
	written := c.Clock.Now().Time()
	first, page := read()
	if first.Sub(written) < 10*time.Second {
		t.Errorf("$$NOW is %v, ten seconds after %v", first, written)
	}
	for len(page.Cursor) > 0 {
		var now time.Time
		q.Cursor = page.Cursor
		if now, page = read(); !now.Equal(first) {
			t.Errorf("$$NOW is %v on the first page, and %v on a later one", first, now)
		}
	}
	q.Cursor, q.AtTime = nil, page.Time
	if now, _ := read(); !now.Equal(hlc.Timestamp(q.AtTime).Time()) {
		t.Errorf("a read of the past has the $$NOW %v", now)
	}
}
