package mongo

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

const (
	codeUserNotFound = 11
	codeRoleNotFound = 31
	codeRoleExists   = 51002
	codeUserExists   = 51003
)

func init() {
	codeNames[codeUserNotFound], codeNames[codeRoleNotFound] = "UserNotFound", "RoleNotFound"
	user := shapes{"pwd": text, "roles": array, "customData": object, "authenticationRestrictions": array, "mechanisms": array, "digestPassword": flag}
	registerAccess("createUser", text, user, runCreateUser)
	registerAccess("updateUser", text, user, runUpdateUser)
	registerAccess("grantRolesToUser", text, shapes{"roles": array | required}, changeUser(api.AccessGrantRoles))
	registerAccess("revokeRolesFromUser", text, shapes{"roles": array | required}, changeUser(api.AccessRevokeRoles))
	registerAccess("dropUser", text, nil, changeUser(api.AccessDropUser))
	registerAccess("dropAllUsersFromDatabase", anything, nil, runDropAllUsers)
	register("usersInfo", command{run: withAccess(runUsersInfo), fields: shapes{
		"usersInfo": anything, "showCredentials": flag, "showCustomData": flag, "showPrivileges": flag, "showAuthenticationRestrictions": flag, "filter": object,
	}})
}

// accessCall is a command on users or roles, with those that its user may see. The engine decides on every change.
type accessCall struct {
	*call
	*api.AccessReply
}

func withAccess(run func(context.Context, accessCall, *reply) error) func(context.Context, *call, *reply) error {
	return func(ctx context.Context, c *call, r *reply) error {
		if err := checkDatabase(c.db); err != nil && c.db != "$external" {
			return err
		}
		if c.of == "createUser" && strings.Contains(c.db, "@") { // its name would be that of a user of admin
			return refuse(codeBadValue, "a database with @ in its name cannot have users (create the user in admin)")
		}
		list, e := c.engine.Access(ctx, &api.AccessRequest{Change: api.AccessList})
		if e != nil {
			return e
		}
		c.scope = c.s.o.Logins.Scope(&c.conn.who) // as new as the list
		list.Users = slices.DeleteFunc(list.Users, func(u api.User) bool { return api.IsKeyUser(u.Name) })
		return run(ctx, accessCall{c, list}, r)
	}
}

// registerAccess registers a command that changes users or roles. first is the shape of its own field.
func registerAccess(name string, first shape, others shapes, run func(context.Context, accessCall, *reply) error) {
	fields := shapes{name: first | required}
	maps.Copy(fields, others)
	register(name, command{writes: true, fields: fields, run: withAccess(func(ctx context.Context, c accessCall, r *reply) error {
		own := name == "updateUser" && c.userName() == c.conn.who.User // the engine allows only the password
		if !own && !c.scope.Administers(accountName(c.db, c.text(name))) {
			return c.denial(c.db)
		}
		for _, unsupported := range []string{"customData", "authenticationRestrictions"} {
			if c.get(unsupported).Len() > 0 {
				return refuse(codeNotSupported, "%s: %s is not supported", name, unsupported)
			}
		}
		return run(ctx, c, r)
	})})
}

func (c accessCall) denial(db string) error {
	on := db + ".*"
	if accountName(db, "") == "" {
		on = ""
	}
	return refuse(codeUnauthorized, "%s", auth.Denial(c.conn.who.User, api.RightUsers, on).Message)
}

func (c accessCall) change(ctx context.Context, req api.AccessRequest) error {
	req.RequestID = c.s.o.Engine.NewRequestID()
	_, e := c.engine.Access(ctx, &req)
	switch {
	case e == nil:
		return nil
	case e.Code == api.CodeAlreadyExists:
		return refuse(codeUserExists, "User \"%s@%s\" already exists", c.text(c.of), c.db)
	case e.Code == api.CodeNotFound:
		return refuse(codeUserNotFound, "%s", e.Message)
	case e.Code == api.CodeTooManyItems:
		return refuse(codeBadValue, "%s", e.Message)
	}
	return e
}

// userName is idb's name for the user that the command names.
func (c accessCall) userName() string { return accountName(c.db, c.text(c.of)) }

func runCreateUser(ctx context.Context, c accessCall, _ *reply) error {
	if !c.has("roles") || c.text(c.of) == "" {
		return refuse(codeBadValue, "\"createUser\" command requires a user name and a \"roles\" array")
	}
	credentials, err := c.credentials()
	if err != nil {
		return err
	}
	roles, err := c.storeRoles(ctx)
	if err != nil {
		return err
	}
	return c.change(ctx, api.AccessRequest{Change: api.AccessCreateUser, User: api.User{Name: c.userName(), Roles: roles}, Credentials: credentials})
}

func runUpdateUser(ctx context.Context, c accessCall, r *reply) error {
	credentials, err := c.credentials()
	switch {
	case err != nil:
		return err
	case c.has("roles"):
		err = changeUser(api.AccessSetRoles)(ctx, c, r)
	case credentials.None():
		return refuse(codeBadValue, "Must specify at least one field to update in updateUser")
	}
	if err != nil || credentials.None() {
		return err
	}
	err = c.change(ctx, api.AccessRequest{Change: api.AccessSetPassword, User: api.User{Name: c.userName()}, Credentials: credentials})
	if who := &c.conn.who; err == nil && who.User == c.userName() && who.Key != nil { // this connection stays logged in
		who.Key = credentials.StoredKey
	}
	return err
}

// changeUser makes a command that names a user, and perhaps roles.
func changeUser(change api.AccessChange) func(context.Context, accessCall, *reply) error {
	return func(ctx context.Context, c accessCall, _ *reply) (err error) {
		u := api.User{Name: c.userName()}
		if change == api.AccessRevokeRoles {
			u.Roles, err = c.roleNames(c.get("roles"))
		} else {
			u.Roles, err = c.storeRoles(ctx)
		}
		if err != nil {
			return err
		}
		return c.change(ctx, api.AccessRequest{Change: change, User: u})
	}
}

func runDropAllUsers(ctx context.Context, c accessCall, r *reply) error {
	users := slices.DeleteFunc(c.Users, func(u api.User) bool { return !c.inDatabase(u.Name) })
	if i := slices.IndexFunc(users, func(u api.User) bool { return u.Name == c.conn.who.User }); i >= 0 {
		last := len(users) - 1 // the caller is needed to drop the others
		users[i], users[last] = users[last], users[i]
	}
	for _, u := range users {
		if err := c.change(ctx, api.AccessRequest{Change: api.AccessDropUser, User: api.User{Name: u.Name}}); err != nil {
			return err
		}
	}
	r.int32("n", len(users))
	return nil
}

// inDatabase reports whether a user or role belongs to the command's database.
func (c accessCall) inDatabase(account string) bool {
	db, _ := splitAccount(account)
	return db == c.db
}

// references reads names of users or roles: one or an array, each a string or {field: name, db: database}.
func (c accessCall) references(v doc.Raw, field string, join func(db, name string) string) (names []string, err error) {
	if v.Kind() != doc.KindArray && v != nil {
		v = append(doc.AppendArrayHead(nil, 1), v...)
	}
	for it := v.Iter(); it.Next(); {
		db := c.db
		name, ok := it.Value().Str()
		if !ok {
			f, err := fieldsOf(c.of, it.Value(), shapes{field: text | required, "db": text | required})
			if db, name = f.text("db"), f.text(field); err != nil {
				return nil, err
			}
		}
		if err := checkDatabase(db); err != nil && db != "$external" {
			return nil, err
		}
		names = append(names, join(db, name))
	}
	return names, nil
}

func runUsersInfo(_ context.Context, c accessCall, r *reply) error {
	if c.flag("showCredentials") {
		return refuse(codeNotSupported, "usersInfo: showCredentials is not supported (idb backup copies users with their credentials)")
	}
	filter, err := query.ParseFilter(c.checkedMap("filter"), c.options())
	if err != nil {
		return err
	}
	asked, wanted := c.list[0].value, c.inDatabase
	if named(asked, "forAllDBs") {
		wanted = func(string) bool { return true }
	} else if !isNumber(asked) {
		names, err := c.references(asked, "user", accountName)
		if err != nil {
			return err
		}
		wanted = func(name string) bool { return slices.Contains(names, name) }
	}
	var all []doc.Ordered
	for _, u := range c.Users {
		if !wanted(u.Name) {
			continue
		}
		db, name := splitAccount(u.Name)
		d := doc.Ordered{
			{Name: "_id", Value: db + "." + name}, {Name: "user", Value: name}, {Name: "db", Value: db},
			{Name: "roles", Value: roleReferences(u.Roles)}, {Name: "mechanisms", Value: c.storedMechanisms(u.Name)},
		}
		if c.flag("showPrivileges") {
			roles, privileges := c.describeRoles(u.Roles)
			d = append(d, doc.E{Name: "inheritedRoles", Value: roles}, doc.E{Name: "inheritedPrivileges", Value: privileges})
		}
		d = c.withRestrictions(d)
		all = append(all, d)
	}
	users, err := matching(filter, all)
	if err != nil {
		return err
	}
	return r.value("users", pipeline.Array(users))
}

// withRestrictions adds the authentication restrictions of a user or role if they are requested. There are none.
func (c *call) withRestrictions(d doc.Ordered) doc.Ordered {
	if !c.flag("showAuthenticationRestrictions") {
		return d
	}
	return append(d, doc.E{Name: "authenticationRestrictions", Value: []any{}},
		doc.E{Name: "inheritedAuthenticationRestrictions", Value: []any{}})
}

// describeRoles returns the references of roles and of those that they inherit, and their privileges. A role that the
// command's user may not see has only its reference.
func (c *call) describeRoles(names []string) (roles, listed []any) {
	all := slices.Clone(names)
	var list privileges
	for _, name := range names {
		role, ok := c.s.o.Engine.Opts.Placement.View().Role(name)
		if !ok || !c.scope.Administers(name) && !slices.Contains(c.scope.Subject().Roles, name) {
			continue
		}
		d, _ := definitionOf(role)
		all, list = append(all, d.roles...), list.with(d.inheritedPrivileges()...)
	}
	return roleReferences(sorted(all)), list.listed()
}

func runConnectionStatus(_ context.Context, c *call, r *reply) error {
	users, held := []any{}, []string(nil)
	if c.conn.who.User != "" {
		db, name := splitAccount(c.conn.who.User)
		users = append(users, doc.Ordered{{Name: "user", Value: name}, {Name: "db", Value: db}})
	}
	if subject := c.scope.Subject(); subject != nil {
		held = subject.Roles
	}
	roles, privileges := c.describeRoles(held)
	info := doc.Ordered{{Name: "authenticatedUsers", Value: users}, {Name: "authenticatedUserRoles", Value: roles}}
	if c.flag("showPrivileges") {
		info = append(info, doc.E{Name: "authenticatedUserPrivileges", Value: privileges})
	}
	return r.fields(doc.Ordered{{Name: "authInfo", Value: info}})
}
