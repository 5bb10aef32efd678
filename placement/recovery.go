package placement

import (
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// Recovery records that an operator has recovered the cluster after some groups permanently lost their quorum (idb
// cluster recover). The state retains it forever, because writes that were acknowledged shortly before may be
// missing, and the lost nodes must not return with their data.
type Recovery struct {
	ID     string // the code that the operator confirmed
	Time   uint64 // Unix milliseconds, by the clock of the operator's machine
	Groups []RecoveredGroup
	Lost   []LostNode
}

// RecoveredGroup is a group that continues from one surviving replica.
type RecoveredGroup struct {
	ID    GroupID // 0: the placement group
	Node  NodeID  // the node of the surviving replica
	Index uint64  // the last log entry that this replica had
}

// LostNode identifies a node whose data was lost.
type LostNode struct {
	ID          NodeID
	Incarnation string
}

// MaxRecoveries bounds State.Recoveries.
const MaxRecoveries = 1000

// Declares reports whether the recovery declared a node lost.
func (r *Recovery) Declares(n NodeID, incarnation string) bool {
	return slices.Contains(r.Lost, LostNode{n, incarnation})
}

// RecoveredWithout returns the recovery that declared a node lost, or nil.
func (s *State) RecoveredWithout(n NodeID, incarnation string) *Recovery {
	for i := range s.Recoveries {
		if s.Recoveries[i].Declares(n, incarnation) {
			return &s.Recoveries[i]
		}
	}
	return nil
}

// Lost reports whether a registered node was declared lost, and has not been replaced since.
func (s *State) Lost(id NodeID) bool {
	if len(s.Recoveries) == 0 {
		return false
	}
	n, ok := s.Node(id)
	return ok && s.RecoveredWithout(id, n.Incarnation) != nil
}

// HasRecovery reports whether the state has recorded a recovery.
func (s *State) HasRecovery(c *Recovery) bool {
	return slices.ContainsFunc(s.Recoveries, func(r Recovery) bool { return r.ID == c.ID })
}

// recoveryIDGap is how many IDs are skipped after a recovery. The placement group's surviving replica may lack the
// last ones that were assigned, and shard groups still have rows of those collections and indexes.
const recoveryIDGap = 1000

// recoveryCatalogGap is how many catalog versions are skipped. Each collection, index, move and replica uses several.
const recoveryCatalogGap = 1 << 20

// apply records a recovery. By now the Raft configuration of each recovered group has only the surviving replica.
// Replicas on other nodes are rebuilt from it.
func (c *Recovery) apply(s *State) *Result {
	if c.ID == "" || len(c.Lost) == 0 {
		return reject(api.CodeBadClusterRequest, "a recovery names itself and the nodes that are lost")
	}
	if s.HasRecovery(c) {
		return &Result{} // every node that took part reports it
	}
	if len(s.Recoveries) >= MaxRecoveries {
		return reject(api.CodeBadClusterRequest, "the cluster has had %d recoveries, which is the limit", len(s.Recoveries))
	}
	s.Recoveries = append(slices.Clip(s.Recoveries), *c)
	if s.Level >= Level3 {
		s.Generation += recoveryIDGap
		s.NextCollection = min(s.NextCollection+recoveryIDGap, maxCollectionID)
		s.NextIndex = min(s.NextIndex+recoveryIDGap, maxIndexID)
		s.resendIndexes()
	}
	for _, g := range c.Groups {
		for _, n := range s.ReplicasOf(g.ID) {
			if n == g.Node || s.Lost(n) || mutant.On(mutant.OthersKept) {
				continue
			}
			r := s.ReplicaState(g.ID, n)
			s.Generation++
			r.Generation, r.Leaving, r.Joining = s.Generation, true, true
			s.setReplica(r)
		}
	}
	s.Catalog++
	return &Result{}
}

func (*Recovery) traits() traits {
	return traits{kind: kindRecover, version: operationsVersion, level: Level1}
}

func (c *Recovery) fields(f *codec) {
	f.text(&c.ID)
	number(f, &c.Time)
	each(f, &c.Groups, func(g *RecoveredGroup) {
		number(f, &g.ID)
		f.nodeID(&g.Node)
		number(f, &g.Index)
	})
	each(f, &c.Lost, func(n *LostNode) {
		f.nodeID(&n.ID)
		f.text(&n.Incarnation)
	})
}

// resendIndexes makes all groups apply all index definitions again. A group may have applied changes that the state
// has lost, and it accepts only a change with a higher version than its last one.
func (s *State) resendIndexes() {
	s.Catalog += recoveryCatalogGap
	for c := range s.Collections.All() {
		if changed := *c; c.IndexesAt != 0 {
			changed.IndexesAt = s.Catalog
			s.put(&changed)
		}
	}
}

// Info returns the recovery in the form of the client protocol.
func (r *Recovery) Info() api.RecoveryInfo {
	info := api.RecoveryInfo{ID: r.ID, Time: r.Time}
	for _, g := range r.Groups {
		info.Groups = append(info.Groups, api.RecoveredGroup{Group: uint32(g.ID), Node: string(g.Node), Index: g.Index})
	}
	for _, n := range r.Lost {
		info.Lost = append(info.Lost, api.LostNode{Node: string(n.ID), Incarnation: n.Incarnation})
	}
	return info
}
