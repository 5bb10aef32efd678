package cli

import (
	"context"
	"errors"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func insertionOrderFlag() cli.Flag {
	return &cli.BoolFlag{Name: "insertion-order", Usage: "return unsorted results in insertion order instead of ID order"}
}

func cappedSizeFlag() cli.Flag {
	return &cli.StringFlag{Name: "capped-size", Usage: "`SIZE`: delete the oldest documents beyond this size, such as 64MiB"}
}

func cappedDocumentsFlag() cli.Flag {
	return &cli.Uint64Flag{Name: "capped-documents", Usage: "`N`: in a capped collection, keep at most this many documents"}
}

// orderOf returns the order that --insertion-order names, or 0 without the flag.
func orderOf(c *cli.Context) api.DocumentOrder {
	switch {
	case c.Bool("insertion-order"):
		return client.OrderByInsertion
	case c.IsSet("insertion-order"):
		return client.OrderByID
	}
	return 0
}

// cappedSizeOf returns --capped-size in bytes, or 0 without the flag.
func cappedSizeOf(c *cli.Context) (uint64, error) {
	if !c.IsSet("capped-size") {
		return 0, nil
	}
	bytes, err := parseSize(c.String("capped-size"))
	if err != nil || bytes < 1 {
		return 0, exit.Usagef("idb collection %s: --capped-size %q: expected a size such as 64MiB", c.Command.Name, c.String("capped-size"))
	}
	return uint64(bytes), nil
}

// tail is idb find --follow.
func (a *app) tail(c *cli.Context, filter any, opts []client.ReadOption) error {
	err := rejectFlags(c, "--follow cannot be combined with --%s", "sort", "skip", "limit", "near", "cursor",
		"output", "at", "snapshot", "stale", "cost", "hint", "require-index", "max-cost", "explain")
	if err != nil {
		return err
	}
	if a.tx != nil {
		return exit.Usagef("idb find: --follow cannot be used in a transaction")
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		results := &documentPrinter{app: a}
		for d, err := range db.Collection(c.Args().First()).Tail(ctx, filter, opts...) {
			if ctx.Err() != nil {
				return nil
			}
			if err == nil {
				err = errors.Join(results.print(d), a.out.Flush())
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}
