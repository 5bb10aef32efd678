// Package backtrack matches regular expressions by backtracking, within a number of steps.
//
// Package regexp2 parses and simplifies a pattern. Its own matcher can only be limited by wall time, so a busy
// node would fail a query that an idle one answers. Here the outcome depends only on the pattern and the text.
//
// The package knows the syntax that package query writes: groups have numbers, and case is resolved except in
// backreferences.
package backtrack
