package migrate

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// PlanOptions select what Plan reports.
type PlanOptions struct {
	UpOptions
	// Samples is how many changed documents, and how many failing ones, are shown for each step. At most
	// api.MaxPlanSamples.
	Samples int
	// Progress is called after each page of documents. It may be nil.
	Progress func(collection string, examined uint64)
}

// PlannedStep is what one step would do to the current documents.
type PlannedStep struct {
	Migration string `json:"migration"`
	Step      int    `json:"step"` // from 1
	Kind      string `json:"kind"`
	What      string `json:"what"` // Step.String, or "finish COLLECTION"
	// Counted reports that the step was tried on every document. Steps that change only the catalog are not,
	// nor is a step that has begun, nor any later step of its collection.
	Counted bool `json:"counted"`
	api.StepEffect
}

// Plan validates what Up would do, tries it on every document, and changes nothing. Each step sees the
// results of those before it. It does not check unique indexes or references.
func (m *Migrator) Plan(ctx context.Context, files []Migration, o PlanOptions) ([]PlannedStep, error) {
	l, err := m.load(ctx)
	if err != nil {
		return nil, err
	}
	actions, err := l.pending(ctx, files, o.UpOptions)
	if err != nil {
		return nil, err
	}
	plan := make([]PlannedStep, len(actions))
	var scans []*scan
	named := map[string]*scan{} // by the collection's name at the current step
	for i, a := range actions {
		record := &a.record.Steps[a.step]
		s := &record.Step
		plan[i] = PlannedStep{Migration: a.record.Name, Step: a.step + 1, Kind: s.Kind, What: s.String()}
		steps, err := planned(s, m.db.Now().Time())
		if a.finish {
			plan[i].What = "finish " + s.Collection
			steps[0].Body, err = encode(s.expansion("", api.KeepNew))
		}
		if err != nil {
			return nil, err
		}
		sc := named[s.Collection]
		if sc == nil {
			sc = &scan{request: api.PlanStepsRequest{Collection: m.name(s.Collection), Scan: true, Samples: uint32(min(max(o.Samples, 0), api.MaxPlanSamples))}}
			scans, named[s.Collection] = append(scans, sc), sc
		}
		switch sc.uncertain = sc.uncertain || record.State == StepApplying && s.Kind != CreateIndex; {
		case s.Kind == RenameCollection:
			named[s.text("to")], named[s.Collection] = sc, &scan{}
		case len(steps) > 0 && s.Kind != CreateIndex && !sc.uncertain:
			plan[i].Counted = s.Kind != RemoveSchema
			sc.request.Steps, sc.results = append(sc.request.Steps, steps[0]), append(sc.results, &plan[i].StepEffect)
		}
	}
	for _, sc := range scans {
		if err := unless(sc.run(ctx, m, o.Progress), api.CodeCollectionNotFound); err != nil {
			return nil, err
		}
	}
	return plan, nil
}

// scan tries the steps of one collection.
type scan struct {
	request   api.PlanStepsRequest
	results   []*api.StepEffect
	uncertain bool // a step has changed some of the documents
}

func (sc *scan) run(ctx context.Context, m *Migrator, progress func(string, uint64)) error {
	for examined, more := uint64(0), len(sc.results) > 0; more; more = sc.request.After != "" {
		reply, err := m.db.PlanSteps(ctx, &sc.request)
		if err != nil {
			return err
		}
		for i, page := range reply.Effects {
			sum := sc.results[i]
			kept := map[bool]uint32{}
			for _, sample := range append(sum.Samples, page.Samples...) {
				if failed := sample.Error != ""; kept[failed] < sc.request.Samples {
					sum.Samples = append(sum.Samples[:kept[true]+kept[false]], sample)
					kept[failed]++
				}
			}
			sum.Matched, sum.Changed, sum.Failed, sum.Lossy = sum.Matched+page.Matched, sum.Changed+page.Changed, sum.Failed+page.Failed, sum.Lossy+page.Lossy
		}
		if sc.request.After, examined = reply.Next, examined+reply.Examined; progress != nil {
			progress(sc.request.Collection, examined)
		}
	}
	return nil
}
