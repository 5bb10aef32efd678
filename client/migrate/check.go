package migrate

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/jsonschema"
	"github.com/impossibledb/idb/client/reference"
)

// pending returns what Up has to do, after it has checked everything that it can without changing anything.
func (l *ledger) pending(ctx context.Context, files []Migration, o UpOptions) ([]action, error) {
	if err := l.checkFiles(files, o.To); err != nil {
		return nil, err
	}
	c := &catalog{m: l.m, collections: map[string]*collection{}, finish: o.Finish}
	for _, r := range l.records {
		for i := range r.Steps {
			if r.Steps[i].expanded() {
				c.open = append(c.open, action{record: r, step: i, finish: true})
			}
		}
	}
	for i := range files {
		file := &files[i]
		r := l.record(file.Number)
		if r == nil {
			r = newRecord(file)
		}
		first := slices.IndexFunc(r.Steps, func(s stepRecord) bool { return !s.complete() })
		if first < 0 || o.To != 0 && file.Number > o.To {
			continue
		}
		if err := l.m.validate(ctx, file); err != nil {
			return nil, err
		}
		for step := first; step < len(r.Steps); step++ {
			a := action{record: r, step: step}
			if err := l.checkDatabases([]action{a}); err != nil {
				return nil, err
			}
			if err := c.add(ctx, file, a); err != nil {
				return nil, err
			}
		}
	}
	if err := l.checkKept(ctx, files, c.actions); err != nil {
		return nil, err
	}
	if o.Finish {
		return append(c.actions, c.open...), nil
	}
	return c.actions, nil
}

func (l *ledger) checkFiles(files []Migration, to uint64) error {
	if err := checkOrder(files); err != nil {
		return err
	}
	if to != 0 && !slices.ContainsFunc(files, func(m Migration) bool { return m.Number == to }) {
		return conflict("there is no migration file with the number %d", to)
	}
	for _, s := range l.status(files) {
		switch {
		case s.Problem == Missing && (len(files) == 0 || s.Number > files[len(files)-1].Number):
		case s.Problem != "":
			return conflict("%s", s.Advice())
		case l.record(s.Number) != nil && l.record(s.Number).has(StepUndoing):
			return conflict("%s is partly undone (complete that with idb migrate down)", s.Name)
		}
	}
	return nil
}

// checkDatabases rejects a step on a branch that names a collection of another database than the branch's source.
func (l *ledger) checkDatabases(actions []action) error {
	for _, a := range actions {
		s := &a.record.Steps[a.step].Step
		for _, name := range []string{s.Collection, s.text("to")} {
			if name != "" && l.databases != nil && !slices.Contains(l.databases, api.DatabaseOf(name)) {
				return conflict("%s, step %d (%s): %s is not in the database %s, of which %s is a branch (rehearse it on a branch of %s)",
					a.record.Name, a.step+1, s, name, l.databases[len(l.databases)-1], l.m.Branch, api.DatabaseOf(name))
			}
		}
	}
	return nil
}

// planned returns a step as the server validates it, and its reverse if it has one.
func planned(s *Step, now time.Time) (steps []api.PlannedStep, err error) {
	step := api.PlannedStep{Kind: api.PolicySchema}
	switch s.Kind {
	case Update:
		step.Kind = api.JobMigrateUpdate
		if step.Body, err = encode(s.update(false, now)); err == nil && s.arg("reverse") != nil {
			body, err := encode(s.update(true, now))
			return []api.PlannedStep{step, {Kind: step.Kind, Body: body}}, err
		}
	case Expand:
		step.Kind = api.PolicyExpansion
		step.Body, err = encode(s.expansion("", api.KeepBoth))
	case SetSchema:
		step.Body = jsonschema.WithPaths(s.Args)
	case RemoveSchema:
	case CreateIndex:
		index := s.index()
		step.Kind = api.StepIndex
		step.Index, err = index.Spec()
	case AddReference:
		step.Kind = api.PolicyReferences
		step.Body = reference.Encode([]client.Reference{s.reference(s.text("to"))})
	default:
		return nil, nil
	}
	return []api.PlannedStep{step}, err
}

// validate has the server parse the steps of a file.
func (m *Migrator) validate(ctx context.Context, file *Migration) error {
	for i := range file.Steps {
		s := &file.Steps[i]
		steps, err := planned(s, m.db.Now().Time())
		if err != nil {
			return invalid(file.File, s.positions[""], "%v", err)
		}
		for _, key := range []string{"collection", "to"} {
			name := s.Collection
			if key == "to" {
				if name = s.text(key); name == "" {
					continue
				}
			}
			reply, err := m.db.PlanSteps(ctx, &api.PlanStepsRequest{Collection: name, Steps: steps})
			if unless(err, api.CodeBadCollection) != nil {
				return err
			} else if err != nil {
				return invalid(file.File, s.positions[key], "%v", err)
			}
			for n, effect := range reply.Effects {
				at, known := s.positions[effect.Key]
				switch {
				case effect.Invalid == "":
					continue
				case n > 0:
					at, effect.Invalid = s.positions["reverse"], "reverse: "+effect.Invalid
				case !known:
					at = s.positions[""]
				}
				return invalid(file.File, at, "%s", effect.Invalid)
			}
		}
	}
	return nil
}

// indexName returns the name that the server gives to the index of a step.
func (m *Migrator) indexName(ctx context.Context, s *Step) (string, error) {
	steps, err := planned(s, time.Time{})
	if err != nil {
		return "", err
	}
	reply, err := m.db.PlanSteps(ctx, &api.PlanStepsRequest{Collection: s.Collection, Steps: steps})
	if err != nil {
		return "", err
	}
	return reply.Effects[0].Index, nil
}

// catalog follows the effect of pending steps on collections and indexes.
type catalog struct {
	m           *Migrator
	finish      bool
	collections map[string]*collection
	open        []action // the expansions that are not finished
	actions     []action
}

type collection struct {
	exists   bool
	expanded bool // it has an expansion policy
	// indexes has the servedField of each index, by its name.
	indexes map[string]string
	// references says for each field with a reference whether that is enforced.
	references map[string]bool
}

func newCollection() *collection {
	return &collection{indexes: map[string]string{}, references: map[string]bool{}}
}

func (c *collection) serves(field string) bool {
	return slices.Contains(slices.Collect(maps.Values(c.indexes)), field)
}

func (c *catalog) get(ctx context.Context, name string) (*collection, error) {
	if known := c.collections[name]; known != nil {
		return known, nil
	}
	indexes, err := c.m.db.Collection(c.m.name(name)).Indexes(ctx)
	found := newCollection()
	found.exists = err == nil
	for _, x := range indexes {
		found.indexes[x.Name] = servedField(x.Wire())
	}
	if found.exists {
		var policies []api.Policy
		policies, err = c.m.db.Collection(c.m.name(name)).Policies(ctx)
		found.expanded = api.FindPolicy(policies, api.PolicyExpansion) != nil
		if p := api.FindPolicy(policies, api.PolicyReferences); p != nil {
			all, _ := reference.Decode(p.Body) // the cluster has validated it
			for _, r := range all {
				found.references[r.Field] = r.State != reference.Failed
			}
		}
	}
	c.collections[name] = found
	return found, unless(err, api.CodeCollectionNotFound)
}

// add appends a step, unless it cannot run after those before it. A step that has begun may have had its
// effect already.
func (c *catalog) add(ctx context.Context, file *Migration, a action) error {
	s, begun := &file.Steps[a.step], a.record.Steps[a.step].State != StepPending
	reject := func(key, format string, args ...any) error {
		at := s.positions[key]
		return conflict("%s:%d:%d: %s", file.File, at.line, at.column, fmt.Sprintf(format, args...))
	}
	have, err := c.get(ctx, s.Collection)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(c.open, func(o action) bool { return o.record.Steps[o.step].Step.Collection == s.Collection }); i >= 0 && !begun {
		// The effect of an update, and how to undo it, would depend on whether the expansion was finished before.
		if open := c.open[i]; s.Kind == Expand || s.Kind == RenameCollection || s.Kind == Update {
			if !c.finish {
				return reject("", "%s has two shapes until %s is finished (apply the migrations up to it with --to and run idb migrate finish, or use --finish if no old application version runs)", s.Collection, open.record.Name)
			}
			c.actions, c.open, have.expanded = append(c.actions, open), slices.Delete(c.open, i, i+1), false
		}
	}
	if have.exists = have.exists || s.creates(); !have.exists && !begun {
		return reject("collection", "there is no collection %s (correct the name, or add a createCollection step)", s.Collection)
	}
	switch s.Kind {
	case Expand:
		if have.expanded && !begun {
			return reject("collection", "%s has an expansion that these records do not have (finish that first)", s.Collection)
		}
		c.open = append(c.open, action{record: a.record, step: a.step, finish: true})
	case CreateIndex:
		name, err := c.m.indexName(ctx, s)
		if err != nil {
			return err
		}
		x := s.index()
		spec, _ := x.Spec() // the server has accepted it
		have.indexes[name] = servedField(api.IndexInfo{Spec: spec})
	case DropIndex:
		field, exists := have.indexes[s.text("name")]
		if !exists && !begun {
			return reject("name", "%s has no index %s", s.Collection, s.text("name"))
		}
		delete(have.indexes, s.text("name"))
		if have.references[field] && !have.serves(field) {
			at := s.positions["name"]
			return &client.Error{Code: api.CodeReferenceViolation, Op: "migrate", Message: fmt.Sprintf(
				"%s:%d:%d: the reference of %s needs the index %s (drop the reference first)", file.File, at.line, at.column, field, s.text("name"))}
		}
	case AddReference:
		target, err := c.get(ctx, s.text("to"))
		if err != nil {
			return err
		}
		if !target.exists {
			return reject("to", "there is no collection %s (correct the name, or add a createCollection step)", s.text("to"))
		}
		field := s.text("field")
		have.references[field] = true
		if !have.serves(field) {
			have.indexes[referenceIndex(field)] = field
		}
	case DropReference:
		if _, exists := have.references[s.text("field")]; !exists && !begun {
			return reject("field", "the field %s of %s has no reference", s.text("field"), s.Collection)
		}
		delete(have.references, s.text("field"))
	case RenameCollection:
		target, err := c.get(ctx, s.text("to"))
		switch {
		case err != nil:
			return err
		case target.exists && !begun:
			return reject("to", "the collection %s exists", s.text("to"))
		case !target.exists:
			*target, *have = *have, *newCollection()
		}
	}
	c.actions = append(c.actions, a)
	return nil
}
