package branch

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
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

// reversion is a job that undoes the changes between a timestamp and its own start. It visits the documents of
// each collection at the start, and then those at the timestamp, among which are the deleted ones.
//
// It skips a document that is written after its start, so it loses no write that it was not asked to undo. For the
// same reason its deletes run no actions of references: it skips a document that others still reference.
// See graph for the order of its writes.
type reversion struct {
	api.RevertArgs
	j       *engine.Job
	filters map[string]*query.Filter // by collection
	start   hlc.Timestamp
	// replaced has, by ID, the versions that the last batch of an undone job's writes had replaced.
	replaced map[string]*api.Document
	// decided has the documents with dependencies that earlier batches have examined and left unchanged, so that a
	// chain is followed once. The value says why one cannot be restored; it is nil if a dry run would restore it.
	decided map[docKey]*api.Error
}

// change is a change to undo. A nil version is a document that does not exist.
type change struct {
	id            string
	before, after *api.Document
}

func collectionsOf(args *api.RevertArgs) []string {
	return append([]string{args.Collection}, args.Others...)
}

func checkRevert(ctx context.Context, s *engine.Session, raw doc.Raw) (collection, description string, err error) {
	var args api.RevertArgs
	if err := engine.DecodeArgs(raw, &args); err != nil {
		return "", "", err
	}
	v := s.Engine().Opts.Placement.View() // refreshed by the submission
	switch {
	case (len(args.Others) > 0 || args.Kept != "") && v.Level < placement.Level5:
		return "", "", api.Refuse(api.CodeUnsupported, "this revert needs cluster level 5 (upgrade all nodes, then run idb cluster finalize)")
	case len(args.Others) >= api.MaxBranchCollections:
		return "", "", api.Refuse(api.CodeTooManyItems, "a revert has at most %d collections", api.MaxBranchCollections)
	case args.Job != "" && len(args.Others) > 0:
		return "", "", api.Refuse(api.CodeBadRequest, "the writes of a job are undone in one collection at a time")
	case (args.Kept == "") != (args.Records == ""), args.Kept != "" && (args.Job == "" || args.Records == api.SessionRecords):
		return "", "", api.Refuse(api.CodeBadRequest, "records and kept belong together, and to the undo of a migration's job")
	}
	names := collectionsOf(&args)
	for i, name := range names {
		if slices.Contains(names[:i], name) {
			return "", "", api.Refuse(api.CodeBadCollection, "%s is named twice", name)
		}
		if err := checkReverted(ctx, s, v, &args, name); err != nil {
			return "", "", err
		}
	}
	description = "revert to " + engine.TimeText(hlc.Timestamp(args.To))
	if args.Job != "" {
		description = "undo job " + args.Job
	}
	if len(args.Others) > 0 {
		description += ", with " + strings.Join(args.Others, ", ")
	}
	if args.DryRun {
		description += " (dry run)"
	}
	return args.Collection, description, nil
}

// checkReverted validates one collection of a revert.
func checkReverted(ctx context.Context, s *engine.Session, v *placement.View, args *api.RevertArgs, name string) error {
	if e := router.CheckName(name); e != nil {
		return e
	}
	err := s.Require(api.RightRead, name)
	if err == nil && !args.DryRun {
		err = s.Require(api.RightWrite, name)
	}
	if err != nil {
		return err
	}
	if _, err := engine.ParseJobFilter(v, name, args.Where, query.Options{Now: time.Now()}); err != nil {
		return err
	}
	switch {
	case engine.IsSystem(name):
		return api.Refuse(api.CodeBadCollection, "%s: a system collection cannot be reverted", name)
	case args.To == 0:
		return api.Refuse(api.CodeBadRequest, "%s: the time to revert to is missing", name)
	}
	if e := router.RejectVault(v, name, "reverts"); e != nil {
		return e
	}
	c, e := engine.CollectionSince(v, name, 0)
	if e != nil {
		return e
	}
	// After a swap or a replacement, the collection's own past is not that of its name. A job's writes need no name.
	then, named := v.CollectionAt(name, args.To)
	if args.Job == "" && (v.NameAt(c, args.To) == "" || named && then.ID != c.ID) {
		if _, e := engine.CollectionSince(v, name, args.To); e != nil {
			return e
		}
	}
	return router.AsError(s.Engine().Reads.CheckTime(ctx, v, args.To, router.Subject{Collection: name}))
}

func runRevert(ctx context.Context, j *engine.Job) (err error) {
	r := &reversion{j: j, filters: map[string]*query.Filter{}, decided: map[docKey]*api.Error{}}
	if err := engine.DecodeArgs(j.Args, &r.RevertArgs); err != nil {
		return err
	}
	names, to := collectionsOf(&r.RevertArgs), hlc.Timestamp(r.To)
	for _, name := range names {
		if r.filters[name], err = j.ParseFilter(ctx, name, r.Where, false); err != nil {
			return err
		}
		if err := j.KeepHistory(ctx, name, to); err != nil {
			return err
		}
	}
	if err := j.Step(ctx, r.begin); err != nil {
		return err
	}
	r.start = hlc.Timestamp(j.Value("startedAt"))
	j.Session = j.Session.WithOrigin(hook.Revert)
	if r.Job != "" {
		return j.Visit(ctx, engine.Visit{Collection: r.Collection, At: to, Batch: r.undoWrites, Source: r.readWrites})
	}
	for _, name := range names {
		if err := r.revertCollection(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// begin chooses the start, and estimates the work.
func (r *reversion) begin(ctx context.Context, b *engine.Batch) error {
	start, err := r.j.Now(ctx)
	if err != nil {
		return err
	}
	if r.j.Engine().Opts.Placement.View().Level >= placement.Level5 { // the node that accepted the job has taken a snapshot
		start = hlc.Timestamp(r.j.Entry.SubmittedAt)
	}
	b.Add("startedAt", max(uint64(start), r.To))
	if len(r.Where) > 0 { // the visits count what an index leaves of them
		return nil
	}
	for _, name := range collectionsOf(&r.RevertArgs) {
		count, err := r.j.Count(ctx, name)
		if err != nil {
			return err
		}
		if r.Job == "" {
			count *= 2 // both visits
		}
		b.Expect(count)
	}
	return nil
}

func (r *reversion) revertCollection(ctx context.Context, name string) error {
	to := hlc.Timestamp(r.To)
	ids, err := r.j.Matches(ctx, name, r.Where, r.start, to)
	if err != nil {
		return err
	}
	existing := func(ctx context.Context, b *engine.Batch) error { return r.revertExisting(ctx, b, name) }
	if err := r.j.Visit(ctx, engine.Visit{Collection: name, IDs: ids, At: r.start, Batch: existing, Rejected: skipRejected}); err != nil {
		return err
	}
	deleted := func(ctx context.Context, b *engine.Batch) error { return r.revertDeleted(ctx, b, name) }
	return r.j.Visit(ctx, engine.Visit{Collection: name, IDs: ids, At: to, Batch: deleted, Rejected: skipRejected})
}

// skipRejected lists a document whose earlier version only the commit has rejected, as a plugin's hook does.
func skipRejected(_ context.Context, b *engine.Batch, cause *api.Error) error {
	if cause.Code == api.CodeTooManyItems || cause.Code == api.CodeQueryFailed {
		return cause
	}
	b.Skip(b.Docs[0].ID, cause.Message)
	return nil
}

// revertExisting takes the documents that existed at the start.
func (r *reversion) revertExisting(ctx context.Context, b *engine.Batch, name string) error {
	var changes []change
	var ids []string
	for i := range b.Docs {
		if d := &b.Docs[i]; d.UpdatedAt > r.To {
			changes = append(changes, change{id: d.ID, after: d})
			ids = append(ids, d.ID)
		}
	}
	// The earlier versions may be far larger than those that filled the batch.
	for done, size := 0, 0; done < len(ids); {
		before, err := r.j.GetAt(ctx, name, ids[done:min(len(ids), done+engine.GetDocs)], hlc.Timestamp(r.To))
		if err != nil {
			return err
		}
		for _, d := range before {
			changes[done].before = d
			size += bodyBytes(d)
			done++
		}
		if size > api.MaxFrameBytes {
			return api.Refuse(api.CodeFrameTooLarge, "%s: the earlier versions do not fit in one transaction", b.Collection)
		}
	}
	return r.restore(ctx, b, changes)
}

// revertDeleted takes the documents that existed at the earlier time.
func (r *reversion) revertDeleted(ctx context.Context, b *engine.Batch, name string) error {
	ids := make([]string, len(b.Docs))
	for i := range b.Docs {
		ids[i] = b.Docs[i].ID
	}
	later, err := r.j.GetAt(ctx, name, ids, r.start)
	if err != nil {
		return err
	}
	var changes []change
	for i := range later {
		if later[i] == nil {
			changes = append(changes, change{id: ids[i], before: &b.Docs[i]})
		}
	}
	return r.restore(ctx, b, changes)
}

// changesOf returns what there is to undo in a few documents.
func (r *reversion) changesOf(ctx context.Context, name string, ids []string) ([]change, error) {
	after, err := r.j.GetAt(ctx, name, ids, r.start)
	if err != nil {
		return nil, err
	}
	before := make([]*api.Document, len(ids))
	if r.Job == "" {
		before, err = r.j.GetAt(ctx, name, ids, hlc.Timestamp(r.To))
	}
	for i := 0; r.Job != "" && i < len(ids) && err == nil; i++ {
		before[i], err = r.replacedByJob(ctx, after[i])
	}
	if err != nil {
		return nil, err
	}
	changes := make([]change, len(ids))
	for i, id := range ids {
		changes[i] = change{id, before[i], after[i]}
	}
	return changes, nil
}

// selects reports whether a change is one that the job is to undo.
func (r *reversion) selects(ctx context.Context, name string, c *change) (bool, error) {
	if sameDocument(c.before, c.after) {
		return false, nil
	}
	for _, d := range []*api.Document{c.before, c.after} {
		if d == nil {
			continue
		}
		if matches, err := engine.MatchDocument(ctx, r.filters[name], name, d); matches || err != nil {
			return matches, err
		}
	}
	return false, nil
}

// sameDocument compares two versions by their bodies and their positions in the insertion order.
func sameDocument(a, b *api.Document) bool {
	return a == b || a != nil && b != nil && a.CreatedAt == b.CreatedAt && bytes.Equal(a.Body, b.Body)
}

func bodyBytes(d *api.Document) int { return len(cmp.Or(d, &api.Document{}).Body) }
