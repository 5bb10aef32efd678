package routertest

import (
	"context"
	"slices"
	"sync"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
)

// FakeLocks grants pessimistic locks in order of arrival. They never expire, and delay no write.
type FakeLocks struct {
	mu       sync.Mutex
	requests []fakeLock // guarded by mu; granted or waiting
}

type fakeLock struct {
	id    txn.ID
	key   fsm.ReadKey
	ended chan struct{}
}

func (l *FakeLocks) lock(ctx context.Context, id txn.ID, key fsm.ReadKey) error {
	l.mu.Lock()
	ahead := slices.Clone(l.requests)
	l.requests = append(l.requests, fakeLock{id, key, make(chan struct{})})
	l.mu.Unlock()
	for _, other := range ahead {
		if other.key != key {
			continue
		}
		if other.id == id { // a resent request keeps its place
			break
		}
		select {
		case <-other.ended:
		case <-ctx.Done():
			return shardgroup.ErrTimeout
		}
	}
	return nil
}

func (l *FakeLocks) unlock(id txn.ID) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.requests = slices.DeleteFunc(l.requests, func(r fakeLock) bool {
		if r.id == id {
			close(r.ended)
		}
		return r.id == id
	})
}
