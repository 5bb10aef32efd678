package live

import (
	"slices"
	"sync"

	"github.com/impossibledb/idb/client/api"
)

// diff returns the patches that turn the old result into the new one. A document gets at most one.
// count is the number of edits.
//
// While the patches are applied, the list always consists of the common entries and some of the edits, in the
// query's order. So an edit's index is its common entries plus the edits before it that are in the list.
func diff(old *node, now *snapshot, count int, groups bool) []api.LivePatch {
	edits := slices.AppendSeq(make([]edit, 0, count), edits(old, now.entries))
	present := make(counter, len(edits)+1)
	index := func(i int) uint32 { return uint32(edits[i].common + present.before(i)) }
	removed, added := map[string]int{}, map[string]bool{}
	for i, e := range edits {
		if !e.added {
			removed[e.ID] = i
			present.add(i, 1)
		} else if old != nil {
			added[e.ID] = true
		}
	}
	patches := make([]api.LivePatch, 0, count)
	for i, e := range edits {
		if e.added || added[e.ID] {
			continue
		}
		p := api.LivePatch{Op: api.LiveLeave, From: index(i)}
		if !groups {
			p.Doc.ID = e.ID
		}
		present.add(i, -1)
		patches = append(patches, p)
	}
	for i, e := range edits {
		if !e.added {
			continue
		}
		p := api.LivePatch{Op: api.LiveEnter, Doc: now.rows.Get(e.ID).doc}
		if from, ok := removed[e.ID]; ok {
			p.Op, p.From = api.LiveMove, index(from)
			present.add(from, -1)
		}
		if p.To = index(i); p.Op == api.LiveMove && p.To == p.From {
			p.Op = api.LiveChange
		}
		present.add(i, 1)
		patches = append(patches, p)
	}
	return patches
}

// patchList is the patches from one baseline to a snapshot. The deliveries that need them at one time share it.
type patchList struct {
	from  *node
	to    *snapshot
	bytes int64

	holders int // guarded by Manager.mu
	once    sync.Once
	patches []api.LivePatch // valid after once
}

// patches returns the patches to a snapshot, and charges them until releasePatches. from is nil for an empty list.
func (s *set) patches(from *node, to *snapshot, groups bool) ([]api.LivePatch, *api.Error) {
	const patchBytes = 128
	m, count := s.m, to.entries.sums().count
	if from != nil {
		count = 0
		for range edits(from, to.entries) {
			count++
		}
	}
	m.mu.Lock()
	list := to.patches[from]
	if list == nil {
		list = &patchList{from: from, to: to, bytes: patchBytes * int64(count)}
		if !m.Memory.LivePatches.Try(list.bytes) {
			m.mu.Unlock()
			return nil, api.Refuse(api.CodeOverloaded, "%s: the node has no memory for more deliveries (resume later)", subject)
		}
		to.patches[from] = list
	}
	list.holders++
	m.mu.Unlock()
	s.sending = append(s.sending, list)
	list.once.Do(func() { list.patches = diff(from, to, count, groups) })
	return list.patches, nil
}

// releasePatches ends the charges of the last delivery.
func (s *set) releasePatches() {
	if len(s.sending) == 0 {
		return
	}
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	for _, list := range s.sending {
		list.holders--
		if list.holders == 0 {
			delete(list.to.patches, list.from)
			s.m.Memory.LivePatches.Release(list.bytes)
		}
	}
	s.sending = nil
}

// counter is a Fenwick tree: it changes an element, and sums a prefix, in logarithmic time.
type counter []int

func (c counter) add(i, n int) {
	for i++; i < len(c); i += i & -i {
		c[i] += n
	}
}

func (c counter) before(i int) (sum int) {
	for ; i > 0; i -= i & -i {
		sum += c[i]
	}
	return sum
}

// pageBytes is the size after which a delivery continues in another page.
const pageBytes = 1 << 20

// paginate sends the first pages of a large delivery, and returns the last one.
func paginate(whole *api.LivePage, send func(api.Message) error) (*api.LivePage, error) {
	const patchBytes = 128 // keeps a page below api.MaxItems
	page, size := &api.LivePage{Set: whole.Set, Time: whole.Time}, 0
	for _, u := range whole.Updates {
		for rest, first := u.Patches, true; first || len(rest) > 0; first = false {
			if size >= pageBytes {
				if err := send(page); err != nil {
					return nil, err
				}
				page, size = &api.LivePage{Set: whole.Set, Time: whole.Time}, 0
			}
			n := 0
			for size += patchBytes; n < len(rest) && size < pageBytes; n++ {
				size += patchBytes + len(rest[n].Doc.ID) + len(rest[n].Doc.Body)
			}
			u.Patches, rest = rest[:n], rest[n:]
			page.Updates = append(page.Updates, u)
			u.Reset, u.Expired = false, false
		}
	}
	return page, nil
}
