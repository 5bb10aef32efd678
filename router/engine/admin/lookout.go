package admin

import (
	"fmt"
	"strings"
	"time"

	"github.com/impossibledb/idb/placement"
)

const (
	// leaderlessAfter is how long groups may be without a leader before a node
	// says so. An election takes a second or two.
	leaderlessAfter = 10 * time.Second
	// leaderlessAgain is the time between two reports of it.
	leaderlessAgain = time.Minute
)

// Missing is what keeps this node's groups from electing a leader.
type Missing struct {
	// Groups are those with a replica here that know no leader. A node without
	// a replica of the placement group counts that one while no member answers.
	Groups []string
	// Members are the nodes with a replica of these groups, this one included.
	Members []placement.NodeID
	// Unreachable are those that this node cannot reach, and why.
	Unreachable []Unreachable
}

// Unreachable is a member that cannot be reached.
type Unreachable struct {
	Node placement.NodeID
	Err  error // names the node and where it was looked for
}

// String says which groups wait for whom, and what to do.
func (m Missing) String() string {
	text := fmt.Sprintf("no leader is known for %s", strings.Join(m.Groups, ", "))
	if len(m.Unreachable) == 0 {
		return text + ", although this node reaches the other members (look into their logs)"
	}
	var why, peers []string
	for _, u := range m.Unreachable {
		why = append(why, strings.TrimPrefix(u.Err.Error(), "transport: "))
	}
	for _, id := range m.Members {
		peers = append(peers, string(id)+"=HOST:PORT")
	}
	return fmt.Sprintf("%s, and this node cannot reach: %s (start what is not running; if all nodes listen at other addresses now, restart every one with --peers %s)",
		text, strings.Join(why, "; "), strings.Join(peers, ","))
}

// lookout notices that groups stay without a leader.
type lookout struct {
	since time.Time // when a group was first seen without; zero: none is
	told  time.Time
	text  string // what is wrong; empty: nothing, or not for long yet
}

// look takes what is missing now, and says whether it is time to report text.
func (l *lookout) look(now time.Time, m Missing) (report bool) {
	switch {
	case len(m.Groups) == 0:
		*l = lookout{}
		return false
	case l.since.IsZero():
		l.since = now
	}
	if now.Sub(l.since) < leaderlessAfter {
		return false
	}
	l.text = m.String()
	if !l.told.IsZero() && now.Sub(l.told) < leaderlessAgain {
		return false
	}
	l.told = now
	return true
}
