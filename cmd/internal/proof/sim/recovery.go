package sim

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
	"github.com/impossibledb/idb/cmd/internal/proof/workload"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/admin"
	"github.com/impossibledb/idb/txn/hlc"
)

// This file has a cluster lose most of its machines for good. The operator does what
// `idb cluster recover` does: looks at what the stopped machines have, chooses replicas, and
// has them go on alone. Acknowledged writes may be lost by that. What the tool says of the
// loss must be true, and nothing else may be missing.
//
// Only the workload "set" can say what is missing. The histories of the others are not judged
// in such a run.

// recovery is what the operator was told, and what the simulator knew.
type recovery struct {
	plan *admin.RecoveryPlan
	at   time.Time // the machines went
	over time.Time // what is left begins to serve
	held map[string]bool
}

// announced is the workload whose losses can be announced.
type announced interface {
	workload.Workload
	// Collection has its documents.
	Collection() string
	// Lost says that acknowledged documents may be missing.
	Lost(ids []string)
}

func (x *stage) announced() announced {
	for _, w := range x.ws {
		if a, ok := w.(announced); ok {
			return a
		}
	}
	return nil
}

func recoverWithout(x *stage, _ *Event, who, _ []*Node) error {
	w := x.announced()
	if w == nil {
		return errors.New("the load has no set, and nobody could say what is lost")
	}
	if !x.moves.TryLock() {
		x.c.note("%s is not lost: replicas move", who[0].ID)
		return nil
	}
	members := slices.DeleteFunc(slices.Clone(x.c.Nodes), x.c.outside)
	left := slices.DeleteFunc(slices.Clone(members), func(n *Node) bool { return slices.Contains(who, n) })
	lost := slices.DeleteFunc(slices.Clone(who), func(n *Node) bool { return !slices.Contains(members, n) })
	if why := x.c.gone(left); why != "" || len(lost) == 0 {
		x.c.note("nobody is lost: %s", why)
		x.moves.Unlock()
		return nil
	}
	r := &recovery{at: time.Now(), held: map[string]bool{}}
	for _, n := range lost {
		n.TakeOut()
	}
	for _, n := range left { // with what it has heard by now
		n.applied(w, r.held)
	}
	time.Sleep(time.Duration(x.rng.IntN(2000)) * time.Millisecond) // before somebody notices
	for _, n := range left {
		n.TakeOut()
	}
	if err := x.recover(r, left, lost); err != nil {
		x.c.stuck(fmt.Errorf("recover without %s: %w", names(lost), err))
	}
	r.over = time.Now()
	x.recoveries = append(x.recoveries, r)
	x.times.left(left, r.plan)
	for _, n := range left {
		n.GiveBack()
	}
	x.bg.Go(func() {
		defer x.moves.Unlock()
		x.returnOf(lost)
		for _, n := range lost {
			n.Lose()
			x.insist(client.MembersRequest{Act: client.ActReplace, Nodes: []string{n.ID}})
		}
	})
	return nil
}

// gone says of which group nothing would be left; only a copy has that.
func (c *Cluster) gone(left []*Node) string {
	v := c.newest()
	if v == nil {
		return "no machine runs"
	}
	has := func(on []placement.NodeID) bool {
		return slices.ContainsFunc(left, func(n *Node) bool { return slices.Contains(on, placement.NodeID(n.ID)) })
	}
	if !has(v.Members) {
		return "nothing of the placement group would be left"
	}
	for _, g := range v.Groups {
		if !has(g.Replicas) {
			return fmt.Sprintf("nothing of %s would be left", g.ID)
		}
	}
	return ""
}

// recover is the operator at the stopped machines.
func (x *stage) recover(r *recovery, left, lost []*Node) (err error) {
	var stopped []*node.Stopped
	defer func() {
		for _, s := range stopped {
			err = errors.Join(err, s.Close())
		}
		for _, n := range left {
			n.Drive.Kill()
		}
	}()
	var reports []*admin.Report
	for _, n := range left {
		mount := n.Drive.Mount()
		s, err := node.Config{DataDir: dataDir, FS: mount, Host: mount.stores}.OpenStopped()
		if err != nil {
			return err
		}
		stopped = append(stopped, s)
		report, err := s.Report()
		if err != nil {
			return err
		}
		reports = append(reports, report)
	}
	var ids []placement.NodeID
	for _, n := range lost {
		ids = append(ids, placement.NodeID(n.ID))
	}
	if r.plan, err = admin.PlanRecovery(reports, ids); err != nil {
		return err
	}
	for _, g := range r.plan.Groups {
		written := "an unknown time"
		if !g.Written.IsZero() {
			written = g.Written.Sub(x.c.begun).String()
		}
		x.c.note("%s goes on with the replica of %s, up to entry %d of %s", g.Group, g.Keeper, g.Index, written)
	}
	if len(r.plan.Groups) == 0 {
		return nil // every group has its majority
	}
	for i, s := range stopped {
		if err := s.TakeOver(r.plan.KeptBy(reports[i].Node), r.plan.Recovery(time.Now())); err != nil {
			return err
		}
	}
	return nil
}

// returnOf has the lost machines come back with their drives, all at once: together they would
// be a majority, and they must not take part. The network is whole then. If they could not reach the
// others, nothing would tell them: an operator must not let that happen.
func (x *stage) returnOf(lost []*Node) {
	ctx, cancel := context.WithTimeout(context.Background(), memberPatience)
	defer cancel()
	for !x.c.wasHealed() && ctx.Err() == nil {
		time.Sleep(50 * time.Millisecond)
	}
	for ctx.Err() == nil {
		one, stop := context.WithTimeout(ctx, time.Second)
		_, err := x.db.SetLeaders(one, client.LeadersSpread) // the cluster decides again
		stop()
		if err == nil {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	for _, n := range lost {
		n.GiveBack()
	}
	time.Sleep(2 * time.Second)
	for _, n := range lost {
		if n.Ready() == nil {
			x.c.stuck(fmt.Errorf("%s takes part again, and was declared lost", n.ID))
		}
	}
}

// TakeOut ends the machine's process, and keeps others from starting one until GiveBack. The operator
// does not work on a drive that fails.
func (n *Node) TakeOut() {
	n.mu.Lock()
	n.out = true
	n.mu.Unlock()
	n.Resume()
	n.Kill()
	n.Drive.Repair()
}

// GiveBack ends TakeOut, and starts the machine.
func (n *Node) GiveBack() {
	n.mu.Lock()
	n.out = false
	n.mu.Unlock()
	n.Start()
}

// applied notes which documents of a workload a machine has.
func (n *Node) applied(w announced, held map[string]bool) {
	r := n.Running()
	if r == nil {
		return
	}
	v := r.Placement()
	name := w.Collection()
	c, ok := v.Collection(name)
	if !ok {
		return
	}
	for _, op := range w.Recorder().Operations() {
		id := op.Input.Key
		p := placement.PartitionID(api.Partition(name, "", id, v.Partitions()))
		for _, g := range r.Host().Groups() {
			epoch, _ := g.Machine().Owned()
			k := fsm.ReadKey{Collection: c.ID, Partition: p, Epoch: epoch, ID: id}
			if _, err := g.Machine().Get(k, fsm.At{}, true); err == nil {
				held[id] = true
			}
		}
	}
}

func names(of []*Node) string {
	s := ""
	for _, n := range of {
		s += " " + n.ID
	}
	return s[min(1, len(s)):]
}

// loss compares what clients were told before a recovery with what is there at the end: by ID, the time of
// the document. It answers what is missing as the tool has said. If partitions have moved, nobody knows in
// which group a document was: then it may be missing if it was written after the last entry of any of them.
//
// The tool names the last entry's time by its leader's clock or by the group's own, or says that it does not
// know. So a document is on the wrong side only if both the true time and the document's timestamp say so.
func (r *recovery) loss(ops []history.Operation, begun time.Time, there map[string]uint64, moved bool, group func(id string) placement.GroupID) (announced []string, wrong []error) {
	if r.plan == nil {
		return nil, nil
	}
	last := map[placement.GroupID]time.Time{} // zero: not known
	first := time.Duration(math.MaxInt64)
	for _, g := range r.plan.Groups {
		last[g.Group] = g.Written
		first = min(first, g.Written.Sub(begun))
	}
	type edge struct {
		id   string
		time uint64
	}
	kept, lost := map[placement.GroupID]edge{}, map[placement.GroupID]edge{}
	for _, op := range ops {
		id := op.Input.Key
		if op.Output.Outcome != history.Done || op.Input.Verb != history.Insert || op.Return >= r.over.Sub(begun) {
			continue
		}
		if moved {
			if there[id] == 0 && op.Return >= first {
				announced = append(announced, id)
			}
			continue
		}
		g := group(id)
		written, alone := last[g]
		until, known := written.Sub(begun), !written.IsZero()
		// The document may be that of an earlier attempt, which only this machine had.
		if at := there[id]; at != 0 {
			if known && op.Call > until && hlc.Timestamp(at) > hlc.EndOf(written) {
				wrong = append(wrong, fmt.Errorf("%s was written after the last entry of %s that the tool named, at %v, and is there", id, g, until))
			}
			if e, ok := kept[g]; !ok || e.time < at {
				kept[g] = edge{id, at}
			}
			continue
		}
		switch {
		case !alone:
			continue // it has its majority: the workload says that it is lost
		case known && op.Return < until && hlc.Timestamp(op.Output.Time) < hlc.FromTime(written):
			wrong = append(wrong, fmt.Errorf("%s was acknowledged at %v, before the last entry of %s that the tool named, at %v, and is lost", id, op.Return, g, until))
		case r.held[id]:
			wrong = append(wrong, fmt.Errorf("%s was on a machine that is left, and is lost", id))
		}
		if e, ok := lost[g]; !ok || e.time > op.Output.Time {
			lost[g] = edge{id, op.Output.Time}
		}
		announced = append(announced, id)
	}
	for g, l := range lost {
		if k, ok := kept[g]; ok && k.time > l.time {
			wrong = append(wrong, fmt.Errorf("%s has lost %s, and not %s, which came later", g, l.id, k.id))
		}
	}
	return announced, wrong
}

// checkRecoveries compares losses with what the operator was told.
func (x *stage) checkRecoveries(ctx context.Context) (wrong []error) {
	if len(x.recoveries) == 0 {
		return nil
	}
	w, v := x.announced(), x.c.newest()
	name, there := w.Collection(), map[string]uint64{}
	for d, err := range x.db.Collection(name).Scan(ctx) {
		if err != nil {
			return []error{err}
		}
		there[d.ID] = uint64(d.UpdatedAt)
	}
	group := func(id string) placement.GroupID {
		return v.Owners[api.Partition(name, "", id, v.Partitions())]
	}
	for _, r := range x.recoveries {
		lost, errs := r.loss(w.Recorder().Operations(), w.Recorder().Start(), there, v.NextMove > 0, group)
		x.c.note("%d acknowledged documents were lost, as was said", len(lost))
		w.Lost(lost)
		wrong = append(wrong, errs...)
	}
	return wrong
}
