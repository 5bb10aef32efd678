// Package engine is the query and transaction engine of a node.
//
// Every protocol decodes a request, calls a Session and encodes the result. The Session carries the
// principal; the components of the Engine do the work.
package engine
