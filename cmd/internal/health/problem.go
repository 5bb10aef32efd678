package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// Severity is how bad a problem is.
type Severity int

const (
	Bad     Severity = iota // documents cannot be read or written, or may be lost
	Warning                 // the cluster serves, and somebody has to act
	Advice                  // it would be better otherwise
)

// Problem is something to act on. What and Why begin in lower case, for they go on in a sentence.
type Problem struct {
	Severity Severity
	What     string
	Why      string // its cause; may be empty
	Command  string // that mends it; empty if none of idb does
	Open     bool   // strangers can do something
	// Job says that background work has stopped or keeps failing, while the cluster itself may be well.
	Job    bool `json:"-"`
	Outage bool // some or all documents are unavailable; it is the first problem
}

// String is "node n3 does not answer: connection refused (idb cluster replace n3 --with NODE)".
func (p Problem) String() string {
	text := p.What
	if p.Why != "" {
		text += ": " + p.Why
	}
	if p.Command != "" {
		text += " (" + p.Command + ")"
	}
	return text
}

// notFormed says what to do where the node that answered is in no cluster that
// works yet; nil if it is.
func notFormed(s *api.ClusterStatus) *Problem {
	if s.Topology.ClusterID != "" || len(s.Topology.Nodes) > 0 {
		return nil
	}
	p := &Problem{Severity: Bad, What: "the cluster is not initialized", Command: "idb cluster init --nodes HOST:PORT,HOST:PORT,HOST:PORT"}
	if len(s.Nodes) == 0 {
		return p
	}
	n := s.Nodes[0].Status
	if n.ClusterID != "" {
		return &Problem{What: n.Reason}
	}
	p.Why = fmt.Sprintf("node %s at %s is running but belongs to no cluster", n.Node.ID, n.Node.ClientAddr)
	return p
}

// findProblems lists what is wrong, the worst first.
func (c *Cluster) findProblems(s *api.ClusterStatus) {
	c.groupProblems()
	for i := range c.Nodes {
		c.nodeProblems(&c.Nodes[i])
	}
	c.drainProblems(&s.Topology)
	c.copyProblems(&s.Topology.Copies)
	for _, n := range s.Topology.Waiting {
		if i := slices.IndexFunc(c.Nodes, func(m Node) bool { return m.ID == n.ID }); i >= 0 {
			if m := &c.Nodes[i]; m.Status != nil && m.Status.Node.Incarnation == m.Incarnation {
				c.found(Warning, "another node named "+n.ID+" is waiting to join", "stop it, or restart it with a unique name", "")
			} else {
				c.found(Warning, "node "+n.ID+" restarted without its data", "it is waiting to rebuild its replicas", "idb cluster replace "+n.ID)
			}
			continue
		}
		c.found(Advice, "node "+n.ID+" is waiting to join", "an operator must add it", "idb cluster add "+n.ID)
	}
	slices.SortStableFunc(c.Problems, func(a, b Problem) int { return cmp.Compare(a.Severity, b.Severity) })
}

func (c *Cluster) found(s Severity, what, why, command string) {
	c.Problems = append(c.Problems, Problem{Severity: s, What: what, Why: why, Command: command})
}

func (c *Cluster) groupProblems() {
	var leaderless []Group
	for _, g := range c.Groups {
		switch {
		case g.Leader != "":
		case g.ID == 0:
			c.Problems = append(c.Problems, c.leaderless("collections, settings and leaders cannot be changed", []Group{g}))
		default:
			leaderless = append(leaderless, g)
		}
		for _, r := range g.Replicas {
			if r.Error != "" {
				c.found(Bad, "the replica of "+g.Name+" on "+r.Node+" has stopped", r.Error, "idb cluster repair "+r.Node)
			}
		}
	}
	if len(leaderless) == 0 {
		return
	}
	what := "documents of " + names(namesOf(leaderless)) + " cannot be read or written"
	if len(leaderless) == len(c.Groups)-1 { // all but the placement group
		what = "no documents can be read or written"
	}
	outage := c.leaderless(what, leaderless)
	outage.Outage = true
	c.Problems = slices.Insert(c.Problems, 0, outage)
}

func (c *Cluster) leaderless(what string, groups []Group) Problem {
	why, command := c.whyLeaderless(groups), "idb cluster status --wait 60s"
	if len(c.silent(groups)) > 0 {
		why += ", so there is no quorum; restart the missing nodes, or recover the cluster if they are permanently lost"
		command = "idb cluster recover --help"
	}
	return Problem{Severity: Bad, What: what, Why: names(namesOf(groups)) + " " + plural(len(groups), "has", "have") + " no leader: " + why, Command: command}
}

// silent are the nodes without which some of the groups have no majority.
func (c *Cluster) silent(groups []Group) (out []string) {
	missing := map[string]bool{}
	for _, g := range groups {
		var away []string
		for _, n := range c.Nodes {
			// The placement group has only replicas that answer: any other node may have one.
			has := g.ID == 0 || slices.ContainsFunc(g.Replicas, func(r Replica) bool { return r.Node == n.ID })
			if has && (n.State == Down || n.State == Lost) {
				away = append(away, n.ID)
			}
		}
		vote, stopped := 0, 0
		for _, r := range g.Replicas {
			switch {
			case slices.Contains(away, r.Node):
			case r.Error != "":
				stopped++
			default:
				vote++
			}
		}
		for _, n := range away {
			missing[n] = missing[n] || len(away)+stopped >= vote
		}
	}
	for _, n := range c.Nodes {
		if missing[n.ID] {
			out = append(out, fmt.Sprintf("%s (%s)", n.ID, n.ClientAddr))
		}
	}
	return out
}

func namesOf(groups []Group) (out []string) {
	for _, g := range groups {
		out = append(out, g.Name)
	}
	return out
}

func (c *Cluster) whyLeaderless(groups []Group) string {
	if silent := c.silent(groups); len(silent) > 0 {
		return fmt.Sprintf("%s %s not responding", names(silent), plural(len(silent), "is", "are"))
	}
	return "an election is in progress, or the nodes cannot reach each other"
}

// Leaderless says in one sentence which groups have no leader and why; nothing if all have one.
func (c *Cluster) Leaderless() string {
	var groups []Group
	for _, g := range c.Groups {
		if g.Leader == "" {
			groups = append(groups, g)
		}
	}
	if len(groups) == 0 {
		return ""
	}
	return "no leader for " + names(namesOf(groups)) + ": " + c.whyLeaderless(groups)
}

func (c *Cluster) nodeProblems(n *Node) {
	name := "node " + n.ID
	switch n.State {
	case Lost:
		c.found(Warning, name+" was declared lost", "its replicas are missing; replace it, or run idb cluster add or idb cluster remove", "idb cluster replace "+n.ID+" --with NODE")
	case Down:
		why := strings.TrimPrefix(n.Reason+"; restart it, or replace it if it is permanently lost", "; ")
		c.found(Warning, fmt.Sprintf("%s (%s) is not responding", name, n.ClientAddr), why, "idb cluster replace "+n.ID+" --with NODE")
	case DiskFull:
		why := fmt.Sprintf("%d MiB of disk space are left; free some space or drain the node", n.Status.DiskFreeBytes>>20)
		if n.Status.Ready && n.Reason != "" { // inodes or a quota may be used up instead
			why = fmt.Sprintf("%s, and %d MiB are free; free some space or drain the node", n.Reason, n.Status.DiskFreeBytes>>20)
		}
		c.found(Bad, name+" is rejecting writes", why, "idb cluster drain "+n.ID)
	case Starting:
		c.found(Warning, name+" is not ready", n.Reason, "")
	}
	if n.Status == nil {
		return
	}
	for _, p := range n.Status.Problems {
		if p.Kind == api.ProblemOpen {
			c.Problems = append(c.Problems, Problem{Severity: Advice, What: name + " is not secured", Why: p.Text, Open: true})
			continue
		}
		if p.Kind == api.ProblemJob {
			why := name + " reports it, and this command shows the error"
			c.Problems = append(c.Problems, Problem{Severity: Warning, What: p.Text, Why: why, Command: commandForJob(p.Text), Job: true})
			continue
		}
		c.found(Warning, name+": "+p.Kind, p.Text, "")
	}
}

// commandForJob returns the command that shows the error of the work with which a problem's text begins.
func commandForJob(text string) string {
	for prefix, command := range map[string]string{
		"materialized view ": "idb view status",
		"sink ":              "idb sink list",
		"job sink-":          "idb sink list",
		"link ":              "idb link status",
		"job trigger-":       "idb plugin show PLUGIN",
	} {
		if strings.HasPrefix(text, prefix) {
			return command
		}
	}
	return "idb job list"
}

// drainProblems says what drained nodes cost where no other node could take their replicas: the
// cluster looks well, and stops when the next node fails.
func (c *Cluster) drainProblems(t *api.Topology) {
	var idle []string
	usable := 0
	for _, n := range c.Nodes {
		switch {
		case n.State == Lost:
		case !slices.Contains(t.Drained, n.ID):
			usable++
		case n.State != Down && !slices.Contains(t.Removed, n.ID):
			idle = append(idle, n.ID)
		}
	}
	// Groups that have a replica on every node get more of them with another node, up to three.
	short := slices.ContainsFunc(t.Groups, func(g api.GroupInfo) bool { return len(g.Replicas) >= usable })
	if len(idle) == 0 || usable >= 3 || !short {
		return
	}
	c.found(Advice, fmt.Sprintf("groups have %d %s while %s %s drained", usable, plural(usable, "replica", "replicas"), names(idle), plural(len(idle), "is", "are")),
		"no other node could take the replicas of "+names(idle)+"; one more node failure will make documents unavailable", "idb cluster add "+strings.Join(idle, " "))
}

// ScheduleLacksKey begins the failure of a scheduled backup that would have ended the encryption of its destination.
const ScheduleLacksKey = "the last backup is encrypted, and the schedule has no key"

func (c *Cluster) copyProblems(info *api.CopiesInfo) {
	to := info.Schedule.Destination
	if to == "" {
		c.found(Advice, "no backups are scheduled", "replication protects against node failures, but not against accidental deletion", "idb backup schedule FOLDER --every 1h")
		return
	}
	remedy := "idb backup create " + to
	switch {
	case info.Schedule.Key != "": // or everybody could read the copy
		remedy += " --key-file KEY"
	case strings.HasPrefix(info.Failure, ScheduleLacksKey):
		remedy = ScheduleCommand(info.Schedule) + " --key-file KEY"
	}
	at := func(millis uint64) string { return time.UnixMilli(int64(millis)).UTC().Format(time.RFC3339) }
	if info.FailedAt != 0 {
		c.found(Warning, fmt.Sprintf("the backup at %s failed on %s", at(info.FailedAt), info.Node), info.Failure, remedy)
	}
	if info.Late(c.Now) {
		why := "no backup has completed yet"
		if info.LastAt != 0 {
			why = "the last successful backup was at " + at(info.LastAt)
		}
		c.found(Warning, "the backup to "+to+" is overdue", why, remedy)
	}
}

// ScheduleCommand returns the command that sets a schedule again. An omitted flag would reset its option.
func ScheduleCommand(s api.CopySchedule) string {
	duration := func(seconds uint64) time.Duration { return time.Duration(seconds) * time.Second }
	command := fmt.Sprintf("idb backup schedule %s --every %v", s.Destination, duration(s.EverySeconds))
	if s.FullSeconds != 0 {
		command += fmt.Sprintf(" --full-every %v", duration(s.FullSeconds))
	}
	if s.KeepSeconds != 0 {
		command += fmt.Sprintf(" --expire %v", duration(s.KeepSeconds))
	}
	return command
}

// names joins names to "g1", "g1 and g2", or "g1, g2, g3 and 5 others".
func names(all []string) string {
	const most = 4
	if len(all) > most {
		return fmt.Sprintf("%s and %d others", strings.Join(all[:most-1], ", "), len(all)-most+1)
	}
	if len(all) < 2 {
		return strings.Join(all, "")
	}
	return strings.Join(all[:len(all)-1], ", ") + " and " + all[len(all)-1]
}

func plural(n int, one, more string) string {
	if n == 1 {
		return one
	}
	return more
}
