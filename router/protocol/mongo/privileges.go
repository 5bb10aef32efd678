package mongo

import (
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine/auth"
)

const dataRights = api.RightRead | api.RightWrite | api.RightManage

// databaseRoles are MongoDB's built-in roles of every database, and clusterRoles those of admin alone. Each is
// stored as an ordinary role when it is first granted. root is idb's admin.
var (
	databaseRoles = map[string]api.Rights{
		"read": api.RightRead, "readWrite": dataRights, "dbAdmin": api.RightManage, "userAdmin": api.RightUsers, "dbOwner": dataRights | api.RightUsers,
	}
	clusterRoles = map[string]api.Rights{
		"readAnyDatabase": api.RightRead, "readWriteAnyDatabase": dataRights, "dbAdminAnyDatabase": api.RightManage, "userAdminAnyDatabase": api.RightUsers,
		"clusterMonitor": api.RightMonitor, "clusterManager": api.RightOperate, "clusterAdmin": api.RightOperate, "hostManager": api.RightOperate,
		"backup": api.RightRead, "restore": api.RightWrite | api.RightManage,
	}
)

// permissions map MongoDB's actions to idb's coarser permissions. A privilege must have all actions that one
// needs, so that it grants no more than was asked for.
var permissions = []struct {
	right           api.Rights
	needs, includes string
}{
	{api.RightRead, "find", "changeStream collStats dbStats indexStats listIndexes listSearchIndexes planCacheRead splitVector validate"},
	{api.RightWrite, "insert remove update", ""},
	{api.RightInsert, "insert", ""},
	{api.RightManage, "createCollection createIndex dropCollection dropIndex",
		"bypassDocumentValidation collMod convertToCapped createSearchIndexes dropDatabase dropSearchIndex enableProfiler renameCollectionSameDB updateSearchIndex"},
	{api.RightUsers, "createRole createUser dropRole dropUser grantRole revokeRole", "changePassword viewRole viewUser"},
	{api.RightMonitor, "serverStatus", "getCmdLineOpts getLog getParameter hostInfo inprog listShards replSetGetConfig replSetGetStatus top"},
}

// commonActions are allowed to every user.
var commonActions = []string{"changeOwnPassword", "killCursors", "listCollections", "listDatabases"}

// accountName is idb's name for a user or a role of a database, as catalog.Name is for a collection.
func accountName(db, name string) string {
	if _, _, named := auth.CutAccount(name); (db == "admin" || db == "$external") && !named {
		return name
	}
	return auth.JoinAccount(strings.Replace(db, "$external", "admin", 1), name)
}

// splitAccount is the inverse of accountName.
func splitAccount(account string) (db, name string) {
	if db, name, found := auth.CutAccount(account); found && name != "" && checkDatabase(db) == nil {
		return db, name
	}
	return "admin", account
}

// roleName is accountName for a role.
func roleName(db, name string) string {
	switch {
	case databaseRoles[name] != 0:
		return db + "." + name
	case db == "admin" && name == "root":
		return "admin"
	}
	return accountName(db, name)
}

// roleReference is the inverse of roleName.
func roleReference(role string) doc.Ordered {
	db, name := splitAccount(role)
	if role == "admin" {
		name = "root"
	}
	return doc.Ordered{{Name: "role", Value: name}, {Name: "db", Value: db}}
}

func roleReferences(roles []string) []any {
	list := []any{}
	for _, role := range roles {
		list = append(list, roleReference(role))
	}
	return list
}

// builtInRole returns the built-in role of MongoDB or of idb that has a name in idb.
func builtInRole(role string) (api.Role, bool) {
	if db, name, _ := strings.Cut(role, "."); databaseRoles[name] != 0 && db != catalog.DefaultDatabase {
		return api.Role{Name: role, Grants: []api.Grant{{Rights: databaseRoles[name], On: db + ".*"}}}, true
	}
	if clusterRoles[role] != 0 {
		return api.Role{Name: role, Grants: []api.Grant{{Rights: clusterRoles[role], On: "*"}}}, true
	}
	own := api.BuiltInRoles()
	if i := slices.IndexFunc(own, func(r api.Role) bool { return r.Name == role }); i >= 0 {
		return own[i], true
	}
	return api.Role{}, false
}

// errDefaultDatabase rejects a grant that has no name prefix.
var errDefaultDatabase = refuse(codeBadValue, "permissions cannot be granted on the whole database %s, whose collections have no common name prefix (name its collections, or use another database)", catalog.DefaultDatabase)

// privilege is one of MongoDB's: some actions, in order, on a resource.
type privilege struct {
	resource doc.Raw
	actions  []string
}

// privileges has one entry for each resource.
type privileges []privilege

// parsePrivileges reads an array of privileges.
func parsePrivileges(v doc.Raw) (list privileges, err error) {
	for it := v.Iter(); it.Next(); {
		f, err := fieldsOf("privileges", it.Value(), shapes{"resource": object | required, "actions": array | required})
		if err != nil {
			return nil, err
		}
		p := privilege{resource: f.get("resource")}
		if _, err := parseResource(p.resource); err != nil {
			return nil, err
		}
		if named(p.resource, "db") { // its fields may be in any order
			p.resource = resourceOf(fieldOf(p.resource, "db"), fieldOf(p.resource, "collection"))
		}
		for one := f.get("actions").Iter(); one.Next(); {
			action, ok := one.Value().Str()
			if !ok {
				return nil, refuse(codeTypeMismatch, "an action must be a string, not %s", query.TypeName(one.Value()))
			}
			p.actions = append(p.actions, action)
		}
		list = list.with(p)
	}
	return list, nil
}

func resourceOf(db, collection doc.Raw) doc.Raw {
	return catalog.WithOption(catalog.WithOption(nil, "db", db), "collection", collection)
}

func (list privileges) index(resource doc.Raw) int {
	return slices.IndexFunc(list, func(p privilege) bool { return p.resource.Equal(resource) })
}

// with returns the union of privileges.
func (list privileges) with(more ...privilege) privileges {
	list = slices.Clone(list)
	for _, p := range more {
		if i := list.index(p.resource); i >= 0 {
			list[i].actions = sorted(slices.Concat(list[i].actions, p.actions))
		} else if len(p.actions) > 0 {
			list = append(list, privilege{p.resource, sorted(p.actions)})
		}
	}
	return list
}

// without removes actions. Those that a permission only includes go with an action that it needs.
func (list privileges) without(less privileges) (rest privileges) {
	for _, p := range list {
		var gone []string
		if i := less.index(p.resource); i >= 0 {
			gone = slices.Clone(less[i].actions)
		}
		for _, permission := range permissions {
			if slices.ContainsFunc(strings.Fields(permission.needs), func(a string) bool { return slices.Contains(gone, a) }) {
				gone = append(gone, strings.Fields(permission.includes)...)
			}
		}
		p.actions = slices.DeleteFunc(slices.Clone(p.actions), func(a string) bool { return slices.Contains(gone, a) })
		rest = rest.with(p)
	}
	return rest
}

func (list privileges) listed() []any {
	out := []any{}
	for _, p := range list {
		out = append(out, doc.Ordered{{Name: "resource", Value: p.resource}, {Name: "actions", Value: p.actions}})
	}
	return out
}

// grants converts privileges to grants, one for each name or pattern.
func (list privileges) grants() (grants []api.Grant, err error) {
	actions := map[string][]string{}
	for _, p := range list {
		on, err := parseResource(p.resource)
		if err != nil {
			return nil, err
		}
		actions[on] = append(actions[on], p.actions...)
	}
	for _, on := range slices.Sorted(maps.Keys(actions)) {
		g, allowed := api.Grant{On: on}, slices.Clone(commonActions)
		for _, p := range permissions {
			needs := strings.Fields(p.needs)
			applies := (on == "") == (p.right == api.RightMonitor) && (p.right != api.RightUsers || strings.HasSuffix(on, "*"))
			if applies && !slices.ContainsFunc(needs, func(a string) bool { return !slices.Contains(actions[on], a) }) {
				g.Rights, allowed = g.Rights|p.right, slices.Concat(allowed, needs, strings.Fields(p.includes))
			}
		}
		if i := slices.IndexFunc(actions[on], func(a string) bool { return !slices.Contains(allowed, a) }); i >= 0 {
			return nil, unmappedAction(actions[on][i])
		}
		if g.Rights&api.RightWrite != 0 {
			g.Rights &^= api.RightInsert
		}
		if on == "" {
			g.On = "*"
		}
		grants = addGrants(grants, g)
	}
	return grants, nil
}

func unmappedAction(action string) error {
	for _, p := range permissions {
		if slices.Contains(strings.Fields(p.needs+" "+p.includes), action) {
			return refuse(codeBadValue, "the action %s is a part of idb's %s permission, which needs these actions on one resource that they apply to: %s", action, p.right, p.needs)
		}
	}
	return refuse(codeBadValue, "the action %.100q has no equivalent among idb's permissions (remove it, or use a built-in role)", action)
}

// parseResource returns api.Grant.On for a resource, or an empty name for the cluster.
func parseResource(resource doc.Raw) (on string, err error) {
	if resource.Len() == 1 && truth(fieldOf(resource, "cluster")) {
		return "", nil
	}
	if resource.Len() == 1 && truth(fieldOf(resource, "anyResource")) {
		return "*", nil
	}
	f, err := fieldsOf("resource", resource, shapes{"db": text | required, "collection": text | required})
	db, collection := f.text("db"), f.text("collection")
	switch {
	case err != nil:
		return "", err
	case db == "" && collection == "":
		return "*", nil
	case db == "" || strings.HasSuffix(collection, "*"):
		return "", refuse(codeBadValue, "a privilege on the collection %q must name its database, and the name cannot end with *", collection)
	case collection != "":
		return collectionName(db, collection)
	case db == catalog.DefaultDatabase:
		return "", errDefaultDatabase
	}
	return db + ".*", checkDatabase(db)
}

// addGrants merges grants into a list that has one for each name and prefix.
func addGrants(list []api.Grant, more ...api.Grant) []api.Grant {
	for _, g := range more {
		if i := slices.IndexFunc(list, func(o api.Grant) bool { return o.On == g.On && o.Prefix == g.Prefix }); i >= 0 {
			list[i].Rights |= g.Rights
		} else if g.Rights != 0 {
			list = append(list, g)
		}
	}
	return list
}

// privilegesOf describes grants. A permission for which MongoDB has no actions keeps its own name.
func privilegesOf(grants []api.Grant) (list privileges) {
	add := func(resource doc.Raw, rights api.Rights) {
		var actions []string
		for _, p := range permissions {
			if rights&p.right != 0 {
				actions, rights = append(actions, strings.Fields(p.needs+" "+p.includes)...), rights&^p.right
			}
		}
		actions = append(actions, strings.Fields(strings.ReplaceAll(rights.String(), ",", " "))...)
		list = list.with(privilege{resource, actions})
	}
	for _, g := range grants {
		db, collection := catalog.Namespace(g.On)
		if collection == "*" {
			collection = ""
		}
		if g.On == "*" {
			db = ""
			const ofDatabases = dataRights | api.RightInsert | api.RightUsers
			add(catalog.WithOption(nil, "cluster", doc.AppendBool(nil, true)), g.Rights&^ofDatabases)
			g.Rights &= ofDatabases
		}
		resource := resourceOf(doc.AppendString(nil, db), doc.AppendString(nil, collection))
		if g.Prefix != "" {
			resource = catalog.WithOption(resource, "idPrefix", doc.AppendString(nil, g.Prefix))
		}
		add(resource, g.Rights)
	}
	return list
}
