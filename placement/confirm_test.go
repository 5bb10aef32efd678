package placement

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
)

// slowLog applies no entry before open is closed.
type slowLog struct {
	Log
	open    chan struct{}
	apply   func(Command) *Result
	mu      sync.Mutex
	entries int
}

func (l *slowLog) Propose(_ context.Context, data []byte) (any, error) {
	<-l.open
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries++
	c, err := DecodeCommand(data)
	return l.apply(c), err
}

func TestConfirmationsShareEntries(t *testing.T) {
	const groups = 80
	for level, want := range map[Level]int{Level4: 2 * groups, Level5: 2} {
		synctest.Test(t, func(t *testing.T) {
			m, apply := indexed(t)
			m.View().Level = level
			apply(Command{CreateIndex: &CreateIndex{Request: asked(2), Collection: "c", Spec: byField("a")}})
			apply(Command{HideIndex: &HideIndex{Request: asked(3), Collection: "c", Name: "a_1", Hidden: true}})
			before := first(m.View())
			s := NewService(Options{Self: "n1"})
			defer s.Close()
			s.publish(m.View())
			log := &slowLog{open: make(chan struct{}), apply: apply}
			var all sync.WaitGroup
			for g := range GroupID(groups) {
				built := Command{IndexBuilt: &IndexBuilt{Collection: 1, Index: 1, Group: g}}
				heard := Command{IndexHeard: &IndexHeard{Collection: 1, Group: g, At: before.IndexesAt}}
				for _, c := range []Command{built, heard} {
					all.Go(func() {
						if _, err := s.proposeInTurn(t.Context(), log, &c, c.Encode()); err != nil {
							t.Error(err)
						}
					})
					synctest.Wait()
				}
			}
			close(log.open)
			all.Wait()
			c := first(m.View())
			if log.entries != want || len(before.Unheard) == 0 || len(c.Unheard)+len(c.Indexes[0].Building) > 0 {
				t.Errorf("level %d: %d entries made %+v of %+v", level, log.entries, c, before)
			}
		})
	}
}
