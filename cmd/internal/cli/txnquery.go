package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/router/memory"
)

// This file runs queries in the shell's open transaction. They see its writes, and its commit
// validates what they read.

// maxTxPipelineBytes bounds the memory of a pipeline that runs in the shell, and its results.
const maxTxPipelineBytes = 256 << 20

// withTx runs f on the command's collection in the open transaction, within the command's timeout.
func (a *app) withTx(c *cli.Context, f func(context.Context, *client.TxCollection) error) error {
	err := rejectFlags(c, "--%s cannot be used in a transaction", "addr", "at", "snapshot", "stale", "cursor", "job")
	if err != nil {
		return err
	}
	limit, err := a.timeout(c, defaultTimeout)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context, limit)
	defer cancel()
	return f(ctx, a.tx.Collection(c.Args().First()))
}

func (a *app) findInTx(c *cli.Context, filter any, opts []client.ReadOption, cost *client.Cost, results *documentPrinter) error {
	return a.withTx(c, func(ctx context.Context, coll *client.TxCollection) error {
		for d, err := range coll.Find(ctx, filter, append(opts, a.indexOptions(c)...)...) {
			if err == nil {
				err = results.print(d)
			}
			if err != nil {
				return err
			}
		}
		return cmp.Or(results.flush(), a.reportQuery(c, cost))
	})
}

func (a *app) countInTx(c *cli.Context, filter any, opts []client.ReadOption) error {
	return a.withTx(c, func(ctx context.Context, coll *client.TxCollection) error {
		n, err := coll.CountWhere(ctx, filter, append(opts, a.indexOptions(c)...)...)
		if err != nil {
			return err
		}
		fmt.Fprintln(a.out, n)
		return a.tellIndexes(c)
	})
}

func (a *app) distinctInTx(c *cli.Context, filter any, opts []client.ReadOption, cost *client.Cost) error {
	return a.withTx(c, func(ctx context.Context, coll *client.TxCollection) error {
		values, err := coll.Distinct(ctx, c.Args().Get(1), filter, append(opts, a.indexOptions(c)...)...)
		if err != nil {
			return err
		}
		all := make([]client.Raw, len(values))
		for i, v := range values {
			if all[i], err = doc.Form2.Marshal(v); err != nil {
				return err
			}
		}
		return cmp.Or(a.columns("json", all), a.reportQuery(c, cost))
	})
}

// aggregateInTx runs the stages in this process, because only the client has the transaction's writes.
func (a *app) aggregateInTx(c *cli.Context, stages doc.Raw, format string) error {
	return a.withTx(c, func(ctx context.Context, coll *client.TxCollection) error {
		store := &txStore{tx: a.tx}
		env := &pipeline.Env{Query: query.Options{Now: time.Now()}, Store: store, Budget: memory.NewPool(maxTxPipelineBytes)}
		env.Query.Collation = collation.Simple                              // other collections are not read with their own defaults
		if own, _ := queryWord(c.String("collation"), "", ""); own != nil { // queryOptions has checked it
			env.Query.Collation = own.(doc.Raw)
		} else if inherited, _ := coll.DefaultCollation(ctx); inherited != nil { // the reads report an error
			env.Query.Collation = inherited
		}
		store.opts = []client.ReadOption{client.Collation(env.Query.Collation)}
		if c.Bool("explain") {
			return exit.Usagef("idb aggregate: --explain cannot be used in a transaction")
		}
		p, err := pipeline.Parse(stages, env, coll.Name())
		if err != nil {
			return exit.With(exit.Refused, err)
		}
		if p.Writes() {
			return errWritingPipeline
		}
		results := p.Open()
		defer results.Close()
		var all []client.Raw
		for size := 0; size <= maxTxPipelineBytes; {
			d, err := results.Next(ctx)
			if err != nil {
				return err
			}
			if d == nil {
				return a.columns(format, all)
			}
			all, size = append(all, slices.Clone(d)), size+len(d)
		}
		return exit.With(exit.Limit, fmt.Errorf("the results exceed %s (add a $limit stage)", display.Bytes(maxTxPipelineBytes)))
	})
}

var errWritingPipeline = exit.Refusedf("$out and $merge cannot be used in a transaction")

// txStore is a pipeline.Store that reads in a transaction.
type txStore struct {
	tx   *client.Tx
	opts []client.ReadOption
}

func (s *txStore) query(ask *pipeline.Ask) (filter any, opts []client.ReadOption) {
	opts = slices.Clone(s.opts)
	if ask.Let != nil {
		opts = append(opts, client.Let(ask.Let))
	}
	if ask.Rank != nil {
		opts = append(opts, client.RankBy(ask.Rank))
	}
	if ask.Filter != nil {
		filter = ask.Filter
	}
	return filter, opts
}

func (s *txStore) Find(collection string, ask pipeline.Ask) pipeline.Source {
	filter, opts := s.query(&ask)
	if ask.Sort != nil {
		opts = append(opts, client.SortBy(ask.Sort))
	}
	if ask.Skip > 0 {
		opts = append(opts, client.Skip(int(ask.Skip)))
	}
	if ask.Limit > 0 {
		opts = append(opts, client.Limit(int(ask.Limit)))
	}
	return &txSource{coll: s.tx.Collection(collection), filter: filter, opts: opts}
}

func (s *txStore) Count(ctx context.Context, collection string, ask pipeline.Ask) (uint64, error) {
	filter, opts := s.query(&ask)
	n, err := s.tx.Collection(collection).CountWhere(ctx, filter, opts...)
	return n, ignoreMissing(err)
}

// ignoreMissing makes a collection that does not exist an empty one, as pipelines expect.
func ignoreMissing(err error) error {
	if errors.Is(err, client.ErrCollectionNotFound) && !errors.Is(err, client.ErrCollectionDropped) {
		return nil
	}
	return err
}

// Group, GroupParts and Cost leave grouping and join order to the pipeline.
func (*txStore) Group(context.Context, string, pipeline.Ask, doc.Raw) ([]doc.Raw, bool, error) {
	return nil, false, nil
}

func (*txStore) GroupParts(string, pipeline.Ask, doc.Raw) pipeline.Source { return nil }

func (*txStore) Cost(context.Context, string, pipeline.Ask) (time.Duration, error) { return 0, nil }

// txSource streams one query's documents. The query starts at the first Next.
type txSource struct {
	coll   *client.TxCollection
	filter any
	opts   []client.ReadOption

	next func() (*client.Document, error, bool)
	stop func()
}

func (s *txSource) Next(ctx context.Context) (doc.Raw, error) {
	if s.next == nil {
		s.next, s.stop = iter.Pull2(s.coll.Find(ctx, s.filter, s.opts...))
	}
	d, err, more := s.next()
	if !more || err != nil {
		return nil, ignoreMissing(err)
	}
	var whole doc.Raw
	err = d.Decode(&whole)
	return query.WithMeta(whole, d.MetaValues()), err
}

func (*txSource) Held(bool) int { return 0 }

func (s *txSource) Close() {
	if s.stop != nil {
		s.stop()
	}
}
