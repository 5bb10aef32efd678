// Package follow runs the background jobs that follow the change feed of a collection: sinks, materialized views
// and triggers. It reads from a position, adds previous versions that the feed has cut, keeps the history lease at the
// stored position, and measures the lag. A feature supplies the transaction that stores its work with the position.
package follow

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// pollTime is the longest wait of one read.
	pollTime = time.Minute
	// MaxBatchBytes and MaxBatchEvents end a batch that is collected from several pages.
	MaxBatchBytes  = 16 << 20
	MaxBatchEvents = 100_000
	// collectRound is how often a batch that is being collected checks whether it is urgent.
	collectRound = time.Second
	// minRetry is the shortest pause after a failure.
	minRetry = 100 * time.Millisecond
	// maxReads bounds the attempts to read one page while the catalog changes.
	maxReads = 20
)

// Position is where a feed goes on.
type Position struct {
	Time  uint64 // every change up to it is processed
	Token []byte // empty: after Time
}

// Reader reads a page of a feed, with the permissions of the follower's owner. It fails unless the owner may read all
// documents afterwards.
type Reader func(context.Context, api.WatchRequest) (*feed.Page, error)

// Follower is one attempt of a job to follow a feed.
type Follower struct {
	Read Reader
	// Commit processes a batch, and stores the position after it. It must fail if another runner has moved the stored
	// position. It returns the timestamp from which on the stored position needs history, also after an error.
	Commit func(context.Context, *feed.Page) (stored uint64, err error)
	Lease  *Lease

	// Previous reads previous versions that did not fit into their events. Nil means that events need none. An event
	// stays Cut only if its previous version is gone.
	Previous *engine.Session
	// Collect is how long a batch grows after its first event. Rest is the pause after catching up.
	Collect, Rest time.Duration
	// Urgent reports that a batch may grow for only one collectRound. It is required with Collect.
	Urgent func() bool
	// SaveEvery is how often an idle follower stores its position, so that the lease advances.
	SaveEvery time.Duration
	// Failing says that the stored position has an error. The first batch is then committed even if it is empty.
	Failing bool
}

// Run follows the feed until an error occurs.
func (f *Follower) Run(ctx context.Context, from Position) error {
	savedAt := time.Now()
	for due := f.Failing; ; due = time.Since(savedAt) >= f.SaveEvery {
		wait := min(pollTime, f.SaveEvery)
		if due {
			wait = 0
		}
		batch, err := f.collect(ctx, from, wait)
		if err != nil {
			return err
		}
		if len(batch.Events) > 0 || due {
			stored, err := f.Commit(ctx, batch)
			if f.Lease.Advance(stored); err != nil {
				return err
			}
			savedAt = time.Now()
		}
		from = Position{batch.Time, batch.Until}
		if !batch.More && f.Rest > 0 {
			router.Pause(ctx, f.Rest)
		}
	}
}

// collect waits for events, and then reads on until the batch is old or large enough.
func (f *Follower) collect(ctx context.Context, from Position, wait time.Duration) (*feed.Page, error) {
	batch, err := f.page(ctx, from, wait)
	if err != nil || len(batch.Events) == 0 {
		return batch, err
	}
	began := time.Now()
	end, size := began.Add(f.Collect), sizeOf(batch.Events)
	for time.Until(end) >= time.Millisecond && size < MaxBatchBytes && len(batch.Events) < MaxBatchEvents {
		if time.Since(began) >= collectRound && f.Urgent() {
			break
		}
		page, err := f.page(ctx, Position{batch.Time, batch.Until}, min(time.Until(end), collectRound))
		if err != nil {
			return batch, ctx.Err() // the next read fails again, as after a drop
		}
		size += sizeOf(page.Events)
		page.Events, page.Provenance = append(batch.Events, page.Events...), append(batch.Provenance, page.Provenance...)
		batch = page
	}
	return batch, nil
}

func sizeOf(events []api.FeedEvent) (size int) {
	for i := range events {
		size += len(events[i].Doc.Body) + len(events[i].Was.Body)
	}
	return size
}

func (f *Follower) page(ctx context.Context, from Position, wait time.Duration) (*feed.Page, error) {
	page, err := f.read(ctx, api.WatchRequest{From: from.Token, After: from.Time, Before: f.Previous != nil, WaitMillis: uint32(wait.Milliseconds())})
	if err != nil {
		return nil, err
	}
	for i := 0; i < len(page.Events) && f.Previous != nil; i++ {
		if err := Uncut(ctx, f.Previous, &page.Events[i]); err != nil {
			return nil, err
		}
	}
	return page, nil
}

// read repeats a read during which the catalog has changed. The owner may have been restricted for a part of it, and
// the feed then omits changes without an error.
func (f *Follower) read(ctx context.Context, req api.WatchRequest) (*feed.Page, error) {
	catalog := f.Lease.Engine.Opts.Placement
	for range maxReads {
		before := catalog.View()
		page, err := f.Read(ctx, req)
		if err = cmp.Or(ctx.Err(), err); err != nil { // without a context, the feed returns empty pages at once
			return nil, err
		}
		if after := catalog.View(); after.Catalog == before.Catalog || len(after.Users)+len(after.Providers) == 0 {
			return page, nil
		}
		req.WaitMillis = 0
	}
	return nil, api.Refuse(api.CodeUnavailable, "the catalog changed during each of %d reads of the feed (retry)", maxReads)
}

// Uncut reads the previous version of an event that is Cut. The event stays Cut if that version is gone.
func Uncut(ctx context.Context, s *engine.Session, event *api.FeedEvent) error {
	if !event.Cut {
		return nil
	}
	docs, err := s.Backend().Get(ctx, event.Collection, []string{event.Doc.ID}, hlc.Timestamp(event.Time-1))
	switch code := router.CodeOf(err); {
	case code == api.CodeHistoryExpired, code == api.CodeCollectionNotFound:
	case err != nil:
		return err
	case docs[0] != nil: // or it was erased
		event.Was, event.Cut = *docs[0], false
	}
	return nil
}

// Lag returns the timestamp up to which a position has every change, and the age of the first change that it lacks.
// The age is 0 only if there is none.
func Lag(ctx context.Context, read Reader, at Position, clock *hlc.Clock) (reached uint64, age time.Duration, err error) {
	for {
		page, err := read(ctx, api.WatchRequest{From: at.Token, After: at.Time, NoBody: true, MaxEvents: 1})
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return 0, 0, err
		}
		if len(page.Events) > 0 {
			oldest := page.Events[0].Time
			return oldest - 1, Age(oldest, clock), nil
		}
		if !page.More { // a page may end before the first change
			return page.Time, 0, nil
		}
		at = Position{page.Time, page.Until}
	}
}

// Age returns how long ago a timestamp was, and at least a millisecond.
func Age(at uint64, clock *hlc.Clock) time.Duration {
	return max(clock.Now().Time().Sub(hlc.Timestamp(at).Time()), time.Millisecond)
}

// RetryDelay returns the pause before the next attempt: about as long as the failure has lasted, up to a limit.
func RetryDelay(failingFor, limit time.Duration) time.Duration {
	delay := min(max(failingFor, minRetry), limit)
	return delay/2 + rand.N(delay/2)
}
