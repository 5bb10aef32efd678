package exec

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// Sizes of a scan's answer.
const (
	// defaultScanDocs and defaultScanBytes end an answer that was asked for
	// without limits; the cursor goes on.
	defaultScanDocs  = 10_000
	defaultScanBytes = 8 << 20
	// maxScanBytes ends an answer whatever was asked for.
	maxScanBytes = 64 << 20
	// pageBytes is when a page is sent.
	pageBytes = 256 << 10
	// scanMemory is what the chunks of all groups of one scan may hold together,
	// and minChunk the least that one group is asked for.
	scanMemory = 8 << 20
	minChunk   = 16 << 10
	// pageDocs bounds a page by number.
	pageDocs = 2_000
)

// Scan serves KindScan. Pages but the last go to send; the last is returned. It reads what is within
// some prefixes of IDs, none of which begins with another; nil: everything.
func (r *Executor) Scan(ctx context.Context, req *api.ScanRequest, within []string, send router.Send) (*api.ScanPage, *api.Error) {
	start, sent := time.Now(), false
	tell := func(part api.Message) error {
		sent = true
		return send(part)
	}
	var p router.Backoff
	for {
		s := &scanning{r: r, req: req, within: within, start: start}
		if e := s.prepare(ctx); e != nil {
			return nil, e
		}
		page, e := s.run(ctx, tell)
		if e == nil {
			return page, nil
		}
		// The name may stand for another collection than this node knew: the
		// scan begins again. Once a page is out it is of the collection that it
		// began with. So it does if its moment has passed the retention already.
		late := e.Code == api.CodeHistoryExpired && len(req.Cursor) == 0 && req.AtTime == 0
		if sent || !r.RefreshStale(ctx, e, false, &p) && !(late && p.Wait(ctx, r.Opts.Patience)) {
			return nil, e
		}
	}
}

// scanning is one scan request on its way.
type scanning struct {
	r     *Executor
	req   *api.ScanRequest
	start time.Time
	// within are the only prefixes of IDs that count, in order; nil: all do.
	within []string

	view   *placement.View
	coll   *placement.Collection
	from   cursor        // where it starts; its time is the scan's
	pause  time.Duration // that the client made before it asked for this
	ids    []string      // the only documents that can match, in order; nil: any
	groups []part        // that can hold matching documents

	level api.Level
	bound time.Duration // of LevelStale
	seen  hlc.Timestamp // the client's clock; a weaker level than strict does not go behind it

	unleased bool // a history lease was refused, and is not asked for again before the next request

	docsLeft, bytesLeft int
	keys                atomic.Uint64
}

// part is one group's share of a scan or count.
type part struct {
	group      placement.GroupID
	partitions []placement.PartitionID
	keys       []fsm.ReadKey // to look up; nil: all documents of the partitions
}

// in is what the scan looks at in one group.
func (s *scanning) in(p part) fsm.Range { return s.inside(p, s.req.Prefix) }

func (s *scanning) inside(p part, prefix string) fsm.Range {
	return fsm.Range{Collection: s.coll.ID, Prefix: prefix, Partitions: p.partitions, Epoch: s.view.Epoch}
}

// prefixes are those of the IDs of all documents that the scan reads, in order.
func (s *scanning) prefixes() []string {
	if s.within == nil {
		return []string{s.req.Prefix}
	}
	return slices.Clone(s.within)
}

// prepare checks the request, finds the groups and fixes the timestamp.
func (s *scanning) prepare(ctx context.Context) *api.Error {
	req, subj := s.req, router.Subject{Collection: s.req.Collection}
	switch {
	case len(req.Prefix) > api.MaxIDBytes || !utf8.ValidString(req.Prefix):
		return api.Refuse(api.CodeBadID, "%s: the scan's prefix is longer than %d bytes or not UTF-8", subj, api.MaxIDBytes)
	}
	var e *api.Error
	s.view, s.coll, e = s.r.readableAt(ctx, req.Collection, req.AtTime)
	if e != nil {
		return e
	}
	s.docsLeft, s.bytesLeft = int(req.Limit), int(req.MaxBytes)
	if s.docsLeft == 0 {
		s.docsLeft = defaultScanDocs
		if s.bytesLeft == 0 {
			s.bytesLeft = defaultScanBytes
		}
	}
	if s.bytesLeft == 0 || s.bytesLeft > maxScanBytes {
		s.bytesLeft = maxScanBytes
	}
	s.groups = s.holders()
	if len(req.Cursor) > 0 {
		s.from, e = decodeCursor(req.Cursor)
		if e != nil {
			return e
		}
		if e := s.checkCursor(ctx); e != nil {
			return e
		}
		if s.from.made != 0 {
			s.pause = max(0, s.r.Opts.Clock.Now().Time().Sub(s.from.made.Time()))
		}
		return s.keepHistory(ctx)
	}
	s.from = cursor{collection: s.coll.ID, prefix: strings.Clone(req.Prefix), reverse: req.Reverse, anyOrder: req.AnyOrder && !req.Reverse && s.within == nil, time: hlc.Timestamp(req.AtTime)}
	if req.AtTime != 0 {
		return s.r.CheckTime(ctx, s.view, req.AtTime, subj)
	}
	s.from.time, e = s.now(ctx)
	return e
}

// checkCursor refuses a cursor of another scan.
func (s *scanning) checkCursor(ctx context.Context) *api.Error {
	subj := router.Subject{Collection: s.req.Collection}
	switch {
	case s.from.collection != s.coll.ID:
		return api.Refuse(api.CodeBadCursor, "%s: the cursor belongs to another collection, or to one that was dropped (restart the scan without a cursor)", subj)
	case uint64(s.from.time) < s.coll.CreatedAt && s.view.Journal.From == 0 && // a restore reuses numbers
		uint64(s.from.time) != s.req.AtTime: // a transaction may have created the collection
		return api.Refuse(api.CodeBadCursor, "%s: the cursor is older than the collection, so it is from another cluster (start the scan again without one)", subj)
	case s.from.prefix != s.req.Prefix || s.from.reverse != s.req.Reverse:
		return api.Refuse(api.CodeBadCursor, "%s: the cursor belongs to a scan with another prefix or direction (use those of the first page)", subj)
	case s.from.anyOrder && s.within != nil:
		return api.Refuse(api.CodeBadCursor, "%s: the user's permissions changed after the cursor was created (restart the scan without a cursor)", subj)
	case s.req.AtTime != 0 && hlc.Timestamp(s.req.AtTime) != s.from.time:
		return api.Refuse(api.CodeBadCursor, "%s: the cursor belongs to a scan at another time (omit the time; the cursor carries it)", subj)
	}
	return s.r.CheckTime(ctx, s.view, uint64(s.from.time), subj)
}

// holders are the groups that can hold documents with the prefix: one, if the
// prefix contains all that decides the partition.
func (s *scanning) holders() []part {
	if s.ids != nil {
		return s.holdersOf(s.ids)
	}
	if sep := s.coll.Options.Separator; sep != "" && strings.Contains(s.req.Prefix, sep) {
		p := router.PartitionOf(s.view, s.coll, s.req.Prefix)
		return []part{{group: s.view.Owner(p), partitions: []placement.PartitionID{p}}}
	}
	return s.r.allParts(s.view)
}

// mapParts are the parts of a read of all partitions, by one placement view. Nobody changes them.
type mapParts struct {
	of    *placement.View
	parts []part
}

// allParts are all groups with their partitions. They are put together once for each view.
func (r *Executor) allParts(v *placement.View) []part {
	if known := r.parts.Load(); known != nil && known.of == v {
		return known.parts
	}
	parts := make([]part, len(v.Groups))
	of := make(map[placement.GroupID]*part, len(parts))
	for i, g := range v.Groups {
		parts[i].group = g.ID
		of[g.ID] = &parts[i]
	}
	for p, g := range v.Owners {
		of[g].partitions = append(of[g].partitions, placement.PartitionID(p))
	}
	parts = slices.DeleteFunc(parts, func(p part) bool { return len(p.partitions) == 0 }) // it has just been made, or is to go
	r.parts.Store(&mapParts{v, slices.Clip(parts)})                                       // it has no room for more: who appends gets another one
	return parts
}

// holdersOf are the groups that can hold certain documents. There is at least one, for
// a query reads at the timestamp of a group.
func (s *scanning) holdersOf(ids []string) []part {
	of := make(map[placement.GroupID]*part)
	for _, id := range ids {
		if !strings.HasPrefix(id, s.req.Prefix) {
			continue
		}
		p := router.PartitionOf(s.view, s.coll, id)
		g := s.view.Owner(p)
		if of[g] == nil {
			of[g] = &part{group: g}
		}
		if !slices.Contains(of[g].partitions, p) {
			of[g].partitions = append(of[g].partitions, p)
		}
		of[g].keys = append(of[g].keys, fsm.ReadKey{Partition: p, Epoch: s.view.Epoch, Collection: s.coll.ID, ID: id})
	}
	if len(of) == 0 {
		return []part{{group: s.view.Groups[0].ID, keys: []fsm.ReadKey{}}}
	}
	parts := make([]part, 0, len(of))
	for _, p := range of {
		parts = append(parts, *p)
	}
	slices.SortFunc(parts, func(a, b part) int { return cmp.Compare(a.group, b.group) })
	return parts
}

// now is the timestamp that the scan reads at: strictly, as if all of it were
// read at one moment between the scan's beginning and its first page.
func (s *scanning) now(ctx context.Context) (hlc.Timestamp, *api.Error) {
	if s.level != api.LevelStrict {
		return s.weakMoment(ctx)
	}
	return s.r.commits.ReadTimestamp(ctx, s.view, s.groupIDs(), s.coll.ID, router.Subject{Collection: s.req.Collection})
}

func (s *scanning) groupIDs() []placement.GroupID {
	groups := make([]placement.GroupID, len(s.groups))
	for i, p := range s.groups {
		groups[i] = p.group
	}
	return groups
}

// run merges what the groups answer into pages.
func (s *scanning) run(ctx context.Context, send router.Send) (*api.ScanPage, *api.Error) {
	ctx, cancel := context.WithCancel(ctx)
	if len(s.req.Cursor) > 0 || s.from.anyOrder { // others are mostly short
		s.askResolved(ctx)
	}
	streams := s.streams()
	merged, later := streams[:s.beside()], streams[s.beside():]
	for _, f := range merged {
		f.begin(ctx)
	}
	defer func() { // no fetch outlives the request
		cancel()
		for _, f := range streams {
			f.drain()
		}
	}()

	page := &api.ScanPage{Time: uint64(s.from.time)}
	size, total, totalDocs := 0, uint64(0), uint64(0)
	after := s.from.after
	more := func() *api.Error { // there is, so the page gets a cursor
		if e := s.keepHistory(ctx); e != nil {
			return e
		}
		next := s.from
		next.after, next.made = after, s.r.Opts.Clock.Now()
		page.Cursor = next.encode()
		return nil
	}
	for {
		next, e := s.least(ctx, merged)
		if e != nil {
			return nil, e
		}
		if len(later) > 0 && (next == nil || !next.more) {
			later[0].begin(ctx)
		}
		if next == nil && len(later) > 0 {
			merged, later = later[:s.beside()], later[s.beside():]
			continue
		}
		ended := next == nil
		full := s.docsLeft == 0 || s.bytesLeft <= 0
		if !ended && !full {
			d := next.take()
			n := len(d.ID) + len(d.Body) + 32
			page.Docs = append(page.Docs, d)
			after = d.ID
			size += n
			total += uint64(len(d.Body))
			totalDocs++
			s.docsLeft--
			s.bytesLeft -= n
			if size < pageBytes && len(page.Docs) < pageDocs {
				continue
			}
		}
		if ended || full {
			if !ended {
				if mutant.On(mutant.CursorSkips) {
					after = next.head().ID
				}
				if e := more(); e != nil {
					return nil, e
				}
			} else {
				s.endLeases(ctx)
			}
			page.Cost = api.Cost{
				Groups: uint32(len(s.groups)), Keys: s.keys.Load(), Docs: totalDocs, Bytes: total,
				WaitMicros: router.Micros(s.start), ReadVersion: uint64(s.from.time),
			}
			return page, nil
		}
		// A page in the middle carries a cursor too: a client whose connection
		// breaks goes on behind the last page it got.
		if e := more(); e != nil {
			return nil, e
		}
		if err := send(page); err != nil {
			return nil, s.r.ToReadError(err, router.Subject{Collection: s.req.Collection})
		}
		page, size = &api.ScanPage{Time: uint64(s.from.time)}, 0
	}
}

// least finds the stream with the next document, nil if all are at their end.
func (s *scanning) least(ctx context.Context, streams []*stream) (*stream, *api.Error) {
	var best *stream
	for _, f := range streams {
		d, e := f.peek(ctx)
		if e != nil {
			return nil, e
		}
		if d == nil {
			continue
		}
		if best == nil || s.from.reverse && d.ID > best.head().ID || !s.from.reverse && d.ID < best.head().ID {
			best = f
		}
	}
	return best, nil
}

// stream is one group's part of a scan, in order. The next chunk is fetched
// while the present one is merged, so at most two are held.
type stream struct {
	s      *scanning
	part   part
	prefix string // of the IDs
	after  string // where the next chunk starts

	docs, bytes int // to ask for in the next chunk

	chunk   []api.Document
	at      int
	more    bool             // there is a chunk after this one
	pending chan streamChunk // a fetch under way; nil: none
}

type streamChunk struct {
	docs  []api.Document
	bytes int
	more  bool
	err   *api.Error
}

// streams are the parts that an answer is merged of: a group each, for one prefix after the other, or,
// in any order, one partition after the other.
func (s *scanning) streams() []*stream {
	if s.from.anyOrder {
		return s.partitionStreams()
	}
	prefixes, after := s.prefixes(), s.from.after
	if s.from.reverse {
		slices.Reverse(prefixes)
	}
	streams := make([]*stream, 0, len(prefixes)*len(s.groups))
	for _, prefix := range prefixes {
		begins, more := after, true
		if !strings.HasPrefix(after, prefix) { // the scan has passed it, or comes to it later
			begins, more = "", after == "" || (after < prefix) != s.from.reverse
		}
		for _, p := range s.groups {
			streams = append(streams, &stream{s: s, part: p, prefix: prefix, after: begins, docs: portion(s.docsLeft, 1, s.beside()), bytes: s.shareOf(s.bytesLeft), more: more})
		}
	}
	return streams
}

func (s *scanning) partitionStreams() (streams []*stream) {
	for _, g := range s.groups {
		for _, p := range g.partitions {
			one := part{group: g.group, partitions: []placement.PartitionID{p}}
			streams = append(streams, &stream{s: s, part: one, prefix: s.req.Prefix, docs: portion(s.docsLeft, 1, s.beside()), bytes: s.shareOf(s.bytesLeft), more: true})
		}
	}
	slices.SortFunc(streams, func(a, b *stream) int { return cmp.Compare(a.part.partitions[0], b.part.partitions[0]) })
	if s.from.after != "" {
		last := router.PartitionOf(s.view, s.coll, s.from.after)
		streams = slices.DeleteFunc(streams, func(f *stream) bool { return f.part.partitions[0] < last })
		streams[0].after = s.from.after
	}
	return streams
}

// beside is how many streams give documents at the same time.
func (s *scanning) beside() int {
	if s.from.anyOrder {
		return 1
	}
	return len(s.groups)
}

// portion is how many of the wanted documents a group is asked for that has so many of all partitions.
// What is read beyond the answer is read again for the next one, and what is missing takes another
// request. So it is what the partitions promise, and at most four standard deviations more.
func portion(wanted, partitions, all int) int {
	mean := wanted * partitions / all
	return min(wanted, mean+min(mean/4, 4*int(math.Sqrt(float64(mean))))+8)
}

// shareOf is a stream's likely share of the bytes that are left to answer, and a little more.
func (s *scanning) shareOf(bytes int) int { return bytes/s.beside() + bytes/(4*s.beside()) }

// begin starts getting the first chunk, unless that was done.
func (f *stream) begin(ctx context.Context) {
	if f.more && f.pending == nil && len(f.chunk) == 0 {
		f.fetch(ctx)
	}
}

// fetch starts getting the next chunk.
func (f *stream) fetch(ctx context.Context) {
	c := make(chan streamChunk, 1)
	f.pending = c
	most := min(f.s.r.Opts.ScanChunk, scanMemory/2/len(f.s.groups))
	if f.s.from.anyOrder {
		most = 4 * f.s.r.Opts.ScanChunk // of one stream, not of all groups
	}
	req := groupScan{
		Group: f.part.group, in: f.s.inside(f.part, f.prefix), at: f.s.from.time, after: f.after, reverse: f.s.from.reverse, noBody: f.s.req.NoBody,
		limit: min(f.docs, max(f.s.docsLeft, 1), pageDocs), maxBytes: min(most, max(minChunk, f.bytes)),
	}
	f.docs, f.bytes = pageDocs, maxScanBytes // whoever is asked twice may have all that is left
	if mutant.On(mutant.ScanTimesDiffer) {
		req.at = 0
	}
	go func() { c <- f.s.fetch(ctx, &req) }()
}

// peek is the next document, nil at the end. It waits for a chunk if it must.
func (f *stream) peek(ctx context.Context) (*api.Document, *api.Error) {
	for f.at == len(f.chunk) {
		if !f.more {
			return nil, nil
		}
		if f.pending == nil {
			f.fetch(ctx)
		}
		got := <-f.pending // ends with ctx
		f.pending = nil
		if got.err != nil && got.err.Code == api.CodeHistoryExpired {
			return nil, f.s.whyExpired(ctx, f.part.group, got.err)
		}
		if got.err != nil {
			return nil, got.err
		}
		f.chunk, f.at, f.more = got.docs, 0, got.more && len(got.docs) > 0
		if f.more {
			f.after = got.docs[len(got.docs)-1].ID
			if portion(f.s.docsLeft, 1, f.s.beside()) > len(f.chunk) && f.s.shareOf(f.s.bytesLeft) > got.bytes {
				f.fetch(ctx)
			}
		}
	}
	return &f.chunk[f.at], nil
}

func (f *stream) head() *api.Document { return &f.chunk[f.at] }

func (f *stream) take() api.Document {
	d := f.chunk[f.at]
	f.chunk[f.at] = api.Document{} // the page holds it now
	f.at++
	return d
}

// drain waits for a fetch that is under way.
func (f *stream) drain() {
	if f.pending != nil {
		<-f.pending
	}
}

// fetch gets one chunk: from the replica on this node if that has everything of the scan's
// timestamp, else from the group's leader.
func (s *scanning) fetch(ctx context.Context, req *groupScan) streamChunk {
	var chunk streamChunk
	take := func(page *api.ScanPage) {
		chunk.docs, chunk.bytes, chunk.more = page.Docs, int(page.Cost.Bytes), len(page.Cursor) > 0
		s.keys.Add(page.Cost.Keys)
	}
	if page, err := s.fetchHere(req); page != nil && err == nil {
		take(page)
		return chunk
	} // the leader says what is wrong
	chunk.err = s.r.OnLeader(ctx, s.view, req.Group, false, router.Subject{Collection: s.req.Collection},
		func(ctx context.Context, g router.Group) error {
			page, err := scanHere(ctx, g, req)
			if err == nil {
				take(page)
			}
			return err
		},
		func(ctx context.Context, node placement.NodeID) error {
			page, err := s.r.askScan(ctx, node, req)
			if err == nil {
				take(page)
			}
			return err
		})
	if e := chunk.err; e != nil {
		subj := router.Subject{Collection: s.req.Collection}
		switch e.Code {
		case api.CodeHistoryExpired:
			chunk.err = api.Refuse(e.Code, "it is older than the retention period") // peek asks why
		case api.CodeCollectionNotFound:
			// The group knows collections by number only.
			chunk.err = api.Refuse(e.Code, "collection %s no longer exists", subj)
		}
	}
	return chunk
}

// fetchHere reads the replica on this node. nil: there is none, or it may lack something of
// the scan's timestamp.
func (s *scanning) fetchHere(req *groupScan) (*api.ScanPage, error) {
	g, ok := s.r.Opts.Groups.Group(req.Group)
	if !ok {
		return nil, nil
	}
	return scanIn(req, func(of fsm.Footprint) (fsm.Snapshot, error) {
		if s, ok := g.SnapshotHere(req.at, of); ok {
			return s, nil
		}
		return nil, nil
	})
}

// askResolved asks the leaders how far the replicas on this node are whole, unless they are at
// the scan's timestamp. After that the scan needs no leader.
func (s *scanning) askResolved(ctx context.Context) {
	s.r.Parallel(len(s.groups), func(i int) {
		g, ok := s.r.Opts.Groups.Group(s.groups[i].group)
		if !ok || g.Resolved() >= s.from.time {
			return
		}
		if said, err := s.r.askResolved(ctx, s.view, s.groups[i].group); err == nil {
			g.NoteResolved(said)
		}
	})
}

// Count serves KindCount, within some prefixes of IDs as scan is.
func (r *Executor) Count(ctx context.Context, req *api.CountRequest, within []string) (*api.CountReply, *api.Error) {
	s := &scanning{r: r, within: within, req: &api.ScanRequest{Collection: req.Collection, Prefix: req.Prefix}, start: time.Now()}
	subj := router.Subject{Collection: req.Collection}
	if len(req.Prefix) > api.MaxIDBytes || !utf8.ValidString(req.Prefix) {
		return nil, api.Refuse(api.CodeBadID, "%s: the prefix is longer than %d bytes or not UTF-8", subj, api.MaxIDBytes)
	}
	var p router.Backoff
	for {
		var e *api.Error
		s.view, s.coll, e = r.ReadableCollection(ctx, req.Collection)
		if e != nil {
			return nil, e
		}
		s.groups = s.holders()
		reply, e := s.countAll(ctx, subj)
		if e == nil {
			return reply, nil
		}
		if !r.RefreshStale(ctx, e, false, &p) {
			return nil, e
		}
	}
}

// exactCuts is how many cuts a count makes, if transactions are found committed
// that the kept counts do not have yet, before it counts document by document.
const exactCuts = 3

// countAll counts at one moment. Kept counts come with a cut's fences, as of its
// timestamp if no transaction was found committed that they may not have.
func (s *scanning) countAll(ctx context.Context, subj router.Subject) (*api.CountReply, *api.Error) {
	reply := &api.CountReply{Cost: api.Cost{Groups: uint32(len(s.groups))}}
	var at hlc.Timestamp
	var bytes uint64
	var e *api.Error
	prefixes := s.prefixes()
	switch {
	case len(s.view.Groups) == 1 && len(prefixes) == 1: // of one group there is nobody elsewhere who could know better
	case len(prefixes) == 1 && prefixes[0] == "":
		for try := 0; at == 0 || try < exactCuts; try++ {
			run, e := s.r.commits.Snapshot(ctx, s.view, s.groupIDs(), s.coll.ID, true)
			if e != nil {
				return nil, e
			}
			kept, counted := run.Kept[s.coll.ID]
			if !counted { // others have had so many collections counted that there was no room
				try--
				continue
			}
			at, bytes = run.At, kept.Bytes
			if run.Exact {
				reply.Count, reply.Bytes = kept.Documents, bytes
				reply.Cost.WaitMicros, reply.Cost.ReadVersion = router.Micros(s.start), uint64(at)
				return reply, nil
			}
		}
	default:
		if at, e = s.now(ctx); e != nil {
			return nil, e
		}
	}
	parts := make([]api.CountReply, len(s.groups)*len(prefixes))
	errs := make([]*api.Error, len(parts))
	count := func(i int) {
		of := s.groups[i%len(s.groups)]
		ask := groupScan{Group: of.group, in: s.inside(of, prefixes[i/len(s.groups)]), at: at}
		begun := time.Now()
		errs[i] = s.r.OnLeader(ctx, s.view, ask.Group, false, subj,
			func(ctx context.Context, g router.Group) (err error) {
				parts[i], err = countHere(ctx, g, &ask)
				return err
			},
			func(ctx context.Context, node placement.NodeID) (err error) {
				parts[i], err = s.r.askCount(ctx, node, &ask, begun)
				return err
			})
	}
	for n := range prefixes {
		s.r.Parallel(len(s.groups), func(i int) { count(n*len(s.groups) + i) })
	}
	for i := range parts {
		if errs[i] != nil {
			return nil, errs[i]
		}
		reply.Count += parts[i].Count
		reply.Bytes += parts[i].Bytes
		reply.Cost.Keys += parts[i].Cost.Keys
		reply.Cost.Docs += parts[i].Cost.Docs
	}
	reply.Cost.WaitMicros, reply.Cost.ReadVersion = router.Micros(s.start), uint64(at)
	switch {
	case len(prefixes) > 1 || prefixes[0] != "":
		reply.Bytes = 0
	case at != 0:
		reply.Bytes = bytes // as kept, just before
	}
	return reply, nil
}
