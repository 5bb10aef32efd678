// Package search implements full-text search: the index kind "text" with $text, and the index kind "search"
// with $search. Importing it registers them.
//
// Both store postings as ordinary index entries, so they commit with the document, and have its history.
// Apply derives the entries (textindex.go, mapping.go, entries.go), and those rules never change. A query is a
// ranked find (package scan) that reads the postings of its terms side by side, in order of partition and ID.
//
// $text has MongoDB's score, which depends on one document alone and is stored in its postings. $search has
// BM25, which needs the number of documents with each term. The gateway sums these over all shard groups
// first, so a score does not depend on how the documents are distributed.
package search
