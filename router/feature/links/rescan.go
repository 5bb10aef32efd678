package links

import (
	"context"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/merge"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// rescan compares collections with their states at progress.Captured, and records the differences as writes.
// It serves a new link, lost history, and a name that a drop or a rename has given other documents.
type rescan struct {
	Coverage coverage `json:"coverage"`
	Existing bool     `json:"existing"` // documents without a state are older than the link
	// It first reads the documents of each collection, and then the states to find the deleted ones.
	Deletes bool   `json:"deletes"`
	Name    string `json:"name"` // of the collection that Cursor belongs to, or that was completed last
	Cursor  []byte `json:"cursor"`
}

// scanStep records one page of the scan.
func (b *batch) scanStep(ctx context.Context) (err error) {
	scan := *b.progress.Scan
	b.progress.Scan = &scan
	if !scan.Deletes && len(scan.Cursor) == 0 {
		scan.Name = b.r.nextCollection(&scan)
		scan.Deletes = scan.Name == ""
	}
	if scan.Deletes {
		err = b.scanStates(ctx, &scan)
	} else {
		err = b.scanDocuments(ctx, &scan)
	}
	if err != nil {
		return err
	}
	if scan.Deletes && len(scan.Cursor) == 0 {
		b.progress.Scan = nil
	}
	return b.commit(ctx)
}

func (r *runner) nextCollection(scan *rescan) string {
	for c := range r.view().Collections.Prefixed("") {
		if c.Name > scan.Name && scan.Coverage.has(c.Name) && whyNotReplicated(r.e.CopyRules(), c) == "" {
			return c.Name
		}
	}
	return ""
}

func (b *batch) scanDocuments(ctx context.Context, scan *rescan) error {
	at := b.progress.Captured
	docs, cursor, err := b.r.scanPage(ctx, api.ScanRequest{Collection: scan.Name, AtTime: at, Cursor: scan.Cursor, AnyOrder: true})
	if err != nil && router.CodeOf(err) != api.CodeCollectionNotFound { // the feed has a later creation or drop
		return err
	}
	scan.Cursor = cursor
	keys := make([]string, len(docs))
	for i := range docs {
		keys[i] = stateKey(scan.Name, docs[i].ID)
	}
	if err := b.load(ctx, keys); err != nil {
		return err
	}
	for i, d := range docs {
		write := merge.Write{Dot: merge.Dot{Time: at}, Body: d.Body}
		if scan.Existing && b.entries[keys[i]].state.IsZero() {
			write.Time, write.Existing = d.UpdatedAt, true
		}
		b.record(keys[i], scan.Name, d.ID, write, at, b.newGroup())
	}
	return nil
}

func (b *batch) scanStates(ctx context.Context, scan *rescan) error {
	req := api.ScanRequest{Collection: api.LinkStates, Cursor: scan.Cursor, AnyOrder: true}
	if !scan.Coverage.All && len(scan.Coverage.Names) == 1 {
		req.Prefix = collectionPrefix(scan.Coverage.Names[0])
	}
	records, cursor, err := b.r.scanPage(ctx, req)
	if err != nil {
		return err
	}
	scan.Cursor = cursor
	at := b.progress.Captured
	ids := map[string][]string{}
	dropped := map[string]uint64{}
	droppedAt := func(name string) uint64 {
		if _, known := dropped[name]; !known {
			dropped[name] = copyDroppedAt(b.r.view(), name)
		}
		return dropped[name]
	}
	for i := range records {
		e, err := entryOf(&records[i])
		if err != nil {
			return err
		}
		switch {
		case !scan.Coverage.has(e.Collection) || e.accounted >= at:
		case e.state.Body() != nil || e.Oversize:
			b.entries[records[i].ID], ids[e.Collection] = e, append(ids[e.Collection], string(e.ID))
		case e.state.Clock()[b.r.cluster] != 0 && e.accounted < droppedAt(e.Collection):
			// This cluster's deletes were dropped with the copy. Release 0.3.0 has recorded drops as such deletes.
			b.entries[records[i].ID] = e
			b.forget(records[i].ID)
		}
	}
	for collection, ids := range ids {
		docs, err := b.r.db.Get(ctx, collection, ids, hlc.Timestamp(at))
		if err != nil && router.CodeOf(err) != api.CodeCollectionNotFound {
			return err
		}
		for i, id := range ids {
			key := stateKey(collection, id)
			switch {
			case err == nil && docs[i] != nil:
			case b.entries[key].accounted < droppedAt(collection):
				b.forget(key)
			default:
				b.record(key, collection, id, merge.Write{Dot: merge.Dot{Time: at}}, at, b.newGroup())
			}
		}
	}
	return nil
}

// copyDroppedAt returns a timestamp before which the states of a name are those of a copy that was dropped,
// renamed or replaced while no outgoing link covered it, or 0. Its missing documents are no deletes: as
// tombstones they would empty the cluster that the copy came from, once a link goes there.
func copyDroppedAt(v *placement.View, name string) uint64 {
	if mutant.On(mutant.LinkDropDeletes) {
		return 0
	}
	isCopy := false
	linked := uint64(math.MaxUint64) // since when an outgoing link covers the name
	for i := range v.Links.All {
		link := &v.Links.All[i]
		if _, covered := link.Settings(name); !covered {
			continue
		}
		isCopy = isCopy || !link.Outgoing
		if link.Exists() && link.Outgoing {
			linked = min(linked, link.ID.Time)
		}
	}
	replaces := func(c api.CatalogChange) bool {
		return c.From == name || c.Collection.Name == name && (c.What == api.CatalogDropped || c.From != "")
	}
	if !isCopy || slices.ContainsFunc(v.Journal.Since(linked), replaces) {
		return 0
	}
	if c, exists := v.Collection(name); exists {
		return max(c.CreatedAt, c.NamedAt)
	}
	return math.MaxUint64
}

// forget removes a state without a tombstone, so that the next snapshot of a source brings the document back.
func (b *batch) forget(key string) {
	e := b.change(key, b.newGroup())
	e.remove = true
	if e.Oversize {
		b.progress.Oversize--
	}
}
