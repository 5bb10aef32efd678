// Package advisor recommends indexes, and in the mode auto creates and drops them.
//
// It compares costs by the planner's model, which counts the documents and index entries that are read and
// written. No decision depends on how long anything took.
//
// Advice merges the nodes' query shapes (workload.go), derives an index for each expensive one (need.go,
// propose.go), and prices it on samples of the documents and their changes (profile.go). It also says which indexes
// should be global (scope.go).
//
// Life of an automatic index (tuner.go):
//
//	trial (hidden) ─► active ─► retiring (hidden) ─► gone
//	   │                ▲──────────┘                   ▲
//	   └───────────────────────────────────────────────┘
//
// Each transition is stored with its evidence before the catalog is changed (record.go), so a new leader
// completes it.
//
// Samples stay where they were taken (exec/history.go). A node sends its shapes with value-free patterns. The advisor
// asks that node to replay a shape, and gets two costs back. A replay names the indexes that it may use, so it can
// use a hidden one, and it runs under the sampled user's access rules.
//
// Writes are not instrumented (profile.go). The advisor reads some changes and the versions before them, and derives
// their entries as a replica would.
//
// Ownership is in the name (api.IndexSpec.IsAutomatic), so everything that copies an index keeps it. The mode is a
// policy. An automatic index never makes a user's equal index fail.
//
// A decision is stored before it is carried out (record.go, tuner.go), on the condition of the record's version. So a
// replaced leader decides nothing, and the next one completes a pending change. Any other difference between the
// record and the catalog is a user's change, which prevails.
//
// Stability comes from gaps between thresholds. An index is tried at twice its cost in writes, and reverted only when
// its losses have reached the cost of a rebuild. Each reversal quadruples that allowance and the pause before another
// trial.
//
// Proposed fields are in the order equality, sort, range; without a limit, or with `$in`, the range precedes the sort.
// An index is partial if all its queries compare a field with one boolean or require that it exists. It is covering if
// a query needs up to four more fields of at least 20 documents. An `$or` of up to four branches gets an index for
// each. An index becomes global if the skipped groups outweigh twice its cost in writes, and then keeps its scope for
// an hour. Estimates use 200 documents and up to 200 writes of the last minute. An index is unused only if every node
// has recorded queries for the whole period.
//
// The job runs every five seconds, and stores decisions in `system.indexing`. An index must be expected to earn its
// build within an hour. Replays repeat hourly, and when indexes, queries or costs change. A proposal displaces an index
// only for four times the net gain.
//
// A query must have run ten times before its index is built. A hidden index is dropped after a minute, or after a
// seventh of --unused-after if it was unused. A rejected one is not tried again for at least an hour, unless its
// expected gain quadruples. One that a user has dropped is not rebuilt within --unused-after. While a node does not
// respond, no published index is hidden or dropped. For replays, a node keeps three queries of up to 8 KiB per shape.
package advisor
