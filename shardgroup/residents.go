package shardgroup

import "time"

// reviseResidents maintains the index entries that the replica keeps in memory, until it stops.
// Followers serve searches too, so this is not part of the leader's maintenance.
func (g *Group) reviseResidents() {
	for {
		select {
		case <-g.machine.RevisionsDue():
			for g.reviseOnce() {
			}
		case <-g.stop:
			return
		}
	}
}

// reviseOnce runs one step, and reports whether more may follow. The groups of a node take turns, and each pauses as
// long as it worked. So together they use at most half a CPU.
func (g *Group) reviseOnce() (more bool) {
	select {
	case g.host.revising <- struct{}{}:
		defer func() { <-g.host.revising }()
	case <-g.stop:
		return false
	}
	begin := time.Now()
	more, err := g.machine.ReviseResidents()
	if err != nil {
		g.log.Warn("updating index entries in memory failed", "error", err)
	}
	select {
	case <-time.After(time.Since(begin)):
		return more
	case <-g.stop:
		return false
	}
}
