package migrate

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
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
}

// StepStatus is the state of one step.
type StepStatus struct {
	What  string `json:"what"` // Step.String
	State string `json:"state"`
	Job   string `json:"job,omitempty"`   // while it is applied, finished or undone by a job
	Error string `json:"error,omitempty"` // why the last attempt failed
}

// States of a migration.
const (
	Pending    = "pending"
	Incomplete = "incomplete" // it is running, or was interrupted
	Failed     = "failed"
	Expanded   = "expanded" // applied, and documents have two shapes until Finish
	Applied    = "applied"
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
	return l.status(files), nil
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
	checksums := map[uint64]string{}
	for i := range files {
		if checksums[files[i].Number] = files[i].Checksum; l.record(files[i].Number) == nil {
			all = append(all, newRecord(&files[i]).status())
		}
	}
	for _, r := range l.records {
		s := r.status()
		if checksum, ok := checksums[r.Number]; !ok {
			s.Problem = Missing
		} else if checksum != r.Checksum {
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
