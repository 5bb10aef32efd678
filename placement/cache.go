package placement

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/fsm/vfs"
)

// The cache file is the last state that this node saw, followed by a checksum:
//
//	state record | xxhash64 of it, big endian
//
// It lets a node that is not a member start its replicas before it has reached a member. It is not authoritative:
// losing it costs one request to a member.

// maxCacheBytes bounds the file that is read. The limits of the state keep it smaller.
const maxCacheBytes = 256 << 20

// cachePause is the pause after a write of the file while partitions move. Each move changes the state three times,
// and the syncs of a new file delay those of the node's log.
const cachePause = 200 * time.Millisecond

// cacheRate bounds the bytes written per second, so that a large catalog is not encoded at each change.
const cacheRate = 256 << 10

// cacheLoop rewrites the file whenever a newer state is published. The next write covers the states that are
// published during a write.
func (s *Service) cacheLoop(written uint64) {
	defer s.bg.Done()
	if s.opts.Path == "" {
		return
	}
	for {
		changed := s.Changed()
		if v := s.View(); v.Applied > written {
			size, err := s.writeView()
			if err != nil {
				s.opts.Logger.Warn("placement cache not written", "path", s.opts.Path, "error", err)
			}
			written = v.Applied
			s.pauseCache(time.Duration(size)*time.Second/cacheRate, func(now *View) bool { return now.Level != v.Level || gainedUsers(v, now) })
			s.pauseCache(cachePause, func(now *View) bool { return len(v.Moves) == 0 || len(now.Moves) == 0 || gainedUsers(v, now) })
			continue // also when the service closes: the file gets the last state
		}
		select {
		case <-changed:
		case <-s.ctx.Done():
			return
		}
	}
}

// gainedUsers reports whether the first user was created between two views. The file must have that user at once,
// because a node that starts with a state without users requires no login.
func gainedUsers(before, now *View) bool { return len(before.Users) == 0 && len(now.Users) > 0 }

// cacheFirstUser writes the file if the cluster had no users in an earlier view, and has some now.
func (s *Service) cacheFirstUser(before *View) {
	if !gainedUsers(before, s.View()) {
		return
	}
	if err := s.RewriteCache(); err != nil {
		s.opts.Logger.Warn("placement cache not written", "path", s.opts.Path, "error", err)
	}
}

// RewriteCache replaces the cache file with the newest state that this node has seen.
func (s *Service) RewriteCache() error {
	if s.opts.Path == "" || s.View().ClusterID == "" {
		return nil
	}
	_, err := s.writeView()
	return err
}

func (s *Service) writeView() (size int, err error) {
	s.caching <- struct{}{}
	defer func() { <-s.caching }()
	return writeCache(s.opts.FS, s.opts.Path, s.View().State)
}

// pauseCache waits until the time has passed, the view ends the pause, or the service closes.
func (s *Service) pauseCache(limit time.Duration, ends func(*View) bool) {
	ctx, cancel := context.WithTimeout(s.ctx, limit)
	defer cancel()
	_, _ = s.WaitFor(ctx, ends)
}

// Cached returns the state that a node last wrote to Options.Path, or nil if there is none. It fails with ErrNewer if
// a newer build wrote the file.
func Cached(fs vfs.FS, path string) (*State, error) { return readCache(fs, path) }

// InvalidateLostState prepares a node's cache file for a Recovery that truncates the placement group's log at index
// last. A cached state beyond that index has lost changes, and would seem newer than the new entries. So its index is
// reset to zero, and any other state replaces it. The node still uses it to find the other nodes.
func InvalidateLostState(fs vfs.FS, path string, last uint64) error {
	s, err := readCache(fs, path)
	if err != nil || s == nil || s.Applied <= last {
		return nil // the node would not start with a lost state
	}
	s.Applied = 0
	_, err = writeCache(fs, path, s)
	return err
}

// readCache returns nil, nil if there is no file.
func readCache(fs vfs.FS, path string) (*State, error) {
	b, err := vfs.ReadFile(fs, path, maxCacheBytes)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if len(b) < 8 {
		return nil, fmt.Errorf("%w: cache of %d bytes", ErrDamaged, len(b))
	}
	record, sum := b[:len(b)-8], binary.BigEndian.Uint64(b[len(b)-8:])
	if xxhash.Sum64(record) != sum {
		return nil, fmt.Errorf("%w: cache checksum", ErrDamaged)
	}
	return decodeState(record)
}

// writeCache replaces the file atomically, even across a power loss.
func writeCache(fs vfs.FS, path string, s *State) (size int, err error) {
	b := encodeState(s)
	b = binary.BigEndian.AppendUint64(b, xxhash.Sum64(b))
	return len(b), vfs.WriteFile(fs, path, b)
}
