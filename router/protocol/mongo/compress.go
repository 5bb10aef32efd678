package mongo

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"sync"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zlib"
	"github.com/klauspost/compress/zstd"

	"github.com/impossibledb/idb/client/doc"
)

// A packed frame has another one's content:
//
//	opcode i32 | size of the content i32 | compressor u8 | the packed content
const packedHead = 9

// compressors are those that hello offers, by their numbers in frames.
var compressors = map[byte]string{1: "snappy", 2: "zlib", 3: "zstd"}

// plain is the number of content that is not packed.
const plain = 0

// smallestPacked is the size from which on an answer is packed: below, it would not shrink.
const smallestPacked = 512

// maxWindow bounds what a zstd stream may have its reader remember.
const maxWindow = 8 << 20

var (
	zstdReaders = sync.Pool{New: func() any {
		r, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(maxWindow)) // the options are valid
		return r
	}}
	zstdWriters = sync.Pool{New: func() any {
		w, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true)) // the options are valid
		return w
	}}
	zlibWriters = sync.Pool{New: func() any { return zlib.NewWriter(io.Discard) }}
)

// packed reads the head of a packed frame: what it becomes, and its size then.
func (f *frame) packed(b []byte) (size int, err error) {
	op, n := int32(binary.LittleEndian.Uint32(b)), int32(binary.LittleEndian.Uint32(b[4:]))
	if n < 0 || n > maxFrameBytes-frameHead {
		return 0, fmt.Errorf("%w: it says that it unpacks to %d bytes", errFrame, n)
	}
	if op != opMsg && op != opQuery {
		return 0, fmt.Errorf("%w: opcode %d in a packed frame", errFrame, op)
	}
	if f.packer = b[8]; f.packer != plain && compressors[f.packer] == "" {
		return 0, fmt.Errorf("%w: compressor %d", errFrame, f.packer)
	}
	f.op = op
	return int(n), nil
}

// unpack replaces the content by what it unpacks to, which has to have that size.
func (f *frame) unpack(size int) error {
	var r io.Reader
	switch f.packer {
	case plain:
		r = bytes.NewReader(f.content)
	case 1:
		if n, err := snappy.DecodedLen(f.content); err != nil || n != size {
			return fmt.Errorf("%w: snappy has %d bytes, the frame says %d", errFrame, n, size)
		}
		b, err := snappy.Decode(make([]byte, size), f.content)
		if err != nil {
			return fmt.Errorf("%w: snappy: %v", errFrame, err)
		}
		f.content = b
		return nil
	case 2:
		z, err := zlib.NewReader(bytes.NewReader(f.content))
		if err != nil {
			return fmt.Errorf("%w: zlib: %v", errFrame, err)
		}
		r = z
	case 3:
		z := zstdReaders.Get().(*zstd.Decoder)
		defer func() {
			_ = z.Reset(nil) // lets go of the content
			zstdReaders.Put(z)
		}()
		if err := z.Reset(bytes.NewReader(f.content)); err != nil {
			return fmt.Errorf("%w: zstd: %v", errFrame, err)
		}
		r = z
	}
	var whole frame
	if err := whole.read(r, size); err != nil {
		return fmt.Errorf("%w: it does not unpack to %d bytes: %v", errFrame, size, err)
	}
	if n, _ := r.Read(make([]byte, 1)); n > 0 {
		return fmt.Errorf("%w: it unpacks to more than %d bytes", errFrame, size)
	}
	f.content = whole.content
	return nil
}

// pack packs an answer by a compressor, if that makes it smaller.
func pack(b []byte, by byte) []byte {
	if by == plain || len(b) < smallestPacked {
		return b
	}
	content := b[frameHead:]
	out := make([]byte, frameHead, len(b))
	copy(out, b[:frameHead])
	out = append(out, b[12:16]...)
	out = binary.LittleEndian.AppendUint32(out, uint32(len(content)))
	out = append(out, by)
	binary.LittleEndian.PutUint32(out[12:], opCompressed)
	switch by {
	case 1:
		out = append(out, snappy.Encode(nil, content)...)
	case 2:
		w := zlibWriters.Get().(*zlib.Writer)
		buffer := bytes.NewBuffer(out)
		w.Reset(buffer)
		_, _ = w.Write(content) // memory takes everything
		_ = w.Close()
		zlibWriters.Put(w)
		out = buffer.Bytes()
	case 3:
		w := zstdWriters.Get().(*zstd.Encoder)
		out = w.EncodeAll(content, out)
		zstdWriters.Put(w)
	}
	if len(out) >= len(b) {
		return b
	}
	setLength(out)
	return out
}

// offered are the compressors that a client named and that are here, in its order.
func offered(list doc.Raw) (names []string) {
	for it := list.Iter(); it.Next(); {
		name, _ := it.Value().Str()
		for _, have := range compressors {
			if have == name {
				names = append(names, name)
			}
		}
	}
	return names
}
