package feed

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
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
