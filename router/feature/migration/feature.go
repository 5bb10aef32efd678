package migration

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/expand"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/router/engine/sample"
)

// Feature returns the cluster's part of migrations.
func Feature() engine.Feature {
	policy := engine.PolicyKind{
		Name: api.PolicyExpansion, Check: checkExpansion, Allows: allowsBothShapes,
		Copies: definition.Always(definition.CarryLast).Except(definition.Link,
			definition.Report("its open expansion is not replicated, so writes at the target store only one shape (finish the migration)")),
	}
	return engine.Feature{Name: "migration", Policies: []engine.PolicyKind{policy}, Samples: samples(), Start: start}
}

func start(*engine.Engine) engine.Parts {
	expansions := hook.NewCache(api.PolicyExpansion, expand.Parse)
	return engine.Parts{
		Operations: []engine.Operation{engine.Serve(api.KindPlanSteps, engine.Ordinary, planSteps)},
		Jobs: []engine.JobKind{
			{Name: api.JobMigrateUpdate, Check: checkMigration("update documents for a migration"), Run: runMigrationUpdate},
			{Name: api.JobMigrateShape, Check: checkMigration("reshape documents for a migration"), Run: runReshape},
			{Name: api.JobMigrateRelease, Check: checkRelease, Run: runRelease},
		},
		Hooks: []engine.StagedHook{
			{Stage: engine.StageDerive, Hook: expansionHook{cache: expansions}},
			{Stage: engine.StageFinish, Hook: expansionHook{cache: expansions, marks: true}},
		},
	}
}

func samples() []sample.Sample {
	return []sample.Sample{
		{
			Name: "open expansion", Term: "expan", Scope: sample.Collection, Derived: []string{"cents", "idbExpansion"},
			Fixture: sample.Steps{
				{Command: "write $DIR/$ID/1_cents.yaml", Input: `steps: [expand: {collection: $C, forward: {cents: {$multiply: [$price, 100]}}, reverse: {price: {$toInt: {$divide: [$cents, 100]}}}}]`},
				sample.Run("migrate up --dir $DIR/$ID --records system.migrations.$ID"),
			},
			Probe: sample.Steps{
				sample.Run(`put $C $ID {$FIELDS,"price":7}`),
				sample.Prints("get $C $ID", `"cents":700`),
			},
		},
	}
}
