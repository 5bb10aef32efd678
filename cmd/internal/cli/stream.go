package cli

import (
	"context"
	"encoding/json"
	"math"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) streamCommand() *cli.Command {
	return &cli.Command{
		Name:  "stream",
		Usage: "append to event streams and read them",
		Description: `A stream collection holds append-only event streams. Events are numbered from 1 in each
stream, and cannot be changed or deleted.

Examples:
  idb stream create accounts`,
		Subcommands: []*cli.Command{
			{
				Name: "create", ArgsUsage: "COLLECTION",
				Usage: "create a stream collection",
				Description: `Creates a collection for event streams. A stream begins with its first event.

Examples:
  idb stream create accounts`,
				Flags:  clientFlags(),
				Action: a.withName((*client.DB).CreateStreams),
			},
			{
				Name: "append", ArgsUsage: "COLLECTION STREAM [EVENTS]",
				Usage: "append events to a stream",
				Description: `Appends one event or an array of events, all or none, and prints the stream's version.
An event is a JSON object with a type, and optionally the objects data and metadata.

Examples:
  idb stream append accounts ada '{"type":"deposited","data":{"amount":50}}'
  idb stream append accounts bob '[{"type":"opened"},{"type":"verified"}]' --if-version 0`,
				Flags: clientFlags(
					&cli.Uint64Flag{Name: "if-version", Usage: "`N`: append only if the stream has exactly N events", DefaultText: "any"},
					&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "`FILE`: read the JSON from a file (- for standard input)"},
				),
				Action: a.streamAppend,
			},
			{
				Name: "read", ArgsUsage: "COLLECTION [STREAM]",
				Usage: "print the events of one stream or of all",
				Description: `Prints events as JSON lines: those of one stream by version, or those of all streams in
commit order. --after resumes after the position of an event, which never expires.

Examples:
  idb stream read accounts ada --from 2
  idb stream read accounts --limit 100`,
				Flags: clientFlags(
					&cli.StringFlag{Name: "after", Usage: "`POSITION`: start after this event"},
					&cli.Int64Flag{Name: "from", Usage: "`VERSION`: start with this event of the stream", DefaultText: "the first"},
					&cli.BoolFlag{Name: "reverse", Usage: "print the stream's newest event first"},
					&cli.BoolFlag{Name: "follow", Usage: "wait for new events until Ctrl-C or --limit"},
					limitFlag(),
				),
				Action: a.streamRead,
			},
		},
	}
}

func (a *app) streamAppend(c *cli.Context) error {
	raw, err := a.input(c, c.Args().Get(2))
	if err != nil {
		return err
	}
	events, err := parseEvents(raw)
	if err != nil {
		return err
	}
	expected := client.AnyVersion
	if c.IsSet("if-version") {
		expected = int64(min(c.Uint64("if-version"), math.MaxInt64))
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		stream := c.Args().Get(1)
		done, err := db.Streams(c.Args().First()).Append(ctx, stream, expected, events...)
		if err != nil {
			return err
		}
		return a.line(eventLine{Stream: stream, Version: done.Version, Time: timeText(done.Timestamp)})
	})
}

// parseEvents reads one event or an array of events.
func parseEvents(raw doc.Raw) (events []client.NewEvent, err error) {
	if raw.Kind() != doc.KindArray {
		raw = append(doc.AppendArrayHead(nil, 1), raw...)
	}
	for all := raw.Iter(); all.Next(); {
		var e client.NewEvent
		if all.Value().Kind() != doc.KindMap {
			return nil, exit.Refusedf(`event %d is not a JSON object (example: '{"type":"opened","data":{"by":"ada"}}')`, len(events)+1)
		}
		for it := all.Value().Iter(); it.Next(); {
			switch string(it.Key()) {
			case "type":
				e.Type, _ = it.Value().Str() // the server rejects an empty one
			case "data":
				e.Data = it.Value()
			case "metadata":
				e.Metadata = it.Value()
			default:
				return nil, exit.Refusedf("event %d has the field %.40q: an event has type, data and metadata (put the field into data)", len(events)+1, it.Key())
			}
		}
		events = append(events, e)
	}
	return events, nil
}

// eventLine is an event, or the result of an append.
type eventLine struct {
	Stream   string          `json:"stream"`
	Version  int64           `json:"version"`
	Type     string          `json:"type,omitempty"`
	Data     json.RawMessage `json:"data,omitempty"`
	Metadata json.RawMessage `json:"metadata,omitempty"`
	Time     string          `json:"time"`
	Position string          `json:"position,omitempty"`
}

func (a *app) streamRead(c *cli.Context) error {
	limit := c.Uint("limit")
	q := client.EventQuery{
		Stream: c.Args().Get(1), After: c.String("after"), FromVersion: c.Int64("from"), Reverse: c.Bool("reverse"), Follow: c.Bool("follow"),
		PageSize: int(min(limit, math.MaxInt32)),
	}
	switch {
	case c.NArg() == 2 && q.Stream == "":
		return exit.Refusedf("the name of the stream is empty (is a shell variable unset?)")
	case q.After != "" && c.IsSet("from"):
		return exit.Usagef("%s: --after and --from are mutually exclusive", c.Command.HelpName)
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		printed := uint(0)
		for e, err := range db.Streams(c.Args().First()).Read(ctx, q) {
			if err != nil {
				return err
			}
			line := eventLine{Stream: e.Stream, Version: e.Version, Type: e.Type, Data: display.JSON(e.Data), Time: timeText(e.Time), Position: e.Position}
			if e.Metadata != nil {
				line.Metadata = display.JSON(e.Metadata)
			}
			if err = a.line(line); err == nil && q.Follow {
				err = a.out.Flush()
			}
			if printed++; err != nil || printed == limit {
				return err
			}
		}
		return nil
	})
}
