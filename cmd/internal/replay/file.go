package replay

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/impossibledb/idb/client/api"
)

// A recording is a line of text that has the format's number, and a zstd stream of parts:
//
//	idb recording 1\n
//	| type u8 | length u32 | body | …
//
//	type  body
//	h     Head as JSON: the first part
//	r     api.Recorded in msgpack: a request with its answer
//	e     End as JSON: the last part. Without it the file is cut off
//
// Numbers are big-endian. Readers skip parts of other types.
const (
	magic  = "idb recording "
	format = 1

	partHead    = 'h'
	partRequest = 'r'
	partEnd     = 'e'

	// maxPart is more than a node gives for one request.
	maxPart = 16 << 20
)

// Head says where a recording is from.
type Head struct {
	Cluster string    `json:"cluster"`
	Version string    `json:"version"` // of idb, that wrote the file
	Began   time.Time `json:"began"`   // by the cluster's clock
	Nodes   []string  `json:"nodes"`
}

// End says what a recording has.
type End struct {
	Requests uint64  `json:"requests"`
	Lost     uint64  `json:"lost"` // requests that came too fast to be kept
	Seconds  float64 `json:"seconds"`
}

// Errors of a file. What is in it is not used.
var (
	ErrFormat  = errors.New("not a recording (idb record creates one)")
	ErrNewer   = errors.New("a newer idb wrote it (use that one, or a newer one)")
	ErrDamaged = errors.New("it is damaged")
)

// Writer writes a recording. It is for one goroutine.
type Writer struct {
	out  *zstd.Encoder
	part []byte
	end  End
	// Bytes are those of all parts, before they are packed.
	Bytes int64
}

// NewWriter begins a recording.
func NewWriter(to io.Writer, h Head) (*Writer, error) {
	if _, err := fmt.Fprintf(to, "%s%d\n", magic, format); err != nil {
		return nil, err
	}
	out, err := zstd.NewWriter(to, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		return nil, err
	}
	w := &Writer{out: out}
	return w, w.json(partHead, h)
}

func (w *Writer) json(kind byte, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}
	w.part = append(w.part[:0], kind, 0, 0, 0, 0)
	w.part = append(w.part, body...)
	return w.flush()
}

func (w *Writer) flush() error {
	binary.BigEndian.PutUint32(w.part[1:], uint32(len(w.part)-5))
	w.Bytes += int64(len(w.part))
	_, err := w.out.Write(w.part)
	return err
}

// Write adds a request.
func (w *Writer) Write(r *api.Recorded) error {
	w.part = r.AppendTo(append(w.part[:0], partRequest, 0, 0, 0, 0))
	w.end.Requests++
	return w.flush()
}

// Close ends the recording, but not what it is written to.
func (w *Writer) Close(lost uint64, took time.Duration) (End, error) {
	w.end.Lost, w.end.Seconds = lost, took.Seconds()
	return w.end, errors.Join(w.json(partEnd, w.end), w.out.Close())
}

// Recording is a whole file in memory.
type Recording struct {
	Head     Head
	End      End
	Whole    bool           // it has an end
	Requests []api.Recorded // in the order in which they came
}

// Read reads a recording. Past most bytes of requests and answers it gives up.
func Read(from io.Reader, most int64) (*Recording, error) {
	in := bufio.NewReader(from)
	line, err := in.ReadSlice('\n')
	text, ok := strings.CutPrefix(string(line), magic)
	if err != nil || !ok {
		return nil, ErrFormat
	}
	var version int
	if _, err := fmt.Sscanf(text, "%d\n", &version); err != nil || version < 1 {
		return nil, ErrFormat
	}
	if version > format {
		return nil, ErrNewer
	}
	packed, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(64<<20), zstd.WithDecoderMaxWindow(32<<20))
	if err != nil {
		return nil, err
	}
	defer packed.Close()
	r := &Recording{}
	for first := true; !r.Whole; first = false {
		kind, body, err := readPart(packed)
		if err != nil && !first && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)) {
			break // whoever recorded was stopped
		}
		if err != nil {
			return nil, fmt.Errorf("%w: %v", ErrDamaged, err)
		}
		switch kind {
		case partHead:
			err = json.Unmarshal(body, &r.Head)
		case partEnd:
			r.Whole = true
			err = json.Unmarshal(body, &r.End)
		case partRequest:
			var one api.Recorded
			err = api.Decode(body, &one)
			r.Requests = append(r.Requests, one)
			if most -= int64(len(body)); most < 0 {
				return nil, errors.New("the recording is too large to load into memory")
			}
		}
		if err == nil && first && kind != partHead {
			err = errors.New("it has no head")
		}
		if err != nil {
			return nil, fmt.Errorf("%w: %v", ErrDamaged, err)
		}
	}
	slices.SortStableFunc(r.Requests, func(a, b api.Recorded) int { return cmp.Compare(a.At, b.At) })
	return r, nil
}

func readPart(from io.Reader) (kind byte, body []byte, err error) {
	var head [5]byte
	if _, err := io.ReadFull(from, head[:]); err != nil {
		return 0, nil, err
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n > maxPart {
		return 0, nil, fmt.Errorf("a part of %d bytes", n)
	}
	// The memory grows with what is there, whatever the length says.
	body, err = io.ReadAll(io.LimitReader(from, int64(n)))
	if err == nil && len(body) < int(n) {
		err = io.ErrUnexpectedEOF
	}
	return head[0], body, err
}
