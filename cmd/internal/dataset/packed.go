package dataset

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"
)

// Errors of packed input.
var (
	// ErrCut: the packed data ends before its end.
	ErrCut = errors.New("the compressed file ends early (is the download complete?)")
	// ErrDamaged: the packed data contradicts itself, or something else follows it.
	ErrDamaged = errors.New("the compressed file is damaged")
)

// Packing is how a file is compressed: "gzip", "zstd", "bzip2", or "" for not
// at all.
type Packing string

// packings are the compressions by the bytes that begin them.
var packings = []struct {
	packing Packing
	magic   string
	open    func(*source) (io.Reader, error)
}{
	{"gzip", "\x1f\x8b", openGzip},
	{"zstd", "\x28\xb5\x2f\xfd", openZstd},
	{"bzip2", "BZh", openBzip2},
}

// maxWindow is how far back a zstd file may refer, and so the memory that it
// takes; the zstd command has the same limit.
const maxWindow = 128 << 20

// readAhead is the buffer between a file and what recognises or unpacks it.
const readAhead = 64 << 10

// Unpack finds out by r's first bytes whether it is packed, and unpacks it.
// Several packed files one after the other are one, and zeros behind the last,
// as tapes and block devices leave them, are skipped. Reading answers ErrCut or
// ErrDamaged where the packed data is wrong.
func Unpack(r io.Reader) (io.Reader, Packing, error) {
	src := &source{file: &faultReader{r: r}}
	src.b = bufio.NewReaderSize(src.file, readAhead)
	head, err := src.b.Peek(4)
	if err != nil && err != io.EOF {
		return nil, "", err
	}
	for _, p := range packings {
		if !bytes.HasPrefix(head, []byte(p.magic)) {
			continue
		}
		z, err := p.open(src)
		if err != nil {
			return nil, p.packing, src.explain(err)
		}
		return &unpacked{z: z, src: src}, p.packing, nil
	}
	if string(head) == "\x1f" { // the first byte of gzip, which no text has
		return nil, "gzip", ErrCut
	}
	return src.b, "", nil
}

// source is the packed file. Decompressors read no byte of it too many, for it
// is an io.ByteReader.
type source struct {
	file  *faultReader
	b     *bufio.Reader
	zeros int // how many of the last bytes that were read were zero
}

func (s *source) Read(p []byte) (int, error) {
	n, err := s.b.Read(p)
	if rest := len(bytes.TrimRight(p[:n], "\x00")); rest > 0 {
		s.zeros = n - rest
	} else {
		s.zeros += n
	}
	return n, err
}

func (s *source) ReadByte() (byte, error) {
	b, err := s.b.ReadByte()
	if err == nil && b == 0 {
		s.zeros++
	} else {
		s.zeros = 0
	}
	return b, err
}

// faultReader keeps the error of reading r, other than its end.
type faultReader struct {
	r   io.Reader
	err error
}

func (f *faultReader) Read(p []byte) (int, error) {
	n, err := f.r.Read(p)
	if err != nil && err != io.EOF {
		f.err = err
	}
	return n, err
}

// onlyZeros reads zeros, and says whether the file ends behind them.
func (s *source) onlyZeros() (end bool, err error) {
	for {
		b, err := s.b.ReadByte()
		switch {
		case err == io.EOF:
			return true, nil
		case err != nil:
			return false, err
		case b != 0:
			return false, s.b.UnreadByte()
		}
	}
}

// explain words what a decompressor answers.
func (s *source) explain(err error) error {
	switch {
	case s.file.err != nil:
		return s.file.err
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF):
		return ErrCut
	case errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
		return fmt.Errorf("decompression needs more than %d MiB of memory (decompress the file first, with zstd -d --long=31)", maxWindow>>20)
	}
	return fmt.Errorf("%w: %v", ErrDamaged, err)
}

// unpacked reads a compression whose decompressor goes on with the next packed
// file by itself.
type unpacked struct {
	z   io.Reader
	src *source
	err error // the end, or what ended it
}

func (u *unpacked) Read(p []byte) (int, error) {
	if u.err != nil {
		return 0, u.err
	}
	n, err := u.z.Read(p)
	if err == nil {
		return n, nil
	}
	if u.err = io.EOF; err != io.EOF && !u.padded(err) {
		u.err = u.src.explain(err)
	}
	return n, u.err
}

// errNextMagic is how package bzip2 says that no packed file follows.
const errNextMagic = bzip2.StructuralError("bad magic value in continuation file")

// padded says that err came of zeros behind the packed data, up to the end.
func (u *unpacked) padded(err error) bool {
	if !(errors.Is(err, zstd.ErrMagicMismatch) && u.src.zeros >= 4 || err == errNextMagic && u.src.zeros >= 2) {
		return false
	}
	end, err := u.src.onlyZeros()
	return end && err == nil
}

func openBzip2(src *source) (io.Reader, error) { return bzip2.NewReader(src), nil }

func openZstd(src *source) (io.Reader, error) {
	// One at a time: decoding starts no goroutine, so nothing has to be closed.
	return zstd.NewReader(src, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(maxWindow))
}

// members reads gzip files one after the other. Package gzip can do that too,
// but takes zeros behind the last for damage.
type members struct {
	z   *gzip.Reader
	src *source
}

func openGzip(src *source) (io.Reader, error) {
	z, err := gzip.NewReader(src.b)
	if err != nil {
		return nil, err
	}
	z.Multistream(false)
	return &members{z: z, src: src}, nil
}

func (m *members) Read(p []byte) (int, error) {
	for {
		n, err := m.z.Read(p)
		if err != io.EOF {
			return n, err
		}
		if n > 0 {
			return n, nil // the end comes again
		}
		if end, err := m.src.onlyZeros(); end || err != nil {
			if end {
				err = io.EOF
			}
			return 0, err
		}
		if head, err := m.src.b.Peek(2); err == nil && string(head) != "\x1f\x8b" {
			return 0, gzip.ErrHeader
		}
		if err := m.z.Reset(m.src.b); err != nil {
			return 0, noEOF(err)
		}
		m.z.Multistream(false)
	}
}

// noEOF is err where the input must not end.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}
