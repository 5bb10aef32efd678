package placement

import (
	"cmp"
	"fmt"
	"slices"
)

// A browser's session is a signed cookie, which every node takes. So that a copy of the cookie ends
// with the session, the state has those that people have ended, until they would have ended anyway.

// EndedSession is a session of a browser that its user has ended.
type EndedSession struct {
	User  string
	ID    string // random; empty: all sessions of the user that last until Until at most
	Until uint64 // Unix seconds
}

// EndSession ends a session. Now is the time of day, in Unix seconds.
type EndSession struct {
	EndedSession
	Now uint64
}

// maxEndedSessions bounds those of one user. If there are more, all of the user's sessions end.
const maxEndedSessions = 64

// SessionEnded says that somebody has ended a session.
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

func (*EndSession) traits() traits { return traits{kind: kindEndSession, level: Level1} }

func (c *EndSession) encode() []byte {
	e := newAccessEncoder(kindEndSession)
	e.sessions([]EndedSession{c.EndedSession})
	e.uint(c.Now)
	return e.b
}

func (c *EndSession) decode(d *decoder) {
	all := d.sessions()
	if len(all) != 1 {
		d.Stop(fmt.Errorf("%w: %d sessions end at once", ErrDamaged, len(all)))
		return
	}
	*c = EndSession{all[0], d.Uvarint()}
}

func (e *encoder) sessions(all []EndedSession) {
	e.uint(uint64(len(all)))
	for i := range all {
		e.str(all[i].User)
		e.str(all[i].ID)
		e.uint(all[i].Until)
	}
}

func (d *decoder) sessions() (all []EndedSession) {
	for range d.count() {
		if all = append(all, EndedSession{d.str(), d.str(), d.Uvarint()}); d.Err() != nil {
			break
		}
	}
	return all
}
