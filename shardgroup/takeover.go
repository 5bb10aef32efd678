package shardgroup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/seglog"
)

// When most replicas of a group are lost for ever, nobody can change its members any
// more: that takes a majority. An operator may then have one replica take the group
// over, and go on as its only member.
//
//  1. While the node is stopped, a record under keyTakeOver says so, for all groups in
//     one synced batch (Stopped.TakeOver).
//  2. When the group starts, a configuration with this one member is added to the end
//     of its log, in a term of its own, and the record is deleted (takeOver).
//
// A crash between the two steps of 2 adds a second such entry. hashicorp/raft has
// RecoverCluster for this. It wants the whole state as a snapshot, which this node's
// stores do not have (snapshot.go).

// Stopped is a node that does not run: its stores, for who looks at them.
type Stopped struct{ h *Host }

// OpenStopped opens the stores of a node. Of the configuration it needs what is about
// files. Close releases them.
func OpenStopped(cfg Config) (*Stopped, error) {
	h := newHost(cfg.withDefaults())
	if err := h.openStores(); err != nil {
		h.cancel()
		return nil, errors.Join(err, h.closeStores())
	}
	return &Stopped{h}, nil
}

// Close closes the stores.
func (s *Stopped) Close() error {
	s.h.cancel()
	return s.h.closeStores()
}

// Remains is what a node has of a group.
type Remains struct {
	Group placement.GroupID
	// Index and Term are those of the last log entry; Written is when its leader made
	// it. If a snapshot has replaced that entry, Written is the group's clock after it.
	// Zero: it is not known.
	Index, Term uint64
	Written     time.Time
	// Members is the newest configuration that the replica has.
	Members []placement.Server
	// Whole: the replica has had all that its group had acknowledged at one time.
	Whole bool
	// Prepared are the transactions that wait for their outcome, as far as the state is
	// applied.
	Prepared int
}

// Remains lists the node's replicas, that of the placement group included.
func (s *Stopped) Remains() ([]Remains, error) {
	h := s.h
	var all []Remains
	if placed, err := h.Placed(); err != nil {
		return nil, err
	} else if h.places != nil && placed != PlacedLeft {
		list, err := h.places.List()
		if err != nil {
			return nil, err
		}
		var end marker
		if len(list) > 0 {
			end = marker{index: list[0].Index, term: list[0].Term, conf: list[0].Configuration}
		}
		r, err := remainsOf(0, h.places, end)
		if err != nil {
			return nil, err
		}
		r.Whole = true
		all = append(all, r)
	}
	for _, n := range h.logs.Groups(keyGroup) {
		id := placement.GroupID(n)
		spec, err := decodeGroup(id, h.logs.Get(groupKey(keyGroup, id)))
		if err != nil {
			return nil, err
		}
		if spec.phase == phaseClearing || spec.phase == phaseGoing {
			continue // nothing of it is kept
		}
		end, err := h.markerOf(id)
		if err != nil {
			return nil, err
		}
		if b := h.logs.Get(groupKey(keyPending, id)); b != nil {
			p, err := decodePending(b)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", id, err)
			}
			end = p.marker // it is installed at the start
		}
		r, err := remainsOf(id, openLogStore(h.logs, id, h.clock, h.fatal, func() {}), end)
		if err != nil {
			return nil, err
		}
		machine, err := fsm.Open(fsm.Options{Group: id, Engine: h.state, Logger: h.cfg.Logger})
		if err != nil {
			return nil, fmt.Errorf("shardgroup: open %s: %w", id, oneLine{err})
		}
		if clock := machine.Clock(); r.Written.IsZero() && clock != 0 && machine.Applied() >= end.applied {
			r.Written = clock.Time()
		}
		r.Whole, r.Prepared = spec.phase == phaseWhole && r.Index > 0, len(machine.Holders())
		all = append(all, r)
	}
	for i := range all {
		if r := &all[i]; h.logs.Get(groupKey(keyTakeOver, r.Group)) != nil {
			r.Members = []placement.Server{{Node: h.cfg.NodeID, Incarnation: h.cfg.Incarnation, Voter: true}}
		}
	}
	return all, nil
}

// remainsOf reads the end of a log. end is that of the newest snapshot. The log may end
// with the same entry, or earlier.
func remainsOf(id placement.GroupID, logs raft.LogStore, end marker) (Remains, error) {
	r := Remains{Group: id, Index: end.index, Term: end.term}
	last, err := logs.LastIndex()
	if err != nil {
		return r, err
	}
	if last > 0 && last >= end.index {
		var l raft.Log
		if err := logs.GetLog(last, &l); err != nil {
			return r, fmt.Errorf("shardgroup: entry %d of %s: %w", last, id, err)
		}
		if last > end.index || l.Term == end.term { // else the snapshot is about to replace it
			r.Index, r.Term, r.Written = l.Index, l.Term, l.AppendedAt
		}
	}
	conf, found := end.conf, false
	for i := last; i > end.index && !found; i-- {
		var l raft.Log
		if err := logs.GetLog(i, &l); err != nil {
			return r, fmt.Errorf("shardgroup: entry %d of %s: %w", i, id, err)
		}
		if l.Type == raft.LogConfiguration {
			if conf, err = decodeConfiguration(l.Data); err != nil {
				return r, fmt.Errorf("%s: %w", id, err)
			}
			found = true
		}
	}
	r.Members = membersOf(conf)
	slices.SortFunc(r.Members, func(a, b placement.Server) int { return cmp.Compare(a.Node, b.Node) })
	return r, nil
}

// TakeOver has this node's replicas be the only members of their groups from the next
// start on. The node then reports the recovery to the placement group. It is durable
// when the call returns.
func (s *Stopped) TakeOver(groups []placement.GroupID, why *placement.Recovery) error {
	changes := []seglog.Change{{Key: groupKey(keyRecovery, 0), Value: placement.Command{Recover: why}.Encode()}}
	for _, id := range groups {
		changes = append(changes, seglog.Change{Key: groupKey(keyTakeOver, id), Value: []byte{recordVersion}})
		if id == 0 {
			continue
		}
		spec, err := decodeGroup(id, s.h.logs.Get(groupKey(keyGroup, id)))
		if err != nil {
			return err
		}
		if spec.phase != phaseWhole { // there is nothing more complete any more
			spec.phase = phaseWhole
			changes = append(changes, seglog.Change{Key: groupKey(keyGroup, id), Value: encodeGroup(spec)})
		}
	}
	return s.h.logs.Update(changes...)
}

// Recovery is the last one that this node took part in; nil: none.
func (h *Host) Recovery() (*placement.Recovery, error) {
	b := h.logs.Get(groupKey(keyRecovery, 0))
	if b == nil {
		return nil, nil
	}
	c, err := placement.DecodeCommand(b)
	if err != nil || c.Recover == nil {
		return nil, fmt.Errorf("shardgroup: record of a recovery: %w", cmp.Or(err, errRecordDamaged))
	}
	return c.Recover, nil
}

// takeOver makes this server the only member of its group, if an operator has said so.
func (r *replica) takeOver(logs raft.LogStore, stable raft.StableStore, snaps raft.SnapshotStore) error {
	key := groupKey(keyTakeOver, r.id)
	if r.host.logs.Get(key) == nil {
		return nil
	}
	last, err := logs.LastIndex()
	if err != nil {
		return err
	}
	list, err := snaps.List()
	if err != nil {
		return err
	}
	for _, s := range list {
		last = max(last, s.Index)
	}
	term, err := currentTerm(stable)
	if err != nil {
		return err
	}
	term++
	if err := stable.SetUint64(keyTerm, term); err != nil {
		return err
	}
	alone := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: r.self, Address: raft.ServerAddress(r.host.cfg.NodeID)}}}
	if err := logs.StoreLog(&raft.Log{Index: last + 1, Term: term, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(alone), AppendedAt: time.Now()}); err != nil {
		return err
	}
	if err := r.host.logs.Update(seglog.Change{Key: key}); err != nil {
		return err
	}
	r.log.Warn("this replica has taken its group over: the others were declared lost", "last_entry", last)
	return nil
}
