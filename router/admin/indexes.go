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
				set := &fsm.SetIndexes{Collection: step.Collection, At: step.At, Epoch: step.Epoch, Audited: step.Audited}
				for i := range step.Indexes {
					set.Indexes = append(set.Indexes, fsm.IndexDefinition{ID: step.Indexes[i].ID, Spec: step.Indexes[i].Spec})
				}
				return r.propose(ctx, step.Group, fsm.Command{SetIndexes: set})
			}
			var tell []placement.Command
			for _, id := range step.Heard {
				tell = append(tell, placement.Command{IndexHeard: &placement.IndexHeard{Collection: step.Collection, Index: id, Group: step.Group, At: step.At}})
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
