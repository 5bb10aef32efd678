package node

import (
	"crypto/md5"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/xdg-go/scram"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// privilegesOn returns the field privileges with actions on a collection of shop.
func privilegesOn(collection string, actions ...string) string {
	return `"privileges":[{"resource":{"db":"shop","collection":"` + collection + `"},"actions":["` + strings.Join(actions, `","`) + `"]}]`
}

// TestInsertPermission: a role that may insert changes no stored document, on any protocol.
func TestInsertPermission(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	as := mongoUsers(t, d)
	as("", "", "")(`{"createUser":"root","pwd":"p","roles":["root"],"$db":"admin"}`, mongoOK)
	root := as("root", "p", "admin")
	for _, command := range []string{
		`{"insert":"c","documents":[{"_id":"a","n":1}]}`, `{"insert":"source","documents":[{"_id":"a","n":2}]}`,
		`{"createIndexes":"c","indexes":[{"key":{"n":1},"name":"n","unique":true,"sparse":true}]}`,
		`{"createRole":"log",` + privilegesOn("", "insert") + `,"roles":[]}`,
		`{"createUser":"blind","pwd":"p","roles":["log"]}`,
		`{"createUser":"ada@example.com","pwd":"p","roles":[{"role":"log","db":"shop"},{"role":"read","db":"shop"}],"$db":"admin"}`,
	} {
		root(command, mongoOK)
	}
	const session = `,"lsid":{"id":1},"txnNumber":{"$numberLong":"%d"}`
	for i, user := range []mongoSession{as("blind", "p", "shop"), as("ada@example.com", "p", "admin")} {
		user(fmt.Sprintf(`{"insert":"new%d","documents":[{}]}`, i), mongoOK)
		user(`{"insert":"c","documents":[{},{}]`+fmt.Sprintf(session, 1)+`}`, mongoOK)
		txn := fmt.Sprintf(session, 2) + `,"autocommit":false`
		user(fmt.Sprintf(`{"insert":"c","documents":[{"n":%d}],"startTransaction":true%s}`, 10+i, txn), mongoOK)
		user(`{"commitTransaction":1,"$db":"admin"`+txn+`}`, mongoOK)
		user(`{"insert":"c","documents":[{"_id":"a"}]}`, `"code":11000`)
		const bulk = `{"bulkWrite":1,"nsInfo":[{"ns":"shop.c"}],"$db":"admin","ops":[%s]}`
		user(fmt.Sprintf(bulk, `{"insert":0,"document":{}}`), `"nInserted":1`)
		for _, command := range []string{
			`{"update":"c","updates":[{"q":{"_id":"a"},"u":{"n":2},"upsert":true}]}`,
			`{"delete":"c","deletes":[{"q":{},"limit":0}]}`,
			`{"findAndModify":"c","query":{"_id":"a"},"update":{"$set":{"n":2}}}`,
			fmt.Sprintf(bulk, `{"update":0,"filter":{"_id":"a"},"updateMods":{"n":2},"upsert":true}`),
			fmt.Sprintf(bulk, `{"delete":0,"filter":{"_id":"a"}}`),
			`{"aggregate":"source","pipeline":[{"$merge":"c"}],"cursor":{}}`,
			`{"aggregate":"source","pipeline":[{"$merge":{"into":"c","whenMatched":"replace"}}],"cursor":{}}`,
			`{"aggregate":"source","pipeline":[{"$out":"c"}],"cursor":{}}`,
			`{"drop":"c"}`,
		} {
			user(command, mongoDenied)
		}
	}

	native := connect(t, d.Addrs()[0], "ada@example.com")
	item := func(op api.WriteOp, id string) api.WriteItem {
		return api.WriteItem{Op: op, ID: id, Body: doc.EmptyMap()}
	}
	for op := api.OpPut; op <= api.OpRestore; op++ {
		items := []api.WriteItem{item(api.OpInsert, "b"), item(op, "a")}
		// The first request must not leave a cached permission for the second.
		inserted := codeOf(native, api.KindWrite, &api.WriteRequest{Collection: "shop.c", Items: items[:1]})
		written := codeOf(native, api.KindWrite, &api.WriteRequest{Collection: "shop.c", Items: items})
		committed := codeOf(native, api.KindCommit, &api.CommitRequest{Collections: []api.TxnCollection{{Name: "shop.c", Writes: items}}})
		denied := op != api.OpInsert
		if inserted == api.CodeNotAllowed || (written == api.CodeNotAllowed) != denied || (committed == api.CodeNotAllowed) != denied {
			t.Errorf("operation %d: codes %d, %d and %d", op, inserted, written, committed)
		}
	}
	db, err := client.Dial(t.Context(), "idb://ada%40example.com@"+d.Addrs()[0], client.WithUser("ada@example.com", "p"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for operation, want := range map[string]bool{api.AccessInsert: true, api.AccessReplace: false} {
		decision, err := db.CheckAccess(t.Context(), client.AccessQuery{User: "ada@example.com", Operation: operation, Collection: "shop.c"})
		if err != nil || decision.Allowed != want {
			t.Errorf("the check of %s: %+v, %v", operation, decision, err)
		}
	}
	documents := "http://" + d.nodes[0].HTTPAddr() + "/v1/collections/shop.c/documents"
	for request, want := range map[string]int{"POST ": 201, "PUT /a": 403, "DELETE /a": 403} {
		method, path, _ := strings.Cut(request, " ")
		req, _ := http.NewRequestWithContext(t.Context(), method, documents+path, strings.NewReader(`{}`))
		req.Header.Set("Content-Type", "application/json")
		req.SetBasicAuth("shop.blind", "p")
		response, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_ = response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("%s: %s", request, response.Status)
		}
	}
	root(`{"find":"c","filter":{"_id":"a"}}`, `[{"_id":"a","n":1}]`)
	root(`{"usersInfo":1,"$db":"admin"}`, `"user":"ada@example.com","db":"admin"`)
}

// TestRolesAreListedAsGiven: tools that manage roles compare the listing with their configuration.
func TestRolesAreListedAsGiven(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	as := mongoUsers(t, d)
	as("", "", "")(`{"createUser":"root","pwd":"p","roles":["root"],"$db":"admin"}`, mongoOK)
	root := as("root", "p", "admin")
	const reads, none = `"roles":[{"role":"read","db":"shop"}]`, `"roles":[],"inheritedRoles":[]`
	for _, step := range [][3]string{
		{`"createRole":"r","roles":["read"],` + privilegesOn("c", "listCollections", "insert"), reads, privilegesOn("c", "insert", "listCollections")},
		{`"grantPrivilegesToRole":"r",` + privilegesOn("c", "update", "remove"), reads, privilegesOn("c", "insert", "listCollections", "remove", "update")},
		{`"revokeRolesFromRole":"r","roles":["read"]`, none, privilegesOn("c", "insert", "listCollections", "remove", "update")},
		{`"revokePrivilegesFromRole":"r",` + privilegesOn("c", "remove", "update", "listCollections"), none, privilegesOn("c", "insert")},
		{`"updateRole":"r","roles":["read"]`, reads, privilegesOn("c", "insert")},
		{`"updateRole":"r",` + privilegesOn("e", "find"), reads, privilegesOn("e", "find")},
	} {
		root(`{`+step[0]+`}`, mongoOK)
		root(`{"rolesInfo":"r","showPrivileges":true}`, step[1], step[2])
	}
	root(`{"grantPrivilegesToRole":"r",`+privilegesOn("e", "update")+`}`, "BadValue")
	root(`{"createUser":"u","pwd":"p","roles":["r"]}`, mongoOK)
	root(`{"usersInfo":"u","showPrivileges":true}`, `"inheritedRoles":[{"role":"r","db":"shop"},{"role":"read","db":"shop"}]`)
	user := as("u", "p", "shop")
	user(`{"find":"c"}`, mongoOK)
	root(`{"revokeRolesFromRole":"r","roles":["read"]}`, mongoOK)
	user(`{"find":"c"}`, mongoDenied)

	// A definition that does not result in the grants is not believed.
	role, _ := d.nodes[0].engine.Opts.Placement.View().Role("shop.r")
	forged := api.Role{Name: role.Name, Definition: role.Definition, Grants: []api.Grant{{Rights: api.RightWrite, On: "shop.c"}}}
	req := api.AccessRequest{Change: api.AccessSetRole, Role: forged, RequestID: d.nodes[0].engine.NewRequestID()}
	if code := codeOf(connect(t, d.Addrs()[0], "root"), api.KindAccess, &req); code != api.CodeOK {
		t.Fatalf("code %d", code)
	}
	root(`{"rolesInfo":"r","showPrivileges":true}`, privilegesOn("c", "insert", "remove", "update"))
	root(`{"revokeRolesFromRole":"r","roles":["read"]}`, "use updateRole")
	root(`{"revokePrivilegesFromRole":"r",`+privilegesOn("c", "insert")+`}`, "BadValue")
	root(`{"revokePrivilegesFromRole":"r",`+privilegesOn("c", "insert", "remove", "update")+`}`, mongoOK)
	user(`{"insert":"c","documents":[{}]}`, mongoDenied)
}

func TestSCRAMSHA1(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d, err := StartDev(t.Context(), DevConfig{Dir: dir, Nodes: 1, Node: Config{MongoSCRAMSHA1: true}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { stopDev(t, d) }()
	digest := func(user, password string) string { return fmt.Sprintf("%x", md5.Sum([]byte(user+":mongo:"+password))) }
	// accepted returns the mechanisms with which a user logs in.
	accepted := func(user, password string) (names []string) {
		old, _ := scram.SHA1.NewClient(user, digest(user, password), "")
		if strings.Contains(mongoLogInWith(t, mongoClient(t, d.MongoAddrs()[0]), "SCRAM-SHA-1", old), mongoOK) {
			names = append(names, "SCRAM-SHA-1")
		}
		if strings.Contains(mongoLogIn(t, mongoClient(t, d.MongoAddrs()[0]), user, password), mongoOK) {
			names = append(names, api.LoginSCRAM)
		}
		return names
	}
	as := mongoUsers(t, d)
	as("", "", "")(`{"createUser":"root","pwd":"p","roles":["root"],"$db":"admin"}`, mongoOK)
	root := as("root", "p", "admin")
	for user, c := range map[string][2]string{
		"both":     {`"pwd":"p"`, `["SCRAM-SHA-1","SCRAM-SHA-256"]`},
		"new":      {`"pwd":"p","mechanisms":["SCRAM-SHA-256"]`, `["SCRAM-SHA-256"]`},
		"old":      {`"pwd":"p","mechanisms":["SCRAM-SHA-1"]`, `["SCRAM-SHA-1"]`},
		"digested": {`"pwd":"` + digest("digested", "p") + `","digestPassword":false,"mechanisms":["SCRAM-SHA-1"]`, `["SCRAM-SHA-1"]`},
	} {
		root(`{"createUser":"`+user+`",`+c[0]+`,"roles":[],"$db":"admin"}`, mongoOK)
		root(`{"hello":1,"saslSupportedMechs":"admin.`+user+`"}`, `"saslSupportedMechs":`+c[1])
		root(`{"usersInfo":"`+user+`","$db":"admin"}`, `"mechanisms":`+c[1])
		if got := `["` + strings.Join(accepted(user, "p"), `","`) + `"]`; got != c[1] || accepted(user, "wrong") != nil {
			t.Errorf("%s logs in with %s, or with a wrong password", user, got)
		}
	}

	// The Java driver 3.x ends with a copy of the server's last message.
	echoing, last := mongoClient(t, d.MongoAddrs()[0]), ""
	echo := func(command string) string {
		payload := regexp.MustCompile(`"base64":"[^"]+"`).FindString(last)
		last = echoing(strings.Replace(command, `"base64":""`, payload, 1))
		return last
	}
	if got := mongoLogIn(t, echo, "new", "p"); !strings.Contains(got, `"done":true`) {
		t.Errorf("after an echo: %s", got)
	}

	stopDev(t, d)
	d = startDev(t, dir, 1)
	if got := accepted("both", "p"); len(got) != 1 || got[0] != api.LoginSCRAM {
		t.Errorf("with the default setting, the mechanisms are %s", got)
	}
	mongoUsers(t, d)("", "", "")(`{"hello":1,"saslSupportedMechs":"admin.both"}`, `"saslSupportedMechs":["SCRAM-SHA-256"]`)
}

// TestConnectorsUnderPolicy: fragments and split keys show nothing that an access policy hides.
func TestConnectorsUnderPolicy(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	as := mongoUsers(t, d)
	as("", "", "")(`{"createUser":"root","pwd":"p","roles":["root"],"$db":"admin"}`, mongoOK)
	root := as("root", "p", "admin")
	root(`{"createUser":"u","pwd":"p","roles":["read"]}`, mongoOK)
	root(`{"insert":"c","documents":[{"_id":1,"a":"`+strings.Repeat("x", 9e6)+`"}]}`, mongoOK)
	user := as("u", "p", "shop")
	const split = `{"splitVector":"shop.c","keyPattern":{"_id":1},"force":true}`
	user(split, mongoOK)
	user(`{"dbStats":1}`, `!"fsUsedSize":0.0`)

	opened := user(`{"aggregate":"c","cursor":{},"pipeline":[{"$changeStream":{"fullDocumentBeforeChange":"required"}},`+
		`{"$changeStreamSplitLargeEvent":{}}]}`, mongoOK)
	id := regexp.MustCompile(`"id":(\d+)`).FindStringSubmatch(opened)[1]
	more := `{"getMore":{"$numberLong":"` + id + `"},"collection":"c","maxTimeMS":30000}`
	root(`{"update":"c","updates":[{"q":{},"u":{"b":1,"a":"`+strings.Repeat("y", 9e6)+`"}}]}`, `"nModified":1`)
	user(more, `"splitEvent":{"fragment":1,"of":2}`)

	root(`{"collMod":"c","accessPolicy":{"roles":{"*":{"hidden":["a"]}}}}`, mongoOK)
	user(more, "ChangeStreamFatalError")
	user(split, mongoDenied)
	user(`{"dbStats":1}`, `"fsUsedSize":0.0`)
}
