package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/health"
)

// survivalText says which failures a cluster over several regions survives.
func survivalText(r *health.Regions) string {
	nodes := "no further node failure"
	if r.NodeFailures > 0 {
		nodes = "the failure of any " + display.Plural(r.NodeFailures, "node")
	}
	if slices.ContainsFunc(r.List, func(x health.Region) bool { return len(x.Stops) > 0 }) {
		return nodes + "; not the loss of every region (see docs/regions.md)"
	}
	return nodes + ", or the loss of any one region"
}

// regionTable has the round trips between regions, and what the loss of each would stop.
func regionTable(r *health.Regions) table {
	t := table{head: []string{"REGION", "NODES"}, right: map[int]bool{}}
	for _, to := range r.List {
		t.right[len(t.head)] = true
		t.head = append(t.head, "TO "+cmp.Or(to.Name, "-"))
	}
	t.head = append(t.head, "IF LOST")
	for _, from := range r.List {
		row := []string{cmp.Or(from.Name, "-"), strings.Join(from.Nodes, " ")}
		for _, to := range r.List {
			cell := "-"
			if millis, ok := from.RoundTripMillis[to.Name]; ok {
				cell = fmt.Sprintf("%d ms", millis)
			}
			row = append(row, cell)
		}
		lost := "available"
		if len(from.Stops) > 0 {
			lost = "stops " + strings.Join(from.Stops, " ")
		}
		t.rows = append(t.rows, append(row, lost))
	}
	return t
}
