// Package analysis splits text into the terms that text and search indexes store.
//
// Apply runs it on every replica, so its results must never change. It therefore has its own character
// tables (unicode.txt) and stop words (stopwords.txt), and does not use those of Go or golang.org/x/text. The
// stemmers are Snowball's, in the version that go.mod names. TestFrozen fails if any of them changes. A
// corrected rule needs a new analyzer name.
//
// A [Language] follows MongoDB's text indexes of version 3, for $text. An [Analyzer] follows the Lucene
// analyzer of its name, for $search.
package analysis
