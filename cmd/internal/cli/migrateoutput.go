package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/migrate"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// statusLine is a progress line whose text is replaced.
type statusLine struct {
	*display.Progress
	text atomic.Pointer[func(columns int) string]
}

func (a *app) startStatusLine() *statusLine {
	l := &statusLine{}
	l.set(func(int) string { return "checking the migrations" })
	l.Progress = display.StartBrief(a.Err, func(columns int) string { return (*l.text.Load())(columns) })
	return l
}

func (l *statusLine) set(text func(columns int) string) { l.text.Store(&text) }

// runSteps shows the progress of each step, and prints its result when it ends.
func (a *app) runSteps(c *cli.Context, nothing string, do func(context.Context, *migrate.Migrator) ([]migrate.Event, error)) error {
	run := migrating(c, func(ctx context.Context, m *migrate.Migrator) error {
		var (
			line     = a.startStatusLine()
			before   uint64 // what the job had done when since began
			since    time.Time
			printing error
		)
		m.Checking = func(collection string, examined uint64) { line.set(examinedText(collection, examined)) }
		m.Observe = func(e migrate.Event) {
			label := fmt.Sprintf("%s, step %d", e.Migration, e.Step)
			switch {
			case e.Ended():
				line.Close()
				printing = cmp.Or(printing, a.printStep(c, label, &e))
				line = a.startStatusLine()
			case e.Job == nil:
				before = 0
				line.set(func(int) string { return label + "   " + e.What })
			case e.Job.Total > 0: // it is unknown between two leaders
				if before == 0 || e.Job.Done < before {
					before, since = e.Job.Done, time.Now()
				}
				first, elapsed := before, time.Since(since)
				line.set(func(columns int) string { return jobProgressText(label, first, e.Job, elapsed, columns) })
			}
		}
		events, err := do(ctx, m)
		line.Close()
		skipped := uint64(0)
		for _, e := range events {
			if e.Job != nil {
				skipped += max(e.Job.Value("skipped"), e.Kept)
			}
		}
		switch {
		case err != nil && ctx.Err() != nil:
			return fmt.Errorf("interrupted; a job that has started continues (run the command again, or see idb job list): %w", ctx.Err())
		case err != nil:
			return err
		case skipped > 0:
			return exit.With(exit.Incomplete, fmt.Errorf("%s of the documents kept their current version", display.Thousands(int64(skipped))))
		case len(events) == 0:
			a.say("%s", nothing)
		}
		return printing
	})
	return a.withStream(c, a.reportingConsumers(run))
}

// examinedText is the status line of a plan.
func examinedText(collection string, examined uint64) func(int) string {
	return func(int) string {
		return collection + "   " + display.Thousands(int64(examined)) + " documents examined"
	}
}

func (a *app) printStep(c *cli.Context, label string, e *migrate.Event) (err error) {
	if c.String("output") == "json" {
		return errors.Join(a.line(e), a.out.Flush())
	}
	var b strings.Builder
	state := strings.Replace(e.State, migrate.StepPending, "undone", 1)
	if e.Rollback && e.State == migrate.StepApplied {
		state = "returned to both shapes"
	}
	fmt.Fprintf(&b, "%s: %s: %s", label, e.What, state)
	job := cmp.Or(e.Job, &client.JobInfo{})
	for _, v := range job.Values {
		if !strings.HasSuffix(v.Name, "At") { // a timestamp
			fmt.Fprintf(&b, ", %s %s", display.Thousands(int64(v.Value)), v.Name)
		}
	}
	b.WriteString("\n")
	if e.Warning != "" {
		writeWarnings(&b, e.Warning)
	}
	for _, d := range job.Skipped {
		fmt.Fprintf(&b, "  %q: %s\n", d.ID, d.Reason)
	}
	if more := job.Value("skipped") - uint64(len(job.Skipped)); more > 0 {
		fmt.Fprintf(&b, "  and %s more\n", display.Thousands(int64(more)))
	}
	_, err = a.out.WriteString(b.String())
	return errors.Join(err, a.out.Flush())
}

func writeWarnings(b *strings.Builder, warnings ...string) {
	for _, w := range warnings {
		fmt.Fprintf(b, "  warning: %s\n", display.Escape(w))
	}
}

// noteMigrations says what remains after a successful up.
func (a *app) noteMigrations(ctx context.Context, m *migrate.Migrator, files []migrate.Migration) error {
	all, err := m.Status(ctx, files)
	for _, s := range all {
		if s.Problem == migrate.Missing {
			a.say("the cluster also has %s, which is newer than these files", s.Name)
		} else if s.State == migrate.Expanded {
			a.say("%s keeps both shapes until idb migrate finish", s.Name)
		}
	}
	return err
}

func (a *app) printPlan(c *cli.Context, plan []migrate.PlannedStep) (err error) {
	var b strings.Builder
	for _, s := range plan {
		fmt.Fprintf(&b, "%s, step %d: %s", s.Migration, s.Step, s.What)
		count := func(n uint64, what string) {
			if n > 0 {
				fmt.Fprintf(&b, ", %s %s", display.Thousands(int64(n)), what)
			}
		}
		switch {
		case !s.Counted && (s.Kind == migrate.Update || s.Kind == migrate.Expand):
			b.WriteString(": not tried, because a step of this collection has begun")
		case !s.Counted:
		case s.Kind == migrate.CreateIndex || s.Kind == migrate.AddReference:
			count(s.Failed, "would fail")
		case s.Kind == migrate.SetSchema:
			fmt.Fprintf(&b, ": %s checked, %s invalid", display.Thousands(int64(s.Matched)), display.Thousands(int64(s.Failed)))
		default:
			fmt.Fprintf(&b, ": %s matched, %s would change", display.Thousands(int64(s.Matched)), display.Thousands(int64(s.Changed)))
			count(s.Failed, "would fail")
			count(s.Lossy, "would not be restored exactly by the reverse")
		}
		b.WriteString("\n")
		writeWarnings(&b, s.Warnings...)
		for _, d := range s.Dependents {
			fmt.Fprintf(&b, "  ! the %s\n", display.Escape(d.What+" uses "+d.Field))
		}
		for _, d := range s.Samples {
			if d.Error != "" {
				fmt.Fprintf(&b, "  %q\n    ! %s\n", d.ID, d.Error)
			} else {
				b.WriteString(strings.NewReplacer("\n    - {}\n", "\n", "\n    + {}\n", "\n").Replace(fmt.Sprintf("  %q\n    - %s\n    + %s\n", d.ID, d.Before, d.After)))
			}
		}
	}
	if c.String("output") == "json" {
		err = jsonLines(a, plan)
	} else {
		_, err = a.out.WriteString(cmp.Or(b.String(), "no pending migrations\n"))
	}
	if i := slices.IndexFunc(plan, func(s migrate.PlannedStep) bool { return s.Problem() != nil }); i >= 0 && err == nil {
		advice := "correct the documents or the step"
		if plan[i].Failed == 0 && plan[i].Evicts {
			advice = "the collection would exceed its cap; raise it, or accept that with --no-check"
		} else if plan[i].Failed == 0 {
			advice = "drop or replace what uses the name, or accept that with --no-check"
		}
		return exit.With(exit.Conflict, fmt.Errorf("%s, step %d would fail (%s)", plan[i].Migration, plan[i].Step, advice))
	}
	return err
}

func (a *app) printMigrations(c *cli.Context, all []migrate.Status) error {
	t := table{head: []string{"MIGRATION", "STATE", "FILE", "SINCE", "DETAIL"}}
	var problems []error
	for _, s := range all {
		since, detail := "-", s.Description
		if !s.UpdatedAt.IsZero() {
			since = s.UpdatedAt.UTC().Format(time.RFC3339)
		}
		for i, step := range s.Steps {
			if step.State == migrate.StepApplying || step.State == migrate.StepFinishing || step.State == migrate.StepUndoing {
				detail = fmt.Sprintf("%s step %d: %s", step.State, i+1, cmp.Or(step.Error, step.What))
			}
			if step.Remaining > 0 {
				detail += fmt.Sprintf("; about %s documents remain", display.Thousands(int64(step.Remaining)))
			}
			if step.Kept > 0 && s.State == migrate.PartlyUndone {
				detail = fmt.Sprintf("%s of the documents keep the change of step %d, such as %q", display.Thousands(int64(step.Kept)), i+1, s.Kept[0])
			}
		}
		t.rows = append(t.rows, []string{s.Name, s.State, cmp.Or(s.Problem, "ok"), since, detail})
		if s.Problem != "" {
			problems = append(problems, errors.New(s.Advice()))
		}
	}
	return cmp.Or(printList(a, c, all, t), exit.With(exit.Conflict, errors.Join(problems...)))
}
