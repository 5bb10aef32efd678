package placement

import (
	"slices"

	"github.com/impossibledb/idb/fsm/mutant"
)

// Replica is what a node observes of a group that runs on it.
type Replica struct {
	Leading bool   // it is the leader, and has applied its barrier
	Commit  uint64 // log index
	// Owned is the epoch of the last ownership command that it has applied; zero: none.
	Owned Epoch
	// Preferred is the preferred leader that the replica has stored.
	Preferred NodeID
	// Level is the cluster level that is in force in it.
	Level Level
	// Generation is the ReplicaState.Generation that it was built for.
	Generation uint64
	// Indexes returns the state of a collection's indexes in the group.
	Indexes func(CollectionID) IndexSet
	// Checked is Steps.Checked of the previous call, so that unchanged collections are not compared
	// again. With zero all are compared.
	Checked uint64
	// Audited is set if it has audit records.
	Audited bool
}

// PeerState is the last status that another node has reported.
type PeerState struct {
	// Applied is the applied index of each of its replicas.
	Applied map[GroupID]uint64
	// Avoid is set if it should not become a leader: it is draining, its disk is full, or it is not ready.
	Avoid bool
}

// Observed is what Reconcile compares with the state.
type Observed struct {
	Self     NodeID
	Replicas map[GroupID]Replica // that of the placement group counts only for Steps.Transfer
	// Member is set if a replica of the placement group runs here.
	Member bool
	// Peers has the other nodes that have responded recently. A missing one counts as down.
	Peers map[NodeID]PeerState
}

// Steps is what a node should do next. Every step is idempotent, and the next Reconcile returns a failed step again.
type Steps struct {
	RaiseCluster Level          // level to propose to the placement group; zero: none
	Raise        []RaiseStep    // levels to propose to groups led here
	Start        []Group        // replicas to start here
	Build        []ReplicaState // replicas to start empty here, after discarding the former ones
	Discard      []GroupID      // replicas to discard here
	Join         bool           // start a replica of the placement group here
	Leave        bool           // stop the one that runs here
	Prefer       []Group        // replicas here whose preferred leader has changed
	Own          []OwnStep      // first ownership, to propose to a group led here
	Drop         []DropStep     // drops to propose to a group led here, then to confirm
	Transfer     []TransferStep // leaderships to transfer
	Indexes      []IndexStep    // indexes to send to groups led here, or progress to report
	Release      []GroupID      // groups led here that are being removed and are empty
	Confirm      []Command      // confirmations to propose on behalf of removed groups

	// Checked is, for each group led here, a catalog version below which it has every change of indexes.
	Checked map[GroupID]uint64
}

// RaiseStep raises the cluster level in a group.
type RaiseStep struct {
	Group GroupID
	To    Level
}

// OwnStep gives a new group its initial partitions.
type OwnStep struct {
	Group      GroupID
	Epoch      Epoch
	Partitions []PartitionID
}

// DropStep drops a collection in a group.
type DropStep struct {
	Group      GroupID
	Collection CollectionID
}

// TransferStep transfers the leadership of a group.
type TransferStep struct {
	Group GroupID
	To    NodeID
}

// transferSlack is how many entries a preferred leader may lag. A leadership transfer blocks proposals until the
// target has caught up, so this is only the usual lag of a follower under load.
const transferSlack = 256

// Reconcile compares the state with what runs on a node, and returns the steps that close the gap. It is pure.
func Reconcile(v *View, o Observed) Steps {
	steps := Steps{Checked: map[GroupID]uint64{}}
	if v.upgradesAutomatically() {
		steps.RaiseCluster = v.Level.orFirst() + 1
	}
	for _, g := range v.Groups {
		if !g.Has(o.Self) {
			continue
		}
		r, running := o.Replicas[g.ID]
		want := v.ReplicaState(g.ID, o.Self)
		switch {
		case want.Leaving && want.Joining && !mutant.On(mutant.BuiltBeside): // the former replica must be removed first
		case running && r.Generation < want.Generation, !running && want.Generation != 0:
			steps.Build = append(steps.Build, want)
			continue
		case !running:
			steps.Start = append(steps.Start, g)
		}
		if !running {
			continue
		}
		if r.Preferred != g.Preferred {
			steps.Prefer = append(steps.Prefer, g)
		}
		if !r.Leading {
			continue
		}
		// A new group writes nothing before it has the cluster's level.
		if r.Level < v.Level {
			steps.Raise = append(steps.Raise, RaiseStep{Group: g.ID, To: r.Level.orFirst() + 1})
			continue
		}
		// Only a group that has never owned anything takes its partitions from the map. Later changes are moves.
		if r.Owned == 0 {
			steps.Own = append(steps.Own, OwnStep{Group: g.ID, Epoch: v.Epoch, Partitions: v.PartitionsOf(g.ID)})
		}
		for c := range v.Collections.Unsettled() {
			if slices.Contains(c.Pending, g.ID) {
				steps.Drop = append(steps.Drop, DropStep{Group: g.ID, Collection: c.ID})
			}
		}
		indexes, checked := v.indexSteps(g.ID, &r)
		steps.Indexes, steps.Checked[g.ID] = append(steps.Indexes, indexes...), checked
		if slices.Contains(v.Ending, g.ID) && v.Empty(g.ID) && !r.Audited {
			steps.Release = append(steps.Release, g.ID)
		}
		steps.transfer(v, &o, g.ID)
	}
	if o.Replicas[0].Leading {
		steps.transfer(v, &o, 0)
	}
	for id := range o.Replicas {
		if g, ok := v.Group(id); ok && !g.Has(o.Self) && (!v.ReplicaState(id, o.Self).Leaving || mutant.On(mutant.DiscardedEarly)) {
			steps.Discard = append(steps.Discard, id)
		} else if !ok && id != 0 && id <= v.NextGroup { // the group was removed
			steps.Discard = append(steps.Discard, id)
		}
	}
	slices.Sort(steps.Discard)
	if o.Member {
		steps.Confirm = v.confirmRemoved()
	}
	member := slices.Contains(v.Members, o.Self)
	leaving := v.ReplicaState(0, o.Self).Leaving
	steps.Join = member && !o.Member && !leaving
	steps.Leave = !member && o.Member && !leaving
	return steps
}

// transfer adds the transfer of a group that is led here to its first successor that is healthy and has caught up.
func (steps *Steps) transfer(v *View, o *Observed, id GroupID) {
	for _, to := range v.Successors(id, o.Self) {
		p := o.Peers[to]
		if applied, has := p.Applied[id]; has && !p.Avoid && applied+transferSlack >= o.Replicas[id].Commit {
			steps.Transfer = append(steps.Transfer, TransferStep{Group: id, To: to})
			return
		}
	}
}
