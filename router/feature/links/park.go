package links

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/fsm/merge"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
)

// loadHeld returns the last parked transaction of those documents that have one.
func (p *puller) loadHeld(ctx context.Context, keys []string) (map[string]uint64, error) {
	held := map[string]uint64{}
	if p.stored.Parked == 0 || p.retrying {
		return held, nil
	}
	return held, p.readHeld(ctx, keys, held)
}

func (p *puller) readHeld(ctx context.Context, keys []string, held map[string]uint64) error {
	ids := make([]string, len(keys))
	for i, key := range keys {
		ids[i] = p.prefix + "held/" + key
	}
	docs, err := p.db.Get(ctx, api.LinkRecords, ids, 0)
	for i, d := range docs {
		var record heldRecord
		if d != nil {
			err = cmp.Or(err, decode(d, &record))
			held[keys[i]] = record.Last
		}
	}
	return err
}

// park parks a transaction if it was rejected, or if one of its documents has a parked change.
func (p *puller) park(b *batch, t transaction, held map[string]uint64) bool {
	reason := t.parkFor
	for i := range t.changes {
		if earlier := held[t.changes[i].Key]; earlier != 0 && reason == "" {
			reason = fmt.Sprintf("it follows the parked transaction %d", earlier)
		}
	}
	if reason == "" {
		return false
	}
	var number uint64
	p.update(b, func(s *pullProgress) {
		s.Parked++
		number = s.Parked
	})
	for _, c := range t.changes {
		record := parkedRecord{Collection: c.Collection, ID: []byte(c.Document), Key: c.Key, State: c.State, Number: number, Reason: audit.Clean(reason, 500)}
		b.records[parkedID(p.link, number, c.Key)] = encode(&record)
		b.records[p.prefix+"held/"+c.Key], held[c.Key] = encode(&heldRecord{number}), number
	}
	return true
}

func (r *parkedRecord) change() (change, error) {
	return decodeChange(api.PullChange{Key: r.Key, Collection: r.Collection, Document: string(r.ID), State: r.State})
}

// isAskedToRetry reports whether a user's request to retry the parked changes is unanswered.
func (p *puller) isAskedToRetry() bool { return p.stored.Retries != p.link.Retries }

// retryParked applies the parked transactions that are now accepted.
func (p *puller) retryParked(ctx context.Context) error {
	p.retrying = true
	defer func() { p.retrying = false }()
	// A transaction may depend on a later one, as on the target of its reference.
	for pass, again := 1, p.stored.Parked > 0; again; pass++ {
		applied, err := p.retryOnce(ctx, pass == 2 && p.isAskedToRetry())
		if err != nil {
			return err
		}
		again = applied || pass <= 2 && p.isAskedToRetry()
	}
	if p.stored.Parked == 0 && !p.isAskedToRetry() {
		return nil
	}
	left, err := p.count(ctx, p.prefix+"parked/")
	if err == nil && left == 0 {
		err = p.deleteRecords(ctx, p.prefix+"held/") // an erasure may have deleted their changes
	}
	if err != nil {
		return err
	}
	return p.store(ctx, func(s *pullProgress) {
		if s.Retries = p.link.Retries; left == 0 {
			s.Parked = 0
		}
	})
}

// retryOnce tries each parked transaction, and reports whether it has applied any. With freeValues, it calls
// freeUniqueValues for those that violate a unique index.
func (p *puller) retryOnce(ctx context.Context, freeValues bool) (applied bool, err error) {
	var records []parkedRecord
	size := 0
	flush := func() error {
		some, err := p.retryRecords(ctx, records, freeValues)
		applied, records, size = applied || some, nil, 0
		return err
	}
	for d, err := range p.db.Scan(ctx, api.ScanRequest{Collection: api.LinkRecords, Prefix: p.prefix + "parked/", MaxBytes: batchBytes, Reader: "link " + p.link.Name}) {
		var record parkedRecord
		if err == nil {
			err = decode(&d, &record)
		}
		if n := len(records); err == nil && n > 0 && record.Number != records[n-1].Number && (n >= 2*batchDocs || size >= batchBytes) {
			err = flush()
		}
		if err != nil {
			return false, err
		}
		records, size = append(records, record), size+len(record.State)
	}
	err = flush()
	return applied, err
}

// retryRecords applies transactions that share documents together, because a later one may correct an earlier one.
func (p *puller) retryRecords(ctx context.Context, records []parkedRecord, freeValues bool) (applied bool, err error) {
	groups, byKey := map[uint64]*group{}, map[string]*group{}
	for _, r := range records {
		g := cmp.Or(groups[r.Number], &group{number: uint32(len(groups))})
		if earlier := byKey[r.Key]; earlier != nil && earlier.root() != g.root() {
			earlier.root().into = g.root()
		}
		groups[r.Number], byKey[r.Key] = g, g
	}
	held := map[string]uint64{}
	if err := p.readHeld(ctx, slices.Sorted(maps.Keys(byKey)), held); err != nil {
		return false, err
	}
	together := make([][]parkedRecord, len(groups))
	for _, r := range records {
		n := groups[r.Number].root().number
		together[n] = append(together[n], r)
	}
	for _, records := range together {
		if len(records) == 0 {
			continue
		}
		err := p.retryTogether(ctx, records, held)
		applied = applied || err == nil
		if freeValues && router.CodeOf(err) == api.CodeDuplicateValue {
			err = p.freeUniqueValues(ctx, records)
		}
		if err != nil && !isRejection(err) {
			return false, err
		}
	}
	return applied, nil
}

// latestChanges decodes parked changes. It omits a state if the next one of its document supersedes it, because
// it may be too large to be joined.
func latestChanges(records []parkedRecord) (changes []change, err error) {
	next := map[string]merge.Clock{}
	for _, r := range slices.Backward(records) {
		c, err := r.change()
		if err != nil {
			return nil, err
		}
		clock := c.state.Clock()
		if c.Document == "" || !next[c.Key].Includes(clock) || clock.Includes(next[c.Key]) {
			changes = append(changes, c)
		}
		next[c.Key] = clock
	}
	slices.Reverse(changes)
	return changes, nil
}

// freeUniqueValues removes the outdated documents of some parked changes, which the next pass inserts again. If
// documents have exchanged their unique values, no order of their changes is valid, and they may not fit one commit.
func (p *puller) freeUniqueValues(ctx context.Context, records []parkedRecord) error {
	changes, err := latestChanges(records)
	if err == nil && p.followed == nil {
		err = p.loadFollowed(ctx)
	}
	if err != nil || slices.ContainsFunc(changes, func(c change) bool { return !p.hasOnlyIndexesOfSource(c.Collection) }) {
		return err
	}
	var removals []change
	for _, c := range changes {
		if c.Document != "" && p.links.ReadOnly(c.Collection) != "" {
			removals = append(removals, change{PullChange: api.PullChange{Key: c.Key, Collection: c.Collection}, left: c.state.Clock()})
		}
	}
	return p.applyTogether(ctx, []transaction{{changes: removals}}, func(*batch) {})
}

func (p *puller) retryTogether(ctx context.Context, records []parkedRecord, held map[string]uint64) error {
	changes, err := latestChanges(records)
	if err != nil {
		return err
	}
	return p.applyTogether(ctx, []transaction{{changes: changes}}, func(b *batch) {
		for _, r := range records {
			if b.records[parkedID(p.link, r.Number, r.Key)] = nil; held[r.Key] == r.Number {
				b.records[p.prefix+"held/"+r.Key] = nil
			}
		}
	})
}

// parkedPrefix returns where the link of a name keeps its parked changes.
func parkedPrefix(all *placement.Links, name string) (string, error) {
	if keepsAside(all, name) {
		return asidePrefix(name), nil
	}
	link, err := incoming(all, name)
	if err != nil {
		return "", err
	}
	return linkPrefix(link), nil
}

// listParked returns a page of the parked changes that a user may read.
func (s *Service) listParked(ctx context.Context, user *engine.Session, prefix, after string) (*api.LinksReply, error) {
	docs, next, err := s.listRecords(ctx, prefix+"parked/", after)
	reply := &api.LinksReply{Next: next}
	for i := range docs {
		var record parkedRecord
		if err := decode(&docs[i], &record); err != nil {
			return nil, err
		}
		body, err := s.parkedBody(ctx, docs[i].ID, &record)
		if err != nil {
			return nil, err
		}
		parked := api.ParkedChange{Transaction: record.Number, Collection: record.Collection, Reason: "the details require the read permission"}
		if user.Require(api.RightRead, record.Collection) == nil {
			parked.Document, parked.Body = string(record.ID), body
		}
		if user.Require(api.RightRead, "") == nil { // it may quote any document of the transaction
			parked.Reason = record.Reason
		}
		reply.Parked = append(reply.Parked, parked)
	}
	return reply, err
}
