package api

import (
	"fmt"
	"slices"
	"strings"
)

// This file has users, their roles, and how a connection says who it is.

// Rights are what somebody may do, as a set of bits.
type Rights uint32

// Rights. Numbers are part of the protocol and on disk.
const (
	RightRead    Rights = 1 << 0 // read documents, their history and their changes
	RightWrite   Rights = 1 << 1 // write and delete documents
	RightManage  Rights = 1 << 2 // create, change and drop collections and indexes
	RightOperate Rights = 1 << 3 // see and change nodes, leaders, settings and copies, end others' work
	RightUsers   Rights = 1 << 4 // see and change users and roles
	RightMonitor Rights = 1 << 5 // see metrics, and others' transactions and queries; who may operate may too
	RightAudit   Rights = 1 << 6 // see the audit log, and say what is recorded

	RightProvision Rights = 1 << 7 // see and change the users and groups of providers with SCIM
	RightReplicate Rights = 1 << 8 // pull all changes over a link, regardless of access policies
	RightExecute   Rights = 1 << 9 // call the functions and procedures of plugins; the grant is on names of plugins

	RightInsert Rights = 1 << 10 // insert documents, without changing or deleting any; RightWrite includes it

	allRights = RightRead | RightWrite | RightManage | RightOperate | RightUsers | RightMonitor | RightAudit | RightProvision | RightReplicate | RightExecute
)

var rightNames = []struct {
	right Rights
	name  string
}{
	{RightRead, "read"}, {RightWrite, "write"}, {RightManage, "manage"}, {RightOperate, "operate"},
	{RightUsers, "users"}, {RightMonitor, "monitor"}, {RightAudit, "audit"}, {RightProvision, "provision"},
	{RightReplicate, "replicate"}, {RightExecute, "execute"}, {RightInsert, "insert"},
}

// AllRights are the rights one by one.
func AllRights() (all []Rights) {
	for _, n := range rightNames {
		all = append(all, n.right)
	}
	return all
}

// String lists the rights: "read,write".
func (r Rights) String() string {
	var names []string
	for _, n := range rightNames {
		if r&n.right != 0 {
			names = append(names, n.name)
		}
	}
	return strings.Join(names, ",")
}

// ParseRights reads what String writes.
func ParseRights(s string) (r Rights, err error) {
	for name := range strings.SplitSeq(s, ",") {
		i := slices.IndexFunc(rightNames, func(n struct {
			right Rights
			name  string
		}) bool {
			return n.name == strings.TrimSpace(name)
		})
		if i < 0 {
			return 0, fmt.Errorf("unknown permission %q (use read, insert, write, manage, operate, users, "+
				"monitor, audit, provision, replicate or execute)", strings.TrimSpace(name))
		}
		r |= rightNames[i].right
	}
	return r, nil
}

// Grant gives rights on some collections.
type Grant struct {
	Rights Rights
	On     string // a collection's name; shop.* is all whose names begin with "shop."; * is all, and the cluster
	Prefix string // only on documents whose IDs begin so; empty: on all. It is for read and write
}

// Covers says whether the grant is on a collection; empty: on the cluster.
func (g *Grant) Covers(collection string) bool {
	if before, ok := strings.CutSuffix(g.On, "*"); ok {
		return before == "" || collection != "" && strings.HasPrefix(collection, before)
	}
	return g.On == collection
}

// Role is a name for grants.
type Role struct {
	Name   string
	Grants []Grant
	// Definition has the privileges and the inherited roles as a MongoDB client gave them. It grants nothing, and a
	// change of single grants removes it.
	Definition []byte `wire:"optional" json:",omitempty"`
}

// BuiltInRoles are there from the start and cannot be changed.
func BuiltInRoles() []Role {
	all := func(name string, r Rights) Role { return Role{Name: name, Grants: []Grant{{Rights: r, On: "*"}}} }
	return []Role{
		all("admin", allRights),
		all("auditor", RightAudit),
		all("monitor", RightMonitor),
		all("operator", RightOperate),
		all("owner", RightRead|RightWrite|RightManage),
		all("reader", RightRead),
		all("writer", RightRead|RightWrite),
	}
}

// User is somebody who may log in.
type User struct {
	Name  string
	Roles []string
}

// Credentials let a server check a password that it does not know: those of SCRAM-SHA-256.
type Credentials struct {
	Salt       []byte
	Iterations uint32
	StoredKey  []byte
	ServerKey  []byte
	// SHA1 lets older MongoDB drivers log in. Nil: the user has no such credentials.
	SHA1 *SHA1Credentials `wire:"optional" json:",omitempty"`
}

// SHA1Credentials are those of MongoDB's SCRAM-SHA-1, with the salt and the iterations of their Credentials.
type SHA1Credentials struct {
	StoredKey []byte
	ServerKey []byte
	Only      bool // the password of SCRAM-SHA-256 is random, and nobody knows it
}

// None says that there are none.
func (m *Credentials) None() bool { return len(m.StoredKey) == 0 }

// AccessChange is what an AccessRequest does.
type AccessChange uint32

// Changes.
const (
	AccessList         AccessChange = 0 // nothing
	AccessCreateUser   AccessChange = 1
	AccessSetPassword  AccessChange = 2 // Credentials; everybody may change the own ones
	AccessSetRoles     AccessChange = 3 // of User
	AccessDropUser     AccessChange = 4
	AccessSetRole      AccessChange = 5 // makes or changes Role
	AccessDropRole     AccessChange = 6
	AccessSetProvider  AccessChange = 7 // makes or changes Provider
	AccessDropProvider AccessChange = 8
	AccessExport       AccessChange = 9  // nothing; the answer has credentials too, for a copy of the cluster
	AccessRestore      AccessChange = 10 // takes All, if the cluster has no users
	AccessGrant        AccessChange = 11 // adds Role's grants to those that it has; makes the role if there is none
	AccessRevoke       AccessChange = 12 // takes Role's grants from it
	AccessCreateKey    AccessChange = 13 // User and Credentials, as Key.Generate returns them
	AccessRevokeKey    AccessChange = 14 // of User
	AccessCheck        AccessChange = 15 // nothing; the reply has the Decision on Query

	AccessRevokeCertificates AccessChange = 16 // adds All.Revoked to the revoked client certificates

	AccessGrantRoles  AccessChange = 17 // adds User's roles to those that the user has
	AccessRevokeRoles AccessChange = 18 // takes them away
	AccessReplaceRole AccessChange = 19 // AccessSetRole, if the role still equals the one in All.Roles
)

// AccessState is all that lets somebody in. Credentials are in the order of Users.
type AccessState struct {
	Users       []User
	Credentials []Credentials
	Roles       []Role
	Providers   []Provider
	Revoked     []Revocation     `wire:"optional" json:",omitempty"`
	Directory   []DirectoryEntry `wire:"optional" json:",omitempty"`
}

// None reports whether there is nothing to back up or restore.
func (m *AccessState) None() bool {
	return len(m.Users)+len(m.Roles)+len(m.Providers)+len(m.Revoked) == 0
}

// Revocation names a client certificate that nodes reject.
type Revocation struct {
	Serial string // in lowercase hexadecimal, without leading zeros
	Client string // whom the certificate names, for people; it may be empty
}

// AccessRequest asks for users, roles and providers, after one of them was changed; under one RequestID,
// once.
type AccessRequest struct {
	Change      AccessChange
	User        User
	Credentials Credentials
	Role        Role
	RequestID   RequestID
	Provider    Provider
	All         AccessState
	Query       *AccessQuery `wire:"optional"` // of AccessCheck
}

// AccessReply has users, roles and providers in the order of their names, without the roles that
// are built in. Who may not administer users gets only what is about the own user.
type AccessReply struct {
	Users       []User
	Roles       []Role
	Providers   []Provider
	Credentials []Credentials    // of Users, if an AccessExport asked for them
	Revisions   Revisions        `wire:"optional"` // of users, roles and providers, likewise
	Keys        []Key            `wire:"optional"` // the API keys among Users
	Decision    *AccessDecision  `wire:"optional"` // of AccessCheck
	Revoked     []Revocation     `wire:"optional"` // by serial number
	Directory   []DirectoryEntry `wire:"optional"` // if an AccessExport asked for it
}

// Ways to log in.
const (
	LoginSCRAM = "SCRAM-SHA-256" // Payload has the messages of RFC 7677
	LoginToken = "BEARER"        // Payload is an API key, or a token of an OpenID Connect provider
	// LoginProviders logs nobody in. The reply has the providers at which a person can get a token.
	LoginProviders = "PROVIDERS"
)

// NodeUser is whom nodes log in as, to do at other nodes what their clients ask for.
const NodeUser = "idb:node"

// LoginRequest is a step of a login, which holds for the connection.
type LoginRequest struct {
	Mechanism string
	Payload   []byte
	As        string // of NodeUser: for which user it acts; empty: for itself
	Claims    Claims // of NodeUser: what the token of As says
}

// LoginReply is the server's answer to a step.
type LoginReply struct {
	Payload []byte
	Done    bool   // the connection is the user's
	Until   uint64 // when the login ends, in Unix seconds; 0: with the connection
	// Providers are those with a client ID, without their claims and roles.
	Providers []Provider `wire:"optional"`
}
