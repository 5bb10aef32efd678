package collation

import "github.com/impossibledb/idb/client/doc"

// Simple is the collation that compares strings by their bytes. A query that has it overrides the default
// collation of its collection.
var Simple doc.Raw = doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 1), "locale"), "simple")

// Omitted reports whether a query or an index leaves the collation to its collection: it has none, or {}.
func Omitted(raw doc.Raw) bool { return len(raw) == 0 || raw.Equal(doc.EmptyMap()) }

// Equal reports whether two collations are valid, and compare strings alike.
func Equal(a, b doc.Raw) bool {
	x, errA := New(a)
	y, errB := New(b)
	return errA == nil && errB == nil && x.Same(y)
}
