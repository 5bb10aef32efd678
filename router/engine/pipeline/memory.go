package pipeline

import (
	"errors"
	"math"

	"github.com/impossibledb/idb/router/memory"
)

const (
	defaultMemory = 64 << 20
	budgetStep    = 1 << 20
	// leastMemory is what a stage holds even if other pipelines have taken the whole budget. Without it
	// every single document would get a file of its own.
	leastMemory = 4 << 20

	// maxDocument is the largest document that one stage passes to the next.
	maxDocument = 112 << 20

	codeMemoryLimit = 146 // MongoDB's ExceededMemoryLimit
)

// newAccount returns the account of a pipeline and those nested in it. A nil pool has no bound.
func newAccount(pool *memory.Pool) *memory.Account {
	if pool == nil {
		pool = memory.NewPool(math.MaxInt64 / 2)
	}
	return &memory.Account{Pool: pool}
}

// stageMemory is what one stage holds: what it can spill (fits), and what it cannot (reserve).
type stageMemory struct {
	env      *Env
	held     int64 // of the budget, by fits
	reserved int
}

func (m *stageMemory) most() int {
	if m.env.Memory > 0 {
		return m.env.Memory
	}
	return defaultMemory
}

// fits says whether a stage may hold so many bytes; if not, it puts them into a file.
func (m *stageMemory) fits(bytes int) bool {
	if bytes > m.most() {
		return false
	}
	if bytes <= leastMemory {
		return true
	}
	for m.held < int64(bytes) {
		if !m.env.account.Pool.Try(budgetStep) {
			return false
		}
		m.held += budgetStep
	}
	return true
}

// reserve sets how many bytes the stage holds that it cannot spill. An error ends the pipeline.
func (m *stageMemory) reserve(bytes int) error {
	if bytes == m.reserved {
		return nil
	}
	switch total, err := m.env.account.Grow(int64(bytes - m.reserved)); {
	case errors.Is(err, memory.ErrQueryLimit):
		return failed(codeMemoryLimit, "the pipeline needs more than %d MiB of memory that it cannot spill to disk (pass on fewer or smaller fields)", memory.MaxQuery>>20)
	case err != nil:
		return failed(codeMemoryLimit, "the pipeline needs %d MiB of memory that it cannot spill to disk, and other pipelines use the node's (try again later)", total>>20)
	}
	m.reserved = bytes
	return nil
}

// release gives back what was reserved.
func (m *stageMemory) release() { _ = m.reserve(0) } // less never fails

// unbudgeted is how many of the bytes that fit are not counted by the budget.
func (m *stageMemory) unbudgeted(bytes int) int { return max(0, bytes-int(m.held)) }

// newFile makes a file for what the stage may not hold.
func (m *stageMemory) newFile() (*file, error) {
	f, err := newFile(m.env.Dir, m.env.EncryptFiles)
	if err == nil && m.env.Trace != nil {
		f.spilled = &m.env.Trace.run.Spilled
	}
	return f, err
}

func (m *stageMemory) free() {
	m.env.account.Pool.Release(m.held)
	m.held = 0
	m.release()
}

// checkDocument rejects a document that a stage has made, or is about to make.
func checkDocument(bytes int) error {
	if bytes > maxDocument {
		return failed(10334, "a stage makes a document of more than %d MiB", maxDocument>>20)
	}
	return nil
}
