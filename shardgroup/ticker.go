package shardgroup

import "time"

// idleInterval is how often a leader's loops run while the group has no writes.
const idleInterval = time.Second

// idleTicker schedules one of a leader's loops. It fires at the normal interval while entries are being applied, and
// at a longer one otherwise. The next applied entry wakes the loop early. So an idle group costs almost nothing, and
// new work is not delayed. It is not safe for concurrent use.
type idleTicker struct {
	every time.Duration
	idle  time.Duration
	timer *time.Timer
	wake  chan struct{} // capacity 1; signaled when an entry is applied after an idle period
	armed chan struct{} // capacity 1; full while a callback is registered with applied

	clock   *stopwatch // shared by the node
	applied *watermark
	seen    uint64
}

func (r *replica) newIdleTicker(every time.Duration) *idleTicker {
	return &idleTicker{
		every: every, idle: max(every, min(idleInterval, r.host.cfg.SweepInterval)), timer: time.NewTimer(every), applied: &r.applied, seen: r.applied.load(),
		wake: make(chan struct{}, 1), armed: make(chan struct{}, 1), clock: r.host.clock,
	}
}

// schedule sets the next tick. It uses the normal interval if busy is set or an entry was applied since the last
// call.
func (p *idleTicker) schedule(busy bool) {
	now := p.applied.load()
	if busy || now != p.seen {
		p.seen = now
		p.timer.Reset(p.every)
		return
	}
	// Align all idle loops of the node, because waking the process costs more than their work.
	p.timer.Reset(p.idle - time.Duration(p.clock.now())%p.idle)
	select {
	case p.armed <- struct{}{}:
		p.applied.when(now+1, func(reached bool) {
			if !reached {
				return // the replica is stopping
			}
			<-p.armed
			select {
			case p.wake <- struct{}{}:
			default:
			}
		})
	default:
	}
}

func (p *idleTicker) stop() { p.timer.Stop() }
