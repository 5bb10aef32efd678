package placement

import (
	"cmp"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// This file has the OpenID Connect providers. Their users are not in State.Users: their identities and groups come
// from their tokens, or from the directory.

// maxProviders bounds State.Providers.
const maxProviders = 100

// Provider finds a provider.
func (s *State) Provider(name string) (*api.Provider, bool) {
	i, ok := s.findProvider(name)
	if !ok {
		return nil, false
	}
	return &s.Providers[i], true
}

func (s *State) findProvider(name string) (int, bool) {
	return slices.BinarySearchFunc(s.Providers, name, func(p api.Provider, name string) int { return cmp.Compare(p.Name, name) })
}

// TokenUser returns the user that a provider's token names as PROVIDER:USER, with the roles that the groups currently
// map to. It returns nil if the provider does not exist, or if it uses SCIM and has no such active user.
func (s *State) TokenUser(name string, groups []string) *User {
	provider, _, named := strings.Cut(name, ":")
	p, ok := s.Provider(provider)
	if !ok || !named {
		return nil
	}
	if p.SCIM != "" {
		account := s.Account(name)
		if account == nil {
			return nil
		}
		if groups = slices.Clip(groups); p.Groups == "" {
			groups = nil
		}
		for _, g := range s.Directory.Find(Section{p.Name, true}, ByMembership, account.ID) {
			groups = append(groups, g.Name, cmp.Or(g.ExternalID, g.Name))
		}
	}
	u := &User{User: api.User{Name: name}}
	for _, r := range p.Roles {
		if r.Group == "*" || slices.Contains(groups, r.Group) {
			u.Roles = append(u.Roles, r.Role)
		}
	}
	return u
}

// Account returns the active provisioned user that PROVIDER:USER names, or nil.
func (s *State) Account(name string) *Provisioned {
	provider, claim, _ := strings.Cut(name, ":")
	by := ByName
	if p, ok := s.Provider(provider); ok && p.SCIM == api.SCIMExternalID {
		by = ByExternalID
	}
	found := s.Directory.Find(Section{Provider: provider}, by, claim)
	if len(found) != 1 || found[0].Status == api.DirectoryInactive {
		return nil
	}
	return found[0]
}

// LoginProviders returns what a client that has not logged in needs in order to get a token.
func (s *State) LoginProviders() (all []api.Provider) {
	for _, p := range s.Providers {
		if p.ClientID != "" {
			all = append(all, api.Provider{Name: p.Name, Issuer: p.Issuer, Audience: p.Audience, ClientID: p.ClientID, Scopes: p.Scopes})
		}
	}
	return all
}

// GroupsWithRoles returns those groups of a provider's user that currently map to a role.
func (s *State) GroupsWithRoles(name string, groups []string) (some []string) {
	provider, _, _ := strings.Cut(name, ":")
	if p, ok := s.Provider(provider); ok {
		for _, r := range p.Roles {
			if slices.Contains(groups, r.Group) && !slices.Contains(some, r.Group) {
				some = append(some, r.Group)
			}
		}
	}
	return some
}

func (s *State) setProvider(p api.Provider) *Result {
	if bad := badAccessName("provider", p.Name); bad != nil {
		return bad
	}
	if len(s.Users) == 0 {
		return reject(api.CodeBadRequest, "the cluster has no users, and serves everybody (first make one: idb user create NAME --role admin)")
	}
	if !confidentialURL(p.Issuer) || len(p.Issuer) > 2048 {
		return reject(api.CodeBadRequest, "the issuer %q is no https URL (http is for a provider on 127.0.0.1 or localhost)", p.Issuer)
	}
	if p.Audience == "" {
		return reject(api.CodeBadRequest, "whom are the provider's tokens for? Name the client ID that the cluster has there (--audience): others' tokens are refused")
	}
	if len(p.Roles) > maxGrants {
		return reject(api.CodeTooManyItems, "a provider gives at most %d roles", maxGrants)
	}
	for _, r := range p.Roles {
		if _, ok := s.Role(r.Role); !ok {
			return reject(api.CodeNotFound, "there is no role %s (idb role list has all)", r.Role)
		}
	}
	if p.SCIM != "" && p.SCIM != api.SCIMUserName && p.SCIM != api.SCIMExternalID {
		return reject(api.CodeBadRequest, "SCIM cannot match users by %.100q (use userName or externalId)", p.SCIM)
	}
	if len(p.Scopes) > 0 && p.ClientID == "" {
		return reject(api.CodeBadRequest, "scopes are for interactive logins, which need a client ID (--client-id)")
	}
	i, there := s.findProvider(p.Name)
	if there && s.Providers[i].SCIM != p.SCIM {
		for range s.Directory.All(Section{Provider: p.Name}) { // an omitted option must not let deactivated users in
			return reject(api.CodeBadRequest, "the provider %s has provisioned users (keep --scim %s, or drop the provider first)", p.Name, s.Providers[i].SCIM)
		}
	}
	if !there && len(s.Providers) >= maxProviders {
		return reject(api.CodeTooManyItems, "the cluster has %d providers, which is the most", maxProviders)
	}
	s.Providers = slices.Clone(s.Providers)
	if there {
		s.Providers[i] = p
	} else {
		s.Providers = slices.Insert(s.Providers, i, p)
	}
	return &Result{}
}

func (s *State) dropProvider(name string) *Result {
	i, there := s.findProvider(name)
	if !there {
		return reject(api.CodeNotFound, "there is no provider %s (idb provider list has all)", name)
	}
	s.Providers = slices.Delete(slices.Clone(s.Providers), i, i+1)
	s.Directory = s.Directory.clone()
	s.Directory.removeProvider(name)
	return &Result{}
}

// confidentialURL reports whether a URL is safe from tampering in transit: it uses HTTPS or a loopback address.
func confidentialURL(s string) bool {
	if rest, ok := strings.CutPrefix(s, "https://"); ok {
		return rest != "" && rest[0] != '/'
	}
	rest, ok := strings.CutPrefix(s, "http://")
	host, _, _ := strings.Cut(rest, "/")
	for _, own := range []string{"localhost", "127.0.0.1", "[::1]"} {
		if port, is := strings.CutPrefix(host, own); is && ok {
			return port == "" || port[0] == ':' && !strings.Contains(port, "@")
		}
	}
	return false
}

func (f *codec) provider(p *api.Provider) {
	f.text(&p.Name, &p.Issuer, &p.Audience, &p.User, &p.Groups)
	each(f, &p.Roles, func(r *api.GroupRole) { f.text(&r.Group, &r.Role) })
}
