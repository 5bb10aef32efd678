package branch

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/txn/hlc"
)

// maxExchange bounds the documents that one transaction restores because they hold each other's unique values.
const maxExchange = 2000

// maxRounds bounds how often a revert visits a collection that references itself.
const maxRounds = 20

// reversion is a job that undoes the changes between a timestamp and its own start. It skips a document
// that is written after its start, so it loses no write that it was not asked to undo. For the same reason its
// deletes run no actions of references: it skips a document that others still reference.
type reversion struct {
	api.RevertArgs
	j      *engine.Job
	filter *query.Filter
	start  hlc.Timestamp
	// replaced has, by ID, the versions that the last batch of an undone job's writes had replaced.
	replaced map[string]*api.Document
}

// restoration is a change to undo. A nil version is a document that does not exist.
type restoration struct {
	id            string
	before, after *api.Document
}

func checkRevert(ctx context.Context, s *engine.Session, raw doc.Raw) (collection, description string, err error) {
	var args api.RevertArgs
	if err := engine.DecodeArgs(raw, &args); err != nil {
		return "", "", err
	}
	name, to := args.Collection, hlc.Timestamp(args.To)
	if e := router.CheckName(name); e != nil {
		return "", "", e
	}
	description = "revert to " + engine.TimeText(to)
	if args.Job != "" {
		description = "undo job " + args.Job
	}
	if err = s.Require(api.RightRead, name); args.DryRun {
		description += " (dry run)"
	} else if err == nil {
		err = s.Require(api.RightWrite, name)
	}
	if err != nil {
		return "", "", err
	}
	v := s.Engine().Opts.Placement.View() // refreshed by the submission
	if _, err := engine.ParseJobFilter(v, name, args.Where, query.Options{Now: time.Now()}); err != nil {
		return "", "", err
	}
	since := args.To
	switch {
	case engine.IsSystem(name):
		return "", "", api.Refuse(api.CodeBadCollection, "%s: a system collection cannot be reverted", name)
	case args.To == 0:
		return "", "", api.Refuse(api.CodeBadRequest, "%s: the time to revert to is missing", name)
	case args.Job != "": // a migration may have renamed the collection and renamed it back
		since = 0
	}
	if e := router.RejectVault(v, name, "reverts"); e != nil {
		return "", "", e
	}
	if _, e := engine.CollectionSince(v, name, since); e != nil {
		return "", "", e
	}
	if e := s.Engine().Reads.CheckTime(ctx, v, args.To, router.Subject{Collection: name}); e != nil {
		return "", "", e
	}
	return name, description, nil
}

func runRevert(ctx context.Context, j *engine.Job) (err error) {
	r := &reversion{j: j}
	if err := engine.DecodeArgs(j.Args, &r.RevertArgs); err != nil {
		return err
	}
	if r.filter, err = j.ParseFilter(r.Collection, r.Where, false); err != nil {
		return err
	}
	to := hlc.Timestamp(r.To)
	if err := j.KeepHistory(ctx, r.Collection, to); err != nil {
		return err
	}
	err = j.Step(ctx, func(ctx context.Context, b *engine.Batch) error {
		start, err := j.Now(ctx)
		if err != nil {
			return err
		}
		b.Add("startedAt", uint64(max(start, to)))
		count, err := j.Count(ctx, r.Collection)
		if r.Job == "" {
			count *= 2 // both visits
		}
		b.Expect(count)
		return err
	})
	if err != nil {
		return err
	}
	r.start = hlc.Timestamp(j.Value("startedAt"))
	j.Session = j.Session.WithOrigin(hook.Revert)
	if r.Job != "" {
		// A rejected document fails the job. If it were skipped, the migration would count as undone.
		return j.Visit(ctx, engine.Visit{Collection: r.Collection, At: to, Batch: r.undoWrites, Source: r.readWrites})
	}
	existing := engine.Visit{Collection: r.Collection, At: r.start, Batch: r.revertExisting, Rejected: skipRejected}
	deleted := engine.Visit{Collection: r.Collection, At: to, Batch: r.revertDeleted, Rejected: skipRejected}
	for round := 1; ; round++ {
		if err := j.Visit(ctx, existing); err != nil {
			return err
		}
		if err := j.Visit(ctx, deleted); err != nil || !r.repeats(round) {
			return err
		}
		if err := j.Step(ctx, retrySkipped); err != nil {
			return err
		}
	}
}

// repeats reports whether another round follows. If a collection references itself, a document may have been
// skipped only because another one was not reverted yet. Rounds follow while they skip fewer.
func (r *reversion) repeats(round int) bool {
	j := r.j
	if j.Replays() { // an earlier attempt has begun the next round
		return true
	}
	skipped := j.Value("skipped")
	if r.DryRun || skipped == 0 || round == maxRounds || round > 1 && skipped >= j.Value("retried") {
		return false
	}
	isOwn := func(from placement.Referrer) bool { return from.Collection.Name == r.Collection }
	return slices.ContainsFunc(j.Engine().Opts.Placement.View().Collections.Referrers(r.Collection), isOwn)
}

// retrySkipped forgets the skipped documents, which the next round finds again.
func retrySkipped(_ context.Context, b *engine.Batch) error {
	b.ForgetSkipped("retried")
	return nil
}

// skipRejected lists a document whose earlier version the collection's current rules do not allow.
func skipRejected(_ context.Context, b *engine.Batch, cause *api.Error) error {
	if cause.Code == api.CodeTooManyItems || cause.Code == api.CodeQueryFailed {
		return cause
	}
	b.Skip(b.Docs[0].ID, cause.Message)
	return nil
}

// revertExisting takes the documents that existed at the start.
func (r *reversion) revertExisting(ctx context.Context, b *engine.Batch) error {
	var ids []string
	for i := range b.Docs {
		if b.Docs[i].UpdatedAt > r.To {
			ids = append(ids, b.Docs[i].ID)
		}
	}
	changes, err := r.changesOf(ctx, ids)
	if err != nil {
		return err
	}
	return r.restore(ctx, b, changes)
}

// revertDeleted takes the documents that existed at the earlier time.
func (r *reversion) revertDeleted(ctx context.Context, b *engine.Batch) error {
	ids := make([]string, len(b.Docs))
	for i := range b.Docs {
		ids[i] = b.Docs[i].ID
	}
	later, err := r.j.Session.Backend().Get(ctx, r.Collection, ids, r.start)
	if err != nil {
		return err
	}
	var changes []restoration
	for i := range later {
		if later[i] == nil {
			changes = append(changes, restoration{id: ids[i], before: &b.Docs[i]})
		}
	}
	return r.restore(ctx, b, changes)
}

// changesOf reads documents at both timestamps.
func (r *reversion) changesOf(ctx context.Context, ids []string) (changes []restoration, err error) {
	// The earlier versions may be far larger than those that filled the batch.
	for size := 0; len(ids) > 0; {
		some := ids[:min(len(ids), 32)]
		reads := r.j.Session.Backend()
		before, err := reads.Get(ctx, r.Collection, some, hlc.Timestamp(r.To))
		if err != nil {
			return nil, err
		}
		after, err := reads.Get(ctx, r.Collection, some, r.start)
		if err != nil {
			return nil, err
		}
		for i, id := range some {
			if changes = append(changes, restoration{id, before[i], after[i]}); before[i] != nil {
				size += len(before[i].Body)
			}
		}
		if ids = ids[len(some):]; size > api.MaxFrameBytes {
			return nil, api.Refuse(api.CodeFrameTooLarge, "%s: the earlier versions do not fit in one transaction", r.Collection)
		}
	}
	return changes, nil
}

// readWrites reads the next versions that the undone job has written, from the change feed.
func (r *reversion) readWrites(ctx context.Context, from []byte, limit int) (docs []api.Document, next []byte, err error) {
	page, e := r.j.Session.WatchByID(ctx, &api.WatchRequest{Collection: r.Collection, From: from, After: r.To, Before: true, MaxEvents: uint32(limit), MaxBytes: engine.VisitBytes}, 0)
	if e != nil {
		return nil, nil, e
	}
	label := api.JobLabel(r.Job)
	r.replaced = map[string]*api.Document{}
	for i := range page.Events {
		switch event := &page.Events[i]; {
		case event.Time > uint64(r.start):
			return docs, nil, nil
		case event.What != 0 || page.Provenance[i].Label != label:
		case len(docs) == limit || r.replaced[event.Doc.ID] != nil:
			return docs, next, nil
		default:
			if event.Cut {
				was, err := r.j.Session.Backend().Get(ctx, r.Collection, []string{event.Doc.ID}, hlc.Timestamp(event.Time-1))
				if err != nil {
					return nil, nil, err
				}
				event.Was = *cmp.Or(was[0], &api.Document{})
			}
			docs, next, r.replaced[event.Doc.ID] = append(docs, event.Doc), event.Place, &event.Was
		}
	}
	if !page.More && page.Time >= uint64(r.start) {
		return docs, nil, nil
	}
	return docs, page.Until, nil
}

// undoWrites takes the versions that readWrites has returned.
func (r *reversion) undoWrites(ctx context.Context, b *engine.Batch) error {
	existing := func(d *api.Document) *api.Document {
		if d.Version == 0 || d.Deleted {
			return nil
		}
		return d
	}
	changes := make([]restoration, len(b.Docs))
	for i := range b.Docs {
		d := &b.Docs[i]
		changes[i] = restoration{d.ID, existing(r.replaced[d.ID]), existing(d)}
	}
	return r.restore(ctx, b, changes)
}

func sameBody(a, b *api.Document) bool {
	return a == b || a != nil && b != nil && bytes.Equal(a.Body, b.Body)
}

// selects reports whether a change is one that the job is to undo.
func (r *reversion) selects(ctx context.Context, c *restoration) (bool, error) {
	for _, d := range []*api.Document{c.before, c.after} {
		if d == nil || sameBody(c.before, c.after) {
			continue
		}
		if matches, err := engine.MatchDocument(ctx, r.filter, r.Collection, d); matches || err != nil {
			return matches, err
		}
	}
	return false, nil
}

// restore undoes changes. If an earlier version needs a unique value that another document holds now, that
// one is restored in the same transaction; its own batch then finds nothing to do.
func (r *reversion) restore(ctx context.Context, b *engine.Batch, changes []restoration) error {
	restored := map[string]bool{}
	var needed []api.UniqueValue // whose holders the changes are; nil: they are the batch's own
	for len(changes) > 0 {
		puts, err := r.write(ctx, b, changes, restored, needed == nil)
		if err != nil {
			return err
		}
		for _, v := range needed {
			if !restored[v.Holder] {
				return v.Error
			}
		}
		if len(restored) > maxExchange {
			return api.Refuse(api.CodeTooManyItems, "%s: more than %d documents have exchanged unique values with each other (drop the unique index, run idb job resume, and create the index again)", r.Collection, maxExchange)
		}
		if needed, err = r.heldElsewhere(ctx, puts, restored); err != nil {
			return err
		}
		var holders []string
		for _, v := range needed {
			if r.Job != "" { // only the feed knows what that job wrote
				return v.Error
			}
			holders = append(holders, v.Holder)
		}
		if changes, err = r.changesOf(ctx, holders); err != nil {
			return err
		}
	}
	return nil
}

// write buffers the writes that undo changes, adds their IDs to restored, and returns the documents that
// it puts. own says that the batch visits them, and not a later one.
func (r *reversion) write(ctx context.Context, b *engine.Batch, all []restoration, restored map[string]bool, own bool) (puts []api.Document, err error) {
	var changes []restoration
	var ids []string
	for i := range all {
		selected, err := r.selects(ctx, &all[i])
		if err != nil {
			return nil, err
		}
		if selected {
			changes, ids = append(changes, all[i]), append(ids, all[i].id)
		}
	}
	current, err := b.Tx.GetMany(ctx, r.Collection, ids)
	if err != nil {
		return nil, err
	}
	for i, c := range changes {
		if restored[c.id] || sameBody(current[i], c.before) {
			continue
		}
		if !sameBody(current[i], c.after) {
			if own {
				b.Skip(c.id, "it was written again, and keeps that version")
			}
			continue
		}
		item, count := api.WriteItem{Op: api.OpDelete, ID: c.id}, "deleted"
		if restored[c.id] = true; c.before != nil {
			item.Op, item.Body, count = api.OpPut, c.before.Body, "restored"
			if puts = append(puts, api.Document{ID: c.id, Body: item.Body}); c.after == nil {
				count = "reinserted"
			}
		}
		if own || !r.DryRun {
			b.Add(count, 1)
		}
		if !r.DryRun {
			if _, err := b.Tx.Write(ctx, r.Collection, item); err != nil {
				return nil, err
			}
		}
	}
	return puts, nil
}

// heldElsewhere returns the unique values of documents that a document outside the transaction holds.
func (r *reversion) heldElsewhere(ctx context.Context, docs []api.Document, restored map[string]bool) (held []api.UniqueValue, err error) {
	if len(docs) == 0 {
		return nil, nil
	}
	// As the node, because a dry run lacks the write permission. The submitter may read every holder.
	reply, err := r.j.Engine().NewSession(nil).Backend().UniqueValues(ctx, &api.UniqueValuesRequest{Collection: r.Collection, Docs: docs})
	for _, v := range reply.Values {
		if v.Error != nil && !restored[v.Holder] {
			held = append(held, v)
		}
	}
	return held, err
}
