package placement

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
)

// Limits of the state.
const (
	maxViews      = 10_000
	MaxNodes      = 1024
	oldMaxNodes   = 256 // below Level5
	MaxShards     = 1024
	MaxPartitions = 65_521 // the largest prime below 65,536
	MaxMembers    = 5      // voters of the placement group
	MaxReplicas   = 9

	// maxCollectionID and maxIndexID reserve the higher IDs for the unique values of collections and indexes (package
	// fsm/unique).
	maxCollectionID = 1<<30 - 1
	maxIndexID      = 1<<30 - 1
)

const (
	// maxStateBytes bounds State.sharedSize, which must fit into one frame. A fifth of the frame is left for the
	// nodes, the map, the journal, and the groups that have not confirmed a drop.
	maxStateBytes = 16 << 20
	// maxDefinitionBytes bounds State.definitionsSize, because every node has the state in memory.
	maxDefinitionBytes = 64 << 20
)

func (s *State) maxCollections() int {
	if s.Level < Level5 {
		return api.MaxTopologyCollections
	}
	return api.MaxCollections
}

// definitionsSize is the part of size that has its own limit: from Level5 on, the collections' indexes and policies.
func (s *State) definitionsSize() int {
	if s.Level < Level5 {
		return 0
	}
	return s.Collections.definitionBytes
}

// sharedSize is the rest of size. It includes the list of collections and that of users, which are one message each.
func (s *State) sharedSize() int { return s.size() - s.definitionsSize() }

// size returns a cheap overestimate of the bytes that encodeState needs for collections, indexes, users and roles.
// Replicas reject commands based on it, so the formula may change only with a cluster level.
func (s *State) size() int {
	n := s.Collections.bytes - s.Collections.retainedBytes
	for i := range s.Views {
		n += viewSize(&s.Views[i])
	}
	for _, j := range s.Jobs {
		n += j.size()
	}
	for _, c := range s.Consumers {
		n += c.size()
	}
	for _, c := range s.Charges {
		n += 2*itemBytes + len(c.Name) + len(c.Payer)
	}
	n += s.Links.size()
	for _, p := range s.Plugins {
		n += p.size()
	}
	if s.hasAccessControl() {
		n += encodedSize((*codec).access, s)
	}
	return n + encodedSize((*codec).signOnOf, s) + s.Directory.bytes
}

const (
	fixedBytes = 40 // bytes for the numbers and lengths of one collection or index
	itemBytes  = 3  // bytes for a group's ID, or the length of a name
)

func viewSize(v *api.View) int {
	return fixedBytes + len(v.Name) + len(v.On) + len(v.Pipeline) + len(v.Collation)
}

// size is a collection's part of State.size.
func (c *Collection) size() int {
	n := fixedBytes + len(c.Name) + len(c.HashName) + len(c.Options.Separator) + itemBytes*(len(c.Pending)+len(c.Unheard))
	n += len(c.Payer)
	for _, u := range c.Options.Unique {
		for _, path := range u.Fields {
			n += itemBytes + len(path)
		}
	}
	return n + c.definitionsSize()
}

// definitionsSize is the part of size for indexes and policies.
func (c *Collection) definitionsSize() int {
	n := c.policiesSize()
	for j := range c.Unbuilt {
		n += fixedBytes + len(c.Unbuilt[j].Spec.Name) + len(c.Unbuilt[j].Definition) + len(c.Unbuilt[j].Failed)
	}
	for j := range c.Indexes {
		x := &c.Indexes[j]
		n += fixedBytes + len(x.Definition) + len(x.Spec.Name) + len(x.Spec.Partial) + len(x.Spec.Collation) + len(x.Spec.Projection) + len(x.Spec.Options) + len(x.Failed) + itemBytes*(len(x.Building)+len(x.Unheard))
		for k := range x.Spec.Fields {
			n += itemBytes + len(x.Spec.Fields[k].Path)
		}
		for _, path := range x.Spec.Include {
			n += itemBytes + len(path)
		}
	}
	return n
}

// DefaultRetentionSeconds is how long a new cluster retains superseded versions.
const DefaultRetentionSeconds = 3600

// Node is a registered node.
type Node struct {
	ID         NodeID
	ClientAddr string
	PeerAddr   string
	HTTPAddr   string
	Region     string
	Zone       string
	// Incarnation identifies the data directory. A node that was wiped and restarted under its old ID has lost its
	// Raft votes, so it counts as a different node.
	Incarnation string
	// Level is the newest cluster level that the node's build reads; zero is
	// Level1.
	Level Level
}

// Info returns the node in the form of the client protocol.
func (n Node) Info() api.NodeInfo {
	return api.NodeInfo{
		ID: string(n.ID), ClientAddr: n.ClientAddr, PeerAddr: n.PeerAddr, HTTPAddr: n.HTTPAddr,
		Region: n.Region, Zone: n.Zone, Incarnation: n.Incarnation, Level: uint32(n.Level),
	}
}

// NodeFromInfo is the inverse of Node.Info.
func NodeFromInfo(i api.NodeInfo) Node {
	return Node{
		ID: NodeID(i.ID), ClientAddr: i.ClientAddr, PeerAddr: i.PeerAddr, HTTPAddr: i.HTTPAddr,
		Region: i.Region, Zone: i.Zone, Incarnation: i.Incarnation, Level: Level(i.Level),
	}
}

// Group is a shard group, with the nodes that hold its replicas and its preferred leader.
type Group struct {
	ID        GroupID
	Replicas  []NodeID
	Preferred NodeID
}

// Has reports whether the node holds a replica.
func (g Group) Has(n NodeID) bool { return slices.Contains(g.Replicas, n) }

// Collection is the descriptor of one incarnation of a collection. descriptor.go explains how it changes.
type Collection struct {
	ID        CollectionID
	Name      string
	Options   api.CollectionOptions
	CreatedAt uint64 // hlc timestamp, assigned by the proposer
	// Pending lists the groups that have not yet confirmed the drop, ascending. It is empty for a live collection.
	// The last confirmation removes the descriptor.
	Pending []GroupID

	Indexes   []Index // by ID; see indexes.go
	IndexesAt uint64  // State.Catalog at the last change that groups must apply; 0: none
	Audit     AuditOf // see audit.go and auditall.go

	Policies      []api.Policy // by kind; see policies.go
	PolicyHistory []api.Policy // their earlier versions and removals, oldest first
	// references are derived from the policies when the descriptor is stored; see references.go.
	references []reference.Reference
	// Replica is set if only links may write. It is derived from State.Links when the descriptor is stored.
	Replica bool
	// Hooked is set if plugins have write hooks on its name. It is derived from State.Plugins in the same way.
	Hooked bool

	Unbuilt []api.IndexInfo // definitions that no index serves, oldest first
	Version uint64          // counts changes; see descriptor.go
	Epoch   Epoch           // groups reject writes that were routed at an older epoch
	Unheard []GroupID       // groups that have not confirmed the last fenced change, ascending

	HashName  string    // see Hash; empty: Name
	Bound     Epoch     // groups also reject reads that were routed at an epoch below it; see rename.go
	NamedAt   uint64    // when a rename or an undrop gave it Name; 0: at its creation
	DroppedAt uint64    // when it was dropped and retained; see undrop.go
	Renaming  *Renaming // nil: no rename or drop waits for the groups
	ErasedAt  uint64    // an erasure has removed versions from before it; see erasure.go

	Payer string // the user against whose quotas it counts; empty: none. See quotas.go.
}

// Dropping reports whether the collection was dropped: it is retained, or some group has not removed it yet.
func (c Collection) Dropping() bool { return len(c.Pending) > 0 || c.DroppedAt != 0 }

// Info returns the collection in the form of the client protocol.
func (c Collection) Info() api.CollectionInfo {
	return api.CollectionInfo{
		ID: uint32(c.ID), Name: c.Name, Options: c.Options, CreatedAt: c.CreatedAt, Dropping: c.Dropping(),
		Audited: c.Audit.Own(), HashName: c.HashName,
		Unique: slices.ContainsFunc(c.Indexes, func(x Index) bool { return x.HasValueEntries() }),
	}
}

// InfoForWriters is Info plus the properties that a transaction needs.
func (c *Collection) InfoForWriters() api.CollectionInfo {
	info := c.Info()
	info.Derives = c.Policy(api.PolicyExpansion) != nil
	return info
}

// State is one immutable version of the placement group's state. Machine describes how it is versioned.
//
// Invariants:
//   - A published State is never modified.
//   - Nodes and Groups are ordered by ID. Group IDs may have gaps.
//   - Every element of Owners names an existing group.
//   - The names of live collections are unique. A name that is still being dropped is not live.
type State struct {
	Applied uint64 // log index of the last command that changed anything

	ClusterID string   // empty until InitCluster
	Ready     bool     // init has seen every group elect a leader and own its partitions
	Members   []NodeID // voters of the placement group

	// Epoch is the version of the placement map, which is Owners and Groups without their Preferred. A new unique or
	// global index and a fenced change of a descriptor also start a new epoch.
	Epoch  Epoch
	Groups []Group
	Owners []GroupID // partition → group

	Catalog        uint64 // version of everything below
	Nodes          []Node
	Collections    Collections
	Views          []api.View   // by name
	NextCollection CollectionID // the last ID assigned; IDs are never reused
	Settings       api.Settings
	// Leaders is the policy by which the preferred leaders of Groups are planned. A change of either increments
	// Catalog and not Epoch, because routing does not depend on them.
	Leaders api.Leaders
	// LeaderRegion is the region in which all leaders should be; empty: none. See regions.go.
	LeaderRegion string
	// Level is the cluster level; zero is Level1. A change increments Catalog.
	Level Level

	// The state of membership changes; see members.go. Each change increments Catalog.
	Generation uint64         // the last generation assigned to a replica
	Replicas   []ReplicaState // by group and node
	Waiting    []Node         // nodes that want to join, by ID
	Drained    []NodeID       // nodes that are to have no replica
	Removed    []NodeID       // drained nodes that then leave the cluster
	// Journal has the recent changes of the catalog.
	Journal   Journal
	History   History // see revisions.go
	NextIndex IndexID // the last ID assigned; IDs are never reused

	Recoveries []Recovery     // oldest first, never removed; see recovery.go
	Copies     api.CopiesInfo // the backup schedule and its last result; see backups.go

	Jobs      []*Job      // submitted ones, in the order of their last change; see jobs.go
	Consumers []*Consumer // by name; see consumers.go
	Links     Links
	Plugins   []*Plugin // by name; see plugins.go
	Charges   []Charge  // by kind and name; see quotas.go
	// Protected has the access policies and audit settings of names that have lost their collection, by name; see
	// protection.go.
	Protected []*Collection

	Moves    []Move // of partitions, by number; see move.go
	NextMove uint64 // the last move number assigned
	// Ending lists the groups that are being removed. Vacant lists the groups that store nothing: they never had a
	// partition, or they are Ending and their leader has proposed ReleaseGroup; see resize.go. NextGroup is the
	// largest group ID so far, and is set once the number of groups has changed. Group IDs are never reused.
	Ending    []GroupID
	Vacant    []GroupID
	NextGroup GroupID
	Balance   Balance // see balance.go
	// AutoGroups is set if the cluster adds shard groups when it needs them; see grow.go.
	AutoGroups bool

	Users []User     // by name; see access.go
	Roles []api.Role // by name, without those that are built in
	// Providers are the identity providers whose tokens the cluster accepts, by name; see provider.go.
	Providers []api.Provider
	Directory Directory        // the users and groups that providers have provisioned
	Revoked   []api.Revocation // client certificates, by serial number
	Ended     []EndedSession   // browser sessions that were logged out, by user; see session.go
	// NodeLogin is the login that nodes use with each other once the cluster has users.
	NodeLogin NodeLogin
}

// fork returns a copy to which commands can be applied outside of Machine.Apply. Apply appends to the
// journal and the history in place, beyond what earlier states see of them.
func (s *State) fork() *State {
	next := *s
	next.Journal.Changes, next.History.list = slices.Clip(s.Journal.Changes), slices.Clip(s.History.list)
	return &next
}

// Newer reports whether s is newer than the given epoch or catalog version.
func (s *State) Newer(epoch Epoch, catalog uint64) bool {
	return s.Epoch > epoch || s.Catalog > catalog
}

// Partitions returns the number of partitions, which is zero before InitCluster.
func (s *State) Partitions() uint32 { return uint32(len(s.Owners)) }

// Node returns the registered node with that ID.
func (s *State) Node(id NodeID) (Node, bool) {
	i, ok := findNode(s.Nodes, id)
	if !ok {
		return Node{}, false
	}
	return s.Nodes[i], true
}

// findNode searches nodes that are ordered by ID.
func findNode(nodes []Node, id NodeID) (int, bool) {
	return slices.BinarySearchFunc(nodes, id, func(n Node, id NodeID) int { return strings.Compare(string(n.ID), string(id)) })
}

// Group returns the shard group with that ID.
func (s *State) Group(id GroupID) (Group, bool) {
	i, ok := slices.BinarySearchFunc(s.Groups, id, func(g Group, id GroupID) int { return cmp.Compare(g.ID, id) })
	if !ok {
		return Group{}, false
	}
	return s.Groups[i], true
}

// CollectionByID returns the collection with that ID, whether it is live or being dropped.
func (s *State) CollectionByID(id CollectionID) (Collection, bool) {
	if c := s.Collections.byID.Get(id); c != nil {
		return *c, true
	}
	return Collection{}, false
}

// PartitionsOf returns the partitions that the map assigns to a group, ascending. The result is never nil, because in
// a request to a group nil means all partitions that the group owns at that time.
func (s *State) PartitionsOf(id GroupID) []PartitionID {
	out := []PartitionID{}
	for p, g := range s.Owners {
		if g == id {
			out = append(out, PartitionID(p))
		}
	}
	return out
}

// Topology returns the state in the form of the client protocol. The current leaders are not part of the state, so
// the responding node fills in those that it knows.
//
// Clients fetch the topology after every change, so a large catalog is omitted. Collections with computed fields are
// always listed, because a transaction does not look a collection up to find out about those fields.
func (s *State) Topology() api.Topology {
	if s.Collections.live.Len() <= api.MaxTopologyCollections {
		return s.FullTopology()
	}
	t := s.topologyWith(s.Collections.list(listExpanding, 0), 0)
	t.Unlisted = uint32(s.Collections.live.Len() - len(t.Collections))
	return t
}

// FullTopology is Topology with all collections.
func (s *State) FullTopology() api.Topology {
	return s.topologyWith(s.Collections.All(), s.Collections.Len())
}

func (s *State) topologyWith(collections iter.Seq[*Collection], expected int) api.Topology {
	t := api.Topology{
		ClusterID: s.ClusterID, Epoch: uint64(s.Epoch), Catalog: s.Catalog, Settings: s.Settings, Leaders: s.Leaders, Level: uint32(s.Level.orFirst()),
		LeaderRegion: s.LeaderRegion,
		AutoGroups:   s.AutoGroups,
		Owners:       make([]uint32, len(s.Owners)),
		Groups:       make([]api.GroupInfo, 0, len(s.Groups)),
		Nodes:        make([]api.NodeInfo, 0, len(s.Nodes)),
		Collections:  make([]api.CollectionInfo, 0, expected),
	}
	for p, g := range s.Owners {
		t.Owners[p] = uint32(g)
	}
	for _, g := range s.Groups {
		info := api.GroupInfo{ID: uint32(g.ID), Replicas: make([]string, len(g.Replicas)), Preferred: string(g.Preferred)}
		for i, n := range g.Replicas {
			info.Replicas[i] = string(n)
		}
		t.Groups = append(t.Groups, info)
	}
	for _, n := range s.Nodes {
		t.Nodes = append(t.Nodes, n.Info())
	}
	for c := range collections {
		if !c.nameless() {
			t.Collections = append(t.Collections, c.InfoForWriters())
		}
	}
	for _, r := range s.Replicas {
		t.Replicas = append(t.Replicas, api.ReplicaInfo{Group: uint32(r.Group), Node: string(r.Node), Generation: r.Generation, Leaving: r.Leaving, Joining: r.Joining})
	}
	for _, n := range s.Waiting {
		t.Waiting = append(t.Waiting, n.Info())
	}
	for _, n := range s.Drained {
		t.Drained = append(t.Drained, string(n))
	}
	for _, n := range s.Removed {
		t.Removed = append(t.Removed, string(n))
	}
	for i := range s.Recoveries {
		t.Recoveries = append(t.Recoveries, s.Recoveries[i].Info())
	}
	t.Copies = s.Copies
	t.Balance = s.Balance.Info()
	for i := range s.Moves {
		m := &s.Moves[i]
		t.Moves = append(t.Moves, api.MoveInfo{
			Number: m.Number, Partition: uint32(m.Partition), From: uint32(m.From), To: uint32(m.To), Phase: m.Phase.String(), Tries: m.Tries, Reason: m.Reason,
		})
	}
	return t
}
