// Package pipeline runs aggregation pipelines: documents flow through stages, one by one.
//
// It owns what a stage means, and the memory and the temporary files that stages gather
// documents in. Expressions, filters and accumulators are package fsm/query's. Where the
// documents of collections come from is a Store's business.
//
// Life of a pipeline: Parse reads the stages and gives the first ones to the store, as far
// as a query can do them. Open makes a chain of sources, whose last one gives the results.
package pipeline
