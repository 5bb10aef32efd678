package session

import (
	"context"
	"hash/fnv"

	"github.com/impossibledb/idb/client/api"
)

// Catalog resolves and creates collections.
type Catalog interface {
	// CachedCollection does no I/O. It returns nil for an unknown name, and its result may be stale.
	CachedCollection(name string) *api.CollectionInfo
	Collection(ctx context.Context, name string) (api.CollectionInfo, error)
	CreateCollection(ctx context.Context, req *api.CreateCollectionRequest) (api.CollectionInfo, error)
	NewRequestID() api.RequestID
	// Status returns the code and details of an error that is or wraps one of the backend's, and nil for
	// any other. The caller does not modify it.
	Status(err error) *api.Error
}

// Binding ties a write to a collection's number, which is the same in all of its attempts. Between two
// attempts the collection may be dropped and created again, and the new one has no record of the first.
type Binding struct {
	Name    string
	Creates bool          // the write may create documents, and so the collection
	First   api.RequestID // of the first such write
	Number  uint32        // 0: not bound yet

	unique  bool // the collection has unique fields, or unique or global indexes
	created bool // the creation under the ID derived from First has succeeded
	rebinds int
}

// Pin ties a name to one collection for all transactions of an operation. Once the name has lost that collection,
// they fail with CodeCollectionNotFound. A Pin without a number ties nothing.
type Pin struct {
	Name   string
	Number uint32
}

func (p Pin) holds(name string) bool { return p.Number != 0 && p.Name == name }

// Lost is the error of an operation whose collection has lost its name.
func (p Pin) Lost() *api.Error {
	e := api.Refuse(api.CodeCollectionNotFound, "collection %s was dropped, renamed or replaced during the operation", p.Name)
	e.Mongo = api.MongoQueryKilled
	return e
}

// MaxRebinds is how often a write follows a name to a collection that was created again.
const MaxRebinds = 16

// Creates reports whether a write creates its collection implicitly.
func Creates(op api.WriteOp) bool { return op == api.OpPut || op == api.OpInsert || op == api.OpUpsert }

// Bind finds the number unless it is known. It prefers the cache.
func (b *Binding) Bind(ctx context.Context, c Catalog) error {
	if b.Number != 0 {
		return nil
	}
	if info := c.CachedCollection(b.Name); info != nil {
		b.set(info)
		return nil
	}
	return b.Resolve(ctx, c)
}

// Resolve looks the name up in the cluster, and creates a missing collection if the write may.
func (b *Binding) Resolve(ctx context.Context, c Catalog) error {
	b.Number = 0
	info, err := c.Collection(ctx, b.Name)
	if b.Creates && codeOf(c, err) == api.CodeCollectionNotFound {
		id := creationID(b.First, b.Name)
		if b.created { // and dropped again before the write arrived
			id = c.NewRequestID()
		}
		info, err = c.CreateCollection(ctx, &api.CreateCollectionRequest{Name: b.Name, RequestID: id, Implicit: true})
		b.created = b.created || err == nil
	}
	if err == nil {
		b.set(&info)
	}
	return err
}

// Rebind takes the error that ended all attempts under b.Number. If that collection had lost its name, the
// write had no effect, and Rebind reports whether the name stands for a collection now, perhaps for the same
// one again. It returns cause, or the error of the lookup.
func (b *Binding) Rebind(ctx context.Context, c Catalog, cause error) (bool, error) {
	if codeOf(c, cause) != api.CodeCollectionNotFound || b.rebinds >= MaxRebinds {
		return false, cause
	}
	b.rebinds++
	if err := b.Resolve(ctx, c); err != nil {
		return false, err
	}
	return true, cause
}

func (b *Binding) set(info *api.CollectionInfo) {
	b.Number, b.unique = info.ID, len(info.Options.Unique) > 0 || info.Unique
}

// Found records that the caller has read a document of a collection outside the transaction. The commit
// then conflicts with a drop, and does not create the collection again.
func (tx *Tx) Found(name string) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.collectionLocked(name).found = true
}

// hasReads reports whether the read set has anything of the collection.
func (c *collection) hasReads() bool { return c.reads.len()+len(c.ranges)+len(c.searches) > 0 }

// existed reports whether the transaction has seen that the collection exists.
func (c *collection) existed() bool { return c.found || c.hasReads() }

// bindLocked gives a collection its number, once. The commit checks that the name has had this number since the
// transaction's first read.
func (tx *Tx) bindLocked(ctx context.Context, c *collection) error {
	if c.binding.Number != 0 {
		return nil
	}
	b, pin := c.binding, tx.opts.Pin
	pinned := pin.holds(c.name)
	b.Creates = b.Creates && !pinned && !c.existed()
	err := b.Bind(ctx, tx.backend)
	if err == nil && pinned && b.Number != pin.Number {
		err = b.Resolve(ctx, tx.backend) // the cache may be stale
	}
	missing := codeOf(tx.backend, err) == api.CodeCollectionNotFound
	switch {
	case pinned && (missing || err == nil && b.Number != pin.Number):
		return tx.backend.Error(c.op("commit", ""), pin.Lost(), nil)
	case missing && c.existed():
		return tx.conflictLocked(err, "collection "+c.name+" was dropped")
	}
	b.Creates = c.binding.Creates
	c.binding = b
	return err
}

// checkPin does for Options.Pin what a commit would.
func (tx *Tx) checkPin(ctx context.Context) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.opts.Pin.Number == 0 {
		return nil
	}
	return tx.bindLocked(ctx, tx.collectionLocked(tx.opts.Pin.Name))
}

// number returns the number that a name is bound to, or 0.
func (tx *Tx) number(name string) uint32 {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.collectionLocked(name).binding.Number
}

// creationID derives the request ID of an implicit creation from the write's, so that a retried write
// retries the same creation, and from the name, because a transaction may create several collections.
func creationID(first api.RequestID, name string) api.RequestID {
	h := fnv.New64a()
	_, _ = h.Write([]byte(name)) // never fails
	sum := h.Sum64()
	for i := range 8 {
		first.Random[i] ^= byte(sum >> (8 * i))
	}
	return first
}
