package exec

import (
	"cmp"
	"context"
	"math/bits"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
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
	// chunkPartitions is for how many partitions a chunk has Options.ScanChunk bytes, because it costs a seek in each.
	chunkPartitions = 128
)

// Scan serves KindScan. Pages but the last go to send; the last is returned. It reads what the
// caller's rules show.
func (r *Executor) Scan(ctx context.Context, caller *auth.Principal, req *api.ScanRequest, send router.Send) (*api.ScanPage, *api.Error) {
	start, sent := time.Now(), false
	lookups := &lookupReads{r: r, at: req.AtTime}
	var held []api.Message // until the lookups are validated
	tell := func(part api.Message) error {
		if lookups.rules != nil {
			held = append(held, part)
			return nil
		}
		sent = true
		return send(part)
	}
	charged, shrink := r.chargePage(scanMemory)
	defer r.Memory.Pages.Release(charged)
	var p router.Backoff
	for {
		s := &scanExecution{r: r, req: req, caller: caller, lookups: lookups, start: start, shrink: shrink}
		held = nil
		if e := s.locate(ctx); e != nil {
			return nil, e
		}
		if e := s.fixTimestamp(ctx); e != nil {
			if e.Code == api.CodeStaleEpoch && s.mayRestart(ctx, e, &p) {
				continue
			}
			return nil, e
		}
		page, e := s.run(ctx, tell)
		if again, failed := lookups.validate(ctx); again {
			continue
		} else if failed != nil {
			return nil, failed
		}
		if e == nil {
			return s.sendHeld(held, page, send)
		}
		if sent || !s.mayRestart(ctx, e, &p) {
			return nil, e
		}
	}
}

func (s *scanExecution) sendHeld(held []api.Message, last *api.ScanPage, send router.Send) (*api.ScanPage, *api.Error) {
	for _, part := range held {
		if err := send(part); err != nil {
			return nil, s.r.ToReadError(err, router.Subject{Collection: s.req.Collection})
		}
	}
	return last, nil
}

// chargePage charges the buffers of one response to the node's budget. It does not wait, because a client that
// reads slowly would block others. If memory is short, the buffers are to be halved shrink times, at most three.
func (r *Executor) chargePage(bytes int64) (charged int64, shrink int) {
	charged = r.Memory.Pages.GrantPage(bytes)
	return charged, min(bits.Len64(uint64((bytes-1)/charged)), 3)
}

// mayRestart reports whether a read that has sent nothing should start over: the name may stand for
// another collection by now, or a new timestamp may be within the retention period.
func (s *scanExecution) mayRestart(ctx context.Context, e *api.Error, backoff *router.Backoff) bool {
	expired := e.Code == api.CodeHistoryExpired && len(s.req.Cursor) == 0 && s.req.AtTime == 0
	return s.r.RefreshStale(ctx, e, false, backoff) || expired && backoff.Wait(ctx, s.r.Opts.RetryTimeout)
}

// scanExecution holds the state of one scan: its range, its shard groups and its read timestamp.
type scanExecution struct {
	r     *Executor
	req   *api.ScanRequest
	start time.Time

	caller  *auth.Principal
	lookups *lookupReads  // nil: those of the rules stay empty
	rules   *access.Rules // of the caller in coll
	within  []string      // the only prefixes of IDs that the rules show, in order; nil: all

	view   *placement.View
	coll   *placement.Collection
	from   cursor        // where it starts; its time is the scan's
	pause  time.Duration // that the client made before it asked for this
	ids    []string      // the only documents that can match, in order; nil: any
	groups []part        // that can hold matching documents

	partitions []placement.PartitionID // the only ones that it reads, in order; nil: all

	level api.Level
	bound time.Duration // of LevelStale
	seen  hlc.Timestamp // the client's clock; a weaker level than strict does not go behind it
	// notBefore is a commit token: the earliest timestamp that the stale level may choose.
	notBefore uint64

	unleased bool // a history lease was refused, and is not asked for again before the next request

	shrink int // see chargePage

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
func (s *scanExecution) in(p part) fsm.Range { return s.inside(p, s.req.Prefix) }

func (s *scanExecution) inside(p part, prefix string) fsm.Range {
	return fsm.Range{Collection: s.coll.ID, Prefix: prefix, Partitions: p.partitions, Epoch: s.view.Epoch}
}

// restricted reports whether the rules hide a part of the scan's range, which is then read in ID order.
func (s *scanExecution) restricted() bool { return s.within != nil || hides(s.rules) }

// prefixes are those of the IDs of all documents that the scan reads, in order.
func (s *scanExecution) prefixes() []string {
	if s.within == nil {
		return []string{s.req.Prefix}
	}
	return slices.Clone(s.within)
}

// locate finds the collection and the groups to read.
func (s *scanExecution) locate(ctx context.Context) (e *api.Error) {
	req := s.req
	if len(req.Prefix) > api.MaxIDBytes || !utf8.ValidString(req.Prefix) {
		return api.Refuse(api.CodeBadID, "%s: the scan's prefix is longer than %d bytes or not UTF-8", router.Subject{Collection: req.Collection}, api.MaxIDBytes)
	}
	s.view, s.coll, e = s.r.readableAt(ctx, req.Collection, req.AtTime)
	if len(req.Cursor) > 0 && (e == nil || e.Code == api.CodeCollectionNotFound) { // a cursor outlives a rename
		from, _ := decodeCursor(req.Cursor)
		v := s.r.Opts.Placement.View()
		if former, ok := v.Former(req.Collection, uint64(from.time)); ok {
			s.view, s.coll, e = v, former, nil
		}
	}
	if req.Dropped && e != nil && e.Code == api.CodeCollectionNotFound {
		v := s.r.Opts.Placement.View()
		if dropped, ok := v.CollectionAt(req.Collection, req.AtTime); ok {
			s.view, s.coll, e = v, dropped, nil
		}
	}
	if e != nil {
		return e
	}
	s.groups = s.holders()
	return s.bind(ctx)
}

// fixTimestamp takes the read timestamp from the cursor or the request, or chooses one.
func (s *scanExecution) fixTimestamp(ctx context.Context) (e *api.Error) {
	req := s.req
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
	s.from = cursor{collection: s.coll.ID, prefix: strings.Clone(req.Prefix), reverse: req.Reverse, anyOrder: req.AnyOrder && !req.Reverse && !s.restricted(), time: hlc.Timestamp(req.AtTime)}
	if req.AtTime != 0 {
		return s.r.checkReadTime(ctx, s.view, s.coll, req.AtTime, nil)
	}
	s.from.time, e = s.readTimestamp(ctx)
	return e
}

// checkCursor refuses a cursor of another scan.
func (s *scanExecution) checkCursor(ctx context.Context) *api.Error {
	subj := router.Subject{Collection: s.req.Collection}
	if s.from.collection != s.coll.ID { // this node may have missed a rename
		if v, err := s.r.Opts.Placement.Refresh(ctx); err == nil && v.Catalog != s.view.Catalog {
			used := s.rules
			if e := s.locate(ctx); e != nil {
				return e
			}
			if !s.rules.ReadsAlike(used) {
				return api.Refuse(api.CodeStaleEpoch, "%s: the access policy has just changed (retry)", subj)
			}
		}
	}
	switch {
	case s.from.collection != s.coll.ID:
		return api.Refuse(api.CodeBadCursor, "%s: the cursor belongs to another collection, or to one that was dropped (restart the scan without a cursor)", subj)
	case uint64(s.from.time) < s.coll.CreatedAt && s.view.Journal.From == 0 && // a restore reuses numbers
		uint64(s.from.time) != s.req.AtTime: // a transaction may have created the collection
		return api.Refuse(api.CodeBadCursor, "%s: the cursor is older than the collection, so it is from another cluster (start the scan again without one)", subj)
	case s.from.prefix != s.req.Prefix || s.from.reverse != s.req.Reverse:
		return api.Refuse(api.CodeBadCursor, "%s: the cursor belongs to a scan with another prefix or direction (use those of the first page)", subj)
	case s.from.anyOrder && s.restricted():
		return api.Refuse(api.CodeBadCursor, "%s: the user's permissions changed after the cursor was created (restart the scan without a cursor)", subj)
	case s.req.AtTime != 0 && hlc.Timestamp(s.req.AtTime) != s.from.time:
		return api.Refuse(api.CodeBadCursor, "%s: the cursor belongs to a scan at another time (omit the time; the cursor carries it)", subj)
	}
	return s.r.checkReadTime(ctx, s.view, s.coll, uint64(s.from.time), nil)
}

// holders are the groups that can hold documents with the prefix: one, if the
// prefix contains all that decides the partition.
func (s *scanExecution) holders() []part {
	if s.ids != nil {
		return s.holdersOf(s.ids)
	}
	if s.partitions != nil {
		return onlyPartitions(s.r.allParts(s.view), s.includes)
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
	var parts []part
	for _, g := range v.Groups {
		if owned := v.PartitionsByGroup()[g.ID]; owned != nil { // otherwise it is new, or is to go
			parts = append(parts, part{group: g.ID, partitions: slices.Clip(owned)})
		}
	}
	parts = slices.Clip(parts) // so that an append makes a copy
	r.parts.Store(&mapParts{v, parts})
	return parts
}

// holdersOf are the groups that can hold certain documents. There is at least one, for
// a query reads at the timestamp of a group.
func (s *scanExecution) holdersOf(ids []string) []part {
	of := make(map[placement.GroupID]*part)
	for _, id := range ids {
		p := router.PartitionOf(s.view, s.coll, id)
		if !strings.HasPrefix(id, s.req.Prefix) || !s.includes(p) {
			continue
		}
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

func (s *scanExecution) groupIDs() []placement.GroupID {
	groups := make([]placement.GroupID, len(s.groups))
	for i, p := range s.groups {
		groups[i] = p.group
	}
	return groups
}

// run pulls the plan's batches, and sends them in pages.
func (s *scanExecution) run(ctx context.Context, send router.Send) (*api.ScanPage, *api.Error) {
	s.docsLeft, s.bytesLeft = int(s.req.Limit), int(min(cmp.Or(s.req.MaxBytes, maxScanBytes), maxScanBytes))
	if s.req.Limit == 0 {
		s.docsLeft, s.bytesLeft = defaultScanDocs, int(min(cmp.Or(s.req.MaxBytes, defaultScanBytes), maxScanBytes))
	}
	if s.lookups != nil && s.lookups.rules != nil { // the response waits for their validation
		s.bytesLeft = min(s.bytesLeft, scanMemory/2>>s.shrink)
	}
	if len(s.req.Cursor) > 0 || s.from.anyOrder { // other scans are mostly short
		s.refreshResolved(ctx)
	}
	plan, e := s.newPlan(ctx)
	if e != nil {
		return nil, e
	}
	defer plan.Close()
	subj := router.Subject{Collection: s.req.Collection}
	page, cost := &api.ScanPage{Time: uint64(s.from.time)}, api.Cost{Groups: uint32(len(s.groups)), ReadVersion: uint64(s.from.time)}
	var batch Batch
	for next, size, after := 0, 0, s.from.after; ; next++ {
		if next == len(batch.Docs) {
			if err := plan.Next(ctx, &batch); err != nil {
				return nil, s.r.ToReadError(err, subj)
			}
			next = 0
		}
		if len(batch.Docs) == 0 {
			s.endLeases(ctx)
			break
		}
		d := &batch.Docs[next]
		if s.docsLeft == 0 || s.bytesLeft <= 0 {
			if mutant.On(mutant.CursorSkips) {
				after = d.ID
			}
			if page.Cursor, e = s.cursorAfter(ctx, after); e != nil {
				return nil, e
			}
			break
		}
		n := len(d.ID) + len(d.Body) + 32
		page.Docs, after, size = append(page.Docs, *d), d.ID, size+n
		cost.Docs, cost.Bytes = cost.Docs+1, cost.Bytes+uint64(len(d.Body))
		s.docsLeft, s.bytesLeft = s.docsLeft-1, s.bytesLeft-n
		if size < pageBytes && len(page.Docs) < pageDocs {
			continue
		}
		// Every page has a cursor, so that a client can resume if its connection breaks.
		if page.Cursor, e = s.cursorAfter(ctx, after); e != nil {
			return nil, e
		}
		if err := send(page); err != nil {
			return nil, s.r.ToReadError(err, subj)
		}
		page, size = &api.ScanPage{Time: page.Time}, 0
	}
	cost.Keys, cost.WaitMicros = s.keys.Load(), router.Micros(s.start)
	if page.Cost = cost; hides(s.rules) {
		page.Cost = auth.RedactCost(cost)
	}
	return page, nil
}

// cursorAfter is the cursor that resumes after an ID. It renews the history leases if that is due.
func (s *scanExecution) cursorAfter(ctx context.Context, id string) ([]byte, *api.Error) {
	if e := s.keepHistory(ctx); e != nil {
		return nil, e
	}
	next := s.from
	next.after, next.made = id, s.r.Opts.Clock.Now()
	return next.encode(), nil
}

// describe completes a group's error, which may be nil, with what only the gateway knows.
func (s *scanExecution) describe(ctx context.Context, group placement.GroupID, e *api.Error) *api.Error {
	switch {
	case e != nil && e.Code == api.CodeHistoryExpired:
		return s.whyExpired(ctx, group, api.Refuse(e.Code, "it is older than the retention period"))
	case e != nil && e.Code == api.CodeCollectionNotFound: // groups know collections by number only
		return api.Refuse(e.Code, "collection %s no longer exists", router.Subject{Collection: s.req.Collection})
	}
	return e
}

// refreshResolved lets this node's replicas serve the scan's timestamp, so that it needs no leader afterwards.
func (s *scanExecution) refreshResolved(ctx context.Context) {
	s.r.Parallel(len(s.groups), func(i int) {
		if g, ok := s.r.Opts.Groups.Group(s.groups[i].group); ok && g.Resolved() < s.from.time {
			s.r.refreshResolved(ctx, s.view, s.groups[i].group, g)
		}
	})
}
