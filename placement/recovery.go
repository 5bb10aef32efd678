package placement

import (
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// Recovery says that an operator had the cluster go on after most replicas of some
// groups were lost for ever (idb cluster recover). The state keeps it: what was
// acknowledged shortly before may be missing, and the lost nodes' data must not come
// back.
type Recovery struct {
	ID     string // the code that the operator confirmed
	Time   uint64 // Unix milliseconds, by the clock of the operator's machine
	Groups []RecoveredGroup
	Lost   []LostNode
}

// RecoveredGroup is a group that goes on with one replica.
type RecoveredGroup struct {
	ID    GroupID // 0: the placement group
	Node  NodeID  // whose replica it is
	Index uint64  // the last log entry that this replica had
}

// LostNode is a node as it was before its data was lost.
type LostNode struct {
	ID          NodeID
	Incarnation string
}

// MaxRecoveries bounds what the state keeps of them.
const MaxRecoveries = 1000

// Declares says that the recovery declared a node lost.
func (r *Recovery) Declares(n NodeID, incarnation string) bool {
	return slices.Contains(r.Lost, LostNode{n, incarnation})
}

// RecoveredWithout is the recovery that declared a node lost; nil: none did.
func (s *State) RecoveredWithout(n NodeID, incarnation string) *Recovery {
	for i := range s.Recoveries {
		if s.Recoveries[i].Declares(n, incarnation) {
			return &s.Recoveries[i]
		}
	}
	return nil
}

// Lost says that a registered node was declared lost, and not replaced since.
func (s *State) Lost(id NodeID) bool {
	if len(s.Recoveries) == 0 {
		return false
	}
	n, ok := s.Node(id)
	return ok && s.RecoveredWithout(id, n.Incarnation) != nil
}

// Knows says that the state has a recovery.
func (s *State) Knows(c *Recovery) bool {
	return slices.ContainsFunc(s.Recoveries, func(r Recovery) bool { return r.ID == c.ID })
}

// forgotten is how many numbers are left out after a recovery. The replica that is left of the placement
// group may not know the last ones that were given out, and shard groups still have rows of those
// collections and indexes.
const forgotten = 1000

// forgottenChanges is how many changes of the catalog are left out: each collection, index, move and
// replica makes several.
const forgottenChanges = 1 << 20

// apply notes a recovery. Each group's configuration is the one replica by now.
// Replicas that others still have are built anew from it.
func (c *Recovery) apply(s *State) *Result {
	if c.ID == "" || len(c.Lost) == 0 {
		return refuse(api.CodeBadClusterRequest, "a recovery names itself and the nodes that are lost")
	}
	if s.Knows(c) {
		return &Result{} // every node that took part reports it
	}
	if len(s.Recoveries) >= MaxRecoveries {
		return refuse(api.CodeBadClusterRequest, "the cluster has had %d recoveries, which is the limit", len(s.Recoveries))
	}
	s.Recoveries = append(slices.Clip(s.Recoveries), *c)
	if s.Level >= Level3 {
		s.Generation += forgotten
		s.NextCollection = min(s.NextCollection+forgotten, maxCollectionID)
		s.NextIndex = min(s.NextIndex+forgotten, maxIndexID)
		s.tellAgain()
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

// tellAgain has all groups hear of all indexes again. They may have heard of later changes than the state
// has, and a group takes only a change with a larger number than that of the last one.
func (s *State) tellAgain() {
	s.Catalog += forgottenChanges
	for c := range s.Collections.All() {
		if changed := *c; c.IndexesAt != 0 {
			changed.IndexesAt = s.Catalog
			s.put(&changed)
		}
	}
}

// Info is the recovery as clients see it.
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
