package pipeline

import (
	"context"
	"errors"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/session"
)

// Staging is a temporary collection with the definition of the one that it is to replace.
type Staging interface {
	// Swap is the rename that publishes it, for Database.Publish.
	Swap() api.AlterRequest
	Insert(ctx context.Context, items []api.WriteItem) ([]api.WriteResult, error)
	// Check ends the inserts, and verifies the references among the documents.
	Check(ctx context.Context) error
	// Close drops the collection unless it was published.
	Close(ctx context.Context)
}

// ErrNoStaging is the error of Database.Stage below cluster level 4.
var ErrNoStaging = errors.New("pipeline: collections cannot be renamed at this cluster level")

// Replace implements Writer.
func (w *CollectionWriter) Replace(ctx context.Context, collection string, docs Source) error {
	return w.replace(ctx, collection, docs, w.DB.Publish, func(ctx context.Context, write func(*session.Tx) error) error {
		return w.DB.Transact(ctx, session.Options{}, write)
	})
}

// Replace implements Writer. The record gets the rename with its request ID before that is sent, so all
// attempts of the job send the same one, and at most one temporary collection is published.
func (j *job) Replace(ctx context.Context, collection string, docs Source) error {
	publish := func(ctx context.Context, swap api.AlterRequest) error {
		next := j.record
		next.Swap = api.Append(nil, &swap)
		if err := j.commit(ctx, next, nil); err != nil {
			return err
		}
		return j.publish(ctx)
	}
	return j.replace(ctx, collection, docs, publish, j.finish)
}

// publish sends the rename of the record.
func (j *job) publish(ctx context.Context) error {
	var swap api.AlterRequest
	if err := api.Decode(j.record.Swap, &swap); err != nil {
		return err
	}
	j.tried = true
	if err := j.DB.Publish(ctx, swap); err != nil {
		return err
	}
	return j.finish(ctx, nil)
}

// republish completes the rename of an earlier attempt. If that was rejected, the job starts over.
func (j *job) republish(ctx context.Context) error {
	err := j.publish(ctx)
	if e, ok := errors.AsType[*api.Error](err); ok && (e.Code == api.CodeCollectionNotFound || e.Code == api.CodeCollectionExists) {
		j.record.Swap, j.record.At = nil, 0
		return nil
	}
	return err
}

// finish commits the job's last transaction.
func (j *job) finish(ctx context.Context, write func(*session.Tx) error) error {
	next := j.record
	next.Done = true
	return j.commit(ctx, next, write)
}

// replace makes the results a collection's only documents. It fills a temporary collection and has publish
// rename it. Below cluster level 4 it has commit run one transaction instead.
func (w *CollectionWriter) replace(ctx context.Context, collection string, docs Source,
	publish func(context.Context, api.AlterRequest) error, commit func(context.Context, func(*session.Tx) error) error,
) error {
	return w.attached(ctx, "out", collection, func(ctx context.Context, run *jobs.Run) error {
		staging, err := w.DB.Stage(ctx, collection)
		if errors.Is(err, ErrNoStaging) {
			return w.replaceInPlace(ctx, run, collection, docs, commit)
		}
		if err != nil {
			return err
		}
		defer staging.Close(ctx)
		if err := w.fill(ctx, run, staging, docs); err != nil {
			return err
		}
		if err := staging.Check(ctx); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		return publish(jobs.Uninterrupted(ctx), staging.Swap())
	})
}

// fill inserts the results in batches.
func (w *CollectionWriter) fill(ctx context.Context, run *jobs.Run, staging Staging, docs Source) error {
	for more := true; more; run.Yield(ctx) {
		var batch []api.WriteItem
		for size := 0; len(batch) < mergeBatch && size < mergeBytes/2; {
			d, err := docs.Next(ctx)
			if err != nil {
				return err
			}
			if more = d != nil; !more {
				break
			}
			item, err := w.stored(api.OpInsert, d)
			if err != nil {
				return err
			}
			if size += len(item.Body); size > mergeBytes && len(batch) > 0 { // together they might exceed a frame
				if err := insertAll(ctx, run, staging, batch); err != nil {
					return err
				}
				batch = nil
			}
			batch = append(batch, item)
		}
		if err := insertAll(ctx, run, staging, batch); err != nil {
			return err
		}
	}
	return nil
}

func insertAll(ctx context.Context, run *jobs.Run, staging Staging, batch []api.WriteItem) error {
	if len(batch) == 0 {
		return nil
	}
	results, err := staging.Insert(ctx, batch)
	for i := 0; i < len(results) && err == nil; i++ {
		switch e := results[i].Error; {
		case e == nil:
		case e.Code == api.CodeAlreadyExists:
			return failed(11000, "two documents have the _id %s", doc.FormatID(batch[i].ID))
		default:
			err = e
		}
	}
	if e, ok := errors.AsType[*api.Error](err); ok {
		named, swap := *e, staging.Swap()
		named.Message = strings.ReplaceAll(e.Message, swap.Name, swap.To)
		if e.Code.Unknown() { // the target is certainly unchanged
			named.Code = api.CodeUnavailable
		}
		return &named
	}
	run.Advance(uint64(len(batch)))
	return err
}

// replaceInPlace reads all results, and has commit run the transaction that makes them the collection's only documents.
func (w *CollectionWriter) replaceInPlace(ctx context.Context, run *jobs.Run, collection string, docs Source, commit func(context.Context, func(*session.Tx) error) error) error {
	puts, ids, err := w.readAll(ctx, run, docs)
	if err == nil {
		err = w.DB.EnsureCollection(ctx, collection, api.CollectionOptions{})
	}
	if err != nil {
		return err
	}
	return commit(ctx, func(tx *session.Tx) error {
		for d, err := range tx.Scan(ctx, api.ScanRequest{Collection: collection}, 0) {
			if err == nil && !ids[d.ID] {
				_, err = tx.Write(ctx, collection, api.WriteItem{Op: api.OpDelete, ID: d.ID})
			}
			if err != nil {
				return err
			}
		}
		_, err := tx.Write(ctx, collection, puts...)
		return err
	})
}

func (w *CollectionWriter) readAll(ctx context.Context, run *jobs.Run, docs Source) (puts []api.WriteItem, ids map[string]bool, err error) {
	ids = map[string]bool{}
	for size := 0; ; run.Advance(1) {
		d, err := docs.Next(ctx)
		if d == nil || err != nil {
			return puts, ids, err
		}
		put, err := w.stored(api.OpPut, d)
		switch size += len(put.Body); {
		case err != nil:
			return nil, nil, err
		case ids[put.ID]:
			return nil, nil, failed(11000, "two documents have the _id %s", doc.FormatID(put.ID))
		case size > maxFound:
			return nil, nil, failed(10334, "$out writes at most %d MiB below cluster level 4 (use $merge for more, or run idb cluster finalize)", maxFound>>20)
		case len(puts) == txn.OldMaxItems:
			return nil, nil, failed(10334, "$out writes fewer than %d documents below cluster level 4 (use $merge for more, or run idb cluster finalize)", txn.OldMaxItems)
		}
		puts, ids[put.ID] = append(puts, put), true
	}
}
