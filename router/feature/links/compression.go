package links

import (
	"bytes"
	"io"
	"sync"

	"github.com/klauspost/compress/zstd"

	"github.com/impossibledb/idb/client/api"
)

const window = 1 << 20

var encoders = sync.Pool{New: func() any {
	w, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(window)) // the options are valid
	return w
}}

func compress(b []byte) []byte {
	var out bytes.Buffer
	w := encoders.Get().(*zstd.Encoder)
	defer encoders.Put(w)
	w.Reset(&out)
	_, _ = w.Write(b) // a buffer does not fail
	_ = w.Close()
	return out.Bytes()
}

// decompress truncates a result that is larger than a frame, so decoding it fails.
func decompress(b []byte) ([]byte, error) {
	r, err := zstd.NewReader(bytes.NewReader(b), zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(window))
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, api.MaxFrameBytes))
}

// decodeCompressed leaves the message empty if there are no bytes.
func decodeCompressed(compressed []byte, m api.Message) error {
	if len(compressed) == 0 {
		return nil
	}
	if encoded, err := decompress(compressed); err != nil || api.Decode(encoded, m) != nil {
		return errDamaged
	}
	return nil
}
