package shardgroup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/impossibledb/idb/fsm/crypt"
	files "github.com/impossibledb/idb/fsm/vfs"
)

// oldestKeyName is the key under which the store records the oldest data key that its file may use, including in free
// pages. If it is missing, the file may contain plaintext.
var oldestKeyName = []byte("oldest data key")

// sealedStore encrypts the entries and snapshots of a PlacementStore, if the node has keys, and can replace its
// bolt file while it is in use. Terms and votes stay plain.
type sealedStore struct {
	PlacementStore
	keys *crypt.Keyring
	mu   sync.RWMutex // held for reading by every use of the bolt file or of a data key
}

func (h *Host) openPlacementStore() (*sealedStore, error) {
	dir := h.cfg.path("placement")
	existed, err := files.Exists(h.cfg.FS, filepath.Join(dir, "raft.db"))
	if err != nil {
		return nil, err
	}
	store, err := h.cfg.PlacementStore(dir, h.log)
	if err != nil {
		return nil, err
	}
	s := &sealedStore{PlacementStore: store, keys: h.cfg.Keys}
	if !existed && s.keys != nil {
		if err := store.SetUint64(oldestKeyName, uint64(s.keys.Active())); err != nil {
			return nil, errors.Join(err, store.Close())
		}
	}
	return s, nil
}

// use read-locks the store and returns the unlock function. Call it as defer s.use()().
func (s *sealedStore) use() func() {
	s.mu.RLock()
	return s.mu.RUnlock
}

func (s *sealedStore) FirstIndex() (uint64, error) {
	defer s.use()()
	return s.PlacementStore.FirstIndex()
}

func (s *sealedStore) LastIndex() (uint64, error) {
	defer s.use()()
	return s.PlacementStore.LastIndex()
}

func (s *sealedStore) DeleteRange(low, high uint64) error {
	defer s.use()()
	return s.PlacementStore.DeleteRange(low, high)
}

func (s *sealedStore) deleteBefore(index uint64) error {
	first, err1 := s.FirstIndex()
	last, err2 := s.LastIndex()
	if err := errors.Join(err1, err2); err != nil || first == 0 || first >= index {
		return err
	}
	return s.DeleteRange(first, min(last, index-1))
}

func (s *sealedStore) Get(k []byte) ([]byte, error) {
	defer s.use()()
	return s.PlacementStore.Get(k)
}

func (s *sealedStore) Set(k, v []byte) error {
	defer s.use()()
	return s.PlacementStore.Set(k, v)
}

func (s *sealedStore) GetUint64(k []byte) (uint64, error) {
	defer s.use()()
	return s.PlacementStore.GetUint64(k)
}

func (s *sealedStore) SetUint64(k []byte, v uint64) error {
	defer s.use()()
	return s.PlacementStore.SetUint64(k, v)
}

func (s *sealedStore) GetLog(index uint64, l *raft.Log) error {
	defer s.use()()
	return s.getLogLocked(index, l)
}

func (s *sealedStore) getLogLocked(index uint64, l *raft.Log) error {
	err := s.PlacementStore.GetLog(index, l)
	if err == nil {
		l.Data, err = s.keys.OpenValue(l.Data, indexContext(index))
	}
	return err
}

func (s *sealedStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s *sealedStore) StoreLogs(logs []*raft.Log) error {
	defer s.use()()
	return s.storeLogsLocked(logs)
}

func (s *sealedStore) storeLogsLocked(logs []*raft.Log) error {
	sealed := make([]*raft.Log, len(logs))
	for i, l := range logs {
		copied := *l
		if len(l.Data) > 0 {
			copied.Data = s.keys.SealValue(l.Data, indexContext(l.Index))
		}
		sealed[i] = &copied
	}
	return s.PlacementStore.StoreLogs(sealed)
}

func indexContext(index uint64) []byte { return binary.BigEndian.AppendUint64(nil, index) }

// Create begins a snapshot.
func (s *sealedStore) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, confIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.PlacementStore.Create(v, index, term, c, confIndex, t)
	if err != nil || s.keys == nil {
		return sink, err
	}
	return &sealedSink{SnapshotSink: sink, store: s, index: index}, nil
}

// sealedSink encrypts a snapshot as one value. The placement group's state is in memory anyway.
type sealedSink struct {
	raft.SnapshotSink
	store *sealedStore
	index uint64
	plain bytes.Buffer
}

func (k *sealedSink) Write(b []byte) (int, error) { return k.plain.Write(b) }

func (k *sealedSink) Close() error {
	defer k.store.use()()
	if _, err := k.SnapshotSink.Write(k.store.keys.SealValue(k.plain.Bytes(), indexContext(k.index))); err != nil {
		return errors.Join(err, k.Cancel())
	}
	return k.SnapshotSink.Close()
}

// Open returns a decrypted snapshot, which is also the form that is sent to other nodes.
func (s *sealedStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, r, err := s.PlacementStore.Open(id)
	if err != nil || s.keys == nil {
		return meta, r, err
	}
	defer r.Close()
	b, err := io.ReadAll(io.LimitReader(r, maxPlacementSnapshot+crypt.HeaderBytes+crypt.Overhead))
	if err == nil {
		b, err = s.keys.OpenValue(b, indexContext(meta.Index))
	}
	if err != nil {
		return nil, nil, err
	}
	meta.Size = int64(len(b))
	return meta, io.NopCloser(bytes.NewReader(b)), nil
}

// compact encrypts all entries under the active key, and copies what is live into a new bolt file. Bolt does
// not overwrite the pages that it frees.
func (s *sealedStore) compact(fs files.FS, path string) error {
	store, ok := s.PlacementStore.(*boltPlacementStore)
	if !ok {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.resealLocked(); err != nil {
		return err
	}
	if err := store.BoltStore.Close(); err != nil {
		return err
	}
	copyErr := replaceBolt(fs, path)
	reopened, err := openBolt(path)
	if err != nil {
		return errors.Join(copyErr, err) // the next use of the closed store is fatal
	}
	if store.BoltStore = reopened; copyErr != nil || s.keys == nil {
		return copyErr
	}
	return store.SetUint64(oldestKeyName, uint64(s.keys.Active()))
}

func (s *sealedStore) resealLocked() error {
	first, err1 := s.PlacementStore.FirstIndex()
	last, err2 := s.PlacementStore.LastIndex()
	if err := errors.Join(err1, err2); err != nil || s.keys == nil || last == 0 {
		return err
	}
	var logs []*raft.Log
	for index := first; index <= last; index++ {
		l := new(raft.Log)
		switch err := s.getLogLocked(index, l); {
		case err == nil:
			logs = append(logs, l)
		case !errors.Is(err, raft.ErrLogNotFound): // an installed snapshot leaves a gap
			return err
		}
	}
	return s.storeLogsLocked(logs)
}

// replaceBolt replaces a closed bolt file with a copy that has no free pages.
func replaceBolt(fs files.FS, path string) error {
	tmp := path + ".tmp"
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	from, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := bbolt.Open(tmp, 0o600, nil)
	if err != nil {
		return err
	}
	if err := errors.Join(bbolt.Compact(to, from, 0), to.Close()); err != nil {
		return errors.Join(fmt.Errorf("shardgroup: copy %s: %w", path, err), os.Remove(tmp))
	}
	if err := fs.Rename(tmp, path); err != nil {
		return err
	}
	return files.SyncDir(fs, filepath.Dir(path))
}

// addUsage counts the bolt file and the snapshots in dir.
func (s *sealedStore) addUsage(u crypt.Usage, fs files.FS, dir string) error {
	oldest, err := s.GetUint64(oldestKeyName)
	if err != nil && err.Error() != errNotFound.Error() {
		return err
	}
	info, err := fs.Stat(filepath.Join(dir, "raft.db"))
	if err != nil {
		return err
	}
	u[crypt.KeyID(oldest)] += uint64(info.Size())
	return u.Add(fs, dir, func(name string) (int64, bool) { return 0, name == "state.bin" })
}
