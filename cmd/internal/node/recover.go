package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/admin"
	"github.com/impossibledb/idb/shardgroup"
)

// This file is for a cluster that goes on after most replicas of some groups were lost
// for ever: what a stopped node has, and what nodes say to one that was declared lost.

// Stopped is the data directory of a node that does not run.
type Stopped struct {
	dir      *dataDir
	stores   *shardgroup.Stopped
	identity *admin.Identity
	known    *placement.View // as the node last saw it
	real     bool            // it is on this machine's own file system
}

// OpenStopped opens the directory of a node that belongs to a cluster. It fails if the
// node runs. Of the configuration it needs DataDir, MasterKey, FS and Host.
func (c Config) OpenStopped() (_ *Stopped, err error) {
	path, fs := c.DataDir, c.FS
	fs = cmp.Or(fs, vfs.OS())
	id, err := whose(fs, path)
	if err != nil {
		return nil, err
	}
	s := &Stopped{real: fs == vfs.OS()}
	if s.dir, err = openDataDir(fs, path, id.Node); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Close())
		}
	}()
	if err := s.dir.unlock(context.Background(), c.MasterKey); err != nil {
		return nil, err
	}
	keys := s.dir.keyFile.Keyring()
	b, err := vfs.ReadFile(s.dir.fs, filepath.Join(path, fileCluster), maxIdentityBytes)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("the node of data directory %s belongs to no cluster", path)
	}
	if err == nil {
		s.identity, err = admin.DecodeIdentity(b)
	}
	if err != nil {
		return nil, fmt.Errorf("data directory %s: its %s file: %w", path, fileCluster, exit.Bare(err))
	}
	places := placement.NewService(placement.Options{Self: placement.NodeID(id.Node), FS: keys.FS(s.dir.fs), Path: filepath.Join(path, fileTopology), Cluster: s.identity.ClusterID})
	s.known = places.View()
	places.Close()
	host := shardgroup.Config{
		NodeID: placement.NodeID(id.Node), Incarnation: s.dir.id.Incarnation,
		Dir: path, FS: s.dir.fs, Keys: keys, StartCount: s.dir.life(), Spare: s.dir.spare,
	}
	if c.Host != nil {
		c.Host(&host)
	}
	s.stores, err = shardgroup.OpenStopped(host)
	return s, err
}

// Close releases the directory.
func (s *Stopped) Close() (err error) {
	if s.stores != nil {
		err = s.stores.Close()
	}
	if s.real {
		err = errors.Join(err, giveBack(s.dir.path))
	}
	return errors.Join(err, s.dir.Close())
}

// Report is what the node has, to be compared with others.
func (s *Stopped) Report() (*admin.Report, error) {
	remains, err := s.stores.Replicas()
	if err != nil {
		return nil, err
	}
	r := &admin.Report{Cluster: s.identity.ClusterID, Node: placement.NodeID(s.dir.id.Node), Incarnation: s.dir.id.Incarnation, Known: slices.Clone(s.identity.Members)}
	if len(s.known.Nodes) > 0 {
		r.Known = admin.MembersOf(s.known.Nodes)
	}
	for _, g := range s.known.Groups {
		r.Groups = append(r.Groups, g.ID)
	}
	for i := range remains {
		x := &remains[i]
		r.Replicas = append(r.Replicas, admin.ReplicaReport{
			Group: x.Group, Index: x.Index, Term: x.Term, Written: x.Written, Members: x.Members, Whole: x.Complete, Prepared: x.Prepared,
		})
	}
	return r, nil
}

// TakeOver has this node's replicas of some groups be their only members from the next
// start on.
func (s *Stopped) TakeOver(groups []placement.GroupID, why *placement.Recovery) error {
	for _, g := range why.Groups {
		if g.ID != 0 {
			continue
		}
		if err := placement.InvalidateLostState(s.dir.keyFile.Keyring().FS(s.dir.fs), filepath.Join(s.dir.path, fileTopology), g.Index); err != nil {
			return fmt.Errorf("data directory %s: its %s file: %w", s.dir.path, fileTopology, exit.Bare(err))
		}
	}
	return s.stores.TakeOver(groups, why)
}

// reassignEvery is how often the map is compared with the shard groups until they agree.
const reassignEvery = 200 * time.Millisecond

// reassign runs until ctx ends. After each recovery the node that leads the placement group has the map and
// the shard groups agree.
func (n *Node) reassign(ctx context.Context) {
	agreed := 0 // after so many recoveries
	for range router.Every(ctx, reassignEvery) {
		v, err := n.places.WaitFor(ctx, func(v *placement.View) bool { return len(v.Recoveries) > agreed })
		if err != nil {
			return
		}
		if (local{n}).Leads(0) && !n.stopping.Load() {
			done, lost, err := n.engine.Admin.Reassign(ctx)
			switch {
			case err != nil:
				n.log.Debug("the map is not compared with the shard groups yet", "error", err)
			case done:
				agreed = len(v.Recoveries)
				if len(lost) > 0 {
					n.log.Error("some partitions are incomplete in every shard group after the recovery (restore a backup into a new cluster)", "partitions", lost)
				}
			}
		}
	}
}

// lost says why a node may not take part in the cluster any more.
func (n *Node) lost(id placement.NodeID, incarnation string) string {
	var r *placement.Recovery
	if n.places != nil { // not before the first requests
		r = n.places.View().RecoveredWithout(id, incarnation)
	}
	if r == nil && n.recovery != nil && n.recovery.Declares(id, incarnation) {
		r = n.recovery
	}
	if r == nil || mutant.On(mutant.LostWelcome) {
		return ""
	}
	return fmt.Sprintf("node %s was declared lost on %s, and the cluster was recovered without it (stop it and delete its data directory; it can then rejoin with --join)",
		id, time.UnixMilli(int64(r.Time)).UTC().Format(time.RFC3339))
}

// inForce is the cluster level as this node knows it.
func (n *Node) inForce() uint32 {
	if n.places == nil { // before the first requests
		return 0
	}
	return uint32(n.places.View().Level)
}

// greetPatience is how long a node that starts waits for others that do not answer.
const greetPatience = 500 * time.Millisecond

// wanted asks the nodes that this one knows whether it may still take part, before its
// replicas do: two that were declared lost could elect a leader together.
func (n *Node) wanted() error {
	nodes := n.members(n.identity.Load())
	answers := make(chan error, len(nodes))
	for _, id := range nodes {
		if id == n.self {
			answers <- nil
			continue
		}
		n.bg.Go(func() { answers <- n.peers.Connect(context.Background(), id) })
	}
	late := time.NewTimer(greetPatience)
	defer late.Stop()
	for range nodes {
		select {
		case err := <-answers:
			if api.CodeOf(err) == api.CodeNodeLost {
				return err
			}
		case <-late.C:
			return nil
		}
	}
	return nil
}

// members are the nodes of the cluster as this one knows them, without those that are
// lost.
func (n *Node) members(formed *admin.Identity) (ids []placement.NodeID) {
	if v := n.places.View(); len(v.Nodes) > 0 {
		for _, m := range v.Nodes {
			if n.lost(m.ID, m.Incarnation) == "" {
				ids = append(ids, m.ID)
			}
		}
		return ids
	}
	for _, m := range formed.Members {
		if n.lost(m.ID, m.Incarnation) == "" {
			ids = append(ids, m.ID)
		}
	}
	return ids
}
