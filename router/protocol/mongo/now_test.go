package mongo

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
)

// The snapshot of an idle cluster has the timestamp of its last write, which is not the time of a command.
func TestNowAdvancesWithoutWrites(t *testing.T) {
	_, k := indexedCluster(t, 1)
	k.steps(step{`{"insert":"c","documents":[{}` + strings.Repeat(",{}", 297) + `]}`, succeeds})
	// later returns a time after the last write, when it has come.
	later := func() string {
		at := time.Now().Add(20 * time.Millisecond)
		routertest.Until(t, "a later time", func() bool { return time.Now().After(at) })
		return fmt.Sprintf(`{"$date":{"$numberLong":"%d"}}`, at.UnixMilli())
	}
	isDue := func() string { return `{"$expr":{"$gte":["$$NOW",` + later() + `]}}` }
	k.steps(step{`{"count":"c","query":` + isDue() + `}`, `"n":300`})
	k.steps(step{`{"aggregate":"c","pipeline":[{"$match":` + isDue() + `},{"$count":"n"},{"$unionWith":"other"}],"cursor":{}}`, `"n":300`})
	for _, update := range []string{`{"$currentDate":{"t":true}}`, `[{"$set":{"t":"$$NOW"}}]`} {
		began := later()
		k.steps(
			step{`{"update":"c","updates":[{"q":{},"u":` + update + `,"multi":true}]}`, `"nModified":300`},
			step{`{"count":"c","query":{"t":{"$gte":` + began + `}}}`, `"n":300`},
		)
	}
	k.steps(step{`{"delete":"c","deletes":[{"q":` + isDue() + `,"limit":0}]}`, `"n":300`})
}

func TestCurrentDateDoesNotGoBack(t *testing.T) {
	c, _ := indexedCluster(t, 3)
	const update = `{"findAndModify":"c","query":{"_id":1},"update":{"$currentDate":{"t":true},"$inc":{"n":1}},"new":true,"$db":"d"}`
	replies := make([]string, 400)
	var writers sync.WaitGroup
	for own := range slices.Chunk(replies, 25) {
		k := talkTo(t, c, "n1")
		writers.Go(func() {
			for i := range own {
				own[i] = k.ask(update)
			}
		})
	}
	writers.Wait()
	times := make([]time.Time, len(replies))
	for _, reply := range replies {
		value, _ := doc.Field(fromJSON(t, reply), "value")
		count, _ := doc.Field(value, "n")
		date, _ := doc.Field(value, "t")
		n, _ := count.Int()
		at, ok := date.Time()
		if !ok {
			t.Fatal(reply)
		}
		times[n-1] = at
	}
	if !slices.IsSortedFunc(times, time.Time.Compare) {
		t.Error("an update has stored an earlier time than the one before it")
	}
}

func TestEmptyTimestampFollowsClusterTime(t *testing.T) {
	before := hlc.FromMillis(time.Now().UnixMilli())
	if got := timestampOf(nextStamp()); got <= before {
		t.Errorf("the timestamp %v is not after %v", got, before)
	}
}
