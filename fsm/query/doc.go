// Package query is the language in which documents are found, put in order, shown
// and changed: MongoDB's filters, sorts, projections, expressions and updates.
// docs/query.md, docs/updates.md and docs/aggregation.md describe the language.
//
// It knows documents (client/doc) and nothing of where they are stored. All of
// it is pure: the same query, the same document and the same Options give the same
// answer on every node, errors included. ($rand is the exception; who writes by
// its result evaluates it once.)
//
// Life of a query: the node that receives it parses it, to refuse it early, and
// sends it to the shards in the form that Append writes; each shard reads it once
// (ReadFilter, ReadSort, ReadProjection, ReadUpdate) and runs it over many documents, from any
// number of goroutines.
//
// # How a filter reads a document
//
// A filter is a tree of nodes. A leaf has a path and a test. The path is followed
// through the stored bytes, and the test is put to every value that it leads to:
//
//	{"a.b": 5}   {a: {b: 5}}            one value
//	             {a: [{b: 1}, {b: 5}]}  two values
//	             {a: {b: [4, 5]}}       three values: 4, 5 and [4, 5]
//	             {a: 1}, {}             one that is missing
//	             {a: [1, 2]}            none
//
// Nothing is decoded that the path does not pass, and a match allocates nothing
// unless an expression makes new values.
//
// # Hostile queries
//
// A query is refused that is nested too deep, has too many parts, or regular
// expressions that are too long. Its parsed form is charged to a budget of the request and one
// of the process (allowance.go). A backtracking match has a limit of steps for each text.
package query
