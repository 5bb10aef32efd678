// Package shapes is the history of a node's query shapes: how often each runs, what it costs, and which
// fields an index for it would need. Package exec records it, and package advisor reads it.
//
// Nothing here has a value of a query, except booleans that have been the same in all sampled calls.
package shapes
