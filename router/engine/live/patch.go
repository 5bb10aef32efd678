package live

import "github.com/impossibledb/idb/client/api"

// edit is an entry that only the old result has, or a row that only the new one has.
type edit struct {
	*entry
	row    *row // nil: it is removed
	common int  // how many entries that both have come before it
}

// diff returns the patches that turn the old result into the new one. A document gets at most one.
//
// While the patches are applied, the list always consists of the common entries and some of the edits, in the
// query's order. So an edit's index is its common entries plus the edits before it that are in the list.
func diff(old []*entry, rows []*row, groups bool) []api.LivePatch {
	edits := editsOf(old, rows)
	present := make(counter, len(edits)+1)
	index := func(i int) uint32 { return uint32(edits[i].common + present.before(i)) }
	removed, added := map[string]int{}, map[string]bool{}
	for i, e := range edits {
		if e.row == nil {
			removed[e.ID] = i
			present.add(i, 1)
		} else if len(old) > 0 {
			added[e.ID] = true
		}
	}
	var patches []api.LivePatch
	for i, e := range edits {
		if e.row != nil || added[e.ID] {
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
		if e.row == nil {
			continue
		}
		p := api.LivePatch{Op: api.LiveEnter, Doc: e.row.doc}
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

// editsOf merges two results, and returns their differences in the query's order.
func editsOf(old []*entry, rows []*row) (edits []edit) {
	for common := 0; len(old) > 0 || len(rows) > 0; {
		switch {
		case len(old) > 0 && len(rows) > 0 && old[0].digest == rows[0].digest:
			old, rows, common = old[1:], rows[1:], common+1
		case len(rows) == 0 || len(old) > 0 && old[0].Compare(rows[0].Position) <= 0:
			edits, old = append(edits, edit{old[0], nil, common}), old[1:]
		default:
			edits, rows = append(edits, edit{rows[0].entry, rows[0], common}), rows[1:]
		}
	}
	return edits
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
