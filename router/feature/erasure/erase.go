package erasure

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/router/feature/links"
	"github.com/impossibledb/idb/router/feature/views"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// Limits of an erasure.
const (
	maxSelectors = 1000
	maxGrace     = 24 * 3600 // seconds
	eraseBatch   = 32        // documents in a transaction
)

// erasure is one attempt of the job that erases a person:
//
//	search all versions ─► delete the current ones ─► views and readers catch up ─► search for copies ─►
//	remove the copies ─► remove the versions ─► rewrite the nodes' files
//
// The checkpoint has no IDs. The versions are removed last, so another attempt finds everything again.
type erasure struct {
	api.EraseArgs
	*groupCalls
	j    *engine.Job
	e    *engine.Engine
	view *placement.View

	targets map[placement.CollectionID]*target
	hits    []*hit
	// What the search has learned, by which copies are recognized.
	erased map[documentKey]*hit
	texts  map[string]bool        // the identifiers, as they appear in other records
	times  map[hlc.Timestamp]bool // of the recent versions
}

type documentKey struct {
	collection placement.CollectionID
	id         string
}

func checkErase(_ context.Context, s *engine.Session, raw doc.Raw) (collection, description string, err error) {
	var args api.EraseArgs
	err = cmp.Or(s.Require(api.RightRead, ""), s.Require(api.RightWrite, ""), s.Require(api.RightManage, ""), engine.DecodeArgs(raw, &args))
	switch {
	case err != nil:
		return "", "", err
	case len(args.Selectors) == 0 || len(args.Selectors) > maxSelectors:
		return "", "", api.Refuse(api.CodeBadRequest, "an erasure names 1 to %d fields, not %d", maxSelectors, len(args.Selectors))
	case !slices.Contains([]string{"", api.EraseMatchingIDs, api.EraseAllIDs, api.EraseNoIDs}, args.IDs):
		return "", "", api.Refuse(api.CodeBadRequest, "the IDs to erase are matching, all or none, not %.40q", args.IDs)
	case args.GraceSeconds > maxGrace:
		return "", "", api.Refuse(api.CodeBadRequest, "the grace period of an erasure is at most %d seconds", maxGrace)
	}
	v := s.Engine().Opts.Placement.View() // refreshed by the submission
	var fields []string
	for _, x := range args.Selectors {
		if err := checkSelector(v, x); err != nil {
			return "", "", err
		}
		fields = append(fields, cmp.Or(x.Collection, "*")+":"+x.Path)
	}
	if description = "erase a person by " + strings.Join(fields, ", "); args.DryRun {
		description = "dry run: " + description
	}
	return "", description, nil
}

func checkSelector(v *placement.View, x api.Selector) error {
	_, exists := v.Collection(x.Collection)
	for c := range v.Collections.Retained() {
		exists = exists || c.Name == x.Collection
	}
	switch {
	case slices.Contains(strings.Split(x.Path, "."), "") || len(x.Digests) == 0:
		return api.Refuse(api.CodeBadRequest, "the field %.80q is not a path, or has no values", x.Path)
	case x.Collection == "":
		return nil
	case engine.IsSystem(x.Collection) || views.IsMaterialized(v, x.Collection):
		return api.Refuse(api.CodeBadCollection, "%s is derived from other collections, and an erasure covers it through them (name its source)", x.Collection)
	case !exists:
		return placement.NotFound(v, x.Collection)
	}
	return nil
}

func (calls *groupCalls) runErase(ctx context.Context, j *engine.Job) error {
	x := &erasure{groupCalls: calls, j: j, e: j.Engine()}
	if err := engine.DecodeArgs(j.Args, &x.EraseArgs); err != nil {
		return err
	}
	if err := j.LongStep(ctx, x.findDocuments, x.count); err != nil || x.DryRun {
		return err
	}
	if err := j.LongStep(ctx, x.erase, func(*engine.Batch) {}); err != nil {
		return err
	}
	if !x.KeepFiles {
		if err := j.RewriteFiles(ctx); err != nil {
			return err
		}
	}
	return j.LongStep(ctx, x.recordCompletion, func(*engine.Batch) {})
}

// recordCompletion adds the audit record before the job ends. After a crash it may be added twice.
func (x *erasure) recordCompletion(ctx context.Context) error {
	detail := fmt.Sprintf("job %s: %d documents, %d versions", x.j.ID, x.j.Value("documents"), x.j.Value("versions"))
	return x.e.Auth.RecordNow(ctx, audit.Record{Kind: audit.Admin, By: x.j.Entry.By, Action: "erase", Detail: detail})
}

// count reports what the job is going to remove, and what it cannot.
func (x *erasure) count(b *engine.Batch) {
	for _, h := range x.hits {
		name := h.Name
		if h.Dropping() {
			name += " (dropped)"
		}
		for _, suffix := range []string{"", " in " + name} {
			b.Add("documents"+suffix, 1)
			b.Add("versions"+suffix, h.versions)
		}
		switch {
		case !x.containsIdentifier([]byte(h.ID)):
		case h.Policy(api.PolicyStreams) != nil && !h.Dropping():
			b.Note(name, "the name of a stream contains the identifier")
		case h.Newest == fsm.KeepNewest:
			b.Note(name, "IDs with the identifier stay until the retention ends")
		}
		if h.Audit.Audited != 0 {
			b.Note(name, "the audit log has the IDs of the documents")
		}
	}
	for _, view := range x.affectedViews() {
		for c := range x.branchesOf(view) {
			if view.grouped {
				b.Note(c.Name, "it is a copy of groups that may include the person (drop the branch)")
			}
		}
	}
}

func (x *erasure) erase(ctx context.Context) error {
	if err := cmp.Or(x.j.Session.Require(api.RightWrite, ""), x.j.Session.Require(api.RightManage, "")); err != nil {
		return err
	}
	for _, other := range x.e.Opts.Placement.View().Jobs {
		if other.Active() && (other.Kind == api.JobBranch || other.Kind == api.JobRevert) {
			return api.Refuse(api.CodeUnavailable, "waiting for job %s, which copies earlier versions", other.ID)
		}
	}
	if err := x.findDocuments(ctx); err != nil {
		return err
	}
	if err := x.replaceCurrent(ctx, x.hits); err != nil {
		return err
	}
	cutoff, err := x.awaitReaders(ctx)
	if err != nil {
		return err
	}
	copies, err := x.findCopies(ctx, cutoff)
	if err != nil {
		return err
	}
	if err := x.replaceCurrent(ctx, copies); err != nil {
		return err
	}
	if err := x.checkCatalog(ctx); err != nil {
		return err
	}
	if err := x.noteInCatalog(ctx, cutoff, slices.Concat(x.hits, copies)); err != nil {
		return err
	}
	if err := x.purge(ctx, copies); err != nil {
		return err
	}
	if err := x.purge(ctx, x.hits); err != nil {
		return err
	}
	// The other group of a move has rows of the partition until the move is forgotten.
	v, e := x.e.CurrentView(ctx, "")
	if e != nil {
		return e
	}
	if n := len(v.Moves); n > 0 {
		_, err = x.e.Opts.Placement.WaitFor(ctx, func(now *placement.View) bool {
			return len(now.Moves) == 0 || now.Moves[0].Number > v.Moves[n-1].Number
		})
	}
	return err
}

// replaceCurrent supersedes the current versions by ordinary writes, so that unique values, references,
// views and feeds follow. A reference may restrict a delete until a later batch has removed its source.
func (x *erasure) replaceCurrent(ctx context.Context, hits []*hit) error {
	hits = slices.DeleteFunc(slices.Clone(hits), func(h *hit) bool { return !h.current || h.replace == nil || h.Dropping() })
	ctx = audit.With(ctx, x.j.Entry.By, 0)
	node := x.e.NewSession(nil).WithOrigin(hook.Erasure)
	for size := eraseBatch; len(hits) > 0; size = 1 {
		var rejected []*hit
		var code api.Code
		for batch := range slices.Chunk(hits, size) {
			x.j.Run.Yield(ctx)
			err := node.Transact(ctx, session.Options{Label: api.JobLabel(x.j.ID)}, func(tx *session.Tx) error { return replaceIn(ctx, tx, batch) })
			if router.RejectsDocument(router.CodeOf(err)) && !router.IsConflict(router.CodeOf(err)) {
				rejected, code = append(rejected, batch...), router.CodeOf(err)
			} else if err != nil { // its text may name a document, and is logged
				return api.Refuse(api.CodeUnavailable, "a delete failed with error %d, and is retried", router.CodeOf(err))
			}
		}
		if size == 1 && len(rejected) == len(hits) {
			return api.Refuse(code, "%s: the collection's rules reject the erasure of a document, as does a reference that restricts deletes "+
				"(select the referencing documents too; on a standby, first erase on the primary)", rejected[0].Name)
		}
		hits = rejected
	}
	return nil
}

func replaceIn(ctx context.Context, tx *session.Tx, hits []*hit) error {
	for _, h := range hits {
		d, err := tx.Get(ctx, h.Name, h.ID)
		switch {
		case err != nil:
		case d == nil:
			h.Through = max(h.Through, tx.Timestamp())
		case h.matches(&fsm.Stored{ID: d.ID, Time: hlc.Timestamp(d.UpdatedAt), Body: d.Body}, 0):
			h.Through, err = hlc.Timestamp(d.UpdatedAt), h.replace(ctx, tx, h.Name, d)
		default: // it has changed since the search
			h.Through = hlc.Timestamp(d.UpdatedAt - 1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func deleteDocument(ctx context.Context, tx *session.Tx, collection string, d *api.Document) error {
	_, err := tx.Write(ctx, collection, api.WriteItem{Op: api.OpDelete, ID: d.ID})
	return err
}

// emptyEvent keeps the version and the position of an event, so that its stream has no gap.
func emptyEvent(ctx context.Context, tx *session.Tx, collection string, d *api.Document) error {
	old := api.EventOf(d.ID, d.Body)
	body := api.StampEvent((&api.NewEvent{Type: api.ErasedEvent}).Body(old.Stream, old.Version), old.Time)
	_, err := tx.Write(ctx, collection, api.WriteItem{Op: api.OpPut, ID: d.ID, Body: body, BypassValidation: true})
	return err
}

// awaitReaders waits until the materialized views and links have the deletions, and then for the grace period. It
// returns a timestamp between the two.
func (x *erasure) awaitReaders(ctx context.Context) (hlc.Timestamp, error) {
	for _, view := range x.affectedViews() {
		for !view.Dropping() {
			reply, e := engine.Do[*api.ViewsReply](ctx, x.e.NewSession(nil), api.KindViews, &api.ViewsRequest{Name: view.Name, WaitMillis: 1000})
			if e != nil {
				return 0, api.Refuse(api.CodeUnavailable, "waiting for the view %s: %v", view.Name, e)
			}
			if state := reply.Views[0].State; state == api.ViewFailed {
				return 0, api.Refuse(api.CodeQueryFailed, "the materialized view %s has failed, and may have the person's data (rebuild or drop it, then run idb job resume)", view.Name)
			} else if state == api.ViewCurrent || state == api.ViewReplicated {
				break
			}
		}
	}
	if service, ok := engine.ServiceOf[*links.Service](x.e); ok {
		if err := service.AwaitCapture(ctx); err != nil {
			return 0, err
		}
	}
	now, err := x.j.Now(ctx)
	if len(x.hits) > 0 {
		router.Pause(ctx, time.Duration(x.GraceSeconds)*time.Second)
	}
	return now, cmp.Or(err, ctx.Err())
}

// checkCatalog fails the attempt if a collection was renamed, dropped or undropped since the search, because
// the deletes went by name. A new branch or view may have copied what the search found.
func (x *erasure) checkCatalog(ctx context.Context) error {
	v, e := x.e.CurrentView(ctx, "")
	if e != nil {
		return e
	}
	affected := map[placement.CollectionID]bool{}
	for _, h := range x.hits {
		affected[h.Erasure.Collection] = true
	}
	for c := range v.Collections.All() {
		was, existed := x.view.CollectionByID(c.ID)
		renamed := existed && (was.Name != c.Name || was.NamedAt != c.NamedAt || was.Dropping() != c.Dropping())
		view := views.DefinitionOf(c)
		source, isView := v.Collection(view.Source(v))
		copied := !existed && (c.Policy(api.PolicyBranch) != nil && len(x.selectorsOf(v, c)) > 0 || isView && affected[source.ID])
		if renamed && affected[c.ID] || copied {
			return api.Refuse(api.CodeUnavailable, "the collection %s has changed during the erasure, which starts again", c.Name)
		}
	}
	return nil
}
