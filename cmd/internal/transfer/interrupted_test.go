package transfer

import (
	"context"
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/backup"
)

// A scan that is interrupted while its next page waits says so. Else a copy would note that it has the whole
// collection, and go on with the next one when it is taken up again.
func TestInterruptedScans(t *testing.T) {
	t.Parallel()
	_, db := devCluster(t)
	bulk := db.Bulk()
	for i := range 20_000 {
		bulk.Put(db.Collection("c"), fmt.Sprint("d", i), client.D{})
	}
	if _, err := bulk.Do(t.Context()); err != nil {
		t.Fatal(err)
	}
	readAhead := func() { // which takes longer than the next page
		for _, err := range db.Collection("c").Scan(t.Context()) {
			if err != nil {
				t.Error(err)
			}
		}
	}
	for range 5 {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var failed error
		for _, err := range (backup.Cluster{DB: db}).Scan(ctx, "c", db.Now(), nil) {
			if failed = err; ctx.Err() == nil {
				readAhead()
				cancel()
				readAhead()
			}
		}
		if failed == nil {
			t.Error("a copy was interrupted, and the scan ended as if it had all documents")
		}
		ctx, cancel = context.WithCancel(t.Context())
		defer cancel()
		run := exportRun{Exporter: &Exporter{DB: db}, coll: db.Collection("c")}
		for _, err := range run.documents(ctx) {
			if failed = err; ctx.Err() == nil {
				readAhead()
				cancel()
				readAhead()
			}
		}
		if failed == nil {
			t.Error("an export was interrupted, and the scan ended as if it had all documents")
		}
	}
}
