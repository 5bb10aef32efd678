package shardgroup

import (
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// quietEvery is the minimum interval between two copies of the same raft message. A message about a peer is logged as
// info at first, and as a warning once it has recurred for this long.
const quietEvery = 10 * time.Second

// aboutPeers lists raft's errors about failed requests to a peer. They also occur while a peer starts, stops or is
// creating its replicas.
var aboutPeers = map[string]bool{
	"failed to appendEntries to":                true,
	"failed to heartbeat to":                    true,
	"failed to make requestVote RPC":            true,
	"failed to pipeline appendEntries":          true,
	"failed to start pipeline replication to":   true,
	"peer has newer term, stopping replication": true,
}

// raftLogger adapts raft's logging for operators. It lowers info to debug and warnings to info, because elections and
// unresponsive peers are routine. It rate-limits messages that raft repeats for every failed dial or vote, and
// reports how many it suppressed.
type raftLogger struct {
	hclog.Logger
	seen *messageLimiter
}

type messageLimiter struct {
	mu   sync.Mutex
	last map[string]*messageState // guarded by mu; by message: raft has a few dozen
}

type messageState struct {
	since   time.Time // start of the current run of repetitions
	last    time.Time // last occurrence
	at      time.Time // last time it was logged
	dropped int
}

func newRaftLogger(l hclog.Logger) hclog.Logger {
	return raftLogger{Logger: l, seen: &messageLimiter{last: make(map[string]*messageState)}}
}

// allow reports whether to log a message, how many copies were suppressed before it, and whether it has recurred for
// at least quietEvery.
func (c *messageLimiter) allow(msg string) (ok bool, dropped int, lasting bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	s := c.last[msg]
	if s == nil {
		s = &messageState{}
		c.last[msg] = s
	}
	if now.Sub(s.last) >= quietEvery/2 {
		s.since = now
	}
	s.last = now
	if now.Sub(s.at) < quietEvery {
		s.dropped++
		return false, 0, false
	}
	dropped, s.at, s.dropped = s.dropped, now, 0
	return true, dropped, now.Sub(s.since) >= quietEvery
}

func (l raftLogger) Info(msg string, args ...any) { l.Logger.Debug(msg, args...) }

func (l raftLogger) Warn(msg string, args ...any) {
	if !l.Logger.IsInfo() {
		return
	}
	if ok, n, _ := l.seen.allow(msg); ok {
		l.Logger.Info(msg, repeated(args, n)...)
	}
}

func (l raftLogger) Error(msg string, args ...any) {
	ok, n, lasting := l.seen.allow(msg)
	switch {
	case !ok:
	case aboutPeers[msg] && !lasting:
		l.Logger.Info(msg, repeated(args, n)...)
	default:
		// A peer that is down is an event, not an error of this node.
		l.Logger.Warn(msg, repeated(args, n)...)
	}
}

func repeated(args []any, n int) []any {
	if n == 0 {
		return args
	}
	return append(append([]any(nil), args...), "repeated", n)
}

func (l raftLogger) With(args ...any) hclog.Logger {
	return raftLogger{Logger: l.Logger.With(args...), seen: l.seen}
}

func (l raftLogger) Named(name string) hclog.Logger {
	return raftLogger{Logger: l.Logger.Named(name), seen: l.seen}
}

func (l raftLogger) ResetNamed(name string) hclog.Logger {
	return raftLogger{Logger: l.Logger.ResetNamed(name), seen: l.seen}
}
