package scan

import (
	"cmp"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/placement"
)

// Total summarizes the entries of one key of the index.
func (s *Search) Total(key []byte) (fsm.Total, error) {
	snapshot, ok := s.x.storage.(interface {
		Total(in int, x *plan.Index, key []byte) (fsm.Total, error)
	})
	if !ok {
		return fsm.Total{}, fsm.ErrReadTooLarge
	}
	t, err := snapshot.Total(0, s.Index, key)
	return t, cmp.Or(err, s.done())
}

// ResidentKeys returns the replica's summary of the index's keys with a prefix, or nil.
func (s *Search) ResidentKeys(prefix []byte, summary func() fsm.Resident) (*fsm.ResidentKeys, error) {
	snapshot, ok := s.x.storage.(interface {
		ResidentKeys(in int, x *plan.Index, prefix []byte, summary func() fsm.Resident) (*fsm.ResidentKeys, error)
	})
	if !ok {
		return nil, nil
	}
	return snapshot.ResidentKeys(0, s.Index, prefix, summary)
}

// Body reads a document for a Ranker that needs it to compute a score. It is valid until the next read. After an
// error it is empty, and the request fails.
func (s *Search) Body(p placement.PartitionID, id string) doc.Raw {
	if s.x.err != nil {
		return nil
	}
	d, _ := s.fetch(&Hit{Partition: p, ID: id})
	return d.Body
}

// Scan calls fn with every document of the request, until it returns false.
func (s *Search) Scan(fn func(placement.PartitionID, *api.Document) (more bool)) error {
	x := s.x
	if x.q.Access.RequireIndex {
		return api.Refuse(api.CodeIndexNeeded, "the search needs a collection scan, which is not allowed")
	}
	return x.storage.ByPartition(0, "", "", func(p placement.PartitionID, d *api.Document) bool {
		x.ran.Docs, x.err = x.ran.Docs+1, cmp.Or(x.err, s.done())
		return x.withinBudget() && fn(p, d)
	})
}
