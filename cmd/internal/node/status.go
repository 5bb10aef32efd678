package node

import (
	"context"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/procfs"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/feature/views"
)

// status is what this node knows of itself.
func (n *Node) status(context.Context) api.NodeStatus {
	s := api.NodeStatus{
		Node: n.info(), ClusterID: n.clusterID(), Version: Version,
		UptimeSeconds: uint64(time.Since(n.started).Seconds()),
		Ready:         true,
		Epoch:         uint64(n.places.View().Epoch),
		Now:           uint64(n.clock.Now()),
		Groups:        n.groupStatus(),
		DiskUsedBytes: n.diskUsed(),
		MemoryBytes:   n.memoryBytes(),
		DiskFull:      n.host.DiskFull(),
		Problems:      n.problems(),
		Load:          n.load(),
		RoundTrips:    n.regionTrips(),
		Balancer:      n.balancing.said(n.places.View()),
	}
	if err := n.notReady(); err != nil {
		s.Ready, s.Reason = false, err.Error()
	} else if s.DiskFull { // of bytes there may be enough
		s.Reason = n.host.FullReason()
	}
	if free, err := n.cfg.FreeSpace(n.cfg.DataDir); err == nil {
		s.DiskFreeBytes = free
	}
	return s
}

// load is what this node has done since it started.
func (n *Node) load() api.NodeLoad {
	log := n.host.LogMetrics()
	l := api.NodeLoad{
		Requests: n.metrics.answered.Load(), RequestMicros: n.metrics.micros.Load(),
		Syncs: uint64(log.Batches), SyncMicros: uint64(log.WriteSeconds * 1e6),
		Kinds: n.metrics.kinds(),
	}
	if p, err := procfs.Self(); err == nil {
		if s, err := p.Stat(); err == nil {
			l.CPUMicros = uint64(s.CPUTime() * 1e6)
		}
	}
	return l
}

// problems are what this node knows to be wrong with itself.
func (n *Node) problems() []api.NodeProblem {
	out := append(n.clocks.problems(), n.cfg.TLS.problems()...)
	if r := n.reconciler.Load(); r != nil {
		if text := r.Leaderless(); text != "" {
			out = append(out, api.NodeProblem{Kind: api.ProblemLeaderless, Text: text})
		}
	}
	for _, text := range n.jobProblems() {
		out = append(out, api.NodeProblem{Kind: api.ProblemJob, Text: text})
	}
	for _, text := range slices.Concat(n.openPorts(), n.openFiles()) {
		out = append(out, api.NodeProblem{Kind: api.ProblemOpen, Text: text})
	}
	return out
}

// jobProblems describes the background work that this node should be doing, and that has stopped or keeps failing.
func (n *Node) jobProblems() []string {
	problems := n.engine.Jobs.Problems()
	if n.leadsCluster() {
		for _, name := range views.Blocked(n.engine, n.places.View()) {
			problems = append(problems, "materialized view "+name+" has stopped with an error")
		}
	}
	return problems
}

// groupStatus is this node's replicas, the placement group first.
func (n *Node) groupStatus() []api.GroupStatus {
	var out []api.GroupStatus
	if p := n.host.Placement(); p != nil {
		out = append(out, p.Status())
	}
	for _, g := range n.host.Groups() {
		out = append(out, g.Status())
	}
	return out
}

// ready says why this node should not be given new work, nil if it should: what
// notReady says, and that writes are refused. The cluster itself knows of full
// disks by NodeStatus.DiskFull, and a node with one starts as any other.
func (n *Node) ready() error {
	if err := n.notReady(); err != nil {
		return err
	}
	if why := n.host.FullReason(); why != "" {
		return fmt.Errorf("node %s is rejecting writes: %s (free disk space; reads still work, and a restart does not help)", n.self, why)
	}
	return nil
}

// stuckApply is how long a replica may take for one batch of log entries. The largest needs a few seconds.
const stuckApply = 15 * time.Second

// notReady says why this node cannot do its part, nil if it can.
func (n *Node) notReady() error {
	if n.stopping.Load() {
		return fmt.Errorf("node %s is stopping", n.self)
	}
	if err := n.notMember(); err != nil {
		return err
	}
	v := n.places.View()
	if self := n.Self(); !registered(v, self) {
		return fmt.Errorf("the cluster has not been told yet that node %s listens at %s for clients and at %s for nodes", n.self, self.ClientAddr, self.PeerAddr)
	}
	for _, g := range v.Groups {
		if !g.Has(n.self) {
			continue
		}
		if v.ReplicaState(g.ID, n.self).Joining {
			return fmt.Errorf("replica of %s is being built", g.ID)
		}
		replica, ok := n.host.Group(g.ID)
		if !ok {
			return fmt.Errorf("replica of %s is not running", g.ID)
		}
		if took := replica.ApplyingFor(); took > stuckApply {
			return fmt.Errorf("replica of %s has been applying the same log entries for %s", g.ID, took.Round(time.Second))
		}
		s := replica.Status()
		if s.Error != "" {
			return fmt.Errorf("replica of %s: %s", g.ID, s.Error)
		}
		if s.Leader == "" {
			return fmt.Errorf("no leader of %s is known", g.ID)
		}
	}
	return nil
}

// notMember returns why this node is not a member of a formed cluster, or nil.
func (n *Node) notMember() error {
	if n.identity.Load() == nil && n.cfg.Join != "" {
		return fmt.Errorf("node %s waits to join the cluster of %s (idb cluster add %s, or idb cluster replace)", n.self, n.cfg.Join, n.self)
	}
	if n.identity.Load() == nil {
		return fmt.Errorf("node %s belongs to no cluster yet (run idb cluster init)", n.self)
	}
	v := n.places.View()
	if !v.Ready {
		return fmt.Errorf("cluster %s is being formed (run idb cluster init again if it was interrupted)", n.clusterID())
	}
	switch known, ok := v.Node(n.self); {
	case !ok:
		return fmt.Errorf("node %s has left the cluster (stop it; its directory can be deleted)", n.self)
	case known.Incarnation != n.dir.id.Incarnation:
		return fmt.Errorf("node %s was replaced by another one of its name, at %s (stop this one; its directory can be deleted)", n.self, known.ClientAddr)
	}
	return nil
}

// registered says that the cluster has a node as it is now.
func registered(v *placement.View, n placement.Node) bool {
	known, ok := v.Node(n.ID)
	return ok && known == n
}

// diskUsed adds up the files of the data directory; files that go while it
// looks are not there.
func (n *Node) diskUsed() (sum uint64) {
	dir := n.cfg.DataDir
	if behind, err := filepath.EvalSymlinks(dir); err == nil {
		dir = behind // WalkDir does not follow a link, which systemd makes
	}
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil
		}
		if info, err := d.Info(); err == nil {
			sum += uint64(info.Size())
		}
		return nil
	})
	return sum
}
