package engine

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
)

// maxCheckedValues is how many unique values of a document a write in a transaction checks. The commit checks more.
const maxCheckedValues = 2000

// UniqueValues returns the unique values that documents would hold, and the documents that hold them now.
// It needs the permission to write the documents, and reveals no more than the error of that write.
func (s *Session) UniqueValues(ctx context.Context, req *api.UniqueValuesRequest) (*api.UniqueValuesReply, *api.Error) {
	return runAs(ctx, s, api.KindUniqueValues, req, s.e.uniqueValues)
}

func (b *backend) UniqueValues(ctx context.Context, req *api.UniqueValuesRequest) (api.UniqueValuesReply, error) {
	return RetryRead(ctx, func() (*api.UniqueValuesReply, *api.Error) { return b.s.UniqueValues(ctx, req) })
}

func (e *Engine) uniqueValues(ctx context.Context, caller *auth.Principal, req *api.UniqueValuesRequest) (*api.UniqueValuesReply, *api.Error) {
	v, c, err := e.LookupCollection(ctx, req.Collection)
	if err != nil {
		return nil, err
	}
	reply := new(api.UniqueValuesReply)
	set := unique.SetOf(c)
	if set == nil || c.Hooked { // a plugin's hook may change the values, so only the commit can check them
		return reply, nil
	}
	// Redacted documents have other values than the stored ones, so only the commit can check those.
	if rules := e.Auth.ScopeOf(caller).Rules(c.Name); rules != nil && set.Touches(slices.Concat(rules.Hidden, rules.Masked)) {
		return reply, nil
	}
	byEntries := map[placement.CollectionID][]int{} // positions in reply.Values
	var entries []string
	for i, d := range req.Docs {
		item := api.WriteItem{RequestID: api.RequestID{Time: 1}, Op: api.OpPut, ID: d.ID, Body: d.Body}
		if err := e.CheckItem(ctx, v, c.Name, &item); err != nil {
			return nil, err
		}
		values := set.Values(d.ID, d.Body)
		if len(values) > maxCheckedValues {
			continue
		}
		for _, h := range values {
			if !set.Acquires(&h) || set.AcquireOp(&h) != api.OpInsert {
				continue // the index is not enforced yet, or not unique
			}
			byEntries[h.Collection], entries = append(byEntries[h.Collection], len(entries)), append(entries, h.Entry)
			index, _ := unique.OfIndex(h.Collection)
			reply.Values = append(reply.Values, api.UniqueValue{
				Doc: uint32(i), Key: unique.Name(h.Entry, index), Text: set.Text(h.Constraint, d.Body), Index: set.Index(h.Constraint),
			})
		}
		if len(entries) > api.MaxItems {
			return nil, api.Refuse(api.CodeTooManyItems, "%s: the documents have more than %d unique values (split the transaction)", c.Name, api.MaxItems)
		}
	}
	duplicate := false
	for in, positions := range byEntries {
		get := api.GetRequest{Collection: unique.Name(c.Name, 0)}
		if index, ok := unique.OfIndex(in); ok {
			get.Collection = unique.Name(c.Name, index)
		}
		for _, i := range positions {
			get.IDs = append(get.IDs, entries[i])
		}
		found, err := e.Reads.Get(ctx, &get)
		if err != nil {
			return nil, entryError(err)
		}
		for k, r := range found.Results {
			if r.Error != nil && r.Error.Code != api.CodeNotFound {
				return nil, entryError(r.Error)
			}
			value := &reply.Values[positions[k]]
			id := req.Docs[value.Doc].ID
			if holder, held := unique.Holder(r.Doc.Body); held && holder != id {
				value.Holder, value.Since, duplicate = holder, max(r.Doc.UpdatedAt, c.NamedAt), true
				value.Error = value.Duplicate(router.Subject{Collection: c.Name, ID: id}.String(), router.ShowID(holder))
			}
		}
	}
	if duplicate { // the index may have been dropped through another node
		if now, err := e.Opts.Placement.Refresh(ctx); err != nil {
			return nil, e.ToReadError(err, router.Subject{Collection: c.Name})
		} else if now.Catalog != v.Catalog {
			return nil, api.Refuse(api.CodeStaleEpoch, "%s: the catalog has changed (retry)", c.Name)
		}
	}
	return reply, nil
}

// entryError makes an error transient if the entries were dropped meanwhile, or left out for lack of memory.
func entryError(e *api.Error) *api.Error {
	switch e.Code {
	case api.CodeCollectionNotFound:
		return api.Refuse(api.CodeStaleEpoch, "%s", e.Message)
	case api.CodeFrameTooLarge:
		return api.Refuse(api.CodeUnavailable, "the node has no memory to check unique values (retry)")
	}
	return e
}
