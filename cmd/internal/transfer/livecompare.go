package transfer

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	driver "go.mongodb.org/mongo-driver/v2/bson"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/series"
)

// liveDifference is how a document of the target differs from the source.
type liveDifference string

const (
	missingInTarget liveDifference = "missing in the target"
	differsInTarget liveDifference = "differs from the source"
	extraInTarget   liveDifference = "exists only in the target"
)

// maxDifferences bounds the IDs that the comparison keeps for one collection. It only counts the others.
const maxDifferences = 250_000

func (p *livePart) addDifference(id string, d liveDifference) {
	if len(p.differences) < maxDifferences {
		p.differences[id] = d
	} else {
		p.unlisted++
	}
}

// compare reads a collection on both sides and records the differences. It does not repair them, because an
// application may already write to the target. The exception is a document that the target expired too early.
func (m *liveCopy) compare(ctx context.Context, p *livePart) error {
	p.differences, p.unlisted = map[string]liveDifference{}, 0
	if p.isSeries() && !m.once { // no event would explain a difference
		return nil
	}
	cur, err := m.from.documents(ctx, p.liveCollection, nil, false)
	if err != nil {
		return err
	}
	defer cur.Close(context.WithoutCancel(ctx))
	var last liveKey
	var shared uint64 // IDs that both sides have
	for {
		documents, err := m.nextDocuments(ctx, p, cur, &last)
		if err != nil {
			return err
		}
		if len(documents) == 0 {
			break
		}
		n, err := m.compareBatch(ctx, p, documents)
		if err != nil {
			return err
		}
		shared += n
		m.compared.Add(int64(len(documents)))
	}
	total, err := m.store(p).Count(ctx)
	if err == nil && total != shared && !p.isSeries() { // the source may have expired documents since an earlier run
		err = m.onlyInTarget(ctx, p, func(ids []string) error {
			for _, id := range ids {
				p.addDifference(id, extraInTarget)
			}
			return nil
		})
	}
	if err != nil && !exit.HasCode(err, api.CodeCollectionNotFound) {
		return err
	}
	if len(p.state.TTL) == 0 {
		return nil
	}
	// The next run records the TTL indexes that are still active. wantedIndexes needs the list in this one.
	state := p.state
	state.TTL = nil
	_, err = m.db.Collection(LiveStates).Put(ctx, m.id+"/"+p.name, state)
	return err
}

// compareBatch returns how many of the documents have an ID that the target has too.
func (m *liveCopy) compareBatch(ctx context.Context, p *livePart, documents []driver.Raw) (shared uint64, err error) {
	var items, expired []importItem
	for _, d := range documents {
		item, ok, err := m.convert(ctx, p, d)
		if err != nil {
			return 0, err
		}
		if ok {
			items = append(items, item)
		}
	}
	if len(items) == 0 {
		return 0, nil
	}
	stored, err := m.worker(ctx, p).read(ctx, items)
	if exit.HasCode(err, api.CodeCollectionNotFound) {
		stored = make([]doc.Raw, len(items))
	} else if err != nil {
		return 0, err
	}
	for i, item := range items {
		if stored[i] != nil {
			shared++
		}
		switch {
		case bytes.Equal(p.comparable(stored[i]), p.comparable(doc.Shown(item.body))), m.isRejected(p, item.id):
		case stored[i] != nil:
			p.addDifference(item.id, differsInTarget)
		case p.mayHaveExpired(item.body):
			expired = append(expired, item)
		default:
			p.addDifference(item.id, missingInTarget)
		}
	}
	return shared + uint64(len(expired)), m.applyItems(ctx, p, expired, nil)
}

// comparable sorts the metaField of a time series, which MongoDB leaves unsorted after an update.
func (c liveCollection) comparable(body doc.Raw) doc.Raw {
	if !c.isSeries() {
		return body
	}
	meta, hasMeta := c.options.Lookup("timeseries", "metaField").StringValueOK()
	if sorted := series.WithSortedMeta(body, meta); hasMeta && sorted != nil {
		return sorted
	}
	return body
}

// onlyInTarget calls visit with batches of the IDs that the target has and the source lacks.
func (m *liveCopy) onlyInTarget(ctx context.Context, p *livePart, visit func(ids []string) error) error {
	var keys []liveKey
	extra := map[string]bool{}
	flush := func() error {
		err := m.from.find(ctx, p.liveCollection, keys, true, func(d driver.Raw) {
			id, _ := keyOfDocument(d).id()
			delete(extra, id)
		})
		if err == nil && len(extra) > 0 {
			err = visit(slices.Collect(maps.Keys(extra)))
		}
		keys = keys[:0]
		clear(extra)
		return err
	}
	for d, err := range m.store(p).Scan(ctx, client.NoBody()) {
		if err != nil {
			return err
		}
		key, err := keyOfID(d.ID)
		if err != nil {
			return err
		}
		keys, extra[d.ID] = append(keys, key), true
		if len(keys) == importBatchDocs {
			if err := flush(); err != nil {
				return err
			}
		}
	}
	if len(keys) == 0 {
		return nil
	}
	return flush()
}

func (m *liveCopy) reportDifferences() error {
	for _, p := range m.sorted() {
		for _, id := range slices.Sorted(maps.Keys(p.differences)) {
			key, err := keyOfID(id)
			if err != nil {
				return err
			}
			if err := p.run.refuse(&p.run.conflicts, 0, record{bson: key}.text(), fmt.Errorf("_id %s: %s", key, p.differences[id])); err != nil {
				return err
			}
		}
	}
	return nil
}
