package placement

import (
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// encodeSnapshot is all that a machine knows. Equal ones are equal bytes.
func encodeSnapshot(s *State, a *answers, l *auditLog) []byte {
	e := newEncoder(kindSnapshot)
	e.str(string(encodeState(s)))
	e.answers(a)
	e.auditLog(l)
	return e.b
}

func decodeSnapshot(b []byte) (*State, answers, auditLog, error) {
	d, kind, err := newDecoder(b)
	if err != nil {
		return nil, answers{}, auditLog{}, err
	}
	if kind != kindSnapshot {
		return nil, answers{}, auditLog{}, fmt.Errorf("%w: kind %d is no snapshot", ErrDamaged, kind)
	}
	state, a, l := d.str(), d.answers(), d.auditLog()
	if err := d.done(); err != nil {
		return nil, answers{}, auditLog{}, err
	}
	s, err := decodeState([]byte(state))
	return s, a, l, err
}

// encodeState is the state's bytes. Equal states are equal bytes.
func encodeState(s *State) []byte {
	e, all := newLevelsEncoder(kindState, s.Nodes...), slices.Collect(s.Collections.All())
	switch {
	case s.changed():
		e.b[0] = membersVersion
	case s.Level != 0:
		e.b[0] = levelsVersion
	}
	if s.NextIndex != 0 {
		e.b[0] = indexesVersion
	}
	if len(s.Recoveries) > 0 || s.Copies != (api.CopiesInfo{}) {
		e.b[0] = operationsVersion
	}
	if s.guarded() || s.audited(all) {
		e.b[0] = accessVersion
	}
	e.uint(s.Applied)
	e.str(s.ClusterID)
	e.bool(s.Ready)
	e.nodeIDs(s.Members)
	e.uint(uint64(s.Epoch))
	e.groups(s.Groups)
	e.groupIDs(s.Owners)
	e.uint(s.Catalog)
	e.nodes(s.Nodes)
	e.uint(uint64(len(all)))
	for _, c := range all {
		e.uint(uint64(c.ID))
		e.str(c.Name)
		e.options(c.Options)
		e.uint(c.CreatedAt)
		e.groupIDs(c.Pending)
	}
	e.uint(uint64(s.NextCollection))
	e.settings(s.Settings)
	e.leaders(s.Leaders)
	if e.b[0] >= levelsVersion {
		e.uint(uint64(s.Level))
	}
	if e.b[0] >= membersVersion {
		e.members(s)
	}
	if e.b[0] >= indexesVersion {
		e.indexes(s)
	}
	if e.b[0] >= operationsVersion {
		e.uint(uint64(len(s.Recoveries)))
		for i := range s.Recoveries {
			e.recovery(&s.Recoveries[i])
		}
		e.copies(&s.Copies)
	}
	if e.b[0] >= accessVersion {
		e.access(s)
		e.audits(s)
	}
	e.descriptors(s, all)
	e.policies(all)
	if hasSignOn(s.Providers, s.Revoked) {
		e.signOn(s.Providers, s.Revoked)
	}
	e.directory(&s.Directory)
	e.jobs(s)
	e.consumers(s)
	e.linksOf(s)
	e.plugins(s)
	e.userLimits(s.Settings.Limits)
	e.names(all)
	e.auditAll(s.Settings.AuditAll)
	e.defaultOrder(s.Settings.Order)
	e.auditAdded(all)
	e.leaderRegion(s.LeaderRegion)
	e.history(&s.History)
	e.journal(&s.Journal)
	e.moves(s)
	e.balance(&s.Balance)
	return e.b
}

func decodeState(b []byte) (*State, error) {
	d, kind, err := newDecoder(b)
	if err != nil {
		return nil, err
	}
	if kind != kindState {
		return nil, fmt.Errorf("%w: kind %d is no state", ErrDamaged, kind)
	}
	s := &State{
		Applied: d.Uvarint(), ClusterID: d.str(), Ready: d.bool(), Members: d.nodeIDs(),
		Epoch: Epoch(d.Uvarint()), Groups: d.groups(), Owners: d.groupIDs(),
		Catalog: d.Uvarint(), Nodes: d.nodes(),
	}
	all := decodeList(d, func() Collection {
		return Collection{ID: CollectionID(d.Uvarint32()), Name: d.str(), Options: d.options(), CreatedAt: d.Uvarint(), Pending: d.groupIDs()}
	})
	s.NextCollection = CollectionID(d.Uvarint32())
	s.Settings = d.settings()
	s.Leaders = d.leaders()
	if d.version >= levelsVersion {
		s.Level = Level(d.Uvarint32())
	}
	if d.version >= membersVersion {
		d.members(s)
	}
	if d.version >= indexesVersion {
		d.indexes(s, all)
	}
	if d.version >= operationsVersion {
		for range d.count() {
			s.Recoveries = append(s.Recoveries, *d.recovery())
			if d.Err() != nil {
				break
			}
		}
		s.Copies = d.copies()
	}
	if d.version >= accessVersion {
		d.access(s)
		d.audits(s, all)
	}
	d.descriptors(s, all)
	d.policies(all)
	d.signOn(s.Providers, &s.Revoked)
	s.Directory = d.directory()
	d.jobs(s)
	d.consumers(s)
	d.linksOf(s, all)
	d.plugins(s, all)
	s.Settings.Limits = d.userLimits()
	d.names(all)
	s.Settings.AuditAll = d.auditAll()
	s.Settings.Order = d.defaultOrder()
	d.auditAdded(all)
	s.LeaderRegion = d.leaderRegion()
	s.History = d.history()
	s.Journal = d.journal()
	d.moves(s)
	d.balance(&s.Balance)
	if err := d.done(); err != nil {
		return nil, err
	}
	for i := 1; i < len(all); i++ {
		if all[i-1].ID >= all[i].ID {
			return nil, fmt.Errorf("%w: collections out of order at %d", ErrDamaged, all[i].ID)
		}
	}
	s.Collections = NewCollections(all...)
	return s, s.check()
}

// check refuses a decoded state that breaks an invariant on which indexing rests.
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

func (e *encoder) options(o api.CollectionOptions) {
	e.str(o.Separator)
	e.uint(o.RetentionSeconds)
	e.uint(uint64(o.RetentionVersions))
	e.orderOptions(&o)
	e.uint(uint64(len(o.Unique)))
	for _, u := range o.Unique {
		e.uint(uint64(len(u.Fields)))
		for _, path := range u.Fields {
			e.str(path)
		}
	}
}

func (d *decoder) options() api.CollectionOptions {
	o := api.CollectionOptions{Separator: d.str(), RetentionSeconds: d.Uvarint(), RetentionVersions: d.Uvarint32()}
	if d.version == plainVersion {
		return o
	}
	d.orderOptions(&o)
	o.Unique = decodeList(d, func() api.Unique { return api.Unique{Fields: decodeList(d, d.str)} })
	return o
}

func (e *encoder) settings(s api.Settings) {
	e.bool(s.ExplicitCollections)
	e.uint(s.RetentionSeconds)
}

func (d *decoder) settings() api.Settings {
	return api.Settings{ExplicitCollections: d.bool(), RetentionSeconds: d.Uvarint()}
}

// leaders follows everything that a record had before there were any. Before
// levelsVersion spread ones are not written.
func (e *encoder) leaders(l api.Leaders) {
	switch {
	case e.b[0] >= levelsVersion:
		e.uint(uint64(l))
	case l != api.LeadersSpread:
		e.b[0] = leadersVersion
		e.uint(uint64(l))
	}
}

func (d *decoder) leaders() api.Leaders {
	if d.version < leadersVersion {
		return api.LeadersSpread
	}
	l := d.place()
	if l == api.LeadersSpread && d.version == leadersVersion {
		d.Fail(errors.New("spread leaders, which are not written"))
	}
	return l
}

// place reads where leaders should be. One that is not known here is of a newer
// version: a replica that took it for something else would differ.
func (d *decoder) place() api.Leaders {
	l := api.Leaders(d.Uvarint32())
	if !l.Known() {
		d.Stop(fmt.Errorf("%w: place of leaders %d", ErrNewer, l))
	}
	return l
}

func (e *encoder) node(n Node) {
	e.str(string(n.ID))
	e.str(n.ClientAddr)
	e.str(n.PeerAddr)
	e.str(n.HTTPAddr)
	e.str(n.Region)
	e.str(n.Zone)
	e.str(n.Incarnation)
	if e.b[0] >= levelsVersion {
		e.uint(uint64(n.Level))
	}
}

func (d *decoder) node() Node {
	n := Node{
		ID: NodeID(d.str()), ClientAddr: d.str(), PeerAddr: d.str(), HTTPAddr: d.str(),
		Region: d.str(), Zone: d.str(), Incarnation: d.str(),
	}
	if d.version >= levelsVersion {
		n.Level = Level(d.Uvarint32())
	}
	return n
}

func (e *encoder) nodes(ns []Node) {
	e.uint(uint64(len(ns)))
	for _, n := range ns {
		e.node(n)
	}
}

func (d *decoder) nodes() []Node { return decodeList(d, d.node) }

func (e *encoder) nodeIDs(ids []NodeID) {
	e.uint(uint64(len(ids)))
	for _, id := range ids {
		e.str(string(id))
	}
}

func (d *decoder) nodeIDs() []NodeID { return decodeList(d, func() NodeID { return NodeID(d.str()) }) }

func (e *encoder) groups(gs []Group) {
	e.uint(uint64(len(gs)))
	for _, g := range gs {
		e.uint(uint64(g.ID))
		e.nodeIDs(g.Replicas)
		e.str(string(g.Preferred))
	}
}

func (d *decoder) groups() []Group {
	return decodeList(d, func() Group {
		return Group{ID: GroupID(d.Uvarint32()), Replicas: d.nodeIDs(), Preferred: NodeID(d.str())}
	})
}

func (e *encoder) groupIDs(ids []GroupID) {
	e.uint(uint64(len(ids)))
	for _, id := range ids {
		e.uint(uint64(id))
	}
}

func (d *decoder) groupIDs() []GroupID {
	return decodeList(d, func() GroupID { return GroupID(d.Uvarint32()) })
}
