package placement

import (
	"github.com/impossibledb/idb/client/api"
)

// A cluster with State.AutoGroups begins with as few shard groups as its nodes need, and gets more when package
// balance finds that it needs them. It never gets fewer.

const (
	kindSetAutoGroups = 140
	kindGrow          = 141

	// autoGroupsSection is in the record of a state with AutoGroups, and has no fields.
	autoGroupsSection = 140
)

// GroupsForNodes is the least number of shard groups that gives all nodes the same number of replicas.
// While every node has every group, one is enough.
func GroupsForNodes(nodes, replicas int) int {
	if nodes <= replicas {
		return 1
	}
	return nodes
}

// fewPartitions is the number of partitions per group below which one more causes a notable imbalance.
const fewPartitions = 4

// EvenGroups returns how many shard groups to use if so many are wanted. With few partitions for each, it rounds up
// to a number at which nearly all groups are equal. The limit is one group for each partition.
func EvenGroups(wanted, partitions int) int {
	if each := max(partitions/wanted, 1); each < fewPartitions {
		wanted = (partitions + each - 1) / each
	}
	return min(wanted, MaxShards)
}

// SetAutoGroups sets State.AutoGroups. It is applied at most once per Request.
type SetAutoGroups struct {
	Request api.RequestID
	On      bool
}

func (c *SetAutoGroups) apply(s *State) *Result {
	if s.AutoGroups != c.On {
		s.AutoGroups = c.On
		s.Catalog++
	}
	return &Result{}
}

func (c *SetAutoGroups) fields(f *codec) {
	f.request(&c.Request)
	f.bool(&c.On)
}

func (c *SetAutoGroups) traits() traits {
	return traits{kind: kindSetAutoGroups, version: accessVersion, level: Level5, request: &c.Request}
}

func (c *SetAutoGroups) describe(*State) (action, collection, detail string) {
	detail = "fixed"
	if c.On {
		detail = "automatic"
	}
	return "change the number of shard groups", "", detail
}

// Grow adds shard groups, unless an operator has fixed their number since it was planned. A second attempt is
// rejected, because the first one has changed the epoch.
type Grow struct{ Plan SetGroups }

func (c *Grow) apply(s *State) *Result {
	if !s.AutoGroups || len(c.Plan.Gone) > 0 {
		return rejectStalePlan()
	}
	return c.Plan.apply(s)
}

func (c *Grow) fields(f *codec) { c.Plan.fields(f) }

func (*Grow) traits() traits { return traits{kind: kindGrow, version: accessVersion, level: Level5} }

func (f *codec) autoGroups(on *bool) { set(f, on, f.section(autoGroupsSection, *on)) }
