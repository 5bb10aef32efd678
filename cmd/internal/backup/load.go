package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// The bounds of one write, and the concurrent writes of a collection.
const (
	putDocuments = 1000
	putBytes     = 2 << 20
	putsAtOnce   = 4
)

// A small collection takes longer to define than to load. So a restore of more than fewCollections works on up to
// collectionsAtOnce small ones, whose changes of the catalog then share commits.
const (
	fewCollections    = 100
	collectionsAtOnce = 64
)

func (p *part) isSmall() bool {
	var records uint64
	for _, f := range p.files {
		records += f.Records
	}
	return records <= putDocuments
}

// collections restores all collections, except for the last phase of their definitions.
func (r *restoring) collections(ctx context.Context, parts []part) error {
	most := 1
	if len(parts) > fewCollections {
		most = collectionsAtOnce
	}
	for len(parts) > 0 {
		n := 1
		for n < min(most, len(parts)) && parts[0].isSmall() && parts[n].isSmall() {
			n++
		}
		if err := r.together(ctx, parts[:n]); err != nil {
			return err
		}
		parts = parts[n:]
	}
	return nil
}

// together restores collections concurrently. It reports them in their order, and returns the first error.
func (r *restoring) together(ctx context.Context, parts []part) error {
	results := make([]Restored, len(parts))
	messages := make([][]string, len(parts))
	errs := make([]error, len(parts))
	var running sync.WaitGroup
	for i := range parts {
		one := *r
		one.out = &results[i]
		one.out.At = r.out.At
		if i > 0 {
			one.Say = func(format string, args ...any) {
				messages[i] = append(messages[i], fmt.Sprintf(format, args...))
			}
		}
		running.Go(func() {
			if err := one.collection(ctx, &parts[i]); err != nil {
				errs[i] = fmt.Errorf("%s: %w", parts[i].Name, err)
			}
		})
	}
	running.Wait()
	for i, result := range results {
		r.out.Collections += result.Collections
		r.out.Documents += result.Documents
		r.out.FailedIndexes = append(r.out.FailedIndexes, result.FailedIndexes...)
		for _, message := range messages[i] {
			r.Say("%s", message)
		}
	}
	return cmp.Or(errs...)
}

// documents writes every document of a collection once.
func (r *restoring) documents(ctx context.Context, p *part) (written int64, err error) {
	written, rest, err := r.putFullBatches(ctx, p)
	if err != nil || len(rest) == 0 {
		return written, err
	}
	return written, r.put(ctx, p.Name, rest)
}

// putFullBatches reads a collection's documents, and writes all but the rest that does not fill a batch.
func (r *restoring) putFullBatches(ctx context.Context, p *part) (read int64, rest []*Record, err error) {
	r.reading.Lock()
	defer r.reading.Unlock()
	at := uint64(r.out.At)
	m, done, err := mergeAll(ctx, r.store, p.files, r.Key, at)
	if err != nil {
		return 0, nil, err
	}
	defer func() { err = errors.Join(err, done()) }()
	puts, writing := errgroup.WithContext(ctx)
	puts.SetLimit(putsAtOnce)
	for size := 0; writing.Err() == nil; {
		record, err := m.at(at)
		if errors.Is(err, io.EOF) {
			return read, rest, puts.Wait()
		}
		if err != nil {
			return read, nil, errors.Join(puts.Wait(), err)
		}
		rest = append(rest, record)
		read++
		size += len(record.ID) + len(record.Body)
		r.Progress.Bytes.Add(int64(len(record.Body)))
		if len(rest) >= putDocuments || size >= putBytes {
			batch := rest
			puts.Go(func() error { return r.put(writing, p.Name, batch) })
			rest, size = nil, 0
		}
	}
	return read, nil, errors.Join(puts.Wait(), ctx.Err())
}

// put writes one batch. Whatever became of an attempt, the same documents may be written again.
func (r *restoring) put(ctx context.Context, collection string, batch []*Record) error {
	for began := time.Now(); ; {
		err := r.to.Put(ctx, collection, batch, r.keepVersions)
		if err == nil {
			r.Progress.Records.Add(int64(len(batch)))
		}
		if err == nil || !unanswered(ctx, err, began) {
			return err
		}
	}
}
