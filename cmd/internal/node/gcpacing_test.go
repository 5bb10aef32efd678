package node

import "testing"

func TestGCPercent(t *testing.T) {
	t.Parallel()
	for live, want := range map[uint64]int{0: 400, 16 << 20: 200, 32 << 20: 100, 64 << 20: 50, 1 << 40: 33} {
		if got := gcPercent(live); got != want {
			t.Errorf("a live heap of %d bytes: GOGC=%d, want %d", live, got, want)
		}
	}
}
