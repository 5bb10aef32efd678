package search

import (
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/headroom"
)

// Limits of what cursors hold. Each needs its current posting, however many positions that has.
const (
	maxSearchBytes    = 128 << 20 // of one search in one shard group
	maxAllSearchBytes = 256 << 20 // of the process
	// ownSearchBytes are not charged to the process, so that a small search runs whatever others hold.
	ownSearchBytes = 2 << 20
)

var allSearchBytes atomic.Int64

// searchMemory counts the buffers of one search.
type searchMemory struct {
	bytes int
	err   error // the limit that it has exceeded
}

func (m *searchMemory) grow(bytes int) {
	shared := max(m.bytes+bytes, ownSearchBytes) - max(m.bytes, ownSearchBytes)
	m.bytes += bytes
	if shared == 0 {
		return
	}
	all := allSearchBytes.Add(int64(shared))
	switch {
	case m.bytes > maxSearchBytes:
		m.err = api.Refuse(api.CodeQueryTooLarge, "the search needs more than %d MiB for the entries of its terms (use fewer terms)", maxSearchBytes>>20)
	case shared > 0 && (all > maxAllSearchBytes || all > maxAllSearchBytes/16 && !headroom.Has(int64(shared))):
		m.err = api.Refuse(api.CodeOverloaded, "other searches use the node's memory for index entries (retry)")
	}
}
