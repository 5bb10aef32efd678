package migrate

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// Status is the state of one migration.
type Status struct {
	Number      uint64       `json:"number"`
	Name        string       `json:"name"`
	Description string       `json:"description,omitempty"`
	State       string       `json:"state"`
	Problem     string       `json:"problem,omitempty"`
	Checksum    string       `json:"checksum"`           // the recorded one, or else the file's
	UpdatedAt   time.Time    `json:"updatedAt,omitzero"` // of the last change of its state
	Steps       []StepStatus `json:"steps"`
	// Kept has the IDs of the first documents that an undo has left with the change of a step.
	Kept []string `json:"kept,omitempty"`
}

// StepStatus is the state of one step.
type StepStatus struct {
	What  string `json:"what"` // Step.String
	State string `json:"state"`
	Job   string `json:"job,omitempty"`   // while it is applied, finished or undone by a job
	Error string `json:"error,omitempty"` // why the last attempt failed
	// Remaining is about how many documents the job has yet to visit.
	Remaining uint64 `json:"remaining,omitempty"`
	// Kept is how many documents still have the change of a pending step. The step does not change them again.
	Kept uint64 `json:"kept,omitempty"`
}

// States of a migration.
const (
	Pending    = "pending"
	Incomplete = "incomplete" // it is running, or was interrupted
	Failed     = "failed"
	Expanded   = "expanded" // applied, and documents have two shapes until Finish
	Applied    = "applied"
	// PartlyUndone is Pending, but some documents were written since an update and keep its change.
	PartlyUndone = "partly undone"
)

// Problems of a migration's file.
const (
	Changed    = "changed"      // since the migration began
	Missing    = "missing"      // the migration has begun, and has no file
	OutOfOrder = "out of order" // it is not complete, and a later one has begun
)

// Advice explains the problem, or is empty.
func (s *Status) Advice() string {
	switch s.Problem {
	case Changed:
		return fmt.Sprintf("%s has changed since it was applied (restore the file, undo it with idb migrate down, or record the new text with idb migrate accept %d)", s.Name, s.Number)
	case Missing:
		return s.Name + " was applied, but its file is missing (restore the file)"
	case OutOfOrder:
		return s.Name + " is out of order: a migration with a higher number was applied before it (give it a new number)"
	}
	return ""
}

// Status compares files with the cluster's records, and lists both by number.
func (m *Migrator) Status(ctx context.Context, files []Migration) ([]Status, error) {
	l, err := m.load(ctx)
	if err != nil {
		return nil, err
	}
	all := l.status(files)
	kept, err := m.countKept(ctx, keptRecords)
	described := map[string]bool{}
	for i := 0; err == nil && i < len(all); i++ {
		err = m.countRemaining(ctx, &all[i])
		r := l.record(all[i].Number)
		if r == nil {
			r = newRecord(&files[slices.IndexFunc(files, func(m Migration) bool { return m.Number == all[i].Number })])
		}
		if err == nil && kept > 0 {
			err = m.describeKept(ctx, files, r, &all[i], described)
		}
	}
	if err != nil {
		return nil, err
	}
	return all, nil
}

func (m *Migrator) countRemaining(ctx context.Context, s *Status) error {
	for i := range s.Steps {
		if step := &s.Steps[i]; step.Job != "" {
			info, err := m.db.Job(ctx, step.Job)
			if unless(err, api.CodeJobNotFound) != nil {
				return err
			}
			step.Remaining = info.Total - min(info.Done, info.Total)
		}
	}
	return nil
}

// describeKept counts the kept documents of pending updates. Those of a step that has changed count for the first
// such update of their collection, which it adds to described.
func (m *Migrator) describeKept(ctx context.Context, files []Migration, r *record, s *Status, described map[string]bool) (err error) {
	for i := range r.Steps {
		if r.Steps[i].Step.Kind != Update || r.Steps[i].State != StepPending {
			continue
		}
		prefix := keptPrefix(r.Name, i, &r.Steps[i].Step)
		if s.Steps[i].Kept, err = m.countKept(ctx, prefix); err != nil {
			return err
		}
		if collection := r.Steps[i].Step.Collection; s.Steps[i].Kept == 0 && files != nil && !described[collection] {
			described[collection], prefix = true, keptIn(collection)
			if s.Steps[i].Kept, err = m.countUnknownKept(ctx, files, collection); err != nil {
				return err
			}
		}
		if s.Steps[i].Kept > 0 && s.Kept == nil {
			if s.Kept, err = m.listKept(ctx, prefix); err != nil {
				return err
			}
		}
	}
	if s.State == Pending && s.Kept != nil {
		s.State = PartlyUndone
	}
	return nil
}

// Recorded lists the migrations that have begun, without regard to files.
func (m *Migrator) Recorded(ctx context.Context) ([]Status, error) {
	all, err := m.Status(ctx, nil)
	for i := range all {
		all[i].Problem = ""
	}
	return all, err
}

func (l *ledger) status(files []Migration) (all []Status) {
	checksums, correctable := map[uint64]string{}, map[uint64]bool{}
	for i := range files {
		checksums[files[i].Number] = files[i].Checksum
		if r := l.record(files[i].Number); r == nil {
			all = append(all, newRecord(&files[i]).status())
		} else if next, _ := r.corrected(&files[i]); next != nil {
			correctable[r.Number] = true
		}
	}
	for _, r := range l.records {
		s := r.status()
		if checksum, ok := checksums[r.Number]; !ok {
			s.Problem = Missing
		} else if checksum != r.Checksum && !correctable[r.Number] {
			s.Problem = Changed
		}
		all = append(all, s)
	}
	for i := range all {
		if s := &all[i]; s.Problem == "" && s.State != Applied && s.State != Expanded && len(l.records) > 0 && s.Number < l.records[len(l.records)-1].Number {
			if r := l.record(s.Number); r == nil || r.has(StepPending) {
				s.Problem = OutOfOrder
			}
		}
	}
	slices.SortFunc(all, func(a, b Status) int { return cmp.Compare(a.Number, b.Number) })
	return all
}

func (r *record) status() Status {
	s := Status{Number: r.Number, Name: r.Name, Description: r.Description, Checksum: r.Checksum, UpdatedAt: r.UpdatedAt, State: Applied}
	for i := range r.Steps {
		step := &r.Steps[i]
		s.Steps = append(s.Steps, StepStatus{What: step.Step.String(), State: step.State, Error: step.Error})
		if step.Step.Kind == Update || step.Step.Kind == Expand {
			s.Steps[i].Job = step.Job
		}
	}
	switch {
	case !r.begun():
		s.State = Pending
	case slices.ContainsFunc(r.Steps, func(s stepRecord) bool { return s.Error != "" }):
		s.State = Failed
	case slices.ContainsFunc(r.Steps, func(s stepRecord) bool { return s.State != StepApplied && s.State != StepFinished }):
		s.State = Incomplete
	case slices.ContainsFunc(r.Steps, func(s stepRecord) bool { return s.expanded() }):
		s.State = Expanded
	}
	return s
}
