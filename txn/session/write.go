package session

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Inspector is a Backend that sees each write before it is buffered, and may set its flags or reject it.
type Inspector interface {
	Inspect(ctx context.Context, collection string, item *api.WriteItem) error
}

// pendingDoc has the buffered writes of one document.
type pendingDoc struct {
	id    string
	items []api.WriteItem
	first [1]api.WriteItem // backs items, because most documents are written once

	position  uint32 // the order of the write that places it in insertion order, if it is new
	recreated bool   // that write follows a delete

	storedVersion, storedCreated uint64 // as a write by filter has found them; 0: none has
	provisional                  uint64 // its time until the commit, the same in every read; 0: not chosen yet

	claims    []string // its keys in collection.claims
	evaluated bool
	value     *api.Document // the result of items; nil: the document does not exist
}

var opNames = map[api.WriteOp]string{api.OpPut: "put", api.OpInsert: "insert", api.OpUpdate: "update", api.OpUpsert: "upsert", api.OpDelete: "delete"}

// Write buffers writes in order. The commit checks their conditions. With an error, n is the index of the
// item that caused it.
func (tx *Tx) Write(ctx context.Context, name string, items ...api.WriteItem) (n int, err error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.writeLocked(ctx, tx.collectionLocked(name), "", items)
}

// writeLocked buffers and checks the writes of one statement. Errors name it opName, or else by the item.
func (tx *Tx) writeLocked(ctx context.Context, c *collection, opName string, items []api.WriteItem) (n int, err error) {
	inspector, _ := tx.backend.(Inspector)
	for ; n < len(items); n++ {
		if inspector != nil {
			if err = inspector.Inspect(ctx, c.name, &items[n]); err != nil {
				break
			}
		}
		if err = tx.bufferLocked(c, cmp.Or(opName, opNames[items[n].Op]), items[n]); err != nil {
			break
		}
	}
	n, duplicate := tx.checkUniqueLocked(ctx, c, items[:n])
	return n, cmp.Or(duplicate, err)
}

func (tx *Tx) bufferLocked(c *collection, opName string, item api.WriteItem) error {
	op := c.op(opName, item.ID)
	if err := tx.writableLocked(op); err != nil {
		return err
	}
	item.RequestID, item.ReturnDoc, item.Order = api.RequestID{}, false, tx.writeCount
	tx.writeCount++
	p, written := c.writes.get(item.ID)
	if written {
		if last := &p.items[len(p.items)-1]; isPlainPut(&item) && isPlainPut(last) {
			item.Paths = joinPaths(last.Paths, item.Paths)
			if c.recreates { // the coordinator then needs the order of the put that has created the document
				item.Order = last.Order
			}
			err := tx.growLocked(op, 0, len(item.Body)+len(item.Paths)-len(last.Body)-len(last.Paths))
			if err == nil {
				*last, p.evaluated = item, false
				c.noteChange(p)
			}
			return err
		}
		if len(p.items) == maxOps {
			return reject(tx.backend, api.CodeTooManyItems, op, "the transaction has %d operations on the document already, which is the most (put the document as it is to be)", maxOps)
		}
	}
	counts := !written && c.name != api.SessionRecords
	if counts && tx.documents == MaxDocuments {
		return reject(tx.backend, api.CodeTooManyItems, op, "the transaction has reached the limit of %d written documents (split it)", MaxDocuments)
	}
	if err := tx.growLocked(op, 1, len(item.ID)+len(item.Body)+len(item.Paths)+len(item.ArrayFilters)+32); err != nil {
		return err
	}
	if counts {
		tx.documents++
	}
	if !written {
		p = &pendingDoc{id: item.ID, position: item.Order}
		p.items = p.first[:0]
		c.writes.add(item.ID, p)
	} else if p.items[len(p.items)-1].Op == api.OpDelete {
		p.position, p.recreated, c.recreates = item.Order, true, true
	}
	if tx.coordinator == nil {
		tx.coordinator = c
	}
	c.binding.Creates = c.binding.Creates || Creates(item.Op)
	p.items, p.evaluated = append(p.items, item), false
	c.noteChange(p)
	return nil
}

// isPlainPut reports whether a write is an unconditional put.
func isPlainPut(w *api.WriteItem) bool { return w.Op == api.OpPut && w.IfVersion == 0 && w.Cond == 0 }

// joinPaths returns the changed paths of two consecutive puts. If either is a replacement, so is the result.
func joinPaths(first, second string) string {
	switch {
	case first == "" || second == "":
		return ""
	case first == api.UnknownPaths || second == api.UnknownPaths:
		return api.UnknownPaths
	case strings.Contains("\x00"+first, "\x00"+second):
		return first
	case len(first)+len(second) > api.MaxPathsBytes:
		return api.UnknownPaths
	}
	return first + second
}

// replaces reports whether the document's value is independent of its stored version.
func (p *pendingDoc) replaces() bool {
	return slices.ContainsFunc(p.items, func(w api.WriteItem) bool {
		return w.Op == api.OpPut || w.Op == api.OpInsert || w.Op == api.OpDelete
	})
}

// visibleLocked returns a fetched document as the transaction sees it, or nil.
func (tx *Tx) visibleLocked(ctx context.Context, c *collection, id string) (*api.Document, error) {
	base, _ := c.reads.get(id)
	if p, written := c.writes.get(id); written {
		return tx.valueLocked(ctx, c, p, base)
	}
	return base, nil
}

// derives reports whether a document's writes get computed fields. The stored version, which may be nil, shows an
// expansion that is newer than the cache.
func (tx *Tx) derives(c *collection, stored *api.Document) bool {
	if info := tx.backend.CachedCollection(c.name); info != nil && info.Derives {
		return true
	}
	if stored == nil {
		return false
	}
	_, marked := doc.Field(stored.Body, api.ExpansionMarker)
	return marked
}

// valueLocked applies a document's buffered writes to its stored version. The backend evaluates operators.
func (tx *Tx) valueLocked(ctx context.Context, c *collection, p *pendingDoc, base *api.Document) (*api.Document, error) {
	if p.evaluated {
		return p.value, nil
	}
	last := &p.items[len(p.items)-1]
	derives := tx.derives(c, base)
	if derives && last.Op != api.OpDelete && p.items[0].Op != api.OpInsert && !c.reads.has(p.id) { // derived fields depend on the stored ones
		if err := tx.readLocked(ctx, c, []string{p.id}); err != nil {
			return nil, err
		}
		base, _ = c.reads.get(p.id)
	}
	if p.provisional == 0 {
		p.provisional = uint64(tx.readAt)
	}
	if p.provisional == 0 {
		p.provisional = uint64(tx.backend.Clock().Now().Soon())
	}
	d := &api.Document{ID: p.id, Version: 1, CreatedAt: p.provisional, UpdatedAt: p.provisional}
	if base != nil {
		d.CreatedAt, d.Version = base.CreatedAt, base.Version+1
	} else if p.storedVersion != 0 {
		d.CreatedAt, d.Version = p.storedCreated, p.storedVersion+1
	}
	switch {
	case !derives && (last.Op == api.OpPut || last.Op == api.OpInsert):
		d.Body = last.Body
	case last.Op == api.OpDelete:
		d = nil
	default:
		req := api.EvaluateRequest{Collection: c.name, Document: api.Document{ID: p.id}, Items: p.items}
		for i := range p.items {
			if op := p.items[i].Op; op == api.OpPut || op == api.OpDelete {
				req.Items = p.items[i:] // earlier writes do not affect the value
			}
		}
		if base != nil {
			req.Document.Version = base.Version
			if op := req.Items[0].Op; derives || op == api.OpUpdate || op == api.OpUpsert {
				req.Document.Body = base.Body
			}
		}
		reply, err := tx.backend.Evaluate(ctx, &req)
		if err != nil {
			return nil, err
		}
		if d.Body = reply.Body; d.Body == nil {
			d = nil
		}
	}
	p.evaluated, p.value = true, d
	return d, nil
}
