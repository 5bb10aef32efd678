package engine

import "sync"

const (
	// untriedSnapshots is how many transactions with a new first read get a snapshot.
	untriedSnapshots = 16
	// readerSnapshots is how many get one after a transaction with the same first read has only read.
	readerSnapshots = 1000
	// maxFirstReads bounds a readerHistory, which then starts again.
	maxFirstReads = 10_000
)

// readerHistory predicts from its first read whether an interactive transaction will only read. Applications of
// MongoDB do not declare that, and do not expect such a transaction to conflict. At a consistent snapshot it
// cannot, but a snapshot costs a log entry in each group, and is of no use to a transaction that writes.
// Correctness does not depend on the prediction.
type readerHistory struct {
	mu sync.Mutex
	// left has, by first read, how many more transactions must write before the snapshots end. Guarded by mu.
	left map[string]int
}

// mayOnlyRead reports whether a transaction with this first read should get a snapshot.
func (h *readerHistory) mayOnlyRead(firstRead string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	left, known := h.left[firstRead]
	return !known || left > 0
}

// record notes whether a transaction has written anything before its commit.
func (h *readerHistory) record(firstRead string, wrote bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	left, known := h.left[firstRead]
	if !known {
		left = untriedSnapshots
		if h.left == nil || len(h.left) >= maxFirstReads {
			h.left = map[string]int{}
		}
	}
	if wrote {
		h.left[firstRead] = max(left-1, 0)
	} else {
		h.left[firstRead] = readerSnapshots
	}
}
