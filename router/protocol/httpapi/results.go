package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"io"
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

// holdPage charges a page whose documents have so many bytes, and its JSON, which is encoded whole.
func (c *call) holdPage(ctx context.Context, bytes int) error { return c.hold(ctx, 3*bytes) }

// streamed is a response that can be encoded document by document.
type streamed interface {
	stream(w *pieceWriter)
}

func (p *findPage) stream(w *pieceWriter) {
	rest := *p
	rest.Documents = []found{}
	w.object(&rest, len(p.Documents), func(i int) { w.buf = p.Documents[i].appendJSON(w.buf) })
}

func (r *aggregateResult) stream(w *pieceWriter) {
	rest := *r
	rest.Documents = []object{}
	w.object(&rest, len(r.Documents), func(i int) { w.buf = doc.Form2.AppendJSON(w.buf, doc.Raw(r.Documents[i])) })
}

func (t *transactionResult) stream(w *pieceWriter) {
	w.object(&transactionResult{Results: []*result{}}, len(t.Results), func(i int) {
		r := t.Results[i]
		if len(r.Documents) == 0 {
			w.buf = append(w.buf, w.marshal(r)...)
			return
		}
		w.object(&result{Documents: []found{}}, len(r.Documents), func(j int) { w.buf = r.Documents[j].appendJSON(w.buf) })
	})
}

// respond writes the results of a handler as the response, unless it has failed.
func respond[Out any](c *call, out *Out, err error) error {
	c.trimResult()
	if large, ok := any(out).(streamed); ok && err == nil && c.result+c.largeResult > 0 {
		_ = http.NewResponseController(c.w).SetWriteDeadline(time.Now().Add(transferTime))
		c.writeHeader(jsonType)
		w := &pieceWriter{to: c.w}
		large.stream(w)
		w.buf = append(w.buf, '\n')
		w.flush()
		return w.err
	}
	body, err := encode(out, err)
	if err == nil {
		c.send(jsonType, body)
	}
	return err
}

// pieceWriter writes a response in pieces. After an error it writes nothing.
type pieceWriter struct {
	to  io.Writer
	buf []byte
	err error
}

// object writes an object whose first array is empty, with elements in that array.
func (w *pieceWriter) object(empty any, count int, writeElement func(i int)) {
	text := w.marshal(empty)
	inside := bytes.IndexByte(text, '[') + 1
	w.buf = append(w.buf, text[:inside]...)
	for i := 0; i < count && w.err == nil; i++ {
		if i > 0 {
			w.buf = append(w.buf, ',')
		}
		writeElement(i)
		if len(w.buf) >= pieceBytes {
			w.flush()
		}
	}
	w.buf = append(w.buf, text[inside:]...)
}

func (w *pieceWriter) marshal(v any) []byte {
	text, err := marshal(v)
	w.err = cmp.Or(w.err, err)
	return bytes.TrimSuffix(text, []byte("\n"))
}

func (w *pieceWriter) flush() {
	if w.err == nil {
		_, w.err = w.to.Write(w.buf)
	}
	w.buf = w.buf[:0]
}
