package scan

import (
	"context"
	"sync"

	"github.com/impossibledb/idb/client/doc"
)

// Sink takes the documents of a grouping from requests that run on the gateway's own node. With about as
// many groups as a request has documents, that saves building, encoding and merging a partial group for each document.
//
// A sink cannot give documents back, and a request that has failed or was repeated may have left some in it. So its
// owner adds up the Accumulator.Sunk of the results that it accepts, and starts over unless that equals Taken.
type Sink struct {
	Add   func(ctx context.Context, body doc.Raw, meta doc.Meta) error
	Taken uint64 // documents that Add was called with

	mu sync.Mutex // held by the request that adds a document
}

// sinking passes rows to a Sink.
type sinking struct {
	sink *Sink
	out  *Accumulator
}

func (o sinking) push(ctx context.Context, r *row) error {
	o.sink.mu.Lock()
	defer o.sink.mu.Unlock()
	o.sink.Taken++
	if err := o.sink.Add(ctx, bodyOf(&r.Document), MetaOf(&r.Document)); err != nil {
		return failedOn(r.ID, "group", err)
	}
	o.out.Count++
	o.out.Sunk++
	return nil
}
