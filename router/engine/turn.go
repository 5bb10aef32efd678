package engine

import (
	"context"
	"sync"

	"github.com/impossibledb/idb/client/api"
)

// attemptTurns runs the attempts of one retryable write one after the other on a node. Concurrent attempts
// would be correct, but each would abort the transactions of the others. A later one only reads the records.
type attemptTurns struct {
	running sync.Map // by attemptKey, a channel that is closed when the attempt ends
}

type attemptKey struct {
	session string
	number  int64
}

// take waits until no other attempt of an operation runs, and reports whether there was one. The caller calls
// done. A nil operation does not wait.
func (a *attemptTurns) take(ctx context.Context, op *OperationID) (done func(), waited bool, err error) {
	if op == nil {
		return func() {}, false, nil
	}
	key, ended := attemptKey{op.Key, op.Number}, make(chan struct{})
	for {
		other, taken := a.running.LoadOrStore(key, ended)
		if !taken {
			break
		}
		select {
		case <-other.(chan struct{}):
			waited = true
		case <-ctx.Done():
			return nil, true, api.Refuse(api.CodeOutcomeUnknown, "an earlier attempt of this write is still running (retry)")
		}
	}
	return func() {
		a.running.Delete(key)
		close(ended)
	}, waited, nil
}
