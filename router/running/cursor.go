package running

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
)

// A client may send each page of a find to another node. So the find gets a cursor ID with its first cursor, and all
// nodes list it under that. The ID has the form of any other, but its number is random and has 16 digits. It
// distinguishes equal finds of one snapshot, and tells the client nothing about other queries.

const (
	minCursorNumber = 1e15
	// maxCanceled bounds how many IDs of canceled cursors a node remembers.
	maxCanceled = 1000
)

var cursorIDPattern = regexp.MustCompile(`^[\w.-]{0,64}:[1-9][0-9]{15}$`)

// NewCursorID returns the ID of a find that has begun on a node.
func NewCursorID(node string) string {
	return node + ":" + strconv.FormatUint(minCursorNumber+rand.Uint64N(9*minCursorNumber), 10)
}

// IsCursorID reports whether NewCursorID may have returned the ID.
func IsCursorID(id string) bool { return cursorIDPattern.MatchString(id) }

// CancelCursor cancels the queries with a cursor ID, and those that resume with it later.
func (s *Set) CancelCursor(id string) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.canceled, id) {
		s.canceled = append(s.canceled, id)
	}
	if len(s.canceled) > maxCanceled {
		s.canceled = s.canceled[1:]
	}
	for _, q := range s.all {
		if q.cursorID == id {
			q.cancelLocked()
		}
	}
	for at, q := range s.paused {
		if at.CursorID == id {
			delete(s.paused, at)
			delete(s.all, q.number)
		}
	}
}
