package mongo

import (
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// roleDefinition is a role as MongoDB's commands describe it. The cluster checks only the grants that follow from
// it, and stores it in api.Role.Definition for listings and later changes. The roles that it inherits are built in,
// so their grants never change.
type roleDefinition struct {
	privileges privileges
	roles      []string // by their names in idb
}

// definitionOf returns the definition of a role. If the role has none, or one that does not result in its grants,
// stored is false and the privileges describe the grants.
func definitionOf(role *api.Role) (d roleDefinition, stored bool) {
	d, err := decodeDefinition(role.Definition)
	if err == nil {
		grants, err := d.grants()
		if err == nil && slices.Equal(grants, role.Grants) {
			return d, true
		}
	}
	return roleDefinition{privileges: privilegesOf(role.Grants)}, false
}

// decodeDefinition is the inverse of encode. A native client can store any bytes.
func decodeDefinition(raw doc.Raw) (d roleDefinition, err error) {
	if err := doc.Check(raw, doc.Limits{Form: doc.Form2}); err != nil {
		return d, err
	}
	f, err := fieldsOf("role", raw, shapes{"privileges": array | required, "roles": array | required})
	if err != nil {
		return d, err
	}
	for it := f.get("roles").Iter(); it.Next(); {
		name, _ := it.Value().Str()
		d.roles = append(d.roles, name)
	}
	d.privileges, err = parsePrivileges(f.get("privileges"))
	return d, err
}

func (d roleDefinition) encode() (doc.Raw, error) {
	roles := append([]string{}, d.roles...)
	return doc.Form2.Marshal(doc.Ordered{{Name: "privileges", Value: d.privileges.listed()}, {Name: "roles", Value: roles}})
}

// grants returns those of the privileges and of the inherited roles.
func (d roleDefinition) grants() ([]api.Grant, error) {
	grants, err := d.privileges.grants()
	if err != nil {
		return nil, err
	}
	for _, name := range d.roles {
		role, builtIn := builtInRole(name)
		if !builtIn {
			return nil, refuse(codeNotSupported, "a role can inherit only from built-in roles (give its users the role %s too)", name)
		}
		grants = addGrants(grants, role.Grants...)
	}
	return grants, nil
}

// inheritedPrivileges returns the role's own privileges and those of the roles that it inherits.
func (d roleDefinition) inheritedPrivileges() privileges {
	all := d.privileges
	for _, name := range d.roles {
		role, _ := builtInRole(name)
		all = all.with(privilegesOf(role.Grants)...)
	}
	return all
}

// changedBy returns the definition after a command that has given some privileges or roles.
func (d roleDefinition) changedBy(c *call, given roleDefinition) roleDefinition {
	switch c.of {
	case "grantPrivilegesToRole", "grantRolesToRole":
		d.privileges = d.privileges.with(given.privileges...)
		d.roles = slices.Concat(d.roles, given.roles)
	case "revokePrivilegesFromRole", "revokeRolesFromRole":
		d.privileges = d.privileges.without(given.privileges)
		d.roles = slices.DeleteFunc(slices.Clone(d.roles), func(name string) bool { return slices.Contains(given.roles, name) })
	default:
		if c.has("privileges") {
			d.privileges = given.privileges
		}
		if c.has("roles") {
			d.roles = given.roles
		}
	}
	d.roles = sorted(d.roles)
	return d
}
