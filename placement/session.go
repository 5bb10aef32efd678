package placement

import (
	"cmp"
	"slices"
)

// A browser session is a signed cookie, which every node accepts. A logout must also invalidate copies of the cookie,
// so the state lists the ended sessions until they would have expired.

// EndedSession is a browser session that its user has ended.
type EndedSession struct {
	User  string
	ID    string // random; empty: all sessions of the user that expire by Until
	Until uint64 // Unix seconds
}

// EndSession ends a session. Now is the wall clock time, in Unix seconds.
type EndSession struct {
	EndedSession
	Now uint64
}

// maxEndedSessions bounds the ended sessions of one user. Beyond it, all of the user's sessions end.
const maxEndedSessions = 64

// SessionEnded reports whether a session was ended.
func (s *State) SessionEnded(x EndedSession) bool {
	return slices.ContainsFunc(s.Ended, func(e EndedSession) bool {
		return e.User == x.User && (e.ID == x.ID || e.ID == "" && x.Until <= e.Until)
	})
}

func (c *EndSession) apply(s *State) *Result {
	ended := slices.DeleteFunc(slices.Clone(s.Ended), func(e EndedSession) bool { return e.Until < c.Now })
	one, own := c.EndedSession, 0
	for _, e := range ended {
		if e.User == one.User {
			own++
			one.Until = max(one.Until, e.Until)
		}
	}
	if own < maxEndedSessions {
		one.Until = c.Until
	} else {
		one.ID = ""
		ended = slices.DeleteFunc(ended, func(e EndedSession) bool { return e.User == one.User })
	}
	ended = append(ended, one)
	slices.SortFunc(ended, func(a, b EndedSession) int { return cmp.Or(cmp.Compare(a.User, b.User), cmp.Compare(a.ID, b.ID)) })
	s.Ended = slices.Compact(ended)
	s.Catalog++
	return &Result{}
}

func (*EndSession) traits() traits {
	return traits{kind: kindEndSession, version: accessVersion, level: Level1}
}

func (c *EndSession) fields(f *codec) {
	count := uint64(1)
	number(f, &count)
	f.require(count == 1, "not exactly one session ends")
	f.session(&c.EndedSession)
	number(f, &c.Now)
}

func (f *codec) session(s *EndedSession) {
	f.text(&s.User, &s.ID)
	number(f, &s.Until)
}
