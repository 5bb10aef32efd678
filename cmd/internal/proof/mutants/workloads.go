package main

import (
	"slices"

	"github.com/impossibledb/idb/fsm/mutant"
)

// workloadRows are second rows for mutants that a unit test detects. Each is the only proof that a workload of the
// simulator detects a defect. Few seeds reach these defects, so the budgets are large.
var workloadRows = []row{
	{mutant.PolicyUnfenced, "the same in the workload schema", simWorkload("schema"), `schema violated`, 100},
	{mutant.PendingTimesUnseen, "the same in the workload times", simWorkload("times"), `write skew|G2|G-single`, 100},
}

func simWorkload(name string) catcher {
	c := simBank
	c.args = []string{"-load", name}
	return c
}

// withWorkloadRows adds the second rows of the selected mutants.
func withWorkloadRows(selected []row) []row {
	rows := slices.Clone(selected)
	for _, second := range workloadRows {
		if slices.ContainsFunc(selected, func(r row) bool { return r.mutant == second.mutant }) {
			rows = append(rows, second)
		}
	}
	return rows
}
