package exec

import (
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// A job would repeat a query for ever if the requests that its error has canceled were reported instead.
func TestCauseOfAFailedRound(t *testing.T) {
	effects := []api.Code{api.CodeUnavailable, api.CodeTimeout, api.CodeStaleEpoch}
	for position := range len(effects) + 1 {
		var open []*shardCursor
		for _, code := range slices.Insert(slices.Clone(effects), position, api.CodeIndexNeeded) {
			open = append(open, &shardCursor{err: &api.Error{Code: code}}, &shardCursor{})
		}
		if got := causeOf(open); got.Code != api.CodeIndexNeeded {
			t.Errorf("at position %d: %v", position, got.Code)
		}
	}
}
