package links

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/hook"
)

// replicaHook rejects every write to a read-only collection but those of links.
type replicaHook struct{ r *engine.Engine }

func (replicaHook) Applies(c *placement.Collection) bool { return c.Replica }

func (replicaHook) Sees(o hook.Origin) bool { return !o.IsLink() }

func (h replicaHook) Before(_ context.Context, c *hook.Change) error {
	links := h.r.Opts.Placement.View().Links
	if c.Origin == hook.Trigger && links.Standby && links.Primary() == nil {
		if links.Standby = false; links.ReadOnly(c.Collection.Name) == "" {
			return nil // a demoted primary completes the triggers of its writes, which no other cluster runs
		}
	}
	// If the reason is gone, the descriptor has changed, and the caller discards the rejection.
	rejection := api.Refuse(api.CodeWriteRejected, "%s", links.ReadOnly(c.Collection.Name))
	rejection.Mongo = mongoIllegalOperation
	return rejection
}

const mongoIllegalOperation = 20
