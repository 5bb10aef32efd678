package cli

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// jobWait waits for the job that the argument names. `idb job resume` first resumes it.
func (a *app) jobWait(ctx context.Context, c *cli.Context, db *client.DB) error {
	id := c.Args().First()
	if c.Command.Name == "resume" {
		if _, err := db.ResumeJob(ctx, id); err != nil {
			return err
		}
	}
	job, err := a.awaitJob(ctx, db, id)
	return a.printJobResult(c, &job, err)
}

// awaitJob waits for a submitted job, with a progress bar and the time remaining.
func (a *app) awaitJob(ctx context.Context, db *client.DB, id string) (client.JobInfo, error) {
	var (
		mu          sync.Mutex
		first, last client.JobInfo // the rate is measured since the first progress seen
		since       time.Time
	)
	bar := display.StartBrief(a.Err, func(columns int) string {
		mu.Lock()
		defer mu.Unlock()
		return jobProgressText(id, first.Done, &last, time.Since(since), columns)
	})
	defer bar.Close()
	job, err := db.WaitJob(ctx, id, func(j client.JobInfo) {
		mu.Lock()
		defer mu.Unlock()
		if j.Total == 0 && len(j.Tasks) == 0 { // between two leaders
			j.Done, j.Total = last.Done, last.Total
		}
		if last = j; first.Done == 0 || j.Done < first.Done {
			first, since = j, time.Now()
		}
	})
	if err != nil && !job.Ended() && !exit.HasCode(err, api.CodeJobNotFound) && !exit.HasCode(err, api.CodeBadRequest) {
		err = fmt.Errorf("job %s continues (idb job wait %s, or idb job cancel %s): %w", id, id, id, err)
	}
	return job, err
}

// jobProgressText is the state of a job that had done so many documents when the elapsed time began.
func jobProgressText(label string, before uint64, j *client.JobInfo, elapsed time.Duration, columns int) string {
	if len(j.Tasks) > 0 && j.Tasks[0].Error != "" {
		return label + "   retrying: " + j.Tasks[0].Error
	}
	if j.Done <= before {
		return label + "   " + j.State
	}
	// The time that all documents so far would have taken at the measured rate.
	whole := time.Duration(float64(elapsed) * float64(j.Done) / float64(j.Done-before))
	return display.ProgressText(label, int64(j.Done), int64(j.Total), int64(j.Done), whole, columns)
}

// printJobResult prints a job that has ended, and returns the command's error.
func (a *app) printJobResult(c *cli.Context, job *client.JobInfo, failure error) (err error) {
	switch {
	case !job.Ended():
	case c.String("output") == "json":
		err = a.line(job)
	default:
		_, err = a.out.WriteString(jobResultText(job))
	}
	if failure != nil {
		return failure
	}
	if n := job.Value("skipped"); err == nil && n > 0 {
		return exit.With(exit.Incomplete, fmt.Errorf("job %s skipped %s of the documents", job.ID, display.Thousands(int64(n))))
	}
	return err
}

func jobResultText(j *client.JobInfo) string {
	var b strings.Builder
	fmt.Fprintf(&b, "job %s %s", j.ID, j.State)
	separator := ":"
	for _, v := range j.Values {
		if !strings.HasSuffix(v.Name, "At") { // a timestamp
			fmt.Fprintf(&b, "%s %s %s", separator, display.Thousands(int64(v.Value)), v.Name)
			separator = ","
		}
	}
	b.WriteString("\n")
	if len(j.Skipped) > 0 {
		skipped := table{head: []string{"COLLECTION", "SKIPPED", "REASON"}}
		for _, d := range j.Skipped {
			skipped.rows = append(skipped.rows, []string{d.Collection, d.ID, d.Reason})
		}
		skipped.write(&b)
	}
	return b.String()
}
