package links

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/hook"
)

// Feature returns links between clusters. Its service is a *Service.
func Feature(dial Dialer) engine.Feature {
	return engine.Feature{Name: "links", Start: func(e *engine.Engine) engine.Parts {
		s := &Service{e: e, dial: dial, node: e.NewSession(nil)}
		s.db = s.node.Backend()
		return engine.Parts{
			Service: s,
			Operations: []engine.Operation{
				engine.Serve(api.KindLinks, engine.Ordinary, s.administer),
				engine.Serve(api.KindPull, engine.Ordinary, s.pull),
				engine.Serve(api.KindLinkVerify, engine.Ordinary, s.verify),
				engine.Serve(api.KindLinkDigests, engine.Ordinary, s.digests),
			},
			Tasks:         []engine.TaskKind{{Name: "link", List: s.jobs, Unreserved: true}, {Name: "merge", List: s.mergeJobs}},
			Hooks:         []engine.StagedHook{{Stage: engine.StageProtect, Hook: replicaHook{e}}},
			Sweep:         s.sweepStaged,
			Arrived:       s.arrived,
			ReservesLabel: func(label string) bool { return label == hook.Link.Label() },
		}
	}}
}
