package commit

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// RunBulk commits single writes of one collection, whose documents are in one group by the view (fsm.Bulk).
// requests has the request ID of each document. Without results and an error, nothing was written.
func (t *Transaction) RunBulk(ctx context.Context, v *placement.View, requests map[string]api.RequestID) (map[api.RequestID]fsm.Result, *api.Error) {
	t.bulk, t.sent = new(fsm.Bulk), participants{}
	groups := map[placement.GroupID]bool{}
	for _, p := range t.Parts.partitions() {
		groups[v.Owner(p)] = true
		if v.Owner(p) == v.Owner(t.Coordinator) {
			t.bulk.Parts = append(t.bulk.Parts, fsm.PartitionPart{Partition: p, Part: *t.Parts[p]})
		} else {
			t.sent[p] = t.Parts[p]
		}
	}
	t.Groups = len(groups)
	for i, j := range t.bulk.Documents() {
		t.bulk.Requests = append(t.bulk.Requests, requests[t.bulk.Parts[i].Part.Writes[j].ID])
	}
	a, e := t.acrossGroups(ctx, t.sent.partitions(), false)
	if e != nil || a.State != txn.Committed {
		return nil, e
	}
	results, err := t.bulk.Results(&a)
	if err != nil {
		return nil, api.Refuse(api.CodeOutcomeUnknown, "the response of the write was lost (retry with the same request ID)")
	}
	return results, nil
}
