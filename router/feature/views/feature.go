package views

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/sample"
)

// Feature returns materialized views.
func Feature() engine.Feature {
	policy := engine.PolicyKind{
		Name: api.PolicyMaterialized, Check: checkMaterializedPolicy, Derived: "a materialized view",
		Copies: definition.Always(definition.CarryLast).
			Except(definition.Clone, definition.Exclude("a materialized view")). // it would run as the view's user
			Except(definition.Branch, definition.Report("the copy of the materialized view is not maintained, and is an ordinary collection")).
			Except(definition.Link, definition.Exclude("a materialized view (link its source, and create the view in each cluster)")),
	}
	return engine.Feature{Name: "views", Policies: []engine.PolicyKind{policy}, Samples: samples(), Start: start}
}

func start(e *engine.Engine) engine.Parts {
	list := func(v *placement.View) []jobs.Job {
		if v.Links.IsFrozen() { // a standby gets the rows from its primary
			return nil
		}
		return append(viewJobs(e, v), renameJobs(e, v)...)
	}
	return engine.Parts{
		Operations: []engine.Operation{engine.Serve(api.KindViews, engine.Ordinary, describeViews)},
		Alters:     map[api.AlterAction]engine.AlterFunc{api.AlterMaterialize: materialize, api.AlterRebuildView: materialize},
		Tasks:      []engine.TaskKind{{Name: "view", List: list}},
		Hooks:      []engine.StagedHook{{Stage: engine.StageProtect, Hook: materializedHook{}}},
		Reads:      sources,
		Sweep:      func(ctx context.Context) { dropViewStates(ctx, e) },
	}
}

func sources(v *placement.View) (names []string) {
	for c := range v.Collections.Materialized() {
		d := DefinitionOf(c)
		names = append(names, d.Source(v))
	}
	return names
}

func samples() []sample.Sample {
	return []sample.Sample{
		{
			Name: "materialized view", Term: "materialized view", Scope: sample.Collection,
			Create: sample.Steps{
				sample.Run("collection create $DB.source"),
				sample.Run(`view create $C $DB.source [{"$match":{}}] --materialized`),
			},
			Insert: sample.Steps{sample.Run("put $DB.source $ID '$DOC'"), sample.Run("view status $C --wait 1m")},
			Probe: sample.Steps{
				sample.Fails("put $C $ID {$FIELDS}", "materialized view"),
				sample.Run("put $DB.source $ID {$FIELDS}"),
				{Command: "get $C $ID", Await: true},
			},
		},
		{
			Name: "source of a materialized view", Term: "materialized view", Scope: sample.Database,
			Fixture: sample.Steps{
				sample.Run(`view create $DB.numbers $C [{"$project":{"n":1}}] --materialized`),
			},
			Probe: sample.Steps{
				sample.Run(`put $C $ID {$FIELDS,"n":42}`),
				{Command: "find $DB.numbers", Prints: `(?s)"a".*"n":1\b.*"$ID".*"n":42`, Await: true},
			},
		},
	}
}
