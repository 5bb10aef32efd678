package migrate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
)

// PlanOptions select what Plan reports.
type PlanOptions struct {
	UpOptions
	// Samples is how many changed documents, and how many failing ones, are shown for each step. At most
	// api.MaxPlanSamples.
	Samples int
	// Progress is called after each page of documents. It may be nil.
	Progress func(collection string, examined uint64)

	skipSchemas bool // a schema alone is no reason to read the documents
}

// PlannedStep is what one step would do to the current documents.
type PlannedStep struct {
	Migration string `json:"migration"`
	Step      int    `json:"step"` // from 1
	Kind      string `json:"kind"`
	What      string `json:"what"` // Step.String, or "finish COLLECTION"
	// Counted reports that the step was tried on every document. Steps that change only the catalog are not,
	// nor is a step that has begun, nor any later step of its collection.
	Counted  bool     `json:"counted"`
	Warnings []string `json:"warnings,omitempty"` // see Event.Warning
	// Evicts reports that the documents of a capped collection would grow beyond its cap.
	Evicts bool `json:"evicts,omitempty"`
	api.StepEffect

	// deferredIn is the scan that could not try the step, because an earlier one has a result that it cannot predict.
	deferredIn *scan
}

// uncheckedWarnings describes what a plan could not check.
func (s *PlannedStep) uncheckedWarnings() (all []string) {
	for _, field := range s.Unchecked {
		all = append(all, fmt.Sprintf("the new values of %s were not checked, because you may not read the collection that it references", field))
	}
	return all
}

// Problem returns why Up would not run the step, or nil. Documents that violate a new schema are no obstacle.
func (s *PlannedStep) Problem() error {
	where := fmt.Sprintf("%s, step %d (%s)", s.Migration, s.Step, s.What)
	if s.Failed > 0 && s.Kind != SetSchema && s.Kind != RemoveSchema {
		message := fmt.Sprintf("%s: it would fail on %d of the documents", where, s.Failed)
		if i := slices.IndexFunc(s.Samples, func(d api.StepSample) bool { return d.Error != "" }); i >= 0 {
			message += fmt.Sprintf(", such as %q: %s", s.Samples[i].ID, s.Samples[i].Error)
		}
		return &client.Error{Code: cmp.Or(s.Code, api.CodeUpdateFailed), Op: "migrate", Message: message + " (correct the documents or the step)"}
	}
	if s.Evicts {
		return conflict("%s: the collection would exceed its cap, and delete its oldest documents (raise the cap, or accept that with --no-check)", where)
	}
	if len(s.Dependents) == 0 {
		return nil
	}
	var names []string
	for _, d := range s.Dependents {
		names = append(names, fmt.Sprintf("the %s uses %s", d.What, d.Field))
	}
	return conflict("%s: it removes or exposes a name that is in use: %s (drop or replace them first, or accept that with --no-check)",
		where, strings.Join(names, ", "))
}

// Plan validates what Up would do, tries it on every document, and changes nothing. Each step sees the
// results of those before it.
func (m *Migrator) Plan(ctx context.Context, files []Migration, o PlanOptions) ([]PlannedStep, error) {
	l, err := m.load(ctx)
	if err != nil {
		return nil, err
	}
	for i := range files {
		if r := l.record(files[i].Number); r != nil {
			if next, failed := r.corrected(&files[i]); next != nil {
				if failed >= 0 && failed < len(next.Steps) {
					next.Steps[failed].State = StepApplying // it is yet to be undone
				}
				*r = *next
			}
		}
	}
	actions, err := l.pending(ctx, files, o.UpOptions)
	if err != nil {
		return nil, err
	}
	return m.plan(ctx, actions, o)
}

// check returns the first problem of some steps, and notes in each action what it could not check.
func (m *Migrator) check(ctx context.Context, actions []action) error {
	if err := m.checkPermissions(ctx, actions); err != nil {
		return err
	}
	plan, err := m.plan(ctx, actions, PlanOptions{Samples: 1, Progress: m.Checking, skipSchemas: true})
	for i := 0; err == nil && i < len(plan); i++ {
		actions[i].deferredIn, actions[i].warnings = plan[i].deferredIn, plan[i].uncheckedWarnings()
		if actions[i].undo { // an unused index or view is no reason to delay it
			plan[i].Dependents = slices.DeleteFunc(plan[i].Dependents, func(d api.Dependent) bool { return !strings.HasPrefix(d.What, api.DependentPolicy) })
		}
		err = plan[i].Problem()
	}
	return err
}

// checkDeferred checks the next action, if that had to wait for those before it, and the later ones of its collection.
func (m *Migrator) checkDeferred(ctx context.Context, actions []action) error {
	sc := actions[0].deferredIn
	if sc == nil {
		return nil
	}
	deferred := slices.DeleteFunc(slices.Clone(actions), func(a action) bool { return a.deferredIn != sc })
	err := m.check(ctx, deferred)
	for i := range actions {
		if actions[i].deferredIn == sc {
			actions[i], deferred = deferred[0], deferred[1:]
		}
	}
	return err
}

func (m *Migrator) checkPermissions(ctx context.Context, actions []action) error {
	needs := map[string]api.Rights{}
	for _, a := range actions {
		switch s := &a.record.Steps[a.step].Step; s.Kind {
		case Update, Expand:
			needs[s.Collection] |= api.RightManage | api.RightRead | api.RightWrite
		case RenameCollection:
			from, to := s.Collection, s.text("to")
			if a.undo {
				from, to = to, from
			}
			needs[from] |= api.RightManage | api.RightRead
			needs[to] |= api.RightManage | api.RightWrite
		default:
			needs[s.Collection] |= api.RightManage
		}
	}
	for _, name := range slices.Sorted(maps.Keys(needs)) {
		if _, err := m.db.PlanSteps(ctx, &api.PlanStepsRequest{Collection: m.name(name), Needs: needs[name]}); err != nil {
			return err
		}
	}
	return nil
}

func (m *Migrator) plan(ctx context.Context, actions []action, o PlanOptions) ([]PlannedStep, error) {
	plan := make([]PlannedStep, len(actions))
	p := &planner{m: m, options: o, named: map[string]*scan{}}
	for i, a := range actions {
		s := &a.record.Steps[a.step].Step
		plan[i] = PlannedStep{Migration: a.record.Name, Step: a.step + 1, Kind: s.Kind, What: s.String()}
		switch {
		case a.finish:
			plan[i].What = "finish " + s.Collection
		case a.undo:
			plan[i].What = "undo " + s.String()
		default:
			plan[i].Warnings = s.warnings()
		}
		trials, err := m.trials(ctx, a)
		if err == nil && a.undo && p.scanOf(trials[0].Collection).uncertain {
			plan[i].deferredIn = p.scanOf(trials[0].Collection)
		}
		for j := 0; err == nil && j < len(trials); j++ {
			err = p.add(ctx, trials[j], &plan[i])
		}
		if err != nil {
			return nil, err
		}
	}
	for _, sc := range p.scans {
		if err := unless(sc.run(ctx, m, o.Progress), api.CodeCollectionNotFound); err != nil {
			return nil, err
		}
	}
	return plan, nil
}

// planner sorts steps into the scans of their collections.
type planner struct {
	m       *Migrator
	options PlanOptions
	scans   []*scan
	named   map[string]*scan // by the collection's name at the current step
}

func (p *planner) scanOf(name string) *scan {
	if p.named[name] == nil {
		samples := uint32(min(max(p.options.Samples, 0), api.MaxPlanSamples))
		p.named[name] = &scan{request: api.PlanStepsRequest{Collection: p.m.name(name), Catalog: true, Samples: samples}}
		p.scans = append(p.scans, p.named[name])
	}
	return p.named[name]
}

// add appends a step to its scan, which will fill in the effect.
func (p *planner) add(ctx context.Context, t trial, effect *PlannedStep) error {
	sc := p.scanOf(t.Collection)
	sc.uncertain = sc.uncertain || t.uncertain
	switch t.Kind {
	case RenameCollection:
		p.named[t.text("to")], p.named[t.Collection] = sc, &scan{uncertain: sc.uncertain}
		return p.m.checkRename(ctx, sc.request.Collection, effect)
	case DropIndex:
		sc.drop("index " + t.text("name"))
	case DropReference:
		sc.drop("reference " + t.text("field"))
	case SetSchema, RemoveSchema:
		sc.drop("schema")
	case AddReference:
		to := cmp.Or(p.scanOf(t.text("to")).request.Collection, p.m.name(t.text("to")))
		t.planned.Body = reference.Encode([]client.Reference{t.reference(to)})
	}
	if t.planned.Kind == "" || sc.uncertain {
		return nil
	}
	effect.Counted = t.Kind != RemoveSchema && (t.Kind != CreateIndex || t.planned.Index.Unique || t.planned.Index.Kind != "")
	sc.request.Scan = sc.request.Scan || effect.Counted && (t.Kind != SetSchema || !p.options.skipSchemas)
	t.planned.Dropped, sc.dropped = sc.dropped, nil
	sc.request.Steps = append(sc.request.Steps, t.planned)
	sc.results = append(sc.results, &result{PlannedStep: effect})
	return nil
}

// checkRename finds what stays with the old name. The hook of a plugin is a dependent, and a view gets a warning.
func (m *Migrator) checkRename(ctx context.Context, collection string, s *PlannedStep) error {
	if collection == "" { // an earlier step creates it
		return nil
	}
	reply, err := m.db.PlanSteps(ctx, &api.PlanStepsRequest{Collection: collection})
	if err != nil {
		return err
	}
	if reply.Hooked {
		s.Dependents = []api.Dependent{{What: "hook of a plugin", Field: collection}}
	}
	views, err := m.db.Views(ctx)
	for _, v := range views {
		if v.On == collection {
			s.Warnings = append(s.Warnings, fmt.Sprintf("the view %s keeps reading the name %s", v.Name, collection))
		}
	}
	return err
}

// scan tries the steps of one collection.
type scan struct {
	request   api.PlanStepsRequest
	results   []*result
	dropped   []string // since the last of the request's steps
	uncertain bool     // a step has changed some of the documents
}

// result sums the pages of one step.
type result struct {
	*PlannedStep
	dependents   []api.Dependent
	droppedLater []string
	values       map[[16]byte]struct{} // the unique values of the documents so far
}

// drop notes that a step drops or replaces a dependent.
func (sc *scan) drop(what string) {
	sc.dropped = append(sc.dropped, what)
	for _, r := range sc.results {
		r.droppedLater = append(r.droppedLater, what)
	}
}

func (sc *scan) run(ctx context.Context, m *Migrator, progress func(string, uint64)) error {
	for examined, more := uint64(0), len(sc.results) > 0; more; more = sc.request.After != "" {
		reply, err := m.db.PlanSteps(ctx, &sc.request)
		if err != nil || !sc.request.Scan {
			return err
		}
		for i := range reply.Effects {
			if r := sc.results[i]; reply.Constraints || r.Kind != CreateIndex {
				r.add(&reply.Effects[i], int(sc.request.Samples))
				r.Evicts = reply.CappedBytes > 0 && r.BytesAfter > max(r.BytesBefore, reply.CappedBytes)
			} else {
				r.Counted = false
			}
		}
		sc.request.After = reply.Next
		examined += reply.Examined
		if progress != nil {
			progress(sc.request.Collection, examined)
		}
	}
	for _, r := range sc.results {
		r.Warnings = append(r.Warnings, r.uncheckedWarnings()...)
		for _, d := range r.dependents {
			if d.Lost > 0 && (d.Renamed || d.Left == 0) && !slices.Contains(r.droppedLater, d.What) {
				r.Dependents = append(r.Dependents, d)
			}
		}
	}
	return nil
}

// add adds a page, and keeps so many changes and as many failures.
func (r *result) add(page *api.StepEffect, samples int) {
	if r.values == nil {
		r.values = map[[16]byte]struct{}{}
	}
	for _, v := range page.Values {
		var hash [16]byte
		copy(hash[:], v.Hash)
		if _, held := r.values[hash]; held {
			page.Failed++
			page.Code = cmp.Or(page.Code, api.CodeDuplicateValue)
			page.Samples = append(page.Samples, api.StepSample{ID: v.ID, Error: "another document would have the same value in the " + v.What})
		}
		r.values[hash] = struct{}{}
	}
	kept := map[bool]int{}
	r.Samples = slices.DeleteFunc(append(r.Samples, page.Samples...), func(d api.StepSample) bool {
		kept[d.Error != ""]++
		return kept[d.Error != ""] > samples
	})
	r.Matched += page.Matched
	r.Changed += page.Changed
	r.Failed += page.Failed
	r.Lossy += page.Lossy
	r.BytesBefore += page.BytesBefore
	r.BytesAfter += page.BytesAfter
	r.Code = cmp.Or(r.Code, page.Code)
	for _, field := range page.Unchecked {
		if !slices.Contains(r.Unchecked, field) {
			r.Unchecked = append(r.Unchecked, field)
		}
	}
	for _, d := range page.Dependents {
		i := slices.IndexFunc(r.dependents, func(e api.Dependent) bool { return e.What == d.What && e.Field == d.Field })
		if i < 0 {
			r.dependents = append(r.dependents, d)
			continue
		}
		r.dependents[i].Lost += d.Lost
		r.dependents[i].Left += d.Left
	}
}
