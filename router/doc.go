// Package router finds the leader of a shard group and calls it, on this node or on another.
//
// It owns leader hints, the retry policy, peer calls, load counters and the error table. It stores nothing
// and decides nothing about data. The packages below it build on it, and package engine joins them. See
// DESIGN.md.
package router
