package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// Options configure a Migrator. The zero value works.
type Options struct {
	// Records is the collection in which the cluster records migrations. Applications that number their files
	// independently each need their own. Empty means DefaultRecords.
	Records string
	// Branch applies the migrations to the collections of a branch, to rehearse them. The branch has records
	// of its own. Empty means the collections that the files name.
	Branch string
	// Observe is called before each step, while its job runs, and after it. It may be nil.
	Observe func(Event)
	// NoCheck runs and undoes steps without trying them first.
	NoCheck bool
	// Checking is PlanOptions.Progress for the check before the steps. It may be nil.
	Checking func(collection string, examined uint64)
}

// Event reports the progress of one step.
type Event struct {
	Migration string `json:"migration"`
	Step      int    `json:"step"` // from 1
	What      string `json:"what"` // Step.String
	// State is StepApplying, StepFinishing or StepUndoing, and in the last event StepApplied, StepFinished
	// or StepPending.
	State string `json:"state"`
	// Job is the latest state of the step's job, if it has one. After Down, its Skipped documents were
	// changed since the step and have not been restored.
	Job *client.JobInfo `json:"job,omitempty"`
	// Kept is how many documents have the change of an update after its undo, also from earlier runs.
	Kept uint64 `json:"kept,omitempty"`
	// Rollback says that the event is of the return to the previous state after a failure.
	Rollback bool `json:"rollback,omitempty"`
	// Warning describes what looks wrong in a step, such as a misspelled keyword of a schema, or what was not checked.
	Warning string `json:"warning,omitempty"`
}

// Ended reports whether the event is the last one of its step.
func (e *Event) Ended() bool {
	return e.State == StepApplied || e.State == StepFinished || e.State == StepPending
}

// Migrator applies, finishes and undoes migrations. Any number of them may work on one cluster at once.
// When a context ends, a job that has started continues, and the next call waits for it.
type Migrator struct {
	Options
	db *client.DB
}

// New returns a Migrator. Its user needs the read and write permissions on Options.Records, and read, write and manage
// on the collections that it migrates.
func New(db *client.DB, o Options) *Migrator {
	o.Records = cmp.Or(o.Records, DefaultRecords)
	return &Migrator{Options: o, db: db}
}

// name returns the collection that a name in a file stands for.
func (m *Migrator) name(collection string) string {
	if m.Branch == "" {
		return collection
	}
	return api.InDatabase(m.Branch, collection)
}

func (m *Migrator) records() string {
	if m.Branch == "" {
		return m.Records
	}
	return m.Branch + "." + m.Records // dropped with the branch
}

// UpOptions limit or extend what Up does.
type UpOptions struct {
	// To is the number of the last migration to apply. Zero means all.
	To uint64
	// Finish also contracts every expansion: before a step that requires it, and at the end. Use it only
	// where no old application version runs, as on a new database.
	Finish bool
}

// Up applies the pending steps in order, and returns the last event of each step that it has completed.
// It first checks all of them as Plan does, and fails with the first PlannedStep.Problem. It fails with the code
// MigrationConflict if a file is missing, is out of order, or has changed in a step that has run. A failed step that
// has changed is undone, and applied again. Recorded migrations above the last file are no error, so that an old
// application version can still start.
func (m *Migrator) Up(ctx context.Context, files []Migration, o UpOptions) ([]Event, error) {
	return m.run(ctx, false, func(x *execution) error {
		if err := x.correct(ctx, files, o); err != nil {
			return err
		}
		actions, err := x.pending(ctx, files, o)
		if err == nil && len(actions) > 0 && actions[0].begun() { // the steps after it can be tried only on its result
			if err = x.execute(ctx, actions[:1], true); err == nil {
				actions, err = x.pending(ctx, files, o)
			}
		}
		if err != nil {
			return err
		}
		return x.execute(ctx, actions, m.NoCheck)
	})
}

// correct completes interrupted rollbacks, and records the files of unfinished migrations that have changed.
func (x *execution) correct(ctx context.Context, files []Migration, o UpOptions) error {
	token := x.head.Token
	for i := range files {
		r := x.record(files[i].Number)
		if r == nil || o.To != 0 && r.Number > o.To {
			continue
		}
		if step := slices.IndexFunc(r.Steps, func(s stepRecord) bool { return s.State == StepUndoing && s.Undo.Rollback }); step >= 0 {
			if err := x.rollBack(ctx, r, step); err != nil {
				return err
			}
		}
		next, failed := r.corrected(&files[i])
		if next == nil {
			continue
		}
		err := x.m.validate(ctx, &files[i])
		if err == nil && failed >= 0 {
			if err = x.checkHistory(ctx, []action{{record: r, step: failed}}); err == nil {
				err = x.rollBack(ctx, r, failed)
			}
		}
		if err == nil && next.begun() { // otherwise the rollback has deleted the record
			err = x.save(ctx, next, false)
		}
		if err != nil {
			return err
		}
	}
	if x.head.Token == token {
		return nil
	}
	l, err := x.m.load(ctx)
	if err == nil {
		x.ledger = l
	}
	return err
}

// execute checks steps, and applies, finishes or undoes them.
func (x *execution) execute(ctx context.Context, actions []action, noCheck bool) error {
	err := x.checkDatabases(actions)
	if err == nil && !noCheck {
		err = x.m.check(ctx, actions)
	}
	for i := 0; err == nil && i < len(actions); i++ {
		if err := x.m.checkDeferred(ctx, actions[i:]); err != nil {
			return err
		}
		x.warnings = actions[i].warnings
		switch a := actions[i]; {
		case a.finish:
			err = x.finish(ctx, a.record, a.step)
		case a.reopen:
			err = x.reopen(ctx, a.record, a.step)
		case a.undo:
			err = x.undo(ctx, a.record, a.step)
		default:
			err = x.apply(ctx, a.record, a.step)
		}
	}
	return err
}

// Finish contracts the expansions of the migration with a number, or all if it is zero: documents lose their
// old fields. Call it when no application version uses them. It checks first, as Up does.
func (m *Migrator) Finish(ctx context.Context, number uint64) ([]Event, error) {
	return m.run(ctx, false, func(x *execution) error {
		if number != 0 && x.record(number) == nil {
			return conflict("migration %d has not been applied", number)
		}
		var actions []action
		for _, r := range x.records {
			for i := range r.Steps {
				switch s := &r.Steps[i]; {
				case s.Step.Kind != Expand || number != 0 && r.Number != number || s.State == StepFinished:
				case !s.expanded():
					return conflict("%s, step %d: the expansion is %s (complete it with idb migrate up or down)", r.Name, i+1, s.State)
				default:
					actions = append(actions, action{record: r, step: i, finish: true})
				}
			}
		}
		return x.execute(ctx, actions, m.NoCheck)
	})
}

// Down undoes the newest migration, also one that is incomplete. It needs no files.
func (m *Migrator) Down(ctx context.Context) ([]Event, error) {
	l, err := m.load(ctx)
	if err != nil || len(l.records) == 0 {
		return nil, err
	}
	return m.DownTo(ctx, l.records[len(l.records)-1].Number-1)
}

// DownTo undoes the migrations with a number above the given one, newest first. If an update has no
// reverse and its history has expired, DownTo fails with client.ErrHistoryExpired before it changes anything.
// It also fails first if a reverse would fail on a document, or would take a field from the access policy. If a later
// step of the collection is undone from the history, it tries the reverse after that, and stops before it.
func (m *Migrator) DownTo(ctx context.Context, number uint64) ([]Event, error) {
	return m.run(ctx, true, func(x *execution) error {
		actions := x.undoActions(number)
		err := x.checkDatabases(actions)
		if err == nil {
			err = x.checkHistory(ctx, actions)
		}
		if err != nil {
			return err
		}
		return x.execute(ctx, actions, m.NoCheck)
	})
}

// Accept records the current text of a migration that has begun, and runs nothing. Pending steps and the
// reverse of an update take their new definitions. With skip, a step that has failed or was interrupted counts
// as complete; its job must have ended. For a migration that is PartlyUndone, skip says that the kept documents
// have been corrected, so the next Up changes them too.
func (m *Migrator) Accept(ctx context.Context, file Migration, skip bool) error {
	_, err := m.run(ctx, false, func(x *execution) error {
		old := x.record(file.Number)
		if skip && (old == nil || old.has(StepPending) && !old.has(StepApplying) && !old.has(StepUndoing)) {
			if n, err := m.acceptKept(ctx, &file); err != nil || n > 0 && old == nil {
				return err
			}
		}
		if old == nil {
			return conflict("%s has not been applied", file.Name)
		}
		next := newRecord(&file)
		for i, s := range old.Steps {
			if s.State == StepPending {
				continue
			}
			if i >= len(file.Steps) || file.Steps[i].Kind != s.Step.Kind || file.Steps[i].Collection != s.Step.Collection {
				return conflict("%s: step %d has run as %s (undo it with idb migrate down first)", file.File, i+1, &s.Step)
			}
			if err := x.accept(ctx, &s, &file.Steps[i], skip); err != nil {
				return fmt.Errorf("%s, step %d: %w", file.File, i+1, err)
			}
			next.Steps[i] = s
		}
		if err := m.validate(ctx, &file); err != nil {
			return err
		}
		if state := next.status().State; state == Applied || state == Expanded || state == Pending {
			if err := m.release(ctx, old.Steps); err != nil {
				return err
			}
		}
		return x.save(ctx, next, false)
	})
	return err
}

// action is one step to execute.
type action struct {
	record *record
	step   int
	finish bool
	undo   bool
	reopen bool // with undo: only the finish of an expansion is undone

	// The check sets these.
	deferredIn *scan // see PlannedStep
	warnings   []string
}

// begun reports whether the action continues a step that may have had a part of its effect.
func (a *action) begun() bool { return !a.finish && a.record.Steps[a.step].State == StepApplying }

// execution is one call of a Migrator, on one state of the records.
type execution struct {
	*ledger
	down     bool
	events   []Event
	warnings []string // of the current action's check
}

// run calls do with the current records, and again whenever another Migrator has advanced them. That may
// also be the reason for any other error: a collection may have been renamed by a later step.
func (m *Migrator) run(ctx context.Context, down bool, do func(*execution) error) ([]Event, error) {
	l, err := m.load(ctx)
	if err != nil {
		return nil, err
	}
	for x := (&execution{ledger: l, down: down}); ; x.ledger = l {
		failure := do(x)
		if failure == nil || ctx.Err() != nil && !errors.Is(failure, errStale) {
			return x.events, failure
		}
		switch l, err = m.load(ctx); {
		case err != nil && errors.Is(failure, errStale):
			return x.events, err
		case err != nil || l.head.Token == x.head.Token:
			return x.events, failure
		case l.head.Down != down:
			return x.events, conflict("another deployment is migrating in the opposite direction (see idb migrate status)")
		}
	}
}
