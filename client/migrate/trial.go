package migrate

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// trial is a step as a plan tries it.
type trial struct {
	*Step
	planned   api.PlannedStep // without a Kind, the server is not asked
	uncertain bool            // the documents after it cannot be predicted
}

// trials returns the steps that have the effect of an action.
func (m *Migrator) trials(ctx context.Context, a action) ([]trial, error) {
	if a.undo && !a.reopen {
		return a.record.Steps[a.step].undoTrials(a.record.Name)
	}
	s, now := &a.record.Steps[a.step].Step, m.db.Now().Time()
	t := trial{Step: s, uncertain: a.begun() && s.Kind != CreateIndex}
	steps, err := planned(s, now)
	if err != nil || len(steps) == 0 {
		return []trial{t}, err
	}
	t.planned = steps[0]
	switch {
	case a.finish:
		t.planned.Body, err = encode(s.expansion(a.record.Name, api.KeepNew))
	case s.Kind == Expand:
		t.planned.Body, err = encode(s.expansion(a.record.Name, api.KeepBoth))
	case s.Kind == Update:
		var args api.MigrationUpdate
		if args, err = m.updateArgs(ctx, s, now, keptPrefix(a.record.Name, a.step, s)); err == nil {
			t.planned.Body, err = encode(args)
		}
	}
	return []trial{t}, err
}

// undoTrials returns the steps that have the effect of undoing one. It omits the indexes and references that come back.
func (s *stepRecord) undoTrials(migration string) (all []trial, err error) {
	step := &s.Step
	other := func(kind, collection, key, value string) trial {
		args, _ := encode(doc.D{key: value}) // the parser has checked the value
		return trial{Step: &Step{Kind: kind, Collection: collection, Args: args}}
	}
	t := trial{Step: step}
	switch {
	case step.Kind == Update && (s.restoresHistory() || s.State == StepUndoing):
		t.uncertain = true
	case step.Kind == Update:
		t.planned.Kind = api.JobMigrateUpdate
		t.planned.Body, err = encode(step.update(true, s.Now))
	case step.Kind == Expand:
		t.planned.Kind = api.PolicyExpansion
		t.planned.Body, err = encode(step.expansion(migration, api.KeepOld))
	case step.Kind == SetSchema || step.Kind == RemoveSchema:
		t.planned = api.PlannedStep{Kind: api.PolicySchema, Body: s.Undo.Previous}
	case step.Kind == RenameCollection:
		t = other(RenameCollection, step.text("to"), "to", step.Collection)
		t.uncertain = s.State != StepApplied
	case step.Kind == AddReference:
		t = other(DropReference, step.Collection, "field", step.text("field"))
	default:
		t = trial{Step: &Step{Collection: step.Collection}}
	}
	if s.Undo.Index != "" {
		return []trial{t, other(DropIndex, step.Collection, "name", s.Undo.Index)}, err
	}
	return []trial{t}, err
}
