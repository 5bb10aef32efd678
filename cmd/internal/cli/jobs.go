package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/placement"
)

func (a *app) jobCommands() []*cli.Command {
	return []*cli.Command{{
		Name:  "job",
		Usage: "list, await and cancel index builds, moves, reverts and other long work",
		Description: `A job is long-running work of the cluster. docs/jobs.md lists the kinds.

Examples:
  idb job list
  idb job cancel index-7`,
		Subcommands: []*cli.Command{{
			Name:  "list",
			Usage: "list the jobs on all nodes",
			Description: `Lists the jobs that your role may see, with their state and progress. The exit code
is 9 if a node did not respond.

Examples:
  idb job list
  idb job list --all -o json`,
			Flags:  clientFlags(outputFlag("table"), &cli.BoolFlag{Name: "all", Usage: "also list the submitted jobs that have ended"}),
			Action: a.onDB(a.jobList),
		}, {
			Name: "show", ArgsUsage: "ID",
			Usage: "show a job's progress in each shard group",
			Description: `Shows a job and its tasks, with the last error of each. The exit code is 4 if there is
no such job.

Examples:
  idb job show index-7`,
			Flags:  clientFlags(outputFlag("table")),
			Action: a.onDB(a.jobList),
		}, {
			Name: "cancel", ArgsUsage: "ID",
			Usage: "cancel a job",
			Description: `Cancels a job and prints the effect: an unfinished index is dropped, a move is aborted,
a backup is interrupted, and a large write stops with its earlier batches committed.
The exit code is 4 if there is no such job, and 3 if it cannot be canceled.

Examples:
  idb job cancel index-7`,
			Flags:  clientFlags(outputFlag("table")),
			Action: a.onDB(a.jobCancel),
		}, {
			Name: "wait", ArgsUsage: "ID",
			Usage: "wait for a submitted job and print its result",
			Description: `Shows the progress of a revert, a branch copy or a migration step until it ends. The exit
code is that of the job's error, or 9 if it skipped documents. Ctrl-C leaves the job running.

Examples:
  idb job wait revert-4fz2kq7mxa`,
			Flags:  clientFlags(outputFlag("table")),
			Action: a.onStream(a.jobWait),
		}, {
			Name: "resume", ArgsUsage: "ID",
			Usage: "continue a failed or canceled job",
			Description: `Continues a submitted job after its last committed batch, and waits for it. No document is
processed twice.

Examples:
  idb job resume revert-4fz2kq7mxa`,
			Flags:  clientFlags(outputFlag("table")),
			Action: a.onStream(a.jobWait),
		}},
	}}
}

// jobList lists all jobs, or shows the one that the argument names.
func (a *app) jobList(ctx context.Context, c *cli.Context, db *client.DB) error {
	list := db.Jobs
	if c.Bool("all") || c.Args().Present() {
		list = db.JobHistory
	}
	jobs, unreachable, err := list(ctx)
	if err != nil {
		return err
	}
	var incomplete error
	if len(unreachable) > 0 {
		incomplete = exit.With(exit.Incomplete, errors.New("tasks of these nodes are missing: "+strings.Join(unreachable, "; ")))
	}
	if id := c.Args().First(); c.Args().Present() {
		jobs = slices.DeleteFunc(jobs, func(j client.JobInfo) bool { return j.ID != id })
		if len(jobs) == 0 {
			return errors.Join(incomplete, exit.With(exit.NotFound, fmt.Errorf("there is no job %s (see idb job list)", id)))
		}
	}
	if c.String("output") == "json" {
		err = jsonLines(a, jobs)
	} else {
		_, err = a.out.WriteString(jobsText(jobs, c.Args().Present()))
	}
	return errors.Join(err, incomplete)
}

func jobsText(jobs []client.JobInfo, withTasks bool) string {
	if len(jobs) == 0 {
		return "no jobs\n"
	}
	list := table{head: []string{"ID", "STATE", "PROGRESS", "COLLECTION", "DESCRIPTION"}}
	tasks := table{head: []string{"GROUP", "NODE", "STATE", "PROGRESS", "TIME", "ERROR"}}
	for _, j := range jobs {
		if j.User != "" {
			j.Description += ", by " + j.User
		}
		list.rows = append(list.rows, []string{j.ID, j.State, jobProgress(j.Kind, j.Done, j.Total), j.Collection, j.Description})
		for _, t := range j.Tasks {
			group := "-"
			if t.Group != 0 {
				group = placement.GroupID(t.Group).String()
			}
			tasks.rows = append(tasks.rows, []string{group, t.Node, t.State, jobProgress(j.Kind, t.Done, t.Total), microsText(t.Micros), t.Error})
		}
	}
	var b strings.Builder
	list.write(&b)
	if withTasks && len(tasks.rows) > 0 {
		b.WriteString("\n")
		tasks.write(&b)
	}
	if j := &jobs[0]; withTasks && j.Ended() {
		b.WriteString("\n" + jobResultText(j))
		if j.Error != "" {
			b.WriteString("error: " + j.Error + "\n")
		}
	}
	return b.String()
}

func jobProgress(kind string, done, total uint64) string {
	amount := func(n uint64) string { return display.Thousands(int64(n)) }
	if kind == "move" {
		amount = columnBytes
	}
	if total == 0 {
		return amount(done)
	}
	return amount(done) + "/" + amount(total)
}

func (a *app) jobCancel(ctx context.Context, c *cli.Context, db *client.DB) error {
	id := c.Args().First()
	effect, err := db.CancelJob(ctx, id)
	if err != nil {
		return err
	}
	if c.String("output") == "json" {
		return a.line(map[string]string{"id": id, "effect": effect})
	}
	a.say("canceled %s: %s", id, effect)
	return nil
}
