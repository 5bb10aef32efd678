package crypt

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/fsm/vfs"
)

const maxKeyFile = 4 << 20

// KeyFile keeps the data keys of a node on its disk, wrapped by a master key. One goroutine at a time may
// call Rotate and Retire.
//
// Invariant: a key is on disk before it is in the keyring.
type KeyFile struct {
	keys     *Keyring
	fs       vfs.FS
	path     string
	master   Master
	contents atomic.Pointer[Contents]
}

// Contents is the file, in JSON.
type Contents struct {
	Version int       `json:"version"`
	Master  masterID  `json:"master"`
	Keys    []DataKey `json:"keys"` // by ID; the last one is active
	// Rewriting is set from Rotate until Retire: files may be plain, or under an older key.
	Rewriting bool `json:"rewriting,omitempty"`
}

// DataKey is a wrapped key.
type DataKey struct {
	ID          KeyID     `json:"id"`
	CreatedAt   time.Time `json:"createdAt"`
	Wrapped     string    `json:"wrapped"`
	Fingerprint string    `json:"fingerprint"` // detects a command that returns another key
}

// CreateKeyFile writes a file with one new data key.
func CreateKeyFile(ctx context.Context, fs vfs.FS, path string, master Master, now time.Time) (*KeyFile, error) {
	f := &KeyFile{keys: new(Keyring), fs: fs, path: path, master: master}
	f.contents.Store(new(Contents))
	if err := f.Rotate(ctx, now); err != nil {
		return nil, err
	}
	return f, nil
}

// OpenKeyFile unwraps the data keys, and changes nothing. The error is os.ErrNotExist only if there is no
// file at path.
func OpenKeyFile(ctx context.Context, fs vfs.FS, path string, master Master) (*KeyFile, error) {
	b, err := vfs.ReadFile(fs, path, maxKeyFile)
	if err != nil {
		return nil, err
	}
	contents, err := decodeKeyFile(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", fs.PathBase(path), err)
	}
	w, err := master.find(contents.Master)
	if err != nil {
		return nil, errors.New(err.Error()) // a missing master key file is not os.ErrNotExist
	}
	f := &KeyFile{keys: new(Keyring), fs: fs, path: path, master: master}
	for _, key := range contents.Keys {
		secret, err := w.unwrap(ctx, key.Wrapped)
		if err == nil && (len(secret) != keyBytes || fingerprint(secret) != key.Fingerprint) {
			err = errors.New("the result is another key")
		}
		if err != nil {
			return nil, fmt.Errorf("data key %d cannot be unwrapped with master key %s: %v", key.ID, contents.Master.ID, err)
		}
		f.keys.Add(key.ID, secret)
	}
	f.contents.Store(contents)
	return f, nil
}

func decodeKeyFile(b []byte) (*Contents, error) {
	c := new(Contents)
	err := json.Unmarshal(b, c)
	if c.Version > formatVersion {
		return nil, fmt.Errorf("%w (format %d)", ErrNewer, c.Version)
	}
	valid := err == nil && c.Version > 0 && len(c.Keys) > 0 && (c.Master.Source == SourceFile || c.Master.Source == SourceCommand)
	last := Plain
	for _, key := range c.Keys {
		valid, last = valid && key.ID > last, key.ID
	}
	if !valid {
		return nil, errors.New("the file is damaged")
	}
	return c, nil
}

// Keyring has the unwrapped keys; nil if f is nil.
func (f *KeyFile) Keyring() *Keyring {
	if f == nil {
		return nil
	}
	return f.keys
}

// Contents returns what the file has now. It must not be changed.
func (f *KeyFile) Contents() *Contents { return f.contents.Load() }

// Rotate adds an active data key, and wraps all keys with the current master key. After an error nothing
// has changed.
func (f *KeyFile) Rotate(ctx context.Context, now time.Time) error {
	id, w, err := f.master.current(ctx)
	if err != nil {
		return err
	}
	next := &Contents{Version: formatVersion, Master: id, Keys: slices.Clone(f.Contents().Keys), Rewriting: true}
	fresh, freshSecret := DataKey{ID: 1, CreatedAt: now.UTC()}, newSecret()
	for i, key := range next.Keys {
		if next.Keys[i], err = wrapKey(ctx, w, key, f.keys.set.Load().secrets[key.ID]); err != nil {
			return err
		}
		fresh.ID = key.ID + 1
	}
	if fresh, err = wrapKey(ctx, w, fresh, freshSecret); err != nil {
		return err
	}
	next.Keys = append(next.Keys, fresh)
	if err := f.write(next); err != nil {
		return err
	}
	f.keys.Add(fresh.ID, freshSecret)
	return nil
}

// wrapKey also unwraps the result, in the form in which it is stored: a key that cannot be unwrapped would
// lose the data at the next start.
func wrapKey(ctx context.Context, w wrapper, key DataKey, secret []byte) (DataKey, error) {
	wrapped, err := w.wrap(ctx, secret)
	if err != nil {
		return key, err
	}
	key.Wrapped, key.Fingerprint = string([]rune(wrapped)), fingerprint(secret) // JSON keeps only valid UTF-8
	back, err := w.unwrap(ctx, key.Wrapped)
	if err == nil && !bytes.Equal(back, secret) {
		err = errors.New("the key command's decrypt does not reverse its encrypt")
	}
	return key, err
}

// Retire deletes all keys but the active one from the file. The caller has checked that no file needs them.
func (f *KeyFile) Retire() error {
	next := *f.Contents()
	if !next.Rewriting {
		return nil
	}
	next.Keys, next.Rewriting = next.Keys[len(next.Keys)-1:], false
	return f.write(&next)
}

func (f *KeyFile) write(c *Contents) error {
	b, err := json.MarshalIndent(c, "", "  ")
	if err == nil {
		err = vfs.WriteFile(f.fs, f.path, append(b, '\n'))
	}
	if err == nil {
		f.contents.Store(c)
	}
	return err
}
