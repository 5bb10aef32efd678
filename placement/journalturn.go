package placement

import (
	"context"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/txn/hlc"
)

// Change streams close the journal slightly in the future, and a change gets a timestamp above that. All clocks
// follow the journal, so later writes would have future timestamps, and a restore to a wall clock time would miss
// them. The leader therefore delays a change until the closed timestamp has passed, and holds back further closes
// meanwhile:
//
//	close to T ──► a change arrives ──► waits until T ──► is proposed ──► the next close is proposed
//
// The order of timestamps is correct without this delay.

// maxJournalWait is the longest delay. A time that is further ahead comes from a wrong clock.
const maxJournalWait = time.Second

// journalTurns lets closes and changes of the journal take turns, in their order of arrival. Consecutive
// commands of one kind share a turn.
type journalTurns struct {
	mu   sync.Mutex
	last *journalTurn // guarded by mu
}

type journalTurn struct {
	closes     bool
	commands   int           // guarded by journalTurns.mu
	begin, end chan struct{} // closed at that moment
}

func (q *journalTurns) join(closes bool) *journalTurn {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.last == nil {
		q.last = &journalTurn{end: make(chan struct{})}
		close(q.last.end)
	}
	if q.last.commands == 0 || q.last.closes != closes {
		q.last = &journalTurn{closes: closes, begin: q.last.end, end: make(chan struct{})}
	}
	q.last.commands++
	return q.last
}

func (q *journalTurns) leave(t *journalTurn) {
	q.mu.Lock()
	defer q.mu.Unlock()
	t.commands--
	if t.commands == 0 {
		close(t.end)
	}
}

// changesJournal reports whether a command may add a change to the journal.
func (c *Command) changesJournal(v *View) bool {
	if c.IndexHeard != nil {
		heard, _ := v.CollectionByID(c.IndexHeard.Collection)
		return heard.Renaming != nil
	}
	return c.CreateCollection != nil || c.DropCollection != nil || c.DropAll != nil || c.FinishDrop != nil || c.Rename != nil ||
		c.Clone != nil || c.Undrop != nil || c.Fold != nil || c.SetPolicy != nil || c.SetSettings != nil
}

// proposeInTurn proposes a command at the leader. data is its encoding.
func (s *Service) proposeInTurn(ctx context.Context, log Log, c *Command, data []byte) (*Result, error) {
	if c.fitsConfirm(s.View()) {
		return s.confirmations.propose(ctx, log, c)
	}
	closes := c.CloseJournal != nil
	if s.opts.Now == nil || !closes && !c.changesJournal(s.View()) || mutant.On(mutant.JournalAhead) {
		return proposeTo(ctx, log, data)
	}
	id, _, _, _ := c.request() // some requests are journaled at the time of their ID
	s.awaitTime(ctx, hlc.Timestamp(id.Time))
	turn := s.turns.join(closes)
	defer s.turns.leave(turn)
	select {
	case <-turn.begin:
	case <-ctx.Done():
	}
	if _, machine := s.member(); !closes && machine != nil { // the service's view may lack the last close
		s.awaitTime(ctx, hlc.Timestamp(machine.View().Journal.Closed))
	}
	if ctx.Err() != nil {
		return nil, api.Refuse(api.CodeUnavailable, "the catalog change timed out (nothing was done; retry)")
	}
	return proposeTo(ctx, log, data)
}

// awaitTime returns when the clock has reached a timestamp of the near future, or when ctx ends.
func (s *Service) awaitTime(ctx context.Context, at hlc.Timestamp) {
	wait := at.Time().Sub(s.opts.Now().Time())
	if wait <= 0 || wait > maxJournalWait {
		return
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
