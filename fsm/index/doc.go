// Package index computes the keys that a document has in an index.
//
// It owns the definition of an index as every replica reads it, and the encoding of the keys. Every replica runs this
// code while it applies the log. The keys for a given definition and document must therefore never change, and the
// package does not use the query language, which may. It knows nothing of storage (package fsm/mvcc) or of query
// plans (package fsm/plan).
//
// A document has one key for each combination of its fields' values:
//
//	{city: 1, tags: 1}   {city: "Rome", tags: ["a", "b"]}   Rome,a  Rome,b
//	                     {city: "Rome"}                     Rome,null
//	                     {city: "Rome", tags: []}           Rome,undefined
//
// Since Version2, fields that lead through the same array are combined per element (multikey.go).
//
// A path is resolved as a filter resolves it, descending into arrays. An index scan finds at least the documents that
// match a filter, and the executor applies the filter to them. Three traits mark keys that have less information than
// the document:
//
//   - Multikey: the document has several keys.
//   - Truncated: a value's key exceeds its field's share of MaxKeyBytes, and is truncated.
//   - Overflow: the document would have more than MaxKeys keys. It has OverflowKey instead, so every index scan must
//     also examine the documents with that key.
//
// A fourth trait, Lossy, matters only to index-only plans: equal values have the same key regardless of their
// encoding, such as 1 and 1.0.
package index
