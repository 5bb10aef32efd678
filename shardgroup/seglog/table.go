package seglog

import (
	"fmt"
	"maps"
	"slices"
)

// table is the in-memory index of all live records. Their positions change only when batches are applied in log
// order, by the same code at run time and in recovery.
//
// Recovery starts at the oldest segment that is needed, not at the first ever written. So it sees a suffix of each
// group's log, and prepends the relocated entries to it.
type table struct {
	segs   []*segment // numbered without a gap, oldest first; the last is being written
	groups map[uint32]*group
	keys   map[Key]*keyed

	recovering bool
}

// position is the location of an entry on disk.
type position struct {
	seg  uint32 // number of the segment
	off  uint32 // of the record
	size uint32 // of the payload
}

// group holds one group's entries.
type group struct {
	// first and last are the bounds of the log, including writes in flight. first is last+1 if the log is empty.
	first, last uint64

	base       uint64     // index of positions[0]
	positions  []position // of the durable entries
	truncating int        // truncations in flight

	early map[uint64]position // relocated entries below base; only during recovery
}

// keyed is the record under a key.
type keyed struct {
	value []byte // the newest value, possibly in flight; nil: deleted
	seg   uint32
	size  uint32 // of the record; 0: none is on disk
}

func newTable() *table {
	return &table{groups: make(map[uint32]*group), keys: make(map[Key]*keyed)}
}

func (t *table) segment(number uint32) *segment { return t.segs[number-uint32(t.segs[0].number)] }

func (t *table) group(id uint32) *group {
	g := t.groups[id]
	if g == nil {
		g = &group{first: 1}
		t.groups[id] = g
	}
	return g
}

// apply applies a durable batch body, which is at offset off in seg.
func (t *table) apply(seg *segment, off int64, body []byte) error {
	for at := 0; at < len(body); {
		r, err := decodeRecord(body, at)
		if err != nil {
			return err
		}
		if err := t.applyRecord(seg, off, &r); err != nil {
			return err
		}
		at += r.len
	}
	return nil
}

func (t *table) applyRecord(seg *segment, off int64, r *record) error {
	switch r.kind {
	case recEntry, recRelocated:
		if r.index == 0 || r.index > maxIndex {
			return fmt.Errorf("an entry of group %d has index %d (%w)", r.group, r.index, ErrDamaged)
		}
		p := position{seg: uint32(seg.number), off: uint32(off + int64(r.at)), size: r.size}
		seg.grow(r.len)
		g := t.group(r.group)
		if r.kind == recEntry {
			return t.addEntry(r.group, g, r.index, p)
		}
		return t.moveEntry(r.group, g, r.index, p)
	case recFront:
		g := t.group(r.group)
		g.truncationApplied()
		n := 0
		for ; n < len(g.positions) && g.base+uint64(n) <= r.index; n++ {
			t.release(g.positions[n])
		}
		g.base += uint64(n)
		g.positions = g.positions[n:]
		t.dropEarly(g, func(i uint64) bool { return i <= r.index })
	case recBack:
		g := t.group(r.group)
		g.truncationApplied()
		n := len(g.positions)
		for ; n > 0 && g.base+uint64(n-1) >= r.index; n-- {
			t.release(g.positions[n-1])
		}
		g.positions = g.positions[:n]
		t.dropEarly(g, func(i uint64) bool { return i >= r.index })
	case recSet:
		k := t.keys[r.key]
		if k == nil {
			k = &keyed{}
			t.keys[r.key] = k
		}
		t.releaseKeyed(k)
		k.seg, k.size = uint32(seg.number), uint32(r.len)
		seg.grow(r.len)
		if t.recovering {
			value, err := seg.open(r.value, r.start)
			if err != nil {
				return err
			}
			k.value = append(make([]byte, 0, len(value)), value...)
		}
	case recDelete:
		k := t.keys[r.key]
		if k == nil {
			return nil // the record was in a segment that has been freed
		}
		t.releaseKeyed(k)
		if t.recovering || k.value == nil {
			delete(t.keys, r.key)
		}
	}
	return nil
}

func (t *table) addEntry(id uint32, g *group, index uint64, p position) error {
	if len(g.positions) == 0 {
		g.base, g.positions = index, nil
	}
	if index != g.base+uint64(len(g.positions)) {
		return fmt.Errorf("entry %d of group %d follows %d (%w)", index, id, g.base+uint64(len(g.positions))-1,
			ErrDamaged)
	}
	g.positions = append(g.positions, p)
	return nil
}

// moveEntry applies a relocated entry.
func (t *table) moveEntry(id uint32, g *group, index uint64, p position) error {
	n := uint64(len(g.positions))
	switch {
	case n > 0 && index >= g.base+n || n == 0 && !t.recovering || index < g.base && !t.recovering:
		return fmt.Errorf("entry %d of group %d was carried forward, the log has %d to %d (%w)", index, id, g.base, g.base+n-1, ErrDamaged)
	case n > 0 && index >= g.base:
		t.release(g.positions[index-g.base])
		g.positions[index-g.base] = p
	default:
		if g.early == nil {
			g.early = make(map[uint64]position)
		}
		if old, ok := g.early[index]; ok {
			t.release(old)
		}
		g.early[index] = p
	}
	return nil
}

// truncationApplied records that a truncation is durable.
func (g *group) truncationApplied() {
	if g.truncating > 0 {
		g.truncating--
	}
}

func (t *table) dropEarly(g *group, gone func(uint64) bool) {
	for i, p := range g.early {
		if gone(i) {
			t.release(p)
			delete(g.early, i)
		}
	}
}

func (t *table) release(p position) { t.segment(p.seg).live -= int64(entryHeader) + int64(p.size) }
func (t *table) releaseKeyed(k *keyed) {
	if k.size != 0 {
		t.segment(k.seg).live -= int64(k.size)
		k.size = 0
	}
}

// finish completes a recovery. It prepends the relocated entries, and checks that no group's log has a gap.
func (t *table) finish() error {
	t.recovering = false
	for id, g := range t.groups {
		if len(g.early) > 0 {
			order := slices.Sorted(maps.Keys(g.early))
			if len(g.positions) == 0 {
				g.base = order[len(order)-1] + 1
			}
			if order[0]+uint64(len(order)) != g.base {
				return fmt.Errorf("the log of group %d has a hole between %d and %d (%w)", id, order[0], g.base, ErrDamaged)
			}
			all := make([]position, 0, len(order)+len(g.positions))
			for _, i := range order {
				all = append(all, g.early[i])
			}
			g.base, g.positions, g.early = order[0], append(all, g.positions...), nil
		}
		g.first, g.last, g.truncating = 1, 0, 0
		if n := uint64(len(g.positions)); n > 0 {
			g.first, g.last = g.base, g.base+n-1
		}
	}
	return nil
}

// find returns the location of a durable entry.
func (t *table) find(id uint32, index uint64) (*segment, position, bool) {
	g := t.groups[id]
	if g == nil || index < g.first || index > g.last || index < g.base || index-g.base >= uint64(len(g.positions)) {
		return nil, position{}, false
	}
	p := g.positions[index-g.base]
	return t.segment(p.seg), p, true
}

// usage returns the size of all segments except the one being written, and how much of that is live. Padding and
// headers are attributed proportionally.
func (t *table) usage() (total, live int64) {
	for _, s := range t.segs[:len(t.segs)-1] {
		total += s.bytes
		if s.records > 0 {
			live += int64(float64(s.end) * float64(s.live) / float64(s.records))
		}
	}
	return total, live
}

// recent implements Log.Recent. Segments are freed whole, so they count whole.
func (t *table) recent(id uint32, bytes int64) uint64 {
	n := len(t.segs) - 1
	for bytes -= t.segs[n].bytes; n > 0 && t.segs[n-1].bytes <= bytes; n-- {
		bytes -= t.segs[n-1].bytes
	}
	oldest := uint32(t.segs[n].number)
	return t.from(id, func(p position) bool { return p.seg >= oldest })
}

// suffixWithin implements Log.SuffixWithin.
func (t *table) suffixWithin(id uint32, bytes int64) uint64 {
	return t.from(id, func(p position) bool { bytes -= int64(p.size); return bytes >= 0 })
}

// from returns the lowest index from which all of a group's entries satisfy wanted. Entries in flight always do.
func (t *table) from(id uint32, wanted func(position) bool) uint64 {
	g := t.groups[id]
	if g == nil {
		return 1
	}
	n := len(g.positions)
	for n > 0 && g.base+uint64(n-1) >= g.first && wanted(g.positions[n-1]) {
		n--
	}
	return min(max(g.base+uint64(n), g.first), g.last+1)
}
