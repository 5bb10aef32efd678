package placement

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"sync"

	"github.com/impossibledb/idb/fsm/mutant"
)

// From Level4 on, a node that is a few changes behind gets their log entries instead of the whole
// state, and applies them to its copy:
//
//	| version u8 | kindEntries | n uvarint | that many: index uvarint, entry |

// Bounds of the entries that a member keeps for that. The more the whole state costs, the more it keeps.
const (
	minRecent            = 256
	collectionsPerRecent = 4
	maxRecentBytes       = 16 << 10 // of each
	maxRecentTotal       = minRecent * maxRecentBytes
)

// recentEntry is a log entry that changed the state.
type recentEntry struct {
	applied, catalog uint64 // of the state before it
	index            uint64
	data             []byte
	offset           int // the bytes of the entries before it, including evicted ones
}

// retainEntry keeps an entry before its state is published. After a recovery every node gets the whole state, because
// its copy may have come from entries that were lost.
func (m *Machine) retainEntry(before *State, index uint64, c *Command, data []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(data) > maxRecentBytes || c.Recover != nil && !mutant.On(mutant.LostStateReplayed) {
		m.recent = nil
		return
	}
	offset := 0
	if n := len(m.recent); n > 0 {
		offset = m.recent[n-1].offset + len(m.recent[n-1].data)
	}
	m.recent = append(m.recent, recentEntry{before.Applied, before.Catalog, index, bytes.Clone(data), offset})
	keep := max(minRecent, before.Collections.Len()/collectionsPerRecent)
	for len(m.recent) > keep || offset+len(data)-m.recent[0].offset > maxRecentTotal {
		m.recent = m.recent[1:]
	}
}

func (f *codec) entries(all *[]recentEntry) {
	each(f, all, func(x *recentEntry) {
		number(f, &x.index)
		f.bytes(&x.data)
	})
}

// entriesAfter returns the entries that follow a state, or nil if some are no longer kept.
func (m *Machine) entriesAfter(applied, catalog uint64) []recentEntry {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, found := slices.BinarySearchFunc(m.recent, applied, func(x recentEntry, applied uint64) int {
		return cmp.Compare(x.applied, applied)
	})
	if !found || m.recent[i].catalog != catalog {
		return nil
	}
	return m.recent[i:]
}

// replayer applies the entries that a node receives. It continues from its last result if it can, because
// concurrent responses repeat entries, and a fork of another state copies the journal and the history.
type replayer struct {
	mu   sync.Mutex
	last *State // guarded by mu; no other caller appends to its journal and history
}

// update returns the state that a member's response describes, or a later one. The response is a whole state, or
// entries that follow have.
func (r *replayer) update(have *State, response []byte) (*State, error) {
	if kindOf(response) != kindEntries {
		return decodeState(response)
	}
	var entries []recentEntry
	if err := decodeRecord(response, kindEntries, func(f *codec) { f.entries(&entries) }); err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	next := r.startLocked(have)
	for _, x := range entries {
		if x.index <= next.Applied {
			continue
		}
		c, err := DecodeCommand(x.data)
		if err != nil {
			return nil, fmt.Errorf("placement entry %d: %w", x.index, err)
		}
		next.run(&c)
		next.Applied = x.index
	}
	r.last = next
	return next, nil
}

// startLocked returns a copy of the last result if that is have or a later state of the same log, or else of have.
func (r *replayer) startLocked(have *State) *State {
	last := r.last
	if last == nil || last.Applied < have.Applied || len(last.Recoveries) != len(have.Recoveries) {
		return have.fork()
	}
	next := *last
	return &next
}
