package exec

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
)

// partsBytes is after how many bytes an answer with parts of groups ends, unless the client says it.
const partsBytes = 4 << 20

// parts answers with parts of groups. There may be as many groups as documents, so an answer has
// those of some partitions only. The cursor's key is the first partition that is left.
func (f *finding) parts(ctx context.Context, page *api.FindPage) *api.Error {
	if f.indexes.must || f.indexes.hint != "" {
		return api.Refuse(api.CodeQueryTooLarge, "%s: groups in parts are made without an index, and the query demands one", f.want.Collection)
	}
	f.indexes.numbers = nil // no index is divided by partition: each answer would go through all of it
	first, _ := binary.Uvarint(f.past.key)
	f.past = place{}
	groups, last := f.groups, uint64(len(f.view.Owners))
	defer func() { f.groups = groups }()
	all, room := gathered{apart: true}, int(cmp.Or(f.want.MaxBytes, partsBytes))
	for some := uint64(1); first < last && all.size < room; {
		to := min(first+some, last)
		if f.ids != nil { // few, whose groups are known
			to = last
		} else {
			f.groups = between(groups, placement.PartitionID(first), placement.PartitionID(to))
		}
		if len(f.groups) > 0 {
			before := all
			e := f.pass(ctx, &all, false)
			if e != nil && e.Code == api.CodeQueryTooLarge && f.ids == nil && (to > first+1 || before.size > 0) {
				// Documents may lie in few of the partitions: those are asked for one by one, and the next
				// answer has what this one has no room for.
				if all = before; to == first+1 {
					break
				}
				some = 1
				continue
			}
			if e != nil {
				return e
			}
		}
		if first = to; all.size < room/4 {
			some *= 2
		}
	}
	f.groups = groups
	page.Values = doc.AppendArrayHead(make([]byte, 0, all.size+8), len(all.partial))
	for _, part := range all.partial {
		page.Values = append(page.Values, part...)
	}
	if first == last {
		f.endLeases(ctx)
		return nil
	}
	if e := f.keepHistory(ctx); e != nil {
		return e
	}
	next := f.from
	next.after, next.made = "", f.r.Opts.Clock.Now()
	page.Cursor = findCursor{query: f.query, key: binary.AppendUvarint(nil, first), scan: next.encode()}.encode()
	return nil
}

// between are the parts of a read that lie in the partitions from one up to, and without, another.
func between(parts []part, from, to placement.PartitionID) (out []part) {
	for _, p := range parts {
		p.partitions = slices.DeleteFunc(slices.Clone(p.partitions), func(p placement.PartitionID) bool { return p < from || p >= to })
		if len(p.partitions) > 0 {
			out = append(out, p)
		}
	}
	return out
}
