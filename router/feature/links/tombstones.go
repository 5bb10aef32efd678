package links

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/merge"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// A tombstone is removed when
//
//   - every target has passed it, so none needs it for a later snapshot; and
//   - every source has sent it, so none has an older state of the document left to send.
//
// A peer that is away therefore delays the removal, as does a dropped link until its cluster is forgotten.

// collectEvery is the longest interval between searches for tombstones.
const collectEvery = time.Minute

func (r *runner) collectTombstones(ctx context.Context) error {
	every := collectEvery
	for i := range r.links.All {
		every = min(every, maxAbsence(&r.links.All[i])/2)
	}
	for router.Pause(ctx, every) {
		if err := r.collectOnce(ctx); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// horizon returns the timestamp up to which all targets have passed the states.
func (r *runner) horizon(ctx context.Context) (uint64, error) {
	horizon := r.now()
	for i := range r.links.All {
		var peer peerRecord
		switch link := &r.links.All[i]; {
		case link.Spec.Exact:
		case link.State == placement.LinkDropped:
			return 0, nil
		case link.Outgoing && link.Exists():
			if _, err := r.load(ctx, linkPrefix(link)+"peer", &peer); err != nil {
				return 0, err
			}
			horizon = min(horizon, peer.Passed)
		}
	}
	return horizon, nil
}

func (r *runner) collectOnce(ctx context.Context) error {
	horizon, err := r.horizon(ctx)
	before := horizon
	if mutant.On(mutant.LinkTombstoneEarly) {
		before = r.now()
	}
	if err != nil || before == 0 {
		return err
	}
	find := api.FindRequest{Collection: api.LinkStates, Limit: batchDocs, Filter: encode(map[string]any{"deleted": map[string]any{"$lte": before}})}
	for {
		page, err := r.db.Find(ctx, &find)
		if err != nil || len(page.Docs) == 0 && len(page.Cursor) == 0 {
			return err
		}
		if err := r.turn.Do(ctx, func() error { return r.collect(ctx, page.Docs, horizon) }); err != nil || len(page.Cursor) == 0 {
			return err
		}
		find.Cursor = page.Cursor
	}
}

// collect removes those of some tombstones that no cluster needs.
func (r *runner) collect(ctx context.Context, found []api.Document, horizon uint64) error {
	b := r.newBatch()
	var keys []string
	for i := range found {
		keys = append(keys, found[i].ID)
	}
	if err := b.load(ctx, keys); err != nil {
		return err
	}
	for i := range found {
		var stable merge.Clock
		e, storedAt := b.entries[found[i].ID], found[i].UpdatedAt
		if e.storedAt != storedAt || e.Oversize || r.progress.through() < e.accounted { // the capture would record its last writes again
			continue
		}
		if storedAt <= horizon && r.sourcesHave(e) {
			stable = e.state.Clock()
		}
		if e.state.Collectable(stable) {
			b.change(found[i].ID, b.newGroup()).remove = true
		}
	}
	if len(b.changed) == 0 {
		return nil
	}
	return b.commit(ctx)
}

// sourcesHave reports whether every source of a collection has sent a tombstone, in a page that is not read again.
func (r *runner) sourcesHave(e *entry) bool {
	for i := range r.links.All {
		link := &r.links.All[i]
		if _, covered := link.Settings(e.Collection); !covered || link.Outgoing || !link.Merges() {
			continue
		}
		// A retry may apply a tombstone before an older state of its document, which stays parked.
		pull := r.progress.Pulls[linkPrefix(link)]
		if !slices.Contains(e.Holders, link.Cluster) || pull.Contact < e.storedAt || pull.Parked > 0 {
			return false
		}
	}
	return true
}
