package cli

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// liveFlags are the flags of idb watch that need --live.
func liveFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "sort", Usage: "`FIELDS`: with --live, the sort order, such as country,-age", DefaultText: "by ID"},
		&cli.StringFlag{Name: "fields", Usage: "`FIELDS`: with --live, the projection, such as name,address.city", DefaultText: "all"},
		&cli.UintFlag{Name: "skip", Usage: "`N`: with --live, the number of results to skip"},
		&cli.StringFlag{Name: "group", Usage: "`JSON`: with --live, a $group with $sum, $count and $avg"},
		&cli.StringFlag{Name: "collation", Usage: "`JSON`: with --live, the string collation", DefaultText: "inherited"},
		&cli.UintFlag{Name: "updates", Usage: "`N`: with --live, exit after N updates, including the first result", DefaultText: "never"},
	}
}

// checkWatchFlags rejects the flags of the other mode.
func checkWatchFlags(c *cli.Context) error {
	for _, name := range []string{"from", "previous", "no-body", "database", "consumer", "keep"} {
		if c.Bool("live") && c.IsSet(name) {
			return exit.Usagef("%s: --live and --%s are mutually exclusive", c.Command.HelpName, name)
		}
	}
	for _, flag := range liveFlags() {
		if name := flag.Names()[0]; !c.Bool("live") && c.IsSet(name) {
			return exit.Usagef("%s: --%s requires --live", c.Command.HelpName, name)
		}
	}
	if c.Bool("live") && !c.Args().Present() {
		return exit.Usagef("%s: --live requires a collection", c.Command.HelpName)
	}
	return nil
}

func (a *app) watchLive(c *cli.Context, filter any) error {
	opts, _, err := queryOptions(c)
	if err != nil {
		return err
	}
	group, err := queryWord(c.String("group"), "--group", `'{"_id":"$country","n":{"$sum":1}}'`)
	if err != nil {
		return err
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		set := db.Live()
		defer set.Close()
		var q *client.LiveQuery
		if group != nil {
			q = set.Group(c.Args().First(), filter, group, opts...)
		} else {
			q = set.Find(c.Args().First(), filter, opts...)
		}
		for n, most := uint(0), c.Uint("updates"); most == 0 || n < most; n++ {
			if _, err := set.Next(ctx); err != nil {
				return err
			}
			if err := q.Err(); err != nil {
				return err
			}
			if err := a.printPatches(q); err != nil {
				return err
			}
		}
		return nil
	})
}

// printPatches prints one update of a live query. Only its last line lacks "more".
func (a *app) printPatches(q *client.LiveQuery) error {
	patches := q.Patches()
	line := func(event client.PatchKind, fields string, more bool) {
		if more {
			fields += `,"more":true`
		}
		fmt.Fprintf(a.out, `{"event":%q,"time":%q%s}`+"\n", event, timeText(q.Time()), fields) // Flush reports errors
	}
	switch {
	case q.Expired():
		line("reset", `,"expired":true`, len(patches) > 0)
	case q.Reset():
		line("reset", "", len(patches) > 0)
	}
	for i, p := range patches {
		var fields string
		if p.From >= 0 {
			fields += fmt.Sprintf(`,"from":%d`, p.From)
		}
		if p.To >= 0 {
			fields += fmt.Sprintf(`,"to":%d`, p.To)
		}
		line(p.Kind, fields+`,"document":`+p.Document.String(), i+1 < len(patches))
	}
	return a.out.Flush()
}
