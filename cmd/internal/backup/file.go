package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
)

// File is a file of documents, as the copy's manifest names it.
type File struct {
	Name    string `json:"name"`
	Bytes   int64  `json:"bytes"`
	SHA256  string `json:"sha256"` // of the file as it lies there
	Records uint64 `json:"records"`
}

// Key encrypts and decrypts files. age is a format and a library of its own
// (https://age-encryption.org), so a copy can be read without this program too.
type Key struct {
	identity *age.X25519Identity
}

// NewKey makes one.
func NewKey() (*Key, error) {
	id, err := age.GenerateX25519Identity()
	return &Key{id}, err
}

// ErrKey: the file has no key.
var ErrKey = errors.New("it contains no key (idb backup key makes one)")

// ParseKey reads a key file, as String or age-keygen writes it.
func ParseKey(r io.Reader) (*Key, error) {
	text, err := io.ReadAll(io.LimitReader(r, 64<<10))
	if err != nil {
		return nil, err
	}
	text = bytes.TrimPrefix(text, []byte("\ufeff")) // which some editors begin a file with
	ids, err := age.ParseIdentities(bytes.NewReader(text))
	if err != nil || len(ids) == 0 {
		return nil, ErrKey
	}
	id, ok := ids[0].(*age.X25519Identity)
	if !ok {
		return nil, ErrKey
	}
	return &Key{id}, nil
}

// String is the secret key. Public names it in manifests.
func (k *Key) String() string { return k.identity.String() }

// Public is what anybody may know of the key; empty: there is none.
func (k *Key) Public() string {
	if k == nil {
		return ""
	}
	return k.identity.Recipient().String()
}

// writeFile writes a file of documents, which fill gives in order.
func writeFile(ctx context.Context, s Store, name string, key *Key, fill func(*recordWriter) error) (File, error) {
	f, sum := File{Name: name}, sha256.New()
	err := s.Put(ctx, name, func(to io.Writer) (err error) {
		out := io.MultiWriter(to, sum, (*counter)(&f.Bytes))
		if key != nil {
			sealed, bad := age.Encrypt(out, key.identity.Recipient())
			if bad != nil {
				return bad
			}
			defer func() { err = errors.Join(err, sealed.Close()) }()
			out = sealed
		}
		// A small window keeps a restore small, which reads many files at once.
		packed, err := zstd.NewWriter(out, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(512<<10), zstd.WithEncoderLevel(zstd.SpeedFastest))
		if err != nil {
			return err
		}
		w, err := newRecordWriter(packed)
		if err == nil {
			err = fill(w)
		}
		if err == nil {
			err = w.end()
		}
		if err = errors.Join(err, packed.Close()); err == nil {
			f.Records = w.n
		}
		return err
	})
	f.SHA256 = hex.EncodeToString(sum.Sum(nil))
	return f, err
}

type counter int64

func (c *counter) Write(p []byte) (int, error) { *c += counter(len(p)); return len(p), nil }

// FileError says which file of a destination is wrong.
type FileError struct {
	Store, Name string
	Err         error
}

func (e *FileError) Error() string { return fmt.Sprintf("%s/%s: %v", e.Store, e.Name, e.Err) }
func (e *FileError) Unwrap() error { return e.Err }

// check reads a whole file and compares it with its sum.
func (f *File) check(ctx context.Context, s Store, progress func(bytes int64)) error {
	r, err := s.Open(ctx, f.Name)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("it is missing: %w", ErrDamaged)
	}
	if err != nil {
		return &FileError{s.String(), f.Name, err}
	}
	sum, buf := sha256.New(), make([]byte, 256<<10)
	size := int64(0)
	for err == nil {
		var n int
		n, err = r.Read(buf)
		_, _ = sum.Write(buf[:n])
		size += int64(n)
		progress(int64(n))
		if ctx.Err() != nil {
			err = ctx.Err()
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
		if size != f.Bytes || hex.EncodeToString(sum.Sum(nil)) != f.SHA256 {
			err = fmt.Errorf("its checksum does not match (%d bytes, expected %d): %w", size, f.Bytes, ErrDamaged)
		}
	}
	if err = errors.Join(err, r.Close()); err != nil {
		return &FileError{s.String(), f.Name, err}
	}
	return nil
}

// openFile reads a file's records.
type openFile struct {
	*recordReader
	raw    io.Closer
	packed *zstd.Decoder
}

func (f *File) open(ctx context.Context, s Store, key *Key) (*openFile, error) {
	raw, err := s.Open(ctx, f.Name)
	if err != nil {
		return nil, &FileError{s.String(), f.Name, err}
	}
	from := io.Reader(raw)
	if key != nil {
		from, err = age.Decrypt(raw, key.identity)
	}
	o := &openFile{raw: raw}
	if err == nil {
		o.packed, err = zstd.NewReader(from, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(8<<20))
	}
	if err == nil {
		o.recordReader, err = newRecordReader(o.packed)
	}
	if err != nil {
		return nil, errors.Join(&FileError{s.String(), f.Name, err}, o.Close())
	}
	return o, nil
}

// Close ends the reading.
func (o *openFile) Close() error {
	if o.packed != nil {
		o.packed.Close()
	}
	return o.raw.Close()
}

// readAll reads a small file.
func readAll(ctx context.Context, s Store, name string) ([]byte, error) {
	r, err := s.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	const most = 1 << 30
	b, err := io.ReadAll(io.LimitReader(r, most))
	return b, errors.Join(err, r.Close())
}

func writeAll(ctx context.Context, s Store, name string, b []byte) error {
	return s.Put(ctx, name, func(w io.Writer) error {
		_, err := io.Copy(w, bytes.NewReader(b))
		return err
	})
}
