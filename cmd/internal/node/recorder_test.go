package node

import (
	"context"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// waits calls a function as soon as somebody waits for its end.
type waits struct {
	context.Context
	f func()
}

func (w waits) Done() <-chan struct{} {
	w.f()
	return w.Context.Done()
}

// A fetch that waits while its recording ends and another begins takes nothing of that one.
func TestFetchOfEndedRecording(t *testing.T) {
	t.Parallel()
	n := &Node{}
	r := &n.recorder
	r.last, r.began, r.some, r.expiry = 1, time.Now(), make(chan struct{}, 1), time.NewTimer(time.Hour)
	ctx := waits{t.Context(), func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.last, r.kept = 2, []api.Recorded{{Kind: 1}}
		r.some <- struct{}{}
	}}
	page, e := support{n}.Record(ctx, &api.RecordRequest{Act: api.RecordFetch, Number: 1})
	if e != nil || len(page.Requests) != 0 || page.Number != 1 || len(r.kept) != 1 {
		t.Errorf("%+v, %v; kept for the second are %d", page, e, len(r.kept))
	}
}
