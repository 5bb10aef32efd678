package node

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/backup"
	guest "github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
	"github.com/impossibledb/idb/router/routertest"
)

// pluginTest is a client of a cluster, with short forms for the tests of plugins.
type pluginTest struct {
	*testing.T
	dev *Dev
	db  *client.DB
}

func (t pluginTest) ok(_ any, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (t pluginTest) fails(err error, code api.Code, text string) {
	t.Helper()
	if e, _ := errors.AsType[*client.Error](err); e == nil || e.Code != code || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v (code %d), want code %d with %q", err, codeOfClient(err), code, text)
	}
}

func errorOf[T any](_ T, err error) error { return err }

// spec grants what a plugin needs. parts are the fields of its manifest, and settings are NAME=VALUE.
func (t pluginTest) spec(name, parts string, handlers guest.Handlers, settings ...string) client.PluginSpec {
	t.Helper()
	m, err := api.ParseManifest(fmt.Appendf(nil, `{"name": %q, "version": "1.0.0", "abi": 1, %s}`, name, parts))
	t.ok(nil, err)
	spec := client.PluginSpec{Manifest: *m, Module: guest.Module(handlers)}
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		spec.Settings = append(spec.Settings, api.PluginValue{Name: name, Value: value})
	}
	spec.Grant, err = m.Needs(spec.Settings)
	t.ok(nil, err)
	return spec
}

func (t pluginTest) install(name, parts string, handlers guest.Handlers, settings ...string) {
	t.Helper()
	t.ok(t.db.InstallPlugin(t.Context(), t.spec(name, parts, handlers, settings...)))
}

func (t pluginTest) put(path, body string) error {
	collection, id, _ := strings.Cut(path, "/")
	return errorOf(t.db.Collection(collection).Put(t.Context(), id, json.RawMessage(body)))
}

// body returns a document as JSON, or "".
func (t pluginTest) body(path string) string {
	t.Helper()
	collection, id, _ := strings.Cut(path, "/")
	d, err := t.db.Collection(collection).Get(t.Context(), id)
	if errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrCollectionNotFound) {
		return ""
	}
	t.ok(nil, err)
	return string(doc.Form2.AppendJSON(nil, doc.Sorted(d.Body())))
}

func (t pluginTest) is(got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func (t pluginTest) becomes(path, want string) {
	t.Helper()
	routertest.Until(t.T, path+" "+want, func() bool { return t.body(path) == want })
}

func (t pluginTest) call(name string, input any) (string, error) {
	var result doc.Raw
	err := t.db.Call(t.Context(), name, input, &result)
	return string(doc.Form2.AppendJSON(nil, result)), err
}

func (t pluginTest) returns(name string, input any, want string) {
	t.Helper()
	got, err := t.call(name, input)
	t.ok(nil, err)
	t.is(got, want)
}

func (t pluginTest) aggregate(collection, pipeline string) (string, error) {
	var all []string
	for d, err := range t.db.Collection(collection).Aggregate(t.Context(), json.RawMessage(pipeline)) {
		if err != nil {
			return "", err
		}
		all = append(all, string(doc.Form2.AppendJSON(nil, d)))
	}
	return strings.Join(all, " "), nil
}

func (t pluginTest) trigger(plugin string, ok func(api.TriggerInfo) bool) (info api.TriggerInfo) {
	t.Helper()
	routertest.Until(t.T, "the state of the trigger of "+plugin, func() bool {
		p, err := t.db.Plugin(t.Context(), plugin)
		t.ok(nil, err)
		info = p.Triggers[0]
		return ok(info)
	})
	return info
}

func (t pluginTest) records() int {
	t.Helper()
	n, err := t.db.Collection(api.PluginRecords).Count(t.Context())
	t.ok(nil, err)
	return int(n)
}

func (t pluginTest) as(user string) pluginTest {
	t.Helper()
	awaitUser(t.T, t.dev, user)
	db, err := client.Dial(t.Context(), strings.Join(t.dev.Addrs(), ","), client.WithUser(user, "p"))
	t.ok(nil, err)
	t.Cleanup(func() { db.Close() })
	return pluginTest{t.T, t.dev, db}
}

func increment(collection string, id, by any) guest.Step {
	return guest.Host("update", doc.D{"collection": collection, "id": id, "update": doc.D{"$inc": doc.D{"n": by}}, "upsert": true})
}

// forward is a procedure that makes the request in its input.
func forward(op string) []guest.Step {
	return []guest.Step{guest.Host(op, guest.Input("")), guest.Return(guest.Reply(""))}
}

func TestPlugins(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	db := dial(t, d)
	for _, test := range []struct {
		name string
		run  func(pluginTest)
	}{
		{"administration", testPluginAdministration}, {"functions", testPluginFunctions}, {"hooks", testPluginHooks}, {"procedures", testPluginProcedures},
		{"triggers", testPluginTriggers}, {"http", testPluginHTTP}, {"permissions", testPluginPermissions}, // the last one creates users
	} {
		t.Run(test.name, func(t *testing.T) { test.run(pluginTest{t, d, db}) })
	}
}

func testPluginAdministration(t pluginTest) {
	ctx := t.Context()
	const parts = `"procedures": [{"name": "p"}], "settings": [{"name": "key", "secret": true}, {"name": "n", "type": "number", "default": "3"}]`
	version := func(n int) guest.Handlers {
		return guest.Handlers{"procedure/p": {guest.Log("called"), guest.Host("settings", nil), guest.Return([]any{n, guest.Reply("key"), guest.Reply("n")})}}
	}
	v1, v2 := t.spec("admin", parts, version(1), "key=hush"), t.spec("admin", parts+`, "capabilities": {"read": ["more"]}`, version(2))
	t.fails(errorOf(t.db.InstallPlugin(ctx, t.spec("admin", parts, guest.Handlers{"procedure/q": nil}))), api.CodeBadPlugin, "does not implement")
	t.fails(errorOf(t.db.InstallPlugin(ctx, client.PluginSpec{Manifest: v1.Manifest, Module: []byte("text")})), api.CodeBadPlugin, "plugin admin")
	t.ok(t.db.InstallPlugin(ctx, v1))
	t.ok(t.db.InstallPlugin(ctx, v1))
	t.fails(errorOf(t.db.InstallPlugin(ctx, v2)), api.CodePluginExists, "upgrade")
	t.returns("admin.p", nil, `[1,"hush",3]`)

	ungranted := v2
	ungranted.Grant = api.PluginCapabilities{}
	t.fails(errorOf(t.db.UpgradePlugin(ctx, "admin", ungranted)), api.CodePluginNotGranted, "read more")
	t.ok(t.db.UpgradePlugin(ctx, "admin", v2))
	for _, addr := range t.dev.Addrs() {
		if code, reply := responseOf(connect(t.T, addr, ""), api.KindCall, &api.CallRequest{Name: "admin.p"}); code != api.CodeOK || !strings.Contains(reply, "\x93\x02\xa4hush") {
			t.Errorf("%s runs %q", addr, reply)
		}
		if _, reply := responseOf(connect(t.T, addr, ""), api.KindPlugins, &api.PluginsRequest{}); strings.Contains(reply, "hush") || !strings.Contains(reply, "key") {
			t.Errorf("the list is %q", reply)
		}
	}
	lines, unreachable, err := t.db.PluginLogs(ctx, "admin", 0)
	if t.ok(nil, err); len(lines) != 4 || len(unreachable) > 0 || lines[1].Node == lines[2].Node || lines[0].Handler != "procedure p" {
		t.Errorf("the logs are %+v, without %v", lines, unreachable)
	}
	rollback := api.PluginsRequest{Action: api.PluginsRollback, Name: "admin", RequestID: t.db.NewRequestID()}
	t.ok(t.db.PluginRequest(ctx, rollback))
	t.ok(t.db.PluginRequest(ctx, rollback))
	t.returns("admin.p", nil, `[1,"hush",3]`)
	t.is(fmt.Sprint(t.records()), "2")
	t.ok(t.db.UpgradePlugin(ctx, "admin", client.PluginSpec{Settings: []api.PluginValue{{Name: "n", Value: "4"}}}))
	t.returns("admin.p", nil, `[1,"hush",4]`)
	t.is(fmt.Sprint(t.records()), "1")

	t.fails(t.put(api.PluginRecords+"/x", `{}`), api.CodeNotAllowed, "only the cluster")
	t.fails(t.db.DropCollection(ctx, api.PluginRecords), api.CodeBadCollection, "remove them first")
	t.fails(t.db.Transact(ctx, func(tx *client.Tx) error { return tx.Collection(api.PluginRecords).Put("x", client.D{}) }), api.CodeNotAllowed, "only the cluster")
	if _, text := get(t.T, "http://"+t.dev.Nodes()[0].HTTPAddr()+"/metrics"); !strings.Contains(text, `idb_plugin_calls_total{plugin="admin",point="procedure"}`) {
		t.Error("the metrics lack the calls")
	}
	t.ok(nil, t.db.DisablePlugin(ctx, "admin"))
	t.fails(errorOf(t.call("admin.p", nil)), api.CodePluginDisabled, "idb plugin enable admin")
	t.ok(nil, t.db.RemovePlugin(ctx, "admin"))
	t.fails(t.db.RemovePlugin(ctx, "admin"), api.CodePluginNotFound, "not installed")
	t.fails(errorOf(t.call("admin.p", nil)), api.CodePluginNotFound, "not installed")
	t.is(fmt.Sprint(t.records()), "0")
	t.ok(nil, t.db.DropCollection(ctx, api.PluginRecords))
	page, err := t.db.AuditPage(ctx, 0, 0, 0)
	t.ok(nil, err)
	for _, want := range []string{"install plugin", "upgrade plugin", "capabilities: read more", "roll back plugin", "disable plugin", "remove plugin"} {
		if !strings.Contains(string(page.Records), want) || strings.Contains(string(page.Records), "hush") {
			t.Errorf("the audit log lacks %q, or has the secret", want)
		}
	}
}

func testPluginFunctions(t pluginTest) {
	ctx, items := t.Context(), t.db.Collection("items")
	t.install("f", `"functions": [{"name": "second"}, {"name": "trap"}, {"name": "spin"}, {"name": "read"}], "capabilities": {"read": ["items"]}`, guest.Handlers{
		"function/second": {guest.If(guest.Input("1"), "bad", guest.Fail("a bad argument")), guest.Return(guest.Input("1"))},
		"function/trap":   {guest.Trap()},
		"function/spin":   {guest.Recurse()},
		"function/read":   {guest.Host("get", doc.D{"collection": "items", "id": "i1"})},
	})
	for i := range 20 {
		t.ok(nil, t.put(fmt.Sprint("items/i", i), fmt.Sprintf(`{"n": %d}`, i)))
	}
	second := func(of string) string { return `{"$plugin": {"name": "f.second", "args": [0, ` + of + `]}}` }
	filter := `{"$expr": {"$lt": [` + second(`"$n"`) + `, 3]}}`
	for _, options := range [][]client.ReadOption{nil, {client.AtTimestamp(t.db.Now())}} {
		n, err := items.CountWhere(ctx, json.RawMessage(filter), options...)
		t.is(fmt.Sprint(n, err), "3 <nil>")
	}
	got, err := t.aggregate("items", `[{"$group": {"_id": null, "sum": {"$sum": `+second(`"$n"`)+`}}}, {"$project": {"_id": 0, "again": `+second(`"$sum"`)+`}}]`)
	t.is(fmt.Sprint(got, err), `{"again":190}<nil>`)
	t.ok(items.UpdateWhere(ctx, json.RawMessage(filter), json.RawMessage(`[{"$set": {"m": `+second(`"$n"`)+`}}]`)))
	t.is(t.body("items/i2"), `{"m":2,"n":2}`)
	t.ok(nil, t.db.CreateView(ctx, client.View{Name: "few", On: "items", Pipeline: json.RawMessage(`[{"$match": ` + filter + `}]`)}))
	got, err = t.aggregate("few", `[{"$count": "n"}]`)
	t.is(fmt.Sprint(got, err), `{"n":3}<nil>`)

	for _, tc := range []struct {
		call string
		code api.Code
		want string
	}{
		{second(`"bad"`), api.CodePluginRejected, "plugin f: a bad argument"},
		{`{"$plugin": {"name": "f.trap"}}`, api.CodePluginFailed, "plugin f: the function trap failed"},
		{`{"$plugin": {"name": "f.spin"}}`, api.CodePluginFailed, "the function spin failed"},
		{`{"$plugin": {"name": "f.read"}}`, api.CodePluginFailed, "the function read failed"},
		{`{"$plugin": {"name": "f.none"}}`, api.CodePluginNotFound, `no function "none"`},
		{`{"$plugin": {"name": "$n"}}`, api.CodeBadQuery, "constant string"},
		{`{"$plugin": {"name": "f.second", "args": "$n"}}`, api.CodeQueryFailed, "must be an array"},
	} {
		t.fails(errorOf(items.CountWhere(ctx, json.RawMessage(`{"$expr": `+tc.call+`}`))), tc.code, tc.want)
		t.fails(errorOf(t.aggregate("items", `[{"$count": "n"}, {"$set": {"x": `+tc.call+`}}]`)), tc.code, tc.want)
	}
	t.fails(errorOf(items.CreateIndex(ctx, client.Index{Fields: []string{"n"}, Where: json.RawMessage(filter)})), api.CodeBadIndex, "")
	t.fails(errorOf(items.SetAccessPolicy(ctx, json.RawMessage(`{"roles": {"reader": {"read": `+filter+`}}}`))), api.CodeBadPolicy, "$plugin")
	t.fails(errorOf(items.Update(ctx, "i1", json.RawMessage(`[{"$set": {"m": `+second(`1`)+`}}]`))), api.CodeBadUpdate, "$plugin can be used only in")

	do := mongoClient(t.T, t.dev.MongoAddrs()[1])
	for command, want := range map[string]string{
		`"find":"items","filter":` + filter + `,"sort":{"n":-1},"limit":1,"projection":{"x":` + second(`"$n"`) + `}`:                         `"x":2`,
		`"aggregate":"items","cursor":{},"pipeline":[{"$match":` + filter + `},{"$count":"few"}]`:                                            `"few":3`,
		`"findAndModify":"items","query":{"_id":"i9"},"update":[{"$set":{"y":` + second(`"$n"`) + `}}],"new":true`:                           `"y":9`,
		`"update":"items","updates":[{"q":{"_id":"new"},"u":[{"$set":{"y":` + second(`"bad"`) + `}}],"upsert":true}]`:                        `a bad argument`,
		`"find":"items","filter":{"$expr":{"$plugin":{"name":"f.trap"}}}`:                                                                    `"code":139`,
		`"createIndexes":"items","indexes":[{"key":{"n":1},"name":"n","partialFilterExpression":{"$expr":{"$plugin":{"name":"f.second"}}}}]`: `"ok":0`,
	} {
		if got := do(`{` + command + `,"$db":"idb"}`); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", command, got, want)
		}
	}
}

const stampParts = `"hooks": [{"name": "h", "collection": "users"}]`

func stamp(version int) guest.Handlers {
	return guest.Handlers{"hook/h": {
		guest.If(guest.Input("new.name"), "bad", guest.Fail("a bad name")),
		guest.If(guest.Input("new.name"), "trap", guest.Trap()),
		guest.If(guest.Input("new"), nil, guest.If(guest.Input("old.name"), "kept", guest.Fail("it stays")), guest.Return(nil)),
		guest.Return(doc.D{"name": guest.Input("new.name"), "slug": guest.Input("new.name"), "was": guest.Input("old.name"), "v": version}),
	}}
}

func testPluginHooks(t pluginTest) {
	ctx, users := t.Context(), t.db.Collection("users")
	t.install("stamp", stampParts, stamp(1)) // before the collection exists
	t.ok(nil, t.put("users/a", `{"name": "ann"}`))
	t.ok(users.CreateIndex(ctx, client.Index{Name: "slug", Fields: []string{"slug"}, Unique: true}))
	t.ok(nil, users.AwaitIndex(ctx, "slug"))
	t.ok(users.Update(ctx, "a", client.Set("name", "kept")))
	t.is(t.body("users/a"), `{"name":"kept","slug":"kept","v":1,"was":"ann"}`)
	t.fails(t.put("users/b", `{"name": "bad"}`), api.CodeWriteRejected, "plugin stamp: a bad name")
	t.fails(t.put("users/b", `{"name": "trap"}`), api.CodePluginFailed, "plugin stamp: the hook h failed")
	t.fails(errorOf(users.Delete(ctx, "a")), api.CodeWriteRejected, "it stays")
	insert := func(name string) error {
		return t.db.Transact(ctx, func(tx *client.Tx) error { return tx.Collection("users").Put("b", client.D{"name": name}) })
	}
	t.fails(insert("bad"), api.CodeWriteRejected, "a bad name")
	t.fails(insert("trap"), api.CodePluginFailed, "the hook h failed")
	t.fails(insert("kept"), api.CodeDuplicateValue, "slug")
	t.ok(t.db.UpgradePlugin(ctx, "stamp", t.spec("stamp", stampParts, stamp(2))))
	t.ok(nil, insert("bob"))
	t.is(t.body("users/b"), `{"name":"bob","slug":"bob","v":2,"was":null}`)
	t.ok(users.Delete(ctx, "b"))
	t.fails(errorOf(t.aggregate("users", `[{"$out": "users"}]`)), api.CodeWriteRejected, "use $merge")
	if got := mongoClient(t.T, t.dev.MongoAddrs()[0])(`{"insert":"users","documents":[{"name":"bad"}],"$db":"idb"}`); !strings.Contains(got, `"code":121`) {
		t.Error(got)
	}

	// The hook stays with the name.
	t.ok(t.db.RenameCollection(ctx, "users", "former"))
	t.ok(nil, t.put("former/c", `{"name": "bad"}`))
	t.fails(t.put("users/c", `{"name": "bad"}`), api.CodeWriteRejected, "a bad name")
	t.ok(nil, t.db.DropCollection(ctx, "users"))
	t.ok(t.db.RenameCollection(ctx, "former", "users"))
	t.fails(t.put("users/c", `{"name": "bad"}`), api.CodeWriteRejected, "a bad name")
	t.ok(nil, t.db.DisablePlugin(ctx, "stamp"))
	t.ok(nil, t.put("users/c", `{"name": "bad"}`))
	t.ok(nil, t.db.EnablePlugin(ctx, "stamp"))
	t.fails(t.put("users/c", `{"name": "bad"}`), api.CodeWriteRejected, "a bad name")
}

const bankParts = `"procedures": [{"name": "take"}, {"name": "get"}, {"name": "find"}, {"name": "insert"}, {"name": "put"}, {"name": "update"}, {"name": "delete"}, {"name": "http"}],
	"capabilities": {"read": ["bank.*"], "write": ["bank.accounts"]}`

var bankGuest = guest.Handlers{
	"procedure/take": {
		increment("bank.accounts", "taken", 1),
		guest.Host("get", doc.D{"collection": "bank.accounts", "id": guest.Input("")}),
		guest.If(guest.Reply("n"), 0, guest.Fail("it is empty")),
		increment("bank.accounts", guest.Input(""), -1),
		guest.Host("get", doc.D{"collection": "bank.accounts", "id": guest.Input("")}),
		guest.Return(guest.Reply("n")),
	},
	"procedure/get": forward("get"), "procedure/find": forward("find"), "procedure/insert": forward("insert"), "procedure/put": forward("put"),
	"procedure/update": forward("update"), "procedure/delete": forward("delete"), "procedure/http": forward("http"),
}

func testPluginProcedures(t pluginTest) {
	ctx := t.Context()
	t.install("bank", bankParts, bankGuest)
	in := func(fields string) json.RawMessage {
		return json.RawMessage(`{"collection": "bank.accounts", ` + fields + `}`)
	}
	t.returns("bank.get", in(`"id": "a"`), `null`)
	t.returns("bank.find", in(`"filter": {}`), `[]`)
	t.returns("bank.insert", in(`"document": {"_id": 7, "n": 1}`), `7`)
	t.fails(errorOf(t.call("bank.insert", in(`"document": {"_id": 7}`))), api.CodeAlreadyExists, "")
	t.returns("bank.put", in(`"id": "a", "document": {"n": 12}`), `null`)
	t.returns("bank.update", in(`"id": 7, "update": {"$inc": {"n": 1}}`), `true`)
	t.returns("bank.update", in(`"id": 8, "update": {"$inc": {"n": 1}}`), `false`)
	t.returns("bank.find", in(`"filter": {"n": {"$gt": 0}}, "sort": {"n": 1}, "limit": 1`), `[{"_id":7,"n":2}]`)
	for range 2 {
		t.returns("bank.delete", in(`"id": 7`), `null`)
	}
	t.ok(nil, t.db.CreateView(ctx, client.View{Name: "bank.view", On: "bank.accounts", Pipeline: json.RawMessage(`[]`)}))
	for _, tc := range [][3]string{
		{"get", `{"collection": "other", "id": "a"}`, `not granted read on "other"`},
		{"put", `{"collection": "bank.rates", "id": "a", "document": {}}`, `not granted write on "bank.rates"`},
		{"put", string(in(`"id": "a", "document": {"_id": "b"}`)), "another _id"},
		{"put", string(in(`"id": "a", "document": 1`)), "document is invalid"},
		{"get", string(in(`"limit": 1`)), "no valid ID"},
		{"update", string(in(`"id": "a", "update": {"$no": 1}`)), "write is invalid"},
		{"find", `{"collection": "bank.view"}`, "is a view"},
		{"find", string(in(`"filter": {"$expr": {"$plugin": {"name": "f.second"}}}`)), "$plugin"},
		{"http", `{"url": "http://127.0.0.1:1"}`, "only triggers"},
	} {
		t.fails(errorOf(t.call("bank."+tc[0], json.RawMessage(tc[1]))), api.CodePluginFailed, tc[2])
	}

	var all sync.WaitGroup
	var done atomic.Int64
	for range 4 {
		all.Go(func() {
			for range 4 {
				if err := t.db.Collection("bank.accounts").Call(ctx, "a", "bank.take", "a", nil); err == nil {
					done.Add(1)
				} else {
					t.fails(err, api.CodePluginRejected, "plugin bank: it is empty")
				}
			}
		})
	}
	all.Wait()
	t.is(fmt.Sprint(done.Load(), t.body("bank.accounts/a"), t.body("bank.accounts/taken")), `12{"n":0}{"n":12}`)

	// A retry at any node gets the first outcome, whatever the procedure would do by then.
	retried := func(req *api.CallRequest, change func()) (codes []api.Code) {
		var replies []string
		for _, addr := range t.dev.Addrs() {
			code, reply := responseOf(connect(t.T, addr, ""), api.KindCall, req)
			codes, replies = append(codes, code), append(replies, reply)
			change()
		}
		if len(slices.Compact(replies)) != 1 {
			t.Errorf("the responses differ: %q", replies)
		}
		return codes
	}
	take := api.CallRequest{Name: "bank.take", Input: doc.AppendString(nil, "a"), RequestID: t.db.NewRequestID()}
	t.is(fmt.Sprint(retried(&take, func() { t.ok(nil, t.put("bank.accounts/a", `{"n": 2}`)) })), "[plugin_rejected plugin_rejected plugin_rejected]")
	for _, left := range []string{`{"n":1}`, `{"n":0}`} {
		take.RequestID = t.db.NewRequestID()
		t.is(fmt.Sprint(retried(&take, func() {}), t.body("bank.accounts/a")), "[ok ok ok]"+left)
	}
	t.is(t.body("bank.accounts/taken"), `{"n":14}`)

	// A procedure first reads the node's own replica, which may lag. It still sees every acknowledged write.
	for i := range 30 {
		id, conn := fmt.Sprint("fresh", i), connect(t.T, t.dev.Addrs()[i%3], "")
		t.ok(nil, errors.Join(t.put("bank.accounts/"+id, `{"n": 0}`), t.put("bank.accounts/"+id, `{"n": 1}`)))
		if code, reply := responseOf(conn, api.KindCall, &api.CallRequest{Name: "bank.take", Input: doc.AppendString(nil, id)}); code != api.CodeOK {
			t.Error(reply)
		}
	}

	do := mongoClient(t.T, t.dev.MongoAddrs()[2])
	if got := do(`{"callProcedure":"bank.get","input":{"collection":"bank.accounts","id":"a"},"$db":"bank"}`); !strings.Contains(got, `"result":{"_id":"a","n":0}`) {
		t.Error(got)
	}
	if got := do(`{"callProcedure":"bank.take","input":"a","$db":"bank"}`); !strings.Contains(got, `plugin bank: it is empty`) {
		t.Error(got)
	}
}

const counterParts = `"triggers": [{"name": "t", "collection": "posts"}], "capabilities": {"write": ["counts"]}`

var counter = guest.Handlers{"trigger/t": {increment("counts", guest.Input("op"), 1), guest.If(guest.Input("new.poison"), true, guest.Fail("poisoned"))}}

func testPluginTriggers(t pluginTest) {
	ctx, posts := t.Context(), t.db.Collection("posts")
	t.ok(nil, t.put("posts/before", `{}`))
	t.install("counter", counterParts, counter)
	t.ok(nil, errors.Join(t.put("posts/a", `{}`), t.put("posts/a", `{"n": 1}`), errorOf(posts.Delete(ctx, "a"))))
	for _, op := range []string{"delete", "update", "insert"} {
		t.becomes("counts/"+op, `{"n":1}`)
	}

	t.ok(nil, t.db.DisablePlugin(ctx, "counter"))
	t.ok(nil, errors.Join(t.put("posts/b", `{}`), t.put("posts/b", `{"poison": true}`), t.put("posts/b", `{"n": 1}`)))
	t.trigger("counter", func(i api.TriggerInfo) bool { return i.State == api.TriggerDisabled && i.LagMillis > 0 })
	t.fails(t.db.SkipTriggerChange(ctx, "counter", "t"), api.CodePluginNotFound, "no failing trigger")
	t.ok(nil, t.db.EnablePlugin(ctx, "counter"))
	info := t.trigger("counter", func(i api.TriggerInfo) bool { return i.State == api.TriggerFailing })
	t.is(fmt.Sprint(info.Error, ", ", info.Processed, t.body("counts/insert"), t.body("counts/update")), `plugin counter: poisoned, 4{"n":2}{"n":1}`)
	t.ok(nil, t.db.SkipTriggerChange(ctx, "counter", "t"))
	t.becomes("counts/update", `{"n":2}`)

	// The trigger stays with the name.
	t.ok(t.db.RenameCollection(ctx, "posts", "archive"))
	t.trigger("counter", func(i api.TriggerInfo) bool { return i.State == api.TriggerWaiting })
	t.ok(nil, errors.Join(t.put("archive/e", `{}`), t.put("posts/f", `{}`), t.db.DropCollection(ctx, "posts"), t.put("posts/g", `{}`)))
	info = t.trigger("counter", func(i api.TriggerInfo) bool { return i.Processed >= 7 })
	t.is(fmt.Sprint(info.State, info.Processed, info.Skipped, t.body("counts/insert")), `active7 1{"n":4}`)

	t.install("loop", `"triggers": [{"name": "t", "collection": "loops"}], "capabilities": {"write": ["loops"]}`, guest.Handlers{"trigger/t": {increment("loops", "a", 1)}})
	t.ok(nil, t.put("loops/a", `{"n": 0}`))
	t.trigger("loop", func(i api.TriggerInfo) bool { return i.Skipped == 1 })
	t.is(t.body("loops/a"), `{"n":8}`)
	forged := &api.CommitRequest{ID: t.db.NewRequestID(), Label: []byte("trigger:9")}
	t.is(fmt.Sprint(codeOf(connect(t.T, t.dev.Addrs()[0], ""), api.KindCommit, forged)), fmt.Sprint(api.CodeBadRequest))

	t.ok(nil, errors.Join(t.db.RemovePlugin(ctx, "loop"), t.db.RemovePlugin(ctx, "counter")))
	routertest.Until(t.T, "the end of the triggers' history leases", func() bool {
		status, err := t.db.Status(ctx)
		t.ok(nil, err)
		for _, n := range status.Nodes {
			for _, g := range n.Status.Groups {
				for _, l := range g.Leases {
					if strings.HasPrefix(l.Owner, "plugin ") && l.Ended == "" {
						return false
					}
				}
			}
		}
		return true
	})
}

func testPluginHTTP(t pluginTest) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request has left the grant") }))
	defer other.Close()
	granted := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch body, _ := io.ReadAll(r.Body); r.URL.Path {
		case "/away":
			http.Redirect(w, r, other.URL, http.StatusTemporaryRedirect)
		case "/moved":
			http.Redirect(w, r, "/", http.StatusTemporaryRedirect)
		default:
			w.Header().Set("X-Got", fmt.Sprint(r.Method, " ", string(body), " ", len(r.Header.Get("Idempotency-Key"))))
		}
	}))
	defer granted.Close()
	t.install("web", `"triggers": [{"name": "t", "collection": "calls"}], "settings": [{"name": "host"}], "capabilities": {"write": ["replies"], "hosts": ["$host"]}`,
		guest.Handlers{"trigger/t": {
			guest.Host("http", doc.D{"method": "POST", "url": guest.Input("new.url"), "body": "hello", "headers": doc.D{"Idempotency-Key": guest.Input("key")}}),
			guest.Host("put", doc.D{"collection": "replies", "id": guest.Input("id"), "document": doc.D{"status": guest.Reply("status"), "got": guest.Reply("headers.x-got")}}),
		}}, "host="+granted.Listener.Addr().String())
	t.ok(nil, t.put("calls/a", `{"url": "`+granted.URL+`/moved"}`))
	t.becomes("replies/a", `{"got":"POST hello 32","status":200}`)
	for _, url := range []string{other.URL + "/?token=hush", granted.URL + "/away"} {
		t.ok(nil, t.put("calls/b", `{"url": "`+url+`"}`))
		info := t.trigger("web", func(i api.TriggerInfo) bool { return i.State == api.TriggerFailing })
		t.is(info.Error, fmt.Sprintf("plugin web: the trigger t failed: HTTP request: the plugin was not granted the host %q", other.Listener.Addr()))
		t.ok(nil, t.db.SkipTriggerChange(t.Context(), "web", "t"))
	}
}

func testPluginPermissions(open pluginTest) {
	ctx := open.Context()
	open.ok(nil, open.db.CreateUser(ctx, "root", "p", "admin"))
	t := open.as("root")
	t.ok(nil, errors.Join(t.put("people/a", `{"owner": "ann", "ssn": "111", "n": 1}`), t.put("people/b", `{"owner": "bob", "ssn": "222", "n": 1}`)))
	const parts = `"functions": [{"name": "echo"}, {"name": "previous"}], "procedures": [{"name": "get"}, {"name": "find"}, {"name": "put"}],
		"hooks": [{"name": "h", "collection": "people"}], "settings": [{"name": "s"}], "capabilities": {"read": ["*"]}`
	spec := t.spec("spy", parts, guest.Handlers{
		"function/echo":     {guest.If(guest.Input("0"), "bob", guest.Fail("saw bob")), guest.Return(guest.Input("0"))},
		"function/previous": {guest.Return(guest.Previous())},
		"procedure/get":     forward("get"), "procedure/find": forward("find"), "procedure/put": forward("put"),
		"hook/h": {guest.Return(doc.D{"owner": guest.Input("new.owner"), "saw": []any{guest.Input("user"), guest.Input("old.ssn"), guest.Input("new.ssn")}})},
	}, "s=visible to operators")
	const readWrite = api.RightRead | api.RightWrite
	for name, grants := range map[string][]client.Grant{
		"ann":   {{Rights: readWrite, On: "people"}, {Rights: api.RightExecute, On: "spy"}},
		"plain": {{Rights: api.RightRead, On: "items"}},
		"op":    {{Rights: api.RightOperate, On: "*"}},
	} {
		t.ok(nil, errors.Join(t.db.SetRole(ctx, client.Role{Name: name, Grants: grants}), t.db.CreateUser(ctx, name, "p", name)))
	}
	t.ok(t.db.Collection("people").SetAccessPolicy(ctx, json.RawMessage(`{"roles": {"ann": {"read": {"owner": "ann"}, "write": {"owner": "ann"}, "hidden": ["ssn"]}}}`)))
	ann, plain, op := t.as("ann"), t.as("plain"), t.as("op")
	t.fails(errorOf(op.db.InstallPlugin(ctx, spec)), api.CodeNotAllowed, "read permission on *")
	t.fails(errorOf(ann.db.InstallPlugin(ctx, spec)), api.CodeNotAllowed, "operate")
	t.ok(t.db.InstallPlugin(ctx, spec))
	t.fails(op.db.DisablePlugin(ctx, "spy"), api.CodeNotAllowed, "")
	t.fails(errorOf(op.db.PluginRequest(ctx, api.PluginsRequest{Action: api.PluginsLogs, Name: "spy"})), api.CodeNotAllowed, "read")
	for user, want := range map[pluginTest]string{ann: "spy 0", plain: ""} {
		all, err := user.db.Plugins(ctx)
		t.ok(nil, err)
		var got []string
		for _, p := range all {
			got = append(got, fmt.Sprint(p.Name, " ", len(p.Current.Settings)))
		}
		t.is(strings.Join(got, ","), want)
	}

	t.fails(errorOf(plain.call("spy.get", nil)), api.CodeNotAllowed, "execute")
	t.fails(errorOf(plain.db.Collection("items").CountWhere(ctx, json.RawMessage(`{"$expr": {"$plugin": {"name": "spy.echo"}}}`))), api.CodeNotAllowed, "execute")
	t.fails(errorOf(plain.aggregate("items", `[{"$count": "n"}, {"$set": {"x": {"$plugin": {"name": "spy.echo"}}}}]`)), api.CodeNotAllowed, "execute")
	ann.returns("spy.get", client.D{"collection": "people", "id": "b"}, `null`)
	ann.returns("spy.find", client.D{"collection": "people"}, `[{"_id":"a","owner":"ann","n":1}]`)
	t.fails(errorOf(ann.call("spy.get", client.D{"collection": "items", "id": "i1"})), api.CodeNotAllowed, "read permission on items")
	t.fails(errorOf(ann.call("spy.get", client.D{"collection": api.SessionRecords, "id": "x"})), api.CodePluginFailed, "not granted")
	t.fails(errorOf(ann.call("spy.put", client.D{"collection": "people", "id": "c", "document": client.D{"owner": "bob"}})), api.CodeNotAllowed, "access policy")

	t.ok(t.db.Collection("people").CreateIndex(ctx, client.Index{Name: "owner", Fields: []string{"owner"}}))
	t.ok(nil, t.db.Collection("people").AwaitIndex(ctx, "owner"))
	got, err := ann.aggregate("people", `[{"$match": {"$expr": {"$plugin": {"name": "spy.echo", "args": ["$owner"]}}}}, {"$sort": {"owner": 1}},
		{"$project": {"_id": 0, "ssn": {"$plugin": {"name": "spy.echo", "args": ["$ssn"]}}}}]`)
	t.is(fmt.Sprint(got, err), `{"ssn":null}<nil>`)
	// An instance that has served one user remembers nothing for another.
	const remember = `[{"$project": {"x": {"$plugin": {"name": "spy.previous", "args": ["$ssn"]}}}}]`
	for range 6 {
		t.ok(t.aggregate("people", remember))
		if got, err := ann.aggregate("people", remember); err != nil || strings.Contains(got, "111") || strings.Contains(got, "222") {
			t.Errorf("got %s, %v", got, err)
		}
	}

	t.ok(ann.db.Collection("people").Update(ctx, "a", client.Set("n", 2)))
	t.is(t.body("people/a"), `{"owner":"ann","saw":["ann",null,null],"ssn":"111"}`)
	ann.returns("spy.put", client.D{"collection": "people", "id": "a", "document": client.D{"owner": "ann"}}, `null`)
	t.is(t.body("people/a"), `{"owner":"ann","saw":["ann",null,null],"ssn":"111"}`)
	t.ok(t.db.Collection("people").Update(ctx, "b", client.Set("n", 2)))
	t.is(t.body("people/b"), `{"owner":"bob","saw":["root","222","222"]}`)
}

func TestPluginBackup(test *testing.T) {
	source, target := startDev(test, test.TempDir(), 1), startDev(test, test.TempDir(), 1)
	defer stopDev(test, source)
	defer stopDev(test, target)
	t, ctx, store := pluginTest{test, source, dial(test, source)}, test.Context(), backup.OpenDir(test.TempDir())
	t.install("stamp", stampParts, stamp(1))
	t.install("counter", counterParts, counter)
	large := t.spec("secret", `"procedures": [{"name": "p"}], "settings": [{"name": "key", "secret": true, "required": true}]`,
		guest.Handlers{"procedure/p": {guest.Host("settings", nil), guest.Return(guest.Reply("key"))}}, "key=hush")
	const padding = 3 * api.PluginChunkBytes // a custom section with an empty name
	large.Module = append(binary.AppendUvarint(append(large.Module, 0), padding), make([]byte, padding)...)
	t.ok(t.db.InstallPlugin(ctx, large))
	t.ok(nil, errors.Join(t.put("users/a", `{"name": "ann"}`), t.put("posts/a", `{}`)))
	t.becomes("counts/insert", `{"n":1}`)
	first, err := backup.Create(ctx, backup.Cluster{DB: t.db}, store, backup.CreateOptions{})
	t.ok(nil, err)
	routertest.Until(test, "a later time for the next backup", func() bool { return time.Since(first.Clock) > time.Millisecond })
	t.ok(t.db.UpgradePlugin(ctx, "stamp", t.spec("stamp", stampParts, stamp(2))))
	t.ok(backup.Create(ctx, backup.Cluster{DB: t.db}, store, backup.CreateOptions{}))

	t = pluginTest{test, target, dial(test, target)}
	var said strings.Builder
	t.ok(backup.Restore(ctx, store, backup.Cluster{DB: t.db}, backup.RestoreOptions{Say: func(format string, args ...any) { fmt.Fprintf(&said, format, args...) }}))
	t.ok(nil, errors.Join(t.put("users/b", `{"name": "bob"}`), t.put("posts/b", `{}`)))
	t.is(t.body("users/a")+t.body("users/b"), `{"name":"ann","slug":"ann","v":1,"was":null}{"name":"bob","slug":"bob","v":2,"was":null}`)
	t.trigger("counter", func(i api.TriggerInfo) bool { return i.Processed > 0 && i.LagMillis == 0 })
	t.is(t.body("counts/insert"), `{"n":2}`)
	if !strings.Contains(said.String(), "the secret settings of plugin secret, which is disabled") {
		t.Error(said.String())
	}
	t.fails(t.db.EnablePlugin(ctx, "secret"), api.CodeBadPlugin, "--set key=VALUE")
	t.ok(t.db.UpgradePlugin(ctx, "secret", client.PluginSpec{Settings: []api.PluginValue{{Name: "key", Value: "new"}}}))
	t.ok(nil, t.db.EnablePlugin(ctx, "secret"))
	t.returns("secret.p", nil, `"new"`)
}
