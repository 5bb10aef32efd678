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
	// ClientID is the public client of idb login, the dashboard and MongoDB's drivers. Empty: users bring their tokens.
	ClientID string   `wire:"optional" json:",omitempty"`
	Scopes   []string `wire:"optional" json:",omitempty"` // that these logins request, beside openid
	// SCIM is the attribute of provisioned users that equals the User claim. If it is set, only active provisioned
	// users can log in, and the groups in a token count only if Groups is set.
	SCIM string `wire:"optional" json:",omitempty"`
}

// Values of Provider.SCIM.
const (
	SCIMUserName   = "userName"
	SCIMExternalID = "externalId"
)

// DirectoryEntry is a user or a group that a provider has provisioned with SCIM.
type DirectoryEntry struct {
	Provider   string
	Group      bool
	ID         string
	Name       string // a user's userName, or a group's displayName
	ExternalID string
	Status     DirectoryStatus
	Profile    string   // a user's other attributes, as a JSON object
	Members    []string // the IDs of a group's users
}

// DirectoryStatus is a user's attribute "active". A user without it is active.
type DirectoryStatus uint32

// Statuses. Numbers are on disk.
const (
	DirectoryActive   DirectoryStatus = 1
	DirectoryInactive DirectoryStatus = 2
)

// GroupRole gives a role to the users in a group.
type GroupRole struct {
	Group string // *: all users of the provider
	Role  string
}

// Claims are what a provider's token says of its user.
type Claims struct {
	Groups []string
	Until  uint64 // when it ends, in Unix seconds; 0: there is no token
	Values []byte `wire:"optional" json:",omitempty"` // all claims, for access policies: a document in canonical bytes
}

// TokenExpired is the message of CodeNotLoggedIn for a token or an API key that has expired.
const TokenExpired = "invalid token: it has expired (log in with a new token or API key)"
