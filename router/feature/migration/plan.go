package migration

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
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
	reply, trials := &api.PlanStepsReply{Effects: make([]api.StepEffect, len(req.Steps))}, make([]trial, len(req.Steps))
	for i := range trials {
		trials[i].StepEffect = &reply.Effects[i]
		if err := parseTrial(ctx, s, v, name, &req.Steps[i], &trials[i]); err != nil {
			trials[i].Invalid = err.Error()
			return reply, nil
		}
	}
	if !req.Scan {
		return reply, nil
	}
	// A rejection may quote the schema, and the counts are of the whole collection.
	if e, denied := errors.AsType[*api.Error](s.Require(api.RightRead, name)); denied {
		return nil, e
	}
	c, ok := v.Collection(name)
	if !ok {
		return nil, placement.NotFound(v, name)
	}
	describeTrials(s.Engine(), c, req.Steps, trials)
	started, room := time.Now(), planSampleBytes
	for d, err := range s.Documents(ctx, api.FindRequest{Collection: name, After: req.After, ByID: true, Limit: planDocs}) {
		for i := 0; i < len(trials) && err == nil; i++ {
			var sample *api.StepSample
			sample, err = trials[i].try(ctx, d, s.Engine().Limits(v), uint64(req.Samples))
			if sample != nil && room > 0 {
				trials[i].Samples, room = append(trials[i].Samples, *sample), room-len(sample.ID+sample.Before+sample.After+sample.Error)
			}
		}
		if err != nil {
			return nil, s.Engine().ToReadError(err, router.Subject{Collection: name})
		}
		if reply.Examined++; reply.Examined == planDocs || time.Since(started) > planTime {
			reply.Next = d.ID
			break
		}
	}
	return reply, nil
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
		x, err = engine.CheckIndex(api.IndexInfo{Spec: step.Index}, v.Level)
		t.Index = x.Spec.Name
	case step.Kind != api.PolicySchema:
		err = errors.New("this server does not know the kind of step (upgrade it)")
	default:
		if e := s.CheckPolicy(ctx, v, collection, api.PolicyChange{Kind: step.Kind, Body: step.Body}); e != nil {
			err = e
		}
	}
	return err
}

// describeTrials gives each step the policies that it will find. A schema step has only its own, and the collation.
func describeTrials(r *engine.Engine, c *placement.Collection, steps []api.PlannedStep, trials []trial) {
	policies := map[string][]byte{}
	for _, kind := range []string{api.PolicyExpansion, api.PolicySchema, api.PolicyCollation} {
		if p := c.Policy(kind); p != nil {
			policies[kind] = p.Body
		}
	}
	for i, step := range steps {
		// An unused ID, because the hooks cache one compiled policy for each.
		t, during := &trials[i], &placement.Collection{ID: ^placement.CollectionID(i), Name: c.Name}
		if step.Kind == api.PolicyExpansion || step.Kind == api.PolicySchema {
			policies[step.Kind] = step.Body
		}
		for kind, body := range policies {
			if len(body) > 0 && (step.Kind != api.PolicySchema || kind != api.PolicyExpansion) {
				during.Policies = append(during.Policies, api.Policy{Kind: kind, Body: body})
			}
		}
		if t.collection, t.hooks = during, r.HooksFrom(engine.StageDerive).For(during, hook.User); t.expansion != nil && t.expansion.Keep != api.KeepBoth {
			delete(policies, api.PolicyExpansion)
		}
	}
}

// try counts the effect of the step on a document, and gives the document its result. It returns a sample
// for the first changes and failures.
func (t *trial) try(ctx context.Context, d *api.Document, limits doc.Limits, samples uint64) (*api.StepSample, error) {
	change := hook.Change{Collection: t.collection, ID: d.ID, Old: d.Body, New: d.Body}
	var err error
	switch {
	case t.update != nil:
		var matches bool
		if matches, err = engine.MatchDocument(ctx, t.update.filter, t.collection.Name, d); err == nil && !matches {
			return nil, nil
		}
		if err == nil {
			change.New, err = t.update.apply(ctx, d)
		}
	case t.expansion == nil:
		change.Old, change.New = nil, expand.Unmarked(d.Body) // a schema checks an insert at every validation level
	case !t.expansion.Pending(d.Body):
		return nil, nil
	}
	t.Matched++
	rejection, _ := errors.AsType[*api.Error](err)
	if err == nil && change.New != nil {
		if rejection, err = t.hooks.Run(ctx, &change, limits); rejection == nil && err == nil {
			rejection = router.CheckBody(d.ID, change.New, limits)
		}
	}
	switch {
	case rejection != nil:
		if t.Failed++; t.Failed > samples {
			return nil, nil
		}
		return &api.StepSample{ID: doc.FormatID(d.ID), Error: audit.Clean(rejection.Message, sampleBytes)}, nil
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
