package api

// This file has OpenID Connect providers, whose tokens are logins.

// Provider is an OpenID Connect provider. The cluster calls its users NAME:USER, so that none of
// them is taken for a user of the cluster's own.
type Provider struct {
	Name     string
	Issuer   string // its URL, as tokens have it
	Audience string // whom tokens have to be for: the client ID that the cluster has there
	User     string // the claim that names the user; empty: sub
	Groups   string // the claim that lists the user's groups; empty: groups
	Roles    []GroupRole
}

// GroupRole gives a role to the users in a group.
type GroupRole struct {
	Group string // *: all users of the provider
	Role  string
}

// Claims are what a provider's token says of its user.
type Claims struct {
	Groups []string
	Until  uint64 // when it ends, in Unix seconds; 0: there is no token
}
