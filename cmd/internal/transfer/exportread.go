package transfer

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router"
)

// exportRetryLimit is how long an export asks for the same again. It may have run for hours, and servers under
// full load, or one that starts again, may take longer than a client waits for an answer.
const exportRetryLimit = 5 * time.Minute

// documents are those of the collection, in order. The next ones are fetched while these are worked on.
func (e *exportRun) documents(ctx context.Context) iter.Seq2[*client.Document, error] {
	return func(yield func(*client.Document, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		var reader sync.WaitGroup
		defer reader.Wait()
		defer cancel()
		it := e.iterator(e.Read)
		pages := make(chan []*client.Document)
		var failed error // valid when pages is closed
		reader.Go(func() {
			defer close(pages)
			var page []*client.Document
			var at []byte // where it begins
			for e.next(ctx, it) {
				page = append(page, it.Document())
				next := it.Cursor()
				if bytes.Equal(next, at) && it.More() {
					continue // there is more of this page
				}
				select {
				case pages <- page:
				case <-ctx.Done():
					failed = ctx.Err()
					return
				}
				page, at = nil, next
			}
			failed = it.Err()
		})
		for page := range pages {
			for _, d := range page {
				if !yield(d, nil) {
					return
				}
			}
		}
		if failed != nil {
			yield(nil, failed)
		}
	}
}

// iterator reads the collection in insertion order if it has one, or else by ID.
func (e *exportRun) iterator(read []client.ReadOption) *client.Iterator {
	if e.ordered {
		return e.coll.FindIterator(nil, read...)
	}
	return e.coll.Iterator(read...)
}

// next steps to the next document, and asks for it again while servers do not answer.
func (e *exportRun) next(ctx context.Context, it *client.Iterator) bool {
	err := e.ask(ctx, func() error {
		it.Resume()
		it.Next(ctx)
		return it.Err()
	})
	return err == nil && it.Document() != nil
}

// ask calls fn, and again while servers do not answer. Before they have answered anything, somebody may wait
// at a prompt, and hears of it at once.
func (e *exportRun) ask(ctx context.Context, fn func() error) error {
	var silent time.Time // since when
	for {
		err := fn()
		switch {
		case err == nil:
			e.answered = true
			if !silent.IsZero() {
				e.report("%s: the export has resumed", e.coll.Name())
			}
			return nil
		case !e.answered || !errors.Is(err, client.ErrUnavailable) || ctx.Err() != nil:
			return err
		case silent.IsZero():
			silent = time.Now()
			e.report("%s: retrying for up to %s: %s", e.coll.Name(), display.Duration(exportRetryLimit), exit.OneLine(err))
		case time.Since(silent) > exportRetryLimit:
			return err
		}
		if !router.Pause(ctx, 100*time.Millisecond) {
			return err
		}
	}
}
