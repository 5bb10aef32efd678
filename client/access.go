package client

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/client/wire"
)

// Users gives the users and the roles that were made, in the order of their names. Roles that are
// built in are in BuiltInRoles.
func (db *DB) Users(ctx context.Context) ([]User, []Role, error) {
	reply, err := db.access(ctx, api.AccessRequest{})
	return slices.DeleteFunc(reply.Users, func(u User) bool { return api.IsKeyUser(u.Name) }), reply.Roles, err
}

// BuiltInRoles are there from the start: admin, operator, owner, reader and writer.
func BuiltInRoles() []Role { return api.BuiltInRoles() }

// CreateUser makes a user. From the first one on, nobody else gets in; it has to be an admin. The
// password does not leave this process.
func (db *DB) CreateUser(ctx context.Context, name, password string, roles ...string) error {
	return db.withPassword(ctx, api.AccessCreateUser, User{Name: name, Roles: roles}, password)
}

// SetPassword changes a user's password. Whoever is logged in has to log in again.
func (db *DB) SetPassword(ctx context.Context, name, password string) error {
	return db.withPassword(ctx, api.AccessSetPassword, User{Name: name}, password)
}

// SetRoles changes a user's roles.
func (db *DB) SetRoles(ctx context.Context, name string, roles ...string) error {
	_, err := db.access(ctx, api.AccessRequest{Change: api.AccessSetRoles, User: User{Name: name, Roles: roles}})
	return err
}

// DropUser removes a user.
func (db *DB) DropUser(ctx context.Context, name string) error {
	_, err := db.access(ctx, api.AccessRequest{Change: api.AccessDropUser, User: User{Name: name}})
	return err
}

// SetRole makes a role, or gives it these grants and no others.
func (db *DB) SetRole(ctx context.Context, r Role) error {
	_, err := db.access(ctx, api.AccessRequest{Change: api.AccessSetRole, Role: r})
	return err
}

// Grant adds rights to a role, which is made if there is none. What others change at the same time stays.
func (db *DB) Grant(ctx context.Context, role string, grants ...Grant) error {
	_, err := db.access(ctx, api.AccessRequest{Change: api.AccessGrant, Role: Role{Name: role, Grants: grants}})
	return err
}

// Revoke takes rights from a role: of its grants on the same collections with the same prefixes.
func (db *DB) Revoke(ctx context.Context, role string, grants ...Grant) error {
	_, err := db.access(ctx, api.AccessRequest{Change: api.AccessRevoke, Role: Role{Name: role, Grants: grants}})
	return err
}

// DropRole removes a role that no user has.
func (db *DB) DropRole(ctx context.Context, name string) error {
	_, err := db.access(ctx, api.AccessRequest{Change: api.AccessDropRole, Role: Role{Name: name}})
	return err
}

// Access gives users, roles and providers in one answer. Who may not administer users gets what is
// about the own user.
func (db *DB) Access(ctx context.Context) (*api.AccessReply, error) {
	reply, err := db.access(ctx, api.AccessRequest{})
	return &reply, err
}

// SetProvider makes or changes an OpenID Connect provider, whose tokens are logins.
func (db *DB) SetProvider(ctx context.Context, p api.Provider) error {
	_, err := db.access(ctx, api.AccessRequest{Change: api.AccessSetProvider, Provider: p})
	return err
}

// DropProvider removes a provider. Who is logged in with its tokens can do nothing more.
func (db *DB) DropProvider(ctx context.Context, name string) error {
	_, err := db.access(ctx, api.AccessRequest{Change: api.AccessDropProvider, Provider: api.Provider{Name: name}})
	return err
}

// LoginProviders returns a cluster's ID and the providers at which a person can get a token. It takes the
// arguments of Dial, but needs no credentials.
func LoginProviders(ctx context.Context, target string, opts ...Option) (cluster string, providers []api.Provider, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		cluster string
		reply   api.LoginReply
	}
	var got atomic.Pointer[result]
	ask := func(ctx context.Context, conn *wire.Conn) error {
		r := &result{cluster: conn.Hello().ClusterID}
		if err := conn.Do(ctx, api.KindLogin, &api.LoginRequest{Mechanism: api.LoginProviders}, &r.reply); err != nil {
			return err
		}
		got.Store(r)
		cancel()
		return context.Canceled // without a login, Dial cannot go on
	}
	_, err = Dial(ctx, target, append(slices.Clip(opts), func(c *config) { c.node = ask })...)
	if r := got.Load(); r != nil {
		return r.cluster, r.reply.Providers, nil
	}
	return "", nil, err
}

// RevokeCertificate makes all nodes reject a client certificate, and close its connections. It cannot be
// undone. Access lists the revoked certificates. It needs cluster level 4.
func (db *DB) RevokeCertificate(ctx context.Context, r api.Revocation) error {
	_, err := db.access(ctx, api.AccessRequest{Change: api.AccessRevokeCertificates, All: api.AccessState{Revoked: []api.Revocation{r}}})
	return err
}

// ExportAccess gives all that lets somebody in, for a copy of the cluster. It has no passwords, but
// what checks them, so keep it as you would keep them.
func (db *DB) ExportAccess(ctx context.Context) (*api.AccessState, error) {
	reply, err := db.access(ctx, api.AccessRequest{Change: api.AccessExport})
	return &api.AccessState{Users: reply.Users, Credentials: reply.Credentials, Roles: reply.Roles, Providers: reply.Providers, Revoked: reply.Revoked, Directory: reply.Directory}, err
}

// RestoreAccess gives a cluster without users those of another one. From then on nobody else gets in.
func (db *DB) RestoreAccess(ctx context.Context, all *api.AccessState) error {
	_, err := db.access(ctx, api.AccessRequest{Change: api.AccessRestore, All: *all})
	return err
}

func (db *DB) withPassword(ctx context.Context, change api.AccessChange, u User, password string) error {
	credentials, err := login.Credentials(u.Name, password)
	if err != nil {
		return err
	}
	_, err = db.access(ctx, api.AccessRequest{Change: change, User: u, Credentials: credentials})
	return err
}

func (db *DB) access(ctx context.Context, req api.AccessRequest) (reply api.AccessReply, err error) {
	req.RequestID = db.NewRequestID()
	return reply, db.control(ctx, "access", api.KindAccess, &req, &reply)
}
