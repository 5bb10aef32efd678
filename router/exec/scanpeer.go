package exec

import (
	"cmp"
	"context"
	"encoding/binary"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// groupScan asks for one chunk of a scan, or for the number of what it would
// find.
type groupScan struct {
	Group    placement.GroupID
	in       fsm.Range
	at       hlc.Timestamp // 0: now
	after    string        // only IDs beyond this one (below it, in reverse)
	reverse  bool
	noBody   bool
	limit    int // documents; 0: defaultChunkDocs
	maxBytes int // of IDs and bodies, the last document may pass it; 0: defaultChunk
}

const (
	defaultChunkDocs = 1000
	defaultChunk     = 4 << 20
	// peerBytes is how many bytes of documents an answer can carry. Some more are for IDs and sort keys.
	peerBytes = api.MaxFrameBytes - 2<<20
)

const (
	scanReverse = 1 << 0
	scanNoBody  = 1 << 1
)

func (q *groupScan) encode() []byte {
	b := append(make([]byte, 0, 64+len(q.in.Prefix)+len(q.after)), router.PeerVersion)
	var flags uint64
	if q.reverse {
		flags |= scanReverse
	}
	if q.noBody {
		flags |= scanNoBody
	}
	for _, n := range []uint64{
		uint64(q.Group), uint64(q.in.Epoch), uint64(q.in.Collection), flags,
		uint64(q.limit), uint64(q.maxBytes), uint64(q.at),
		uint64(len(q.in.Partitions)),
	} {
		b = binary.AppendUvarint(b, n)
	}
	for _, p := range q.in.Partitions {
		b = binary.AppendUvarint(b, uint64(p))
	}
	return router.AppendStrings(b, q.in.Prefix, q.after)
}

func decodeGroupScan(b []byte) (*groupScan, *api.Error) {
	d := router.ReadPeer(b)
	q := &groupScan{Group: placement.GroupID(d.Uvarint32())}
	q.in.Epoch = placement.Epoch(d.Uvarint())
	q.in.Collection = placement.CollectionID(d.Uvarint32())
	flags := d.Uvarint()
	q.reverse, q.noBody = flags&scanReverse != 0, flags&scanNoBody != 0
	q.limit = int(min(d.Uvarint(), pageDocs))
	q.maxBytes = int(min(d.Uvarint(), maxScanBytes/8))
	q.at = hlc.Timestamp(d.Uvarint())
	q.in.Partitions = make([]placement.PartitionID, d.Count(1, len(d.B))) // never nil, which would mean all
	for i := range q.in.Partitions {
		q.in.Partitions[i] = placement.PartitionID(d.Uvarint32())
	}
	q.in.Prefix, q.after = d.Text(api.MaxIDBytes), d.Text(api.MaxIDBytes)
	return q, router.Malformed(d.End(), "scan")
}

// scanHere reads one chunk from a replica here, which has to lead.
func scanHere(ctx context.Context, g router.Group, q *groupScan) (*api.ScanPage, error) {
	return scanIn(q, func(of fsm.Footprint) (fsm.Snapshot, error) { return g.Snapshot(ctx, q.at, of) })
}

// bodiesAtOnce is how much memory a chunk's documents get at once: one piece for each of them costs more.
const bodiesAtOnce = 64 << 10

// scanIn reads one chunk from a snapshot; without one, it gives nil.
func scanIn(q *groupScan, snapshot func(fsm.Footprint) (fsm.Snapshot, error)) (*api.ScanPage, error) {
	s, err := snapshot(fsm.Footprint{Ranges: []fsm.Range{q.in}})
	if s == nil || err != nil {
		return nil, err
	}
	defer s.Close()
	page := &api.ScanPage{Time: uint64(q.at)}
	limit, most, size := cmp.Or(q.limit, defaultChunkDocs), cmp.Or(q.maxBytes, defaultChunk), 0
	var bodies []byte // memory for the next documents
	err = s.Iterate(0, q.after, q.reverse, func(d api.Document) bool {
		if len(page.Docs) == limit || size >= most {
			page.Cursor = []byte{1} // there is more
			return false
		}
		if q.noBody {
			d.Body = nil
		}
		if n := len(d.Body); n > 0 {
			if n > cap(bodies)-len(bodies) {
				bodies = make([]byte, 0, max(n, min(most-size, bodiesAtOnce)))
			}
			bodies = append(bodies, d.Body...)
			d.Body = bodies[len(bodies)-n : len(bodies) : len(bodies)]
		}
		size += len(d.ID) + len(d.Body)
		page.Docs = append(page.Docs, d)
		return true
	})
	page.Cost = api.Cost{Groups: 1, Keys: s.Cost().Rows, Docs: uint64(len(page.Docs)), Bytes: uint64(size), ReadVersion: uint64(q.at)}
	return page, err
}

// countHere counts in a replica here.
func countHere(ctx context.Context, g router.Group, q *groupScan) (reply api.CountReply, err error) {
	s, err := g.Snapshot(ctx, q.at, fsm.Footprint{Ranges: []fsm.Range{q.in}})
	if err != nil {
		return reply, err
	}
	defer s.Close()
	reply.Count, reply.Bytes, err = s.Count(0)
	reply.Cost = api.Cost{Groups: 1, Keys: s.Cost().Rows, ReadVersion: uint64(q.at)}
	return reply, err
}

func (r *Executor) askScan(ctx context.Context, node placement.NodeID, q *groupScan) (*api.ScanPage, error) {
	body, err := r.Call(ctx, node, api.KindGroupScan, q.encode(), 0)
	if err != nil {
		return nil, err
	}
	var page api.ScanPage
	return &page, api.Decode(body, &page)
}

func (r *Executor) askCount(ctx context.Context, node placement.NodeID, q *groupScan, begun time.Time) (reply api.CountReply, err error) {
	body, err := r.Call(ctx, node, api.KindGroupCount, q.encode(), router.ExtraMillis(begun))
	if err == nil {
		err = api.Decode(body, &reply)
	}
	return reply, err
}
