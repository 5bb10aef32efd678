// Package balance decides which partitions, replicas and leaders should move, so that shard groups and nodes carry
// about the same load and leaders are near their clients.
//
// It owns the comparison of loads, the proposals, and the verdicts on their gain. It does not know how loads are
// collected or how partitions move: the caller requests a Report from every node, and proposes the command that Step
// returns to the placement group. Step has no clock, no randomness and no network, so its result depends only on the
// inputs of this and earlier calls.
//
// Life of a proposal: Meter computes the loads of a window, Step proposes moves, and the groups execute them. One
// window later Step measures the gain, and undoes moves that did not help.
package balance
