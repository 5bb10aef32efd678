package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// RenameCollection gives a collection another name, in a time that does not depend on its size. Its
// documents, history, indexes and policies go with it; grants and views stay with the name. If the new
// name is taken, the error is an ErrConflict.
func (db *DB) RenameCollection(ctx context.Context, from, to string) (CollectionInfo, error) {
	return db.changeName(ctx, "rename collection", api.AlterRequest{Name: from, Action: api.AlterRename, To: to})
}

// ReplaceCollection is RenameCollection that drops a collection of the new name in the same step.
func (db *DB) ReplaceCollection(ctx context.Context, from, to string) (CollectionInfo, error) {
	return db.changeName(ctx, "rename collection", api.AlterRequest{Name: from, Action: api.AlterRename, To: to, Rename: api.RenameReplace})
}

// SwapCollections exchanges the names of two collections atomically.
func (db *DB) SwapCollections(ctx context.Context, a, b string) error {
	_, err := db.changeName(ctx, "swap collections", api.AlterRequest{Name: a, Action: api.AlterRename, To: b, Rename: api.RenameSwap})
	return err
}

// CloneCollection creates an empty collection with the options, indexes and policies of another.
func (db *DB) CloneCollection(ctx context.Context, source, name string) (CollectionInfo, error) {
	return db.changeName(ctx, "clone collection", api.AlterRequest{Name: name, Action: api.AlterClone, To: source})
}

// DroppedCollection is a collection that can be undropped.
type DroppedCollection struct {
	CollectionInfo
	DroppedAt     Timestamp
	RetainedUntil Timestamp
}

// DroppedCollections lists the collections that can be undropped, in the order of their drops.
func (db *DB) DroppedCollections(ctx context.Context) ([]DroppedCollection, error) {
	var reply api.DescribeReply
	err := db.control(ctx, "dropped collections", api.KindDescribe, &api.DescribeRequest{Dropped: true}, &reply)
	if err != nil {
		return nil, err
	}
	var all []DroppedCollection
	for _, d := range reply.Descriptors {
		if d.DroppedAt != 0 { // an older server lists the live ones
			all = append(all, DroppedCollection{d.Collection, Timestamp(d.DroppedAt), Timestamp(d.RetainedUntil)})
		}
	}
	return all, nil
}

// UndropOptions select a dropped collection and its new name.
type UndropOptions struct {
	As     string // empty: the name that it had
	Number uint32 // its ID; 0: the one of that name that was dropped last
}

// UndropCollection brings back a collection that was dropped or replaced within its retention time, with
// its documents, indexes and policies. If the name is taken, the error is an ErrConflict.
func (db *DB) UndropCollection(ctx context.Context, name string, o UndropOptions) (CollectionInfo, error) {
	return db.changeName(ctx, "undrop collection", api.AlterRequest{Name: name, Action: api.AlterUndrop, To: o.As, Number: o.Number})
}

// PurgeCollection removes the dropped collections of a name for good, and frees their space. A number
// other than 0 selects one of them by its ID.
func (db *DB) PurgeCollection(ctx context.Context, name string, number uint32) error {
	_, err := db.alter(ctx, "purge collection", api.AlterRequest{Name: name, Action: api.AlterPurge, Number: number})
	return err
}

func (db *DB) changeName(ctx context.Context, op string, req api.AlterRequest) (CollectionInfo, error) {
	d, err := db.alter(ctx, op, req)
	if err == nil {
		_ = db.Refresh(ctx) // otherwise the next write finds out
	}
	return d.Collection, err
}
