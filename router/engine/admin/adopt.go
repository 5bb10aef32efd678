package admin

import (
	"context"
	"fmt"
	"sync"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// Node is what a node does when it is adopted by a cluster.
type Node interface {
	// Self is this node as it is now.
	Self() placement.Node
	// Identity is what Persist kept; nil before.
	Identity() *Identity
	// Persist makes the identity durable: after it returned nil, a restart
	// finds it, also after a power loss. From then on the node refuses
	// connections from other clusters.
	Persist(id *Identity) error
	// StartPlacement starts this node's part in the placement group: as a
	// voter, bootstrapped with the identity's Voters, or as a follower. Where
	// it is started already it does nothing.
	StartPlacement(id *Identity) error
}

// Adopter answers KindAdopt.
type Adopter struct {
	node Node
	mu   sync.Mutex // one adoption at a time
}

// NewAdopter serves adoptions of a node.
func NewAdopter(n Node) *Adopter { return &Adopter{node: n} }

// Handle takes the identity in body and answers it when it is durable and the
// placement group is started. The same identity again is success; another is
// refused. An empty body asks for the identity this node has; the answer is
// empty if it has none.
func (a *Adopter) Handle(_ context.Context, from placement.NodeID, body []byte) ([]byte, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	have := a.node.Identity()
	if len(body) == 0 {
		if have == nil {
			return nil, nil
		}
		return have.Encode(), nil
	}
	id, err := DecodeIdentity(body)
	if err != nil {
		return nil, api.Refuse(api.CodeBadRequest, "adoption from %s: %v", from, err)
	}
	self := a.node.Self()
	if have != nil {
		if !have.same(id) {
			return nil, api.Refuse(api.CodeWrongCluster, "node %s belongs to cluster %s (%s) and cannot be adopted by %s", self.ID, have.ClusterID, have.describe(), id.ClusterID)
		}
		return body, a.start(have)
	}
	m, ok := id.Member(self.ID)
	switch {
	case !ok:
		return nil, api.Refuse(api.CodeBadClusterRequest, "node %s is not among the members of cluster %s (%s)", self.ID, id.ClusterID, id.describe())
	case m.Incarnation != self.Incarnation:
		return nil, api.Refuse(api.CodeBadClusterRequest, "node %s lost its data since cluster %s began to form (if the cluster was never ready: stop its nodes, give all of them empty directories, then form it again)", self.ID, id.ClusterID)
	}
	if err := a.node.Persist(id); err != nil {
		return nil, api.Refuse(api.CodeInternal, "node %s cannot keep the cluster's identity: %v (check its disk, then repeat)", self.ID, err)
	}
	return body, a.start(id)
}

// Join takes the identity of a cluster that this node has asked to join.
func (a *Adopter) Join(id *Identity) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	self := a.node.Self()
	if have := a.node.Identity(); have != nil {
		return api.Refuse(api.CodeWrongCluster, "node %s belongs to cluster %s since it asked to join %s", self.ID, have.ClusterID, id.ClusterID)
	}
	if m, ok := id.Member(self.ID); !ok || m.Incarnation != self.Incarnation {
		return api.Refuse(api.CodeWrongCluster, "cluster %s does not have this node as a member (%s)", id.ClusterID, id.describe())
	}
	if err := a.node.Persist(id); err != nil {
		return api.Refuse(api.CodeInternal, "node %s cannot keep the cluster's identity: %v (check its disk)", self.ID, err)
	}
	return a.start(id)
}

func (a *Adopter) start(id *Identity) error {
	if err := a.node.StartPlacement(id); err != nil {
		return api.Refuse(api.CodeInternal, "node %s cannot start its part of the placement group: %v (see its log, then repeat)", a.node.Self().ID, err)
	}
	return nil
}

// String names the member in messages.
func (m Member) String() string { return fmt.Sprintf("%s (%s)", m.ID, m.PeerAddr) }
