package admin

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// Spec is what a cluster is formed with.
type Spec struct {
	Shards     uint32 `json:"shards"` // 0: automatic
	Replicas   uint32 `json:"replicas"`
	Partitions uint32 `json:"partitions"`
	// Leaders is by its word, and left out when they are spread: such an
	// identity is of format 1.
	Leaders api.Leaders `json:"leaders,omitempty"`
}

// groups is how many shard groups a cluster of so many nodes begins with.
func (s Spec) groups(nodes int) int {
	if s.Shards != 0 {
		return int(s.Shards)
	}
	return max(1, placement.EvenGroups(placement.GroupsForNodes(nodes, int(s.Replicas)), int(s.Partitions)))
}

func (s Spec) check(nodes int) error {
	return placement.CheckSpec(nodes, s.groups(nodes), int(s.Replicas), int(s.Partitions))
}

// Member is a node as it was when the cluster was formed.
type Member struct {
	ID          placement.NodeID `json:"id"`
	Incarnation string           `json:"incarnation"`
	PeerAddr    string           `json:"peer_addr"`
	ClientAddr  string           `json:"client_addr"`
}

// Identity is what a node knows of its cluster for ever: whose it is, and with
// whom it was formed. It is kept in the data directory, so that a node can
// start its part of the placement group before it has spoken to anybody.
type Identity struct {
	Format    int      `json:"format"`
	ClusterID string   `json:"cluster"`
	Members   []Member `json:"members"` // by ID
	Spec      Spec     `json:"spec"`
	// Joined are the nodes that had the placement group's state, or were to get it,
	// when the node joined, later than the cluster was formed; such an identity has
	// the members of that time, the node itself among them. Empty: the node has formed
	// the cluster.
	Joined []placement.NodeID `json:"joined,omitempty"`
	// Placed are the first voters of the placement group, if regions or zones made them others than the
	// first members by ID.
	Placed []placement.NodeID `json:"placed,omitempty"`
}

const (
	identityFormat = votersFormat // the newest that is read
	// votersFormat is of identities with Placed.
	votersFormat = 4
	// joinedFormat is of nodes that joined later.
	joinedFormat = 3
	// placedFormat is of clusters whose leaders were together when they were formed.
	placedFormat = 2
	// plainFormat is of clusters whose leaders were spread when they were formed.
	plainFormat = 1
	// maxIdentityBytes bounds what is decoded: 256 members of generous size.
	maxIdentityBytes = 1 << 20
)

// Voters are the members of the placement group. Every node computes the same
// from the same identity, so all bootstrap with one configuration.
func (id *Identity) Voters() []placement.NodeID {
	if len(id.Joined) > 0 {
		return id.Joined
	}
	if len(id.Placed) > 0 {
		return id.Placed
	}
	nodes := make([]placement.Node, len(id.Members))
	for i, m := range id.Members {
		nodes[i].ID = m.ID
	}
	return placement.PlanMembers(nodes)
}

// Member is the member of that ID.
func (id *Identity) Member(n placement.NodeID) (Member, bool) {
	i := slices.IndexFunc(id.Members, func(m Member) bool { return m.ID == n })
	if i < 0 {
		return Member{}, false
	}
	return id.Members[i], true
}

// Encode is the identity's bytes, on the wire and on disk:
//
//	{"format":1,"cluster":"…","members":[{"id":"n1",…},…],"spec":{…}}
func (id *Identity) Encode() []byte {
	out := *id
	out.Format = out.format()
	b, err := json.Marshal(&out)
	if err != nil {
		panic(err) // strings and numbers only
	}
	return b
}

// format is the oldest that can say it.
func (id *Identity) format() int {
	if len(id.Joined) > 0 {
		return joinedFormat
	}
	if len(id.Placed) > 0 {
		return votersFormat
	}
	return id.Spec.format()
}

func (s Spec) format() int {
	if s.Leaders == api.LeadersSpread {
		return plainFormat
	}
	return placedFormat
}

// joined is what a node keeps that joins a cluster now.
func joined(id *Identity, v *placement.View) *Identity {
	return &Identity{ClusterID: id.ClusterID, Spec: id.Spec, Joined: v.Serving(), Members: MembersOf(v.Nodes)}
}

// MembersOf returns nodes as members.
func MembersOf(nodes []placement.Node) (all []Member) {
	for _, n := range nodes {
		all = append(all, Member{ID: n.ID, Incarnation: n.Incarnation, PeerAddr: n.PeerAddr, ClientAddr: n.ClientAddr})
	}
	return all
}

// DecodeIdentity reads them and refuses what is no whole identity.
func DecodeIdentity(b []byte) (*Identity, error) {
	if len(b) > maxIdentityBytes {
		return nil, fmt.Errorf("cluster identity of %d bytes, at most %d are read", len(b), maxIdentityBytes)
	}
	var head struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(b, &head); err != nil {
		return nil, fmt.Errorf("cluster identity is damaged: %w", err)
	}
	if head.Format > identityFormat {
		return nil, fmt.Errorf("cluster identity has format %d, this version reads up to %d (upgrade this node)", head.Format, identityFormat)
	}
	id := new(Identity)
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(id); err != nil {
		return nil, fmt.Errorf("cluster identity is damaged: %w", err)
	}
	return id, id.check()
}

func (id *Identity) check() error {
	if id.Format != id.format() || id.ClusterID == "" || len(id.ClusterID) > 128 {
		return fmt.Errorf("cluster identity is damaged: format %d, cluster %q", id.Format, id.ClusterID)
	}
	for i, m := range id.Members {
		if m.ID == "" || m.Incarnation == "" || m.PeerAddr == "" {
			return fmt.Errorf("cluster identity is damaged: member %d is incomplete", i+1)
		}
		if i > 0 && id.Members[i-1].ID >= m.ID {
			return fmt.Errorf("cluster identity is damaged: member %s is out of order", m.ID)
		}
	}
	for _, n := range id.Placed {
		if _, ok := id.Member(n); !ok {
			return fmt.Errorf("cluster identity is damaged: voter %s is no member", n)
		}
	}
	if len(id.Joined) > 0 {
		return nil
	}
	return id.Spec.check(len(id.Members))
}

// same says that two identities are of one formation.
func (id *Identity) same(other *Identity) bool {
	return id.ClusterID == other.ClusterID && id.Spec == other.Spec && slices.Equal(id.Members, other.Members)
}

// describe words the formation, for refusals.
func (id *Identity) describe() string {
	names := make([]string, len(id.Members))
	for i, m := range id.Members {
		names[i] = string(m.ID)
	}
	groups := fmt.Sprint(id.Spec.Shards)
	if id.Spec.Shards == 0 {
		groups = "automatic"
	}
	text := fmt.Sprintf("nodes %s, %s shard groups, %d replicas, %d partitions",
		strings.Join(names, " "), groups, id.Spec.Replicas, id.Spec.Partitions)
	if id.Spec.Leaders != api.LeadersSpread {
		text += ", leaders " + id.Spec.Leaders.String()
	}
	return text
}
