package cli

import (
	"context"
	"encoding/base64"
	"errors"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/txn/hlc"
)

func (a *app) watchCommand() *cli.Command {
	return &cli.Command{
		Name: "watch", ArgsUsage: "[COLLECTION]",
		Usage: "stream changes as they are committed",
		Description: `Opens a change stream and prints one line of JSON per change, in commit order, until
Ctrl-C or --limit. Without a collection, it watches all collections. The stream
resumes after elections and node failures without missing a change.

  event       insert, update, delete, create, alter or drop
  collection  the collection name
  time        the commit time
  document    the document after the change; for a delete, its ID and version
  before      the document before the change, with --previous
  cut         true if before was omitted because the event is too large
  more        true if the next change has the same commit time
  token       the resume token; --from resumes after this change

--filter selects changes whose document matches before or after the change.

--consumer names a durable reader. The cluster retains its unread changes for --keep
after it disconnects. Reconnect with the same name and --from.

--live prints the result of a query, and then the patches that keep it up to date:
enter, change, move and leave, with positions in the result. --limit is then the
size of the result. See docs/live-queries.md.

Examples:
  idb watch users
  idb watch tasks --live --filter '{"done":false}' --sort due --limit 10
  idb watch orders --from 10m --filter '{"total":{"$gte":100}}'
  idb watch --from "$TOKEN" --consumer billing --keep 72h`,
		Flags: clientFlags(append([]cli.Flag{
			&cli.StringFlag{Name: "from", Usage: "`POSITION`: a resume token, an RFC 3339 time, or a duration ago (90s, 2h)", DefaultText: "now"},
			&cli.StringFlag{Name: "filter", Usage: "`JSON`: include only matching documents"},
			&cli.BoolFlag{Name: "previous", Usage: "include each document as it was before the change"},
			&cli.BoolFlag{Name: "no-body", Usage: "print only IDs, versions and timestamps"},
			&cli.StringFlag{Name: "database", Usage: "`NAME`: watch the collections of this MongoDB database"},
			&cli.StringFlag{Name: "consumer", Usage: "`NAME`: retain unread changes for this consumer"},
			&cli.DurationFlag{Name: "keep", Value: 24 * time.Hour, Usage: "`DURATION`: how long to retain changes for --consumer"},
			limitFlag(),
			&cli.BoolFlag{Name: "live", Usage: "print a query's result and keep it up to date"},
		}, liveFlags()...)...),
		Action: a.watch,
	}
}

func (a *app) watch(c *cli.Context) error {
	if err := checkWatchFlags(c); err != nil {
		return err
	}
	var opts []client.WatchOption
	place := c.String("from")
	at, timed, err := readTimeOf(c, "from", time.Now())
	if token, bad := base64.RawURLEncoding.DecodeString(place); err != nil && bad == nil && len(token) > 8 {
		opts, err = append(opts, client.ResumeFrom(token)), nil
	}
	if err != nil {
		return exit.Usagef("%s: --from %q: expected a resume token, a time such as 2026-05-01T12:00:00Z, or a duration ago such as 10m", c.Command.HelpName, place)
	}
	filter, err := queryWord(c.String("filter"), "--filter", `'{"age":{"$gt":21}}'`)
	if err != nil {
		return err
	}
	if c.Bool("live") {
		return a.watchLive(c, filter)
	}
	if filter != nil {
		opts = append(opts, client.Matching(filter))
	}
	if c.Bool("previous") {
		opts = append(opts, client.WithBefore())
	}
	if c.Bool("no-body") {
		opts = append(opts, client.OnlyIDs())
	}
	if name := c.String("database"); name != "" {
		if c.Args().Present() {
			return exit.Usagef("%s: --database and a collection are mutually exclusive", c.Command.HelpName)
		}
		opts = append(opts, client.InDatabase(name))
	}
	if name := c.String("consumer"); name != "" {
		if c.Duration("keep") < time.Second {
			return exit.Usagef("%s: --keep %s: expected a duration of at least 1s, such as 24h", c.Command.HelpName, c.Duration("keep"))
		}
		opts = append(opts, client.AsConsumer(name, c.Duration("keep"), 0))
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		if timed {
			opts = append(opts, client.Since(startTime(c, db, at)))
		}
		if name := c.Args().First(); name != "" {
			if _, err := db.DescribeCollection(ctx, name); errors.Is(err, client.ErrCollectionNotFound) {
				a.say("collection %s does not exist yet; waiting for it", name)
			}
			return a.printFeed(ctx, c.Uint("limit"))(db.Collection(name).Watch(ctx, opts...))
		}
		return a.printFeed(ctx, c.Uint("limit"))(db.Watch(ctx, opts...))
	})
}

// startTime converts the time of --from. A duration counts by the servers' clocks.
func startTime(c *cli.Context, db *client.DB, at time.Time) client.Timestamp {
	if ago, ok := longAgo(c, "from"); ok {
		return timestampAgo(db, ago)
	}
	return max(hlc.FromTime(at), earliestTimestamp)
}

// printFeed prints events as they come.
func (a *app) printFeed(ctx context.Context, limit uint) func(*client.Feed, error) error {
	return func(f *client.Feed, err error) error {
		if err != nil {
			return err
		}
		defer func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dialPatience)
			defer cancel()
			f.Close(ctx)
		}()
		for n := uint(0); limit == 0 || n < limit; n++ {
			if f.Waiting() == 0 {
				if err := a.out.Flush(); err != nil {
					return err
				}
			}
			if !f.Next(ctx) {
				return f.Err()
			}
			if _, err := a.out.Write(append(appendEvent(a.out.AvailableBuffer(), f.Event()), '\n')); err != nil {
				return err
			}
		}
		return nil
	}
}

func appendEvent(b []byte, e *client.Event) []byte {
	field := func(name string, v []byte) {
		b = append(append(append(append(b, '"'), name...), `":`...), v...)
		b = append(b, ',')
	}
	text := func(s string) []byte { return doc.AppendJSON(nil, doc.AppendString(nil, s)) }
	b = append(b, '{')
	field("event", text(string(e.Kind)))
	field("collection", text(e.Collection))
	if e.FormerName != "" {
		field("formerName", text(e.FormerName))
	}
	field("time", text(timeText(e.Time)))
	if e.Document != nil {
		field("document", e.Document.JSON())
	}
	if e.Before != nil {
		field("before", e.Before.JSON())
	}
	if e.Cut {
		field("cut", []byte("true"))
	}
	if e.More {
		field("more", []byte("true"))
	}
	field("token", text(base64.RawURLEncoding.EncodeToString(e.Token)))
	b[len(b)-1] = '}'
	return b
}
