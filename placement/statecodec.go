package placement

import (
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// encodeSnapshot encodes everything in a Machine. The encoding is deterministic.
func encodeSnapshot(s *State, a *resultTable, l *auditLog) []byte {
	state := encodeState(s)
	return encodeRecord(kindSnapshot, func(f *codec) { f.snapshot(&state, a, l) })
}

func decodeSnapshot(b []byte) (s *State, a resultTable, l auditLog, err error) {
	var state []byte
	err = decodeRecord(b, kindSnapshot, func(f *codec) { f.snapshot(&state, &a, &l) })
	if err == nil {
		s, err = decodeState(state)
	}
	return s, a, l, err
}

func (f *codec) snapshot(state *[]byte, a *resultTable, l *auditLog) {
	f.bytes(state)
	f.results(a)
	f.auditLog(l)
}

// encodeState encodes a state. The encoding is deterministic.
func encodeState(s *State) []byte { return encodeRecord(kindState, s.fields) }

func decodeState(b []byte) (*State, error) {
	s := new(State)
	if err := decodeRecord(b, kindState, s.fields); err != nil {
		return nil, err
	}
	return s, s.check()
}

// fields visits a state, in the lowest version that holds it.
func (s *State) fields(f *codec) {
	all := slices.Collect(s.Collections.All())
	f.since(levelsVersion, s.Level != 0 || slices.ContainsFunc(s.Nodes, hasLevel))
	f.since(membersVersion, s.hasMembershipChanges())
	f.since(indexesVersion, s.NextIndex != 0)
	f.since(operationsVersion, len(s.Recoveries) > 0 || s.Copies != api.CopiesInfo{})
	f.since(accessVersion, s.hasAccessControl() || s.audited(all))

	number(f, &s.Applied)
	f.text(&s.ClusterID)
	f.bool(&s.Ready)
	f.nodeIDs(&s.Members)
	number(f, &s.Epoch)
	each(f, &s.Groups, f.group)
	f.groupIDs(&s.Owners)
	number(f, &s.Catalog)
	each(f, &s.Nodes, f.node)
	eachPointer(f, &all, func(c *Collection) {
		number(f, &c.ID)
		f.text(&c.Name)
		f.options(&c.Options)
		number(f, &c.CreatedAt)
		f.groupIDs(&c.Pending)
	})
	for i := 1; i < len(all); i++ {
		f.require(all[i-1].ID < all[i].ID, "collections out of order")
	}
	number(f, &s.NextCollection)
	f.settings(&s.Settings)
	f.leaders(&s.Leaders)
	if f.version >= levelsVersion {
		number(f, &s.Level)
	}
	if f.version >= membersVersion {
		f.members(s)
	}
	if f.version >= indexesVersion {
		f.indexes(s, all)
	}
	if f.version >= operationsVersion {
		each(f, &s.Recoveries, func(r *Recovery) { r.fields(f) })
		f.backups(&s.Copies)
	}
	if f.version >= accessVersion {
		f.access(s)
		f.audits(s, all)
	}
	f.sections(s, all)
	if f.decoding && f.in.Err() == nil {
		for _, c := range all {
			s.Collections.replace(nil, c)
		}
	}
}

// sections visits the optional parts that end a state.
func (f *codec) sections(s *State, all []*Collection) {
	f.descriptors(s, all)
	f.policies(all)
	f.signOnOf(s)
	f.directory(&s.Directory)
	if f.section(jobsSection, len(s.Jobs) > 0) {
		eachPointer(f, &s.Jobs, f.job)
	}
	if f.section(consumersSection, len(s.Consumers) > 0) {
		eachPointer(f, &s.Consumers, f.consumer)
	}
	f.linksOf(s, all)
	f.plugins(s, all)
	f.userLimits(&s.Settings.Limits)
	f.names(all)
	f.auditAll(&s.Settings.AuditAll)
	f.defaultOrder(&s.Settings.Order)
	f.auditAdded(all)
	f.leaderRegion(&s.LeaderRegion)
	f.quotas(&s.Settings.Quotas)
	f.charges(s, all)
	f.autoGroups(&s.AutoGroups)
	f.protected(&s.Protected)
	f.erasedAt(all)
	f.ownIndexes(all)
	f.globalIndexes(all)
	f.spreadValues(all)
	f.mongoAccess(s)
	f.history(&s.History)
	f.journal(&s.Journal)
	f.moves(s)
	f.balance(&s.Balance)
}

// check rejects a decoded state that breaks an invariant on which lookups depend.
func (s *State) check() error {
	if s.Level > LatestLevel {
		return fmt.Errorf("%w: cluster level %d, this one reads up to %d", ErrNewer, s.Level, LatestLevel)
	}
	for i, g := range s.Groups {
		if g.ID == 0 || i > 0 && s.Groups[i-1].ID >= g.ID {
			return fmt.Errorf("%w: groups out of order at %d", ErrDamaged, g.ID)
		}
	}
	for p, g := range s.Owners {
		if _, ok := s.Group(g); !ok {
			return fmt.Errorf("%w: partition %d belongs to group %d, which does not exist", ErrDamaged, p, g)
		}
	}
	for i := 1; i < len(s.Nodes); i++ {
		if s.Nodes[i-1].ID >= s.Nodes[i].ID {
			return fmt.Errorf("%w: nodes out of order at %q", ErrDamaged, s.Nodes[i].ID)
		}
	}
	return s.checkMembers()
}

func (f *codec) options(o *api.CollectionOptions) {
	f.text(&o.Separator)
	number(f, &o.RetentionSeconds)
	number(f, &o.RetentionVersions)
	if f.version != plainVersion {
		f.orderOptions(o)
		each(f, &o.Unique, func(u *api.Unique) { f.texts(&u.Fields) })
	}
}

func (f *codec) settings(s *api.Settings) {
	f.bool(&s.ExplicitCollections)
	number(f, &s.RetentionSeconds)
}

// leaders visits the leader policy, which follows the fields of older versions. Below levelsVersion, the zero value
// (LeadersSpread) is omitted.
func (f *codec) leaders(l *api.Leaders) {
	if f.since(leadersVersion, *l != api.LeadersSpread) {
		f.leaderPolicy(l)
		f.require(*l != api.LeadersSpread || f.version > leadersVersion, "spread leaders, which are not written")
	}
}

func (f *codec) leaderPolicy(l *api.Leaders) {
	number(f, l)
	f.known(l.Known(), "place of leaders", uint64(*l))
}

// hasLevel reports whether a node needs a record of levelsVersion.
func hasLevel(n Node) bool { return n.Level != 0 }

func (f *codec) node(n *Node) {
	f.nodeID(&n.ID)
	f.text(&n.ClientAddr, &n.PeerAddr, &n.HTTPAddr, &n.Region, &n.Zone, &n.Incarnation)
	if f.version >= levelsVersion {
		number(f, &n.Level)
	}
}

func (f *codec) nodeID(id *NodeID) { f.text((*string)(id)) }

func (f *codec) nodeIDs(lists ...*[]NodeID) {
	for _, ids := range lists {
		each(f, ids, f.nodeID)
	}
}

func (f *codec) group(g *Group) {
	number(f, &g.ID)
	f.nodeIDs(&g.Replicas)
	f.nodeID(&g.Preferred)
}

func (f *codec) groupIDs(lists ...*[]GroupID) {
	for _, ids := range lists {
		each(f, ids, func(id *GroupID) { number(f, id) })
	}
}
