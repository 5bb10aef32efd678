package mongo

import (
	"context"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/catalog"
)

func init() {
	role := shapes{"privileges": array | required, "roles": array | required, "authenticationRestrictions": array}
	registerAccess("createRole", text, role, changeRole(api.AccessSetRole))
	registerAccess("updateRole", text, shapes{"privileges": array, "roles": array, "authenticationRestrictions": array}, changeRole(api.AccessSetRole))
	registerAccess("grantPrivilegesToRole", text, shapes{"privileges": array | required}, changeRole(api.AccessGrant))
	registerAccess("grantRolesToRole", text, shapes{"roles": array | required}, changeRole(api.AccessGrant))
	registerAccess("revokePrivilegesFromRole", text, shapes{"privileges": array | required}, changeRole(api.AccessRevoke))
	registerAccess("dropRole", text, nil, changeRole(api.AccessDropRole))
	registerAccess("dropAllRolesFromDatabase", anything, nil, runDropAllRoles)
	register("rolesInfo", command{run: withAccess(runRolesInfo), fields: shapes{
		"rolesInfo": anything, "showPrivileges": flag, "showBuiltinRoles": flag, "showAuthenticationRestrictions": flag,
	}})
}

// storedRole finds a role that the cluster stores and the command's user may see.
func (c accessCall) storedRole(name string) (api.Role, bool) {
	if i := slices.IndexFunc(c.Roles, func(r api.Role) bool { return r.Name == name }); i >= 0 {
		return c.Roles[i], true
	}
	return api.Role{}, false
}

// roleNames reads the names of roles that exist, and that the command's user administers.
func (c accessCall) roleNames(v doc.Raw) ([]string, error) {
	names, err := c.references(v, "role", roleName)
	for _, name := range names {
		db, short := splitAccount(name)
		_, stored := c.storedRole(name)
		switch _, builtIn := builtInRole(name); {
		case !c.scope.Administers(name):
			return nil, c.denial(db)
		case db == catalog.DefaultDatabase && databaseRoles[short] != 0:
			return nil, errDefaultDatabase
		case !stored && !builtIn:
			return nil, refuse(codeRoleNotFound, "Could not find role: %s@%s", short, db)
		}
	}
	return names, err
}

// storeRoles returns the names of the command's roles, after it has stored the built-in ones that the cluster lacks.
func (c accessCall) storeRoles(ctx context.Context) ([]string, error) {
	names, err := c.roleNames(c.get("roles"))
	for _, name := range names {
		want, builtIn := builtInRole(name)
		switch have, exists := c.s.o.Engine.Opts.Placement.View().Role(name); {
		case !builtIn:
		case !exists:
			err = c.change(ctx, api.AccessRequest{Change: api.AccessSetRole, Role: want})
		case !slices.Equal(have.Grants, want.Grants):
			err = refuse(codeBadValue, "idb's role %s has other permissions than MongoDB's built-in role (idb role list shows them)", name)
		}
		if err != nil {
			return nil, err
		}
	}
	return names, err
}

// grants returns the command's privileges, with those of the roles that it names. idb's roles do not inherit, so
// those must be built in and never change.
func (c accessCall) grants() ([]api.Grant, error) {
	grants, err := parsePrivileges(c.get("privileges"))
	if err != nil {
		return nil, err
	}
	names, err := c.roleNames(c.get("roles"))
	for _, name := range names {
		role, builtIn := builtInRole(name)
		if !builtIn {
			return nil, refuse(codeNotSupported, "a role can inherit only from built-in roles (give its users the role %s too)", name)
		}
		grants = addGrants(grants, role.Grants...)
	}
	return grants, err
}

// changeRole makes a command that names a role, and perhaps privileges.
func changeRole(change api.AccessChange) func(context.Context, accessCall, *reply) error {
	return func(ctx context.Context, c accessCall, _ *reply) error {
		name := roleName(c.db, c.text(c.of))
		old, exists := c.storedRole(name)
		switch _, builtIn := builtInRole(name); {
		case builtIn || c.text(c.of) == "":
			return refuse(codeBadValue, "%s: the role name '%s' is empty, or that of a built-in role", c.of, c.text(c.of))
		case exists && c.of == "createRole":
			return refuse(codeRoleExists, "Role \"%s@%s\" already exists", c.text(c.of), c.db)
		case !exists && c.of != "createRole":
			return refuse(codeRoleNotFound, "Could not find role: %s@%s", c.text(c.of), c.db)
		case c.of == "updateRole" && !(c.has("privileges") && c.has("roles")):
			return refuse(codeBadValue, "updateRole needs both privileges and roles, because idb stores inherited privileges with a role's own")
		case change == api.AccessDropRole:
			return c.dropRole(ctx, name)
		}
		grants, err := c.grants()
		if err != nil {
			return err
		}
		if change == api.AccessRevoke { // MongoDB ignores those that the role lacks
			grants = slices.DeleteFunc(grants, func(g api.Grant) bool {
				return !slices.ContainsFunc(old.Grants, func(o api.Grant) bool { return o.On == g.On && o.Prefix == "" && o.Rights&g.Rights != 0 })
			})
		}
		return c.change(ctx, api.AccessRequest{Change: change, Role: api.Role{Name: name, Grants: grants}})
	}
}

// dropRole takes a role from its users, and then drops it.
func (c accessCall) dropRole(ctx context.Context, name string) error {
	for _, u := range c.Users {
		if slices.Contains(u.Roles, name) {
			if err := c.change(ctx, api.AccessRequest{Change: api.AccessRevokeRoles, User: api.User{Name: u.Name, Roles: []string{name}}}); err != nil {
				return err
			}
		}
	}
	return c.change(ctx, api.AccessRequest{Change: api.AccessDropRole, Role: api.Role{Name: name}})
}

func runDropAllRoles(ctx context.Context, c accessCall, r *reply) error {
	n := 0
	for _, role := range c.Roles {
		if _, builtIn := builtInRole(role.Name); c.inDatabase(role.Name) && !builtIn {
			if err := c.dropRole(ctx, role.Name); err != nil {
				return err
			}
			n++
		}
	}
	r.int32("n", n)
	return nil
}

func runRolesInfo(_ context.Context, c accessCall, r *reply) (err error) {
	var names []string
	if asked := c.list[0].value; isNumber(asked) {
		names = c.rolesOfDatabase(c.flag("showBuiltinRoles"))
	} else if names, err = c.references(asked, "role", roleName); err != nil {
		return err
	}
	roles := []any{}
	for _, name := range names {
		role, builtIn := builtInRole(name)
		if stored, ok := c.storedRole(name); ok {
			role = stored
		} else if !builtIn {
			continue
		}
		db, short := splitAccount(name)
		d := append(doc.Ordered{{Name: "_id", Value: db + "." + short}}, roleReference(name)...)
		d = append(d, doc.E{Name: "isBuiltin", Value: builtIn}, doc.E{Name: "roles", Value: []any{}}, doc.E{Name: "inheritedRoles", Value: []any{}})
		if privileges := privilegesOf(role.Grants); c.flag("showPrivileges") {
			d = append(d, doc.E{Name: "privileges", Value: privileges}, doc.E{Name: "inheritedPrivileges", Value: privileges})
		}
		roles = append(roles, d)
	}
	return r.fields(doc.Ordered{{Name: "roles", Value: roles}})
}

// rolesOfDatabase returns idb's names for the roles of the command's database.
func (c accessCall) rolesOfDatabase(builtInToo bool) []string {
	names := slices.Collect(maps.Keys(clusterRoles))
	for name := range databaseRoles {
		names = append(names, roleName(c.db, name))
	}
	for _, role := range slices.Concat(c.Roles, api.BuiltInRoles()) {
		names = append(names, role.Name)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		_, builtIn := builtInRole(name)
		return !c.inDatabase(name) || builtIn && !builtInToo
	})
}
