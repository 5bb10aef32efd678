package pipeline

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine/exec"
)

// Batches returns the operator at the root of a query. A batch has up to size bytes, or one larger document.
func Batches(from Source, size int) exec.Operator { return &batches{Source: from, size: size} }

type batches struct {
	Source
	size int
	next doc.Raw // it did not fit the last batch
}

func (b *batches) Next(ctx context.Context, out *exec.Batch) (err error) {
	out.Reset()
	for size := 0; ; b.next = nil {
		if b.next == nil {
			if b.next, err = b.Source.Next(ctx); b.next == nil || err != nil {
				return err
			}
		}
		const rowBytes = 80 // of an api.Document
		if size += len(b.next) + rowBytes; size > b.size && len(out.Docs) > 0 {
			return nil
		}
		out.Docs = append(out.Docs, api.Document{Body: bytes.Clone(b.next)})
	}
}

// APIError returns the error of a pipeline over a collection as the native protocol reports it.
func APIError(ctx context.Context, collection string, err error) *api.Error {
	subject := cmp.Or(collection, "the pipeline")
	if bad, ok := errors.AsType[*query.Error](err); ok {
		e := api.Refuse(bad.Code, "%s: %v", subject, bad)
		e.Mongo = uint32(max(bad.Mongo, 0))
		return e
	}
	if e, ok := errors.AsType[*api.Error](err); ok {
		return e
	}
	if ctx.Err() != nil {
		return api.Refuse(api.CodeTimeout, "%s: the pipeline was not done in time (give it more, or filter earlier)", subject)
	}
	return api.Refuse(api.CodeInternal, "%s: %v", subject, err)
}
