package engine

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	. "github.com/impossibledb/idb/router/routertest"
)

// TestAggregateTooLarge: a large result goes alone, and if no frame holds it, the client hears that, and not
// of a fault, after which it would ask again.
func TestAggregateTooLarge(t *testing.T) {
	steps := rawJSON(t, `[{"$documents":[{"a":1},{"a":"`+strings.Repeat("x", 2*partBytes)+`"},{"a":1}]}]`)
	s := sessionAt(NewFakeCluster(t, 1, 1), "n1")
	sent := 0
	_, e := s.Aggregate(t.Context(), &api.AggregateRequest{Pipeline: steps}, func(m api.Message) error {
		if sent++; len(m.(*api.AggregatePage).Results) < partBytes {
			return nil
		}
		if n := doc.Raw(m.(*api.AggregatePage).Results).Len(); n != 1 {
			t.Errorf("the large one is sent with %d others", n-1)
		}
		return api.Refuse(api.CodeFrameTooLarge, "too large")
	})
	if e == nil || e.Code != api.CodeFrameTooLarge || sent != 2 {
		t.Errorf("after %d pages: %v", sent, e)
	}
}
