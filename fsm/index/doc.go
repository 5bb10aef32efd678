// Package index says which entries a document has in an index.
//
// It owns the definition of an index as every replica reads it, and the bytes that
// order the entries. Every replica evaluates it while it applies the log. So what it
// answers for a definition and a document is fixed for ever, and it does not use the
// query language, which may learn. It knows nothing of storage (package fsm/mvcc) nor
// of queries (package fsm/plan).
//
// A document has one key for each combination of the values that its fields have:
//
//	{city: 1, tags: 1}   {city: "Rome", tags: ["a", "b"]}   Rome,a  Rome,b
//	                     {city: "Rome"}                     Rome,null
//	                     {city: "Rome", tags: []}           Rome,undefined
//
// Since Version2, fields that lead through one array are combined per element (multikey.go).
//
// A path is followed as a filter follows it, into the elements of arrays. Whoever looks
// a value up finds at least the documents that a filter finds, and applies the filter to
// them. Three things make a key tell less than the document:
//
//   - Many: the document has several keys.
//   - Cut: a value's key is longer than its share of MaxKeyBytes, and is cut.
//   - Wild: the document would have more than MaxKeys keys. It has the key Any instead,
//     and every look-up has to look at the documents with this key too.
//
// A fourth one, Alike, matters only to whoever answers from the keys alone: values that are
// equal have one key, however they are written, as 1 and 1.0.
package index
