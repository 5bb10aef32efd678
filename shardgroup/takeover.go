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

// A membership change needs a quorum, so a group that has permanently lost a majority of its replicas cannot recover
// by itself. An operator can then force one replica to take the group over as its only member:
//
//  1. While the node is stopped, Stopped.TakeOver writes a keyTakeOver record for each group, all in one synced
//     batch.
//  2. When the group starts, replica.takeOver raises the term and appends a configuration entry with only this
//     member.
//  3. It deletes the record.
//
// The new configuration commits every entry in this replica's log, including uncommitted ones. Entries that only the
// lost replicas had are gone.
//
// A crash between steps 2 and 3 appends a second, equal configuration. hashicorp/raft offers RecoverCluster for this
// purpose, but it needs the whole state as a snapshot, which this node's stores do not keep (snapshot.go).

// Stopped gives offline access to the stores of a node that is not running.
type Stopped struct{ h *Host }

// OpenStopped opens the stores of a node. It needs only the fields of cfg that concern files. Close releases the
// stores.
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

// ReplicaInfo describes a stopped node's replica of a group.
type ReplicaInfo struct {
	Group placement.GroupID
	// Index and Term are those of the last log entry, and Written is when its leader appended it. If a snapshot has
	// replaced that entry, Written is the group clock after it. Written is zero if it is not known.
	Index, Term uint64
	Written     time.Time
	// Members is the newest configuration that the replica has.
	Members []placement.Server
	// Complete reports that, at some time, the replica had every entry that its group had acknowledged.
	Complete bool
	// Prepared counts the prepared transactions in the applied state.
	Prepared int
}

// Replicas lists the node's replicas, including that of the placement group.
func (s *Stopped) Replicas() ([]ReplicaInfo, error) {
	h := s.h
	var all []ReplicaInfo
	if placed, err := h.Placed(); err != nil {
		return nil, err
	} else if h.placementStore != nil && placed != PlacedLeft {
		list, err := h.placementStore.List()
		if err != nil {
			return nil, err
		}
		var end marker
		if len(list) > 0 {
			end = marker{index: list[0].Index, term: list[0].Term, conf: list[0].Configuration}
		}
		r, err := readReplicaInfo(0, h.placementStore, end)
		if err != nil {
			return nil, err
		}
		r.Complete = true
		all = append(all, r)
	}
	for _, n := range h.logs.Groups(keyGroup) {
		id := placement.GroupID(n)
		spec, err := decodeGroup(id, h.logs.Get(groupKey(keyGroup, id)))
		if err != nil {
			return nil, err
		}
		if spec.phase == phaseClearing || spec.phase == phaseRemoving {
			continue // the replica is being deleted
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
			end = p.marker // the next start installs it
		}
		r, err := readReplicaInfo(id, openLogStore(h.logs, id, h.clock, h.fatal, func() {}), end)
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
		r.Complete, r.Prepared = spec.phase == phaseComplete && r.Index > 0, len(machine.Holders())
		all = append(all, r)
	}
	for i := range all {
		if r := &all[i]; h.logs.Get(groupKey(keyTakeOver, r.Group)) != nil {
			r.Members = []placement.Server{{Node: h.cfg.NodeID, Incarnation: h.cfg.Incarnation, Voter: true}}
		}
	}
	return all, nil
}

// readReplicaInfo reads the last entry and the newest configuration of a log. end describes the newest snapshot. The
// log may end at the same entry, or earlier.
func readReplicaInfo(id placement.GroupID, logs raft.LogStore, end marker) (ReplicaInfo, error) {
	r := ReplicaInfo{Group: id, Index: end.index, Term: end.term}
	last, err := logs.LastIndex()
	if err != nil {
		return r, err
	}
	if last > 0 && last >= end.index {
		var l raft.Log
		if err := logs.GetLog(last, &l); err != nil {
			return r, fmt.Errorf("shardgroup: entry %d of %s: %w", last, id, err)
		}
		if last > end.index || l.Term == end.term { // otherwise the snapshot is about to replace it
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

// TakeOver makes this node's replicas the only members of their groups from the next start on. The node then reports
// the recovery to the placement group. The change is durable when TakeOver returns.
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
		if spec.phase != phaseComplete { // no better replica is left
			spec.phase = phaseComplete
			changes = append(changes, seglog.Change{Key: groupKey(keyGroup, id), Value: encodeGroup(spec)})
		}
	}
	return s.h.logs.Update(changes...)
}

// Recovery returns the last recovery that this node took part in, or nil.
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

// takeOver makes this server the only member of its group, if an operator has requested that.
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
