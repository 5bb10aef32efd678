// Package hook is the extension point of the write path.
//
// A hook sees each write of a document before it is logged, and may reject it or change the result. The
// log then carries the resulting document, and Apply checks only that the document and the collection's
// descriptor are still at the versions that the hook saw. So a hook need not be deterministic across
// builds, and no protocol knows about it.
package hook

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// Hook checks or changes writes. All nodes of a cluster must have the same hooks.
type Hook interface {
	// Applies reports whether the hook wants the writes of a collection. It must depend only on the
	// descriptor. Writes to a collection without hooks need no read and are one log entry.
	Applies(*placement.Collection) bool
	// Sees reports whether the hook wants the writes of an origin. One that sees Restore must not change them.
	// A cascade is seen if the write that causes it is.
	Sees(Origin) bool
	// Before runs before a write is logged: at the leader of the document's partition, or at the
	// coordinator of its transaction. It runs again when the write is retried, and must then make the same
	// change. An error of Reject, or one with a code from 310 to 319, is the write's final result;
	// any other error fails only this attempt.
	Before(context.Context, *Change) error
}

// Precheck is a Hook that can accept some writes without the stored document. If all hooks of a collection
// accept a put, an insert or a delete so, it needs no read and is one log entry.
type Precheck interface {
	// Passes reports that Before would accept the body unchanged, whatever is stored. A nil body is a delete.
	Passes(ctx context.Context, coll *placement.Collection, id string, body doc.Raw) bool
}

// Deriver is a Hook that computes fields, which the later operations of a transaction on the document must see.
// Before runs after each of them, and a rejection counts only after the last.
type Deriver interface {
	// Precedes reports whether an operation writes fields that the hook has yet to compute for the stored body.
	// Before then runs on that body, and the operation is evaluated again on the result.
	Precedes(coll *placement.Collection, stored, next doc.Raw) bool
}

// Change is the write of one document. The operations of a transaction on one document are one Change.
type Change struct {
	Writer
	Collection *placement.Collection
	ID         string
	Old        doc.Raw // the stored body; nil: the document does not exist
	New        doc.Raw // the next body; nil: a delete. A hook may replace a body, but not modify its bytes
	Bypass     bool    // the writer has asked to skip the collection's schema, and has the permission
	// Guard is of the writer's access policy. A hook that runs a user's code shows it only what that allows.
	Guard *access.Guard
	// Exists reports whether the transaction has read or inserts another document of the collection, and does
	// not write it otherwise. It is nil outside a transaction.
	Exists func(id string) bool
}

// Reject returns the error with which a hook rejects a write.
func Reject(format string, args ...any) error {
	return api.Refuse(api.CodeWriteRejected, format, args...)
}

// Chain is a list of hooks, which run in order.
type Chain []Hook

// For returns the hooks that see the writes of an origin to a collection. The system database has none, but for
// temporary and read-only collections.
func (c Chain) For(coll *placement.Collection, origin Origin) (applying Chain) {
	if len(c) == 0 || origin == Standby || !router.InDatabase("", coll.Name) && !api.IsTemporary(coll.Name) && !coll.Replica {
		return nil
	}
	for _, h := range c {
		if h.Applies(coll) && h.Sees(origin) {
			applying = append(applying, h)
		}
	}
	return applying
}

// Passes reports whether a write needs none of the hooks, whatever is stored.
func (c Chain) Passes(ctx context.Context, coll *placement.Collection, item *api.WriteItem) bool {
	if item.Op != api.OpPut && item.Op != api.OpInsert && item.Op != api.OpDelete {
		return len(c) == 0
	}
	for _, h := range c {
		if p, ok := h.(Precheck); !ok || !p.Passes(ctx, coll, item.ID, item.Body) {
			return false
		}
	}
	return true
}

// Run runs the hooks on a change. rejection is final; err is not.
func (c Chain) Run(ctx context.Context, change *Change, limits doc.Limits) (rejection *api.Error, err error) {
	proposed := change.New
	for _, h := range c {
		err := h.Before(ctx, change)
		if errors.As(err, &rejection) && rejection.Code/10 == api.CodeWriteRejected/10 {
			return rejection, nil
		}
		if err != nil {
			return nil, fmt.Errorf("write hook: %w", err)
		}
	}
	switch {
	case (proposed == nil) != (change.New == nil):
		return nil, errors.New("write hook: a write cannot become a delete, nor the reverse")
	case bytes.Equal(proposed, change.New):
		return nil, nil
	}
	return router.CheckBody(change.ID, change.New, limits), nil
}
