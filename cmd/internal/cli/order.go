package cli

import (
	"context"
	"errors"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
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
		return 0, usagef("idb collection %s: --capped-size %q: expected a size such as 64MiB", c.Command.Name, c.String("capped-size"))
	}
	return uint64(bytes), nil
}

// tail is idb find --follow.
func (a *app) tail(c *cli.Context, filter any, opts []client.ReadOption) error {
	for _, flag := range []string{"sort", "skip", "limit", "near", "cursor", "output", "at", "snapshot", "stale", "cost", "hint", "require-index", "max-cost", "explain"} {
		if c.IsSet(flag) {
			return usagef("idb find: --follow cannot be combined with --%s", flag)
		}
	}
	if a.tx != nil {
		return usagef("idb find: --follow cannot be used in a transaction")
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

// ordered reports whether the collection has insertion order, or will get it when a write creates it.
func (s *clientStore) ordered(ctx context.Context) (bool, error) {
	if s.order.Load() == 0 {
		info, err := s.db.DescribeCollection(ctx, s.coll.Name())
		if hasCode(err, api.CodeCollectionNotFound) {
			var settings client.Settings
			settings, err = s.db.Settings(ctx)
			info.Options.Order = settings.Order
		}
		if err != nil && !hasCode(err, api.CodeNotAllowed) { // the writes say what the user lacks
			return false, err
		}
		s.order.Store(uint32(info.Options.Exact().Order))
	}
	return s.order.Load() == uint32(client.OrderByInsertion), nil
}

// inOrder writes items so that they keep their order: in one transaction, or in halves if that is rejected.
// alone writes a single item, and so finds its own error.
func (s *clientStore) inOrder(ctx context.Context, items []importItem, write func(*client.TxCollection, importItem) error, alone func(context.Context, []importItem) ([]error, error)) ([]error, error) {
	if ordered, err := s.ordered(ctx); err != nil {
		return nil, err
	} else if !ordered || len(items) < 2 {
		return alone(ctx, items)
	}
	err := s.db.Transact(ctx, func(tx *client.Tx) error {
		for _, it := range items {
			if err := write(tx.Collection(s.coll.Name()), it); err != nil {
				return err
			}
		}
		return nil
	})
	if !isRejection(ctx, err) {
		return slices.Repeat([]error{err}, len(items)), nil
	}
	first, err := s.inOrder(ctx, items[:len(items)/2], write, alone)
	if err != nil {
		return nil, err
	}
	second, err := s.inOrder(ctx, items[len(items)/2:], write, alone)
	return append(first, second...), err
}

// keepsOrder reports whether the documents must be written one batch after the other. If it cannot tell, they are.
func (m *importRun) keepsOrder(ctx context.Context) bool {
	store, real := m.store.(*clientStore)
	if !real {
		return false
	}
	ordered, err := store.ordered(ctx)
	return ordered || err != nil
}
