package auth

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
)

// Subject returns the user for whom policies are bound, or nil if the scope allows everything.
func (s Scope) Subject() *access.Subject {
	switch {
	case s.all:
		return nil
	case s.user == nil:
		return &access.Subject{}
	case s.claims == nil:
		return &access.Subject{User: s.user.Name, Roles: s.user.Roles}
	}
	return &access.Subject{User: s.user.Name, Roles: s.user.Roles, Claims: s.claims.Values}
}

// Rules returns what restricts the scope within a collection, or nil. It does not check permissions.
func (s Scope) Rules(collection string) *access.Rules {
	if s.all || s.view == nil {
		return nil
	}
	c, _ := s.view.Collection(collection)
	return access.Bind(s.view, collection, c, s.Subject())
}

// RulesOfName is Rules, or else those that the next collection of a name will have.
func (s Scope) RulesOfName(name string) *access.Rules {
	if s.all || s.view == nil {
		return nil
	}
	return access.Bind(s.view, name, s.view.Protection(name), s.Subject())
}

// policyRules is Rules if the collection's access policy restricts the scope, and otherwise nil. For an
// empty name it returns those of any such collection.
func (s Scope) policyRules(collection string) (name string, rules *access.Rules) {
	if s.all || s.view == nil {
		return "", nil
	}
	if collection == "" {
		for c := range s.view.Collections.WithAccessPolicy() {
			if rules := s.Rules(c.Name); rules != nil && rules.Policy {
				return c.Name, rules
			}
		}
	} else if c, ok := s.view.Collection(collection); ok && c.Policy(api.PolicyAccess) != nil {
		if rules := s.Rules(collection); rules != nil && rules.Policy {
			return collection, rules
		}
	}
	return "", nil
}

// Restricted reports whether an access policy restricts the scope in a collection, or in any if the name is empty.
func (s Scope) Restricted(collection string) bool {
	_, rules := s.policyRules(collection)
	return rules != nil
}

// Denial is the error for a scope that lacks some permissions on a whole collection. It names an access policy that
// withholds them.
func (s Scope) Denial(rights api.Rights, collection string) *api.Error {
	if collection != "" && s.user != nil && s.Restricted(collection) && len(s.view.Prefixes(s.user, rights, collection)) > 0 {
		return api.Refuse(api.CodeNotAllowed, "permission denied: the access policy of %s restricts user %s, and this operation needs the whole collection",
			collection, s.User())
	}
	return Denial(s.User(), rights, collection)
}

// denyDatabaseFeed returns an error if a request is a feed of a database in which an access policy restricts the scope.
func (s Scope) denyDatabaseFeed(req api.Message) *api.Error {
	q, ok := req.(*api.WatchRequest)
	if !ok || q.Collection != "" || q.Database == "" {
		return nil
	}
	for c := range s.view.Collections.WithAccessPolicy() {
		if api.DatabaseOf(c.Name) == q.Database && s.Restricted(c.Name) && len(s.Readable(c.Name)) > 0 {
			return s.Denial(api.RightRead, c.Name)
		}
	}
	return nil
}

// checkPolicy denies what a permission allows and an access policy does not. It reports whether a policy
// restricts the scope.
func (s Scope) checkPolicy(policyAware bool, req api.Message, n requirement) (restricted bool, e *api.Error) {
	if n.on == "" && n.rights&api.RightRead == 0 {
		return false, nil
	}
	of, _, entries := unique.Named(n.on)
	if api.IsBookkeeping(of) || api.IsTemporary(of) {
		if name, rules := s.policyRules(""); rules != nil {
			return true, api.Refuse(api.CodeNotAllowed, "permission denied: the access policy of %s restricts user %s, and %s can have data of any collection", name, s.user.Name, of)
		}
	}
	name, rules := s.policyRules(of)
	if q, ok := req.(*api.AlterRequest); ok && rules == nil && n.on == q.Name {
		name, rules = q.Name, s.retainedRules(q)
	}
	switch {
	case rules == nil:
		return false, nil
	case len(rules.Roles) == 0:
		return true, api.Refuse(api.CodeNotAllowed, "permission denied: the access policy of %s has no rule for the roles of user %s (add one to the policy)", name, s.user.Name)
	case !policyAware || n.rights == api.RightManage || n.on == "" || entries || manages(req):
		return true, api.Refuse(api.CodeNotAllowed, "permission denied: the access policy of %s restricts user %s, and this request needs the whole collection", name, s.user.Name)
	}
	if q, ok := req.(*api.IndexesRequest); ok {
		q.Progress = false // progress counts all documents
	}
	return true, checkUpdates(rules, name, req)
}

// checkUpdates checks the update operators that a request applies to a collection.
func checkUpdates(rules *access.Rules, collection string, req api.Message) *api.Error {
	var items []api.WriteItem
	switch q := req.(type) {
	case *api.FindRequest:
		return rules.CheckUpdate(q.Update)
	case *api.WriteRequest:
		items = q.Items
	case *api.CommitRequest:
		for _, c := range q.Collections {
			if c.Name == collection {
				items = append(items, c.Writes...)
			}
		}
	}
	for _, item := range items {
		if item.Op != api.OpUpdate && item.Op != api.OpUpsert {
			continue
		}
		if e := rules.CheckUpdate(item.Body); e != nil {
			return e
		}
	}
	return nil
}

// CheckUpdate is Rules.CheckUpdate for an update that the gateway evaluates, and sends on as a replacement.
func (s Scope) CheckUpdate(collection string, update doc.Raw) *api.Error {
	if len(update) == 0 {
		return nil
	}
	_, rules := s.policyRules(collection)
	return rules.CheckUpdate(update)
}

// retainedRules returns the rules of a policy that restricts the scope in a dropped collection which a request
// undrops or purges, or nil. Under a new name, another role could exempt the user. A policy that a name has kept
// restricts all changes in the same way.
func (s Scope) retainedRules(q *api.AlterRequest) *access.Rules {
	if kept := s.view.Protection(q.Name); kept != nil && kept.ID == 0 && manages(q) {
		if rules := access.Bind(s.view, q.Name, kept, s.Subject()); rules != nil && rules.Policy {
			return rules
		}
	}
	if q.Action != api.AlterUndrop && q.Action != api.AlterPurge {
		return nil
	}
	for c := range s.view.Collections.Retained() {
		if c.Name != q.Name || q.Number != 0 && c.ID != placement.CollectionID(q.Number) {
			continue
		}
		if rules := access.Bind(s.view, c.Name, c, s.Subject()); rules != nil && rules.Policy {
			return rules
		}
	}
	return nil
}

// manages reports whether a request changes the catalog. A rename or a clone also moves documents or definitions
// to a name with other permissions.
func manages(req api.Message) bool {
	q, ok := req.(*api.AlterRequest)
	return ok && q.Action != api.AlterCreateImplicitly
}

type rulesKey struct{}

// WithRules makes the reads that have no caller apply some rules.
func WithRules(ctx context.Context, rules *access.Rules) context.Context {
	return context.WithValue(ctx, rulesKey{}, rules)
}

// ReadRules returns the rules of an authorized read. The executor calls it with the collection that it has
// found, which may be newer than the one that Authorize saw, or have another name by now. c may be nil.
func ReadRules(ctx context.Context, caller *Principal, v *placement.View, name string, c *placement.Collection) (*access.Rules, *api.Error) {
	if caller == nil {
		rules, _ := ctx.Value(rulesKey{}).(*access.Rules)
		return rules, nil
	}
	s := caller.scope(v)
	rules := access.Bind(v, name, c, s.Subject())
	switch {
	case s.all, name == api.SessionRecords && caller.IsNode():
	case s.user == nil:
		return nil, errNotLoggedIn
	case len(s.Readable(name)) == 0: // revoked since Authorize, perhaps with its prefixes
		return nil, Denial(s.user.Name, api.RightRead, name)
	}
	return rules, nil
}
