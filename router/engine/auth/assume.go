package auth

import (
	"cmp"
	"math"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
)

// asksAboutItself reports whether a request checks the access of its own user, which needs no permission.
func asksAboutItself(req *api.AccessRequest, user string) bool {
	q := req.Query
	return req.Change == api.AccessCheck && q != nil && (q.User == "" || q.User == user) && len(q.Roles)+len(q.Groups)+len(q.Claims) == 0
}

// Assume returns the principal that an authorized AccessCheck asks about. It is only for decisions, and must run
// no request.
func (r *Authorizer) Assume(v *placement.View, caller *Principal, req *api.AccessRequest) (*Principal, *api.Error) {
	q := req.Query
	if len(v.Users) == 0 {
		return nil, api.Refuse(api.CodeBadRequest, "the cluster has no users, so it allows everything (create one: idb user create NAME --role admin)")
	}
	if asksAboutItself(req, caller.scope(v).User()) {
		return caller, nil
	}
	if len(q.Claims) > 0 && (doc.Check(q.Claims, doc.Limits{MaxBytes: maxToken, Form: doc.Form2}) != nil || doc.Raw(q.Claims).Kind() != doc.KindMap) {
		return nil, api.Refuse(api.CodeBadRequest, "the claims must be an object of at most %d bytes", maxToken)
	}
	user, known := v.User(q.User)
	if len(q.Roles) > 0 {
		user = &placement.User{User: api.User{Name: q.User, Roles: q.Roles}}
	} else if !known {
		user = v.TokenUser(q.User, q.Groups)
	}
	switch {
	case user == nil:
		return nil, api.Refuse(api.CodeNotFound, "user %.130q does not exist or is not active (name another one, PROVIDER:USER, or its roles)", q.User)
	case len(q.Groups) > 0 && (known || len(q.Roles) > 0):
		return nil, api.Refuse(api.CodeBadRequest, "groups give roles only to a provider's user, and not together with roles")
	}
	for _, role := range q.Roles {
		if _, ok := v.Role(role); !ok {
			return nil, api.Refuse(api.CodeNotFound, "role %.130q does not exist (idb role list shows all)", role)
		}
	}
	return &Principal{assumed: user, who: Identity{User: user.Name, Claims: api.Claims{Until: math.MaxInt64, Values: withUserClaim(v, q)}}}, nil
}

// withUserClaim returns a query's claims, and the one that names a provider's user, which every token has.
func withUserClaim(v *placement.View, q *api.AccessQuery) doc.Raw {
	provider, name, isQualified := strings.Cut(q.User, ":")
	p, ok := v.Provider(provider)
	if !isQualified || !ok {
		return q.Claims
	}
	given := doc.Raw(q.Claims)
	if len(given) == 0 {
		given = doc.EmptyMap()
	}
	claim := cmp.Or(p.User, "sub")
	if _, isGiven := doc.Field(given, claim); isGiven {
		return given
	}
	claims := doc.AppendMapHead(nil, given.Len()+1)
	for it := given.Iter(); it.Next(); {
		claims = append(doc.AppendText(claims, it.Key()), it.Value()...)
	}
	return doc.AppendString(doc.AppendString(claims, claim), name)
}
