package pipeline

import "sync"

// Budget is memory that all pipelines of a node share, in bytes. Stages that can spill to files use up
// to its size. Those that cannot may overdraw it by half, so a large sort never makes them fail.
type Budget struct {
	mu   sync.Mutex
	size int64
	free int64
}

// NewBudget makes one.
func NewBudget(size int64) *Budget { return &Budget{size: size, free: size} }

func (b *Budget) take(n int64, overdraw bool) bool {
	if b == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.free < n && (!overdraw || b.free+b.size/2 < n) {
		return false
	}
	b.free -= n
	return true
}

func (b *Budget) give(n int64) {
	if b == nil || n == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.free += n
}

const (
	defaultMemory = 64 << 20
	budgetStep    = 1 << 20
	// leastMemory is what a stage holds even if other pipelines have taken the whole budget. Without it
	// every single document would get a file of its own.
	leastMemory = 4 << 20

	// A pipeline reserves up to ownMemory without the budget, and maxReserved at most.
	ownMemory   = 16 << 20
	maxReserved = 384 << 20
	// maxDocument is the largest document that one stage passes to the next.
	maxDocument = 112 << 20

	codeMemoryLimit = 146 // MongoDB's ExceededMemoryLimit
)

// account is what the stages of one pipeline have reserved, those of nested pipelines included.
type account struct{ reserved int }

// memory is what one stage holds: what it can spill (fits), and what it cannot (reserve).
type memory struct {
	env      *Env
	held     int64 // of the budget, by fits
	reserved int
}

func (m *memory) most() int {
	if m.env.Memory > 0 {
		return m.env.Memory
	}
	return defaultMemory
}

// fits says whether a stage may hold so many bytes; if not, it puts them into a file.
func (m *memory) fits(bytes int) bool {
	if bytes > m.most() {
		return false
	}
	if bytes <= leastMemory {
		return true
	}
	for m.held < int64(bytes) {
		if !m.env.Budget.take(budgetStep, false) {
			return false
		}
		m.held += budgetStep
	}
	return true
}

// reserve sets how many bytes the stage holds that it cannot spill. An error ends the pipeline.
func (m *memory) reserve(bytes int) error {
	if bytes == m.reserved {
		return nil
	}
	before := m.env.account.reserved
	after := before - m.reserved + bytes
	if after > maxReserved {
		return failed(codeMemoryLimit, "the pipeline needs more than %d MiB of memory that it cannot spill to disk (pass on fewer or smaller fields)", maxReserved>>20)
	}
	if more := int64(max(after, ownMemory) - max(before, ownMemory)); more <= 0 {
		m.env.Budget.give(-more)
	} else if !m.env.Budget.take(more, true) {
		return failed(codeMemoryLimit, "the pipeline needs %d MiB of memory that it cannot spill to disk, and other pipelines use the node's (try again later)", after>>20)
	}
	m.env.account.reserved, m.reserved = after, bytes
	return nil
}

// release gives back what was reserved.
func (m *memory) release() { _ = m.reserve(0) } // less never fails

// unbudgeted is how many of the bytes that fit are not counted by the budget.
func (m *memory) unbudgeted(bytes int) int { return max(0, bytes-int(m.held)) }

// newFile makes a file for what the stage may not hold.
func (m *memory) newFile() (*file, error) {
	f, err := newFile(m.env.Dir)
	if err == nil && m.env.Trace != nil {
		f.spilled = &m.env.Trace.run.Spilled
	}
	return f, err
}

func (m *memory) free() {
	m.env.Budget.give(m.held)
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
