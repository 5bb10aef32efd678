package cli

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
)

func (a *app) consumerCommand() *cli.Command {
	return &cli.Command{
		Name:  "consumer",
		Usage: "create, read, list and drop consumer groups",
		Description: `The workers of a consumer group share the changes of a collection, and the cluster stores
their position. See docs/cdc.md.

Examples:
  idb consumer list`,
		Subcommands: []*cli.Command{{
			Name: "create", ArgsUsage: "NAME COLLECTION",
			Usage: "create a consumer group",
			Description: `Creates a consumer group. It succeeds if an equal group exists. A --from with a
duration is a different start each time.

Examples:
  idb consumer create billing orders --keep 72h`,
			Flags: clientFlags(consumerFlags()...),
			Action: func(c *cli.Context) error {
				return a.defineConsumer(c, nil)
			},
		}, {
			Name: "read", ArgsUsage: "NAME",
			Usage: "print changes as a worker of a consumer group",
			Description: `Joins the group and prints its share of the changes as idb watch does, until Ctrl-C or
--limit. A batch is committed when it has been written to standard output.

Examples:
  idb consumer read nightly --limit 100`,
			Flags: clientFlags(
				&cli.StringFlag{Name: "worker", Usage: "`NAME` of this worker, unique in the group", DefaultText: "random"},
				&cli.DurationFlag{Name: "worker-timeout", Usage: "`DURATION` of silence after which others take over", DefaultText: "30s"},
				limitFlag(),
			),
			Action: a.onStream(a.consumerRead),
		}, {
			Name:  "list",
			Usage: "list consumer groups and sinks, with their lag",
			Description: `PENDING counts uncommitted changes up to about 1,000, and LAG is the age of the oldest.
RETAINED is the history that is kept beyond the collection's retention. The named consumers
of idb watch are listed by idb cluster status.

Examples:
  idb consumer list -o json`,
			Flags:  clientFlags(outputFlag("table")),
			Action: a.consumerList,
		}, {
			Name: "drop", ArgsUsage: "NAME",
			Usage: "drop a consumer group",
			Description: `Drops a consumer group and releases its history. Its workers end with an error.

Examples:
  idb consumer drop billing`,
			Flags:  clientFlags(),
			Action: a.withName((*client.DB).DropConsumer),
		}},
	}
}

func consumerFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "from", Usage: "`TIME` to start at: an RFC 3339 time, or a duration ago (90s, 2h)", DefaultText: "now"},
		&cli.StringFlag{Name: "filter", Usage: "`JSON`: include only documents that match before or after the change"},
		&cli.BoolFlag{Name: "previous", Usage: "include each document as it was before the change"},
		&cli.DurationFlag{Name: "keep", Usage: "`DURATION`: how long to retain changes while inactive, up to 240h", DefaultText: "24h"},
	}
}

// defineConsumer creates a consumer group, or creates or replaces a sink.
func (a *app) defineConsumer(c *cli.Context, sink *client.SinkSpec) error {
	consumer := client.Consumer{Name: c.Args().First(), Collection: c.Args().Get(1), WithBefore: c.Bool("previous"), Keep: c.Duration("keep"), Sink: sink}
	at, timed, err := readTimeOf(c, "from", time.Now())
	if err != nil {
		return err
	}
	if consumer.Filter, err = queryWord(c.String("filter"), "--filter", `'{"age":{"$gt":21}}'`); err != nil {
		return err
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		if timed {
			consumer.Since = startTime(c, db, at)
		}
		if c.Bool("replace") {
			return db.ReplaceSink(ctx, consumer)
		}
		return db.CreateConsumer(ctx, consumer)
	})
}

// withName returns the action of a command that passes its one argument to a method of the client.
func (a *app) withName(change func(*client.DB, context.Context, string) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		return a.withDB(c, func(ctx context.Context, db *client.DB) error { return change(db, ctx, c.Args().First()) })
	}
}

func (a *app) consumerRead(ctx context.Context, c *cli.Context, db *client.DB) error {
	const batch = 1000
	o := client.WorkerOptions{Name: c.String("worker"), Timeout: c.Duration("worker-timeout")}
	limit, printed := c.Uint("limit"), uint(0)
	for limit == 0 || printed < limit {
		// A batch is committed as a whole, so the worker restarts with smaller ones near the limit.
		if limit > 0 {
			o.MaxEvents = int(min((limit-printed+1)/2, batch))
		}
		working, restart := context.WithCancel(ctx)
		err := db.Consume(working, c.Args().First(), o, func(_ context.Context, events []*client.Event) error {
			for _, e := range events {
				_, _ = a.out.Write(append(appendEvent(a.out.AvailableBuffer(), e), '\n')) // Flush reports the error
			}
			if printed += uint(len(events)); limit > 0 && printed+uint(o.MaxEvents) > limit {
				restart()
			}
			return a.out.Flush()
		})
		if restart(); ctx.Err() != nil || !errors.Is(err, context.Canceled) {
			return err
		}
	}
	return nil
}

func (a *app) consumerList(c *cli.Context) error {
	return a.listConsumers(c, "", []string{"TYPE", "WORKERS"}, func(i *client.ConsumerInfo) []string {
		if i.Type == api.ConsumerSink {
			return []string{i.Type, "-"}
		}
		return []string{i.Type, strconv.Itoa(len(i.Workers))}
	})
}

// listConsumers prints the consumers of a type, or all, with further columns. Errors follow the table.
func (a *app) listConsumers(c *cli.Context, only string, head []string, columns func(*client.ConsumerInfo) []string) error {
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		all, err := db.Consumers(ctx)
		if err != nil {
			return err
		}
		all = slices.DeleteFunc(all, func(i client.ConsumerInfo) bool { return only != "" && i.Type != only })
		t := table{head: append([]string{"NAME", "COLLECTION", "STATE", "DELIVERED", "PENDING", "LAG", "RETAINED"}, head...)}
		for _, i := range all {
			lag := (time.Duration(i.LagMillis) * time.Millisecond).Round(100 * time.Millisecond)
			if i.CollectionState != "" {
				i.Collection += " (" + i.CollectionState + ")"
			}
			row := []string{i.Name, i.Collection, i.State, display.Thousands(int64(i.Delivered)), display.Thousands(int64(i.Pending)), lag.String(), columnBytes(i.RetainedBytes)}
			t.rows = append(t.rows, append(row, columns(&i)...))
		}
		err = printList(a, c, all, t)
		for _, i := range all {
			if err == nil && i.Error != "" && c.String("output") != "json" {
				_, err = a.out.WriteString(i.Name + ": " + i.Error + "\n")
			}
		}
		return err
	})
}
