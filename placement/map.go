package placement

import (
	"fmt"
	"math"
	"slices"

	"github.com/buraksezer/consistent"
	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/fsm/cow"
)

// Parameters of ComputeMap. Apply does not depend on them, so they may change with a release.
const (
	// mapLoad bounds a group's partitions to this multiple of the average. A higher value allows more imbalance. A
	// lower one moves more partitions when groups are added or removed.
	mapLoad = 1.05
	// ringReplicas is the number of virtual nodes of a group on the hash ring.
	ringReplicas = 20
)

// DefaultPartitions is the largest prime for which every partition can have a shard group of its own.
const DefaultPartitions = 1021

// CheckPartitions rejects a number of partitions that is not prime, is out of range, or cannot be spread over the
// shard groups.
func CheckPartitions(shards, partitions int) error {
	switch {
	case partitions < 2 || partitions > MaxPartitions:
		return fmt.Errorf("%d partitions were requested; use a prime from 2 to %d", partitions, MaxPartitions)
	case !isPrime(partitions):
		return fmt.Errorf("%d partitions were requested, which is no prime; %d is one", partitions, nearestPrime(partitions))
	case partitions < shards:
		return fmt.Errorf("%d partitions cannot be spread over %d shard groups; ask for at least %d partitions (a prime)",
			partitions, shards, nextPrime(shards))
	}
	if most := mapBound(shards, partitions); most*shards < partitions {
		return fmt.Errorf("%d partitions cannot be spread over %d shard groups with at most %d each; ask for another number",
			partitions, shards, most)
	}
	return nil
}

// mapBound returns the most partitions that a group may own. It repeats the library's formula with the same order of
// operations, so that both round alike.
func mapBound(shards, partitions int) int {
	return int(math.Ceil(float64(uint64(partitions)/uint64(shards)) * mapLoad))
}

// mapFloor returns the fewest partitions that a group should own.
func mapFloor(shards, partitions int) int {
	return max(1, int(float64(partitions/shards)/mapLoad))
}

// member is a group on the library's ring. Its name has a fixed width and ends
// in a delimiter, because the library's ring keys are name + replica number:
// "g1" and "g11" would share keys.
type member struct {
	group GroupID
	name  string // cached: the library calls String at each step along the ring
}

func (m *member) String() string { return m.name }

type ringHash struct{}

func (ringHash) Sum64(b []byte) uint64 { return xxhash.Sum64(b) }

// ringTarget returns the owner of each partition according to the hash ring. It first checks that the partitions fit,
// because the library panics otherwise.
func ringTarget(groups []GroupID, partitions int) ([]GroupID, error) {
	if err := CheckPartitions(len(groups), partitions); err != nil {
		return nil, err
	}
	// The library loses a ring position when two hashes collide. That is very unlikely among 20,480 hashes of 64
	// bits, but it must be an error.
	seen := make(map[uint64]GroupID, len(groups)*ringReplicas)
	members := make([]consistent.Member, len(groups))
	for i, g := range groups {
		members[i] = &member{g, fmt.Sprintf("group-%010d/", uint32(g))}
		for r := range ringReplicas {
			h := ringHash{}.Sum64(fmt.Appendf(nil, "%s%d", members[i], r))
			if other, ok := seen[h]; ok {
				return nil, fmt.Errorf("groups %s and %s collide on the hash ring; use another number of shard groups", other, g)
			}
			seen[h] = g
		}
	}
	ring := consistent.New(members, consistent.Config{
		Hasher: ringHash{}, PartitionCount: partitions, ReplicationFactor: ringReplicas, Load: mapLoad,
	})
	target := make([]GroupID, partitions)
	for p := range target {
		target[p] = ring.GetPartitionOwner(p).(*member).group
	}
	return target, nil
}

// ComputeMap returns the owner of each partition, by consistent hashing with bounded loads (Mirrokni, Thorup and
// Zadimoghaddam, 2016).
//
// Groups should own about equally many partitions, and a change of the groups should move few, because each move
// copies a partition. The hash ring alone achieves neither: it has no lower bound, and the library reassigns every
// partition when its members change. So the ring is only a preference:
//  1. ringTarget computes the ring's owner of each partition, its target.
//  2. The map starts as the previous one, or as the targets if there is none.
//  3. Partitions whose group no longer exists get a new owner.
//  4. Groups above mapBound give up partitions, first those whose target has too few.
//  5. Groups below mapFloor take partitions from the fullest groups, first those whose target they are.
//
// Invariants of the result:
//   - Every partition belongs to one of the groups.
//   - Every group owns between mapFloor and mapBound partitions.
//   - It differs from the previous map by the fewest moves that achieve this.
//
// ComputeMap runs at the proposer. The log carries its result, so Apply does not depend on the library.
func ComputeMap(groups []GroupID, partitions uint32, previous []GroupID) ([]GroupID, error) {
	groups = slices.Clone(groups)
	slices.Sort(groups)
	if len(groups) == 0 || groups[0] == 0 || len(slices.Compact(slices.Clone(groups))) != len(groups) {
		return nil, fmt.Errorf("a map needs distinct shard groups with IDs above 0, not %v", groups)
	}
	if len(previous) != 0 && len(previous) != int(partitions) {
		return nil, fmt.Errorf("the previous map has %d partitions, not %d; the number is fixed for ever", len(previous), partitions)
	}
	target, err := ringTarget(groups, int(partitions))
	if err != nil {
		return nil, err
	}
	l := leveller{
		target: target,
		owners: slices.Clone(previous),
		load:   make(map[GroupID]int, len(groups)),
		groups: groups,
		floor:  mapFloor(len(groups), int(partitions)),
		bound:  mapBound(len(groups), int(partitions)),
	}
	if len(previous) == 0 {
		l.owners = slices.Clone(target)
	}
	l.level()
	return l.owners, nil
}

// leveller moves partitions until the map is within its limits.
type leveller struct {
	target, owners []GroupID
	groups         []GroupID // ascending
	load           map[GroupID]int
	emptiest       cow.Map[uint64, GroupID] // by load, then ID
	floor, bound   int
}

// rank orders by two numbers below 2³².
func rank(first, second int) uint64 { return uint64(first)<<32 | uint64(second) }

func (l *leveller) addLoad(g GroupID, n int) {
	l.emptiest.Delete(rank(l.load[g], int(g)))
	l.load[g] += n
	l.emptiest.Set(rank(l.load[g], int(g)), g)
}

func (l *leveller) level() {
	var loose []PartitionID
	for _, g := range l.groups {
		l.load[g] = 0
	}
	for p, g := range l.owners {
		if _, ok := l.load[g]; ok {
			l.load[g]++
		} else {
			loose = append(loose, PartitionID(p)) // its group no longer exists
		}
	}
	for _, g := range l.groups {
		l.addLoad(g, 0)
	}
	for _, p := range loose {
		l.assign(p)
	}
	// Groups above the bound give up partitions in three passes: those whose target is below the floor, those whose
	// target is below the bound, and then any.
	for pass := range 3 {
		for p, g := range l.owners {
			if l.load[g] <= l.bound {
				continue
			}
			t := l.target[p]
			if pass == 0 && (t == g || l.load[t] >= l.floor) || pass == 1 && (t == g || l.load[t] >= l.bound) {
				continue
			}
			l.addLoad(g, -1)
			l.assign(PartitionID(p))
		}
	}
	l.fill()
}

// assign chooses the owner of an unassigned partition. That is its target, unless the target is full or only other
// groups are below the floor. Then it is the emptiest group.
func (l *leveller) assign(p PartitionID) {
	least, to := l.emptiest.First(), l.target[p]
	switch {
	case l.load[to] < l.floor:
	case l.load[least] < l.floor:
		to = least
	case l.load[to] >= l.bound:
		to = least
	}
	l.owners[p] = to
	l.addLoad(to, 1)
}

// fill raises the groups that are below the floor. Each takes from the fullest groups: their first partition whose
// target it is, or else their first partition.
func (l *leveller) fill() {
	everything, wanted := make([]int, len(l.owners)), map[GroupID][]int{}
	for p, g := range l.target {
		everything[p], wanted[g] = p, append(wanted[g], p)
	}
	all := l.donors(everything)
	for _, to := range l.groups {
		for preferred := l.donors(wanted[to]); l.load[to] < l.floor; l.load[to]++ {
			source := all
			if l.load[preferred.order.First()] == l.load[all.order.First()] {
				source = preferred
			}
			from := source.order.First()
			p := source.owned[from][0]
			all.order.Delete(all.rank(from))
			preferred.order.Delete(preferred.rank(from))
			l.owners[p] = to
			l.load[from]--
			all.offer(from)
			preferred.offer(from)
		}
	}
}

// donors orders the owners of some partitions: the fullest first, then by their first partition.
type donors struct {
	l     *leveller
	owned map[GroupID][]int // ascending
	order cow.Map[uint64, GroupID]
}

func (l *leveller) donors(partitions []int) *donors {
	d := &donors{l: l, owned: map[GroupID][]int{}}
	for _, p := range partitions {
		d.owned[l.owners[p]] = append(d.owned[l.owners[p]], p)
	}
	for g := range d.owned {
		d.offer(g)
	}
	return d
}

// offer enters a group into the order, if it can spare one of the partitions.
func (d *donors) offer(g GroupID) {
	for len(d.owned[g]) > 0 && d.l.owners[d.owned[g][0]] != g {
		d.owned[g] = d.owned[g][1:]
	}
	if len(d.owned[g]) > 0 && d.l.load[g] > d.l.floor {
		d.order.Set(d.rank(g), g)
	}
}

func (d *donors) rank(g GroupID) uint64 {
	if len(d.owned[g]) == 0 {
		return 0 // no group has this rank
	}
	return rank(MaxPartitions+1-d.l.load[g], d.owned[g][0])
}

func isPrime(n int) bool {
	if n < 2 {
		return false
	}
	for d := 2; d*d <= n; d++ {
		if n%d == 0 {
			return false
		}
	}
	return true
}

func nextPrime(n int) int {
	for !isPrime(n) {
		n++
	}
	return n
}

// nearestPrime returns the prime that is closest to n, within the limits.
func nearestPrime(n int) int {
	for d := 1; ; d++ {
		if isPrime(n-d) && n-d >= 2 {
			return n - d
		}
		if isPrime(n+d) && n+d <= MaxPartitions {
			return n + d
		}
	}
}
