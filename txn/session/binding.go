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
