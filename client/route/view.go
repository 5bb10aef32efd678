package route

import (
	"cmp"
	"sync"

	"github.com/impossibledb/idb/client/api"
)

// View is one version of the topology. Only Learn changes it; a newer one replaces it.
type View struct {
	Topology api.Topology

	owners      []*group // by partition
	groups      map[uint32]*group
	nodes       map[string]*node
	collections map[string]*api.CollectionInfo
	region      *locality // of Options.Region; nil: it has no nodes

	// learned has the *api.CollectionInfo of names that were looked up. It ends with the view, so an entry is
	// stale no longer than the topology.
	learned sync.Map
}

// largeCatalog is the number of collections from which a client looks one up instead of fetching all.
const largeCatalog = 100

// IsLarge reports whether the catalog is too large to fetch for one collection. v may be nil.
func (v *View) IsLarge() bool {
	return v != nil && len(v.collections)+int(v.Topology.Unlisted) >= largeCatalog
}

// Learn adds the result of a lookup that began after v was installed.
func (v *View) Learn(info api.CollectionInfo) { v.learned.Store(info.Name, &info) }

// Collection is the catalog's entry of a name; nil if there is none.
func (v *View) Collection(name string) *api.CollectionInfo {
	if info := v.collections[name]; info != nil {
		return info
	}
	learned, _ := v.learned.Load(name)
	info, _ := learned.(*api.CollectionInfo)
	return info
}

// Numbered reports whether the name belongs to the collection with this ID.
func (v *View) Numbered(name string, number uint32) bool {
	info := v.Collection(name)
	return info != nil && info.ID == number
}

// Partition returns a document's partition. It returns false for a collection that is not in the view, because the
// partition depends on the collection's separator.
func (v *View) Partition(collection, id string) (uint32, bool) {
	info := v.Collection(collection)
	if info == nil || len(v.owners) == 0 {
		return 0, false
	}
	return api.Partition(info.Hash(), info.Options.Separator, id, uint32(len(v.owners))), true
}

// Group is the shard group that owns a partition.
func (v *View) Group(partition uint32) (uint32, bool) {
	if int(partition) >= len(v.owners) || v.owners[partition] == nil {
		return 0, false
	}
	return v.owners[partition].id, true
}

// Leader returns the presumed leader of a partition's group, or "" if that is unknown or unreachable.
func (v *View) Leader(partition uint32) string {
	if int(partition) >= len(v.owners) || v.owners[partition] == nil {
		return ""
	}
	if w := v.owners[partition].route(); w != nil && w.direct {
		return w.node.id
	}
	return ""
}

// majorityLeader returns the node that is known to lead more than half of the groups, or nil.
func (v *View) majorityLeader() *node {
	leads := make(map[string]int, len(v.nodes))
	for _, g := range v.groups {
		id := g.leader()
		if leads[id]++; id != "" && 2*leads[id] > len(v.groups) {
			return v.nodes[id]
		}
	}
	return nil
}

// newer reports whether t has a later epoch or catalog than v, and neither is earlier.
func (v *View) newer(t *api.Topology) bool {
	if v == nil {
		return true
	}
	return t.Epoch >= v.Topology.Epoch && t.Catalog >= v.Topology.Catalog &&
		(t.Epoch > v.Topology.Epoch || t.Catalog > v.Topology.Catalog)
}

// install makes t the current view if it is newer, and takes its leader hints
// in any case.
func (c *Cluster) install(t *api.Topology) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return
	}
	if c.clusterID != "" && t.ClusterID != c.clusterID {
		return // the node has joined another cluster since its hello
	}
	old := c.view.Load()
	if old != nil && old.Topology.ClusterID != t.ClusterID {
		old = nil // idb dev was restarted
	}
	if !old.newer(t) {
		old.hints(t)
		return
	}
	v := &View{
		Topology:    *t,
		groups:      make(map[uint32]*group, len(t.Groups)),
		nodes:       make(map[string]*node, len(t.Nodes)),
		collections: make(map[string]*api.CollectionInfo, len(t.Collections)),
		owners:      make([]*group, len(t.Owners)),
	}
	for _, info := range t.Nodes {
		n := c.nodes[info.ID]
		if n == nil {
			n = newNode(c, info.ID)
			c.nodes[info.ID] = n
		}
		n.learn(info.ClientAddr)
		v.nodes[info.ID] = n
		if info.Region != "" && info.Region == c.opt.Region {
			v.region = cmp.Or(v.region, &locality{multiRegion: true})
			v.region.nodes = append(v.region.nodes, n)
		}
	}
	for id, n := range c.nodes {
		if v.nodes[id] == nil {
			delete(c.nodes, id)
			n.leave()
		}
	}
	for _, info := range t.Groups {
		var g *group
		if old != nil {
			g = old.groups[info.ID]
		}
		if g == nil {
			g = &group{id: info.ID}
		}
		g.setReplicas(info.Replicas)
		v.groups[info.ID] = g
	}
	for p, id := range t.Owners {
		v.owners[p] = v.groups[id]
	}
	for i := range t.Collections {
		if info := &v.Topology.Collections[i]; !info.Dropping {
			v.collections[info.Name] = info
		}
	}
	if t.ClusterID != "" {
		c.clusterID = t.ClusterID
	}
	v.hints(t)
	c.view.Store(v)
	c.opt.Logger.Debug("topology", "epoch", t.Epoch, "catalog", t.Catalog,
		"nodes", len(t.Nodes), "groups", len(t.Groups), "collections", len(t.Collections))
	c.changed.fire()
}

// hints passes the leaders that a topology names to the groups.
func (v *View) hints(t *api.Topology) {
	for _, info := range t.Groups {
		if g := v.groups[info.ID]; g != nil && info.Leader != "" {
			g.applyHint(info.Leader, info.Term)
		}
	}
}
