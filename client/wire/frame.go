package wire

import (
	"encoding/binary"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/trace"
)

// A frame:
//
//	0        4      5       6          8             12              20
//	| length | kind | flags | reserved | timeout, ms | request ID    | body …
//	  uint32   uint8  uint8   uint16=0   uint32        uint64
//
// All numbers are big-endian. The length counts the bytes after itself. Only requests have a timeout; 0 means none.
// The sender of a request chooses its ID, which is in use until the last frame of the response. ID 0 stands for the
// connection itself, and is used by a server that rejects the connection.
const (
	lengthBytes = 4
	headBytes   = 16 // after the length
	// FrameOverhead is what a frame adds to its body.
	FrameOverhead = lengthBytes + headBytes
)

// Magic is the first field of every hello.
const Magic = "idb"

// Flags of a frame.
const (
	FlagResponse = 1 << 0 // the frame is a response
	FlagMore     = 1 << 1 // response: more frames follow
	FlagError    = 1 << 2 // response: the body is an Error; no frame follows
	FlagTrace    = 1 << 3 // request: a trace.Context precedes the body

	knownFlags = FlagResponse | FlagMore | FlagError | FlagTrace
)

// Frame is one decoded frame.
type Frame struct {
	Kind    api.Kind
	Flags   uint8
	Timeout uint32 // milliseconds
	Request uint64
	Body    []byte
	Trace   *trace.Context // nil without FlagTrace
}

// AppendFrame appends f's bytes to dst.
func AppendFrame(dst []byte, f *Frame) []byte {
	length, flags := headBytes+len(f.Body), f.Flags
	if f.Trace != nil {
		length, flags = length+trace.Size, flags|FlagTrace
	}
	dst = binary.BigEndian.AppendUint32(dst, uint32(length))
	dst = append(dst, byte(f.Kind), flags, 0, 0)
	dst = binary.BigEndian.AppendUint32(dst, f.Timeout)
	dst = binary.BigEndian.AppendUint64(dst, f.Request)
	if f.Trace != nil {
		dst = f.Trace.AppendTo(dst)
	}
	return append(dst, f.Body...)
}

// FrameError is a violation of the protocol. The connection cannot continue, because the start of the next frame is
// uncertain or the peer speaks another protocol.
type FrameError struct {
	Code    api.Code
	Request uint64 // 0 if unknown
	Text    string
}

// Error describes the violation.
func (e *FrameError) Error() string { return "frame: " + e.Text }

func badFrame(code api.Code, request uint64, format string, args ...any) error {
	return &FrameError{Code: code, Request: request, Text: fmt.Sprintf(format, args...)}
}

// Sizes of the read buffer and of a body's first allocation. A body grows as it arrives, so a sender cannot make the
// receiver allocate memory by only announcing a length.
const (
	minReadBuffer    = 4 << 10
	maxReadBuffer    = 64 << 10
	initialBodyBytes = 256 << 10
)

// frameReader reads frames from a byte stream. Each body is newly allocated, so the receiver may keep it.
type frameReader struct {
	src io.Reader
	max int // largest frame, its length field included
	// needsLogin reports, for a large frame, whether its sender has yet to log in. If nil, no login is required.
	needsLogin func() bool
	// reserve, unless nil, is called with the length of a body before that is read. It may block.
	reserve func(bytes int)
	// slow, unless nil, is called every keepAliveInterval while the bytes of one frame keep arriving.
	slow   func()
	slowAt time.Time // of the next call; zero: the frame has not waited yet

	buf        []byte
	start, end int // unread bytes in buf

	received atomic.Uint64 // bytes read from src, for the detection of stalls
	frames   atomic.Uint64 // frames completed
	partial  atomic.Bool   // waiting for the rest of a frame
}

// maxUnauthenticatedFrame is the largest frame from a client that has not logged in. It fits a token.
const maxUnauthenticatedFrame = 32 << 10

// next reads the next frame. It returns io.EOF if the stream ends between frames.
func (r *frameReader) next(f *Frame) error {
	r.slowAt = time.Time{}
	if err := r.fill(FrameOverhead, false); err != nil {
		return err
	}
	b := r.buf[r.start:]
	length := int64(binary.BigEndian.Uint32(b))
	*f = Frame{
		Kind:    api.Kind(b[4]),
		Flags:   b[5],
		Timeout: binary.BigEndian.Uint32(b[8:]),
		Request: binary.BigEndian.Uint64(b[12:]),
	}
	switch {
	case length < headBytes:
		return badFrame(api.CodeBadRequest, 0, "a length of %d, the head alone has %d bytes", length, headBytes)
	case b[6] != 0 || b[7] != 0:
		return badFrame(api.CodeBadRequest, f.Request, "the reserved bytes are %02x%02x, they must be zero", b[6], b[7])
	case f.Flags&^knownFlags != 0:
		return badFrame(api.CodeBadRequest, f.Request, "flags 0x%02x are not known", f.Flags&^knownFlags)
	case length+lengthBytes > int64(r.max):
		return badFrame(api.CodeFrameTooLarge, f.Request, "%d bytes, at most %d are accepted (send less in one request)", length+lengthBytes, r.max)
	case length+lengthBytes > maxUnauthenticatedFrame && r.needsLogin != nil && r.needsLogin():
		return badFrame(api.CodeNotLoggedIn, f.Request, "%d bytes from a client that has not logged in, at most %d are accepted (log in first)", length+lengthBytes, maxUnauthenticatedFrame)
	}
	r.start += FrameOverhead
	if r.reserve != nil {
		r.reserve(int(length) - headBytes)
	}
	body, err := r.body(int(length) - headBytes)
	if err != nil {
		return err
	}
	f.Body = body
	r.frames.Add(1)
	if f.Flags&FlagTrace == 0 {
		return nil
	}
	c, ok := trace.Decode(body[:min(len(body), trace.Size)])
	if !ok || f.Flags&FlagResponse != 0 {
		return badFrame(api.CodeBadRequest, f.Request, "the flag for a trace context, and none before the body")
	}
	f.Flags, f.Trace, f.Body = f.Flags&^FlagTrace, &c, body[trace.Size:]
	return nil
}

// buffered reports whether a whole frame header is in the buffer.
func (r *frameReader) buffered() bool { return r.end-r.start >= FrameOverhead }

// fill reads until the buffer has n bytes. inside means that a frame has begun, even if the buffer is empty.
func (r *frameReader) fill(n int, inside bool) error {
	for r.end-r.start < n {
		if r.start == r.end {
			r.start, r.end = 0, 0
		} else if len(r.buf)-r.start < n {
			r.end = copy(r.buf, r.buf[r.start:r.end])
			r.start = 0
		}
		if r.buf == nil {
			r.buf = make([]byte, minReadBuffer)
		}
		r.partial.Store(inside || r.end > r.start)
		free := len(r.buf) - r.end
		got, err := r.read(r.buf[r.end:])
		r.end += got
		if got == free && len(r.buf) < maxReadBuffer {
			// The read filled the buffer, so use a larger one.
			grown := make([]byte, 2*len(r.buf))
			r.end = copy(grown, r.buf[r.start:r.end])
			r.start = 0
			r.buf = grown
		}
		if err != nil && r.end-r.start < n {
			if err == io.EOF && r.end > r.start {
				err = io.ErrUnexpectedEOF
			}
			return err
		}
	}
	r.partial.Store(false)
	return nil
}

func (r *frameReader) body(n int) ([]byte, error) {
	if n == 0 {
		return nil, nil
	}
	if n <= len(r.buf) {
		// Read through the buffer, so that one system call also fetches the following frames.
		if err := r.fill(n, true); err != nil {
			return nil, unexpectedEOF(err)
		}
		body := make([]byte, n)
		copy(body, r.buf[r.start:])
		r.start += n
		return body, nil
	}
	r.partial.Store(true)
	body := make([]byte, min(n, initialBodyBytes))
	have := copy(body, r.buf[r.start:r.end])
	r.start += have
	for have < n {
		if have == len(body) {
			grown := make([]byte, min(n, 4*have))
			copy(grown, body)
			body = grown
		}
		got, err := r.read(body[have:])
		have += got
		if err != nil && have < n {
			return nil, unexpectedEOF(err)
		}
	}
	r.partial.Store(false)
	return body, nil
}

// read reads from the source, and reports the progress.
func (r *frameReader) read(p []byte) (int, error) {
	n, err := r.src.Read(p)
	r.received.Add(uint64(n))
	if r.slow == nil || !r.partial.Load() {
		return n, err
	}
	now := time.Now()
	if now.After(r.slowAt) {
		if !r.slowAt.IsZero() {
			r.slow()
		}
		r.slowAt = now.Add(keepAliveInterval)
	}
	return n, err
}

// unexpectedEOF converts the error of a stream that ends inside a frame.
func unexpectedEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// ReadFrame reads one frame from r without reading past it. It is for tools
// and tests; connections read many frames at once.
func ReadFrame(r io.Reader, maxBytes int) (*Frame, error) {
	var length [lengthBytes]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return nil, err
	}
	n := int64(binary.BigEndian.Uint32(length[:]))
	fr := frameReader{src: io.LimitReader(r, n), max: maxBytes}
	fr.buf = make([]byte, minReadBuffer)
	fr.end = copy(fr.buf, length[:])
	f := new(Frame)
	if err := fr.next(f); err != nil {
		return nil, err
	}
	return f, nil
}
