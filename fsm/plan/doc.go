// Package plan chooses how documents are found: by which indexes, or by a look at all of them.
//
// It is pure. It knows what a filter and a sort ask (package fsm/query), and what keys
// documents have in an index (package fsm/index); it reads no entry and no document.
// Every shard group plans for itself, because an index tells more in one group than in
// another: arrays that one group has, another has not.
//
// A plan never decides what the answer is. It names keys; whoever follows it fetches the
// documents that have them, and applies the whole filter.
//
// Life of a plan: Choose makes all plans that can serve the query (walk.go, union.go, cover.go), reckons
// what each will read (stats.go, or guess.go without statistics) and what that costs (cost.go),
// and takes the cheapest. A Cache does so once for a query's shape. A Choice (choice.go) corrects
// the costs by those of earlier executions (lesson.go), and says when to try another plan.
package plan
