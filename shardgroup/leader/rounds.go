package leader

import (
	"cmp"
	"time"
)

// Rounds makes the groups that a node leads start their entries together. The entries then share syncs and messages
// on all nodes. Their callers get their results together, so they return together and fill the next entries.
//
//	g1  ├── entry ──┤            ├── entry ──┤
//	g2  ├── entry ────┤          ├── entry ─┤
//	g3   ├── entry ─────┤        ├── entry ───┤
//	    begins      over┘ callers begins
//	                      return
//
// Entries may start until the first entry of the round is applied. The round is over when all are applied, or when it
// has lasted twice as long as its first entry took. So a slow group delays the others by no more than their own
// entries take. The next round begins when three quarters of the callers have returned, or after regroup. A node with
// few callers has no rounds: its entries start at once.
//
// Calls must be serialized with those of all schedulers of the node. The zero value is ready for use.
type Rounds struct {
	// MinCallers is the number of callers below which entries start at once. With fewer, waiting costs more than
	// larger entries save. Zero means 8.
	MinCallers int

	number      uint64        // of the current round; 0: none yet
	began       time.Time     // when it began
	inflight    int           // its entries in flight
	sent        int           // commands in them
	first       time.Duration // how long its first entry took; 0: none is applied yet
	lastApplied time.Time     // when its latest entry was applied

	waiting int // commands in the queues of all groups
	callers int // peak number of commands queued or in flight in this round
	before  int // the same for the previous round
}

// regroup is how long a round waits for callers.
const regroup = 2 * time.Millisecond

// open reports whether an entry may start now. If not, at is when one may start even without another event.
func (r *Rounds) open(now time.Time) (open bool, at time.Time) {
	callers := max(r.callers, r.before)
	if callers < cmp.Or(r.MinCallers, 8) || r.first == 0 {
		return true, now
	}
	if over := r.began.Add(2 * r.first); r.inflight > 0 && now.Before(over) {
		return false, over
	}
	at = r.lastApplied.Add(regroup)
	return 4*r.waiting >= 3*callers || !now.Before(at), at
}

// queue adjusts the number of queued commands by a positive or negative delta.
func (r *Rounds) queue(commands int) {
	r.waiting += commands
	r.callers = max(r.callers, r.waiting+r.sent)
}

// start counts an entry that starts while the round is open, and returns the number of its round.
func (r *Rounds) start(now time.Time, commands int) uint64 {
	if r.number == 0 || r.first != 0 {
		r.number++
		r.began, r.inflight, r.sent, r.first = now, 0, 0, 0
		r.before, r.callers = r.callers, 0
	}
	r.inflight++
	r.sent += commands
	r.callers = max(r.callers, r.waiting+r.sent)
	return r.number
}

// applied records when an entry was applied. It ignores entries of earlier rounds.
func (r *Rounds) applied(round uint64, now time.Time) {
	if round != r.number {
		return
	}
	r.lastApplied = now
	if r.first == 0 {
		r.first = max(now.Sub(r.began), 1)
	}
}

// end counts an entry that is no longer in flight, whatever its outcome.
func (r *Rounds) end(round uint64, commands int) {
	if round == r.number {
		r.inflight--
		r.sent -= commands
	}
}
