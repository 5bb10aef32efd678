package placement

import (
	"cmp"
	"regexp"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

const maxRevocations = 65_000

var serialNumber = regexp.MustCompile(`^(0|[1-9a-f][0-9a-f]{0,63})$`)

// IsRevoked reports whether the client certificate with a serial number is revoked.
func (s *State) IsRevoked(serial string) bool {
	_, found := s.findRevocation(serial)
	return found
}

func (s *State) findRevocation(serial string) (int, bool) {
	return slices.BinarySearchFunc(s.Revoked, serial, func(r api.Revocation, serial string) int { return cmp.Compare(r.Serial, serial) })
}

// revoke adds certificates to the list. One that is already revoked stays as it is.
func (s *State) revoke(all ...api.Revocation) *Result {
	next := slices.Clone(s.Revoked)
	for _, r := range all {
		if !serialNumber.MatchString(r.Serial) || len(r.Client) > MaxAccessName {
			return reject(api.CodeBadRequest, "invalid revocation: a serial number has 1 to 64 lowercase hexadecimal digits without leading zeros, and a client's name at most %d bytes", MaxAccessName)
		}
		if !s.IsRevoked(r.Serial) {
			next = append(next, r)
		}
	}
	if len(next) > maxRevocations {
		return reject(api.CodeTooManyItems, "the cluster has %d revoked certificates, which is the limit", maxRevocations)
	}
	slices.SortStableFunc(next, func(a, b api.Revocation) int { return cmp.Compare(a.Serial, b.Serial) })
	s.Revoked = next
	return &Result{}
}

// What Level4 adds to access control follows the released fields, in a state and in a SetAccess:
//
//	| 103 | for each provider: client ID, scopes, SCIM | revocations |
const signOnSection = 103

// needsLevel4 reports whether a provider has a setting that older builds cannot store.
func needsLevel4(p api.Provider) bool { return p.ClientID != "" || len(p.Scopes) > 0 || p.SCIM != "" }

func hasSignOn(providers []api.Provider, revoked []api.Revocation) bool {
	return len(revoked) > 0 || slices.ContainsFunc(providers, needsLevel4)
}

// hasSignOn reports whether a command, which may be nil, has such a section.
func (c *SetAccess) hasSignOn() bool {
	return c != nil && (c.Change == api.AccessRevokeCertificates || needsLevel4(c.Provider) || len(c.All.Directory) > 0 || hasSignOn(c.All.Providers, c.All.Revoked))
}

func (f *codec) signOnOf(s *State) {
	if f.section(signOnSection, hasSignOn(s.Providers, s.Revoked)) {
		f.signOn(s.Providers, &s.Revoked)
	}
}

// signOn visits the section that completes the providers.
func (f *codec) signOn(providers []api.Provider, revoked *[]api.Revocation) {
	for i := range providers {
		f.providerSignOn(&providers[i])
	}
	each(f, revoked, func(r *api.Revocation) { f.text(&r.Serial, &r.Client) })
}

func (f *codec) providerSignOn(p *api.Provider) {
	f.text(&p.ClientID)
	f.texts(&p.Scopes)
	f.text(&p.SCIM)
}
