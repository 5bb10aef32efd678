package erasure

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
)

// Feature returns erasures.
func Feature() engine.Feature {
	return engine.Feature{Name: "erasure", Start: func(e *engine.Engine) engine.Parts {
		calls := &groupCalls{
			stored: router.NewLeaderCall(e.Router, api.KindGroupStored, serveStored),
			erases: router.NewLeaderCall(e.Router, api.KindGroupErase, serveErase),
		}
		return engine.Parts{Jobs: []engine.JobKind{{Name: api.JobErase, Check: checkErase, Run: calls.runErase}}}
	}}
}
