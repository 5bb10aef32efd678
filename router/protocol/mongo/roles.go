package mongo

import (
	"context"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/catalog"
)

func init() {
	role := shapes{"privileges": array | required, "roles": array | required, "authenticationRestrictions": array}
	registerAccess("createRole", text, role, changeRole(api.AccessSetRole))
	registerAccess("updateRole", text, shapes{"privileges": array, "roles": array, "authenticationRestrictions": array}, changeRole(api.AccessSetRole))
	registerAccess("grantPrivilegesToRole", text, shapes{"privileges": array | required}, changeRole(api.AccessGrant))
	registerAccess("grantRolesToRole", text, shapes{"roles": array | required}, changeRole(api.AccessGrant))
	registerAccess("revokePrivilegesFromRole", text, shapes{"privileges": array | required}, changeRole(api.AccessRevoke))
	registerAccess("revokeRolesFromRole", text, shapes{"roles": array | required}, changeRole(api.AccessRevoke))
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

// roleAttempts bounds how often a command computes a role again because others have changed it.
const roleAttempts = 10

// changeRole makes a command that names a role, and perhaps privileges or roles.
func changeRole(change api.AccessChange) func(context.Context, accessCall, *reply) error {
	return func(ctx context.Context, c accessCall, _ *reply) error {
		err := c.changeRole(ctx, change)
		for i := 1; i < roleAttempts && hasCode(err, api.CodeVersionConflict); i++ {
			var e *api.Error
			c.AccessReply, e = c.engine.Access(ctx, &api.AccessRequest{Change: api.AccessList})
			if e != nil {
				return e
			}
			err = c.changeRole(ctx, change)
		}
		return err
	}
}

func (c accessCall) changeRole(ctx context.Context, change api.AccessChange) (err error) {
	name := roleName(c.db, c.text(c.of))
	old, exists := c.storedRole(name)
	switch _, builtIn := builtInRole(name); {
	case builtIn || c.text(c.of) == "":
		return refuse(codeBadValue, "%s: the role name '%s' is empty, or that of a built-in role", c.of, c.text(c.of))
	case exists && c.of == "createRole":
		return refuse(codeRoleExists, "Role \"%s@%s\" already exists", c.text(c.of), c.db)
	case !exists && c.of != "createRole":
		return refuse(codeRoleNotFound, "Could not find role: %s@%s", c.text(c.of), c.db)
	case change == api.AccessDropRole:
		return c.dropRole(ctx, name)
	case !c.has("privileges") && !c.has("roles"):
		return refuse(codeBadValue, "Must specify at least one field to update in updateRole")
	}
	var given roleDefinition
	given.privileges, err = parsePrivileges(c.get("privileges"))
	if err != nil {
		return err
	}
	given.roles, err = c.roleNames(c.get("roles"))
	if err != nil {
		return err
	}
	req := api.AccessRequest{Change: api.AccessSetRole, Role: api.Role{Name: name}}
	before, defined := definitionOf(&old)
	switch {
	case c.has("privileges") && c.has("roles"): // nothing remains of the old role
	case defined:
		req.Change, req.All.Roles = api.AccessReplaceRole, []api.Role{old}
	default:
		return c.changeGrants(ctx, change, &old, given)
	}
	after := before.changedBy(c.call, given)
	req.Role.Grants, err = after.grants()
	if err == nil && c.level() >= placement.Level5 {
		req.Role.Definition, err = after.encode()
	}
	if err != nil {
		return err
	}
	return c.change(ctx, req)
}

// changeGrants changes a role without a definition, in which inherited privileges cannot be told from its own.
func (c accessCall) changeGrants(ctx context.Context, change api.AccessChange, old *api.Role, given roleDefinition) error {
	if change == api.AccessSetRole || c.of == "revokeRolesFromRole" {
		return refuse(codeBadValue, "%s: idb stores the inherited privileges of this role with its own "+
			"(use updateRole with both privileges and roles)", c.of)
	}
	grants, err := given.grants()
	if err != nil {
		return err
	}
	if change == api.AccessRevoke {
		grants, err = revocable(grants, old.Grants)
		if err != nil {
			return err
		}
	}
	return c.change(ctx, api.AccessRequest{Change: change, Role: api.Role{Name: old.Name, Grants: grants}})
}

// revocable returns the parts of grants that a role has. MongoDB ignores the others.
func revocable(grants, have []api.Grant) (held []api.Grant, err error) {
	for _, g := range grants {
		i := slices.IndexFunc(have, func(o api.Grant) bool { return o.On == g.On && o.Prefix == "" })
		switch {
		case i < 0:
			continue
		case g.Rights&api.RightInsert != 0 && have[i].Rights&api.RightWrite != 0:
			return nil, unmappedAction("update")
		case g.Rights&api.RightWrite != 0:
			g.Rights |= api.RightInsert
		}
		g.Rights &= have[i].Rights
		held = addGrants(held, g)
	}
	return held, nil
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
		definition, _ := definitionOf(&role)
		inherited := roleReferences(definition.roles)
		d = append(d, doc.E{Name: "isBuiltin", Value: builtIn}, doc.E{Name: "roles", Value: inherited},
			doc.E{Name: "inheritedRoles", Value: inherited})
		if c.flag("showPrivileges") {
			d = append(d, doc.E{Name: "privileges", Value: definition.privileges.listed()},
				doc.E{Name: "inheritedPrivileges", Value: definition.inheritedPrivileges().listed()})
		}
		roles = append(roles, c.withRestrictions(d))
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
