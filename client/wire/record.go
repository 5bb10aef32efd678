package wire

import (
	"bytes"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// Answered is one request with its answer, as Server.Record gives it.
type Answered struct {
	Conn    *ConnInfo
	Kind    api.Kind
	Code    api.Code
	Came    time.Time
	Took    time.Duration
	Request []byte   // the body; not to be changed
	Answers [][]byte // the bodies of the answer's frames; none if the client was gone
}

// recording is what a server does with the requests that it answers.
type recording struct {
	wants func(api.Kind) bool
	keep  func(*Answered)
}

// Record has requests given to keep once they are answered: those of the kinds that are wanted and
// that come from now on. keep must not wait. Without keep the recording ends; requests in service may
// still be given to the old one.
func (s *Server) Record(wants func(api.Kind) bool, keep func(*Answered)) {
	if keep == nil {
		s.recording.Store(nil)
		return
	}
	s.recording.Store(&recording{wants, keep})
}

// Recording says whether Record has begun a recording.
func (s *Server) Recording() bool { return s.recording.Load() != nil }

// tape has one request recorded.
type tape struct {
	Answered
	keep  func(*Answered)
	ended bool
}

// tapeOf is nil for a request that is not recorded.
func (s *Server) tapeOf(f *Frame, conn *ConnInfo) *tape {
	r := s.recording.Load()
	if r == nil || !r.wants(f.Kind) {
		return nil
	}
	return &tape{Answered: Answered{Conn: conn, Kind: f.Kind, Came: time.Now(), Request: f.Body}, keep: r.keep}
}

// failure is what a span says of an answer.
func failure(code api.Code) string {
	if code == api.CodeOK {
		return ""
	}
	return code.String()
}

// answer notes a frame before the client can have it. So what the client asks next comes later, and a
// recording that ends then has this request.
func (t *tape) answer(body []byte, last bool) {
	t.Answers = append(t.Answers, bytes.Clone(body))
	if last {
		t.end()
	}
}

// end gives the request away, once.
func (t *tape) end() {
	if !t.ended {
		t.ended, t.Took = true, time.Since(t.Came)
		t.keep(&t.Answered)
	}
}
