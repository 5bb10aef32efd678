package branch

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
)

// Feature returns branches and reverts.
func Feature() engine.Feature {
	// The policy says where a branch came from. A branch of it gets its own.
	copies := definition.Always(definition.CarryLast).Except(definition.Link, definition.Ignore)
	return engine.Feature{
		Name:     "branch",
		Policies: []engine.PolicyKind{{Name: api.PolicyBranch, Check: checkBranchPolicy, Inert: true, Copies: copies}},
		Start: func(*engine.Engine) engine.Parts {
			return engine.Parts{Jobs: []engine.JobKind{
				{Name: api.JobRevert, Check: checkRevert, Run: runRevert, Snapshot: true},
				{Name: api.JobBranch, Check: checkBranch, Run: runBranch, Abort: abortBranch},
			}}
		},
	}
}
