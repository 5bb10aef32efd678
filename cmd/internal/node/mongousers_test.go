package node

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

const mongoOK, mongoDenied = `"ok":1.0`, `"code":13,`

// mongoSession runs a command, in the database shop unless it names another, and checks the response. "!" begins a
// text that the response lacks.
type mongoSession = func(command string, wants ...string) string

// mongoUsers returns a function that connects as a user of a database.
func mongoUsers(t *testing.T, d *Dev) func(user, password, db string) mongoSession {
	return func(user, password, db string) mongoSession {
		do := mongoClient(t, d.MongoAddrs()[0])
		inDatabase := func(command string) string { return do(strings.Replace(command, `"$db":"admin"`, `"$db":"`+db+`"`, 1)) }
		if user != "" {
			if got := mongoLogIn(t, inDatabase, user, password); !strings.Contains(got, mongoOK) {
				t.Fatalf("%s@%s logs in: %s", user, db, got)
			}
		}
		return func(command string, wants ...string) string {
			t.Helper()
			if !strings.Contains(command, `"$db"`) {
				command = strings.TrimSuffix(command, "}") + `,"$db":"shop"}`
			}
			got := do(command)
			for _, want := range wants {
				text, not := strings.CutPrefix(want, "!")
				if strings.Contains(got, text) == not || want == mongoOK && strings.Contains(got, "writeErrors") {
					t.Errorf("%s: %s\n got  %s\n want %s", user, command, got, want)
				}
			}
			return got
		}
	}
}

// TestDatabaseUsers: users that MongoDB's commands create do what applications do in their database, and nothing
// in another.
func TestDatabaseUsers(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	const ok, denied = mongoOK, mongoDenied
	as := mongoUsers(t, d)
	anybody := as("", "", "")
	anybody(`{"createUser":"app","pwd":"p","roles":["readWrite"]}`, "has to administer")
	anybody(`{"createUser":"root","pwd":"p","roles":["root"],"$db":"admin"}`, ok)
	anybody(`{"createUser":"app","pwd":"p","roles":[]}`, denied)
	root := as("root", "p", "admin")
	for _, step := range [][2]string{
		{`{"insert":"secret","documents":[{}],"$db":"bank"}`, ok},
		{`{"createUser":"app","pwd":"p","roles":["readWrite"],"writeConcern":{"w":"majority"},"digestPassword":true,"customData":{}}`, ok},
		{`{"createUser":"app","pwd":"q","roles":["read"],"$db":"bank"}`, ok},
		{`{"createUser":"owner","pwd":"p","roles":[{"role":"dbOwner","db":"shop"}]}`, ok},
		{`{"createUser":"clerk","pwd":"p","roles":["userAdmin","read"]}`, ok},
		{`{"createUser":"wide","pwd":"p","roles":[{"role":"read","db":"bank"}]}`, ok},
		{`{"createRole":"far","privileges":[{"resource":{"db":"bank","collection":"secret"},"actions":["find"]}],"roles":[]}`, ok},
		{`{"createUser":"app","pwd":"p","roles":[]}`, `"code":51003`},
		{`{"createUser":"x","pwd":"p","roles":["none"]}`, "RoleNotFound"},
		{`{"createUser":"x","pwd":"p","roles":["root"]}`, "RoleNotFound"},
		{`{"createUser":"x","pwd":"p","roles":["read"],"$db":"idb"}`, "no common name prefix"},
		{`{"createUser":"x","pwd":"p","roles":[],"authenticationRestrictions":[{"clientSource":["10.0.0.1"]}]}`, "not supported"},
		{`{"createUser":"x","pwd":"p","roles":[],"mechanisms":["SCRAM-SHA-1"]}`, "BadValue"},
		{`{"dropUser":"x"}`, "UserNotFound"},
		{`{"createRole":"far","privileges":[],"roles":[]}`, `"code":51002`},
		{`{"createRole":"x","privileges":[],"roles":["far"]}`, "only from built-in"},
		{`{"createRole":"x","privileges":[{"resource":{"db":"shop","collection":""},"actions":["update"]}],"roles":[]}`, "insert remove update"},
		{`{"createRole":"x","privileges":[{"resource":{"cluster":true},"actions":["shutdown"]}],"roles":[]}`, "no equivalent"},
		{`{"createRole":"x","privileges":[{"resource":{"cluster":true},"actions":["find"]}],"roles":[]}`, "BadValue"},
		{`{"createRole":"x","privileges":[{"resource":{"db":"","collection":"c"},"actions":["find"]}],"roles":[]}`, "BadValue"},
		{`{"createRole":"x","privileges":[{"resource":{"db":"shop","collection":"*"},"actions":["find"]}],"roles":[]}`, "BadValue"},
		{`{"dropRole":"read"}`, "built-in"},
		{`{"usersInfo":1,"$db":"admin"}`, `"users":[{"_id":"admin.root","user":"root","db":"admin","roles":[{"role":"root","db":"admin"}],"mechanisms":["SCRAM-SHA-256"]}]`},
		{`{"usersInfo":{"forAllDBs":true},"filter":{"db":"bank"}}`, `"users":[{"_id":"bank.app","user":"app","db":"bank","roles":[{"role":"read","db":"bank"}]`},
		{`{"rolesInfo":1,"showPrivileges":true}`, `"roles":[{"_id":"shop.far","role":"far","db":"shop","isBuiltin":false,"roles":[],"inheritedRoles":[],"privileges":[{"resource":{"db":"bank","collection":"secret"},"actions":["find"]}]`},
		{`{"rolesInfo":1,"showBuiltinRoles":true}`, `"role":"dbAdmin","db":"shop","isBuiltin":true`},
	} {
		root(step[0], step[1])
	}
	as("app", "q", "bank")(`{"count":"secret","$db":"bank"}`, `"n":1`)
	as("root", "p", "shop")(`{"count":"secret","$db":"bank"}`, `"n":1`) // a user of admin logs in at any database

	app := as("app", "p", "shop")
	app(`{"connectionStatus":1,"showPrivileges":true}`, `[{"user":"app","db":"shop"}]`, `[{"role":"readWrite","db":"shop"}]`, `"resource":{"db":"shop","collection":""}`)
	stream := regexp.MustCompile(`"id":(\d+)`).FindStringSubmatch(app(`{"aggregate":1,"pipeline":[{"$changeStream":{}}],"cursor":{}}`, ok))
	const txn = `,"lsid":{"id":1},"txnNumber":{"$numberLong":"1"},"autocommit":false`
	for _, command := range []string{
		`{"create":"c"}`, `{"createIndexes":"c","indexes":[{"key":{"n":1},"name":"n","unique":true}]}`, `{"collMod":"c","validator":{"n":{"$gt":0}}}`,
		`{"insert":"c","documents":[{"_id":1,"n":1}],"startTransaction":true` + txn + `}`, `{"commitTransaction":1,"$db":"admin"` + txn + `}`,
		`{"aggregate":"c","pipeline":[{"$changeStream":{}}],"cursor":{}}`, `{"aggregate":"c","pipeline":[{"$out":"copy"}],"cursor":{}}`,
		`{"aggregate":"c","pipeline":[{"$merge":"merged"}],"cursor":{}}`, `{"create":"v","viewOn":"c","pipeline":[]}`, `{"find":"v"}`,
		`{"renameCollection":"shop.copy","to":"shop.merged","dropTarget":true,"$db":"admin"}`, `{"dropIndexes":"c","index":"n"}`, `{"drop":"merged"}`,
		`{"splitVector":"shop.c","keyPattern":{"_id":1},"force":true}`,
		`{"dbStats":1}`, `{"collStats":"c"}`, `{"explain":{"find":"c"}}`, `{"profile":2}`, `{"find":"system.profile"}`,
	} {
		app(command, ok)
	}
	root(`{"insert":"secret","documents":[{}],"$db":"bank"}`, ok)
	more := `{"getMore":{"$numberLong":"` + stream[1] + `"},"collection":"$cmd.aggregate"}`
	app(more, `"operationType":"insert"`, "!bank")
	app(`{"listDatabases":1,"$db":"admin"}`, `"name":"shop"`, "!bank")
	app(`{"listCollections":1,"$db":"bank"}`, "!secret")
	app(`{"usersInfo":1}`, "shop.app", "!owner")
	for _, command := range []string{
		`{"find":"secret","$db":"bank"}`, `{"create":"c","$db":"bank"}`, `{"dropDatabase":1,"$db":"bank"}`, `{"create":"c","$db":"shopping"}`,
		`{"aggregate":1,"pipeline":[{"$changeStream":{}}],"cursor":{},"$db":"bank"}`, `{"aggregate":1,"pipeline":[{"$changeStream":{"allChangesForCluster":true}}],"cursor":{},"$db":"admin"}`,
		`{"aggregate":"c","pipeline":[{"$out":{"db":"bank","coll":"c"}}],"cursor":{}}`, `{"renameCollection":"shop.c","to":"bank.c","$db":"admin"}`,
		`{"createUser":"x","pwd":"p","roles":[]}`, `{"updateUser":"app","roles":["dbOwner"]}`, `{"updateUser":"app","roles":[]}`, `{"updateUser":"owner","pwd":"x"}`,
		`{"splitVector":"bank.secret","keyPattern":{"_id":1},"force":true}`, `{"top":1,"$db":"admin"}`,
		`{"getDiagnosticData":1,"$db":"admin"}`,
		`{"profile":2,"$db":"bank"}`, `{"find":"system.profile","$db":"bank"}`, `{"find":"databases","$db":"config"}`,
		`{"aggregate":"secret","pipeline":[{"$collStats":{"latencyStats":{}}}],"cursor":{},"$db":"bank"}`, `{"aggregate":"secret","pipeline":[{"$indexStats":{}}],"cursor":{},"$db":"bank"}`,
	} {
		app(command, denied)
	}

	// The administrator of a database grants no more than it holds, and takes over no user that holds more.
	owner, clerk := as("owner", "p", "shop"), as("clerk", "p", "shop")
	for _, command := range []string{
		`{"createUser":"x","pwd":"p","roles":[],"$db":"bank"}`, `{"createUser":"x","pwd":"p","roles":[],"$db":"admin"}`,
		`{"grantRolesToUser":"owner","roles":[{"role":"root","db":"admin"}]}`, `{"grantRolesToUser":"owner","roles":[{"role":"read","db":"bank"}]}`,
		`{"grantRolesToUser":"owner","roles":["far"]}`, `{"updateUser":"wide","pwd":"x"}`, `{"dropUser":"wide"}`, `{"dropRole":"far"}`,
		`{"createRole":"x","privileges":[{"resource":{"db":"","collection":""},"actions":["find"]}],"roles":[]}`,
	} {
		owner(command, denied)
	}
	clerk(`{"createUser":"x","pwd":"p","roles":["readWrite"]}`, denied)
	clerk(`{"updateUser":"app","pwd":"x"}`, denied)
	clerk(`{"createUser":"x","pwd":"p","roles":["read"]}`, ok)
	owner(`{"usersInfo":{"forAllDBs":true}}`, "shop.clerk", "!bank.app", "!admin.root")
	native := connect(t, d.Addrs()[0], "shop.owner")
	for _, req := range []api.AccessRequest{
		{Change: api.AccessSetRoles, User: api.User{Name: "shop.owner", Roles: []string{"admin"}}},
		{Change: api.AccessGrant, Role: api.Role{Name: "shop.dbOwner", Grants: []api.Grant{{Rights: api.RightRead, On: "shop*"}}}},
		{Change: api.AccessDropUser, User: api.User{Name: "root"}},
		{Change: api.AccessExport, User: api.User{Name: "shop.x"}},
	} {
		if got := codeOf(native, api.KindAccess, &req); got != api.CodeNotAllowed {
			t.Errorf("%+v: code %d", req, got)
		}
	}

	root(`{"find":"system.profile","filter":{"command.createUser":"x"}}`, `"user":"clerk@shop"`, "!pwd")
	clerk(`{"find":"system.profile"}`, denied)

	x := as("x", "p", "shop")
	const insert, writes = `{"insert":"c","documents":[{"n":1}]}`, `"privileges":[{"resource":{"db":"shop","collection":"c"},"actions":["insert","update","remove"]}]`
	for _, step := range [][2]string{
		{`{"createRole":"r","privileges":[],"roles":["read"]}`, denied},
		{`{"grantRolesToUser":"x","roles":["r"]}`, denied},
		{`{"grantPrivilegesToRole":"r",` + writes + `}`, ok},
		{`{"revokePrivilegesFromRole":"r",` + writes + `}`, denied},
		{`{"grantRolesToRole":"r","roles":["readWrite"]}`, ok},
		{`{"revokeRolesFromUser":"x","roles":["r"]}`, denied},
		{`{"updateUser":"x","roles":["r"]}`, ok},
		{`{"updateRole":"r","privileges":[],"roles":[]}`, denied},
		{`{"updateRole":"r",` + writes + `,"roles":[]}`, ok},
		{`{"dropRole":"r"}`, denied},
	} {
		owner(step[0], ok)
		x(insert, step[1])
	}
	x(`{"updateUser":"x","pwd":"new"}`, ok)
	x(`{"listCollections":1}`, ok)
	as("x", "new", "shop")
	owner(`{"revokeRolesFromUser":"app","roles":["readWrite"]}`, ok)
	app(more, denied)
	root(`{"dropAllRolesFromDatabase":1}`, `"n":1`)
	root(`{"dropAllUsersFromDatabase":1}`, `"n":5`)

	db, err := client.Dial(t.Context(), d.Addrs()[0], client.WithUser("root", "p"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	var recorded []string
	for _, s := range auditLog(t, db) {
		recorded = append(recorded, s.Record.By.User()+" "+s.Record.Action+" "+s.Record.Detail)
	}
	for _, want := range []string{"root create user shop.app, roles [shop.readWrite]", "shop.owner grant roles shop.x, roles [shop.r]", "shop.owner revoke roles shop.app, roles [shop.readWrite]"} {
		if !slices.Contains(recorded, want) {
			t.Errorf("the audit log lacks %q:\n%s", want, strings.Join(recorded, "\n"))
		}
	}
}
