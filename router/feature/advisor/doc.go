// Package advisor recommends indexes, and in the mode auto creates and drops them.
//
// It compares costs by the planner's model, which counts the documents and index entries that are read and
// written. No decision depends on how long anything took.
//
// Advice merges the nodes' query shapes (workload.go), derives an index for each expensive one (need.go,
// propose.go), and prices it on samples of the documents and their changes (profile.go).
//
// Life of an automatic index (tuner.go):
//
//	trial (hidden) ─► active ─► retiring (hidden) ─► gone
//	   │                ▲──────────┘                   ▲
//	   └───────────────────────────────────────────────┘
//
// Each transition is stored with its evidence before the catalog is changed (record.go), so a new leader
// completes it.
package advisor
