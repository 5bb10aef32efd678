package jobs

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
)

func TestLeaseRequests(t *testing.T) {
	for name, tc := range map[string]struct {
		delay, lasts time.Duration
		err          error
		end          func(*Lease)
		want         []uint32 // the seconds of each request
	}{
		"a short read":      {3 * time.Second, time.Second, nil, (*Lease).Release, nil},
		"a long read":       {3 * time.Second, 150 * time.Second, nil, (*Lease).Release, []uint32{300, 300, 300, 0}},
		"failed renewals":   {3 * time.Second, 90 * time.Second, api.Refuse(api.CodeOverloaded, ""), (*Lease).Release, []uint32{300, 300, 0}},
		"no permission":     {3 * time.Second, time.Hour, api.Refuse(api.CodeNotAllowed, ""), (*Lease).Release, []uint32{300}},
		"placed, released":  {0, time.Second, nil, (*Lease).Release, []uint32{0}},
		"placed, left open": {0, 90 * time.Second, nil, (*Lease).Stop, []uint32{300}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var sent []uint32
			ctx, cancel := context.WithCancel(t.Context())
			lease := KeepHistory(ctx, func(ctx context.Context, req api.HoldRequest) error {
				if ctx.Err() == nil {
					sent = append(sent, req.Seconds)
				}
				return tc.err
			}, api.HoldRequest{At: 1, Seconds: 300}, tc.delay)
			cancel() // the first request of a cursor ends
			time.Sleep(tc.lasts)
			tc.end(lease)
			tc.end(lease)
			if time.Sleep(time.Hour); !slices.Equal(sent, tc.want) {
				t.Errorf("%s: sent %v, want %v", name, sent, tc.want)
			}
		})
	}
}
