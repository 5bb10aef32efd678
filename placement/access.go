package placement

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
)

// This file has users and roles. A cluster without users permits every operation. The first user must be able to
// administer the others.

// User is an account, with the credentials that verify its password.
type User struct {
	api.User
	Credentials api.Credentials
}

// SetAccess changes a user or a role. It is applied at most once per Request.
type SetAccess struct {
	api.AccessRequest
	// Nodes becomes State.NodeLogin if that is not set yet.
	Nodes NodeLogin
}

// NodeLogin is a password that only nodes know, and the credentials that verify it.
type NodeLogin struct {
	Password    string
	Credentials api.Credentials
}

// name identifies the subject of the request in its stored result.
func (c *SetAccess) name() string {
	return fmt.Sprint(c.Change, c.User.Name, "/", c.Role.Name, "/", c.Provider.Name)
}

// Limits of users and roles.
const (
	MaxUsers  = 10_000
	maxRoles  = 1000
	maxGrants = 1000 // of one role, and roles of one user
	// MaxAccessName bounds the names of users and roles, in bytes.
	MaxAccessName = 128
)

// User finds a user.
func (s *State) User(name string) (*User, bool) {
	i, ok := findUser(s.Users, name)
	if !ok {
		return nil, false
	}
	return &s.Users[i], true
}

func findUser(users []User, name string) (int, bool) {
	return slices.BinarySearchFunc(users, name, func(u User, name string) int { return cmp.Compare(u.Name, name) })
}

func findRole(roles []api.Role, name string) (int, bool) {
	return slices.BinarySearchFunc(roles, name, func(r api.Role, name string) int { return cmp.Compare(r.Name, name) })
}

// Role finds a role, also one that is built in.
func (s *State) Role(name string) (*api.Role, bool) {
	if i, ok := findRole(s.Roles, name); ok {
		return &s.Roles[i], true
	}
	if i, ok := findRole(builtIn, name); ok {
		return &builtIn[i], true
	}
	return nil, false
}

var builtIn = api.BuiltInRoles()

// Allowed reports whether a user has any of the permissions on all documents of a collection. An empty collection
// name means the cluster.
func (s *State) Allowed(u *User, permissions api.Rights, collection string) bool {
	for g := range s.grants(u, permissions, collection) {
		if g.Prefix == "" {
			return true
		}
	}
	return false
}

// Prefixes returns the ID prefixes of the documents on which a user has any of the permissions. It is for a user who
// is not Allowed on the whole collection.
func (s *State) Prefixes(u *User, permissions api.Rights, collection string) (all []string) {
	for g := range s.grants(u, permissions, collection) {
		if slices.ContainsFunc(all, func(p string) bool { return strings.HasPrefix(g.Prefix, p) }) {
			continue // covered by another prefix
		}
		all = append(slices.DeleteFunc(all, func(p string) bool { return strings.HasPrefix(p, g.Prefix) }), g.Prefix)
	}
	slices.Sort(all)
	return all
}

// AccessOf returns a user and the definitions of the user's roles, except those that are built in.
func (s *State) AccessOf(u *User) *api.AccessReply {
	reply := &api.AccessReply{Users: []api.User{u.User}}
	for _, name := range u.Roles {
		if i, ok := findRole(s.Roles, name); ok {
			reply.Roles = append(reply.Roles, s.Roles[i])
		}
	}
	return reply
}

func (s *State) grants(u *User, permissions api.Rights, collection string) iter.Seq[*api.Grant] {
	if permissions&api.RightInsert != 0 {
		permissions |= api.RightWrite
	}
	return func(yield func(*api.Grant) bool) {
		for _, name := range u.Roles {
			r, ok := s.Role(name)
			if !ok {
				continue
			}
			for i := range r.Grants {
				g := &r.Grants[i]
				if IsLinkCollection(collection) && (g.On != "*" || g.Prefix != "") {
					continue
				}
				if g.Rights&permissions != 0 && g.Covers(collection) && !yield(g) {
					return
				}
			}
		}
	}
}

func (c *SetAccess) apply(s *State) *Result {
	if s.Level < Level2 {
		return reject(api.CodeUnavailable, "there can be no users while some nodes run an older version (upgrade them, then retry)")
	}
	// An older gateway can propose these, and older replicas reject them in this way.
	if (c.isOfKey() || c.hasSignOn() || c.editsRoles()) && s.Level < Level4 {
		return unknownChange(c.Change)
	}
	var r *Result
	switch c.Change {
	case api.AccessCreateKey:
		r = s.createKey(c)
	case api.AccessRevokeKey:
		r = s.revokeKey(c.User.Name)
	case api.AccessCreateUser:
		r = s.createUser(c)
	case api.AccessSetPassword, api.AccessSetRoles, api.AccessGrantRoles, api.AccessRevokeRoles:
		r = s.changeUser(c)
	case api.AccessDropUser:
		r = s.dropUser(c.User.Name)
	case api.AccessSetRole:
		r = s.setRole(c)
	case api.AccessReplaceRole:
		r = s.replaceRole(c)
	case api.AccessGrant, api.AccessRevoke:
		r = s.changeGrants(c)
	case api.AccessDropRole:
		r = s.dropRole(c.Role.Name)
	case api.AccessSetProvider:
		r = s.setProvider(c.Provider)
	case api.AccessDropProvider:
		r = s.dropProvider(c.Provider.Name)
	case api.AccessRevokeCertificates:
		r = s.revoke(c.All.Revoked...)
	case api.AccessRestore:
		r = s.restoreAccess(&c.All)
	default:
		return unknownChange(c.Change)
	}
	if r.Code == api.CodeOK {
		if s.NodeLogin.Password == "" {
			s.NodeLogin = c.Nodes
		}
		s.Catalog++
	}
	return r
}

func (s *State) createUser(c *SetAccess) *Result {
	if bad := s.badUserName(c.User.Name); bad != nil {
		return bad
	}
	i, there := findUser(s.Users, c.User.Name)
	switch {
	case there:
		return reject(api.CodeAlreadyExists, "there is a user %s already (idb user password changes the password, idb user roles the roles)", c.User.Name)
	case len(s.Users) >= MaxUsers:
		return reject(api.CodeTooManyItems, "the cluster has %d users, which is the most", MaxUsers)
	}
	return s.putUser(slices.Insert(slices.Clone(s.Users), i, User{c.User, c.Credentials}), i)
}

// changeUser changes the password, or the roles.
func (s *State) changeUser(c *SetAccess) *Result {
	i, there := findUser(s.Users, c.User.Name)
	if !there {
		return noUser(c.User.Name)
	}
	if s.isKey(c.User.Name) {
		return reject(api.CodeBadRequest, "%s is an API key, which cannot be changed (create another one, then revoke it)", c.User.Name)
	}
	users := slices.Clone(s.Users)
	switch u := &users[i]; c.Change {
	case api.AccessSetPassword:
		u.Credentials = c.Credentials
	case api.AccessGrantRoles:
		u.Roles = slices.Concat(u.Roles, c.User.Roles)
	case api.AccessRevokeRoles:
		u.Roles = slices.DeleteFunc(slices.Clone(u.Roles), func(r string) bool { return slices.Contains(c.User.Roles, r) })
	default:
		u.Roles = c.User.Roles
	}
	return s.putUser(users, i)
}

// editsRoles reports whether a command, which may be nil, grants or revokes single roles.
func (c *SetAccess) editsRoles() bool {
	return c != nil && (c.Change == api.AccessGrantRoles || c.Change == api.AccessRevokeRoles)
}

func noUser(name string) *Result {
	return reject(api.CodeNotFound, "there is no user %s (idb user list has all)", name)
}

// putUser validates users[i], which is new or changed, and stores users.
func (s *State) putUser(users []User, i int) *Result {
	if bad := s.badUser(&users[i]); bad != nil {
		return bad
	}
	return s.withAccess(users, s.Roles)
}

// badUser rejects an invalid user. It also sorts and deduplicates the user's roles.
func (s *State) badUser(u *User) *Result {
	u.Roles = slices.Clone(u.Roles)
	slices.Sort(u.Roles)
	u.Roles = slices.Compact(u.Roles)
	if len(u.Roles) > maxGrants {
		return reject(api.CodeTooManyItems, "a user has at most %d roles", maxGrants)
	}
	for _, name := range u.Roles {
		if _, ok := s.Role(name); !ok {
			return reject(api.CodeNotFound, "there is no role %s (idb role list has all)", name)
		}
	}
	if !isValidSHA1(u.Credentials.SHA1) {
		return reject(api.CodeBadRequest, "the credentials of user %s are not those of SCRAM-SHA-1", u.Name)
	}
	if s.isKey(u.Name) {
		return badKey(u)
	}
	if c := &u.Credentials; len(c.Salt) == 0 || len(c.Salt) > 64 || len(c.StoredKey) != 32 || len(c.ServerKey) != 32 || c.Iterations < 4096 || c.Iterations > 10_000_000 {
		return reject(api.CodeBadRequest, "the credentials of user %s are not those of %s", u.Name, api.LoginSCRAM)
	}
	return nil
}

// restoreAccess restores the users, roles and providers of a backup, atomically.
func (s *State) restoreAccess(all *api.AccessState) *Result {
	if len(s.Users) > 0 {
		return reject(api.CodeAlreadyExists, "the cluster has users, and keeps them (restore into one that has none)")
	}
	if len(all.Credentials) != len(all.Users) || len(all.Users) > MaxUsers {
		return reject(api.CodeBadRequest, "%d users have the credentials of %d; there can be %d", len(all.Users), len(all.Credentials), MaxUsers)
	}
	next := *s
	for _, r := range all.Roles {
		if bad := next.setRole(&SetAccess{AccessRequest: api.AccessRequest{Role: r}}); bad.Code != api.CodeOK {
			return bad
		}
	}
	users := make([]User, len(all.Users))
	for i, u := range all.Users {
		users[i] = User{u, all.Credentials[i]}
		if bad := s.badUserName(u.Name); bad != nil && !s.isKey(u.Name) {
			return bad
		}
		if bad := next.badUser(&users[i]); bad != nil {
			return bad
		}
	}
	slices.SortFunc(users, func(a, b User) int { return cmp.Compare(a.Name, b.Name) })
	users = slices.CompactFunc(users, func(a, b User) bool { return a.Name == b.Name })
	if bad := next.withAccess(users, next.Roles); bad.Code != api.CodeOK {
		return bad
	}
	for _, p := range all.Providers {
		if bad := next.setProvider(p); bad.Code != api.CodeOK {
			return bad
		}
	}
	if bad := next.revoke(all.Revoked...); bad.Code != api.CodeOK {
		return bad
	}
	if bad := next.restoreDirectory(all.Directory); bad.Code != api.CodeOK {
		return bad
	}
	*s = next
	return &Result{}
}

func (s *State) dropUser(name string) *Result {
	i, there := findUser(s.Users, name)
	if !there {
		return noUser(name)
	}
	return s.withAccess(slices.Delete(slices.Clone(s.Users), i, i+1), s.Roles)
}

func (s *State) setRole(c *SetAccess) *Result {
	if bad := badAccessName("role", c.Role.Name); bad != nil {
		return bad
	}
	if _, ok := findRole(builtIn, c.Role.Name); ok {
		return reject(api.CodeBadRequest, "the role %s is built in and cannot be changed (make one of another name)", c.Role.Name)
	}
	if len(c.Role.Grants) > maxGrants {
		return reject(api.CodeTooManyItems, "a role has at most %d grants", maxGrants)
	}
	if len(c.Role.Definition) > maxRoleDefinition {
		return reject(api.CodeTooManyItems, "the privileges of a role have at most %d bytes", maxRoleDefinition)
	}
	for i := range c.Role.Grants {
		if g := &c.Role.Grants[i]; g.Rights == 0 || g.On == "" || len(g.On) > api.MaxCollectionBytes+2 {
			return reject(api.CodeBadRequest, "a grant of role %s has no rights, or is on nothing (name a collection, shop.* or *)", c.Role.Name)
		} else if g.Prefix != "" && (g.Rights&^(api.RightRead|api.RightWrite) != 0 || len(g.Prefix) > oldMaxIDBytes || !utf8.ValidString(g.Prefix)) {
			return reject(api.CodeBadRequest, "a grant of role %s on the documents %q can be of read and write, and the prefix has at most %d bytes of UTF-8", c.Role.Name, g.Prefix, oldMaxIDBytes)
		}
	}
	i, there := findRole(s.Roles, c.Role.Name)
	switch {
	case !there && len(s.Roles) >= maxRoles:
		return reject(api.CodeTooManyItems, "the cluster has %d roles, which is the most", maxRoles)
	}
	roles := slices.Clone(s.Roles)
	if there {
		roles[i] = c.Role
	} else {
		roles = slices.Insert(roles, i, c.Role)
	}
	return s.withAccess(s.Users, roles)
}

// changeGrants adds grants to a role, or revokes them.
func (s *State) changeGrants(c *SetAccess) *Result {
	if s.Level < Level3 {
		return reject(api.CodeUnavailable, "single rights cannot be changed while some nodes run an older version (upgrade them, then retry)")
	}
	role := api.Role{Name: c.Role.Name}
	if i, there := findRole(s.Roles, role.Name); there {
		role.Grants = slices.Clone(s.Roles[i].Grants)
	}
	for _, g := range c.Role.Grants {
		i := slices.IndexFunc(role.Grants, func(o api.Grant) bool { return o.On == g.On && o.Prefix == g.Prefix })
		switch {
		case c.Change == api.AccessGrant && i < 0:
			role.Grants = append(role.Grants, g)
		case c.Change == api.AccessGrant:
			role.Grants[i].Rights |= g.Rights
		case i < 0 || role.Grants[i].Rights&g.Rights == 0:
			return reject(api.CodeNotFound, "the role %s has no grant of %s with this --on and --prefix (idb role list shows its grants)", role.Name, s.namedPermissions(g.Rights))
		default:
			if role.Grants[i].Rights &^= g.Rights; role.Grants[i].Rights == 0 {
				role.Grants = slices.Delete(role.Grants, i, i+1)
			}
		}
	}
	return s.setRole(&SetAccess{AccessRequest: api.AccessRequest{Role: role}})
}

func (s *State) dropRole(name string) *Result {
	i, there := findRole(s.Roles, name)
	if !there {
		return reject(api.CodeNotFound, "there is no role %s of your own", name)
	}
	for j := range s.Users {
		if slices.Contains(s.Users[j].Roles, name) {
			return reject(api.CodeBadRequest, "the role %s is user %s's (change the user's roles first)", name, s.Users[j].Name)
		}
	}
	for j := range s.Providers {
		if p := &s.Providers[j]; slices.ContainsFunc(p.Roles, func(r api.GroupRole) bool { return r.Role == name }) {
			return reject(api.CodeBadRequest, "the provider %s gives the role %s (change it first: idb provider set)", p.Name, name)
		}
	}
	return s.withAccess(s.Users, slices.Delete(slices.Clone(s.Roles), i, i+1))
}

func unknownChange(change api.AccessChange) *Result {
	return reject(api.CodeUnsupported, "this cluster does not know the change %d of users and roles (upgrade it)", change)
}

// withAccess replaces the users and roles, unless no user could administer them afterwards.
func (s *State) withAccess(users []User, roles []api.Role) *Result {
	next := State{Users: users, Roles: roles}
	administered := slices.ContainsFunc(users, func(u User) bool { return !s.isKey(u.Name) && next.Allowed(&u, api.RightUsers, "") })
	switch {
	case administered, len(users)+len(s.Users) == 0:
	case len(s.Users) == 0:
		return reject(api.CodeBadRequest, "from the first user on, nobody else gets in: so it has to administer the others (give it the role admin)")
	default:
		return reject(api.CodeBadRequest, "nobody could administer users any more (first give another user the role admin)")
	}
	s.Users, s.Roles = users, roles
	return &Result{}
}

func badAccessName(what, name string) *Result {
	if name == "" || len(name) > MaxAccessName || strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || strings.ContainsRune(`:,/@"'`, r) }) {
		return reject(api.CodeBadRequest, "a %s cannot be called %q: choose 1 to %d bytes without spaces, quotes, commas and any of / : @", what, name, MaxAccessName)
	}
	return nil
}

func (f *codec) user(u *api.User, c *api.Credentials) {
	f.text(&u.Name)
	f.texts(&u.Roles)
	f.credentials(c)
}

func (f *codec) credentials(c *api.Credentials) {
	f.bytes(&c.Salt)
	number(f, &c.Iterations)
	f.bytes(&c.StoredKey, &c.ServerKey)
}

func (f *codec) role(r *api.Role) {
	f.text(&r.Name)
	each(f, &r.Grants, func(g *api.Grant) {
		number(f, &g.Rights)
		f.text(&g.On, &g.Prefix)
	})
}

// hasAccessControl reports whether codec.access has anything to encode.
func (s *State) hasAccessControl() bool {
	return len(s.Users)+len(s.Roles)+len(s.Providers)+len(s.Ended) > 0 || s.NodeLogin.Password != ""
}

func (f *codec) access(s *State) {
	each(f, &s.Users, func(u *User) { f.user(&u.User, &u.Credentials) })
	each(f, &s.Roles, f.role)
	f.text(&s.NodeLogin.Password)
	f.credentials(&s.NodeLogin.Credentials)
	each(f, &s.Providers, f.provider)
	each(f, &s.Ended, f.session)
}

func (c *SetAccess) fields(f *codec) {
	f.request(&c.RequestID)
	number(f, &c.Change)
	f.user(&c.User, &c.Credentials)
	f.role(&c.Role)
	f.text(&c.Nodes.Password)
	f.credentials(&c.Nodes.Credentials)
	f.provider(&c.Provider)
	all := State{Roles: c.All.Roles, Providers: c.All.Providers}
	for i, u := range c.All.Users {
		all.Users = append(all.Users, User{User: u})
		if i < len(c.All.Credentials) {
			all.Users[i].Credentials = c.All.Credentials[i]
		}
	}
	f.access(&all)
	if f.decoding {
		c.All = api.AccessState{Roles: all.Roles, Providers: all.Providers}
		for _, u := range all.Users {
			c.All.Users = append(c.All.Users, u.User)
			c.All.Credentials = append(c.All.Credentials, u.Credentials)
		}
	}
	if f.section(signOnSection, c.hasSignOn()) {
		f.signOn(c.All.Providers, &c.All.Revoked)
		f.providerSignOn(&c.Provider)
		each(f, &c.All.Directory, f.directoryEntry)
	}
	c.mongoAccess(f)
}

func (c *SetAccess) traits() traits {
	level := levelIf(c.isOfKey() || c.hasSignOn() || c.editsRoles(), Level4)
	level = max(level, levelIf(c.needsLevel5(), Level5))
	return traits{
		kind: kindSetAccess, version: accessVersion, level: level,
		request: &c.RequestID, name: c.name(), grows: true, revises: (*State).accessParts,
	}
}
