package balance

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/impossibledb/idb/placement"
)

// The dimensions that are balanced. In each, a partition's load is a fraction of the average group's.
const (
	byRequests = iota // reads and writes, weighted by Load.work
	byDocuments
	byBytes
	dimensions
)

var dimensionNames = [dimensions]string{"reads and writes", "documents", "bytes"}

type shares [dimensions]float64

// problem is a placement map with its loads.
//
// The imbalance of a dimension is (most - least) / most, over the loads of the groups. It is 0 if all are equal, and
// 1 if one has no load. The imbalance of the map is the weighted sum of the dimensions. In a busy cluster, requests
// have most of the weight. In an idle one, stored data has it, if there is enough.
type problem struct {
	weight shares
	load   []shares          // by partition
	groups []placement.Group // in order
	owner  []int             // partition → index in groups
	sum    []shares          // by group
	held   [][]int           // by group: its partitions
}

// writeWork is the cost of a write, in reads. Every replica applies a write, and syncs it.
const writeWork = 4

func (l *Load) work() float64 { return l.Reads + writeWork*l.Writes }

// newProblem weighs the loads of a map. requests is the total of reads and writes per second.
func newProblem(o *Options, groups []placement.Group, owners []placement.GroupID, loads []Load) (x *problem, requests float64) {
	x = &problem{groups: groups, owner: make([]int, len(owners)), load: make([]shares, len(owners))}
	var all Load
	for p := range loads {
		all.add(&loads[p])
	}
	n := float64(len(groups))
	requests = all.Reads + all.Writes
	busy := min(1, requests/n/o.BusyRate)
	stored := min(1, max(all.Documents/n/o.Documents, all.Bytes/n/o.Bytes))
	data := max(storageWeight, 1-busy) * stored
	x.weight = shares{byRequests: (1 - storageWeight) * busy, byDocuments: data / 2, byBytes: data / 2}
	index := make(map[placement.GroupID]int, len(groups))
	for i, g := range groups {
		index[g.ID] = i
	}
	mean := shares{all.work() / n, all.Documents / n, all.Bytes / n}
	for p, l := range loads {
		x.owner[p] = index[owners[p]]
		for d, v := range [dimensions]float64{l.work(), l.Documents, l.Bytes} {
			if mean[d] > 0 {
				x.load[p][d] = v / mean[d]
			}
		}
	}
	x.sumLoads()
	return x, requests
}

// storageWeight is the weight of stored data in a busy cluster. Requests have the rest.
const storageWeight = 0.1

// sumLoads computes sum and held from owner.
func (x *problem) sumLoads() {
	x.sum, x.held = make([]shares, len(x.groups)), make([][]int, len(x.groups))
	for p, g := range x.owner {
		x.held[g] = append(x.held[g], p)
		for d := range x.load[p] {
			x.sum[g][d] += x.load[p][d]
		}
	}
}

// imbalance returns the imbalance of each dimension, and their weighted sum.
func (x *problem) imbalance() (by shares, all float64) {
	for d := range by {
		least, most := math.Inf(1), 0.0
		for g := range x.sum {
			least, most = min(least, x.sum[g][d]), max(most, x.sum[g][d])
		}
		if most > 0 {
			by[d] = (most - least) / most
		}
		all += x.weight[d] * by[d]
	}
	return by, all
}

// gain returns how much a move reduces the weighted sum of the groups' squared deviations from the average.
func (x *problem) gain(p, to int) (gain float64) {
	from := x.owner[p]
	for d, l := range x.load[p] {
		gain += x.weight[d] * 2 * l * (x.sum[from][d] - x.sum[to][d] - l)
	}
	return gain
}

func (x *problem) move(p, to int) {
	from := x.owner[p]
	x.held[from] = slices.DeleteFunc(x.held[from], func(q int) bool { return q == p })
	x.held[to] = append(x.held[to], p)
	for d, l := range x.load[p] {
		x.sum[from][d] -= l
		x.sum[to][d] += l
	}
	x.owner[p] = to
}

// extremes returns the groups with the highest or the lowest load in a dimension that has weight. Considering only
// these keeps the number of candidate moves independent of the number of groups.
func (x *problem) extremes(least bool) (out []int) {
	const each = 3
	order := make([]int, len(x.groups))
	for d := range x.weight {
		if x.weight[d] == 0 {
			continue
		}
		for i := range order {
			order[i] = i
		}
		slices.SortStableFunc(order, func(a, b int) int {
			if least {
				a, b = b, a
			}
			return cmp.Compare(x.sum[b][d], x.sum[a][d])
		})
		out = append(out, order[:min(each, len(order))]...)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

const (
	// minMoveGain is the lowest problem.gain for which a partition moves.
	minMoveGain = 0.0002
	// maxBytes limits one proposal. A larger partition moves alone.
	maxBytes = 4 << 30
)

// solve greedily applies the move with the highest gain. It stops at o.TargetImbalance, when no move gains
// minMoveGain, or at the limits of a proposal.
func (x *problem) solve(o *Options, loads []Load, banned func(placement.PartitionID, placement.GroupID) bool) (moves []placement.ProposedMove) {
	moved := map[int]bool{}
	bytes := 0.0
	for len(moves) < o.MaxMoves {
		if _, all := x.imbalance(); all <= o.TargetImbalance {
			break
		}
		best, bestTo, most := -1, 0, minMoveGain
		targets := x.extremes(true)
		for _, from := range x.extremes(false) {
			for _, p := range x.held[from] {
				if moved[p] || len(moves) > 0 && bytes+loads[p].Bytes > maxBytes {
					continue
				}
				for _, to := range targets {
					if to == from {
						continue
					}
					if g := x.gain(p, to); g > most && !banned(placement.PartitionID(p), x.groups[to].ID) {
						best, bestTo, most = p, to, g
					}
				}
			}
		}
		if best < 0 {
			break
		}
		moves = append(moves, placement.ProposedMove{Partition: placement.PartitionID(best), From: x.groups[x.owner[best]].ID, To: x.groups[bestTo].ID})
		moved[best] = true
		bytes += loads[best].Bytes
		x.move(best, bestTo)
	}
	return moves
}

// reason describes the dimension that contributes most to the imbalance.
func (x *problem) reason() string {
	by, _ := x.imbalance()
	worst := 0
	for d := range by {
		if x.weight[d]*by[d] > x.weight[worst]*by[worst] {
			worst = d
		}
	}
	most, least := 0, 0
	for g := range x.sum {
		if x.sum[g][worst] > x.sum[most][worst] {
			most = g
		}
		if x.sum[g][worst] < x.sum[least][worst] {
			least = g
		}
	}
	return fmt.Sprintf("%s has %.1f times the average %s, %s has %.1f times", x.groups[most].ID, x.sum[most][worst], dimensionNames[worst], x.groups[least].ID, x.sum[least][worst])
}
