package engine

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// TestHistoryAsked: a short pipeline asks for no history, a long one does until it is closed, and one
// that may not hold it asks once.
func TestHistoryAsked(t *testing.T) {
	for _, tc := range []struct {
		lasts time.Duration
		code  api.Code
		want  int
	}{
		{holdAfter / 2, api.CodeOverloaded, 0},
		{holdAfter + holdTime/2, api.CodeOverloaded, 4}, // the last one ends it
		{holdAfter + holdTime/2, api.CodeNotAllowed, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			asked := 0
			lease := historyLease{hold: func(context.Context, *api.HoldRequest) (*api.HoldReply, *api.Error) {
				asked++
				return nil, &api.Error{Code: tc.code}
			}}
			lease.from(t.Context(), 1)
			lease.from(t.Context(), 1)
			time.Sleep(tc.lasts)
			lease.close()
			lease.close()
			time.Sleep(holdTime)
			if synctest.Wait(); asked != tc.want {
				t.Errorf("%+v: asked %d times", tc, asked)
			}
		})
	}
}
