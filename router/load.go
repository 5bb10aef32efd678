package router

import (
	"context"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/placement/balance"
)

// Loads counts what groups that are led here serve, by partition, and where requests come from.
// Package balance compares what the nodes have counted.
type Loads struct {
	start uint64 // this process of the node
	parts atomic.Pointer[[]atomic.Pointer[partLoad]]
	where atomic.Pointer[whereabouts]
	hot   hotDocuments

	mu     sync.Mutex
	places []string // guarded by mu; only grows
}

// partLoad is made for partitions that are served.
type partLoad struct {
	reads, writes atomic.Uint64
	from          [balance.MaxPlaces]atomic.Uint64 // by index in places
}

// whereabouts are the places of the nodes in one state of the catalog.
type whereabouts struct {
	catalog uint64
	several bool                       // there are several places; else nobody needs to know
	of      map[placement.NodeID]uint8 // index in places and 1
}

// Served counts one document that was read or written.
func (l *Loads) Served(v *placement.View, p placement.PartitionID, c placement.CollectionID, id string, place uint8, write bool) {
	reads, writes := uint64(1), uint64(0)
	if write {
		reads, writes = 0, 1
	}
	l.Add(v, p, place, reads, writes)
	l.hot.served(p, c, id)
}

func (l *Loads) Add(v *placement.View, p placement.PartitionID, place uint8, reads, writes uint64) {
	parts := l.parts.Load()
	if parts == nil {
		made := make([]atomic.Pointer[partLoad], v.Partitions()) // their number never changes
		l.parts.CompareAndSwap(nil, &made)
		parts = l.parts.Load()
	}
	if int(p) >= len(*parts) {
		return
	}
	n := (*parts)[p].Load()
	if n == nil {
		(*parts)[p].CompareAndSwap(nil, new(partLoad))
		n = (*parts)[p].Load()
	}
	if writes > 0 {
		n.writes.Add(writes)
	} else {
		n.reads.Add(reads)
	}
	if place != 0 {
		n.from[place-1].Add(reads + writes)
	}
}

// whereabouts are those of a view.
func (l *Loads) whereabouts(v *placement.View) *whereabouts {
	if w := l.where.Load(); w != nil && w.catalog >= v.Catalog {
		return w
	}
	return l.locate(v)
}

// LocalityOf is the place that a connection's requests come from, 0 if it does not matter.
func (l *Loads) LocalityOf(v *placement.View, conn *wire.ConnInfo) uint8 {
	if w := l.whereabouts(v); w.several {
		return w.of[nearOf(conn)]
	}
	return 0
}

func (l *Loads) locate(v *placement.View) *whereabouts {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := &whereabouts{catalog: v.Catalog, of: make(map[placement.NodeID]uint8, len(v.Nodes))}
	first := ""
	for i := range v.Nodes {
		name := balance.PlaceOf(&v.Nodes[i])
		if i == 0 {
			first = name
		}
		w.several = w.several || name != first
		at := slices.Index(l.places, name)
		if at < 0 && name != "" && len(l.places) < balance.MaxPlaces {
			at, l.places = len(l.places), append(slices.Clone(l.places), name)
		}
		w.of[v.Nodes[i].ID] = uint8(at + 1)
	}
	l.where.Store(w)
	return w
}

// nearKey is of the node in a context that the request's client is near.
type nearKey struct{}

// Near notes in a request's context that it comes from another node, or from clients near it.
func (r *Router) Near(ctx context.Context, n placement.NodeID) context.Context {
	if !r.Loads.whereabouts(r.Opts.Placement.View()).several {
		return ctx
	}
	return context.WithValue(ctx, nearKey{}, n)
}

// WithLocality is Near for what came over a connection.
func (r *Router) WithLocality(ctx context.Context, conn *wire.ConnInfo) context.Context {
	if !r.Loads.whereabouts(r.Opts.Placement.View()).several {
		return ctx
	}
	return context.WithValue(ctx, nearKey{}, nearOf(conn))
}

// nearOf is the node that a connection's client is near; "" if it has not said.
func nearOf(conn *wire.ConnInfo) placement.NodeID {
	if conn == nil {
		return ""
	}
	if conn.Peer {
		if from, ok := conn.Identity.(interface{ From() placement.NodeID }); ok {
			return from.From()
		}
	}
	return placement.NodeID(conn.Near())
}

// Locality is where a request comes from. One without a connection is of this node.
func (r *Router) Locality(ctx context.Context, v *placement.View) uint8 {
	w := r.Loads.whereabouts(v)
	if !w.several {
		return 0
	}
	n, ok := ctx.Value(nearKey{}).(placement.NodeID)
	if !ok {
		n = r.Opts.Self
	}
	return w.of[n]
}

// Load is this node's report for package balance.
func (r *Router) Load() *balance.Report {
	l := &r.Loads
	out := &balance.Report{Node: r.Opts.Self, Start: l.start}
	v := r.Opts.Placement.View()
	sizes := map[placement.PartitionID]fsm.PartitionSize{}
	for i := range v.Groups {
		id := v.Groups[i].ID
		g, ok := r.Opts.Groups.Group(id)
		if !ok {
			continue
		}
		machine, has := MachineOf(g)
		if leader, _, known := g.Leader(); !known || leader != r.Opts.Self || !has {
			continue
		}
		for p, s := range machine.PartitionSizes() {
			if v.Owner(p) == id {
				sizes[p] = s
			}
		}
	}
	l.mu.Lock()
	out.Places = slices.Clone(l.places)
	l.mu.Unlock()
	parts := l.parts.Load()
	for p := range placement.PartitionID(v.Partitions()) {
		size, led := sizes[p]
		var n *partLoad
		if parts != nil {
			n = (*parts)[p].Load()
		}
		if !led && n == nil {
			continue
		}
		s := balance.Served{Partition: p, Led: led, Documents: size.Documents, Bytes: size.Bytes}
		if n != nil {
			s.Reads, s.Writes = n.reads.Load(), n.writes.Load()
			for i := range out.Places {
				s.From = append(s.From, n.from[i].Load())
			}
		}
		out.Partitions = append(out.Partitions, s)
	}
	out.Hot = l.hot.named()
	return out
}

// hotDocuments finds documents that many requests are for, in a sample of them: the space-saving
// algorithm (Metwally and others, 2005). A document with more than a part of 1/64 is among them.
type hotDocuments struct {
	count atomic.Uint64
	next  atomic.Uint64 // the count at which the next one is looked at

	mu      sync.Mutex
	chance  uint64 // guarded by mu, as are the others
	sampled uint64
	list    []hotDocument
}

type hotDocument struct {
	partition  placement.PartitionID
	collection placement.CollectionID
	id         string
	hits, over uint64 // how often it was seen, at most; by how much that may be too much
}

const (
	hotKept   = 64
	hotEvery  = 16   // about one request of so many is looked at
	hotMemory = 4096 // of these; then they count half
	hotShare  = 50   // a document is named that has so many of a thousand
)

func (h *hotDocuments) served(p placement.PartitionID, c placement.CollectionID, id string) {
	n := h.count.Add(1)
	if next := h.next.Load(); n < next || !h.next.CompareAndSwap(next, math.MaxUint64) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	// Clients that take turns must not fall in step with the sample.
	h.chance = h.chance*6364136223846793005 + 1442695040888963407
	h.next.Store(n + 1 + h.chance>>33%(2*hotEvery))
	if h.sampled++; h.sampled >= hotMemory {
		h.sampled /= 2
		for i := range h.list {
			h.list[i].hits /= 2
			h.list[i].over /= 2
		}
	}
	least := 0
	for i := range h.list {
		x := &h.list[i]
		if x.partition == p && x.collection == c && x.id == id {
			x.hits++
			return
		}
		if x.hits < h.list[least].hits {
			least = i
		}
	}
	id = strings.Clone(id) // it is in the memory of its request, and that may be large
	if len(h.list) < hotKept {
		h.list = append(h.list, hotDocument{p, c, id, 1, 0})
		return
	}
	was := h.list[least].hits
	h.list[least] = hotDocument{p, c, id, was + 1, was}
}

// named are the documents that are named, with their share of what was served here.
func (h *hotDocuments) named() (out []balance.Hot) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, x := range h.list {
		if share := 1000 * (x.hits - x.over) / max(h.sampled, 1); share >= hotShare && h.sampled >= 100 {
			out = append(out, balance.Hot{Partition: x.partition, Collection: x.collection, ID: x.id, Share: min(share, 1000)})
		}
	}
	slices.SortFunc(out, func(a, b balance.Hot) int { return int(b.Share) - int(a.Share) })
	return out[:min(len(out), balance.MaxHot)]
}
