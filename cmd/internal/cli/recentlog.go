package cli

import (
	"bytes"
	"io"
	"sync"
)

// recentBytes is how much of a node's log is kept in memory, for idb debug bundle.
const recentBytes = 512 << 10

// recentLog passes lines on, and keeps the newest ones.
type recentLog struct {
	to io.Writer

	mu   sync.Mutex
	ring []byte // guarded by mu; grows to recentBytes, then next is where it goes on
	next int    // guarded by mu
}

func (l *recentLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	for rest := line; len(rest) > 0; {
		if len(l.ring) < recentBytes {
			n := min(len(rest), recentBytes-len(l.ring))
			l.ring, rest = append(l.ring, rest[:n]...), rest[n:]
			continue
		}
		n := copy(l.ring[l.next:], rest)
		l.next, rest = (l.next+n)%recentBytes, rest[n:]
	}
	l.mu.Unlock()
	return l.to.Write(line)
}

// Bytes are the newest lines.
func (l *recentLog) Bytes() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := append(append(make([]byte, 0, len(l.ring)), l.ring[l.next:]...), l.ring[:l.next]...)
	if len(l.ring) == recentBytes { // the first line is cut off
		return all[bytes.IndexByte(all, '\n')+1:]
	}
	return all
}
