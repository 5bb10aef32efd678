package placement

import (
	"bytes"
	"crypto/sha1"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// What users and roles can have from Level5 on, for applications that come from MongoDB: @ in a user's name,
// credentials of SCRAM-SHA-1, the insert permission, and the definition of a role.

// maxRoleDefinition bounds api.Role.Definition, in bytes.
const maxRoleDefinition = 256 << 10

// needsLevel5 reports whether a change has one of those.
func (c *SetAccess) needsLevel5() bool {
	hasAt := func(u api.User) bool { return strings.Contains(u.Name, "@") }
	inserts := func(r api.Role) bool {
		return slices.ContainsFunc(r.Grants, func(g api.Grant) bool { return g.Rights&api.RightInsert != 0 })
	}
	return c.hasMongoAccess() || c.Change == api.AccessReplaceRole ||
		c.Change == api.AccessCreateUser && hasAt(c.User) || slices.ContainsFunc(c.All.Users, hasAt) ||
		inserts(c.Role) || slices.ContainsFunc(c.All.Roles, inserts)
}

// namedPermissions returns the permissions that messages and audit records name. An older gateway can propose the
// insert permission below Level5, and all replicas must describe that change as the older ones do.
func (s *State) namedPermissions(permissions api.Rights) api.Rights {
	if s.Level < Level5 {
		return permissions &^ api.RightInsert
	}
	return permissions
}

// badUserName is badAccessName for a user.
func (s *State) badUserName(name string) *Result {
	if s.Level < Level5 {
		return badAccessName("user", name)
	}
	if badAccessName("user", strings.ReplaceAll(name, "@", "_")) != nil {
		const rule = "a user cannot be called %q: choose 1 to %d bytes without spaces, quotes, commas and any of / :"
		return reject(api.CodeBadRequest, rule, name, MaxAccessName)
	}
	return nil
}

func isValidSHA1(c *api.SHA1Credentials) bool {
	return c == nil || len(c.StoredKey) == sha1.Size && len(c.ServerKey) == sha1.Size
}

// replaceRole sets a role whose new grants were computed from the old ones, unless another change came between.
func (s *State) replaceRole(c *SetAccess) *Result {
	if s.Level < Level5 {
		return unknownChange(c.Change)
	}
	have, exists := s.Role(c.Role.Name)
	if !exists || len(c.All.Roles) != 1 || !equalRoles(have, &c.All.Roles[0]) {
		return reject(api.CodeVersionConflict, "the role %s has changed meanwhile (re-read and retry)", c.Role.Name)
	}
	return s.setRole(c)
}

func equalRoles(a, b *api.Role) bool {
	return slices.Equal(a.Grants, b.Grants) && bytes.Equal(a.Definition, b.Definition)
}

// A state or a SetAccess that has credentials of SCRAM-SHA-1 or definitions of roles has a section for them:
//
//	| 157 | for each user: 0, or 1 and the credentials | for each role: its definition |
const mongoAccessSection = 157

func hasDefinition(r api.Role) bool { return len(r.Definition) > 0 }

func hasSHA1(c api.Credentials) bool { return c.SHA1 != nil }

func (c *SetAccess) hasMongoAccess() bool {
	return hasSHA1(c.Credentials) || slices.ContainsFunc(c.All.Credentials, hasSHA1) ||
		hasDefinition(c.Role) || slices.ContainsFunc(c.All.Roles, hasDefinition)
}

func (f *codec) mongoAccess(s *State) {
	found := slices.ContainsFunc(s.Users, func(u User) bool { return hasSHA1(u.Credentials) })
	if !f.section(mongoAccessSection, found || slices.ContainsFunc(s.Roles, hasDefinition)) {
		return
	}
	for i := range s.Users {
		f.sha1(&s.Users[i].Credentials)
	}
	for i := range s.Roles {
		f.bytes(&s.Roles[i].Definition)
	}
}

func (c *SetAccess) mongoAccess(f *codec) {
	if !f.section(mongoAccessSection, c.hasMongoAccess()) {
		return
	}
	f.sha1(&c.Credentials)
	for i := range c.All.Users {
		if i < len(c.All.Credentials) {
			f.sha1(&c.All.Credentials[i])
		} else { // as fields has written it
			f.sha1(&api.Credentials{})
		}
	}
	f.bytes(&c.Role.Definition)
	for i := range c.All.Roles {
		f.bytes(&c.All.Roles[i].Definition)
	}
}

func (f *codec) sha1(c *api.Credentials) {
	present(f, &c.SHA1, func(keys *api.SHA1Credentials) {
		f.bytes(&keys.StoredKey, &keys.ServerKey)
		f.bool(&keys.Only)
	})
}

// wholeUser visits a user at the end of a record.
func (f *codec) wholeUser(u *api.User, c *api.Credentials) {
	f.user(u, c)
	if f.more(hasSHA1(*c)) {
		f.sha1(c)
	}
}

// wholeRole visits a role at the end of a record.
func (f *codec) wholeRole(r *api.Role) {
	f.role(r)
	if f.more(hasDefinition(*r)) {
		f.bytes(&r.Definition)
	}
}
