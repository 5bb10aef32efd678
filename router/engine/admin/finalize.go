package admin

import (
	"context"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// finalize ends an upgrade: it raises the cluster level, step by step, to the newest that
// this build reads. Until then every node can go back to the build that it had; afterwards
// older builds cannot read the logs. So it is refused while a node runs one.
func (o *Operator) finalize(ctx context.Context, v *placement.View) (*api.MembersReply, error) {
	before := v.Level
	if before >= placement.LatestLevel {
		return &api.MembersReply{Text: fmt.Sprintf("the cluster is at level %d, the highest that its nodes support; nothing was changed", before), Topology: v.Topology()}, nil
	}
	// The state has what a node registered when it started. Who was started a moment ago
	// with another build may not have come to that.
	for _, a := range o.ask(ctx, v) {
		known, _ := v.Node(a.node)
		reads, build := known.Level, ""
		if a.err == nil && a.status.Node.Incarnation == a.incarnation {
			reads, build = placement.Level(a.status.Node.Level), " ("+a.status.Version+")"
		}
		if reads < placement.LatestLevel && !v.Lost(a.node) {
			return nil, api.Refuse(api.CodeBadClusterRequest, "node %s runs an older build%s, which reads cluster levels up to %d, not %d (start it with the new one, then repeat; or idb cluster remove %s)", a.node, build, max(reads, placement.Level1), placement.LatestLevel, a.node)
		}
	}
	for v.Level < placement.LatestLevel {
		err := router.Propose(ctx, o.opts.Placement, placement.Command{Raise: &placement.Raise{To: max(v.Level, placement.Level1) + 1}})
		if err != nil {
			return nil, err
		}
		if v, err = o.opts.Placement.Refresh(ctx); err != nil {
			return nil, err
		}
	}
	return &api.MembersReply{Text: fmt.Sprintf("the cluster is at level %d (previously %d); its nodes can no longer be downgraded", v.Level, before), Topology: v.Topology()}, nil
}
