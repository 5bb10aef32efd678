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

	// maxCollectionID and maxIndexID leave numbers to what belongs to collections and
	// indexes (package fsm/unique).
	maxCollectionID = 1<<30 - 1
	maxIndexID      = 1<<30 - 1
)

const (
	// maxStateBytes bounds what has to fit into one frame (State.sharedSize). A fifth of the frame
	// is left for the rest: nodes, the map, the journal, and groups that are to hear of a drop.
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

// size is about how many bytes encodeState needs for collections, indexes, users and roles, and
// rather more. It takes a fraction of the time. Replicas refuse commands by it, so it may only
// change with a cluster level.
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
	if s.guarded() {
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

// DefaultRetentionSeconds is how long superseded versions are kept at first.
const DefaultRetentionSeconds = 3600

// Node is a registered node.
type Node struct {
	ID         NodeID
	ClientAddr string
	PeerAddr   string
	HTTPAddr   string
	Region     string
	Zone       string
	// Incarnation names the data directory: a node that was wiped and started
	// again under its old ID has forgotten its votes and is somebody else.
	Incarnation string
	// Level is the newest cluster level that the node's build reads; zero is
	// Level1.
	Level Level
}

// Info is the node as clients see it.
func (n Node) Info() api.NodeInfo {
	return api.NodeInfo{
		ID: string(n.ID), ClientAddr: n.ClientAddr, PeerAddr: n.PeerAddr, HTTPAddr: n.HTTPAddr,
		Region: n.Region, Zone: n.Zone, Incarnation: n.Incarnation, Level: uint32(n.Level),
	}
}

// NodeFromInfo is the reverse of Info.
func NodeFromInfo(i api.NodeInfo) Node {
	return Node{
		ID: NodeID(i.ID), ClientAddr: i.ClientAddr, PeerAddr: i.PeerAddr, HTTPAddr: i.HTTPAddr,
		Region: i.Region, Zone: i.Zone, Incarnation: i.Incarnation, Level: Level(i.Level),
	}
}

// Group is a shard group: who holds it, and who should lead it when all is well.
type Group struct {
	ID        GroupID
	Replicas  []NodeID
	Preferred NodeID
}

// Has says whether the node holds a replica.
func (g Group) Has(n NodeID) bool { return slices.Contains(g.Replicas, n) }

// Collection is one incarnation of a collection.
type Collection struct {
	ID        CollectionID
	Name      string
	Options   api.CollectionOptions
	CreatedAt uint64 // hlc timestamp, assigned by the proposer
	// Pending are the groups that have not yet confirmed the drop, ascending.
	// A collection with none is live; a dropped one is forgotten with its last.
	Pending []GroupID

	Indexes   []Index // by ID; see indexes.go
	IndexesAt uint64  // Catalog at the last change that groups are to learn of; 0: there was none
	Audit     AuditOf // see audit.go and auditall.go

	Policies      []api.Policy // by kind; see policies.go
	PolicyHistory []api.Policy // their earlier versions and removals, oldest first
	// references are derived from the policies when the descriptor is stored; see references.go.
	references []reference.Reference
	// Replica says that only links may write. It is derived from State.Links when the descriptor is stored.
	Replica bool
	// Hooked says that plugins have write hooks on its name. It is derived from State.Plugins in the same way.
	Hooked bool

	Unbuilt []api.IndexInfo // definitions that no index serves, oldest first
	Version uint64          // counts changes; see descriptor.go
	Epoch   Epoch           // groups reject writes that were routed by an older one
	Unheard []GroupID       // groups that have not confirmed the last fenced change, ascending

	HashName  string    // see Hash; empty: Name
	Bound     Epoch     // groups reject reads and writes that were routed by an older one; see rename.go
	NamedAt   uint64    // when a rename or an undrop gave it Name; 0: at its creation
	DroppedAt uint64    // when it was dropped and retained; see undrop.go
	Renaming  *Renaming // nil: no rename or drop waits for the groups
	ErasedAt  uint64    // an erasure has removed versions from before it; see erasure.go

	Payer string // the user against whose quotas it counts; empty: none. See quotas.go.
}

// Dropping says that the collection was dropped: it is retained, or some group has not removed it yet.
func (c Collection) Dropping() bool { return len(c.Pending) > 0 || c.DroppedAt != 0 }

// Info is the collection as clients see it.
func (c Collection) Info() api.CollectionInfo {
	return api.CollectionInfo{
		ID: uint32(c.ID), Name: c.Name, Options: c.Options, CreatedAt: c.CreatedAt, Dropping: c.Dropping(),
		Audited: c.Audit.Own(), HashName: c.HashName,
		Unique: slices.ContainsFunc(c.Indexes, func(x Index) bool { return x.Holds() }),
	}
}

// InfoForWriters is Info with what a transaction has to know.
func (c *Collection) InfoForWriters() api.CollectionInfo {
	info := c.Info()
	info.Derives = c.Policy(api.PolicyExpansion) != nil
	return info
}

// State is one version of everything the placement group knows.
//
// Invariants: a published State is never changed; Nodes and Groups
// are ordered by ID; the IDs of groups may have gaps; every owner in Owners is a
// group; live names are unique, and a name that is still being dropped is not
// live.
type State struct {
	Applied uint64 // log index of the last command that changed anything

	ClusterID string   // empty until InitCluster
	Ready     bool     // init has seen every group lead and own its partitions
	Members   []NodeID // voters of the placement group

	// Epoch is the version of the map: Groups, but for their Preferred, and Owners. A new
	// unique index begins one too.
	Epoch  Epoch
	Groups []Group
	Owners []GroupID // partition → group

	Catalog        uint64 // version of everything below
	Nodes          []Node
	Collections    Collections
	Views          []api.View   // by name
	NextCollection CollectionID // the last ID given; IDs are never reused
	Settings       api.Settings
	// Leaders is where the preferred leaders of Groups are planned to be. With
	// them it counts in Catalog: no request is routed by either.
	Leaders api.Leaders
	// LeaderRegion is the region in which all leaders should be; empty: none. See regions.go.
	LeaderRegion string
	// Level is the cluster level; zero is Level1. It counts in Catalog.
	Level Level

	// How nodes join and leave; see members.go. All of it counts in Catalog.
	Generation uint64         // the last one given to a replica
	Replicas   []ReplicaState // by group and node
	Waiting    []Node         // nodes that want to join, by ID
	Drained    []NodeID       // nodes that are to have no replica
	Removed    []NodeID       // those among them that leave the cluster then
	// Journal is how the catalog came to be what it is.
	Journal   Journal
	History   History // see revisions.go
	NextIndex IndexID // the last one given; never used again

	Recoveries []Recovery     // in the order of time, for ever; see recovery.go
	Copies     api.CopiesInfo // that the cluster makes by itself; see copies.go

	Jobs      []*Job      // submitted ones, in the order of their last change; see jobs.go
	Consumers []*Consumer // by name; see consumers.go
	Links     Links
	Plugins   []*Plugin // by name; see plugins.go
	Charges   []Charge  // by kind and name; see quotas.go
	// Protected has, by name, what names without a collection have kept of their last one; see protection.go.
	Protected []*Collection

	Moves    []Move // of partitions, by number; see move.go
	NextMove uint64 // the last number given
	// Ending are groups that are to go. Vacant are groups that hold nothing: they never had a
	// partition, or are to go and their leader has said so; see resize.go.
	// NextGroup is the largest ID of a group, once their number has changed: it is never used again.
	Ending    []GroupID
	Vacant    []GroupID
	NextGroup GroupID
	Balance   Balance // see balance.go
	// AutoGroups says that the cluster adds shard groups when it needs them; see grow.go.
	AutoGroups bool

	Users []User     // by name; see access.go
	Roles []api.Role // by name, without those that are built in
	// Providers are those whose tokens are logins, by name; see provider.go.
	Providers []api.Provider
	Directory Directory        // what they have provisioned
	Revoked   []api.Revocation // client certificates, by serial number
	Ended     []EndedSession   // of browsers, by user; see session.go
	// NodeLogin is how nodes log in to each other, since there are users.
	NodeLogin NodeLogin
}

// fork returns a copy to which commands can be applied outside of Machine.Apply. Apply appends to the
// journal and the history in place, beyond what earlier states see of them.
func (s *State) fork() *State {
	next := *s
	next.Journal.Changes, next.History.list = slices.Clip(s.Journal.Changes), slices.Clip(s.History.list)
	return &next
}

// Newer says whether s has something that a holder of epoch and catalog lacks.
func (s *State) Newer(epoch Epoch, catalog uint64) bool {
	return s.Epoch > epoch || s.Catalog > catalog
}

// Partitions is P, zero before init.
func (s *State) Partitions() uint32 { return uint32(len(s.Owners)) }

// Node is the registered node of that ID.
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

// Group is the shard group of that ID.
func (s *State) Group(id GroupID) (Group, bool) {
	i, ok := slices.BinarySearchFunc(s.Groups, id, func(g Group, id GroupID) int { return cmp.Compare(g.ID, id) })
	if !ok {
		return Group{}, false
	}
	return s.Groups[i], true
}

// CollectionByID is the collection of that ID, live or dropping.
func (s *State) CollectionByID(id CollectionID) (Collection, bool) {
	if c := s.Collections.byID.Get(id); c != nil {
		return *c, true
	}
	return Collection{}, false
}

// PartitionsOf lists what the map gives a group, ascending. It is never nil: a group that is asked
// about nil partitions answers for all that it owns by then.
func (s *State) PartitionsOf(id GroupID) []PartitionID {
	out := []PartitionID{}
	for p, g := range s.Owners {
		if g == id {
			out = append(out, PartitionID(p))
		}
	}
	return out
}

// Topology is the state as clients see it. Leaders are not part of the state:
// whoever answers fills in what it knows.
//
// Clients fetch it after every change, so a large catalog is left out. Collections with computed fields stay,
// because a transaction does not look a collection up to learn of those.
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
