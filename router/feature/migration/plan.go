package migration

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/expand"
	"github.com/impossibledb/idb/router/engine/hook"
)

const (
	// planDocs and planTime end one page of a plan.
	planDocs = 10_000
	planTime = time.Second
	// planBusyRest is how many times longer a plan rests than it works on planStepDocs, while the node serves clients.
	planBusyRest = 2
	planStepDocs = 64
	// byPartition begins the position of a plan that reads partition by partition. No ID begins with it.
	byPartition = "\xff"
	// maxPlannedSteps bounds the steps of a request, and planSampleBytes the samples of a response.
	maxPlannedSteps = 4096
	planSampleBytes = 4 << 20
	sampleBytes     = 1000
)

// trial is one step of a plan.
type trial struct {
	*api.StepEffect
	update    *migrationUpdate
	expansion *expand.Expansion
	index     *index.Index
	kept      map[string]bool // the records of the documents that the update omits
	constraints
	// collection is the descriptor while the step runs, and hooks are those of its policies.
	collection *placement.Collection
	hooks      hook.Chain
}

// planSteps validates steps of migrations, and tries them on the next documents of a collection.
func planSteps(ctx context.Context, s *engine.Session, req *api.PlanStepsRequest) (*api.PlanStepsReply, error) {
	name := req.Collection
	if e := router.CheckName(name); e != nil {
		return nil, e
	}
	v, e := s.Engine().CurrentView(ctx, name)
	switch {
	case e != nil:
		return nil, e
	case v.Level < placement.Level4:
		return nil, api.Refuse(api.CodeUnsupported, "migrations need cluster level 4 (upgrade all nodes, then run idb cluster finalize)")
	case !router.InDatabase("", name):
		return nil, api.Refuse(api.CodeBadCollection, "%s: a system collection cannot be migrated", name)
	case len(req.Steps) > maxPlannedSteps || req.Samples > api.MaxPlanSamples:
		return nil, api.Refuse(api.CodeTooManyItems, "%s: a plan has at most %d steps and %d samples", name, maxPlannedSteps, api.MaxPlanSamples)
	}
	for _, right := range []api.Rights{api.RightManage, api.RightRead, api.RightWrite} {
		if err := s.Require(right, name); req.Needs&right != 0 && err != nil {
			return nil, err
		}
	}
	reply := &api.PlanStepsReply{Effects: make([]api.StepEffect, len(req.Steps)), Constraints: true, Hooked: v.IsHooked(name)}
	trials := make([]trial, len(req.Steps))
	for i := range trials {
		trials[i].StepEffect = &reply.Effects[i]
		if err := parseTrial(ctx, s, v, name, &req.Steps[i], &trials[i]); err != nil {
			trials[i].Invalid = err.Error()
			return reply, nil
		}
	}
	if !req.Scan && !req.Catalog {
		return reply, nil
	}
	// A rejection may quote the schema, and the counts are of the whole collection.
	rights := api.RightRead
	if !req.Scan {
		rights |= api.RightManage
	}
	if err := s.Require(rights, name); err != nil {
		return nil, err
	}
	c, ok := v.Collection(name)
	if !ok {
		return nil, placement.NotFound(v, name)
	}
	if e := checkCatalog(s.Engine(), v, c, req.Steps, trials); e != nil {
		return nil, e
	}
	reply.CappedBytes = c.Options.CappedBytes
	catalog := newPlannedCatalog(c)
	for i := range trials {
		if e := catalog.describe(v, &req.Steps[i], trials, i); e != nil {
			return nil, e
		}
		trials[i].hooks = s.Engine().HooksFrom(engine.StageDerive).For(trials[i].collection, hook.User)
		if err := trials[i].loadKept(ctx, s); err != nil {
			return nil, err
		}
	}
	if !req.Scan {
		return reply, nil
	}
	if err := tryPage(ctx, s, c, req, trials, reply); err != nil {
		return nil, s.Engine().ToReadError(err, router.Subject{Collection: name})
	}
	return reply, nil
}

func (t *trial) loadKept(ctx context.Context, s *engine.Session) error {
	if t.update == nil || t.update.Kept == "" {
		return nil
	}
	t.kept = map[string]bool{}
	for d, err := range s.Backend().Scan(ctx, api.ScanRequest{Collection: t.update.Records, Prefix: t.update.Kept, NoBody: true}) {
		if err != nil {
			return err
		}
		t.kept[d.ID] = true
	}
	return nil
}

// documentsAfter returns the documents after a position, and the prefix of the next one. A collection that needs
// several pages is read as it is stored, which costs much less than the order of IDs.
func documentsAfter(ctx context.Context, s *engine.Session, c *placement.Collection, after string) (iter.Seq2[*api.Document, error], string, error) {
	id, isLarge := strings.CutPrefix(after, byPartition)
	if after == "" && s.Engine().Opts.Placement.View().Level >= placement.Level5 {
		reply, e := s.Count(ctx, &api.CountRequest{Collection: c.Name})
		if e != nil {
			return nil, "", e
		}
		isLarge = reply.Count > planDocs
	}
	if isLarge {
		return s.StoredDocuments(ctx, c, id, planStepDocs), byPartition, nil
	}
	return s.Documents(ctx, api.FindRequest{Collection: c.Name, After: after, ByID: true, Limit: planDocs}), "", nil
}

// tryPage tries the steps on the documents after req.After.
func tryPage(ctx context.Context, s *engine.Session, c *placement.Collection, req *api.PlanStepsRequest, trials []trial, reply *api.PlanStepsReply) error {
	limits := s.Engine().Limits(s.Engine().Opts.Placement.View())
	started, rested, room, values := time.Now(), time.Now(), planSampleBytes, 0
	docs, order, err := documentsAfter(ctx, s, c, req.After)
	if err != nil {
		return err
	}
	for d, err := range docs {
		if err != nil {
			return err
		}
		for i := range trials {
			t, old := &trials[i], doc.Raw(d.Body)
			sample, err := t.try(ctx, d, limits, uint64(req.Samples))
			if err != nil {
				return err
			}
			if sample != nil && room > 0 {
				t.Samples = append(t.Samples, *sample)
				room -= len(sample.ID + sample.Before + sample.After + sample.Error)
			}
			t.BytesBefore += uint64(len(d.ID) + len(old))
			t.BytesAfter += uint64(len(d.ID) + len(d.Body))
			t.countDependents(old, d.Body)
			if req.Steps[i].Kind == api.PolicyReferences {
				old = nil
			}
			values += t.noteValues(d) + t.noteLinks(d.ID, old, d.Body)
		}
		reply.Examined++
		if reply.Examined%planStepDocs == 0 {
			router.Pause(ctx, s.Engine().Jobs.Throttle.Rest(time.Since(rested), 0, planBusyRest))
			rested = time.Now()
		}
		if reply.Examined == planDocs || values >= planValues || time.Since(started) > planTime {
			reply.Next = order + d.ID
			break
		}
	}
	for i := range trials {
		if err := trials[i].checkLinks(ctx, s, uint64(req.Samples)); err != nil {
			return err
		}
	}
	return nil
}

func parseTrial(ctx context.Context, s *engine.Session, v *placement.View, collection string, step *api.PlannedStep, t *trial) (err error) {
	if len(step.Body) > 0 {
		if err := engine.CheckValue(step.Body, api.MaxPolicyBytes); err != nil {
			return err
		}
	}
	switch {
	case step.Kind == api.JobMigrateUpdate:
		t.update, t.Key, err = parseMigrationUpdate(v, collection, step.Body)
	case step.Kind == api.PolicyExpansion:
		t.expansion, err = expand.Parse(step.Body)
		if bad, ok := errors.AsType[*expand.Error](err); ok {
			t.Key = bad.Key
		}
	case step.Kind == api.StepIndex:
		var x api.IndexInfo
		x, err = engine.CheckIndex(engine.WithDefaultCollation(api.IndexInfo{Spec: step.Index}, v.DefaultCollation(collection)), v.Level)
		t.Index = x.Spec.Name
		if err == nil {
			t.index, err = index.New(&x.Spec)
		}
	case step.Kind == api.PolicyReferences:
		t.references, err = reference.Decode(step.Body)
	case step.Kind != api.PolicySchema:
		err = errors.New("this server does not know the kind of step (upgrade it)")
	default:
		if e := s.CheckPolicy(ctx, v, collection, api.PolicyChange{Kind: step.Kind, Body: step.Body}); e != nil {
			err = e
		}
	}
	return err
}

// try counts the effect of the step on a document, and gives the document its result. It returns a sample
// for the first changes and failures.
func (t *trial) try(ctx context.Context, d *api.Document, limits doc.Limits, samples uint64) (*api.StepSample, error) {
	change := hook.Change{Collection: t.collection, ID: d.ID, Old: d.Body, New: d.Body}
	var err error
	switch {
	case t.kept != nil && t.kept[api.KeptID(t.update.Kept, d.ID)]:
		return nil, nil
	case t.update != nil:
		var matches bool
		if matches, err = engine.MatchDocument(ctx, t.update.filter, t.collection.Name, d); err == nil && !matches {
			return nil, nil
		}
		if err == nil {
			change.New, err = t.update.apply(ctx, d)
		}
	case t.index != nil:
		if why := cmp.Or(t.index.Misfit(d.ID, d.Body), t.excessValues(d.ID, d.Body)); why != "" {
			return t.fail(d.ID, api.Refuse(api.CodeBadIndex, "%s", why), samples), nil
		}
		return nil, nil
	case t.expansion == nil && len(t.references) > 0:
		return nil, nil
	case t.expansion == nil:
		change.Old, change.New = nil, expand.Unmarked(d.Body) // a schema checks an insert at every validation level
	case !t.expansion.Pending(d.Body):
		if err := t.expansion.CheckPaths(d.Body); err != nil && t.expansion.Keep == api.KeepBoth {
			return t.fail(d.ID, api.Refuse(api.CodeWriteRejected, "%v", err), samples), nil
		}
		return nil, nil
	}
	t.Matched++
	rejection, _ := errors.AsType[*api.Error](err)
	if err == nil && change.New != nil {
		if rejection, err = t.hooks.Run(ctx, &change, limits); rejection == nil && err == nil {
			rejection = router.CheckBody(d.ID, change.New, limits)
		}
		if why := t.excessValues(d.ID, change.New); why != "" && rejection == nil {
			rejection = api.Refuse(api.CodeBadDocument, "%s", why)
		}
	}
	switch {
	case rejection != nil:
		return t.fail(d.ID, rejection, samples), nil
	case err != nil || change.Old == nil || change.New == nil || change.New.Equal(d.Body):
		return nil, err
	}
	if t.expansion != nil && t.expansion.Keep == api.KeepBoth && t.expansion.Lossy(ctx, d.ID, change.New) {
		t.Lossy++
	}
	d.Body = change.New
	if t.Changed++; t.Changed > samples {
		return nil, nil
	}
	return &api.StepSample{ID: doc.FormatID(d.ID), Before: differingFields(change.Old, change.New), After: differingFields(change.New, change.Old)}, nil
}

// fail counts a document at which the step would stop, and returns a sample for the first ones.
func (t *trial) fail(id string, cause *api.Error, samples uint64) *api.StepSample {
	t.Failed++
	t.Code = cmp.Or(t.Code, cause.Code)
	if t.Failed > samples {
		return nil
	}
	return &api.StepSample{ID: doc.FormatID(id), Error: audit.Clean(cause.Message, sampleBytes)}
}

// countDependents counts a document that loses or keeps the fields of the step's dependents.
func (t *trial) countDependents(old, next doc.Raw) {
	for i := range t.Dependents {
		d := &t.Dependents[i]
		exposed := d.What == api.DependentPolicy && slices.Contains(t.copied, d.Field) && !next.Equal(old) // also if it stays
		if hasField(next, d.Field) && !exposed {
			d.Left++
		} else if hasField(old, d.Field) {
			d.Lost++
		}
	}
}

// differingFields returns the top-level fields of a document that another one lacks or has with another
// value, as JSON.
func differingFields(body, other doc.Raw) string {
	others := map[string]doc.Raw{}
	for it := other.Iter(); it.Next(); {
		others[string(it.Key())] = it.Value()
	}
	var fields []byte
	n := 0
	for it := body.Iter(); it.Next(); {
		if !others[string(it.Key())].Equal(it.Value()) && string(it.Key()) != api.ExpansionMarker {
			fields, n = append(fields, body[it.Start():it.End()]...), n+1
		}
	}
	return audit.Clean(string(doc.Form2.AppendJSON(nil, slices.Concat(doc.AppendMapHead(nil, n), fields))), sampleBytes)
}
