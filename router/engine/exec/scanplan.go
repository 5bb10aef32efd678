package exec

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/headroom"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// newPlan builds and starts a scan's operators. It merges the groups, for one prefix after the other. "Any order" is
// by partition, and then by ID.
func (s *scanExecution) newPlan(ctx context.Context) (Operator, *api.Error) {
	if hides(s.rules) {
		return s.findVisible()
	}
	scans, width := s.shardScans(), s.width()
	for i := width; i < len(scans); i++ {
		scans[i-width].successor = scans[i]
	}
	plan := &concat{}
	for some := range slices.Chunk(scans, width) {
		m := &merge{precedes: s.precedes}
		for _, o := range some {
			m.inputs = append(m.inputs, mergeInput{Operator: o})
		}
		plan.inputs = append(plan.inputs, m)
	}
	for _, o := range scans[:min(width, len(scans))] {
		o.prefetch(ctx)
	}
	return plan, nil
}

func (s *scanExecution) shardScans() (scans []*shardScan) {
	docs, bytes := portion(s.docsWanted(), 1, s.width()), s.shareOf(s.bytesLeft)
	add := func(p part, prefix, after string, more bool) {
		scans = append(scans, &shardScan{s: s, part: p, prefix: prefix, after: after, more: more, docs: docs, bytes: bytes})
	}
	after := s.from.after
	if s.readsSinglePartitions() {
		for _, g := range s.groups {
			for _, p := range g.partitions {
				if after == "" || p >= s.partitionOf(after) {
					add(part{group: g.group, partitions: []placement.PartitionID{p}}, s.req.Prefix, "", true)
				}
			}
		}
		slices.SortFunc(scans, func(a, b *shardScan) int { return cmp.Compare(a.partitions[0], b.partitions[0]) })
		scans[0].after = after
		return scans
	}
	prefixes := s.prefixes()
	if s.from.reverse {
		slices.Reverse(prefixes)
	}
	for _, prefix := range prefixes {
		for _, p := range s.groups {
			if strings.HasPrefix(after, prefix) {
				add(p, prefix, after, true)
			} else { // the scan has passed the prefix, or reaches it later
				add(p, prefix, "", after == "" || (after < prefix) != s.from.reverse)
			}
		}
	}
	return scans
}

// readsSinglePartitions reports whether a scan in any order may reach nodes without scan.Span.ByPartition.
func (s *scanExecution) readsSinglePartitions() bool {
	return s.from.anyOrder && s.view.Level < placement.Level5
}

func (s *scanExecution) partitionOf(id string) placement.PartitionID {
	return router.PartitionOf(s.view, s.coll, id)
}

// precedes orders the IDs of two groups.
func (s *scanExecution) precedes(a, b string) bool {
	if s.from.anyOrder {
		return s.partitionOf(a) < s.partitionOf(b)
	}
	return (a < b) != s.from.reverse
}

// width is how many shard scans are merged.
func (s *scanExecution) width() int {
	if s.readsSinglePartitions() {
		return 1
	}
	return len(s.groups)
}

// portion is how many of the wanted documents to request from a group with so many of all partitions.
// An excess is read again for the next response, and a shortfall takes another request. So it is the
// mean, plus at most four standard deviations.
func portion(wanted, partitions, all int) int {
	mean := wanted * partitions / all
	return min(wanted, mean+min(mean/4, 4*int(math.Sqrt(float64(mean))))+8)
}

// docsWanted includes the document after the response, which shows that it needs a cursor.
func (s *scanExecution) docsWanted() int { return s.docsLeft + 1 }

// shareOf is a little more than one shard scan's likely share of bytes.
func (s *scanExecution) shareOf(bytes int) int { return bytes/s.width() + bytes/(4*s.width()) }

// concat returns the batches of its inputs, one input after the other.
type concat struct{ inputs []Operator }

func (o *concat) Next(ctx context.Context, out *Batch) error {
	out.Reset()
	for ; len(o.inputs) > 0; o.inputs = o.inputs[1:] {
		if err := o.inputs[0].Next(ctx, out); err != nil || len(out.Docs) > 0 {
			return err
		}
		o.inputs[0].Close()
	}
	return nil
}

func (o *concat) Close() {
	for _, input := range o.inputs {
		input.Close()
	}
}

// merge merges inputs that are in order. A batch ends where an input's does, so merge never
// waits for documents that its caller may not want.
type merge struct {
	inputs   []mergeInput
	precedes func(a, b string) bool // by ID
}

type mergeInput struct {
	Operator
	Batch // the documents that are left
}

func (o *merge) Next(ctx context.Context, out *Batch) error {
	if len(o.inputs) == 1 {
		return o.inputs[0].Next(ctx, out)
	}
	out.Reset()
	for i := range o.inputs {
		if in := &o.inputs[i]; len(in.Docs) == 0 {
			if err := in.Next(ctx, &in.Batch); err != nil {
				return err
			}
		}
	}
	for {
		var first *mergeInput
		for i := range o.inputs {
			if in := &o.inputs[i]; len(in.Docs) > 0 && (first == nil || o.precedes(in.Docs[0].ID, first.Docs[0].ID)) {
				first = in
			}
		}
		if first == nil {
			return nil
		}
		out.Docs, first.Docs[0] = append(out.Docs, first.Docs[0]), api.Document{}
		if first.Docs = first.Docs[1:]; len(first.Docs) == 0 {
			return nil
		}
	}
}

func (o *merge) Close() {
	for i := range o.inputs {
		o.inputs[i].Close()
	}
}

// shardScan returns a range of one group in chunks. It prefetches a chunk that is likely to be
// needed, so it holds at most two.
type shardScan struct {
	s *scanExecution
	part
	prefix, after string
	docs, bytes   int        // of the next chunk
	more          bool       // there is a next chunk
	successor     *shardScan // prefetches when this one has its last chunk

	pending chan chunk // nil: no request is in flight
	cancel  context.CancelFunc
}

type chunk struct {
	page *api.ScanPage
	err  *api.Error
}

func (o *shardScan) Next(ctx context.Context, out *Batch) error {
	out.Reset()
	o.prefetch(ctx)
	if o.pending == nil {
		return nil
	}
	got := <-o.pending
	o.pending = nil
	o.cancel()
	if got.err != nil {
		return o.s.describe(ctx, o.group, got.err)
	}
	s := o.s
	out.Docs, o.more = got.page.Docs, len(got.page.Cursor) > 0 && len(got.page.Docs) > 0
	if o.more {
		o.after = out.Docs[len(out.Docs)-1].ID
	}
	if portion(s.docsLeft, 1, s.width()) > len(out.Docs) && s.shareOf(s.bytesLeft) > int(got.page.Cost.Bytes) {
		if o.more {
			o.prefetch(ctx)
		} else if o.successor != nil {
			o.successor.prefetch(ctx)
		}
	}
	return nil
}

// prefetch requests the next chunk, if there is one and it is not in flight.
func (o *shardScan) prefetch(ctx context.Context) {
	if !o.more || o.pending != nil {
		return
	}
	s := o.s
	most := min(s.r.Opts.ScanChunk*max(1, len(o.partitions)/chunkPartitions), scanMemory>>s.shrink/2/len(s.groups))
	if s.from.anyOrder && s.width() == 1 {
		most = 4 * s.r.Opts.ScanChunk >> s.shrink // only one group is read at a time
	}
	q := &scan.Span{
		Group: o.group, In: s.inside(o.part, o.prefix), At: s.from.time, After: o.after, Reverse: s.from.reverse, NoBody: s.req.NoBody,
		Limit: min(o.docs, s.docsWanted(), scan.MaxChunkDocs), MaxBytes: min(most, max(minChunk, o.bytes)),
	}
	q.ByPartition = s.from.anyOrder && !s.readsSinglePartitions()
	if q.ByPartition && q.After != "" {
		next, inside := slices.BinarySearch(o.partitions, s.partitionOf(q.After))
		q.In.Partitions = o.partitions[next:]
		if !inside {
			q.After = ""
		}
	}
	o.docs, o.bytes = scan.MaxChunkDocs, maxScanBytes // a group that is read twice may have all that is left
	if mutant.On(mutant.ScanTimesDiffer) {
		q.At = 0
	}
	pending := make(chan chunk, 1)
	ctx, o.cancel = context.WithCancel(ctx)
	o.pending = pending
	go func() { pending <- s.readChunk(ctx, q) }()
}

func (o *shardScan) Close() {
	if o.pending != nil {
		o.cancel()
		<-o.pending
	}
	o.pending, o.more = nil, false
}

// readChunk reads this node's replica if that can serve the timestamp, and the leader otherwise.
func (s *scanExecution) readChunk(ctx context.Context, q *scan.Span) (c chunk) {
	defer func() {
		if p := recover(); p != nil {
			c = chunk{err: s.r.Panicked("a scan", p)}
		}
	}()
	if local, ok := s.r.localSnapshot(q, footprint(q)); ok {
		if page, err := q.Chunk(ctx, local); err == nil { // otherwise the leader reports the error
			c.page = page
		}
		local.Close()
	}
	if c.page == nil {
		read := func() (*api.ScanPage, *api.Error) {
			return s.r.chunks.Do(ctx, s.view, router.Subject{Collection: s.req.Collection}, q)
		}
		c.page, c.err = headroom.Read(ctx, read, largestOfPage)
	}
	if c.err == nil {
		s.keys.Add(c.page.Cost.Keys)
	}
	return c
}

func largestOfPage(page *api.ScanPage) (bytes int) {
	for i := range page.Docs {
		bytes = max(bytes, len(page.Docs[i].Body))
	}
	return bytes
}
