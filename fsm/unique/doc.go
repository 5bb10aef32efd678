// Package unique defines the entries of unique constraints and global indexes: which values a document claims, where
// the entry of a value is stored, and what it contains. The comment on Set describes the protocol.
//
// The package knows nothing of transactions. Package router decides when an entry is acquired and released
// (router/DESIGN.md).
package unique
