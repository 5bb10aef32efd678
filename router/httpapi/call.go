package httpapi

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strconv"
	"time"

	"github.com/impossibledb/idb/router/engine"
)

const (
	jsonType = "application/json"
	// tokenHeader carries the commit token, in requests and responses.
	tokenHeader = "Idb-Commit-Token"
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
	charged     int64           // bytes of the memory budget
}

// observe raises the commit token to a timestamp that the request has written or read at.
func (c *call) observe(ts uint64) { c.token = max(c.token, ts) }

func (c *call) release() { c.server.o.Engine.Memory.Messages.Release(c.charged) }

// writeHeader sends the status and the headers that every response has.
func (c *call) writeHeader(mediaType string) {
	if c.token == 0 {
		c.token = uint64(c.server.o.Engine.Opts.Clock.Now())
	}
	h := c.w.Header()
	h[tokenHeader] = []string{strconv.FormatUint(c.token, 10)}
	h["Cache-Control"] = []string{"private, no-cache"}
	h["X-Content-Type-Options"] = []string{"nosniff"}
	if mediaType != "" {
		h["Content-Type"] = []string{mediaType}
	}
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

// sendJSON writes a value as the response.
func (c *call) sendJSON(mediaType string, v any) error {
	if d, ok := v.(*document); ok { // encoding/json would parse the text again
		c.send(mediaType, append(d.appendJSON(make([]byte, 0, 2*len(d.Body)+256)), '\n'))
		return nil
	}
	body, err := marshal(v)
	if err == nil {
		c.send(mediaType, body)
	}
	return err
}

// marshal returns a value as one line of JSON, with its line break.
func marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return b.Bytes(), err
}
