package router

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/txn/hlc"
)

// ProposeCatalog proposes a catalog change to the placement group, and retries while that group is
// unavailable. It calls command for each attempt. A rejection comes with the group's result, if there is one.
func (r *Router) ProposeCatalog(ctx context.Context, s Subject, id api.RequestID, command func() placement.Command) (*placement.Result, *api.Error) {
	if _, e := r.ReadyView(); e != nil {
		return nil, e
	}
	if e := CheckRequestID(id, s); e != nil {
		return nil, e
	}
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	var p Backoff
	for {
		result, err := r.Opts.Placement.Propose(ctx, command())
		if err == nil {
			err = result.Err()
		}
		if err == nil {
			return result, nil
		}
		if result == nil || result.Code != api.CodeUnavailable || !p.Wait(ctx, r.Opts.RetryTimeout) {
			return result, r.ToError(err, s)
		}
	}
}

// Proposer is a placement service.
type Proposer interface {
	Propose(ctx context.Context, c placement.Command) (*placement.Result, error)
}

// Propose makes one attempt to commit a command in the placement group. A rejection is an *api.Error.
func Propose(ctx context.Context, p Proposer, c placement.Command) error {
	result, err := p.Propose(ctx, c)
	if err != nil {
		return err
	}
	return result.Err()
}

// FixedCommand returns the same command for each attempt.
func FixedCommand(c placement.Command) func() placement.Command {
	return func() placement.Command { return c }
}

// LastDrop is the timestamp of the latest drop or rename of a collection. A drop does not advance the clocks of
// shard groups, so a new snapshot must be moved past it.
func LastDrop(v *placement.View) hlc.Timestamp {
	changes := v.Journal.Changes
	for i := len(changes) - 1; i >= 0; i-- {
		if what := changes[i].What; what == api.CatalogDropped || what == api.CatalogGone || changes[i].From != "" {
			return hlc.Timestamp(changes[i].Time)
		}
	}
	if !v.Journal.Covers(0) { // it may have forgotten one
		return hlc.Timestamp(v.Journal.From)
	}
	return 0
}

// LookupCollection finds a collection for reading.
func (r *Router) LookupCollection(ctx context.Context, name string) (*placement.View, *placement.Collection, *api.Error) {
	if _, e := r.ReadyView(); e != nil {
		return nil, nil, e
	}
	v, c, err := r.Opts.Placement.Lookup(ctx, name)
	if err != nil {
		return nil, nil, r.ToReadError(err, Subject{Collection: name})
	}
	return v, c, nil
}

// ReadableCollection is LookupCollection for read-only requests. It also exposes the unique index entries as a
// collection, "users#", so that they can be checked against the documents.
func (r *Router) ReadableCollection(ctx context.Context, name string) (*placement.View, *placement.Collection, *api.Error) {
	of, number, entries := unique.Named(name)
	v, c, e := r.LookupCollection(ctx, of)
	if e != nil || !entries {
		return v, c, e
	}
	unheld := !slices.ContainsFunc(c.Indexes, func(x placement.Index) bool {
		return x.ID == number && x.HasValueEntries()
	})
	if number == 0 && len(c.Options.Unique) == 0 || number != 0 && unheld {
		return nil, nil, api.Refuse(api.CodeCollectionNotFound, "%s: the collection %s has no such unique fields or index", name, of)
	}
	return v, EntriesOfIndex(c, number), nil
}

// IsVault reports whether the collection with an ID is a key vault.
func IsVault(v *placement.View, id placement.CollectionID) bool {
	c, _ := v.CollectionByID(id)
	return c.Policy(api.PolicyKeyVault) != nil
}

// RejectVault returns an error if a name is that of a key vault. what is a feature that could bring a deleted
// key back.
func RejectVault(v *placement.View, name, what string) *api.Error {
	if c, ok := v.Collection(name); ok && c.Policy(api.PolicyKeyVault) != nil {
		return api.Refuse(api.CodeKeyVault, "%s is a key vault, which does not support %s", name, what)
	}
	return nil
}

// EntriesOfIndex returns the entries of an index as a collection. Index 0 stands for the unique fields.
func EntriesOfIndex(c *placement.Collection, x placement.IndexID) *placement.Collection {
	id := unique.Entries(c.ID)
	if x != 0 {
		id = unique.IndexEntries(x)
	}
	return &placement.Collection{
		ID: id, Name: unique.Name(c.Name, 0), HashName: unique.Name(c.Hash(), 0), NamedAt: c.NamedAt,
		Options: api.CollectionOptions{RetentionSeconds: c.Options.RetentionSeconds, Separator: unique.Separator},
	}
}

// PartitionOf returns the partition that stores a document.
func PartitionOf(v *placement.View, c *placement.Collection, id string) placement.PartitionID {
	return placement.PartitionID(api.Partition(c.Hash(), c.Options.Separator, id, v.Partitions()))
}

// systemDatabase has the collections that nodes keep for themselves, such as session records.
const systemDatabase = "system"

// InDatabase reports whether a collection belongs to a database. The empty database stands for all but the
// system database.
func InDatabase(database, collection string) bool {
	db, _ := catalog.Namespace(collection)
	if database == "" {
		return db != systemDatabase
	}
	return db == database
}

// CheckForwarded rejects a read that another node has forwarded before it knew the collection's access policy or
// default collation. The group cannot, because this node routes the request anew.
func (r *Router) CheckForwarded(fromNode bool, name string, epoch uint64) *api.Error {
	if !fromNode || epoch == 0 {
		return nil
	}
	switch c, ok := r.Opts.Placement.View().Collection(name); {
	case !ok:
	case placement.Epoch(epoch) < c.Bound && c.Policy(api.PolicyAccess) != nil:
		return api.Refuse(api.CodeStaleEpoch, "%s: the access policy has changed since the request was routed (retry)", name)
	case placement.Epoch(epoch) < c.Epoch && c.Policy(api.PolicyCollation) != nil:
		return api.Refuse(api.CodeStaleEpoch, "%s: the collection has changed since the request was routed (retry)", name)
	}
	return nil
}

// CurrentView returns a placement view with every change that was acknowledged before the call.
func (r *Router) CurrentView(ctx context.Context, name string) (*placement.View, *api.Error) {
	if _, e := r.ReadyView(); e != nil {
		return nil, e
	}
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	v, err := r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return nil, r.ToReadError(err, Subject{Collection: name})
	}
	return v, nil
}

// CheckByCatalog runs a check of a name on this node's catalog. It repeats one that fails on the current catalog.
func (r *Router) CheckByCatalog(ctx context.Context, name string, check func(*placement.View) *api.Error) *api.Error {
	if check(r.Opts.Placement.View()) == nil {
		return nil
	}
	v, e := r.CurrentView(ctx, name)
	if e != nil {
		return e
	}
	return check(v)
}
