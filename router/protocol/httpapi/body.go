package httpapi

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// openBody returns a reader of at most limit bytes, which has transferTime to arrive. If the body's length is
// known, it first waits until the memory budget has room for it.
func (c *call) openBody(ctx context.Context, limit int64) (io.Reader, error) {
	size := c.r.ContentLength
	if size > limit {
		return nil, bodyTooLarge(limit)
	}
	var body io.Reader = http.MaxBytesReader(c.w, c.r.Body, limit)
	if c.fingerprint != nil {
		body = io.TeeReader(body, c.fingerprint)
	}
	control := http.NewResponseController(c.w)
	if size > smallBody {
		if !c.server.o.Engine.Memory.Messages.Wait(ctx, size) {
			return nil, ctx.Err()
		}
		c.charged = size
		return &pacedBody{Reader: body, control: control, began: time.Now(), size: size}, nil
	}
	if size != 0 { // the server removes the deadline at the end of the body
		_ = control.SetReadDeadline(time.Now().Add(transferTime))
	}
	if size < 0 {
		return &chunkedBody{Reader: body, call: c}, nil
	}
	return body, nil
}

// pacedBody fails once a body has fallen behind the pace that would complete it in transferTime. So a client
// cannot hold the memory budget by announcing a size and sending little.
type pacedBody struct {
	io.Reader
	control    *http.ResponseController
	began      time.Time
	size, read int64
}

func (b *pacedBody) Read(p []byte) (int, error) {
	const grace = 5 * time.Second
	if b.read < b.size { // after the body, the server reads without a deadline to notice a disconnect
		_ = b.control.SetReadDeadline(b.began.Add(grace + time.Duration(b.read)*(transferTime/time.Duration(b.size))))
	}
	n, err := b.Reader.Read(p)
	if b.read += int64(n); err == io.EOF {
		b.size = b.read
	}
	return n, err
}

// chunkedBody charges a body of unknown length as it arrives. It cannot wait for a pool of which it holds some.
type chunkedBody struct {
	io.Reader
	call *call
	read int64
}

func (b *chunkedBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	b.read += int64(n)
	if b.read <= smallBody || n == 0 {
		return n, err
	}
	if !b.call.server.o.Engine.Memory.Messages.Try(b.read - b.call.charged) {
		return 0, api.Refuse(api.CodeOverloaded, "other requests use the node's memory for bodies (retry, or send Content-Length to wait for it)")
	}
	b.call.charged = b.read
	return n, err
}

func bodyTooLarge(limit int64) error {
	return api.Refuse(api.CodeFrameTooLarge, "the body has more than %d MiB (split it into several requests)", limit>>20)
}
