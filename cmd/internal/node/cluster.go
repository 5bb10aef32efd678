package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/admin"
	"github.com/impossibledb/idb/shardgroup"
)

// This file is what the node does for package admin: it takes the identity of
// a cluster, reaches nodes that no topology knows yet, and runs the steps that
// the reconciler decides on.

const maxIdentityBytes = 1 << 20

// readIdentity finds the cluster that the node belongs to, if it does.
func (n *Node) readIdentity() error {
	path := filepath.Join(n.cfg.DataDir, fileCluster)
	b, err := vfs.ReadFile(n.cfg.FS, path, maxIdentityBytes)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("data directory %s: its %s file cannot be read: %w", n.cfg.DataDir, fileCluster, exit.Bare(err))
	}
	id, err := admin.DecodeIdentity(b)
	if err != nil {
		return fmt.Errorf("data directory %s: its %s file: %w (put back the one that was here; that of another node of this cluster is the same)", n.cfg.DataDir, fileCluster, err)
	}
	m, ok := id.Member(n.self)
	if !ok || m.Incarnation != n.dir.id.Incarnation {
		return fmt.Errorf("data directory %s: its %s file is of another cluster, or of this node before it lost its data (put back the one that was here; that of another node of this cluster is the same)", n.cfg.DataDir, fileCluster)
	}
	n.identity.Store(id)
	return nil
}

// placed says that this node is a member of the placement group.
func (n *Node) placed() bool {
	id := n.identity.Load()
	return id != nil && len(id.Joined) == 0 && slices.Contains(id.Voters(), n.self)
}

func (n *Node) clusterID() string {
	if id := n.identity.Load(); id != nil {
		return id.ClusterID
	}
	return ""
}

// Self is this node as it is now.
func (n *Node) Self() placement.Node { return placement.NodeFromInfo(n.info()) }

// Identity is the cluster's, nil before this node was adopted.
func (n *Node) Identity() *admin.Identity { return n.identity.Load() }

// Persist makes the cluster's identity durable.
func (n *Node) Persist(id *admin.Identity) error {
	if err := vfs.WriteFile(n.cfg.FS, filepath.Join(n.cfg.DataDir, fileCluster), id.Encode()); err != nil {
		return err
	}
	n.identity.Store(id)
	n.clocks.hurry() // or what is done first has no time of day
	n.log.Info("adopted", "cluster", id.ClusterID)
	return nil
}

// StartPlacement starts this node's part in the placement group and the
// reconciler. Once they run it does nothing.
func (n *Node) StartPlacement(id *admin.Identity) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.joined || n.closed {
		return nil
	}
	if err := n.startPlacement(id); err != nil {
		return err
	}
	n.reconciler.Store(admin.StartReconciler(admin.ReconcilerOptions{
		Self: n.Self(), Placement: n.places, Local: local{n}, RoundTrip: n.links.roundTrip, Logger: n.log.Named("reconcile"),
	}))
	n.joined = true
	return nil
}

// startPlacement starts the replica of the placement group if this node has one,
// else it follows those that have.
func (n *Node) startPlacement(id *admin.Identity) error {
	placed, err := n.host.Placed()
	switch {
	case err != nil:
		return err
	case placed == shardgroup.PlacedJoined:
		return local{n}.Join()
	case placed == shardgroup.PlacedLeft, !n.placed():
		n.places.StartFollower(id.Voters())
		return nil
	}
	var members []shardgroup.Member
	for _, v := range id.Voters() {
		m, _ := id.Member(v)
		members = append(members, shardgroup.Member{Node: v, Incarnation: m.Incarnation})
	}
	machine := placement.NewMachine()
	log, err := n.host.StartPlacement(members, machine)
	if err != nil {
		return err
	}
	n.places.StartMember(placementLog{log}, machine)
	if left := n.cfg.placementsLeft; left != nil && left.Add(-1) == 0 {
		log.Campaign()
	}
	return nil
}

// placementLog says of a command that was certainly not proposed that it was refused.
type placementLog struct{ *shardgroup.Placement }

func (l placementLog) Propose(ctx context.Context, data []byte) (any, error) {
	answer, err := l.Placement.Propose(ctx, data)
	return answer, unproposed(err)
}

func unproposed(err error) error {
	var other *shardgroup.NotLeaderError
	switch {
	case errors.As(err, &other):
		return &api.Error{Code: api.CodeNotLeader, Message: err.Error(), Leader: string(other.Leader)}
	case errors.Is(err, shardgroup.ErrStopped), errors.Is(err, shardgroup.ErrTimeout), errors.Is(err, shardgroup.ErrOverloaded):
		return &api.Error{Code: api.CodeUnavailable, Message: err.Error()}
	}
	return err
}

// kick makes the reconciler look now. Raft's own loops call it, so it waits for
// nothing: mu is held while the disk is asked.
func (n *Node) kick() {
	if r := n.reconciler.Load(); r != nil {
		r.Kick()
	}
}

func (n *Node) stopReconciler() {
	n.mu.Lock()
	r := n.reconciler.Swap(nil)
	n.closed = true
	n.mu.Unlock()
	if r != nil {
		r.Close()
	}
}

// resolve tells where a node listens for its peers: as the cluster knows it,
// or, before it knows anything, as it was when the cluster was formed.
func (n *Node) resolve(id placement.NodeID) (string, error) {
	if n.cfg.peerAddr != nil {
		if addr, ok := n.cfg.peerAddr(string(id)); ok {
			return addr, nil
		}
	}
	if known, ok := n.places.View().Node(id); ok {
		return known.PeerAddr, nil
	}
	if formed := n.identity.Load(); formed != nil {
		if m, ok := formed.Member(id); ok {
			return m.PeerAddr, nil
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if addr, ok := n.strangers[id]; ok {
		return addr, nil
	}
	return "", fmt.Errorf("node %s is not known here", id)
}

// given is where the operator says that a node listens, and the incarnation by which
// the cluster knows it; both are empty for a stranger.
func (n *Node) given(id placement.NodeID) (addr, incarnation string) {
	if known, ok := n.places.View().Node(id); ok {
		return n.cfg.Peers[string(id)], known.Incarnation
	}
	if formed := n.identity.Load(); formed != nil {
		if m, ok := formed.Member(id); ok {
			return n.cfg.Peers[string(id)], m.Incarnation
		}
	}
	return "", ""
}

// reach is how cluster init, run on this node, reaches the nodes.
type reach struct{ n *Node }

// StatusAt asks by client address.
func (r reach) StatusAt(ctx context.Context, addr string) (api.NodeStatus, error) {
	return admin.StatusAt(ctx, r.n.cfg.Dial, addr, serverName())
}

// Adopt sends an identity, or the question for one, to a node.
func (r reach) Adopt(ctx context.Context, node placement.Node, body []byte) ([]byte, error) {
	if node.ID == r.n.self {
		return r.n.adopter.Handle(ctx, r.n.self, body)
	}
	r.n.mu.Lock()
	r.n.strangers[node.ID] = node.PeerAddr
	r.n.mu.Unlock()
	return r.n.peers.Call(ctx, node.ID, api.KindAdopt, body)
}

// local is what the reconciler does on this node.
type local struct{ n *Node }

// Replicas are the shard groups that run here.
func (l local) Replicas() map[placement.GroupID]placement.Replica {
	out := make(map[placement.GroupID]placement.Replica)
	for _, g := range l.n.host.Groups() {
		s := g.RaftStatus()
		owned, _ := g.Machine().Owned()
		trimmed, last, _ := g.Machine().AuditBounds()
		out[g.ID()] = placement.Replica{
			Leading: g.IsLeader(), Commit: s.Commit, Owned: owned, Preferred: g.Preferred(), Level: g.Machine().Level(),
			Generation: g.Generation(), Indexes: g.Machine().IndexSet, Audited: trimmed != last,
		}
	}
	return out
}

// Recovery is what the placement group may not have been told yet.
func (l local) Recovery() *placement.Recovery { return l.n.recovery }

// Missing is what keeps groups that run here from having a leader.
func (l local) Missing() (m admin.Missing) {
	members := map[placement.NodeID]bool{}
	if !l.n.places.Connected() {
		m.Groups = append(m.Groups, placement.GroupID(0).String())
		for _, id := range l.n.places.Members() {
			members[id] = true
		}
	}
	v := l.n.places.View()
	for _, g := range l.n.host.Groups() {
		if s := g.RaftStatus(); s.Leader != "" || s.Error != "" {
			continue // a replica that has stopped says so itself
		}
		m.Groups = append(m.Groups, g.ID().String())
		placed, _ := v.Group(g.ID())
		for _, id := range placed.Replicas {
			members[id] = true
		}
	}
	m.Members = slices.Sorted(maps.Keys(members))
	for _, id := range m.Members {
		if id == l.n.self {
			continue
		}
		if err := l.n.peers.Unreachable(id); err != nil {
			m.Unreachable = append(m.Unreachable, admin.Unreachable{Node: id, Err: err})
		}
	}
	return m
}

// StartGroup starts this node's replica of a group as it was placed.
func (l local) StartGroup(g placement.Group) error {
	v := l.n.places.View()
	spec := shardgroup.GroupSpec{ID: g.ID, Preferred: g.Preferred}
	for _, id := range g.Replicas {
		if v.ReplicaState(g.ID, id).Joining {
			continue // it is built from the others
		}
		info, ok := v.Node(id)
		if !ok {
			return fmt.Errorf("%s has a replica on %s, which is not registered", g.ID, id)
		}
		spec.Members = append(spec.Members, shardgroup.Member{Node: id, Incarnation: info.Incarnation})
	}
	_, err := l.n.host.StartGroup(spec)
	return err
}

// Prefer tells this node's replica of a group who should lead it.
func (l local) Prefer(id placement.GroupID, leader placement.NodeID) error {
	g, ok := l.n.host.Group(id)
	if !ok {
		return errNoReplica
	}
	return g.Prefer(leader)
}

var errNoReplica = errors.New("there is no replica here")

// Propose proposes to a group led here.
func (l local) Propose(ctx context.Context, id placement.GroupID, c fsm.Command) (fsm.Result, error) {
	g, ok := l.n.host.Group(id)
	if !ok {
		return fsm.Result{}, errNoReplica
	}
	if c.SetIndexes != nil {
		defer l.n.engine.Jobs.Wake() // the build of a unique index waits for it
	}
	return g.Propose(ctx, c)
}

// Transfer hands the leadership of a group to another node.
func (l local) Transfer(ctx context.Context, id placement.GroupID, to placement.NodeID) error {
	if l.n.stopping.Load() { // the shutdown hands every leadership over
		return shardgroup.ErrStopped
	}
	g, err := l.led(id)
	if err != nil {
		return err
	}
	return g.TransferLeadership(ctx, to)
}

// PeerStatus asks another node for its status.
func (l local) PeerStatus(ctx context.Context, node placement.NodeID) (s api.NodeStatus, err error) {
	body, err := l.n.peers.Call(ctx, node, api.KindNodeStatus, nil)
	if err != nil {
		return s, err
	}
	return s, api.Decode(body, &s)
}
