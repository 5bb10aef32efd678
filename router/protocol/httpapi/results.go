package httpapi

import (
	"bytes"
	"context"
	"net/http"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// A result is complete before its status is sent, because the status and the commit token depend on all of it.
// It waits in its stored form, and becomes JSON only as the client reads it.
const (
	// smallResult is the size up to which a result needs no memory budget.
	smallResult = 256 << 10
	// mediumResult is the size up to which a result does not wait for other requests.
	mediumResult = 4 << 20
	// largestResult is what a larger one reserves while it grows: all that a pipeline may return.
	largestResult = 64 << 20
	// resultWait is how long it waits for that.
	resultWait = 30 * time.Second
	// itemBytes is the memory of a document in a result, apart from its body.
	itemBytes = 32
)

// hold charges a result that has grown to so many bytes, until the response has been sent.
func (c *call) hold(ctx context.Context, bytes int) error {
	c.resultBytes = int64(bytes)
	if bytes <= max(smallResult, int(c.result)) || c.largeResult > 0 {
		return nil
	}
	budget := &c.server.o.Engine.Memory
	if !budget.Results.Try(int64(bytes) - c.result) {
		return c.holdLarge(budget.LargeResults.Try(largestResult))
	}
	c.result = int64(bytes)
	if bytes <= mediumResult {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, resultWait)
	defer cancel()
	return c.holdLarge(budget.LargeResults.Wait(ctx, largestResult))
}

// errNoResultMemory has a code that the engine does not retry by itself.
var errNoResultMemory = api.Refuse(api.CodeTooManyRequests, "other requests use the node's memory for large results (retry, or request less at once)")

// holdLarge moves the charge of a result to LargeResults, if that pool has granted it.
func (c *call) holdLarge(granted bool) error {
	if !granted {
		return new(*errNoResultMemory)
	}
	c.server.o.Engine.Memory.Results.Release(c.result)
	c.result, c.largeResult = 0, largestResult
	return nil
}

// trimResult releases what a complete result has reserved and does not need, because its client may read slowly.
// It keeps as much again for the JSON of a large document.
func (c *call) trimResult() {
	spare := max(c.largeResult-2*c.resultBytes, 0)
	c.server.o.Engine.Memory.LargeResults.Release(spare)
	c.largeResult -= spare
}

// documentList is a response whose first member is an array of documents.
type documentList interface {
	// split returns the documents, and the response with an empty array.
	split() (count int, appendJSON func(dst []byte, i int) []byte, rest any)
}

func (p *findPage) split() (int, func([]byte, int) []byte, any) {
	rest := *p
	rest.Documents = []found{}
	return len(p.Documents), func(dst []byte, i int) []byte { return p.Documents[i].appendJSON(dst) }, &rest
}

func (r *aggregateResult) split() (int, func([]byte, int) []byte, any) {
	rest := *r
	rest.Documents = []object{}
	return len(r.Documents), func(dst []byte, i int) []byte { return doc.Form2.AppendJSON(dst, doc.Raw(r.Documents[i])) }, &rest
}

// respond writes the results of a handler as the response, unless it has failed.
func respond[Out any](c *call, out *Out, err error) error {
	c.trimResult()
	if list, ok := any(out).(documentList); ok && err == nil && c.result+c.largeResult > 0 {
		return c.streamList(list)
	}
	body, err := encode(out, err)
	if err == nil {
		c.send(jsonType, body)
	}
	return err
}

// streamList writes a response in pieces.
func (c *call) streamList(list documentList) error {
	count, appendJSON, rest := list.split()
	text, err := marshal(rest)
	if err != nil {
		return err
	}
	inside := bytes.IndexByte(text, '[') + 1
	_ = http.NewResponseController(c.w).SetWriteDeadline(time.Now().Add(transferTime))
	c.writeHeader(jsonType)
	piece := bytes.Clone(text[:inside])
	for i := range count {
		if i > 0 {
			piece = append(piece, ',')
		}
		piece = appendJSON(piece, i)
		if len(piece) < pieceBytes {
			continue
		}
		if _, err := c.w.Write(piece); err != nil {
			return err
		}
		piece = piece[:0]
	}
	_, err = c.w.Write(append(piece, text[inside:]...))
	return err
}
