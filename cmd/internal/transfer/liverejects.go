package transfer

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	driver "go.mongodb.org/mongo-driver/v2/bson"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// liveRejection records a document of the source that the target lacks, or has in an older version. It is stored
// before the resume token passes the document, and deleted when a write of the document succeeds. Every run
// retries the recorded documents, and so reports them again.
type liveRejection struct {
	Collection string `idb:"collection"`
	Key        []byte `idb:"key"` // a liveKey
	Error      string `idb:"error"`
}

var errDuplicateID = errors.New("several shards of the source have a document with this _id, and idb can store only one (change or delete the others)")

var errRepeatedID = errors.New("several documents of the time series have this _id, and idb can store only one " +
	"(export it without _id, and import the file)")

// duplicateID returns the error for a second document with one _id.
func (c liveCollection) duplicateID() error {
	if c.isSeries() {
		return errRepeatedID
	}
	return errDuplicateID
}

// rejectionPrefix begins the state IDs of a collection's rejections. Names and IDs are hashed because together
// they can exceed the length of an ID.
func (m *liveCopy) rejectionPrefix(p *livePart) string {
	sum := sha256.Sum256([]byte(p.name))
	return fmt.Sprintf("%s!%x!", m.id, sum[:8])
}

func (m *liveCopy) rejectionID(p *livePart, id string) string {
	sum := sha256.Sum256([]byte(id))
	return fmt.Sprintf("%s%x", m.rejectionPrefix(p), sum[:16])
}

// reject records a document that cannot be stored, and reports it once in a run.
func (m *liveCopy) reject(ctx context.Context, p *livePart, key liveKey, text []byte, why error) error {
	return m.rejectNth(ctx, p, key, 1, text, why)
}

// rejectNth is reject for the nth rejected document with one _id, counted from 1.
func (m *liveCopy) rejectNth(ctx context.Context, p *livePart, key liveKey, n int, text []byte, why error) error {
	id, _ := key.id()
	id = m.rejectionID(p, id)
	p.mu.Lock()
	reported, stored := p.rejected[id]
	p.rejected[id] = max(reported, n)
	p.mu.Unlock()
	if !stored {
		if _, err := m.db.Collection(LiveStates).Put(ctx, id, liveRejection{p.name, key, exit.OneLine(why)}); err != nil {
			return err
		}
	}
	if n <= reported {
		return nil
	}
	return p.run.refuse(&p.run.bad, 0, text, fmt.Errorf("_id %s: %w", key, why))
}

func (m *liveCopy) isRejected(p *livePart, id string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.rejected) == 0 {
		return false
	}
	_, ok := p.rejected[m.rejectionID(p, id)]
	return ok
}

func (m *liveCopy) clearRejection(ctx context.Context, p *livePart, id string) error {
	if !m.isRejected(p, id) {
		return nil
	}
	id = m.rejectionID(p, id)
	if _, err := m.db.Collection(LiveStates).Delete(ctx, id); err != nil && !exit.HasCode(err, api.CodeNotFound) {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.rejected, id)
	return nil
}

// forgetRejections deletes the rejections of a dropped collection.
func (m *liveCopy) forgetRejections(ctx context.Context, p *livePart) error {
	if len(p.rejected) == 0 {
		return nil
	}
	prefix := m.rejectionPrefix(p)
	_, err := m.db.Collection(LiveStates).DeleteWhere(ctx, client.D{doc.FieldID: client.D{"$gte": prefix, "$lt": prefix + "~"}})
	return err
}

// eachRejection visits the stored rejections with their state IDs.
func (m *liveCopy) eachRejection(ctx context.Context, visit func(p *livePart, id string, key liveKey) error) error {
	for d, err := range m.db.Collection(LiveStates).Scan(ctx, client.Prefix(m.id+"!")) {
		var r liveRejection
		if err == nil {
			err = d.Decode(&r)
		}
		if p := m.parts[r.Collection]; err == nil && p != nil {
			err = visit(p, d.ID, r.Key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// retryRejected reads the rejected documents from the source again, and writes them.
func (m *liveCopy) retryRejected(ctx context.Context) error {
	const batchSize = 100 // documents are often rejected for their size
	var batch liveBatch
	err := m.eachRejection(ctx, func(p *livePart, _ string, key liveKey) error {
		id, _ := key.id()
		batch.add(liveChange{part: p, item: importItem{id: id}, reread: key})
		if len(batch.of) < batchSize {
			return nil
		}
		full := batch
		batch = liveBatch{}
		return m.apply(ctx, &full)
	})
	if err != nil {
		return err
	}
	return m.apply(ctx, &batch)
}

// convert turns a document of the source into an item. If ok is false, it has rejected the document.
func (m *liveCopy) convert(ctx context.Context, p *livePart, document driver.Raw) (item importItem, ok bool, err error) {
	r := record{bson: document}
	if item, err = p.run.document(r); err == nil && item.made {
		err = errors.New("the document has no _id")
	}
	if err != nil {
		return item, false, m.reject(ctx, p, keyOfDocument(document), r.text(), err)
	}
	return item, true, nil
}

// worker returns an importWorker that records the documents that the cluster rejects.
func (m *liveCopy) worker(ctx context.Context, p *livePart) *importWorker {
	return &importWorker{importRun: p.run, onReject: func(item importItem, why error) error {
		key, err := keyOfID(item.id)
		if err != nil {
			return err
		}
		return m.reject(ctx, p, key, p.run.itemText(item), why)
	}}
}
