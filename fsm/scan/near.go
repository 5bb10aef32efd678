package scan

import (
	"bytes"
	"cmp"
	"container/heap"
	"context"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/geo"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
)

// GeoNear names the ranked find of $near, $nearSphere and $geoNear.
const GeoNear = "$geoNear"

func init() {
	RegisterRank(GeoNear, RankKind{
		ScoreName: "geoNearDistance", Ascending: true, Ordered: true,
		InFilter: (*query.Filter).Near, Prefer: preferBounded, Choose: chooseGeoIndex, New: newNearest,
	})
}

// geoField is the field of an index that a search measures, or -1 if the index cannot serve it.
func geoField(near *query.GeoNear, spec *api.IndexSpec) int {
	g := index.GeoOf(spec)
	if g == nil || g.Grid.Flat && near.GeoJSON || !g.Grid.Flat && !near.Spherical {
		return -1
	}
	for _, i := range g.Fields {
		if near.Path == "" || index.BodyPath(near.Path) == index.BodyPath(spec.Fields[i].Path) {
			return i
		}
	}
	return -1
}

// preferBounded orders indexes by how many of their other fields the filter bounds. One whose first fields are open comes last.
func preferBounded(indexes []placement.Index, f *query.Filter) {
	bounded := map[placement.IndexID]int{}
	for i := range indexes {
		spec := &indexes[i].Spec
		g := index.GeoOf(spec)
		if g == nil || len(spec.Fields) == 1 {
			continue
		}
		x, err := index.New(spec)
		if err != nil {
			continue
		}
		prefixes, after := (&plan.Index{Index: x}).Around(f, g.Fields[0])
		if bounded[indexes[i].ID] = 2*g.Fields[0] + min(len(after), 1); prefixes == nil {
			bounded[indexes[i].ID] = -1
		}
	}
	slices.SortStableFunc(indexes, func(a, b placement.Index) int { return bounded[b.ID] - bounded[a.ID] })
}

// chooseGeoIndex follows MongoDB: without a key the collection must have one 2d index, or else one 2dsphere index.
func chooseGeoIndex(spec doc.Raw, indexes []placement.Index, _ query.Options) (*placement.Index, error) {
	near, err := query.ParseGeoNear(spec)
	if err != nil {
		return nil, err
	}
	needed := func(mongo uint32, format string, args ...any) (*placement.Index, error) {
		e := api.Refuse(api.CodeIndexNeeded, format, args...)
		e.Mongo = mongo
		return nil, e
	}
	indexes = slices.DeleteFunc(indexes, func(x placement.Index) bool { return !x.Usable() || index.GeoOf(&x.Spec) == nil })
	if near.Path == "" {
		kind := index.Sphere
		if slices.ContainsFunc(indexes, func(x placement.Index) bool { return x.Spec.Kind == index.Plane }) {
			kind = index.Plane
		}
		for _, x := range indexes {
			path := x.Spec.Fields[index.GeoOf(&x.Spec).Fields[0]].Path
			if x.Spec.Kind == kind && near.Path != "" && near.Path != path {
				return needed(27, "the fields %s and %s both have a %s index (name one as the key)", near.Path, path, kind)
			} else if x.Spec.Kind == kind {
				near.Path = path
			}
		}
		if near.Path == "" {
			return needed(27, "a search for the nearest documents needs a geospatial index that is complete (idb index create --geo)")
		}
	}
	i := slices.IndexFunc(indexes, func(x placement.Index) bool { return geoField(near, &x.Spec) >= 0 })
	if i < 0 {
		kind := map[bool]string{true: index.Sphere, false: index.Plane}[near.Spherical]
		// Parse Server creates the index when it finds MongoDB's words in the message.
		return needed(291, "a search for the nearest documents needs a %s index on %s that is complete and has all documents of the filter "+
			"(unable to find index for $geoNear query)", kind, near.Path)
	}
	best := &indexes[i]
	if grid := index.GeoOf(&best.Spec).Grid; !near.Spherical && !near.Inside(grid) {
		return nil, &query.Error{Code: api.CodeBadQuery, Mongo: 16433, Text: "the center is outside the bounds of the index " + best.Spec.Name}
	}
	return best, nil
}

// nearest is the Ranker of a geospatial index.
type nearest struct {
	*query.GeoNear
	grid    geo.Grid
	field   int
	measure func(doc.Raw, doc.Meta) (doc.Raw, float64)
}

func newNearest(spec doc.Raw, x *index.Index, _ Statistics, _ query.Options) (Ranker, error) {
	near, err := query.ParseGeoNear(spec)
	if err != nil {
		return nil, err
	}
	n := &nearest{GeoNear: near, field: geoField(near, x.Spec())}
	if n.field < 0 {
		return nil, api.Refuse(api.CodeIndexNeeded, "the index %s cannot find the nearest documents", x.Spec().Name)
	}
	n.grid = x.Derived().(*index.Geo).Grid
	n.measure, err = near.Measurer(x.Spec().Fields[n.field].Path)
	return n, err
}

// Score implements Ranker.
func (n *nearest) Score(d *api.Document, h *Hit) (bool, error) {
	location, distance := n.measure(d.Body, MetaOf(d))
	if location == nil || distance < n.Min || distance > n.Max {
		return false, nil
	}
	h.Score, h.Meta = distance, append(doc.AppendString(doc.AppendMapHead(nil, 1), "geoNearPoint"), location...)
	return true, nil
}

// nearSearch visits cells and entries in the order of their least possible distance, and ends at the first one
// that is too far to matter. A document's nearest position lies in one of its cells, so none is missed.
//
// A cell with few entries is read in one range. One with many is read up to a limit and then divided, and its
// children continue where it stopped. So no entry is read twice.
type nearSearch struct {
	*nearest
	s     *Search
	after []index.Range // where keys continue after the cell; nil: anywhere
	limit int           // of entries in one range
	// firstLevel is where cells are expected to have about limit entries. Those near the center are divided down to
	// it without being read.
	firstLevel int
	queue      nearQueue
	offered    map[string]bool // nil: a document has one entry
}

// nearItem is an entry, or a cell under a prefix.
type nearItem struct {
	least, most float64
	hit         Hit // of an entry

	prefix     []byte
	cell, from geo.Cell // the cells below from have been read
	own        bool     // only the entries of the cell itself are meant, and not those inside it
}

// crowding is how much denser than average documents are assumed to be where people search.
const crowding = 30

// Search implements Ranker.
func (n *nearest) Search(_ context.Context, s *Search) error {
	prefixes, after := s.Index.Around(s.Filter, n.field)
	x := &nearSearch{nearest: n, s: s, after: after, limit: min(max(2*cmp.Or(s.First, MaxKeys), 32), MaxKeys)}
	x.firstLevel = min(int(math.Log2(1+float64(s.Documents)*crowding/float64(len(n.grid.Faces())*x.limit))/2+0.5), geo.MaxLevel)
	if s.Index.Traits&index.Multikey != 0 {
		x.offered = map[string]bool{}
	}
	if prefixes == nil {
		return x.scanAll()
	}
	if s.Index.Traits&index.Overflow != 0 {
		if err := s.Entries(index.PointOf(index.OverflowKey), false, func(e fsm.IndexEntry) bool { return x.offer(hitOf(&e)) }); err != nil {
			return err
		}
	}
	for _, prefix := range prefixes {
		for _, face := range n.grid.Faces() {
			x.add(nearItem{prefix: prefix, cell: face})
		}
	}
	for len(x.queue) > 0 && s.Wants(x.queue[0].least) {
		var err error
		switch item := heap.Pop(&x.queue).(*nearItem); {
		case item.hit.ID != "":
			if !x.offer(item.hit) {
				return nil
			}
		case !item.own && item.cell.Level() < x.firstLevel && item.least < (item.most-item.least)/4:
			x.divide(item)
		default:
			err = x.read(item)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func hitOf(e *fsm.IndexEntry) Hit { return Hit{Partition: e.Partition, ID: e.ID()} }

func (x *nearSearch) offer(h Hit) (more bool) {
	if x.offered[h.ID] {
		return true
	}
	if x.offered != nil {
		x.offered[h.ID] = true
	}
	return x.s.Offer(h)
}

// matters bounds the distances in an item's cell, and reports whether a result may have one of them.
func (x *nearSearch) matters(item *nearItem) bool {
	item.least, item.most = x.Bounds(x.grid, item.cell)
	return item.least <= x.Max && item.most >= x.Min && x.s.Wants(item.least) && !x.s.Passed(item.most)
}

func (x *nearSearch) add(item nearItem) {
	if x.matters(&item) {
		heap.Push(&x.queue, new(item))
	}
}

// divide replaces a cell with its parts that have not been read.
func (x *nearSearch) divide(item *nearItem) {
	if x.s.Index.Traits&index.Coarse != 0 && item.cell >= item.from {
		x.add(nearItem{prefix: item.prefix, cell: item.cell, own: true})
	}
	for _, child := range item.cell.Children() {
		if child.Last() >= item.from {
			x.add(nearItem{prefix: item.prefix, cell: child, from: item.from})
		}
	}
}

// read queues the entries of a cell, and divides it if there are too many.
func (x *nearSearch) read(item *nearItem) error {
	first, last := max(item.cell.First(), item.from), item.cell.Last()
	if item.own {
		first, last = item.cell, item.cell
	}
	var previous, rest geo.Cell
	n := 0
	err := x.s.Entries(index.CellRange(item.prefix, first, last), false, func(e fsm.IndexEntry) bool {
		key := e.Key[len(item.prefix):]
		entry := nearItem{cell: index.CellOf(key)}
		if n++; n > x.limit && entry.cell != previous {
			rest = entry.cell
			return false
		}
		if previous = entry.cell; !x.continues(key[index.CellBytes:]) || !x.matters(&entry) {
			return true
		}
		if entry.hit = hitOf(&e); n > x.limit { // any number of documents may share a cell
			return x.offer(entry.hit)
		}
		heap.Push(&x.queue, new(entry))
		return true
	})
	if rest != 0 {
		item.from = rest
		x.divide(item)
	}
	return err
}

// continues reports whether the part of a key after its cell satisfies the filter's bounds.
func (x *nearSearch) continues(key []byte) bool {
	i, _ := slices.BinarySearchFunc(x.after, key, func(r index.Range, key []byte) int { return cmp.Or(bytes.Compare(r.To, key), -1) })
	return len(x.after) == 0 || i < len(x.after) && x.after[i].Has(key)
}

// scanAll serves a filter that leaves the fields before the cells open. It saves fetches if keys end with the cell.
func (x *nearSearch) scanAll() error {
	endsWithCell := x.field == len(x.s.Index.Spec().Fields)-1
	return x.s.Entries(index.Range{From: index.OverflowKey, To: index.All.To}, false, func(e fsm.IndexEntry) bool {
		if endsWithCell && len(e.Key) > index.CellBytes {
			if entry := (nearItem{cell: index.CellOf(e.Key[len(e.Key)-index.CellBytes:])}); entry.cell == 0 || !x.matters(&entry) {
				return true
			}
		}
		return x.offer(hitOf(&e))
	})
}

// nearQueue has the item with the least distance on top.
type nearQueue []*nearItem

func (q nearQueue) Len() int           { return len(q) }
func (q nearQueue) Less(i, j int) bool { return q[i].least < q[j].least }
func (q nearQueue) Swap(i, j int)      { q[i], q[j] = q[j], q[i] }
func (q *nearQueue) Push(item any)     { *q = append(*q, item.(*nearItem)) }

func (q *nearQueue) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}
