// Package plan is the cost-based query planner. It chooses the access path of a query: a lookup by ID, one or more
// index scans, or a collection scan.
//
// The package is pure: it reads no index entry and no document. Its inputs are the predicates and the sort of a query
// (package fsm/query), and the rules by which documents get their keys (package fsm/index). Every shard group plans
// for itself, because the traits of an index differ between groups: it may be multikey in one and not in another.
//
// A plan never changes the result of a query. It only names key ranges. The executor (package fsm/scan) fetches the
// documents in those ranges and applies the whole filter.
//
// Life of a plan: Choose enumerates the candidate plans (indexscan.go, union.go, cover.go), estimates the rows that
// each reads (stats.go, or selectivity.go without statistics) and its cost (cost.go), and returns the cheapest. The
// type planner has the steps. A Cache remembers the chosen indexes for each query shape. A Choice (choice.go)
// corrects the estimates with feedback from earlier executions (feedback.go), and decides when to try another plan.
package plan
