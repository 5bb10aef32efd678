package commit

import (
	"cmp"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

type subjectKey struct{}

// WithSubject names the user whose access policies a commit observes. Nil is a node, which observes none.
func WithSubject(ctx context.Context, s *access.Subject) context.Context {
	return context.WithValue(ctx, subjectKey{}, s)
}

func subjectOf(ctx context.Context) *access.Subject {
	s, _ := ctx.Value(subjectKey{}).(*access.Subject)
	return s
}

// rulesOf returns the user's rules in one collection of a request. Its reads have used the lookups at some time after
// the read timestamp, so the commit validates them from then on. After an error the lookups are empty.
func (t *Transaction) rulesOf(ctx context.Context, v *placement.View, coll *placement.Collection, c *api.TxnCollection) (*access.Rules, *api.Error) {
	rules := access.ForWrites(v, coll, subjectOf(ctx))
	var at hlc.Timestamp
	if len(c.Reads)+len(c.Ranges) > 0 {
		at = hlc.Timestamp(t.req.ReadAt)
	}
	complete, e := t.completeRules(ctx, v, rules, at, len(c.Writes) > 0)
	return cmp.Or(complete, rules), e
}

// withHiddenReads returns a collection's part of a request as the shard groups can validate it. A hidden
// document was read as absent, so the commit depends on a version that is hidden. The request may be sent
// again, and stays unchanged.
func (t *Transaction) withHiddenReads(ctx context.Context, c *api.TxnCollection, rules *access.Rules) (*api.TxnCollection, *api.Error) {
	if rules == nil || rules.Read == nil {
		return c, nil
	}
	own := *c
	own.Reads = slices.Clone(c.Reads)
	var absent []*api.TxnRead
	for i := range own.Reads {
		if own.Reads[i].At == 0 {
			absent = append(absent, &own.Reads[i])
		}
	}
	return &own, t.dependOnHidden(ctx, c.Name, rules, absent)
}

// dependOnHidden gives the reads of hidden documents their newest versions.
func (t *Transaction) dependOnHidden(ctx context.Context, collection string, rules *access.Rules, reads []*api.TxnRead) *api.Error {
	if len(reads) == 0 {
		return nil
	}
	req := &api.GetRequest{Collection: collection, MaxBytes: prefetchBytes}
	for _, r := range reads {
		req.IDs = append(req.IDs, r.ID)
	}
	reply, e := t.r.Get(ctx, req)
	for i := 0; e == nil && i < len(reads); i++ {
		switch got := &reply.Results[i]; {
		case got.Error == nil && !rules.CanRead(&got.Doc):
			reads[i].At = got.Doc.UpdatedAt
		case got.Error == nil || got.Error.Code == api.CodeNotFound:
		case got.Error.Code == api.CodeFrameTooLarge && len(reads) > 1:
			e = t.dependOnHidden(ctx, collection, rules, reads[i:i+1])
		default:
			e = got.Error
		}
	}
	return e
}
