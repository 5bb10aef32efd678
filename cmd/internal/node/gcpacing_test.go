package node

import "testing"

func TestGCPercent(t *testing.T) {
	t.Parallel()
	for live, want := range map[uint64]int{0: 400, 16 << 20: 200, 32 << 20: 100, 64 << 20: 50, 1 << 40: 33} {
		if got := gcPercent(live, 0); got != want {
			t.Errorf("a live heap of %d bytes: GOGC=%d, want %d", live, got, want)
		}
	}
	for scanned, want := range map[uint64]int{1 << 28: 33, 1 << 29: 50, 1 << 31: 100} {
		if got := gcPercent(1<<30, scanned); got != want {
			t.Errorf("%d scanned bytes of 1 GiB: GOGC=%d, want %d", scanned, got, want)
		}
	}
}
