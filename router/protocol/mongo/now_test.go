package mongo

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/router/routertest"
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
