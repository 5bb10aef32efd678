package session

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// maxSearches is how many index ranges of a collection the read set keeps apart. A query by an index adds one for
// each shard group, so without a bound the number of groups would limit the statements of a transaction.
const maxSearches = 1 << 15

func searchBytes(s *api.TxnSearch) int { return len(s.From) + len(s.To) + 32 }

// addSearchLocked adds an index range to the read set.
func (tx *Tx) addSearchLocked(op Op, c *collection, s api.TxnSearch) error {
	if len(c.searches) >= max(maxSearches, 2*c.joined) {
		tx.countSearchesLocked(c, -1)
		c.searches = joinNeighbors(c.searches)
		c.joined = len(c.searches)
		tx.countSearchesLocked(c, 1)
	}
	if err := tx.growLocked(op, 1, searchBytes(&s)); err != nil {
		return err
	}
	c.searches = append(c.searches, s)
	return nil
}

func (tx *Tx) countSearchesLocked(c *collection, sign int) {
	for i := range c.searches {
		tx.items += sign
		tx.bytes += sign * searchBytes(&c.searches[i])
	}
}

// joinNeighbors replaces up to three neighboring ranges of an index in a group with one that covers them. That allows
// no additional write, but conflicts with those between them. It reorders its argument.
func joinNeighbors(all []api.TxnSearch) (joined []api.TxnSearch) {
	const most = 3
	slices.SortFunc(all, func(a, b api.TxnSearch) int {
		return cmp.Or(cmp.Compare(a.Index, b.Index), cmp.Compare(a.Partition, b.Partition), bytes.Compare(a.From, b.From))
	})
	covered := most
	for _, s := range all {
		n := len(joined)
		if covered == most || joined[n-1].Index != s.Index || joined[n-1].Partition != s.Partition {
			joined, covered = append(joined, s), 1
			continue
		}
		last := &joined[n-1]
		if bytes.Compare(s.To, last.To) > 0 {
			last.To = s.To
		}
		last.At = min(last.At, s.At)
		last.Traits &= s.Traits
		covered++
	}
	return joined
}
