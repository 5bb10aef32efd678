package migrate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/jsonschema"
)

// attempt executes one state of one step.
type attempt struct {
	*stepRecord
	m         *Migrator
	db        *client.DB
	migration string
	earlier   []stepRecord // the steps of the migration before this one
	event     Event
}

func (a *attempt) keptPrefix() string { return keptPrefix(a.migration, a.event.Step-1, &a.Step) }

// transition records that a step is in the state during, executes it, and records the state after. prepare
// runs before the first of these, unless another call has recorded it.
func (x *execution) transition(ctx context.Context, r *record, i int, during, after string, prepare, execute func(*attempt, context.Context) error) error {
	m, s := x.m, &r.Steps[i]
	a := &attempt{stepRecord: s, m: m, db: m.db, migration: r.Name, earlier: r.Steps[:i]}
	a.event = Event{Migration: r.Name, Step: i + 1, What: s.Step.String(), State: during}
	named := func(err error) error { return fmt.Errorf("%s, step %d (%s): %w", r.Name, i+1, &s.Step, err) }
	if s.State != during {
		m.newRequest(r, i)
		s.Now, s.Error = m.db.Now().Time(), ""
		if prepare != nil {
			if err := prepare(a, ctx); err != nil {
				return named(err)
			}
		}
		var err error
		s.Incarnation, err = m.ensureIncarnation(ctx)
		if err != nil {
			return err
		}
		s.State = during
		if err := x.save(ctx, r, x.down); err != nil {
			return err
		}
	}
	if err := x.adopt(ctx, r, i, a); err != nil {
		return err
	}
	warnings := x.warnings
	if during == StepApplying {
		warnings = append(s.Step.warnings(), warnings...)
	}
	a.event.Warning, x.warnings = strings.Join(warnings, "; "), nil
	a.event.Rollback = s.Undo.Rollback
	a.report()
	err := execute(a, ctx)
	for errors.Is(err, client.ErrOutcomeExpired) { // the old request can no longer take effect
		s.Request = m.db.NewRequestID()
		if err := x.save(ctx, r, x.down); err != nil {
			return err
		}
		err = execute(a, ctx)
	}
	if e, ok := errors.AsType[*client.Error](err); ok && isFinal(e.Code) {
		s.Request, s.Error = m.db.NewRequestID(), a.recordable(ctx, e)
		// Without this record the next attempt only gets the same rejection. Another deployment that has
		// recorded the failure first makes it fail, and this one must not take that for progress.
		if errors.Is(x.save(ctx, r, x.down), errStale) {
			if l, err := m.load(ctx); err == nil && l.failed(r.Number, i, during) {
				x.head = l.head
			}
		}
	}
	switch {
	case err != nil:
	case after == StepPending:
		err = m.release(ctx, r.Steps[i:i+1])
	case during == StepApplying && i == len(r.Steps)-1:
		err = m.release(ctx, r.Steps)
	}
	if err != nil {
		return named(err)
	}
	s.State, s.Error, s.Job, s.Incarnation = after, "", "", ""
	if after == StepPending {
		s.Undo = undo{}
	} else {
		s.Undo.Complete, s.Undo.Rollback = true, false
	}
	// The step is reported also if another deployment records it first, so that its result is not lost.
	a.event.State = after
	reported := slices.ContainsFunc(x.events, func(e Event) bool { return e.Migration == r.Name && e.Step == i+1 && e.State == after })
	if err = x.save(ctx, r, x.down); !reported && (err == nil || errors.Is(err, errStale)) {
		a.report()
		x.events = append(x.events, a.event)
	}
	return err
}

// recordable returns an error as the readers of the records may see it. It can quote what an access policy hides.
func (a *attempt) recordable(ctx context.Context, e *client.Error) string {
	policies, err := a.collection().Policies(ctx)
	if unless(err, api.CodeCollectionNotFound) == nil && api.FindPolicy(policies, api.PolicyAccess) == nil {
		return e.Message
	}
	return fmt.Sprintf("error %d (the collection has an access policy, so only the command shows the details)", e.Code)
}

// isFinal reports whether a request was rejected for every user, and will not take effect.
func isFinal(code api.Code) bool {
	return code < api.CodeNotLeader && code != api.CodeNotAllowed && code != api.CodeNotLoggedIn
}

func (l *ledger) failed(number uint64, step int, state string) bool {
	r := l.record(number)
	return r != nil && step < len(r.Steps) && r.Steps[step].State == state && r.Steps[step].Error != ""
}

func (a *attempt) report() {
	if a.m.Observe != nil {
		a.m.Observe(a.event)
	}
}

// apply rolls a failed expansion back, because what has failed its job could also reject the application's writes.
func (x *execution) apply(ctx context.Context, r *record, i int) error {
	err := x.transition(ctx, r, i, StepApplying, StepApplied, (*attempt).prepare, (*attempt).apply)
	if err != nil && r.Steps[i].Step.Kind == Expand && x.jobFailed(ctx, &r.Steps[i]) {
		return errors.Join(err, x.rollBack(ctx, r, i))
	}
	return err
}

// undo stores both shapes of an expansion again if it fails, as finish does.
func (x *execution) undo(ctx context.Context, r *record, i int) error {
	s := &r.Steps[i]
	err := x.transition(ctx, r, i, StepUndoing, StepPending, (*attempt).leaveExpansion, (*attempt).undo)
	if err != nil && s.Step.Kind == Expand && s.Undo.Complete && x.jobFailed(ctx, s) {
		return errors.Join(err, x.reopen(ctx, r, i))
	}
	return err
}

// rollBack is undo for a step that has failed. Up continues it after an interruption.
func (x *execution) rollBack(ctx context.Context, r *record, i int) error {
	return x.transition(ctx, r, i, StepUndoing, StepPending, (*attempt).markRollback, (*attempt).undo)
}

// finish stores both shapes again if it fails.
func (x *execution) finish(ctx context.Context, r *record, i int) error {
	s := &r.Steps[i]
	if s.Undo.Rollback { // it was interrupted
		if err := x.reopen(ctx, r, i); err != nil {
			return err
		}
	}
	err := x.transition(ctx, r, i, StepFinishing, StepFinished, (*attempt).leaveExpansion, func(a *attempt, ctx context.Context) error {
		return a.reshape(ctx, api.KeepNew)
	})
	if err != nil && x.jobFailed(ctx, s) {
		return errors.Join(err, x.reopen(ctx, r, i))
	}
	return err
}

// reopen returns an expansion to both shapes.
func (x *execution) reopen(ctx context.Context, r *record, i int) error {
	if s := &r.Steps[i]; !s.Undo.Rollback {
		s.State = StepApplied // so that the transition records a new request and a new job
	}
	return x.transition(ctx, r, i, StepFinishing, StepApplied, (*attempt).markRollback, func(a *attempt, ctx context.Context) error {
		return a.reshape(ctx, api.KeepBoth)
	})
}

// leaveExpansion rejects the end of an open expansion whose collection was renamed, because another one may have the
// name. It also rejects it if the collection does not keep its shapes equal, as on a former standby.
func (a *attempt) leaveExpansion(ctx context.Context) error {
	a.Undo.Rollback = false
	if a.Step.Kind != Expand || a.State != StepApplied || a.Undo.Number == 0 {
		return nil
	}
	all, err := a.db.Collections(ctx)
	for _, c := range all {
		if c.ID == a.Undo.Number && c.Name != a.name() && c.Derives && a.m.Branch == "" {
			return conflict("the expanded collection is now called %s (rename it back to %s)", c.Name, a.name())
		}
	}
	if err != nil || a.m.NoCheck {
		return err
	}
	policies, err := a.collection().Policies(ctx)
	if err == nil && api.FindPolicy(policies, api.PolicyExpansion) == nil {
		return conflict("%s has lost its expansion, so its shapes may differ (make them agree, and repeat the command with --no-check)", a.name())
	}
	return unless(err, api.CodeCollectionNotFound)
}

func (a *attempt) markRollback(context.Context) error {
	a.Undo.Rollback = true
	return nil
}

func (x *execution) jobFailed(ctx context.Context, s *stepRecord) bool {
	if s.Error == "" {
		return false
	}
	info, err := x.m.db.Job(ctx, s.Job)
	return err == nil && info.State == api.JobFailed
}

// release ends the history leases of updates. A lease that remains expires.
func (m *Migrator) release(ctx context.Context, steps []stepRecord) error {
	for _, s := range steps {
		if s.Undo.Number == 0 || s.Step.Kind != Update {
			continue
		}
		args, err := encode(api.MigrationRelease{Number: s.Undo.Number, Job: s.Undo.Job})
		if err != nil {
			return err
		}
		job := client.JobSubmission{ID: s.Undo.Job + "-release", Kind: api.JobMigrateRelease, Args: args}
		if _, err := m.db.SubmitJob(ctx, job); err == nil {
			_, _ = m.db.WaitJob(ctx, job.ID, nil)
		}
	}
	return nil
}

func (a *attempt) name() string                   { return a.m.name(a.Step.Collection) }
func (a *attempt) collection() *client.Collection { return a.db.Collection(a.name()) }

// prepare notes what undoing the step will need.
func (a *attempt) prepare(ctx context.Context) (err error) {
	if err := a.checkSameCollection(ctx); err != nil {
		return err
	}
	switch a.Step.Kind {
	case Update, Expand:
		if a.Step.Kind == Update {
			a.Undo.Job = a.Job
		}
		if a.Undo.Since, err = a.db.StrictNow(ctx); err == nil {
			var info client.CollectionInfo
			info, err = a.db.DescribeCollection(ctx, a.name())
			a.Undo.Number = info.ID
		}
	case AddReference, DropReference:
		err = a.prepareReference(ctx)
	case SetSchema, RemoveSchema:
		var policies []api.Policy
		policies, err = a.collection().Policies(ctx)
		if p := api.FindPolicy(policies, api.PolicySchema); p != nil {
			a.Undo.Previous = p.Body
		}
	case CreateIndex:
		var name string
		var existing *client.IndexInfo
		if name, err = a.m.indexName(ctx, &a.Step); err == nil {
			existing, err = a.index(ctx, name)
		}
		if existing == nil || existing.Failed != "" {
			a.Undo.Index = name
		}
	case DropIndex:
		var dropped *client.IndexInfo
		if dropped, err = a.index(ctx, a.Step.text("name")); dropped != nil {
			x := dropped.Wire()
			a.Undo.Previous = api.Append(nil, &api.IndexInfo{Spec: x.Spec, Definition: x.Definition, Unbuilt: x.Unbuilt})
		}
	}
	return unless(err, api.CodeCollectionNotFound)
}

// checkSameCollection rejects a step if the collection that an earlier one has changed under its name has lost that name.
func (a *attempt) checkSameCollection(ctx context.Context) error {
	for _, s := range slices.Backward(a.earlier) {
		if s.Step.Kind == RenameCollection {
			break
		}
		if s.Step.Collection != a.Step.Collection || s.Undo.Number == 0 {
			continue
		}
		promoted, err := a.m.checkPromotion(ctx)
		if err != nil {
			return err
		}
		all, err := a.db.Collections(ctx)
		if name := a.m.presentName(all, &s, promoted); name != "" && name != a.name() {
			return conflict("the collection that an earlier step has changed is now called %s (rename or swap it back to %s)", name, a.name())
		}
		return err
	}
	return nil
}

func (a *attempt) index(ctx context.Context, name string) (*client.IndexInfo, error) {
	all, err := a.collection().Indexes(ctx)
	if i := slices.IndexFunc(all, func(x client.IndexInfo) bool { return x.Name == name }); i >= 0 {
		return &all[i], nil
	}
	return nil, err
}

// apply executes a step. Each request may have taken effect before, under an ID that the cluster has
// forgotten or that a restored cluster never knew.
func (a *attempt) apply(ctx context.Context) error {
	s := &a.Step
	if s.creates() {
		if _, err := a.alter(ctx, 1, api.AlterRequest{Name: a.name(), Action: api.AlterCreate}); unless(err, api.CodeCollectionExists) != nil {
			return err
		}
	}
	switch s.Kind {
	case Update:
		return a.update(ctx)
	case Expand:
		return a.reshape(ctx, api.KeepBoth)
	case SetSchema:
		return a.setPolicy(ctx, 0, api.PolicySchema, jsonschema.WithPaths(s.Args))
	case RemoveSchema:
		return a.setPolicy(ctx, 0, api.PolicySchema, nil)
	case CreateIndex:
		index := s.index()
		spec, err := index.Spec()
		if err != nil {
			return err
		}
		return a.createIndex(ctx, api.IndexInfo{Spec: spec})
	case DropIndex:
		return a.dropIndex(ctx, s.text("name"))
	case RenameCollection:
		return a.rename(ctx, a.name(), a.m.name(s.text("to")))
	case AddReference:
		return a.addReference(ctx)
	case DropReference:
		return a.setReference(ctx, nil)
	}
	return nil
}

func (s *Step) creates() bool {
	return s.Kind == CreateCollection || s.Kind == CreateIndex || s.Kind == SetSchema
}

// undo reverses a step, which may be incomplete. A collection that it has created remains.
func (a *attempt) undo(ctx context.Context) error {
	switch s := &a.Step; {
	case s.Kind == Update && !a.restoresHistory():
		return a.reverse(ctx)
	case s.Kind == AddReference || s.Kind == DropReference:
		return a.undoReference(ctx)
	case s.Kind == Update:
		err := a.revert(ctx)
		if err == nil {
			a.event.Kept, err = a.m.countKept(ctx, a.keptPrefix())
		}
		return err
	case s.Kind == Expand:
		return a.reshape(ctx, api.KeepOld)
	case s.Kind == SetSchema || s.Kind == RemoveSchema:
		return unless(a.setPolicy(ctx, 0, api.PolicySchema, a.Undo.Previous), api.CodeCollectionNotFound)
	case s.Kind == CreateIndex && a.Undo.Index != "":
		return unless(a.dropIndex(ctx, a.Undo.Index), api.CodeCollectionNotFound)
	case s.Kind == DropIndex && len(a.Undo.Previous) > 0:
		var x api.IndexInfo
		if err := api.Decode(a.Undo.Previous, &x); err != nil {
			return err
		}
		return a.createIndex(ctx, x)
	case s.Kind == RenameCollection:
		if _, err := a.db.DescribeCollection(ctx, a.name()); err == nil && !a.Undo.Complete {
			return nil // it was not renamed
		}
		return a.rename(ctx, a.m.name(s.text("to")), a.name())
	}
	return nil
}

// restoresHistory reports whether an update is undone from history. The reverse of an incomplete update would
// also change the documents that the update has not reached.
func (s *stepRecord) restoresHistory() bool {
	return s.Step.Kind == Update && (s.Step.arg("reverse") == nil || !s.Undo.Complete)
}

// alter sends the nth request of the step's state.
func (a *attempt) alter(ctx context.Context, n byte, req api.AlterRequest) (api.Descriptor, error) {
	req.RequestID = a.Request
	req.RequestID.Random[len(req.RequestID.Random)-1] ^= n
	return a.db.Alter(ctx, req)
}

func (a *attempt) setPolicy(ctx context.Context, n byte, kind string, body []byte) error {
	_, err := a.alter(ctx, n, api.AlterRequest{Name: a.name(), Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: kind, Body: body}})
	return err
}

func (a *attempt) createIndex(ctx context.Context, x api.IndexInfo) error {
	d, err := a.alter(ctx, 0, api.AlterRequest{Name: a.name(), Action: api.AlterCreateIndex, Index: x})
	if err != nil || len(d.Indexes) == 0 {
		return err
	}
	return a.collection().AwaitIndex(ctx, d.Indexes[0].Spec.Name)
}

func (a *attempt) dropIndex(ctx context.Context, name string) error {
	_, err := a.alter(ctx, 0, api.AlterRequest{Name: a.name(), Action: api.AlterDropIndex, Index: api.IndexInfo{Spec: api.IndexSpec{Name: name}}})
	return unless(err, api.CodeIndexNotFound)
}

func (a *attempt) rename(ctx context.Context, from, to string) error {
	_, err := a.alter(ctx, 0, api.AlterRequest{Name: from, Action: api.AlterRename, To: to, Rename: api.RenameOnly})
	if errors.Is(err, client.ErrCollectionNotFound) {
		if _, missing := a.db.DescribeCollection(ctx, to); missing == nil {
			return nil
		}
	}
	return err
}

// reshape makes all writes keep the given shapes, and then rewrites the stored documents. Once these have
// one shape, it removes the policy.
func (a *attempt) reshape(ctx context.Context, keep string) error {
	body, err := encode(a.Step.expansion(a.migration, keep))
	if err == nil {
		err = a.setPolicy(ctx, 0, api.PolicyExpansion, body)
	}
	if err == nil {
		err = a.runJob(ctx, api.JobMigrateShape, doc.D{"collection": a.name()})
	}
	if err == nil && keep != api.KeepBoth {
		err = a.setPolicy(ctx, 1, api.PolicyExpansion, nil)
	}
	return err
}

// updateArgs returns the arguments of an update step. kept is its keptPrefix.
func (m *Migrator) updateArgs(ctx context.Context, s *Step, now time.Time, kept string) (api.MigrationUpdate, error) {
	args := s.update(false, now)
	args.Collection, args.Records = m.name(s.Collection), m.records()
	n, err := m.countKept(ctx, kept)
	if n > 0 {
		args.Kept = kept
	}
	return args, err
}

func (a *attempt) update(ctx context.Context) error {
	args, err := a.m.updateArgs(ctx, &a.Step, a.Now, a.keptPrefix())
	if err != nil {
		return err
	}
	args.Receipt = receiptPrefix + a.Job
	if a.Undo.Number != 0 { // a step that 0.3.0 has begun would not release its lease
		args.Since = uint64(a.Undo.Since)
	}
	return a.runJob(ctx, api.JobMigrateUpdate, args)
}

// reverse runs the reverse of an update, which also changes the documents that an earlier undo has kept.
func (a *attempt) reverse(ctx context.Context) error {
	args := a.Step.update(true, a.Now)
	args.Collection, args.Records, args.Receipt = a.name(), a.m.records(), receiptPrefix+a.Job
	if err := a.runJob(ctx, api.JobMigrateUpdate, args); err != nil {
		return err
	}
	_, err := a.m.forgetKept(ctx, a.keptPrefix())
	return err
}

// revert ends the update's job, and restores the versions that it has replaced.
func (a *attempt) revert(ctx context.Context) error {
	if err := a.m.abandon(ctx, a.Undo.Job); err != nil {
		return err
	}
	args := api.RevertArgs{Collection: a.name(), Job: a.Undo.Job, To: uint64(a.Undo.Since), Records: a.m.records(), Kept: a.keptPrefix()}
	err := a.runJob(ctx, api.JobRevert, args)
	if a.event.Job == nil && err != nil && (unless(err, api.CodeUnsupported) == nil || unless(err, api.CodeBadRequest) == nil) {
		args.Records, args.Kept = "", "" // the cluster is below level 5
		return a.runJob(ctx, api.JobRevert, args)
	}
	return err
}

// abandon returns when the job of an update will write nothing more, even if another deployment submits it.
func (m *Migrator) abandon(ctx context.Context, job string) error {
	if _, err := m.db.Collection(m.records()).Put(ctx, receiptPrefix+job, doc.D{"state": api.ReceiptAbandoned}); err != nil {
		return err
	}
	info, err := m.db.Job(ctx, job)
	if err == nil && !info.Ended() {
		_, canceling := m.db.CancelJob(ctx, job)
		if info, _ = m.db.Job(ctx, job); canceling != nil && !info.Ended() {
			return canceling
		}
		if info, err = m.db.WaitJob(ctx, job, nil); info.Ended() {
			return nil
		}
	}
	return unless(err, api.CodeJobNotFound)
}

// runJob submits the step's job unless it exists, resumes it if it has failed, and waits for it.
func (a *attempt) runJob(ctx context.Context, kind string, args any) (err error) {
	job := client.JobSubmission{ID: a.Job, Kind: kind}
	if job.Args, err = encode(args); err != nil {
		return err
	}
	info, err := a.db.Job(ctx, a.Job) // another version of this package may have given it other arguments
	if err != nil {
		info, err = a.db.SubmitJob(ctx, job)
	}
	if job.Resume = info.State == api.JobFailed || info.State == api.JobCanceled; job.Resume {
		_, err = a.db.SubmitJob(ctx, job)
	}
	if err != nil {
		return err
	}
	info, err = a.db.WaitJob(ctx, a.Job, func(info client.JobInfo) {
		a.event.Job = &info
		a.report()
	})
	a.event.Job = &info
	return err
}

// accept gives a step that has begun the part of a new definition that can still matter.
func (x *execution) accept(ctx context.Context, s *stepRecord, next *Step, skip bool) error {
	if s.State == StepApplying && !skip && !without(s.Step.Args, "reverse").Equal(without(next.Args, "reverse")) {
		return conflict("the step is partly applied and cannot change (run idb migrate up, which undoes a failed step that has changed, or idb migrate down)")
	}
	if s.State == StepUndoing && !skip && !s.restoresHistory() && !s.Step.arg("reverse").Equal(next.arg("reverse")) {
		return conflict("the step is partly undone, so its reverse cannot change " +
			"(correct the document and run idb migrate down, or undo the rest yourself and run idb migrate accept --complete)")
	}
	if s.Step.Kind == Update && (s.State != StepUndoing || skip) {
		s.Step.Args = without(s.Step.Args, "reverse")
		if reverse := next.arg("reverse"); reverse != nil {
			fields := s.Step.Args.Iter()
			s.Step.Args = slices.Concat(doc.AppendMapHead(nil, s.Step.Args.Len()+1), s.Step.Args[fields.End():], doc.AppendString(nil, "reverse"), reverse)
		}
	}
	switch {
	case !skip || s.State != StepApplying && s.State != StepUndoing:
		return nil
	case s.Step.Kind == Expand:
		return conflict("an expansion cannot be skipped (correct the document that it names, or run idb migrate down)")
	case s.Step.Kind == Update:
		if err := x.m.abandon(ctx, s.Job); err != nil {
			return err
		}
	}
	if s.State == StepUndoing {
		*s = stepRecord{Step: *next, State: StepPending}
	} else {
		s.State, s.Error, s.Job, s.Undo.Complete = StepApplied, "", "", true
	}
	return nil
}

// unless returns nil for an error with the code.
func unless(err error, code api.Code) error {
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == code {
		return nil
	}
	return err
}
