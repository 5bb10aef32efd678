package placement

import (
	"fmt"
	"testing"
)

// TestEndedSessions: an ended session stays ended until it expires, and no user can fill the state with them.
func TestEndedSessions(t *testing.T) {
	s := emptyState()
	s.ClusterID = "c"
	end := func(user, id string, until, now uint64) {
		c, err := DecodeCommand(Command{EndSession: &EndSession{EndedSession{user, id, until}, now}}.Encode())
		if err != nil {
			t.Fatal(err)
		}
		next := *s
		if r := next.step(c); r.Err() != nil {
			t.Fatal(r.Err())
		}
		s = &next
	}
	ended := func(user, id string, until uint64) bool { return s.SessionEnded(EndedSession{user, id, until}) }
	end("ada", "a", 100, 10)
	if !ended("ada", "a", 100) || ended("ada", "b", 100) || ended("eve", "a", 100) {
		t.Errorf("ended are %+v", s.Ended)
	}
	end("eve", "e", 300, 101)
	if len(s.Ended) != 1 {
		t.Errorf("one is over: %+v", s.Ended)
	}
	for i := range 1000 {
		end("ada", fmt.Sprint(i), uint64(200+i), 102)
	}
	if len(s.Ended) > maxEndedSessions+2 || !ended("ada", "0", 200) || !ended("ada", "999", 1199) || ended("ada", "new", 2000) || !ended("eve", "e", 300) {
		t.Errorf("%d are left", len(s.Ended))
	}
}
