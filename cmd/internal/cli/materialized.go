package cli

import (
	"context"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func noBuildWaitFlag() cli.Flag {
	return &cli.BoolFlag{Name: "no-wait", Usage: "do not wait until the materialized view is built"}
}

func (a *app) viewRebuildCommand() *cli.Command {
	return &cli.Command{
		Name: "rebuild", ArgsUsage: "VIEW",
		Usage: "compute a materialized view again",
		Description: `Computes a materialized view from its source. Readers see the previous result until the
new one is complete. From then on the view runs with your permissions. Its consumer groups
and sinks then fail, and lose their undelivered changes.

Examples:
  idb view rebuild totals`,
		Flags: clientFlags(noBuildWaitFlag()),
		Action: func(c *cli.Context) error {
			return a.buildView(c, func(ctx context.Context, db *client.DB) error {
				return db.RebuildView(ctx, client.View{Name: c.Args().First()})
			})
		},
	}
}

func (a *app) viewStatusCommand() *cli.Command {
	return &cli.Command{
		Name: "status", ArgsUsage: "[VIEW]",
		Usage: "show the state and the lag of materialized views",
		Description: `Shows whether materialized views are building, current, behind or failed. A view has all
changes of its source up to AS OF. LAG is the age of the oldest change that it lacks.

Examples:
  idb view status
  idb view status totals --wait 30s`,
		Flags: clientFlags(
			&cli.DurationFlag{Name: "wait", Usage: "`DURATION`: wait until VIEW has all earlier writes", DefaultText: "no wait"},
			outputFlag("table"),
		),
		Action: a.viewStatus,
	}
}

// createMaterialized serves idb view create --materialized.
func (a *app) createMaterialized(c *cli.Context, v client.View) error {
	return a.buildView(c, func(ctx context.Context, db *client.DB) error {
		if c.Bool("replace") {
			if _, err := db.MaterializedViews(ctx, v.Name); err == nil {
				return db.RebuildView(ctx, v)
			}
		}
		return db.CreateMaterializedView(ctx, v)
	})
}

// buildView starts the build of a view, and waits for it.
func (a *app) buildView(c *cli.Context, start func(context.Context, *client.DB) error) error {
	build := func(ctx context.Context, db *client.DB) error {
		err := start(ctx, db)
		if err == nil && !c.Bool("no-wait") {
			_, err = db.AwaitView(ctx, c.Args().First())
		}
		return err
	}
	// The previous result is purged just after the view has become current.
	return a.withStream(c, afterConsumerChanges(build, a.reportPurged))
}

func (a *app) viewStatus(c *cli.Context) error {
	type line struct {
		Name      string `json:"name"`
		On        string `json:"on"`
		User      string `json:"user,omitempty"`
		State     string `json:"state"`
		Time      string `json:"time,omitempty"`
		LagMillis uint64 `json:"lagMillis"`
		Error     string `json:"error,omitempty"`
	}
	name, wait := c.Args().First(), c.Duration("wait")
	if wait > 0 && name == "" {
		return exit.Usagef("%s: --wait needs the name of a view", c.Command.HelpName)
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		if wait > 0 {
			waiting, cancel := context.WithTimeout(ctx, wait)
			defer cancel()
			if _, err := db.AwaitView(waiting, name); err != nil {
				return err
			}
		}
		views, err := db.MaterializedViews(ctx, name)
		if err != nil {
			return err
		}
		var lines []line
		t := table{head: []string{"NAME", "SOURCE", "STATE", "AS OF", "LAG", "ERROR"}}
		for _, v := range views {
			l := line{Name: v.View.Name, On: v.View.On, User: v.User, State: v.State, LagMillis: v.LagMillis, Error: v.Error}
			if v.Time != 0 {
				l.Time = timeText(client.Timestamp(v.Time))
			}
			lag := time.Duration(v.LagMillis) * time.Millisecond
			lines, t.rows = append(lines, l), append(t.rows, []string{l.Name, l.On, l.State, orDash(l.Time), lag.String(), orDash(l.Error)})
		}
		return printList(a, c, lines, t)
	})
}
