package exec

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/memory"
)

// Forwarded requests reserve more than they need. That must not displace the documents of local leaders.
func TestGetBesideForwardedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &lookup{req: &api.GetRequest{IDs: []string{"a"}}, results: make([]api.GetResult, 1)}
		l.share = memory.Response{Pool: memory.NewPool(2 * maxGetBytes), Max: maxGetBytes}
		reserved := l.share.Reserve(maxGetBytes, 1)
		time.AfterFunc(time.Millisecond, func() { l.share.Unreserve(reserved) })
		l.settle(0, api.Document{ID: "a", Body: []byte("body")}, nil)
		if e := l.results[0].Error; e != nil {
			t.Error(e)
		}
	})
}
