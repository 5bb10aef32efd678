package views

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/hook"
)

// materializedHook rejects every write to a materialized view but those of its job.
type materializedHook struct{}

func (materializedHook) Applies(c *placement.Collection) bool {
	return c.Policy(api.PolicyMaterialized) != nil
}

// Sees includes restores, which write the rows before they set the policy.
func (materializedHook) Sees(o hook.Origin) bool { return o != hook.View }

func (materializedHook) Before(context.Context, *hook.Change) error {
	return hook.Reject("a materialized view is read-only (write to its source)")
}
