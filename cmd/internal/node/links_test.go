package node

import (
	"testing"
	"time"

	"github.com/impossibledb/idb/placement"
)

func TestRoundTripMeasurement(t *testing.T) {
	t.Parallel()
	type round = map[placement.NodeID]time.Duration
	both, near := []placement.NodeID{"near", "far"}, []placement.NodeID{"near"}
	var l links
	for _, step := range []struct {
		name      string
		nodes     []placement.NodeID
		responded round
		want      time.Duration
	}{
		{"the farthest node counts", both, round{"near": 1, "far": 100}, 100},
		{"one slow response does not", both, round{"near": 900, "far": 100}, 100},
		{"a silent node keeps its distance", both, round{"near": 1}, 100},
		{"a slower link, once", both, round{"far": 300}, 100},
		{"twice", both, round{"far": 300}, 100},
		{"three times", both, round{"far": 300}, 300},
		{"a removed node is forgotten", near, round{"near": 1}, 1},
	} {
		l.measure(step.nodes, step.responded)
		if got := l.roundTrip(); got != step.want {
			t.Errorf("%s: %v, want %v", step.name, got, step.want)
		}
	}
}
