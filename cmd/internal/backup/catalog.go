package backup

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// This file finds the catalog of a moment between two backups: options, indexes, views, audit flags, settings,
// users, roles and providers. The later backup has the catalog of its own time and the revisions
// that lead back to the earlier one.

// catalogAt returns the manifest with the catalog as of an earlier time. previous is the backup
// before it. wanted selects the collections that are worth a warning.
func (c *Copy) catalogAt(at client.Timestamp, previous *Copy, o *RestoreOptions, wanted func(Collection) bool) *Copy {
	out := *c
	out.Collections, out.Dropped = slices.Clone(c.Collections), slices.Clone(c.Dropped)
	out.nameAsOf(at, previous, o)
	if previous.RevisionsFrom == 0 || c.RevisionsFrom == 0 || c.RevisionsFrom > at {
		out.approximate(previous, o, func(x Collection) bool { return x.CreatedAt <= at && wanted(x) })
		return &out
	}
	for _, r := range slices.Backward(c.Revisions) {
		if r.Time > uint64(at) {
			out.undo(&r)
		}
	}
	return &out
}

// undo puts a revision back. It replaces what it changes, which other manifests may share.
func (c *Copy) undo(r *api.Revision) {
	switch {
	case r.Kind == api.RevisionCollection:
		if x := c.collection(r.Collection); x != nil {
			x.Audited, x.Options, x.Indexes = r.Audited, OptionsOf(r.Options), nil
			for _, index := range r.Indexes {
				x.Indexes = append(x.Indexes, indexOf(client.IndexOf(index)))
			}
		}
	case r.Kind == api.RevisionPolicy:
		if x := c.collection(r.Collection); x != nil {
			x.undoPolicy(r)
		}
	case r.Kind == api.RevisionView:
		c.Views = slices.DeleteFunc(slices.Clone(c.Views), func(v api.View) bool { return v.Name == r.Name })
		if r.View.On != "" {
			c.Views = append(c.Views, r.View)
		}
	case r.Kind == api.RevisionSettings && c.Operations != nil:
		c.Settings = r.Settings
		c.Operations = &Operations{Leaders: r.Leaders, Balance: r.Balance, Schedule: c.Operations.Schedule, LeaderRegion: c.Operations.LeaderRegion}
	case r.Kind.IsAccess() && c.Access != nil:
		a := r.Access
		a.Revoked, a.Directory = c.Access.Revoked, c.Access.Directory // they have no history
		a.Users, a.Credentials, a.Roles, a.Providers = slices.Clip(a.Users), slices.Clip(a.Credentials), slices.Clip(a.Roles), slices.Clip(a.Providers)
		for i, u := range c.Access.Users {
			if r.Kind != api.RevisionUser || u.Name != r.Name {
				a.Users, a.Credentials = append(a.Users, u), append(a.Credentials, c.Access.Credentials[i])
			}
		}
		for _, role := range c.Access.Roles {
			if r.Kind != api.RevisionRole || role.Name != r.Name {
				a.Roles = append(a.Roles, role)
			}
		}
		for _, p := range c.Access.Providers {
			if r.Kind != api.RevisionProvider || p.Name != r.Name {
				a.Providers = append(a.Providers, p)
			}
		}
		c.Access = &a
	}
}

// approximate is for backups without revisions. It takes the catalog of the previous backup and
// names every difference. A TTL index stays only if both backups have it, for otherwise it might
// delete documents that it did not cover at the restored moment.
func (c *Copy) approximate(previous *Copy, o *RestoreOptions, wanted func(Collection) bool) {
	unknown := func(what, outcome string) {
		o.Say("%s changed between the backups of %s and %s, which do not record when: %s", what, when(previous.Time), when(c.Time), outcome)
	}
	const earlier = "restored as in the earlier backup"
	byID := previous.byID()
	for _, list := range [][]Collection{c.Collections, c.Dropped} {
		for i := range list {
			x := &list[i]
			if !wanted(*x) {
				continue
			}
			was, later := byID[x.ID], x.Indexes
			source, outcome := was, earlier
			if was == nil { // created in between
				was, source, outcome = &Collection{}, x, "restored as in the later backup"
			} else if x.Audited != was.Audited || !sameJSON(x.Options, was.Options) {
				unknown(x.Name+": the audit setting or the retention", earlier)
				x.Audited, x.Options = was.Audited, was.Options
			}
			if !sameJSON(x.Policies, source.Policies) {
				unknown(x.Name+": the schema or another policy", earlier)
				x.Policies = source.Policies
			}
			stable := func(index Index) bool {
				return slices.ContainsFunc(was.Indexes, index.equal) && slices.ContainsFunc(later, index.equal)
			}
			x.Indexes = slices.DeleteFunc(slices.Clone(source.Indexes), func(index Index) bool { return index.Expires && !stable(index) })
			named := map[string]bool{}
			for _, index := range slices.Concat(was.Indexes, later) {
				switch {
				case o.NoIndexes || stable(index) || named[index.Name]:
				case slices.ContainsFunc(x.Indexes, func(kept Index) bool { return kept.Name == index.Name }):
					unknown(x.Name+": the index "+index.Name, outcome)
				default:
					unknown(x.Name+": the index "+index.Name, "it is not restored")
				}
				named[index.Name] = true
			}
		}
	}
	if !sameJSON(c.Views, previous.Views) {
		unknown("the views", earlier)
		c.Views = previous.Views
	}
	if len(o.Collections) > 0 {
		return
	}
	if operations := cmp.Or(previous.Operations, c.Operations); c.Settings != previous.Settings || !sameJSON(operations, c.Operations) {
		unknown("the cluster settings", earlier)
		c.Settings, c.Operations = previous.Settings, operations
	}
	switch {
	case o.NoUsers || sameJSON(c.Access, previous.Access):
	case previous.Access == nil: // a cluster without users would be open to every client
		unknown("users and roles", "restored as in the later backup")
	default:
		unknown("users and roles", earlier)
		c.Access = previous.Access
	}
}

// sameJSON reports whether two values are the same in a manifest.
func sameJSON(a, b any) bool {
	x, errX := json.Marshal(a)
	y, errY := json.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}
