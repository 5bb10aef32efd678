package crypt

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	pebble "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/impossibledb/idb/fsm/vfs"
)

// errOverwrite protects CTR: two versions of the same bytes would reveal their difference.
var errOverwrite = errors.New("an encrypted file can only be appended to")

// FS encrypts the files that are created through it, and reads both encrypted and plain ones. Sizes and
// offsets do not count the header. An empty file has none.
func (k *Keyring) FS(fs vfs.FS) vfs.FS {
	if k == nil {
		return fs
	}
	return &encryptedFS{FS: fs, keys: k}
}

type encryptedFS struct {
	vfs.FS
	keys *Keyring
}

// Unwrap is how the engine finds what is underneath.
func (e *encryptedFS) Unwrap() vfs.FS { return e.FS }

func (e *encryptedFS) Create(name string, c vfs.WriteCategory) (vfs.File, error) {
	f, err := e.FS.Create(name, c)
	if err != nil {
		return nil, err
	}
	return &file{File: f, keys: e.keys}, nil
}

func (e *encryptedFS) Open(name string, opts ...pebble.OpenOption) (vfs.File, error) {
	f, err := e.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	header, err := readHeader(f, 0)
	var c *Cipher
	if err == nil {
		c, err = e.keys.OpenCipher(header)
	}
	switch {
	case err != nil:
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), f.Close())
	case c == nil:
		return f, nil
	}
	return &file{File: f, cipher: c}, nil
}

func (e *encryptedFS) OpenReadWrite(string, vfs.WriteCategory, ...pebble.OpenOption) (vfs.File, error) {
	return nil, errOverwrite
}

func (e *encryptedFS) ReuseForWrite(from, to string, c vfs.WriteCategory) (vfs.File, error) {
	if err := e.Remove(from); err != nil {
		return nil, err
	}
	return e.Create(to, c)
}

func (e *encryptedFS) Stat(name string) (pebble.FileInfo, error) {
	info, err := e.FS.Stat(name)
	if err != nil || info.IsDir() || info.Size() == 0 {
		return info, err
	}
	id, err := keyOfFile(e.FS, name, 0)
	if err != nil || id == Plain {
		return info, err
	}
	return contentInfo{info}, nil
}

// contentInfo describes a file without its header.
type contentInfo struct{ pebble.FileInfo }

func (i contentInfo) Size() int64 { return max(i.FileInfo.Size()-HeaderBytes, 0) }

// file is either read or appended to.
type file struct {
	vfs.File
	keys   *Keyring // nil: it is read
	cipher *Cipher  // nil: nothing is written yet
	at     int64    // of Read or Write
}

// buffers hold ciphertext, because the caller of Write may use its bytes again.
var buffers = sync.Pool{New: func() any { return new([128 << 10]byte) }}

func (f *file) Write(b []byte) (int, error) {
	if f.keys == nil {
		return 0, errOverwrite
	}
	if f.cipher == nil && len(b) > 0 {
		if err := f.writeHeader(); err != nil {
			return 0, err
		}
	}
	return f.cipher.write(f.File, b, &f.at)
}

// write encrypts b for an offset, which it advances.
func (c *Cipher) write(w io.Writer, b []byte, offset *int64) (written int, err error) {
	buffer := buffers.Get().(*[128 << 10]byte)
	defer buffers.Put(buffer)
	for written < len(b) && err == nil {
		part := buffer[:min(len(buffer), len(b)-written)]
		c.xor(part, b[written:written+len(part)], *offset)
		var n int
		n, err = w.Write(part)
		written, *offset = written+n, *offset+int64(n)
	}
	return written, err
}

func (f *file) writeHeader() error {
	f.keys.writing.RLock()
	defer f.keys.writing.RUnlock()
	f.cipher = f.keys.NewCipher()
	_, err := f.File.Write(f.cipher.Header)
	return err
}

func (f *file) WriteAt([]byte, int64) (int, error) { return 0, errOverwrite }

func (f *file) ReadAt(b []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(b, offset+HeaderBytes)
	if n > 0 {
		f.cipher.xor(b[:n], b[:n], offset)
	}
	return n, err
}

func (f *file) Read(b []byte) (int, error) {
	n, err := f.ReadAt(b, f.at)
	f.at += int64(n)
	if n > 0 && err == io.EOF {
		err = nil
	}
	return n, err
}

func (f *file) Stat() (pebble.FileInfo, error) {
	info, err := f.File.Stat()
	if err != nil {
		return nil, err
	}
	return contentInfo{info}, nil
}

func (f *file) SyncTo(length int64) (bool, error) { return f.File.SyncTo(length + HeaderBytes) }

// Temporary encrypts an empty file under a key that is never stored. It is appended to, and read anywhere.
type Temporary struct {
	f      *os.File
	cipher *Cipher
	size   int64
}

// NewTemporary does not take over the closing of f.
func NewTemporary(f *os.File) *Temporary { return &Temporary{f: f, cipher: NewKeyring().NewCipher()} }

func (t *Temporary) Write(b []byte) (int, error) { return t.cipher.write(t.f, b, &t.size) }

func (t *Temporary) ReadAt(b []byte, offset int64) (int, error) {
	n, err := t.f.ReadAt(b, offset)
	t.cipher.xor(b[:n], b[:n], offset)
	return n, err
}

func readHeader(f io.ReaderAt, at int64) ([]byte, error) {
	b := make([]byte, HeaderBytes)
	n, err := f.ReadAt(b, at)
	if err == io.EOF {
		err = nil
	}
	return b[:n], err
}

// keyOfFile takes a file with a torn header for a plain one. A crash leaves such files, and their owners
// look at them before they delete them.
func keyOfFile(fs vfs.FS, name string, at int64) (KeyID, error) {
	f, err := fs.Open(name)
	if err != nil {
		return Plain, err
	}
	defer f.Close()
	header, err := readHeader(f, at)
	id, _ := KeyOf(header)
	return id, err
}

// Usage is the number of bytes under each key.
type Usage map[KeyID]uint64

// Add counts a file, or the files below a directory, that may be deleted meanwhile. fs is not encrypted.
// headerAt says where a file has its header, or false if the file does not count.
func (u Usage) Add(fs vfs.FS, path string, headerAt func(base string) (int64, bool)) error {
	err := u.add(fs, path, headerAt)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

func (u Usage) add(fs vfs.FS, path string, headerAt func(string) (int64, bool)) error {
	info, err := fs.Stat(path)
	if err != nil {
		return err
	}
	if info.IsDir() {
		names, err := fs.List(path)
		for _, name := range names {
			err = errors.Join(err, u.Add(fs, fs.PathJoin(path, name), headerAt))
		}
		return err
	}
	at, counts := headerAt(fs.PathBase(path))
	if !counts || info.Size() == 0 {
		return nil
	}
	id, err := keyOfFile(fs, path, at)
	if err == nil {
		u[id] += uint64(info.Size())
	}
	return err
}

// Except is the number of bytes that are plain or under another key than this one.
func (u Usage) Except(id KeyID) (bytes uint64) {
	for other, n := range u {
		if other != id {
			bytes += n
		}
	}
	return bytes
}
