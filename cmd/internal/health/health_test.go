package health

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// three is a whole cluster of three nodes and one shard group.
func three() *api.ClusterStatus {
	s := &api.ClusterStatus{Topology: api.Topology{ClusterID: "5f0c", Owners: []uint32{1}, Groups: []api.GroupInfo{{ID: 1, Replicas: []string{"n1", "n2", "n3"}}}}}
	s.Topology.Copies = api.CopiesInfo{Schedule: api.CopySchedule{Destination: "/copies", EverySeconds: 3600}, SetAt: 1, LastAt: 1}
	for _, id := range []string{"n1", "n2", "n3"} {
		info := api.NodeInfo{ID: id, ClientAddr: "h" + id[1:] + ":7400"}
		state := "follower"
		if id == "n1" {
			state = "leader"
		}
		s.Topology.Nodes = append(s.Topology.Nodes, info)
		s.Nodes = append(s.Nodes, api.NodeAnswer{ID: id, Status: api.NodeStatus{Node: info, Ready: true, DiskFreeBytes: 5 << 30,
			Groups: []api.GroupStatus{{ID: 0, State: state, Term: 1}, {ID: 1, State: state, Term: 1, Commit: 7, Applied: 7, Documents: 3}}}})
	}
	return s
}

func TestProblems(t *testing.T) {
	down := func(s *api.ClusterStatus, i int) {
		s.Nodes[i] = api.NodeAnswer{ID: s.Nodes[i].ID, Error: "connection refused"}
	}
	for name, tc := range map[string]struct {
		change func(*api.ClusterStatus)
		want   string // severity, what is wrong, why, and the command; one a line
	}{
		"nothing": {func(*api.ClusterStatus) {}, ``},
		"no copies": {func(s *api.ClusterStatus) { s.Topology.Copies = api.CopiesInfo{} },
			`2 no backups are scheduled: replication protects against node failures, but not against accidental deletion (idb backup schedule FOLDER --every 1h)`},
		"a late copy": {func(s *api.ClusterStatus) {
			s.Nodes[1].Status.Now = uint64(5*time.Hour/time.Millisecond) << 16
			s.Topology.Copies.FailedAt, s.Topology.Copies.Failure, s.Topology.Copies.Node = 60_000, "no room", "n2"
		}, `1 the backup at 1970-01-01T00:01:00Z failed on n2: no room (idb backup create /copies)
1 the backup to /copies is overdue: the last successful backup was at 1970-01-01T00:00:00Z (idb backup create /copies)`},
		"a node down": {func(s *api.ClusterStatus) { down(s, 2) },
			`1 node n3 (h3:7400) is not responding: connection refused; restart it, or replace it if it is permanently lost (idb cluster replace n3 --with NODE)`},
		"its name and address once": {func(s *api.ClusterStatus) {
			s.Nodes[2] = api.NodeAnswer{ID: "n3", Error: "transport: node n3 at h3:7401: connect: connection refused"}
		}, `1 node n3 (h3:7400) is not responding: connection refused; restart it, or replace it if it is permanently lost (idb cluster replace n3 --with NODE)`},
		"a majority down": {func(s *api.ClusterStatus) {
			down(s, 0)
			down(s, 2)
		}, `0 no documents can be read or written: g1 has no leader: n1 (h1:7400) and n3 (h3:7400) are not responding, so there is no quorum; restart the missing nodes, or recover the cluster if they are permanently lost (idb cluster recover --help)
0 collections, settings and leaders cannot be changed: placement has no leader: n1 (h1:7400) and n3 (h3:7400) are not responding, so there is no quorum; restart the missing nodes, or recover the cluster if they are permanently lost (idb cluster recover --help)
1 node n1 (h1:7400) is not responding: connection refused; restart it, or replace it if it is permanently lost (idb cluster replace n1 --with NODE)
1 node n3 (h3:7400) is not responding: connection refused; restart it, or replace it if it is permanently lost (idb cluster replace n3 --with NODE)`},
		"an election": {func(s *api.ClusterStatus) { s.Nodes[0].Status.Groups[1].State = "candidate" },
			`0 no documents can be read or written: g1 has no leader: an election is in progress, or the nodes cannot reach each other (idb cluster status --wait 60s)`},
		"an election while a node is down": {func(s *api.ClusterStatus) {
			down(s, 2)
			s.Nodes[0].Status.Groups[1].State = "candidate"
		}, `0 no documents can be read or written: g1 has no leader: an election is in progress, or the nodes cannot reach each other (idb cluster status --wait 60s)
1 node n3 (h3:7400) is not responding: connection refused; restart it, or replace it if it is permanently lost (idb cluster replace n3 --with NODE)`},
		"a node down, and a replica stopped": {func(s *api.ClusterStatus) {
			down(s, 2)
			s.Nodes[0].Status.Groups[1] = api.GroupStatus{ID: 1, State: "stopped", Error: "digest differs"}
		}, `0 no documents can be read or written: g1 has no leader: n3 (h3:7400) is not responding, so there is no quorum; restart the missing nodes, or recover the cluster if they are permanently lost (idb cluster recover --help)
0 the replica of g1 on n1 has stopped: digest differs (idb cluster repair n1)
1 node n3 (h3:7400) is not responding: connection refused; restart it, or replace it if it is permanently lost (idb cluster replace n3 --with NODE)`},
		"a stopped replica": {func(s *api.ClusterStatus) { s.Nodes[1].Status.Groups[1].Error = "digest differs" },
			`0 the replica of g1 on n2 has stopped: digest differs (idb cluster repair n2)`},
		"a full disk": {func(s *api.ClusterStatus) {
			s.Nodes[1].Status.DiskFull, s.Nodes[1].Status.DiskFreeBytes = true, 30<<20
		}, `0 node n2 is rejecting writes: 30 MiB of disk space are left; free some space or drain the node (idb cluster drain n2)`},
		"a disk without inodes": {func(s *api.ClusterStatus) {
			s.Nodes[1].Status.DiskFull, s.Nodes[1].Status.Reason = true, "the disk has hardly any inodes left"
		}, `0 node n2 is rejecting writes: the disk has hardly any inodes left, and 5120 MiB are free; free some space or drain the node (idb cluster drain n2)`},
		"encrypted copies": {func(s *api.ClusterStatus) {
			s.Topology.Copies.Schedule.Key, s.Topology.Copies.FailedAt, s.Topology.Copies.Failure, s.Topology.Copies.Node = "public", 60_000, "node n2 has no key", "n2"
		}, `1 the backup at 1970-01-01T00:01:00Z failed on n2: node n2 has no key (idb backup create /copies --key-file KEY)`},
		"a schedule without the destination's key": {func(s *api.ClusterStatus) {
			s.Topology.Copies.Schedule = api.CopySchedule{Destination: "/copies", EverySeconds: 900, FullSeconds: 168 * 3600, KeepSeconds: 720 * 3600}
			s.Topology.Copies.FailedAt, s.Topology.Copies.Failure, s.Topology.Copies.Node = 60_000, ScheduleLacksKey+"; more", "n2"
		}, `1 the backup at 1970-01-01T00:01:00Z failed on n2: the last backup is encrypted, and the schedule has no key; more (idb backup schedule /copies --every 15m0s --full-every 168h0m0s --expire 720h0m0s --key-file KEY)`},
		"a node is drained, and no other could take its replicas": {func(s *api.ClusterStatus) {
			s.Topology.Drained, s.Topology.Groups[0].Replicas = []string{"n3"}, []string{"n1", "n2"}
		}, `2 groups have 2 replicas while n3 is drained: no other node could take the replicas of n3; one more node failure will make documents unavailable (idb cluster add n3)`},
		"a node is drained in a cluster with one replica of each group": {func(s *api.ClusterStatus) {
			s.Topology.Drained, s.Topology.Groups[0].Replicas = []string{"n3"}, []string{"n1"}
		}, ``},
		"a drained node leaves": {func(s *api.ClusterStatus) {
			s.Topology.Drained, s.Topology.Groups[0].Replicas = []string{"n3"}, []string{"n1", "n2"}
			s.Topology.Removed = s.Topology.Drained
		}, ``},
		"what nodes say": {func(s *api.ClusterStatus) {
			s.Nodes[1].Status.Ready, s.Nodes[1].Status.Reason = false, "replica of g1 is being built"
			s.Nodes[0].Status.Problems = []api.NodeProblem{{Kind: api.ProblemClock, Text: "an hour ahead"}, {Kind: api.ProblemOpen, Text: "anybody may read"}}
			s.Topology.Waiting = []api.NodeInfo{{ID: "n4"}}
		}, `1 node n1: clock: an hour ahead
1 node n2 is not ready: replica of g1 is being built
2 node n1 is not secured: anybody may read
2 node n4 is waiting to join: an operator must add it (idb cluster add n4)`},
		"a node with an empty disk": {func(s *api.ClusterStatus) {
			down(s, 2)
			s.Topology.Waiting = []api.NodeInfo{{ID: "n3", Incarnation: "new"}}
		}, `1 node n3 (h3:7400) is not responding: connection refused; restart it, or replace it if it is permanently lost (idb cluster replace n3 --with NODE)
1 node n3 restarted without its data: it is waiting to rebuild its replicas (idb cluster replace n3)`},
		"a failing sink": {func(s *api.ClusterStatus) {
			s.Nodes[0].Status.Problems = []api.NodeProblem{{Kind: api.ProblemJob, Text: "sink a has been failing for 1m0s"}}
		}, `1 sink a has been failing for 1m0s: node n1 reports it, and this command shows the error (idb sink list)`},
		"two nodes of one name": {func(s *api.ClusterStatus) { s.Topology.Waiting = []api.NodeInfo{{ID: "n3", Incarnation: "new"}} },
			`1 another node named n3 is waiting to join: stop it, or restart it with a unique name`},
		"no cluster": {func(s *api.ClusterStatus) { s.Topology, s.Nodes = api.Topology{}, s.Nodes[:1] },
			`0 the cluster is not initialized: node n1 at h1:7400 is running but belongs to no cluster (idb cluster init --nodes HOST:PORT,HOST:PORT,HOST:PORT)`},
	} {
		s := three()
		tc.change(s)
		var got []string
		for _, p := range Of(s).Problems {
			got = append(got, fmt.Sprint(int(p.Severity), " ", p))
		}
		if got := strings.Join(got, "\n"); got != tc.want {
			t.Errorf("%s:\n%s\nwant:\n%s", name, got, tc.want)
		}
	}
}

// A deposed leader that still believes in itself does not count, and neither does a node without an answer.
func TestNewestLeader(t *testing.T) {
	s := three()
	s.Nodes[2].Status.Groups[1] = api.GroupStatus{ID: 1, State: "leader", Term: 4, Commit: 9, Applied: 8, Documents: 5}
	s.Nodes[1].Error = "gone"
	g := Of(s).Groups[1]
	if got, want := fmt.Sprint(g), "{1 g1 n3  4 9 8 1 5 0 [{n1 leader 7 2 } {n2 unknown 0 0 } {n3 leader 8 1 }]}"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
