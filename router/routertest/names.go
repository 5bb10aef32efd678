package routertest

import (
	"slices"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// FinishNamesLocked does for renames, drops and purges what the groups' leaders would. It does not wait
// for prepared transactions.
func (c *FakeCluster) FinishNamesLocked() {
	for again := true; again; {
		again = false
		for x := range c.Places.View().Collections.Unsettled() {
			if x.DroppedAt != 0 && len(x.Pending) > 0 {
				c.FinishDropLocked(x.ID)
			} else if x.Bound != 0 && len(x.Unheard) > 0 {
				c.ConfirmLocked(x.ID, x.Unheard[0])
				again = true
			}
		}
	}
}

// ConfirmLocked tells one group the descriptor of a collection, and confirms that to the catalog.
func (c *FakeCluster) ConfirmLocked(id placement.CollectionID, g placement.GroupID) {
	core, v := c.Groups[g], c.Places.View()
	steps := placement.Reconcile(v, placement.Observed{Self: core.Leader, Replicas: map[placement.GroupID]placement.Replica{
		g: {Leading: true, Owned: 1, Level: placement.LatestLevel, Indexes: func(placement.CollectionID) (none placement.IndexSet) { return none }},
	}}).Indexes
	x, _ := v.CollectionByID(id)
	heard := &placement.IndexHeard{Collection: id, Group: g, At: x.IndexesAt}
	if i := slices.IndexFunc(steps, func(s placement.IndexStep) bool { return s.Collection == id }); i >= 0 {
		core.clock.Observe(hlc.Timestamp(v.Journal.Latest()))
		if _, err := core.Propose(core.Leader, fsm.Command{SetIndexes: fsm.SetIndexesOf(&steps[i])}); err != nil {
			c.T.Error(err)
		}
		_, now := core.Machine.Undecided(nil)
		heard.Time = uint64(now)
	}
	c.applied++
	if _, err := c.Places.Apply(c.applied, placement.Command{IndexHeard: heard}.Encode()); err != nil {
		c.T.Error(err)
	}
}
