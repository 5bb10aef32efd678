package auth

import (
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// Users and roles belong to a database by their names, as collections do: shop.ada. The users permission on shop.*
// administers them, within the permissions that its holder has.

// Holds reports whether the scope has every permission of a grant, and no access policy restricts it there.
func (s Scope) Holds(want api.Grant) bool {
	if s.all || s.user == nil {
		return s.all
	}
	for _, g := range s.grantsOf(s.user.Roles) {
		prefix, pattern := strings.CutSuffix(g.On, "*")
		if strings.HasPrefix(want.Prefix, g.Prefix) && (g.On == want.On || pattern && strings.HasPrefix(strings.TrimSuffix(want.On, "*"), prefix)) {
			want.Rights &^= g.Rights
			if g.Rights&api.RightWrite != 0 {
				want.Rights &^= api.RightInsert
			}
		}
	}
	if want.Rights != 0 {
		return false
	}
	for c := range s.view.Collections.WithAccessPolicy() {
		if want.Covers(c.Name) && s.Restricted(c.Name) {
			return false
		}
	}
	return true
}

func (s Scope) grantsOf(roles []string) (all []api.Grant) {
	for _, name := range roles {
		if r, ok := s.view.Role(name); ok {
			all = append(all, r.Grants...)
		}
	}
	return all
}

// UsesDatabaseOf reports whether the scope has any permission in the database of a collection.
func (s Scope) UsesDatabaseOf(collection string) bool {
	db := api.DatabaseOf(collection)
	return s.all || s.user != nil && slices.ContainsFunc(s.grantsOf(s.user.Roles), func(g api.Grant) bool {
		return g.Covers(db+".") || api.DatabaseOf(g.On) == db
	})
}

// Administers reports whether the scope may see and change the user or role of a name.
func (s Scope) Administers(name string) bool {
	db, _, dotted := CutAccount(name)
	return s.Has(api.RightUsers, "") || dotted && s.Holds(api.Grant{Rights: api.RightUsers, On: db + ".*"})
}

// delegated decides on a change by the administrator of a database. It reports false for any other request.
// The administrator must hold what the user or role has before the change, too: a new password hands it over.
func (s Scope) delegated(req *api.AccessRequest) (bool, *api.Error) {
	name, roles, grants := req.User.Name, req.User.Roles, req.Role.Grants
	switch req.Change {
	case api.AccessCreateUser, api.AccessSetPassword, api.AccessSetRoles, api.AccessGrantRoles, api.AccessRevokeRoles, api.AccessDropUser:
		if u, ok := s.view.User(name); ok {
			roles = slices.Concat(roles, u.Roles)
		}
	case api.AccessSetRole, api.AccessReplaceRole, api.AccessGrant, api.AccessRevoke, api.AccessDropRole:
		name, roles = req.Role.Name, []string{req.Role.Name}
	default:
		return false, nil
	}
	if s.Has(api.RightUsers, "") || !s.Administers(name) {
		return false, nil
	}
	if i := slices.IndexFunc(roles, func(role string) bool { return !s.Administers(role) }); i >= 0 {
		return true, api.Refuse(api.CodeNotAllowed, "permission denied: user %s cannot change %s, because it does not administer the role %s", s.user.Name, name, roles[i])
	}
	for _, g := range slices.Concat(grants, s.grantsOf(roles)) {
		if !s.Holds(g) {
			return true, api.Refuse(api.CodeNotAllowed, "permission denied: user %s cannot change %s, because it does not hold %s on %s itself", s.user.Name, name, g.Rights, g.On)
		}
	}
	return true, nil
}

// reauthorize decides on the newest state if the caller may administer only a database.
func (r *Authorizer) reauthorize(ctx context.Context, caller *Principal, req *api.AccessRequest) *api.Error {
	if r.ScopeOf(caller).Has(api.RightUsers, "") {
		return nil
	}
	if _, e := r.CurrentView(ctx, ""); e != nil {
		return e
	}
	return r.Authorize(caller, api.KindAccess, req)
}

// administered lists the scope's own user and roles, and those that it administers.
func (s Scope) administered() *api.AccessReply {
	reply := s.view.AccessOf(s.user)
	if !slices.ContainsFunc(s.grantsOf(s.user.Roles), func(g api.Grant) bool { return g.Rights&api.RightUsers != 0 }) {
		return reply
	}
	for i := range s.view.Users {
		if u := s.view.Users[i].User; u.Name != s.user.Name && s.Administers(u.Name) {
			reply.Users = append(reply.Users, u)
		}
	}
	slices.SortFunc(reply.Users, func(a, b api.User) int { return strings.Compare(a.Name, b.Name) })
	reply.Roles = slices.DeleteFunc(slices.Clone(s.view.Roles), func(r api.Role) bool { return !slices.Contains(s.user.Roles, r.Name) && !s.Administers(r.Name) })
	return reply
}

// watchesOwnDatabase reports whether a request is for a feed of a database that the scope may read entirely. No
// grant but * covers the default database, or the system's.
func (s Scope) watchesOwnDatabase(req api.Message) bool {
	q, ok := req.(*api.WatchRequest)
	return ok && q.Collection == "" && q.Database != "" && q.Database != api.DefaultDatabase && q.Database != api.DatabaseOf(api.SessionRecords) &&
		(q.Hold == api.RequestID{} || q.Seconds <= shortLeaseSeconds) && s.Holds(api.Grant{Rights: api.RightRead, On: q.Database + ".*"})
}
