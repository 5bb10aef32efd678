package wire

import (
	"bytes"
	"io"
	"reflect"
	"testing"

	"github.com/impossibledb/idb/client/trace"
)

// FuzzFrames: the reader takes any stream in any pieces for the same frames.
func FuzzFrames(f *testing.F) {
	var stream []byte
	for _, e := range frameTable {
		stream = AppendFrame(stream, &e.f)
		f.Add(AppendFrame(nil, &e.f), 3)
	}
	f.Add(stream, 1)
	f.Add(stream, 1000)
	f.Fuzz(func(t *testing.T, stream []byte, piece int) {
		read := func(r *frameReader) (frames []Frame, err error) {
			for {
				var f Frame
				if err = r.next(&f); err != nil {
					return frames, err
				}
				frames = append(frames, f)
			}
		}
		const most = 1 << 20
		whole, err1 := read(&frameReader{src: bytes.NewReader(stream), max: most})
		pieces, err2 := read(&frameReader{src: &pieceReader{stream, max(1, piece&0xffff)}, max: most})
		if !reflect.DeepEqual(whole, pieces) || err1.Error() != err2.Error() {
			t.Fatalf("%d frames (%v) from the whole, %d (%v) from pieces", len(whole), err1, len(pieces), err2)
		}
		var back []byte
		want := bytes.Clone(stream)
		for i := range whole {
			if whole[i].Trace != nil {
				// Of the W3C's trace flags, the reader keeps only "sampled".
				want[len(back)+FrameOverhead+trace.Size-1] &= 1
			}
			back = AppendFrame(back, &whole[i])
		}
		if !bytes.HasPrefix(want, back) {
			t.Fatal("frames are not written as they were read")
		}
	})
}

type pieceReader struct {
	b []byte
	n int
}

func (r *pieceReader) Read(p []byte) (int, error) {
	if len(r.b) == 0 {
		return 0, io.EOF
	}
	n := copy(p, r.b[:min(len(r.b), r.n)])
	r.b = r.b[n:]
	return n, nil
}
