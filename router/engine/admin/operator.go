package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// OperatorOptions of an Operator. All are needed.
type OperatorOptions struct {
	Placement Placement
	// Identity is this node's.
	Identity func() *Identity
	// StatusOf asks a node of the cluster for its status.
	StatusOf func(ctx context.Context, node placement.NodeID) (api.NodeStatus, error)
}

// Operator carries out what people ask of nodes and replicas: it looks at the
// cluster, plans, and has the placement group decide. The leaders do the rest
// (Reconciler). Every request may be repeated: what is done already succeeds.
type Operator struct{ opts OperatorOptions }

// NewOperator makes one.
func NewOperator(o OperatorOptions) *Operator { return &Operator{opts: o} }

// Members serves KindMembers.
func (o *Operator) Members(ctx context.Context, req *api.MembersRequest) (*api.MembersReply, error) {
	ctx, cancel := router.WithDefaultTimeout(ctx, 10*time.Second)
	defer cancel()
	for {
		v, err := o.opts.Placement.Refresh(ctx)
		if err != nil {
			return nil, err
		}
		switch req.Act {
		case api.ActMove, api.ActStay:
			return o.move(ctx, v, req)
		case api.ActGroups:
			return o.resize(ctx, v, req)
		case api.ActAutoGroups:
			return o.autoGroups(ctx, req)
		case api.ActBalance:
			return o.balance(ctx, req)
		case api.ActFinalize:
			return o.finalize(ctx, v)
		}
		plan, text, err := o.plan(ctx, v, req)
		if err != nil {
			return nil, err
		}
		if plan == nil {
			return &api.MembersReply{Text: text, Topology: v.Topology()}, nil
		}
		plan.Request = req.RequestID
		result, err := o.opts.Placement.Propose(ctx, placement.Command{Arrange: plan})
		if err != nil {
			return nil, err
		}
		if result.Code == api.CodeUnavailable && v.Level >= placement.Level2 && router.Pause(ctx, 20*time.Millisecond) {
			continue // the cluster changed: plan again
		}
		if err := result.Err(); err != nil {
			return nil, err
		}
		return &api.MembersReply{Text: text, Topology: o.opts.Placement.View().Topology()}, nil
	}
}

// plan answers no plan if nothing is left to do.
func (o *Operator) plan(ctx context.Context, v *placement.View, req *api.MembersRequest) (*placement.Arrange, string, error) {
	nodes := make([]placement.NodeID, len(req.Nodes))
	for i, n := range req.Nodes {
		nodes[i] = placement.NodeID(n)
	}
	if req.Act == api.ActSpread {
		return o.spread(ctx, v, nodes)
	}
	if len(nodes) == 0 && req.Act != api.ActRepair && req.Act != api.ActAdd {
		return nil, "", api.Refuse(api.CodeBadRequest, "%s: no node is named", req.Act)
	}
	switch req.Act {
	case api.ActRepair:
		return o.repair(ctx, v, nodes, placement.GroupID(req.Group))
	case api.ActReplace:
		return o.replace(ctx, v, nodes[0], cmp.Or(placement.NodeID(req.With), nodes[0]))
	case api.ActAdd:
		return o.add(v, nodes)
	case api.ActDrain, api.ActRemove:
		return o.drain(ctx, v, nodes, req.Act == api.ActRemove)
	}
	return nil, "", api.Refuse(api.CodeBadRequest, "%s is nothing that this node knows how to do with nodes (upgrade the server)", req.Act)
}

// repair has replicas built anew that have stopped, or the one that is named.
func (o *Operator) repair(ctx context.Context, v *placement.View, nodes []placement.NodeID, g placement.GroupID) (*placement.Arrange, string, error) {
	for _, n := range nodes {
		if _, ok := v.Node(n); !ok {
			return nil, "", unknownNode(v, n)
		}
	}
	if g != 0 {
		group, ok := v.Group(g)
		switch {
		case !ok:
			return nil, "", api.Refuse(api.CodeBadClusterRequest, "there is no shard group %s (idb cluster status lists them)", g)
		case len(nodes) == 1 && !group.Has(nodes[0]):
			return nil, "", api.Refuse(api.CodeBadClusterRequest, "%s has no replica of %s; %s have", nodes[0], g, names(group.Replicas))
		case len(nodes) == 1 && v.ReplicaState(g, nodes[0]).Joining:
			return nil, fmt.Sprintf("the replica of %s on %s is already being rebuilt", g, nodes[0]), nil
		case len(nodes) == 1:
			return v.PlanRebuild(nodes[0], []placement.GroupID{g}), fmt.Sprintf("the replica of %s on %s is rebuilt from the others", g, nodes[0]), nil
		}
	}
	plan := v.PlanRebuild("", nil)
	var said []string
	building := 0
	for _, a := range o.ask(ctx, v) {
		if a.err != nil || len(nodes) > 0 && !slices.Contains(nodes, a.node) {
			continue
		}
		for _, s := range a.status.Groups {
			id := placement.GroupID(s.ID)
			if id == 0 || g != 0 && g != id || s.State != "stopped" {
				continue
			}
			if v.ReplicaState(id, a.node).Joining {
				building++
				continue
			}
			plan.Rebuild = append(plan.Rebuild, placement.ReplicaID{Group: id, Node: a.node})
			said = append(said, fmt.Sprintf("%s on %s", id, a.node))
		}
	}
	switch {
	case len(said) > 0:
		return plan, fmt.Sprintf("replicas are rebuilt from the others: %s", strings.Join(said, ", ")), nil
	case building > 0:
		return nil, "the replicas that have stopped are being rebuilt already", nil
	}
	return nil, "no replica has stopped, nothing was done (name a node and --group to rebuild one that runs)", nil
}

func (o *Operator) replace(ctx context.Context, v *placement.View, old, with placement.NodeID) (*placement.Arrange, string, error) {
	known, member := v.Node(old)
	taken, isMember := v.Node(with)
	waiting, waits := v.WaitingNode(with)
	if !member {
		if old != with && isMember {
			return nil, fmt.Sprintf("%s has taken the place of %s", with, old), nil
		}
		return nil, "", unknownNode(v, old)
	}
	if !waits {
		switch {
		case old != with && isMember && slices.Contains(v.Removed, old):
			return nil, fmt.Sprintf("%s is taking the place of %s already", with, old), nil
		case old != with && isMember:
			return nil, "", api.Refuse(api.CodeBadClusterRequest, "%s is already a member and cannot replace another node (to remove %s: idb cluster remove %s)", with, old, old)
		}
		if s, err := o.opts.StatusOf(ctx, old); old == with && err == nil && s.Node.Incarnation == known.Incarnation {
			return nil, fmt.Sprintf("%s runs with the data that the cluster knows, nothing was done", old), nil
		}
		return nil, "", api.Refuse(api.CodeBadClusterRequest, "no node waits to take the place of %s; start one with an empty data directory: idb node --id %s --data DIR --join %s%s", old, with, someAddr(v, old), waitingText(v))
	}
	if old != with && isMember {
		return nil, "", api.Refuse(api.CodeBadClusterRequest, "%s at %s has lost its own data and waits to be replaced by itself first: idb cluster replace %s", with, taken.ClientAddr, with)
	}
	if old == with {
		if s, err := o.opts.StatusOf(ctx, old); err == nil && s.Node.Incarnation == known.Incarnation {
			return nil, "", api.Refuse(api.CodeBadClusterRequest, "%s still runs with its data at %s, and another node of that name waits at %s (stop the one that is to go, or give the new one a name of its own and use --with)", old, known.ClientAddr, waiting.ClientAddr)
		}
		return v.PlanReplace(old, waiting), fmt.Sprintf("%s is back with an empty disk; its replicas are rebuilt from the others", old), nil
	}
	return v.PlanReplace(old, waiting), fmt.Sprintf("%s takes the place of %s; its replicas are built from the others", with, old), nil
}

func (o *Operator) add(v *placement.View, nodes []placement.NodeID) (*placement.Arrange, string, error) {
	if len(nodes) == 0 {
		for _, n := range v.Waiting {
			if _, member := v.Node(n.ID); !member {
				nodes = append(nodes, n.ID)
			}
		}
		if len(nodes) == 0 {
			return nil, "", api.Refuse(api.CodeBadClusterRequest, "no node waits to join (start one with an empty data directory: idb node --id NAME --data DIR --join %s)", someAddr(v, ""))
		}
	}
	var admit []placement.Node
	drained := v.Drained
	for _, n := range nodes {
		_, member := v.Node(n)
		waiting, waits := v.WaitingNode(n)
		switch {
		case member && slices.Contains(v.Removed, n):
			return nil, "", api.Refuse(api.CodeBadClusterRequest, "%s is leaving the cluster (wait until it is gone, then start it with an empty data directory and --join)", n)
		case member && slices.Contains(drained, n):
			drained = slices.DeleteFunc(slices.Clone(drained), func(d placement.NodeID) bool { return d == n })
		case member && waits:
			return nil, "", api.Refuse(api.CodeBadClusterRequest, "%s is a member that has lost its data: idb cluster replace %s", n, n)
		case member:
		case waits:
			admit = append(admit, waiting)
		default:
			return nil, "", api.Refuse(api.CodeBadClusterRequest, "no node %s waits to join%s (start it with an empty data directory: idb node --id %s --data DIR --join %s)", n, waitingText(v), n, someAddr(v, ""))
		}
	}
	if len(admit) == 0 && len(drained) == len(v.Drained) {
		return nil, fmt.Sprintf("%s: in the cluster already, nothing was done", names(nodes)), nil
	}
	plan, err := v.PlanSpread(admit, drained, v.Removed)
	if err != nil {
		return nil, "", api.Refuse(api.CodeBadClusterRequest, "%v", err)
	}
	text := fmt.Sprintf("%s: added to the cluster; %s copied there", names(nodes), moves(v, plan))
	usable := len(v.Nodes) + len(admit) - len(drained)
	if groups := placement.GroupsForNodes(usable, len(plan.Groups[0].Replicas)); v.AutoGroups && groups > len(v.Groups) {
		text += fmt.Sprintf("; the cluster then grows to %d shard groups", groups)
	}
	return plan, text, nil
}

func (o *Operator) drain(ctx context.Context, v *placement.View, nodes []placement.NodeID, remove bool) (*placement.Arrange, string, error) {
	drained, removed := slices.Clone(v.Drained), slices.Clone(v.Removed)
	var todo []placement.NodeID
	for _, n := range nodes {
		if _, ok := v.Node(n); !ok {
			if !remove {
				return nil, "", unknownNode(v, n)
			}
			if _, waits := v.WaitingNode(n); waits && v.Level >= placement.Level3 {
				removed = append(removed, n)
			}
			continue // others are gone already
		}
		todo = append(todo, n)
		drained = append(drained, n)
		if remove {
			removed = append(removed, n)
		}
	}
	slices.Sort(drained)
	slices.Sort(removed)
	drained, removed = slices.Compact(drained), slices.Compact(removed)
	if len(todo) == 0 && len(removed) > len(v.Removed) {
		plan := v.PlanRebuild("", nil) // nothing moves
		plan.Removed = removed
		return plan, fmt.Sprintf("%s: removed from the nodes waiting to join (stop it, or it will apply again)", names(nodes)), nil
	}
	if len(todo) == 0 {
		return nil, fmt.Sprintf("%s: not in the cluster, nothing was done", names(nodes)), nil
	}
	if len(drained) == len(v.Drained) && len(removed) == len(v.Removed) {
		return nil, fmt.Sprintf("%s: already drained or draining (idb cluster status shows the progress)", names(todo)), nil
	}
	plan, err := v.PlanSpread(nil, drained, removed)
	if err != nil {
		return nil, "", api.Refuse(api.CodeNoMajority, "%s cannot be removed: %v (add another node first: idb cluster add)", names(todo), err)
	}
	if err := stranded(o.running(ctx, v), append(slices.Clone(plan.Groups), placement.Group{Replicas: plan.Members})); err != nil {
		return nil, "", err
	}
	then := "stay in the cluster without replicas"
	if remove {
		then = "leave the cluster when their last replica is gone"
	}
	return plan, fmt.Sprintf("%s: %s copied to other nodes, then they %s", names(todo), moves(v, plan), then), nil
}

// spread plans replicas and leaders again, after the nodes' labels or the leader region have changed.
func (o *Operator) spread(ctx context.Context, v *placement.View, nodes []placement.NodeID) (*placement.Arrange, string, error) {
	if len(nodes) > 0 {
		return nil, "", api.Refuse(api.CodeBadRequest, "spread applies to all nodes, and takes no names")
	}
	plan, err := v.PlanSpread(nil, v.Drained, v.Removed)
	if err != nil {
		return nil, "", api.Refuse(api.CodeBadClusterRequest, "%v", err)
	}
	same := func(a, b placement.Group) bool {
		return a.Preferred == b.Preferred && slices.Equal(a.Replicas, b.Replicas)
	}
	if slices.EqualFunc(plan.Groups, v.Groups, same) && slices.Equal(plan.Members, v.Members) {
		return nil, "replicas and leaders are already spread, nothing was done", nil
	}
	if err := stranded(o.running(ctx, v), append(slices.Clone(plan.Groups), placement.Group{Replicas: plan.Members})); err != nil {
		return nil, "", err
	}
	return plan, fmt.Sprintf("%s moved to other nodes; the placement group is on %s", moves(v, plan), names(plan.Members)), nil
}

// running are the nodes that answer with the data that the cluster knows.
func (o *Operator) running(ctx context.Context, v *placement.View) map[placement.NodeID]bool {
	up := map[placement.NodeID]bool{}
	for _, a := range o.ask(ctx, v) {
		up[a.node] = a.err == nil && a.status.Node.Incarnation == a.incarnation
	}
	return up
}

// stranded refuses a plan after which a group would have no majority that runs.
func stranded(up map[placement.NodeID]bool, groups []placement.Group) error {
	for _, g := range groups {
		var down []placement.NodeID
		for _, n := range g.Replicas {
			if !up[n] {
				down = append(down, n)
			}
		}
		if 2*len(down) >= len(g.Replicas) {
			return api.Refuse(api.CodeNoMajority, "%s would be left with %s, of which %s does not answer: no majority (start or replace it first, then repeat)", g.ID, names(g.Replicas), names(down))
		}
	}
	return nil
}

// answered is what a node said about itself.
type answered struct {
	node        placement.NodeID
	incarnation string // as the cluster knows it
	status      api.NodeStatus
	err         error
}

// ask asks every node of the cluster for its status.
func (o *Operator) ask(ctx context.Context, v *placement.View) []answered {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	all := make([]answered, len(v.Nodes))
	var wg sync.WaitGroup
	for i, n := range v.Nodes {
		wg.Go(func() {
			all[i] = answered{node: n.ID, incarnation: n.Incarnation}
			all[i].status, all[i].err = o.opts.StatusOf(ctx, n.ID)
		})
	}
	wg.Wait()
	return all
}

// Join serves KindJoin: a node of no cluster wants to be a member of this one.
func (o *Operator) Join(ctx context.Context, req *api.JoinRequest) (*api.JoinReply, error) {
	id := o.opts.Identity()
	if id == nil {
		return nil, api.Refuse(api.CodeNotInitialised, "this node belongs to no cluster itself (name one that does with --join, or form a cluster with idb cluster init)")
	}
	n := placement.NodeFromInfo(req.Node)
	reply := &api.JoinReply{ClusterID: id.ClusterID}
	v, err := o.opts.Placement.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	if known, ok := v.Node(n.ID); ok && known.Incarnation == n.Incarnation {
		reply.Identity = string(joined(id, v).Encode())
		return reply, nil
	}
	if w, ok := v.WaitingNode(n.ID); ok && w == n {
		return reply, nil
	}
	err = router.Propose(ctx, o.opts.Placement, placement.Command{Await: &placement.Await{Node: n}})
	var refusal *api.Error
	if err != nil && !errors.As(err, &refusal) {
		err = api.Refuse(api.CodeUnavailable, "the cluster did not take note of node %s: %v", n.ID, err)
	}
	if err != nil {
		return nil, err
	}
	return reply, nil
}

func names(ids []placement.NodeID) string { return strings.Join(texts(ids), ", ") }

func unknownNode(v *placement.View, n placement.NodeID) error {
	var known []placement.NodeID
	for _, x := range v.Nodes {
		known = append(known, x.ID)
	}
	return api.Refuse(api.CodeBadClusterRequest, "%s is no node of this cluster; there are %s", n, names(known))
}

func waitingText(v *placement.View) string {
	if len(v.Waiting) == 0 {
		return ""
	}
	var waiting []placement.NodeID
	for _, n := range v.Waiting {
		waiting = append(waiting, n.ID)
	}
	return fmt.Sprintf(" (waiting: %s)", names(waiting))
}

// someAddr is a client address of the cluster, not that of the node given.
func someAddr(v *placement.View, not placement.NodeID) string {
	for _, n := range v.Nodes {
		if n.ID != not {
			return n.ClientAddr
		}
	}
	return "HOST:PORT"
}

// moves counts the replicas that a plan has built.
func moves(v *placement.View, plan *placement.Arrange) string {
	count := 0
	for i, g := range plan.Groups {
		for _, n := range g.Replicas {
			if !v.Groups[i].Has(n) {
				count++
			}
		}
	}
	if count == 1 {
		return "1 replica is"
	}
	return fmt.Sprintf("%d replicas are", count)
}
