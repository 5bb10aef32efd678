package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash"
	"net/http"
	"strconv"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
)

const (
	jsonType = "application/json"
	// tokenHeader carries the commit token, in requests and responses.
	tokenHeader = "Idb-Commit-Token"
	// costHeader asks for the cost of a request, and reports it.
	costHeader = "Idb-Cost"
	// transferTime is how long a client may take to send a body or to receive one.
	transferTime = time.Minute
	// smallBody is the size up to which a body needs no memory budget, and a response fits the socket's buffer.
	smallBody = 16 << 10
)

// call is one request and its response.
type call struct {
	server *Server
	w      http.ResponseWriter
	r      *http.Request

	session     *engine.Session // of the authenticated caller; requests of one connection share it
	crossOrigin bool            // a page of a configured origin has sent the request
	status      int             // of the response, unless the handler fails
	token       uint64          // the newest timestamp that the client has written or seen; 0: unknown
	cost        api.Cost        // of the engine's work
	attempt     *engine.Attempt // of a mutation
	fingerprint hash.Hash       // of a request with an idempotency key; nil: it has none
	collections []string        // that its operations name, besides the path's
	unfinished  bool            // a retry under the same key may do more, so the response is not kept
	responding  bool            // the status has been sent

	// Bytes of the memory budget.
	charged             int64 // for the body, of Messages
	result, largeResult int64 // see hold
	resultBytes         int64 // the size of the result so far
}

// observe raises the commit token to a timestamp that the request has written or read at.
func (c *call) observe(ts uint64) { c.token = max(c.token, ts) }

func (c *call) now() uint64 { return uint64(c.server.o.Engine.Opts.Clock.Now()) }

func (c *call) release() {
	budget := &c.server.o.Engine.Memory
	budget.Messages.Release(c.charged)
	budget.Results.Release(c.result)
	budget.LargeResults.Release(c.largeResult)
}

// writeHeader sends the status and the headers that every response has.
func (c *call) writeHeader(mediaType string) {
	if c.token == 0 {
		c.token = c.now()
	}
	h := c.w.Header()
	h[tokenHeader] = []string{strconv.FormatUint(c.token, 10)}
	h["Cache-Control"] = []string{"no-store"} // a re-created document may repeat an ETag
	h["X-Content-Type-Options"] = []string{"nosniff"}
	if c.r.Header.Get(costHeader) == "true" {
		h.Set(costHeader, fmt.Sprintf("groups=%d, keys=%d, documents=%d, bytes=%d", c.cost.Groups, c.cost.Keys, c.cost.Docs, c.cost.Bytes))
	}
	if mediaType != "" {
		h["Content-Type"] = []string{mediaType}
	}
	c.responding = true
	c.w.WriteHeader(c.status)
}

// send writes a whole response.
func (c *call) send(mediaType string, body []byte) {
	if len(body) == 0 {
		c.writeHeader("")
		return
	}
	if len(body) > smallBody {
		control := http.NewResponseController(c.w)
		_ = control.SetWriteDeadline(time.Now().Add(transferTime))
		c.w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	}
	c.writeHeader(mediaType)
	_, _ = c.w.Write(body) // a client that has left needs no error
}

// encode returns the body for the results of a handler.
func encode[Out any](out *Out, err error) ([]byte, error) {
	if err != nil || out == nil {
		return nil, err
	}
	if d, ok := any(out).(*document); ok { // encoding/json would parse the text again
		return append(d.appendJSON(make([]byte, 0, 2*len(d.Body)+256)), '\n'), nil
	}
	return marshal(out)
}

// marshal returns a value as one line of JSON, with its line break.
func marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return b.Bytes(), err
}
