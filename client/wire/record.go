package wire

import (
	"bytes"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// Answered is one request with its response, as Server.Record delivers it.
type Answered struct {
	Conn    *ConnInfo
	Kind    api.Kind
	Code    api.Code
	Came    time.Time
	Took    time.Duration
	Request []byte   // the body; read-only
	Answers [][]byte // the bodies of the response's frames; none if the client was gone
}

// recording holds the callbacks of Server.Record.
type recording struct {
	wants func(api.Kind) bool
	keep  func(*Answered)
}

// Record passes each later request of a wanted kind to keep, once it has its response. keep must not block. A nil
// keep ends the recording, but requests in flight may still be passed to the previous one.
func (s *Server) Record(wants func(api.Kind) bool, keep func(*Answered)) {
	if keep == nil {
		s.recording.Store(nil)
		return
	}
	s.recording.Store(&recording{wants, keep})
}

// Recording reports whether Record has begun a recording.
func (s *Server) Recording() bool { return s.recording.Load() != nil }

// capture collects one recorded request and its response.
type capture struct {
	Answered
	keep  func(*Answered)
	ended bool
}

// startCapture returns nil for a request that is not recorded.
func (s *Server) startCapture(f *Frame, conn *ConnInfo) *capture {
	r := s.recording.Load()
	if r == nil || !r.wants(f.Kind) {
		return nil
	}
	return &capture{Answered: Answered{Conn: conn, Kind: f.Kind, Came: time.Now(), Request: f.Body}, keep: r.keep}
}

// spanError returns the error text of a span for a response code.
func spanError(code api.Code) string {
	if code == api.CodeOK {
		return ""
	}
	return code.String()
}

// addFrame records a frame before the client can receive it. The client's next request is therefore recorded after
// this one, and a recording that the client ends next includes this one.
func (t *capture) addFrame(body []byte, last bool) {
	t.Answers = append(t.Answers, bytes.Clone(body))
	if last {
		t.end()
	}
}

// end delivers the recorded request, once.
func (t *capture) end() {
	if !t.ended {
		t.ended, t.Took = true, time.Since(t.Came)
		t.keep(&t.Answered)
	}
}
