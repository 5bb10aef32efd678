package cli

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	destination "github.com/impossibledb/idb/cmd/internal/sink"
)

func (a *app) sinkCommand() *cli.Command {
	change := func(name, usage, description string, do func(*client.DB, context.Context, string) error) *cli.Command {
		return &cli.Command{
			Name: name, ArgsUsage: "NAME", Usage: usage, Description: description + "\n\nExamples:\n  idb sink " + name + " archive",
			Flags: clientFlags(), Action: a.withName(do),
		}
	}
	return &cli.Command{
		Name:  "sink",
		Usage: "deliver changes to a webhook, Kafka, a folder or a bucket",
		Description: `A sink is a job of the cluster that delivers every change of a collection at least once,
and those of each document in order. See docs/cdc.md.

Examples:
  idb sink list`,
		Subcommands: []*cli.Command{
			{
				Name: "create", ArgsUsage: "NAME COLLECTION DESTINATION",
				Usage: "create a sink, or replace its definition",
				Description: `Only an administrator can create a sink. The destination is one of:

  https://HOST/PATH              a webhook, which gets signed CloudEvents
  kafka://HOST:PORT,.../TOPIC    CloudEvents, or --format debezium
  /FOLDER, s3://BUCKET/FOLDER    files of JSON lines, or --format parquet

Without --secret-file, a new webhook gets a random signing secret, which is printed once.

Examples:
  idb sink create archive orders /backup/orders --snapshot --format parquet`,
				Flags: clientFlags(append(consumerFlags(),
					&cli.BoolFlag{Name: "snapshot", Usage: "first deliver the documents that exist"},
					&cli.StringFlag{Name: "format", Usage: "`FORMAT`: cloudevents, debezium, jsonl or parquet", DefaultText: "by destination"},
					&cli.StringFlag{Name: "secret-file", Usage: "`FILE` with the signing secret or SASL password; - is standard input"},
					&cli.StringSliceFlag{Name: "header", Usage: "`HEADER` for a webhook: 'Name: value', or @FILE (repeatable)"},
					&cli.DurationFlag{
						Name: "retry-for", Usage: "`DURATION` after which a webhook's failing event is a dead letter", DefaultText: "never",
					},
					&cli.BoolFlag{Name: "kafka-tls", Usage: "connect to Kafka with TLS"},
					&cli.StringFlag{Name: "ca-file", Usage: "`FILE` with the CA certificates of the webhook or of Kafka"},
					&cli.StringFlag{Name: "sasl", Usage: "`MECHANISM` for Kafka: plain, scram-sha-256 or scram-sha-512"},
					&cli.StringFlag{Name: "sasl-user", Usage: "`NAME` for --sasl"},
					&cli.DurationFlag{Name: "flush", Usage: "`DURATION`: how long to collect events for one file", DefaultText: "10s"},
					&cli.BoolFlag{Name: "allow-link-local", Usage: "permit link-local and cloud metadata addresses"},
					&cli.BoolFlag{Name: "replace", Usage: "replace the definition of an existing sink, and keep its position"},
				)...),
				Action: a.sinkCreate,
			},
			{
				Name: "list", Usage: "list the sinks, with their lag and last error",
				Description: `Lists the sinks. Of a webhook's URL, only the scheme and the host are shown.

Examples:
  idb sink list -o json`,
				Flags: clientFlags(outputFlag("table")),
				Action: func(c *cli.Context) error {
					return a.listConsumers(c, api.ConsumerSink, []string{"DEAD LETTERS", "DESTINATION"}, func(i *client.ConsumerInfo) []string {
						return []string{display.Thousands(int64(i.DeadLetters)), i.Destination}
					})
				},
			},
			change("pause", "pause a sink", "Stops the deliveries. The changes are retained for the sink's --keep.", (*client.DB).PauseSink),
			change("resume", "resume a paused sink", "Continues after the last committed batch.", (*client.DB).ResumeSink),
			{
				Name: "dead-letters", ArgsUsage: "NAME",
				Usage: "list, retry or discard the events that a destination has rejected",
				Description: `Prints one line of JSON for each dead letter, oldest first. With --retry, it prints those
that fail again, and the exit code is then 9.

Examples:
  idb sink dead-letters archive --retry`,
				Flags: clientFlags(
					&cli.BoolFlag{Name: "retry", Usage: "deliver them again, and delete the delivered ones"},
					&cli.BoolFlag{Name: "discard", Usage: "delete them"},
				),
				Action: a.sinkDeadLetters,
			},
			change("drop", "drop a sink", "Drops a sink with its dead letters, and releases its history.", (*client.DB).DropConsumer),
		},
	}
}

func (a *app) sinkCreate(c *cli.Context) (err error) {
	flush := c.Duration("flush")
	if c.IsSet("flush") && (flush < time.Second || flush > time.Hour) {
		return exit.Usagef("%s: --flush %s: expected a duration from 1s to 1h", c.Command.HelpName, flush)
	}
	sink := &client.SinkSpec{
		Destination: c.Args().Get(2), Format: c.String("format"), Snapshot: c.Bool("snapshot"), Headers: c.StringSlice("header"),
		TLS: c.Bool("kafka-tls"), SASL: c.String("sasl"), User: c.String("sasl-user"),
		FlushSeconds: uint32(flush / time.Second), AllowLinkLocal: c.Bool("allow-link-local"),
	}
	if c.IsSet("retry-for") {
		if !strings.HasPrefix(sink.Destination, "http") || c.Duration("retry-for") <= 0 {
			return exit.Usagef("%s: --retry-for needs a webhook, and a duration above 0", c.Command.HelpName)
		}
		address, _, _ := strings.Cut(sink.Destination, "#")
		sink.Destination = address + "#" + destination.RetryForOption + c.Duration("retry-for").String()
	}
	for i, header := range sink.Headers {
		if file, found := strings.CutPrefix(header, "@"); found {
			if sink.Headers[i], err = a.readSecret("header", file); err != nil {
				return err
			}
		}
	}
	if file := c.String("ca-file"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return exit.Usagef("cannot read the CA certificates: %w", exit.Bare(err))
		}
		sink.CA = string(pem)
	}
	if file := c.String("secret-file"); file != "" {
		if sink.Secret, err = a.readSecret("secret", file); err != nil {
			return err
		}
	}
	if sink.Secret != "" || !strings.HasPrefix(sink.Destination, "http") {
		return a.defineConsumer(c, sink)
	}
	if c.Bool("replace") {
		return exit.Usagef("%s: --replace needs --secret-file for a webhook, so that its secret does not change unnoticed", c.Command.HelpName)
	}
	key := make([]byte, 32)
	rand.Read(key)
	sink.Secret = "whsec_" + base64.StdEncoding.EncodeToString(key)
	if err := a.defineConsumer(c, sink); err != nil {
		return err
	}
	_, err = a.out.WriteString(sink.Secret + "\n")
	return err
}

func (a *app) sinkDeadLetters(c *cli.Context) error {
	retry, each := c.Bool("retry"), (*client.DB).DeadLetters
	switch {
	case retry && c.Bool("discard"):
		return exit.Usagef("%s: --retry and --discard are mutually exclusive", c.Command.HelpName)
	case retry:
		each = (*client.DB).RetryDeadLetters
	case c.Bool("discard"):
		each = (*client.DB).DiscardDeadLetters
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		var total, failed int
		for letter, err := range each(db, ctx, c.Args().First()) {
			if err != nil {
				return err
			}
			if total++; letter.Error == "" {
				continue
			}
			failed++
			line := map[string]any{"id": letter.ID, "error": letter.Error, "change": json.RawMessage(appendEvent(nil, letter.Event))}
			if err := a.line(line); err != nil {
				return err
			}
		}
		switch {
		case retry && failed > 0:
			return exit.With(exit.Incomplete, fmt.Errorf("%d of %d dead letters were not delivered, and stay", failed, total))
		case retry:
			a.say("delivered %d dead letters", total)
		}
		return nil
	})
}
