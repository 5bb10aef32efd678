package admin

import (
	"context"
	"fmt"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// indexes tells groups that are led here of the catalog's indexes, and the catalog of those
// that they have built.
func (r *Reconciler) indexes(ctx context.Context, steps []placement.IndexStep) {
	for _, step := range steps {
		r.do(ctx, fmt.Sprintf("indexes of collection %d in %s", step.Collection, step.Group), func(ctx context.Context) error {
			if step.Set {
				return r.propose(ctx, step.Group, fsm.Command{SetIndexes: fsm.SetIndexesOf(&step)})
			}
			var closed fsm.Result
			if step.Bound != 0 { // the group has this change, so the command only returns a new timestamp
				var err error
				if closed, err = r.proposed(ctx, step.Group, fsm.Command{SetIndexes: &fsm.SetIndexes{Collection: step.Collection, Bound: step.Bound}}); err != nil {
					return err
				}
			}
			var tell []placement.Command
			for _, id := range step.Heard {
				tell = append(tell, placement.Command{IndexHeard: &placement.IndexHeard{Collection: step.Collection, Index: id, Group: step.Group, At: step.At, Time: uint64(closed.Clock)}})
			}
			for _, id := range step.Built {
				tell = append(tell, placement.Command{IndexBuilt: &placement.IndexBuilt{Collection: step.Collection, Index: id, Group: step.Group}})
			}
			for i := range step.Failed {
				tell = append(tell, placement.Command{IndexFailed: &step.Failed[i]})
			}
			for _, command := range tell {
				if err := router.Propose(ctx, r.opts.Placement, command); err != nil {
					return err
				}
			}
			return nil
		})
	}
}
