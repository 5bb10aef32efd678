// Package update applies update operators to documents: {"$set": {"a.b": 1}, "$inc": {"n": 2}}. The language is a
// subset of MongoDB's; docs/updates.md describes it and the differences.
//
// It knows documents (client/doc) and nothing of where they are stored. Parse rejects an update that is invalid for
// any document; Apply rejects one that does not fit the given document. Both are deterministic: the same bytes and
// the same timestamp give the same result on every replica, errors included.
//
// Life of an update: the node that receives it calls Parse, to reject it early. Its bytes are replicated through the
// log, and every replica calls Parse and Apply.
//
// # How Apply works
//
// The operators are kept as one list ordered by path, component by component. Apply traverses the list and the
// document together, once, and writes the new document as it goes. Fields that no path touches are copied in runs,
// without decoding.
//
//	paths       a.x   a.z   c
//	document  { a: { w: 1, x: 2 }, b: …, c: 3 }
//	                 copy  op  +op copy   op
//
// The header of an object or array is written with the old count, and corrected when the container is complete.
package update
