package admin

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// This file plans how a cluster goes on after most replicas of some groups were lost for
// ever. The nodes that are left are stopped; each reports what it has. Of every group
// without a majority one replica is chosen: the one that has more of its history.

// Report is what a stopped node has. It is also a file, so that the reports of several
// machines can be put together.
type Report struct {
	Format      int                 `json:"format"`
	Cluster     string              `json:"cluster"`
	Node        placement.NodeID    `json:"node"`
	Incarnation string              `json:"incarnation"`
	Known       []Member            `json:"nodes"`  // of the cluster, as this one knows it
	Groups      []placement.GroupID `json:"groups"` // the same
	Replicas    []ReplicaReport     `json:"replicas"`
}

// ReplicaReport is one replica.
type ReplicaReport struct {
	Group    placement.GroupID  `json:"group"` // 0: the placement group
	Index    uint64             `json:"index"` // of the last log entry
	Term     uint64             `json:"term"`
	Written  time.Time          `json:"written"` // zero: not known
	Members  []placement.Server `json:"members"`
	Whole    bool               `json:"whole"`    // it had all that its group had acknowledged
	Prepared int                `json:"prepared"` // transactions that wait for their outcome
}

const reportFormat = 1

// Encode is the report's file.
func (r *Report) Encode() ([]byte, error) {
	out := *r
	out.Format = reportFormat
	b, err := json.MarshalIndent(&out, "", "  ")
	return append(b, '\n'), err
}

// DecodeReport reads it.
func DecodeReport(b []byte) (*Report, error) {
	r := new(Report)
	if err := json.Unmarshal(b, r); err != nil || r.Format < 1 || r.Node == "" {
		return nil, errors.New("not a recovery report (idb cluster recover DIR --report FILE writes one)")
	}
	if r.Format > reportFormat {
		return nil, fmt.Errorf("it has format %d, and this idb reads up to %d (use the same idb on all nodes)", r.Format, reportFormat)
	}
	return r, nil
}

// RecoveryPlan says what a recovery would do.
type RecoveryPlan struct {
	// Code names this plan. A plan for other data has another one.
	Code   string
	Lost   []Member
	Groups []GroupPlan         // that go on with one replica
	Served []placement.GroupID // that have a majority left
	Gone   []placement.GroupID // of which nothing is left
}

// GroupPlan is a group that goes on with one replica.
type GroupPlan struct {
	ReplicaReport
	Keeper placement.NodeID   // whose replica it is
	Others []placement.NodeID // that have less, and build theirs anew
}

// PlanRecovery compares the reports of the nodes that are left. lost are the names of
// those that never come back.
func PlanRecovery(reports []*Report, lost []placement.NodeID) (*RecoveryPlan, error) {
	if len(reports) == 0 {
		return nil, errors.New("no surviving node was given")
	}
	first := reports[0]
	known, groups := map[placement.NodeID]Member{}, map[placement.GroupID]bool{0: true}
	for i, r := range reports {
		if r.Cluster != first.Cluster {
			return nil, fmt.Errorf("%s belongs to cluster %s, and %s to %s", r.Node, r.Cluster, first.Node, first.Cluster)
		}
		if slices.ContainsFunc(reports[:i], func(o *Report) bool { return o.Node == r.Node }) {
			return nil, fmt.Errorf("%s is there twice", r.Node)
		}
		if slices.Contains(lost, r.Node) {
			return nil, fmt.Errorf("%s cannot be lost: its data is here", r.Node)
		}
		for _, m := range r.Known {
			known[m.ID] = m
		}
		for _, g := range r.Groups {
			groups[g] = true
		}
	}
	plan := &RecoveryPlan{}
	for _, n := range lost {
		m, ok := known[n]
		if !ok {
			return nil, fmt.Errorf("%s is no node of this cluster; there are %s", n, names(slices.Sorted(maps.Keys(known))))
		}
		plan.Lost = append(plan.Lost, m)
	}
	for _, g := range slices.Sorted(maps.Keys(groups)) {
		if err := plan.group(g, reports, lost, known); err != nil {
			return nil, err
		}
	}
	slices.SortFunc(plan.Lost, func(a, b Member) int { return strings.Compare(string(a.ID), string(b.ID)) })
	sum := sha256.New()
	fmt.Fprintln(sum, first.Cluster, plan.Lost)
	for _, g := range plan.Groups {
		fmt.Fprintln(sum, g.Group, g.Keeper, g.Term, g.Index)
	}
	plan.Code = hex.EncodeToString(sum.Sum(nil)[:4])
	return plan, nil
}

// group decides about one group. known are the nodes that any report has: a single one may be old.
func (p *RecoveryPlan) group(g placement.GroupID, reports []*Report, lost []placement.NodeID, known map[placement.NodeID]Member) error {
	type holder struct {
		ReplicaReport
		node placement.NodeID
	}
	var have []holder
	for _, r := range reports {
		for _, x := range r.Replicas {
			if x.Group == g {
				have = append(have, holder{x, r.Node})
			}
		}
	}
	if len(have) == 0 {
		for n := range known {
			if !slices.Contains(lost, n) && !slices.ContainsFunc(reports, func(r *Report) bool { return r.Node == n }) {
				return nil // it may have the group
			}
		}
		p.Gone = append(p.Gone, g)
		return nil
	}
	slices.SortFunc(have, func(a, b holder) int {
		return cmp.Or(a.compare(&b.ReplicaReport), cmp.Compare(a.node, b.node)) // the same on every machine
	})
	if mutant.On(mutant.LesserKept) {
		slices.Reverse(have)
	}
	best := have[0]
	voters, gone := 0, 0
	var unheard []placement.NodeID
	for _, m := range best.Members {
		if !m.Voter {
			continue
		}
		voters++
		switch {
		case slices.Contains(lost, m.Node):
			gone++
		case !slices.ContainsFunc(have, func(h holder) bool { return h.node == m.Node }):
			unheard = append(unheard, m.Node)
		}
	}
	if 2*gone < voters {
		p.Served = append(p.Served, g)
		return nil
	}
	if len(unheard) > 0 {
		return fmt.Errorf("%s has lost its quorum, and %s may be more up to date than %s: stop it and pass its directory or report too (if it is also lost, list it in --lost)", g, names(unheard), best.node)
	}
	if best.Index == 0 {
		p.Gone = append(p.Gone, g)
		return nil
	}
	plan := GroupPlan{ReplicaReport: best.ReplicaReport, Keeper: best.node}
	for _, h := range have[1:] {
		plan.Others = append(plan.Others, h.node)
	}
	p.Groups = append(p.Groups, plan)
	return nil
}

// compare puts the replica first that has more of its group's history. The rule is
// Raft's: whoever has the later entry has all that was acknowledged before.
func (r *ReplicaReport) compare(o *ReplicaReport) int {
	whole := cmp.Compare(router.BoolByte(o.Whole), router.BoolByte(r.Whole))
	return cmp.Or(whole, cmp.Compare(o.Term, r.Term), cmp.Compare(o.Index, r.Index))
}

// Recovery is what the cluster keeps of the plan.
func (p *RecoveryPlan) Recovery(now time.Time) *placement.Recovery {
	c := &placement.Recovery{ID: p.Code, Time: uint64(now.UnixMilli())}
	for _, g := range p.Groups {
		c.Groups = append(c.Groups, placement.RecoveredGroup{ID: g.Group, Node: g.Keeper, Index: g.Index})
	}
	for _, m := range p.Lost {
		c.Lost = append(c.Lost, placement.LostNode{ID: m.ID, Incarnation: m.Incarnation})
	}
	return c
}

// KeptBy are the groups that go on with a node's replica.
func (p *RecoveryPlan) KeptBy(n placement.NodeID) (groups []placement.GroupID) {
	for _, g := range p.Groups {
		if g.Keeper == n {
			groups = append(groups, g.Group)
		}
	}
	return groups
}
