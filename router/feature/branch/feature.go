package branch

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
)

// Feature returns branches and reverts.
func Feature() engine.Feature {
	return engine.Feature{
		Name:     "branch",
		Policies: []engine.PolicyKind{{Name: api.PolicyBranch, Check: checkBranchPolicy, Inert: true, Copies: definition.Always(definition.Carry)}},
		Start: func(*engine.Engine) engine.Parts {
			return engine.Parts{Jobs: []engine.JobKind{
				{Name: api.JobRevert, Check: checkRevert, Run: runRevert},
				{Name: api.JobBranch, Check: checkBranch, Run: runBranch, Abort: abortBranch},
			}}
		},
	}
}
