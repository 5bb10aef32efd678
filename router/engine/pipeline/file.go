package pipeline

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/crypt"
)

// file has documents with keys that memory does not hold. Its name is removed as soon as it
// is open, where the system allows that, so a crash leaves nothing behind.
//
//	record: length of the key, of the document uvarint | key | document
type file struct {
	f    *os.File
	data interface {
		io.Writer
		io.ReaderAt
	} // f, or its plain text
	w       *bufio.Writer // nil: all is written
	gone    bool          // the name is removed
	size    int64
	largest int // of the records

	spilled *uint64 // if not nil, counts the bytes of all files of a stage
}

const fileBuffer = 32 << 10

func newFile(dir string, encrypted bool) (*file, error) {
	if dir != "" {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, fmt.Errorf("a stage of the pipeline needs a temporary file: %w", err)
		}
	}
	f, err := os.CreateTemp(dir, "pipeline-")
	if err != nil {
		return nil, fmt.Errorf("a stage of the pipeline needs a temporary file: %w", err)
	}
	spill := &file{f: f, data: f, gone: os.Remove(f.Name()) == nil}
	if encrypted {
		spill.data = crypt.NewTemporary(f)
	}
	return spill, nil
}

func (f *file) add(key []byte, d doc.Raw) error {
	if f.w == nil {
		f.w = bufio.NewWriterSize(f.data, 8*fileBuffer)
	}
	var head [2 * binary.MaxVarintLen64]byte
	h := binary.AppendUvarint(binary.AppendUvarint(head[:0], uint64(len(key))), uint64(len(d)))
	_, err := f.w.Write(h)
	if err == nil {
		_, err = f.w.Write(key)
	}
	if err == nil {
		_, err = f.w.Write(d)
	}
	size := len(h) + len(key) + len(d)
	f.size, f.largest = f.size+int64(size), max(f.largest, size)
	if f.spilled != nil {
		*f.spilled += uint64(size)
	}
	if err != nil {
		return fmt.Errorf("a temporary file of the pipeline: %w", err)
	}
	return nil
}

// at reads a part of what was added before flush.
func (f *file) at(offset int64, size int) (doc.Raw, error) {
	d := make(doc.Raw, size)
	if _, err := f.data.ReadAt(d, offset); err != nil {
		return nil, fmt.Errorf("a temporary file of the pipeline: %w", err)
	}
	return d, nil
}

func (f *file) flush() error {
	if f.w == nil {
		return nil
	}
	if err := f.w.Flush(); err != nil {
		return fmt.Errorf("a temporary file of the pipeline: %w", err)
	}
	f.w = nil
	return nil
}

// close may be called more than once.
func (f *file) close() {
	_ = f.f.Close() // nobody needs it any more
	if !f.gone {
		_ = os.Remove(f.f.Name())
	}
}

// records reads a file from its beginning. Several may read at once.
type records struct {
	r   *bufio.Reader
	key []byte
	doc doc.Raw
}

func (f *file) records() (*records, error) {
	if err := f.flush(); err != nil {
		return nil, err
	}
	return &records{r: bufio.NewReaderSize(io.NewSectionReader(f.data, 0, f.size), fileBuffer)}, nil
}

// next moves to the next record, whose key and document are valid until the next call. false:
// there is none.
func (r *records) next() (bool, error) {
	key, err := binary.ReadUvarint(r.r)
	if errors.Is(err, io.EOF) {
		return false, nil
	}
	size := uint64(0)
	if err == nil {
		size, err = binary.ReadUvarint(r.r)
	}
	if err == nil {
		if uint64(cap(r.key)) < key {
			r.key = make([]byte, key)
		}
		if uint64(cap(r.doc)) < size {
			r.doc = make([]byte, size)
		}
		r.key, r.doc = r.key[:key], r.doc[:size]
		if _, err = io.ReadFull(r.r, r.key); err == nil {
			_, err = io.ReadFull(r.r, r.doc)
		}
	}
	if err != nil {
		return false, fmt.Errorf("a temporary file of the pipeline: %w", err)
	}
	return true, nil
}
