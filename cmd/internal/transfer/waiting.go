package transfer

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router"
)

const (
	firstFullWait = 100 * time.Millisecond
	maxFullWait   = 2 * time.Second
	// quietWait is how long writes wait before somebody is told: a leader with a
	// full disk hands over to another node within seconds.
	quietWait = time.Second
)

// flow is how the writes of an import get on, all workers together.
type flow struct {
	mu      sync.Mutex
	through time.Time // when the last write was done
	waiting bool      // and the user was told
}

// write runs one bulk write, and again for what was refused because a disk is
// full, as long as writes get through: of this worker or of the others. What
// was refused so was not done. The client sees to every other passing trouble.
func (m *importRun) write(ctx context.Context, items []importItem, do func(context.Context, []importItem) ([]error, error)) ([]error, error) {
	results := make([]error, len(items))
	places := make([]int, len(items)) // of items in results
	for i := range places {
		places[i] = i
	}
	var began time.Time // of the wait
	pause := firstFullWait
	for {
		answers, err := m.request(ctx, items, do)
		if err != nil {
			return nil, err
		}
		var full error
		var again []importItem
		var left []int
		done := false
		for i, err := range answers {
			if exit.HasCode(err, api.CodeDiskFull) {
				again, left, full = append(again, items[i]), append(left, places[i]), err
				continue
			}
			results[places[i]] = err
			done = done || err == nil
		}
		now := time.Now()
		if began.IsZero() {
			began = now
		}
		if err := m.progressed(now, began, done, full); err != nil {
			return nil, err
		}
		if full == nil {
			return results, nil
		}
		items, places = again, left
		if !router.Pause(ctx, pause) {
			return nil, ctx.Err()
		}
		pause = min(2*pause, maxFullWait)
	}
}

// request bounds one request by the run's timeout.
func (m *importRun) request(ctx context.Context, items []importItem, do func(context.Context, []importItem) ([]error, error)) ([]error, error) {
	ctx, cancel := context.WithTimeout(ctx, m.timeout)
	defer cancel()
	return do(ctx, items)
}

// progressed notes what became of a write that has waited since began: whether
// a part of it was done, and the refusal of the rest, if any. It answers the
// error that ends the run when nothing was done for too long.
func (m *importRun) progressed(now, began time.Time, done bool, full error) error {
	m.flow.mu.Lock()
	defer m.flow.mu.Unlock()
	if done {
		m.flow.through = now
	}
	if full == nil {
		if m.flow.waiting {
			m.flow.waiting = false
			m.report("writes have resumed")
		}
		return nil
	}
	since := began
	if m.flow.through.After(since) {
		since = m.flow.through
	}
	if idle := now.Sub(since); idle >= m.timeout {
		return fmt.Errorf("no write succeeded for %s: %w", display.Duration(idle.Round(time.Second)), full)
	}
	if now.Sub(began) >= quietWait && !m.flow.waiting {
		m.flow.waiting = true
		m.report("writes are paused for up to %s: %s", display.Duration(m.timeout), exit.OneLine(full))
	}
	return nil
}
