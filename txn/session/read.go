package session

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn/hlc"
)

// Get reads a document. It returns nil if there is none, and the commit depends on that too.
func (tx *Tx) Get(ctx context.Context, name, id string) (*api.Document, error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	c := tx.collectionLocked(name)
	if err := tx.activeLocked(c.op("get", id)); err != nil {
		return nil, err
	}
	if err := tx.fetchLocked(ctx, c, []string{id}); err != nil {
		return nil, err
	}
	return tx.visibleLocked(ctx, c, id)
}

// GetMany is Get for several documents.
func (tx *Tx) GetMany(ctx context.Context, name string, ids []string) ([]*api.Document, error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	c := tx.collectionLocked(name)
	if err := tx.activeLocked(c.op("get", "")); err != nil {
		return nil, err
	}
	if err := tx.fetchLocked(ctx, c, ids); err != nil {
		return nil, err
	}
	docs := make([]*api.Document, len(ids))
	for i, id := range ids {
		var err error
		if docs[i], err = tx.visibleLocked(ctx, c, id); err != nil {
			return nil, err
		}
	}
	return docs, nil
}

// Depend adds a document that the caller has read to the read set. The commit fails unless that version is
// still the newest.
func (tx *Tx) Depend(name string, d *api.Document) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	c := tx.collectionLocked(name)
	err := tx.growLocked(c.op("get", d.ID), 1, len(d.ID)+16)
	if err == nil {
		c.reads.add(d.ID, d)
	}
	return err
}

// fetchLocked reads those documents that are neither in the read set nor replaced by a write.
func (tx *Tx) fetchLocked(ctx context.Context, c *collection, ids []string) error {
	var wanted orderedMap[struct{}]
	unread := make([]string, 0, len(ids))
	for _, id := range ids {
		if p, written := c.writes.get(id); !c.reads.has(id) && (!written || !p.replaces()) && !wanted.has(id) {
			wanted.add(id, struct{}{})
			unread = append(unread, id)
		}
	}
	if err := tx.lockContendedLocked(ctx, c, unread); err != nil {
		return err
	}
	return tx.readLocked(ctx, c, slices.DeleteFunc(unread, c.reads.has))
}

// readLocked reads documents into the read set.
func (tx *Tx) readLocked(ctx context.Context, c *collection, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	if err := tx.snapshotLocked(ctx); err != nil {
		return err
	}
	docs, err := tx.getLocked(ctx, c, ids)
	if err == nil {
		err = tx.settleLocked(ctx)
	}
	if err != nil {
		return err
	}
	for i, id := range ids {
		if err := tx.growLocked(c.op("get", id), 1, len(id)+16); err != nil {
			return err
		}
		c.reads.add(id, docs[i])
	}
	return nil
}

// getLocked reads documents at the read timestamp. The same request verifies the collection's unsettled ones.
func (tx *Tx) getLocked(ctx context.Context, c *collection, ids []string) ([]*api.Document, error) {
	all := ids
	if len(c.unsettled) > 0 {
		all = append(slices.Clip(ids), slices.Sorted(maps.Keys(c.unsettled))...)
	}
	docs, err := tx.backend.Get(ctx, c.name, all, tx.readAtLocked())
	for err != nil {
		if !tx.moveTimestampLocked(err) {
			return nil, tx.readErrorLocked("get", c, err)
		}
		docs, err = tx.backend.Get(ctx, c.name, all, tx.readAt)
	}
	tx.hasRead = true
	if err := tx.unchangedLocked(c, all[len(ids):], docs[len(ids):]); err != nil {
		return nil, err
	}
	c.unsettled = nil
	return docs[:len(ids)], nil
}

// readAtLocked returns the read timestamp, which the first call chooses.
func (tx *Tx) readAtLocked() hlc.Timestamp {
	if tx.readAt == 0 {
		tx.readAt, tx.byClock = tx.backend.Clock().Now().Soon(), true
	}
	return tx.readAt
}

// snapshotLocked moves a read-only transaction that has had two conflicts to a consistent snapshot, and
// serves Options.Latest.
func (tx *Tx) snapshotLocked(ctx context.Context) (err error) {
	if tx.readAt == 0 && tx.opts.ReadOnly && tx.attempt >= snapshotAttempt {
		tx.readAt, err = clusterTime(ctx, tx.backend, tx.id, tx.attempt)
		tx.snapshot = tx.readAt != 0
	} else if tx.readAt == 0 && tx.opts.Latest {
		var latest hlc.Timestamp
		if latest, err = LatestNow(ctx, tx.backend); err == nil {
			tx.readAt = max(tx.readAtLocked(), latest)
		}
	}
	return err
}

// moveTimestampLocked changes a read timestamp that err rejects, if nothing was read at it yet, and reports
// whether it did. A timestamp from before a drop moves past the drop. One in the future, from a node whose
// clock is far ahead, moves back to the rejecting node's time; the commit detects what the reads then miss.
func (tx *Tx) moveTimestampLocked(err error) bool {
	status := tx.backend.Status(err)
	if tx.hasRead || tx.opts.At != 0 || tx.snapshot || status == nil {
		return false
	}
	switch at := hlc.Timestamp(status.Version); {
	case isDropped(status) && at > tx.readAt:
		tx.readAt = at
	case status.Code == api.CodeFutureTime && at != 0 && at < tx.readAt:
		tx.backend.Clock().Correct(at)
		tx.readAt = at.Soon()
	default:
		return false
	}
	return true
}

// readErrorLocked returns the error of a failed read. If one node has accepted the read timestamp and
// another rejects it as in the future, the transaction aborts, and its retry uses the corrected clock.
func (tx *Tx) readErrorLocked(op string, c *collection, err error) error {
	status := tx.backend.Status(err)
	if tx.opts.At != 0 || status == nil || status.Code != api.CodeFutureTime || status.Version == 0 {
		return tx.missingLocked(op, c, err)
	}
	now := hlc.Timestamp(status.Version)
	tx.backend.Clock().Correct(now)
	return reject(tx.backend, api.CodeTxnAborted, c.op(op, ""), "the transaction reads at %s, by a node whose clock is ahead, and now is %s (run it again)",
		tx.readAt.Time().Format(time.RFC3339Nano), now.Time().Format(time.RFC3339Nano))
}

// Scan reads documents in order of ID, merged with the transaction's writes. The commit depends on the
// range up to where the iteration stopped. req.Limit is the page size, and limit, unless it is 0, the total.
func (tx *Tx) Scan(ctx context.Context, req api.ScanRequest, limit uint64) iter.Seq2[*api.Document, error] {
	return func(yield func(*api.Document, error) bool) {
		s := scan{tx: tx, req: req, limit: limit, yield: yield}
		err := s.begin(ctx)
		if err == nil {
			defer s.depend()
			err = s.run(ctx)
		}
		if err != nil {
			yield(nil, err)
		}
	}
}

// scan is the state of one Scan. It does not hold the transaction's mutex while it yields.
type scan struct {
	tx    *Tx
	c     *collection
	req   api.ScanRequest
	limit uint64
	yield func(*api.Document, error) bool

	own      []*pendingDoc // writes that the scan has not passed, in its order
	last     string        // the last ID that it has passed
	returned uint64
	complete bool
}

func (s *scan) begin(ctx context.Context) error {
	tx := s.tx
	tx.mu.Lock()
	defer tx.mu.Unlock()
	s.c = tx.collectionLocked(s.req.Collection)
	op := s.c.op("scan", "")
	if err := tx.activeLocked(op); err != nil {
		return err
	}
	if err := tx.growLocked(op, 1, len(s.req.Prefix)+64); err != nil {
		return err
	}
	if err := tx.snapshotLocked(ctx); err != nil {
		return err
	}
	if err := tx.settleLocked(ctx); err != nil {
		return err
	}
	for p := range s.c.writes.values() {
		if strings.HasPrefix(p.id, s.req.Prefix) {
			s.own = append(s.own, p)
		}
	}
	slices.SortFunc(s.own, func(a, b *pendingDoc) int { return s.compare(a.id, b.id) })
	s.req.AtTime = uint64(tx.readAtLocked())
	return nil
}

func (s *scan) compare(a, b string) int {
	if s.req.Reverse {
		a, b = b, a
	}
	return strings.Compare(a, b)
}

func (s *scan) run(ctx context.Context) error {
	tx := s.tx
	for d, err := range tx.backend.Scan(ctx, s.req) {
		if err != nil {
			tx.mu.Lock()
			moved := tx.moveTimestampLocked(err)
			if moved {
				s.req.AtTime = uint64(tx.readAt)
			} else {
				err = tx.readErrorLocked("scan", s.c, err)
			}
			tx.mu.Unlock()
			if moved {
				return s.run(ctx)
			}
			return err
		}
		if more, err := s.advance(ctx, &d); !more {
			return err
		}
	}
	more, err := s.advance(ctx, nil)
	s.complete = more
	return err
}

// advance yields the transaction's writes up to a stored document, and then that document unless a write
// has taken its place. With nil it yields all remaining writes.
func (s *scan) advance(ctx context.Context, stored *api.Document) (more bool, err error) {
	if s.last == "" {
		s.tx.mu.Lock()
		s.tx.hasRead = true
		s.tx.mu.Unlock()
	}
	for len(s.own) > 0 && (stored == nil || s.compare(s.own[0].id, stored.ID) <= 0) {
		p := s.own[0]
		s.own = s.own[1:]
		var base *api.Document
		if stored != nil && p.id == stored.ID {
			base = stored
		}
		s.tx.mu.Lock()
		d, err := s.tx.valueLocked(ctx, s.c, p, base)
		s.tx.mu.Unlock()
		if s.last = p.id; err != nil || d != nil && !s.emit(d) {
			return false, err
		}
	}
	if stored == nil || s.last == stored.ID {
		return true, nil
	}
	s.last = stored.ID
	return s.emit(stored), nil
}

func (s *scan) emit(d *api.Document) bool {
	s.returned++
	return s.yield(d, nil) && s.returned != s.limit
}

// depend adds the scanned range to the read set.
func (s *scan) depend() {
	scanned := api.TxnRange{Prefix: s.req.Prefix, At: s.req.AtTime}
	switch {
	case s.complete:
	case s.last == "":
		return
	case s.req.Reverse:
		scanned.From = s.last
	default:
		scanned.To = s.last
	}
	s.tx.mu.Lock()
	defer s.tx.mu.Unlock()
	s.c.ranges = append(s.c.ranges, scanned)
}
