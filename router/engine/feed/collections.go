package feed

import (
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// Names is a set of collections that one reader follows for many subscribers. It must not change while in use.
type Names map[string]bool

// Step takes some collections from one timestamp to a later one.
type Step struct {
	Until hlc.Timestamp
	// Events are the changes of documents, with pre-images, in whole commits.
	Events []Event
	// Unknown are the collections whose events do not add up to their state at Until: the name has changed
	// hands or is about to, the history has expired, or a commit or a pre-image is too large.
	Unknown Names
	More    bool // Until is in the past
}

// Now returns a timestamp that includes every acknowledged write, and that every later catalog change follows.
func (r *Reader) Now(ctx context.Context) (hlc.Timestamp, *api.Error) {
	from, e := r.newWatch(&api.WatchRequest{}, nil).begin(ctx)
	r.Opts.Clock.Observe(from.Time)
	return from.Time, e
}

// Await returns when the collections may have changed after a step's timestamp, or when ctx ends.
func (r *Reader) Await(ctx context.Context, names Names, after hlc.Timestamp) {
	r.await(ctx, feedScope{Names: &names}, after)
}

// Step reads the changes after a timestamp that Now or an earlier step has returned. It does not wait for any.
func (r *Reader) Step(ctx context.Context, names Names, after hlc.Timestamp) (Step, *api.Error) {
	w := r.newWatch(&api.WatchRequest{Before: true, MaxEvents: maxWatchEvents}, nil)
	w.scope.Names = &names
	b, more, e := w.readOwn(ctx, fsm.AfterChanges(after))
	switch {
	case e != nil && e.Code == api.CodeHistoryExpired:
		now, e := r.Now(ctx)
		return Step{Until: now, Unknown: names}, e
	case e != nil:
		return Step{}, e
	case b.Split:
		return Step{Until: b.Until.Time, Unknown: names, More: true}, nil
	}
	step := Step{Until: b.Until.Time, Unknown: Names{}, More: more}
	// A change after Until counts too: the groups omit the last events of a collection that is gone.
	for _, c := range api.ChangesAfter(r.Opts.Placement.View().Journal.Changes, uint64(after)) {
		if c.What != api.CatalogAltered || c.From != "" {
			step.Unknown[c.Collection.Name], step.Unknown[c.From] = true, true
		}
	}
	step.Events = b.Events[:0]
	for _, event := range b.Events {
		if event.Before.Version != 0 && len(event.Before.Body) == 0 {
			step.Unknown[event.Name] = true
		} else if event.Catalog == nil {
			step.Events = append(step.Events, event)
		}
	}
	if len(step.Events) > 0 { // so the groups were read
		r.NoteClosed(step.Until)
	}
	return step, nil
}

// scope returns the scope of the collections. Nil stands for all but the system database.
func (n Names) scope() feedScope {
	if n == nil {
		return feedScope{}
	}
	return feedScope{Names: &n}
}

// AwaitNames is Await for ReadNames.
func (r *Reader) AwaitNames(ctx context.Context, names Names, after hlc.Timestamp) {
	r.await(ctx, names.scope(), after)
}

// ReadNames is Watch for several collections, or for all if names is nil. It does not wait.
func (r *Reader) ReadNames(ctx context.Context, names Names, req *api.WatchRequest) (*Page, *api.Error) {
	w := r.newWatch(req, nil)
	w.scope = names.scope()
	return w.page(ctx)
}

// AwaitIDs returns when some collections or the catalog may have changed after a timestamp, or after a wait.
func (r *Reader) AwaitIDs(ctx context.Context, v *placement.View, of []placement.CollectionID, after hlc.Timestamp, wait time.Duration) {
	r.awaitChanged(ctx, v, of, after, wait)
}

// CloseCatalog returns the present timestamp, and a view that has every change of the catalog up to it.
func (r *Reader) CloseCatalog(ctx context.Context) (hlc.Timestamp, *placement.View, *api.Error) {
	now := r.Opts.Clock.Now()
	if _, e := r.closeJournal(ctx, now); e != nil {
		return 0, nil, e
	}
	v, err := r.Opts.Placement.Refresh(ctx) // the journal has no indexes
	if err != nil {
		return 0, nil, r.ToReadError(err, router.Subject{})
	}
	return now, v, nil
}

// ReadIDs is Changes for some collections, whatever their names and policies are. The request needs To.
func (r *Reader) ReadIDs(ctx context.Context, of []placement.CollectionID, req *api.ChangesRequest) (*api.ChangesPage, *api.Error) {
	q := fsm.ChangesQuery{Of: of, From: fsm.AfterChanges(hlc.Timestamp(req.After)), To: hlc.Timestamp(req.To)}
	var backoff router.Backoff
	for {
		v, e := r.ReadyView()
		if e == nil && len(req.From) > 0 {
			q.From, e = decodeToken(v, req.From)
		}
		if e != nil {
			return nil, e
		}
		limit, groups := int(req.MaxChanges), len(v.Groups)
		q.Epoch, q.Limit, q.MaxBytes = v.Epoch, limit/groups+8, max(int(req.MaxBytes)/groups, 1)
		var pages []*fsm.ChangesPage
		if len(of) > 0 {
			pages, e = r.groupChanges(ctx, v, &changesRequest{ChangesQuery: q}, router.Subject{Collection: "changes"})
		}
		if e == nil {
			page, _, _ := mergeChanges(v, pages, req, q, limit)
			return page, nil
		}
		if !r.RefreshStale(ctx, e, false, &backoff) {
			return nil, e
		}
	}
}
