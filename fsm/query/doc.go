// Package query implements the query language: MongoDB's filters, sorts, projections, expressions and updates.
// docs/query.md, docs/updates.md and docs/aggregation.md describe the language.
//
// It knows documents (client/doc) and nothing of where they are stored. It is deterministic: the same query, document
// and Options give the same result on every node, errors included. ($rand is the exception; a write that uses it
// evaluates it once.)
//
// Life of a query: the node that receives it parses it, to reject it early, and sends it to the shards in the form
// that Append writes. Each shard decodes it once (ReadFilter, ReadSort, ReadProjection, ReadUpdate) and runs it over
// many documents, from any number of goroutines.
//
// # How a filter reads a document
//
// A filter is a tree of nodes. A leaf has a path and a test. The matcher follows the path through the stored bytes,
// and applies the test to every value that it leads to:
//
//	{"a.b": 5}   {a: {b: 5}}            one value
//	             {a: [{b: 1}, {b: 5}]}  two values
//	             {a: {b: [4, 5]}}       three values: 4, 5 and [4, 5]
//	             {a: 1}, {}             one that is missing
//	             {a: [1, 2]}            none
//
// Only the values along the path are decoded, and a match allocates nothing unless an expression computes new values.
//
// # Hostile queries
//
// A query is rejected if it is nested too deep, has too many parts, or has regular expressions that are too long. Its
// parsed form is charged to a budget of the request and to one of the process (allowance.go). A backtracking match
// has a limit of steps for each text.
package query
