package placement

import (
	"reflect"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func (c *quotaCluster) role(change api.AccessChange, role api.Role, before ...api.Role) Command {
	req := api.AccessRequest{RequestID: c.id(), Change: change, Role: role, All: api.AccessState{Roles: before}}
	return Command{SetAccess: &SetAccess{AccessRequest: req}}
}

func TestMongoAccess(t *testing.T) {
	c := newQuotaCluster(t, Level5)
	role := api.Role{Name: "r", Grants: []api.Grant{{Rights: api.RightInsert, On: "c"}}, Definition: []byte("first")}
	user := c.access(api.AccessCreateUser, "ada@example.com", "r")
	keys := &api.SHA1Credentials{StoredKey: make([]byte, 20), ServerKey: make([]byte, 20), Only: true}
	user.SetAccess.Credentials.SHA1 = keys
	restore := Command{SetAccess: &SetAccess{AccessRequest: api.AccessRequest{Change: api.AccessRestore, All: api.AccessState{
		Users: []api.User{user.SetAccess.User}, Credentials: []api.Credentials{user.SetAccess.Credentials}, Roles: []api.Role{role},
	}}}}
	for _, command := range []Command{c.role(api.AccessSetRole, role), user, restore} {
		decoded, err := DecodeCommand(command.Encode())
		if err != nil || !reflect.DeepEqual(decoded, command) || command.Requires() != Level5 {
			t.Errorf("%+v needs level %d, and comes back as %+v, %v", command.SetAccess, command.Requires(), decoded.SetAccess, err)
		}
	}
	c.must("", c.role(api.AccessSetRole, role))
	c.must("", user)
	c.rejects("", c.access(api.AccessSetRole, "a@b"), "cannot be called")

	next := api.Role{Name: "r", Grants: role.Grants, Definition: []byte("second")}
	c.must("", c.role(api.AccessReplaceRole, next, role))
	c.rejects("", c.role(api.AccessReplaceRole, role, role), "has changed meanwhile")

	c.restart()
	v := c.View()
	stored, _ := v.Role("r")
	ada, _ := v.User("ada@example.com")
	if !reflect.DeepEqual(*stored, next) || !reflect.DeepEqual(ada.Credentials.SHA1, keys) {
		t.Errorf("after a restart: %+v, %+v", stored, ada)
	}
	if !v.Allowed(ada, api.RightInsert, "c") || v.Allowed(ada, api.RightWrite|api.RightRead, "c") {
		t.Error("the role does not grant exactly insert")
	}
	c.must("", c.access(api.AccessSetPassword, "ada@example.com"))
	var revisions api.AccessState
	for _, r := range c.View().Revisions(0, true).List {
		revisions.Roles = append(revisions.Roles, r.Access.Roles...)
		revisions.Credentials = append(revisions.Credentials, r.Access.Credentials...)
	}
	if !reflect.DeepEqual(revisions.Roles, []api.Role{role}) || !reflect.DeepEqual(revisions.Credentials[0].SHA1, keys) {
		t.Errorf("the revisions are %+v", revisions)
	}
}

// TestMongoAccessAtLevel4: what a released gateway proposes has the result and the audit record of a released replica.
func TestMongoAccessAtLevel4(t *testing.T) {
	c := newQuotaCluster(t, Level4)
	c.rejects("", c.access(api.AccessCreateUser, "a@b"), "any of / : @")
	role := api.Role{Name: "r", Grants: []api.Grant{{Rights: api.RightRead | api.RightInsert, On: "c"}}}
	c.rejects("", c.role(api.AccessReplaceRole, role, role), "does not know the change")
	if _, _, detail := c.role(api.AccessGrant, role).SetAccess.describe(c.View().State); detail != "r, read on c" {
		t.Errorf("the audit record has %q", detail)
	}
}
