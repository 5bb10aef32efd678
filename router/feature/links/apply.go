package links

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

const (
	maxAttempts   = 10
	parallelLocks = 32
	lockTTL       = 5 * time.Second
)

// errUncaptured says that a document has a local write that its state lacks.
var errUncaptured = api.Refuse(api.CodeTxnConflict, "a linked document is contended")

// isRejection reports whether this cluster's rules or limits reject a commit.
func isRejection(err error) bool {
	switch code := router.CodeOf(err); code {
	case api.CodeWriteRejected, api.CodeDuplicateValue, api.CodeReferenceViolation, api.CodeBadDocument, api.CodeBadID, api.CodeBadCollection:
		return true
	default:
		return session.IsTooLarge(code)
	}
}

// apply applies or parks transactions, in as few commits as possible. finish adds to the last one. The
// earlier ones may be repeated after a crash, which changes no state.
func (p *puller) apply(ctx context.Context, all []transaction, finish func(*batch)) error {
	docs := 0
	for i := range all {
		docs += len(all[i].changes)
	}
	cut, keepsOrder := divide(all)
	if !keepsOrder || docs <= batchDocs {
		err := p.applyTogether(ctx, all, finish)
		if !isRejection(err) || len(all) == 0 || len(all) == 1 && all[0].parkFor != "" && docs == 1 {
			return err
		}
		if len(all) == 1 {
			return p.apply(ctx, afterRejection(all[0], err), finish)
		}
	}
	if err := p.apply(ctx, all[:cut], func(*batch) {}); err != nil {
		return err
	}
	return p.apply(ctx, all[cut:], finish)
}

// divide returns where to divide some transactions, and whether the first part is then a prefix of the source's
// writes. Inside one commit of the source it is not: transactions that share a document have become one.
func divide(all []transaction) (cut int, keepsOrder bool) {
	middle := len(all) / 2
	beginsCommit := func(i int) bool {
		if i < 1 || i >= len(all) {
			return false
		}
		commit := all[i].changes[0].Transaction >> commitShift
		return commit == 0 || commit != all[i-1].changes[0].Transaction>>commitShift || mutant.On(mutant.LinkReordered)
	}
	for distance := range middle + 1 {
		for _, i := range []int{middle - distance, middle + distance} {
			if beginsCommit(i) {
				return i, true
			}
		}
	}
	return middle, false
}

// afterRejection marks a transaction for parking, or splits it if it is too large for a commit.
func afterRejection(t transaction, err error) []transaction {
	tooLarge := router.CodeOf(err) == api.CodeTooManyItems || router.CodeOf(err) == api.CodeFrameTooLarge
	if half := len(t.changes) / 2; half > 0 && (tooLarge || t.parkFor != "") {
		return []transaction{{t.changes[:half], t.parkFor}, {t.changes[half:], t.parkFor}}
	}
	return []transaction{{t.changes, err.Error()}}
}

// applyTogether applies transactions in one commit.
//
// A state must have the local writes of its document before it is joined. If it lacks one, the next attempt
// locks the documents and lets the capture catch up. That also keeps local transactions whole for peers.
func (p *puller) applyTogether(ctx context.Context, all []transaction, finish func(*batch)) error {
	return p.turn.Do(ctx, func() (err error) {
		if len(all) > 0 {
			// This completes a scan, and forgets the states of a copy that was dropped before the link.
			if err := p.captureThrough(ctx, max(p.link.ID.Time, 1)); err != nil {
				return err
			}
		}
		var contended []*target
		for attempt := range maxAttempts {
			if contended, err = p.attempt(ctx, all, finish, contended); !router.IsConflict(router.CodeOf(err)) {
				return err
			}
			router.Pause(ctx, time.Duration(attempt)*5*time.Millisecond)
			// Writers must not wait for the locks while the capture works off a backlog.
			if err := p.captureThrough(ctx, uint64(hlc.Timestamp(p.now()).Add(-time.Second))); err != nil {
				return err
			}
		}
		return errUncaptured // the last error may name a document, and the status needs no read permission
	})
}

// target is a document whose state a commit changes.
type target struct {
	*entry
	hadBody  bool
	verbatim bool // the source has this very body
}

// attempt returns the documents that it has tried to change.
func (p *puller) attempt(ctx context.Context, all []transaction, finish func(*batch), lock []*target) (targets []*target, err error) {
	var id api.RequestID
	var at uint64 // of the reads; 0: now
	if len(lock) > 0 {
		id = p.db.NewRequestID()
		defer func() {
			if err != nil || len(targets) != len(lock) {
				p.unlock(ctx, id, lock)
			}
		}()
		if err := p.lock(ctx, id, lock); err != nil {
			return lock, err
		}
		if err := p.captureThrough(ctx, p.now()); err != nil {
			return lock, err
		}
		at = p.progress.Captured
	}
	b := p.newBatch()
	b.id = id
	if targets, err = p.join(ctx, b, all); err != nil {
		return nil, err
	}
	byCollection := map[string][]*target{}
	for _, t := range targets {
		byCollection[t.Collection] = append(byCollection[t.Collection], t)
	}
	for _, name := range slices.Sorted(maps.Keys(byCollection)) {
		if err := p.writeDocuments(ctx, b, name, byCollection[name], at); err != nil {
			return targets, err
		}
	}
	finish(b)
	// Only the delete of a document cascades to this cluster's own collections, not its removal by the filter. A
	// promoted standby gets the results of the source's actions, perhaps in a later part of their transaction.
	removes := slices.ContainsFunc(targets, func(t *target) bool { return t.remove })
	if removes || p.link.Spec.Standby {
		b.origin = hook.Mirror
	}
	return targets, p.commit(commit.WithExemption(ctx, p.isEnforcedBySource), b)
}

func (p *puller) lock(ctx context.Context, id api.RequestID, targets []*target) error {
	var locks router.Tasks
	locks.SetLimit(parallelLocks)
	for _, t := range targets {
		locks.Go(func() error {
			_, err := p.db.Lock(ctx, &api.LockRequest{ID: id, Born: p.born, Collection: t.Collection, Document: string(t.ID), TTLMillis: uint32(lockTTL.Milliseconds())})
			if router.CodeOf(err) == api.CodeCollectionNotFound {
				return nil
			}
			return err
		})
	}
	return locks.Wait()
}

func (p *puller) unlock(ctx context.Context, id api.RequestID, targets []*target) {
	req := &api.UnlockRequest{ID: id}
	for _, t := range targets {
		req.Collections = append(req.Collections, api.TxnCollection{Name: t.Collection, Reads: []api.TxnRead{{ID: string(t.ID)}}})
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	p.db.Unlock(ctx, req)
}

// join adds the transactions to the states of a batch, or parks them.
func (p *puller) join(ctx context.Context, b *batch, all []transaction) (targets []*target, err error) {
	var keys []string
	for _, t := range all {
		for i := range t.changes {
			keys = append(keys, t.changes[i].Key)
		}
	}
	held, err := p.loadHeld(ctx, keys)
	if err == nil {
		err = b.load(ctx, keys)
	}
	if err != nil {
		return nil, err
	}
	byKey := map[string]*target{}
	for _, t := range all {
		if p.park(b, t, held) {
			continue
		}
		g := b.newGroup()
		for i := range t.changes {
			c := &t.changes[i]
			e := b.entries[c.Key]
			hadBody := e.state.Body() != nil
			if changed, err := p.joinChange(b, c, g); err != nil {
				return nil, err
			} else if !changed {
				continue
			}
			if byKey[c.Key] == nil {
				byKey[c.Key] = &target{entry: e, hadBody: hadBody}
				targets = append(targets, byKey[c.Key])
			}
			byKey[c.Key].verbatim = e.state.Body().Equal(c.state.Body())
			p.update(b, func(s *pullProgress) { s.Changes++ })
		}
	}
	return targets, nil
}

// joinChange reports whether a change is new to this cluster.
func (p *puller) joinChange(b *batch, c *change, g *group) (bool, error) {
	e := b.entries[c.Key]
	subject := router.Subject{Collection: c.Collection, ID: c.Document}
	if c.Document == "" {
		// The document has left the filter. It stays if it has a write that the source lacks.
		own := e.state.Clock()
		if e.state.Body() == nil || e.Oversize || !c.left.Includes(own) || own.Includes(c.left) {
			return false, nil
		}
		b.change(c.Key, g)
		e.state, e.remove = c.state, true
		return true, nil
	}
	before := e.state
	joined, changed := before.Join(c.state)
	if before.Body() != nil && joined.Body() == nil && p.needsConfirmation(c) {
		return false, errUnconfirmed
	}
	if changed {
		if err := p.checkEvent(c, before); err != nil {
			return false, err
		}
		b.change(c.Key, g)
		if e.Oversize || !b.setState(e, joined) && !b.setState(e, joined.Compact()) {
			return false, api.Refuse(api.CodeDocumentTooLarge, "%s: the document is too large for a link (make it smaller, and retry)", subject)
		}
		e.Collection, e.ID, e.At, e.remove = c.Collection, []byte(c.Document), 0, false
		for _, conflict := range joined.ConflictsSince(before) {
			b.addConflict(c.Collection, c.Document, conflict, joined.Common())
		}
	}
	switch same := bytes.Equal(e.State, c.State); {
	case same && joined.Body() == nil && !slices.Contains(e.Holders, p.link.Cluster):
		// The source gets a new tombstone back, by which it learns that this cluster has it.
		b.change(c.Key, g)
		e.Holders = append(e.Holders, p.link.Cluster)
	case same && changed:
		e.From = p.link.Cluster
	}
	return changed, nil
}

// writeDocuments makes the documents of one collection equal to their new states.
func (p *puller) writeDocuments(ctx context.Context, b *batch, name string, targets []*target, at uint64) error {
	_, c, e := p.e.LookupCollection(ctx, name)
	if e != nil && e.Code == api.CodeCollectionNotFound {
		if at == 0 && slices.ContainsFunc(targets, func(t *target) bool { return t.hadBody }) {
			return errUncaptured // the drop
		}
		if !slices.ContainsFunc(targets, func(t *target) bool { return t.state.Body() != nil }) {
			// No read guards these tombstones, so the capture must not skip a write that precedes the commit.
			for _, t := range targets {
				t.At = max(t.accounted, b.progress.Captured)
			}
			return nil
		}
		if err := p.createCollection(ctx, name); err != nil {
			return err
		}
		return errUncaptured // the reads must follow the creation
	} else if e != nil {
		return e
	}
	if why := whyNotReplicated(p.e.CopyRules(), c); why != "" {
		return api.Refuse(api.CodeWriteRejected, "%s is %s", name, why)
	}
	ids := make([]string, len(targets))
	for i, t := range targets {
		ids[i] = string(t.ID)
	}
	docs, err := p.db.Get(ctx, name, ids, hlc.Timestamp(at))
	if err != nil {
		return err
	}
	// The source may have documents that are older than its schema.
	sameSchema := p.hasSchemaOfSource(c)
	part := api.TxnCollection{Name: name, Number: uint32(c.ID)}
	for i, t := range targets {
		read, old := api.TxnRead{ID: ids[i]}, doc.Raw(nil)
		if docs[i] != nil {
			read.At, old = docs[i].UpdatedAt, docs[i].Body
		}
		// Without its state, the capture could not recognize earlier writes of links to a removed document.
		uncaptured := read.At > max(t.accounted, b.progress.Captured) || old == nil && t.hadBody || t.remove || c.NamedAt > b.progress.Captured
		if uncaptured && at == 0 {
			return errUncaptured
		}
		part.Reads = append(part.Reads, read)
		if body := t.state.Body(); !body.Equal(old) {
			write := writeOf(ids[i], body)
			write.BypassValidation = body != nil && sameSchema && t.verbatim
			part.Writes = append(part.Writes, write)
		}
	}
	b.documents = append(b.documents, part)
	return nil
}
