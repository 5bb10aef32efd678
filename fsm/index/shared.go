package index

import (
	"sync"

	"github.com/impossibledb/idb/client/api"
)

// The bounds of the definitions that Shared keeps.
const (
	maxShared      = 4096
	maxSharedBytes = 256 // of one encoded definition
)

var shared = struct {
	mu     sync.Mutex
	bySpec map[string]*Index // guarded by mu
}{bySpec: map[string]*Index{}}

// Shared is New, but usually returns the same Index for equal definitions of ordered indexes. Every replica on a
// node has all definitions, and with a database for each tenant most of them are equal.
func Shared(spec *api.IndexSpec) (*Index, error) {
	key := AppendSpec(make([]byte, 0, maxSharedBytes), spec)
	if spec.Kind != Ordered || len(key) > maxSharedBytes {
		return New(spec)
	}
	shared.mu.Lock()
	defer shared.mu.Unlock()
	if x := shared.bySpec[string(key)]; x != nil {
		return x, nil
	}
	x, err := New(spec)
	if err != nil {
		return nil, err
	}
	if len(shared.bySpec) == maxShared {
		clear(shared.bySpec)
	}
	shared.bySpec[string(key)] = x
	return x, nil
}
