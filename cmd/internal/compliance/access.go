package compliance

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

// Access has the permissions and policies that were in force during the period.
type Access struct {
	Section
	Permissions []Permission `json:"permissions,omitempty"`
	Policies    []Policy     `json:"policies,omitempty"`
	Provisioned []Account    `json:"provisioned,omitempty"`
}

// Account is a user that a provider has provisioned with SCIM, as it is when the report is created.
type Account struct {
	Provider string   `json:"provider"`
	Name     string   `json:"name"`
	Active   bool     `json:"active"`
	Groups   []string `json:"groups,omitempty"`
}

// Permission is a grant that a principal had without interruption.
type Permission struct {
	Grant
	Span
}

// Grant is one grant of one role of a principal.
type Grant struct {
	Principal string `json:"principal"`
	Type      string `json:"type"` // "user", "API key", "provider group" or "anonymous"
	Role      string `json:"role,omitempty"`
	Rights    string `json:"permissions"`
	On        string `json:"on"`
	Prefix    string `json:"prefix,omitempty"` // of the document IDs
}

// Policy is a version of a collection's access policy.
type Policy struct {
	Collection string  `json:"collection"`
	Version    uint64  `json:"version"`
	Rules      doc.Raw `json:"rules"`
	Span
}

// during is a value with the part of the period in which it was in force.
type during[T any] struct {
	value T
	Span
}

// accountKey identifies a user, a role or a provider.
type accountKey struct {
	kind api.RevisionKind
	name string
}

// accessHistory has the versions of users, roles and providers in the period. A version is an AccessState
// with one entry.
type accessHistory map[accountKey][]during[api.AccessState]

// historyOf goes back from the current state. Each revision has the version that a change replaced.
func historyOf(now *api.AccessState, revisions []api.Revision, period Span) accessHistory {
	open := map[accountKey]during[api.AccessState]{} // the oldest versions so far, whose start is not known yet
	current := func(kind api.RevisionKind, name string, version api.AccessState) {
		open[accountKey{kind, name}] = during[api.AccessState]{version, period}
	}
	for i, u := range now.Users {
		current(api.RevisionUser, u.Name, api.AccessState{Users: now.Users[i : i+1], Credentials: now.Credentials[i : i+1]})
	}
	for _, role := range slices.Concat(api.BuiltInRoles(), now.Roles) {
		current(api.RevisionRole, role.Name, api.AccessState{Roles: []api.Role{role}})
	}
	for _, p := range now.Providers {
		current(api.RevisionProvider, p.Name, api.AccessState{Providers: []api.Provider{p}})
	}
	history := accessHistory{}
	begin := func(key accountKey, at time.Time) {
		version := open[key]
		if span, ok := version.overlap(Span{at, period.Until}); ok {
			version.Span = span
			history[key] = append(history[key], version)
		}
	}
	for _, r := range slices.Backward(revisions) {
		key, at := accountKey{r.Kind, r.Name}, hlc.Timestamp(r.Time).Time()
		begin(key, at)
		open[key] = during[api.AccessState]{r.Access, Span{period.From, at}}
	}
	for key := range open {
		begin(key, period.From)
	}
	return history
}

// grantsOf returns what a principal could do through a role that it had during a span.
func (h accessHistory) grantsOf(principal, kind, role string, member Span) (all []Permission) {
	for _, version := range h[accountKey{api.RevisionRole, role}] {
		span, ok := member.overlap(version.Span)
		if !ok || len(version.value.Roles) == 0 {
			continue
		}
		for _, g := range version.value.Roles[0].Grants {
			all = append(all, Permission{Grant{principal, kind, role, g.Rights.String(), g.On, g.Prefix}, span})
		}
	}
	return all
}

// permissions joins users, API keys and the groups of providers with their roles.
func (h accessHistory) permissions(period Span) (all []Permission) {
	var guarded []Span // while there were users
	for _, versions := range h {
		for _, v := range versions {
			for i, u := range v.value.Users {
				guarded = append(guarded, v.Span)
				kind, span := "user", v.Span
				if key, isKey := api.KeyOf(&u, &v.value.Credentials[i]); isKey {
					kind = "API key"
					if expires := time.Unix(int64(key.Expires), 0).UTC(); key.Expires != 0 && expires.Before(span.Until) {
						span.Until = expires
					}
				}
				for _, role := range u.Roles {
					all = append(all, h.grantsOf(u.Name, kind, role, span)...)
				}
			}
			for _, p := range v.value.Providers {
				for _, mapping := range p.Roles {
					all = append(all, h.grantsOf(fmt.Sprintf("%s (%s), group %s", p.Name, p.Issuer, mapping.Group), "provider group", mapping.Role, v.Span)...)
				}
			}
		}
	}
	for _, span := range uncovered(period, guarded) {
		all = append(all, Permission{Grant{Principal: "anyone, because there were no users", Type: "anonymous", Rights: "all", On: "*"}, span})
	}
	return merged(all)
}

// uncovered returns the parts of a period that are in none of the spans.
func uncovered(period Span, spans []Span) (rest []Span) {
	slices.SortFunc(spans, func(a, b Span) int { return a.From.Compare(b.From) })
	for _, s := range append(spans, Span{period.Until, period.Until}) {
		if before, ok := period.overlap(Span{period.From, s.From}); ok {
			rest = append(rest, before)
		}
		if s.Until.After(period.From) {
			period.From = s.Until
		}
	}
	return rest
}

// merged sorts permissions, and joins those that an unrelated change has split, such as a new password.
func merged(all []Permission) (joined []Permission) {
	slices.SortFunc(all, func(a, b Permission) int {
		return cmp.Or(cmp.Compare(a.Principal, b.Principal), cmp.Compare(a.Role, b.Role), cmp.Compare(a.On, b.On),
			cmp.Compare(a.Prefix, b.Prefix), cmp.Compare(a.Rights, b.Rights), a.From.Compare(b.From))
	})
	for _, p := range all {
		if n := len(joined); n == 0 || joined[n-1].Grant != p.Grant || p.From.After(joined[n-1].Until) {
			joined = append(joined, p)
		} else if p.Until.After(joined[n-1].Until) {
			joined[n-1].Until = p.Until
		}
	}
	return joined
}

func (r *Report) readAccess(ctx context.Context, db Cluster) {
	now, err := db.ExportAccess(ctx)
	var revisions api.Revisions
	if err == nil {
		revisions, err = db.AccessRevisions(ctx)
	}
	if err == nil && len(now.Credentials) != len(now.Users) { // the cluster showed only the caller's own user
		err = fmt.Errorf("user %s lacks the users permission", now.Users[0].Name)
	}
	if err != nil {
		r.Access.cannotRead("Users and roles", err)
		return
	}
	if known := hlc.Timestamp(revisions.From).Time(); revisions.From == 0 {
		r.Access.gap("The cluster keeps no history of permissions before idb cluster finalize. The current permissions are shown for the whole period.")
	} else if revisions.From > 1 && known.After(r.Period.From) {
		r.Access.gap("The cluster no longer has the history of permissions before %s. Those of that time are shown for the earlier part of the period.", timeText(known))
	}
	r.Access.Permissions = historyOf(now, revisions.List, r.Period).permissions(r.Period)
	r.Access.Provisioned = accountsOf(now.Directory)
}

func accountsOf(directory []api.DirectoryEntry) (all []Account) {
	type member struct{ provider, id string }
	groups := map[member][]string{}
	for _, group := range directory {
		for _, id := range group.Members {
			m := member{group.Provider, id}
			groups[m] = append(groups[m], group.Name)
		}
	}
	for _, u := range directory {
		if !u.Group {
			all = append(all, Account{u.Provider, u.Name, u.Status != api.DirectoryInactive, groups[member{u.Provider, u.ID}]})
		}
	}
	return all
}

func (r *Report) readPolicies(ctx context.Context, db Cluster) {
	all, err := db.Describe(ctx, api.DescribeRequest{Policies: true, PolicyHistory: true})
	if err != nil {
		r.Access.cannotRead("Access policies", err)
	}
	redacted := 0
	for _, d := range all {
		if d.Redacted && d.View == nil {
			redacted++
		}
		versions := slices.DeleteFunc(slices.Concat(d.PolicyHistory, d.Policies), func(p api.Policy) bool { return p.Kind != api.PolicyAccess })
		for i, p := range versions {
			span := Span{hlc.Timestamp(p.Time).Time(), r.Period.Until}
			if i == 0 && p.Version > 1 && span.From.After(r.Period.From) {
				r.Access.gap("The cluster no longer has the access policies of %s before %s.", d.Collection.Name, timeText(span.From))
			}
			if i+1 < len(versions) {
				span.Until = hlc.Timestamp(versions[i+1].Time).Time()
			}
			if span, ok := span.overlap(r.Period); ok && len(p.Body) > 0 {
				r.Access.Policies = append(r.Access.Policies, Policy{d.Collection.Name, p.Version, p.Body, span})
			}
		}
	}
	if redacted > 0 {
		r.Access.cannotRead(fmt.Sprintf("The access policies of %d of the collections", redacted), "they need the read or manage permission")
	}
}
