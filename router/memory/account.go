package memory

import "errors"

const (
	// MaxQuery is how much one query may hold that it cannot spill to disk.
	MaxQuery = 384 << 20
	// ownBytes of that are not charged to the pool, so that a small query runs whatever others hold.
	ownBytes = 16 << 20
)

var (
	// ErrQueryLimit: the query needs more than MaxQuery. A retry fails too.
	ErrQueryLimit = errors.New("memory: the query exceeds its limit")
	// ErrNodeLimit: other queries hold the pool. A later retry may succeed.
	ErrNodeLimit = errors.New("memory: the node's budget is used up")
)

// Account is what the operators of one query hold and cannot spill. It never waits. It may overdraw its pool
// by half, so that operators that could spill never make it fail. It is not safe for concurrent use.
type Account struct {
	Pool *Pool
	held int64
}

// Grow adds bytes to the charge, and returns the total that this needs. Negative bytes always succeed.
func (a *Account) Grow(bytes int64) (total int64, err error) {
	total = a.held + bytes
	if total > MaxQuery {
		return total, ErrQueryLimit
	}
	if more := max(total, ownBytes) - max(a.held, ownBytes); more <= 0 {
		a.Pool.Release(-more)
	} else if !a.Pool.try(more, a.Pool.size/2) {
		return total, ErrNodeLimit
	}
	a.held = total
	return total, nil
}
