package auth

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
)

// Scope is a user's permissions at one moment. A read that delivers several batches records its scope
// when it begins, and compares it with the current one before each batch: the batch may hold documents
// that were fetched earlier. The zero Scope allows nothing.
type Scope struct {
	all  bool // the cluster has no users, or a node acts for itself
	view *placement.View
	user *placement.User // nil: not logged in

	claims *api.Claims // nil: the user has no token
}

// Scope returns the current permissions of a login.
func (l *Logins) Scope(who *Identity) Scope {
	if !l.Needed() {
		return Scope{all: true}
	}
	v := l.view()
	return Scope{view: v, user: who.In(v), claims: who.claims()}
}

// claims returns a copy of the token's claims, or nil.
func (i *Identity) claims() *api.Claims {
	if i.Claims.Until == 0 {
		return nil
	}
	return new(i.Claims)
}

// ScopeOf returns the current permissions of a connection. A nil connection is another node's.
func (r *Authorizer) ScopeOf(caller *Principal) Scope {
	return caller.scope(r.Opts.Placement.View())
}

func (c *Principal) scope(v *placement.View) Scope {
	if c == nil || len(v.Users) == 0 {
		return Scope{all: true}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s := Scope{view: v}
	if s.user, s.all = c.userLocked(v); s.user != nil && s.user.Name == c.who.User {
		s.claims = c.who.claims()
	}
	return s
}

// Has reports whether the scope has a permission on a whole collection, or on the cluster if the name is
// empty. A user whom an access policy restricts has none on that collection, and cannot read the cluster.
func (s Scope) Has(rights api.Rights, collection string) bool {
	if collection != "" && s.Restricted(collection) || placement.IsLinkCollection(collection) && s.Restricted("") {
		rights &^= api.RightRead | api.RightInsert | api.RightWrite | api.RightManage
	} else if collection == "" && rights&api.RightRead != 0 && s.Restricted("") {
		rights &^= api.RightRead
	}
	return s.all || s.user != nil && s.view.Allowed(s.user, rights, collection)
}

// MayInsert reports whether the scope's grants allow inserts with any ID. An access policy may still deny them.
func (s Scope) MayInsert(collection string) bool {
	return s.all || s.user != nil && s.view.Allowed(s.user, api.RightInsert, collection)
}

// SeesDefinitions reports whether the scope may list the indexes of a collection or the pipeline of a view.
func (s Scope) SeesDefinitions(name string) bool {
	if _, rules := s.policyRules(name); rules != nil && len(rules.Roles) == 0 {
		return false
	}
	return s.Has(api.RightManage, name) || len(s.Readable(name)) > 0
}

// User is the user's name. It is empty if the cluster has no users.
func (s Scope) User() string {
	if s.user == nil {
		return ""
	}
	return s.user.Name
}

// SameCredentials reports whether two scopes are of one user with one password. Each password has its own salt, so
// this is false for a user that was dropped and created again.
func (s Scope) SameCredentials(other Scope) bool {
	if s.user == nil || other.user == nil {
		return false
	}
	return s.user.Name == other.user.Name && bytes.Equal(s.user.Credentials.Salt, other.user.Credentials.Salt)
}

// Readable returns the ID prefixes that the scope may read, in order. The empty prefix stands for all IDs.
func (s Scope) Readable(collection string) []string {
	switch {
	case s.all:
		return []string{""}
	case s.user == nil:
		return nil
	}
	of, _, _ := unique.Named(collection)
	return s.view.Prefixes(s.user, api.RightRead, of)
}

// Covers returns an error unless s may read every document of a collection that before could read. An
// empty name stands for all collections.
func (s Scope) Covers(before Scope, collection string) *api.Error {
	if e := s.Permits(before, collection); e != nil {
		return e
	}
	if name, rules := s.policyRules(collection); rules.LimitsReads() && !rules.ReadsAlike(before.Rules(name)) {
		return api.Refuse(api.CodeNotAllowed, "permission denied: the rules of user %s in %s changed while the query was open (run it again)", s.user.Name, name)
	}
	return nil
}

// Permits is Covers without access policies.
func (s Scope) Permits(before Scope, collection string) *api.Error {
	if !s.all && s.user == nil {
		return errNotLoggedIn
	}
	now := s.Readable(collection)
	if slices.ContainsFunc(before.Readable(collection), func(p string) bool { return !beginsWithOne(p, now) }) {
		return api.Refuse(api.CodeNotAllowed, "permission denied: user %s lost read permissions on %s while the query was open (run it again)", s.user.Name, cmp.Or(collection, "the cluster"))
	}
	return nil
}

// ReadDigest identifies what the scope may read of a collection, for a response that is stored. It is empty if
// that is nothing.
func (s Scope) ReadDigest(collection string) string {
	if len(s.Readable(collection)) == 0 {
		return ""
	}
	sum := sha256.Sum256([]byte(s.Rules(collection).ReadIdentity()))
	return hex.EncodeToString(sum[:16])
}

// CoversDigest reports whether the scope may read all that a ReadDigest stands for.
func (s Scope) CoversDigest(digest, collection string) bool {
	now := s.ReadDigest(collection)
	return digest == "" || digest == now || now != "" && !s.Rules(collection).LimitsReads()
}

// StillAllowed returns an error if a connection has lost a permission that a request may have used.
func (r *Authorizer) StillAllowed(caller *Principal, before Scope, req api.Message) *api.Error {
	now := r.ScopeOf(caller)
	if now == before {
		return nil
	}
	name, _ := collectionOf(req)
	return now.Covers(before, name)
}
