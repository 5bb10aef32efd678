//go:build mutants

package migrate

import "github.com/impossibledb/idb/fsm/mutant"

var trustsFormerJob = mutant.On(mutant.MigrationTrustsFormerJob)
