package cli

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

// marketRig is a cluster with the registry team, whose publisher is acme.
type marketRig struct {
	*restoreRig
	dir string
}

func newMarketRig(t *testing.T) *marketRig {
	r := &marketRig{newRestoreRig(t), t.TempDir()}
	r.run("registry keygen %s/k", r.dir)
	r.addRegistry("team")
	return r
}

func (r *marketRig) addRegistry(name string) {
	r.run("registry init %s/%s --key %[1]s/k.key", r.dir, name)
	r.run("registry publisher add %s/%s acme %[1]s/k.pub --key %[1]s/k.key", r.dir, name)
	r.run("registry add %[2]s %[1]s/%[2]s --public-key %[1]s/k.pub", r.dir, name)
}

// tally returns a plugin whose procedure add increments a document of sums.
func tally(version string, write ...string) (api.PluginManifest, []byte) {
	manifest := api.PluginManifest{
		Name: "tally", Version: version, ABI: api.PluginABI, Description: "Adds \u202enumbers", Procedures: []api.PluginHandler{{Name: "add"}},
		Settings:     []api.PluginSetting{{Name: "also", Type: "list"}, {Name: "token", Secret: true, Required: true}},
		Capabilities: api.PluginCapabilities{Read: []string{"sums", "$also"}, Write: append(write, "sums")},
	}
	return manifest, wasmtest.Module(wasmtest.Handlers{"procedure/add": {
		wasmtest.Log("version " + version),
		wasmtest.If(wasmtest.Input(""), nil, wasmtest.Fail("no number")),
		wasmtest.Host("update", doc.D{"collection": "sums", "id": "a", "update": doc.D{"$inc": doc.D{"n": wasmtest.Input("")}}, "upsert": true}),
		wasmtest.Host("get", doc.D{"collection": "sums", "id": "a"}),
		wasmtest.Return(doc.D{"n": wasmtest.Reply("n"), "by": version}),
	}})
}

func (r *marketRig) publish(registry, version string, write ...string) {
	manifest, module := tally(version, write...)
	text, err := json.Marshal(manifest)
	r.must(err, os.WriteFile(r.dir+"/plugin.json", text, 0o600), os.WriteFile(r.dir+"/plugin.wasm", module, 0o600))
	r.run("plugin publish %s %[1]s/%s --key %[1]s/k.key", r.dir, registry)
	r.run("registry build %s/%s --key %[1]s/k.key", r.dir, registry)
}

func (r *marketRig) lacks(output string, texts ...string) {
	r.t.Helper()
	for _, text := range texts {
		if strings.Contains(output, text) {
			r.t.Errorf("%q is in\n%s", text, output)
		}
	}
}

// http sends "METHOD PATH BODY", and returns the status and the body.
func (r *marketRig) http(request string, headers ...string) string {
	r.t.Helper()
	words := strings.SplitN(request+" ", " ", 3)
	base := regexp.MustCompile(`http://[0-9.]+:[0-9]+`).FindString(r.dev.errOut.String())
	q, err := http.NewRequestWithContext(r.t.Context(), words[0], base+words[1], strings.NewReader(strings.TrimSpace(words[2])))
	r.must(err)
	q.Close = true
	for _, header := range append(headers, "Content-Type: application/json") {
		name, value, _ := strings.Cut(header, ": ")
		q.Header.Set(name, value)
	}
	response, err := http.DefaultClient.Do(q)
	r.must(err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	r.must(err)
	return fmt.Sprintf("status %d %s", response.StatusCode, body)
}

// login creates a user, and returns its environment and its HTTP header.
func (r *marketRig) login(user, role string) (env []string, header string) {
	const password = "correct horse battery"
	r.must(os.WriteFile(r.dir+"/password", []byte(password), 0o600))
	r.run("user create %s --role %s --password-file %s/password", user, role, r.dir)
	return append(r.env[:2:2], "IDB_USER="+user, "IDB_PASSWORD_FILE="+r.dir+"/password"), "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
}

func TestMarketplace(t *testing.T) {
	t.Parallel()
	r := newMarketRig(t)
	r.publish("team", "1.0.0")
	r.must(os.WriteFile(r.dir+"/plugin.wasm", []byte("\x00asm"), 0o600))
	r.says(r.exits(exit.Refused, "plugin publish %s %[1]s/team --key %[1]s/k.key", r.dir), "plugin.wasm: ")
	r.says(r.run("plugin search adds"), "team/tally", `\u202enumbers`)
	r.lacks(r.run("plugin search absent"), "tally")
	r.exits(exit.NotFound, "plugin install absent")
	r.exits(exit.NotFound, "plugin install tally@9.0.0")
	r.says(r.exits(exit.Refused, "plugin install tally --grant"), "token is required")
	r.says(r.exits(exit.Refused, "plugin install tally --set token=hunter2"), "not granted: read sums; write sums")
	r.says(r.exits(exit.Refused, "plugin install tally --set token=hunter2 --allow-read *"), "not granted: write sums")
	r.lacks(r.run("plugin list"), "tally")
	r.lacks(r.run("plugin install tally --set token=hunter2 --allow-read * --allow-write sums"), "\u202e", "hunter2")
	r.says(r.run("plugin call tally add 2"), `"n":2`)
	r.says(r.exits(exit.Conflict, "plugin call tally add"), "no number")
	r.says(r.run("plugin logs tally"), "procedure add: version 1.0.0")
	r.says(r.run("plugin upgrade tally"), "up to date")

	// A name in two registries is ambiguous, and an upgrade stays with its registry.
	r.addRegistry("other")
	r.publish("other", "5.0.0")
	old, err := os.ReadFile(r.dir + "/team/index.signed")
	r.must(err)
	r.publish("team", "1.1.0", "audit")
	r.says(r.exits(exit.Refused, "plugin install tally"), "other/tally or team/tally")
	r.says(r.exits(exit.Refused, "plugin upgrade tally --set also=posts"), "not granted: read posts (")
	r.says(r.run("plugin upgrade tally --set also=posts --grant"), "to 1.0.0")
	r.says(r.exits(exit.Refused, "plugin upgrade tally"), "not granted: write audit (")
	r.says(r.run("plugin upgrade tally --allow-write audit"), "from 1.0.0 to 1.1.0")
	r.says(r.run("plugin show tally"), "by acme, from registry team", "read posts, sums; write audit, sums", "token: (secret)", "previous version: 1.0.0")

	r.run("registry yank %s/team tally@1.1.0 --key %[1]s/k.key --advisory=bad\x1b[2J", r.dir)
	r.says(r.exits(exit.Fault, "doctor --sample 0"), `plugin tally 1.1.0 was yanked by registry team: bad\u001b[2J`)
	r.lacks(r.exits(exit.Refused, "plugin upgrade tally")+r.exits(exit.Refused, "plugin install team/tally@1.1.0"), "\x1b")
	r.run("plugin rollback tally")
	r.lacks(r.exits(exit.Fault, "doctor --sample 0"), "yanked")
	r.run("plugin disable tally")
	r.says(r.run("plugin list"), "disabled")
	r.exits(exit.NotFound, "plugin call tally add 1")
	r.run("plugin enable tally")
	r.says(r.run("plugin call tally add 1"), `"by":"1.0.0"`)

	// The serial number survives adding the registry again, and a restore.
	r.run("backup create %s/backup", r.dir)
	r.must(os.WriteFile(r.dir+"/team/index.signed", old, 0o600))
	r.says(r.exits(exit.Refused, "registry add team %s/team --public-key %[1]s/k.pub", r.dir), "index rollback")
	r.run("collection drop system.registries --yes")
	r.says(r.exits(exit.NotFound, "plugin search"), "no registries")
	r.run("backup restore %s/backup --collection system.registries", r.dir)
	r.says(r.exits(exit.Refused, "plugin search"), "other/tally", "index rollback")
	r.says(r.exits(exit.Fault, "doctor --sample 0"), "advisories of registry team were not checked")
	r.run("registry build %s/team --key %[1]s/k.key --min-serial 100", r.dir)
	r.run("plugin search")
	r.says(r.run("registry list -o json"), `"serial":100`)

	r.run("plugin remove tally")
	r.run("plugin install %s --set token=x --grant", r.dir)
	r.says(r.exits(exit.Refused, "plugin upgrade tally"), "did not come from a registry")

	// Write access to all collections does not let a user choose where nodes connect.
	admin, _ := r.login("root", "admin")
	r.env = admin
	r.run("role grant data read,write,manage --on *")
	r.env, _ = r.login("dana", "data")
	r.run("put mine team {}")
	for _, denied := range []string{
		"registry add mine " + r.dir + "/team --public-key " + r.dir + "/k.pub", "registry remove team", `update system.registries team {"$set":{"serial":0}}`,
		"collection drop system.registries --yes", "collection rename mine system.registries", `aggregate mine [{"$merge":"system.registries"}]`,
	} {
		r.exits(exit.Refused, "%s", denied)
	}
	r.run("registry build %s/team --key %[1]s/k.key", r.dir)
	r.says(r.run("plugin search"), "team/tally")
	r.env = admin
	r.run("registry remove team")
	r.exits(exit.NotFound, "registry remove team")
}

func TestPluginsOverHTTP(t *testing.T) {
	t.Parallel()
	r := &marketRig{newRestoreRig(t), t.TempDir()}
	const path = " /v1/plugins/tally"
	spec := func(version, grant string) string {
		manifest, module := tally(version)
		text, err := json.Marshal(map[string]any{"manifest": manifest, "module": module, "settings": []doc.D{{"name": "token", "value": "hunter2"}}, "grant": json.RawMessage(grant)})
		r.must(err)
		return " " + string(text)
	}
	r.says(r.http("GET /v1/plugins"), `status 200 {"plugins":[]}`)
	r.says(r.http("PUT"+path+spec("1.0.0", `{"read":["sums"]}`)), "status 400", `"code":151`, "write sums")
	r.says(r.http("PUT /v1/plugins/other"+spec("1.0.0", `{"read":["sums"],"write":["sums"]}`)), "status 400")
	r.says(r.http("PUT"+path+spec("1.0.0", `{"read":["sums"],"write":["sums"]}`)), "status 200", `"version":"1.0.0"`)
	r.lacks(r.http("GET"+path)+r.http("GET /v1/plugins"), "hunter2")

	const add = "POST" + path + "/procedures/add "
	r.says(r.http(add+`{"input":2}`), "status 200", `"n":2`)
	for range 2 {
		r.says(r.http(add+`{"input":3}`, "Idempotency-Key: a"), `"n":5`)
	}
	r.says(r.http(add+`{"input":4}`, "Idempotency-Key: a"), `"code":117`)
	r.says(r.http(add), "status 422", `"code":317`, "no number")
	r.says(r.http("GET"+path+"/logs"), "version 1.0.0")

	r.says(r.http("POST"+path+"/upgrade"+spec("2.0.0", "{}")), "status 200")
	for range 2 { // a second rollback would return to 2.0.0
		r.says(r.http("POST"+path+"/rollback", "Idempotency-Key: b"), "status 200")
	}
	r.says(r.http("POST"+path+"/disable"), `"disabled":true`)
	r.says(r.http(add+`{"input":1}`), "status 409")
	r.says(r.http("POST"+path+"/enable"), `"disabled":false`)
	r.says(r.http(add+`{"input":1}`), `"by":"1.0.0"`, `"n":6`)

	// A kept response is not replayed to a user who may no longer read its data.
	var admin string
	r.env, admin = r.login("root", "admin")
	r.run("role grant caller execute --on tally")
	r.run("role grant caller read,write --on sums")
	_, caller := r.login("carl", "caller")
	r.says(r.http(add+`{"input":1}`, caller, "Idempotency-Key: c"), `"n":7`)
	r.run("role revoke caller read --on sums")
	r.says(r.http(add+`{"input":1}`, caller, "Idempotency-Key: c"), "status 403")

	r.says(r.http("DELETE"+path, admin), "status 204")
	r.says(r.http("GET"+path, admin), "status 404")
}
