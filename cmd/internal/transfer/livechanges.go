package transfer

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	driver "go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
	mongodb "github.com/impossibledb/idb/router/protocol/mongo"
)

// liveChange is what has become of one document.
type liveChange struct {
	part *livePart
	item importItem // without a body the document is deleted
	// reread, if not nil, says that the event does not tell the document's state, so the source is queried.
	reread liveKey
	order  int // of the document's first change in its batch
}

// lateChange is a write that failed because another document holds its value in a unique index. Documents arrive
// in their current state, so the change that frees the value can follow later.
type lateChange struct {
	liveChange
	batch int              // the number of the batch with its event
	token []byte           // a stream that resumes here delivers the event again
	until driver.Timestamp // every change that can free the value precedes this time
	final bool             // if it fails again at until, it is rejected
}

// liveBatch are changes that are written together: of each document the last one.
type liveBatch struct {
	of      map[string]liveChange // by collection and ID
	size    int
	changes int
}

func (b *liveBatch) add(c liveChange) {
	if b.of == nil {
		b.of = map[string]liveChange{}
	}
	key := c.part.name + "\x00" + c.item.id
	b.changes++
	c.order = cmp.Or(b.of[key].order, b.changes)
	b.of[key] = c
	b.size += len(c.item.body) + len(c.reread)
}

// follow applies changes until ctx ends or, with catchUp, until it has applied all that precede the call.
// It retries for m.timeout while the source is unreachable.
func (m *liveCopy) follow(ctx context.Context, catchUp bool) error {
	var until driver.Timestamp
	err := m.retry(ctx, func(ctx context.Context) (err error) {
		until, err = m.from.now(ctx)
		return err
	})
	if err != nil {
		return err
	}
	pause := time.Second
	if catchUp {
		pause /= 10
	}
	for failing := (time.Time{}); ; {
		stream, err := m.from.changes(ctx, m.mark.Token, driver.Timestamp{T: m.mark.Seconds, I: m.mark.Counter}, pause)
		if err == nil {
			failing = time.Time{}
			err = m.take(ctx, stream, until, catchUp)
			_ = stream.Close(context.WithoutCancel(ctx))
		}
		switch {
		case errors.Is(err, errCaughtUp):
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil: // the stream has ended with its database, and the next one goes on
			continue
		}
		if err := m.again(ctx, err, &failing); err != nil {
			return err
		}
	}
}

// errCaughtUp ends a stream that has reached the time that it was opened for.
var errCaughtUp = errors.New("caught up")

// take applies the changes of one stream. It returns nil when the stream has ended.
func (m *liveCopy) take(ctx context.Context, stream *mongo.ChangeStream, until driver.Timestamp, catchUp bool) error {
	m.position = m.mark.Token
	for key, c := range m.late {
		c.token = m.position
		m.late[key] = c
	}
	lastBatch := math.MaxInt // with an event before until
	for first := true; ; first = false {
		var batch liveBatch
		empty := false
		for batch.size < importBatchBytes && len(batch.of) < importBatchDocs {
			if !stream.TryNext(ctx) {
				if err := stream.Err(); err != nil {
					return m.from.explain(err)
				}
				empty = true
				break
			}
			var e liveEvent
			if err := stream.Decode(&e); err != nil {
				return err
			}
			m.behind.Store(max(0, time.Now().Unix()-int64(e.At.T)))
			if err := m.event(ctx, &e, &batch); err != nil {
				return err
			}
			if stream.RemainingBatchLength() == 0 {
				break
			}
		}
		if err := m.apply(ctx, &batch); err != nil {
			return err
		}
		token := stream.ResumeToken()
		at, hasTime := timeOfToken(token)
		// Any number of events can share a cluster time, so a token of that time does not prove that all have
		// arrived. Neither does an empty first batch, which mongos returns without waiting for the shards.
		drained := empty && !first && stream.ID() != 0
		reached := func(t driver.Timestamp) bool { return hasTime && at.After(t) || drained && (!hasTime || at.Equal(t)) }
		if reached(until) {
			lastBatch = min(lastBatch, m.batches)
		}
		m.batches++
		if err := m.overcome(ctx, reached); err != nil {
			return err
		}
		// A busy source can keep some document late at all times, so progress must not wait for none to be.
		oldest := lateChange{batch: math.MaxInt}
		if token != nil {
			m.position = slices.Clone(token)
			oldest.token = m.position
		}
		for _, c := range m.late {
			if c.batch < oldest.batch {
				oldest = c
			}
		}
		if oldest.token != nil {
			m.mark.Token = oldest.token
			pause := time.Second
			if len(batch.of) == 0 {
				pause = time.Minute
			}
			if time.Since(m.saved) > pause {
				if err := m.save(ctx); err != nil {
					return err
				}
			}
		}
		if empty {
			m.behind.Store(0)
		}
		if oldest.batch > lastBatch {
			if catchUp {
				return errCaughtUp
			}
			if err := m.settle(ctx); err != nil {
				return err
			}
		}
		if empty && stream.ID() == 0 {
			return nil
		}
	}
}

// event puts a change into the batch, or does what no batch can.
func (m *liveCopy) event(ctx context.Context, e *liveEvent, batch *liveBatch) error {
	name, err := mongodb.CollectionName(e.Of.Database, e.Of.Collection)
	if e.Kind == "dropDatabase" {
		name, err = e.Of.Database+".", nil
	}
	ignored := err != nil || ownDatabaseOf(e.Of.Database) || strings.HasPrefix(e.Of.Collection, "system.")
	if e.Kind != "rename" && (ignored || e.Kind != "dropDatabase" && !m.wanted(name)) { // $out renames a collection of its own
		return nil
	}
	p := m.parts[name]
	if e.Type != "" && e.Type != "collection" || e.Details.ViewOn != "" {
		m.settled = false
		return nil
	}
	switch e.Kind {
	case "insert", "update", "replace", "delete":
		if p == nil {
			if p, err = m.created(ctx, e.Of.Database, e.Of.Collection, name); err != nil {
				return err
			}
		}
		m.changes.Add(1)
		p.unsettled = p.unsettled || len(p.problems) > 0
		key := keyOfDocument(e.Key)
		id, _ := key.id()
		delete(p.differences, id)
		// A documentKey with a shard key identifies the document on one shard only. When the shard key changes,
		// the insert on the new shard can precede the delete on the old one, and lookups by the old key fail.
		if e.Document == nil || len(key) != len(e.Key) {
			batch.add(liveChange{part: p, item: importItem{id: id}, reread: key})
			return nil
		}
		item, ok, err := m.convert(ctx, p, slices.Clone(e.Document))
		if ok {
			batch.add(liveChange{part: p, item: item})
		} else { // an earlier change must not clear the rejection
			delete(batch.of, p.name+"\x00"+id)
			delete(m.late, p.name+"\x00"+id)
		}
		return err
	}
	// The others are about whole collections, and have to find what came before them.
	if err := m.apply(ctx, batch); err != nil {
		return err
	}
	*batch = liveBatch{}
	m.settled = false
	switch e.Kind {
	case "create":
		if p == nil {
			p, err = m.created(ctx, e.Of.Database, e.Of.Collection, name)
			if err == nil && m.fromIDB { // an undropped collection has documents
				err = m.copyWhole(ctx, p)
			}
		}
	case "createIndexes", "dropIndexes", "modify":
		if p != nil {
			p.unsettled = true
		}
		if p != nil && e.Kind == "modify" {
			err = m.modified(ctx, p)
		}
	case "drop":
		if p == nil {
			return m.dropView(ctx, name)
		}
		err = m.dropped(ctx, p)
	case "dropDatabase":
		for _, p := range m.sorted() {
			if p.database == e.Of.Database && err == nil {
				err = m.dropped(ctx, p)
			}
		}
	case "rename":
		return m.renamed(ctx, p, e)
	}
	return err
}

// created begins to copy a collection that the server has made since the copy began. All its documents come as
// changes, so with --replace none that is here already may stay.
func (m *liveCopy) created(ctx context.Context, database, collection, name string) (*livePart, error) {
	made := liveCollection{database: database, collection: collection, name: name, kind: "collection"}
	if m.replace {
		if err := m.dropped(ctx, &livePart{liveCollection: made}); err != nil {
			return nil, err
		}
	}
	p := m.add(made, liveState{Copied: true})
	return p, m.takeOver(ctx, p)
}

func (m *liveCopy) modified(ctx context.Context, p *livePart) error {
	list, err := m.from.collections(ctx, func(name string) bool { return name == p.name })
	if len(list) == 0 {
		return err
	}
	return m.followCap(ctx, list[0])
}

func (m *liveCopy) dropped(ctx context.Context, p *livePart) error {
	if p == nil {
		return nil
	}
	if err := m.db.DropCollection(ctx, p.name); err != nil && !exit.HasCode(err, api.CodeCollectionNotFound) {
		return err
	}
	delete(m.parts, p.name)
	maps.DeleteFunc(m.late, func(_ string, c lateChange) bool { return c.part == p })
	if err := m.forgetRejections(ctx, p); err != nil {
		return err
	}
	return m.forget(ctx, p.name)
}

// renamed copies a collection again under its new name. The changes to come find it newer than they are, as
// after any other copy.
func (m *liveCopy) renamed(ctx context.Context, p *livePart, e *liveEvent) error {
	if err := m.dropped(ctx, p); err != nil {
		return err
	}
	name, err := mongodb.CollectionName(e.To.Database, e.To.Collection)
	if err != nil || !m.wanted(name) || ownDatabaseOf(e.To.Database) || strings.HasPrefix(e.To.Collection, "system.") {
		return nil
	}
	if err := m.dropped(ctx, m.parts[name]); err != nil {
		return err
	}
	next := m.add(liveCollection{database: e.To.Database, collection: e.To.Collection, name: name, kind: "collection"}, liveState{})
	if err := m.takeOver(ctx, next); err != nil {
		return err
	}
	return m.copyWhole(ctx, next)
}

// apply writes a batch, and retries the late changes that it does not supersede.
func (m *liveCopy) apply(ctx context.Context, batch *liveBatch) error {
	of := map[*livePart][]liveChange{}
	for _, c := range batch.of {
		of[c.part] = append(of[c.part], c)
	}
	for key, c := range m.late {
		if _, newer := batch.of[key]; !newer {
			of[c.part] = append(of[c.part], c.liveChange)
		}
	}
	late := map[string]lateChange{}
	for p, changes := range of {
		slices.SortFunc(changes, func(a, b liveChange) int { return a.order - b.order }) // for insertion order
		items, err := m.resolve(ctx, p, changes)
		if err != nil {
			return err
		}
		err = m.applyItems(ctx, p, items, func(item importItem) bool {
			key := p.name + "\x00" + item.id
			late[key] = m.late[key]
			if _, newer := batch.of[key]; newer {
				late[key] = lateChange{liveChange: liveChange{part: p, item: item}, batch: m.batches, token: m.position}
			}
			return true
		})
		if err != nil {
			return err
		}
	}
	return m.setLate(ctx, late)
}

// setLate replaces the late changes. Those without a deadline get the source's current time.
func (m *liveCopy) setLate(ctx context.Context, late map[string]lateChange) (err error) {
	var now driver.Timestamp
	for key, c := range late {
		if !c.until.IsZero() {
			continue
		}
		if now.IsZero() {
			if now, err = m.from.now(ctx); err != nil {
				return err
			}
		}
		c.until = now
		late[key] = c
	}
	m.late = late
	return nil
}

// resolve returns the writes for the changes of one collection. It queries the source for those that need it.
func (m *liveCopy) resolve(ctx context.Context, p *livePart, changes []liveChange) (items []importItem, err error) {
	var keys []liveKey
	for _, c := range changes {
		if c.reread != nil {
			keys = append(keys, c.reread)
		} else {
			items = append(items, c.item)
		}
	}
	if len(keys) == 0 {
		return items, nil
	}
	found := map[string][]driver.Raw{}
	err = m.from.find(ctx, p.liveCollection, keys, false, func(d driver.Raw) {
		id, _ := keyOfDocument(d).id()
		found[id] = append(found[id], d)
	})
	if err != nil {
		return nil, err
	}
	for _, key := range keys {
		id, valid := key.id()
		item, ok := importItem{id: id}, valid
		switch documents := found[id]; {
		case len(documents) > 1:
			ok = false
			for n := 1; n < len(documents) && err == nil; n++ {
				err = m.rejectNth(ctx, p, key, n, record{bson: documents[n]}.text(), p.duplicateID())
			}
		case len(documents) == 1:
			item, ok, err = m.convert(ctx, p, documents[0])
		case !valid:
			err = m.clearRejection(ctx, p, id)
		}
		if err != nil {
			return nil, err
		}
		if ok {
			items = append(items, item)
		}
	}
	return items, nil
}

// applyItems writes items and updates their rejections. If postpone is not nil, it gets the items that
// violate a unique index, and returns false to reject one.
func (m *liveCopy) applyItems(ctx context.Context, p *livePart, items []importItem, postpone func(importItem) bool) error {
	w := m.worker(ctx, p)
	for len(items) > 0 {
		n := 1
		for size := len(items[0].body); n < min(len(items), importBatchDocs) && size < importBatchBytes; n++ {
			size += len(items[n].body)
		}
		results, err := p.run.write(ctx, items[:n], p.store.put)
		if err != nil {
			return err
		}
		for i, err := range results {
			switch {
			case err == nil:
				err = m.clearRejection(ctx, p, items[i].id)
			case postpone != nil && exit.HasCode(err, api.CodeDuplicateValue) && postpone(items[i]):
				err = nil
			default:
				err = w.settleError(items[i], err)
			}
			if err != nil {
				return err
			}
		}
		items = items[n:]
	}
	return nil
}

// overcome writes the late changes of each collection in which one has reached its deadline. It first drops the
// indexes that the source has dropped. Documents can have exchanged values, so it deletes all of them before it
// writes them. A change can also fail because it is outdated, so it gets a second deadline, by which its successor
// has arrived. What fails then violates a constraint that the source does not enforce.
func (m *liveCopy) overcome(ctx context.Context, reached func(driver.Timestamp) bool) error {
	due := map[*livePart][]importItem{}
	for _, c := range m.late {
		if reached(c.until) {
			due[c.part] = nil
		}
	}
	late := map[string]lateChange{}
	for key, c := range m.late {
		if items, ok := due[c.part]; ok {
			due[c.part] = append(items, c.item)
		} else {
			late[key] = c
		}
	}
	for p, items := range due {
		defined, err := m.wantedIndexes(ctx, p)
		if err != nil {
			return err
		}
		if err := reduceIndexes(ctx, m.db.Collection(p.name), defined); err != nil {
			return err
		}
		p.unsettled = true
		for chunk := range slices.Chunk(items, importBatchDocs) {
			deletes := make([]importItem, len(chunk))
			for i := range chunk {
				deletes[i].id = chunk[i].id
			}
			if _, err := p.run.write(ctx, deletes, p.store.put); err != nil {
				return err
			}
		}
		err = m.applyItems(ctx, p, items, func(item importItem) bool {
			key := p.name + "\x00" + item.id
			c := m.late[key]
			if reached(c.until) {
				if c.final {
					return false
				}
				c.until, c.final = driver.Timestamp{}, true
			}
			late[key] = c
			return true
		})
		if err != nil {
			return err
		}
	}
	return m.setLate(ctx, late)
}
