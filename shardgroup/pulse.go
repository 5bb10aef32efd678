package shardgroup

import "time"

// idlePulse is how often the loops of a leader come round whose group nobody writes.
const idlePulse = time.Second

// pulse paces a loop of a leader. It comes round every so often while the group is
// written, else seldom; the next entry that is applied wakes it. So a group without
// traffic costs next to nothing, and nothing that it has to do waits for longer.
// One goroutine uses it.
type pulse struct {
	every time.Duration
	idle  time.Duration
	timer *time.Timer
	news  chan struct{} // of capacity 1; something was applied after a rest
	asked chan struct{} // of capacity 1; full while applied is to tell news

	clock   *stopwatch // the node's
	applied *watermark
	seen    uint64
}

func (r *replica) newPulse(every time.Duration) *pulse {
	return &pulse{
		every: every, idle: max(every, min(idlePulse, r.host.cfg.SweepInterval)), timer: time.NewTimer(every), applied: &r.applied, seen: r.applied.load(),
		news: make(chan struct{}, 1), asked: make(chan struct{}, 1), clock: r.host.clock,
	}
}

// rest sets when the loop comes round next: soon if it is busy, or if something was
// applied since the last rest.
func (p *pulse) rest(busy bool) {
	now := p.applied.load()
	if busy || now != p.seen {
		p.seen = now
		p.timer.Reset(p.every)
		return
	}
	// All idle loops of the node come round at the same moment: waking the process costs more than their work.
	p.timer.Reset(p.idle - time.Duration(p.clock.now())%p.idle)
	select {
	case p.asked <- struct{}{}:
		p.applied.when(now+1, func(reached bool) {
			if !reached {
				return // the replica stops
			}
			<-p.asked
			select {
			case p.news <- struct{}{}:
			default:
			}
		})
	default:
	}
}

func (p *pulse) stop() { p.timer.Stop() }
