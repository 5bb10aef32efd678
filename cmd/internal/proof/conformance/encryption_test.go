package conformance

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	idbclient "github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/encryption"
	"github.com/impossibledb/idb/cmd/internal/proof/chaos"
)

const (
	oldMaster = `"the old master key, of 32 bytes."`
	newMaster = `"the new master key, of 32 bytes."`

	encryptedFields = `{"email": "deterministic", "badge": "deterministic", "phones.number": "deterministic", "notes": "randomized", "absent.field": "randomized"}`
)

// person returns a document with an email address. All its encrypted strings contain "secret".
func person(name string) string {
	return `{"email": "secret-` + name + `@example.org", "badge": {"site": "secret", "number": 7}, "city": "Oslo",
		"phones": [{"kind": "home", "number": "secret 1"}, {"number": "secret 2"}, {"kind": "none"}],
		"notes": [null, 0.5, "secret 😀", {"$numberLong": "9007199254740993"}, {"$numberDecimal": "1.10"}, {"$bytes": "AAH/"},
			{"$date": "2026-01-02T03:04:05.678Z"}, {"$uuid": "c8edabc3-f738-4ca3-b68d-ab92a91478a3"}]}`
}

// encrypter is the adapter of one SDK. It uses the data key of the SDK's name.
type encrypter struct {
	*adapter
	t                      *testing.T
	name                   string
	collection, masterKeys string
}

// send returns the result and the error code of a request, which is given without its braces.
func (e *encrypter) send(format string, args ...any) (json.RawMessage, api.Code) {
	e.t.Helper()
	response, err := e.call(fmt.Appendf(nil, `{"collection": %q, "masterKeys": [%s], %s}`, e.collection, e.masterKeys, fmt.Sprintf(format, args...)))
	must(e.t, err)
	var failure struct{ Code api.Code }
	if response["error"] != nil && (json.Unmarshal(response["error"], &failure) != nil || failure.Code == 0) {
		e.t.Fatalf("%s: %s", e.name, response["error"])
	}
	return response["result"], failure.Code
}

// expect checks the response to a request. want is an error code, or the pattern of a result.
func (e *encrypter) expect(want any, format string, args ...any) {
	e.t.Helper()
	result, code := e.send(format, args...)
	if pattern, ok := want.(string); ok && code == 0 && matches(decode([]byte(pattern)), decode(result), false) || want == code {
		return
	}
	e.t.Fatalf("%s: %s\n got %s (code %d)\nwant %v", e.name, fmt.Sprintf(format, args...), result, code, want)
}

func (e *encrypter) connect(c *chaos.Cluster) {
	response, err := e.call(fmt.Appendf(nil, `{"op": "connect", "url": %q, "timeoutMs": 30000}`, c.URL()))
	if must(e.t, err); response["error"] != nil {
		e.t.Fatalf("%s: %s", e.name, response["error"])
	}
}

const (
	putRequest   = `"op": "put", "id": %q, "key": %q, "fields": ` + encryptedFields + `, "document": %s`
	getRequest   = `"op": "get", "id": %q`
	countRequest = `"op": "count", "key": %q, "field": %q, "value": %s`
)

// TestConformanceOfEncryption runs the Go client and all selected SDKs on the same encrypted documents.
func TestConformanceOfEncryption(t *testing.T) {
	if testing.Short() {
		t.Skip("starts real clusters")
	}
	single := chaos.Options{Nodes: 1, Shards: 2, Replicas: 1}
	cluster, dir := startCluster(t, single), t.TempDir()
	run := func(c *chaos.Cluster, args ...string) string {
		t.Helper()
		out, err := c.Command(t.Context(), args...)
		must(t, err)
		return out
	}
	var all []*encrypter
	for _, c := range clients {
		if c.name == c.sdk && (c.sdk == "go" || strings.Contains(*selected, c.sdk)) {
			all = append(all, &encrypter{startAdapter(t, c.command(filepath.Join(root, "client", c.sdk))), t, c.sdk, "people", oldMaster})
		}
	}
	// pairs calls check with each SDK as the reader of each SDK's document.
	pairs := func(check func(reader *encrypter, writer string)) {
		for _, reader := range all {
			for _, writer := range all {
				check(reader, writer.name)
			}
		}
	}
	for _, e := range all {
		e.connect(cluster)
		e.expect(api.CodeBadCollection, putRequest, e.name, e.name, person(e.name))
	}

	run(cluster, "collection", "create", "people", "--unique", "email")
	written := map[string]string{} // commit timestamps
	for _, e := range all {
		e.expect("null", `"op": "createVault"`)
		result, _ := e.send(putRequest, e.name, e.name, person(e.name))
		var put struct{ Time string }
		must(t, json.Unmarshal(result, &put))
		written[e.name] = put.Time
	}
	if stored := run(cluster, "export", "people"); strings.Contains(stored, "secret") || !strings.Contains(stored, `"kind":"home"`) {
		t.Fatalf("the server has %s", stored)
	}
	pairs(func(e *encrypter, writer string) {
		e.expect(person(writer), getRequest, writer)
		e.expect("1", countRequest, writer, "email", `"secret-`+writer+`@example.org"`)
		e.expect("0", countRequest, writer, "email", `"another"`)
		e.expect("1", countRequest, writer, "badge", `{"number": 7.0, "site": "secret"}`)
		e.expect("1", countRequest, writer, "phones.number", `"secret 2"`)
		e.expect(api.CodeDuplicateValue, putRequest, "duplicate", writer, person(writer))
	})
	checkTransfers(t, cluster, all[0], func(args ...string) { run(cluster, args...) })

	// Each SDK rewraps the keys, and the next one wraps them back.
	from, to := oldMaster, newMaster
	for i, e := range all {
		e.masterKeys = to
		e.expect(api.CodeBadMasterKey, getRequest, "go")
		e.expect(api.CodeBadMasterKey, `"op": "rewrapKeys"`)
		e.masterKeys = to + "," + from
		e.expect(fmt.Sprint(len(all)), `"op": "rewrapKeys"`)
		e.expect("0", `"op": "rewrapKeys"`)
		for _, other := range all {
			other.masterKeys = to
			other.expect(person(all[i].name), getRequest, all[i].name)
		}
		from, to = to, from
	}

	all[0].expect(`"$any"`, putRequest, "kept", "kept", person("kept"))
	run(cluster, "backup", "create", filepath.Join(dir, "backup"))
	for _, e := range all {
		e.expect("null", `"op": "deleteKey", "key": %q`, e.name)
		e.expect(api.CodeDataKeyNotFound, `"op": "deleteKey", "key": %q`, e.name)
	}
	pairs(func(e *encrypter, writer string) {
		e.expect(api.CodeDataKeyNotFound, getRequest, writer)
		e.expect(api.CodeDataKeyNotFound, countRequest, writer, "email", `"any"`)
	})
	for _, e := range all {
		e.expect(`"$any"`, putRequest, e.name, e.name, person("again")) // under a new key of the same name
	}
	pairs(func(e *encrypter, writer string) {
		e.expect(person("again"), getRequest, writer)
		e.expect(api.CodeDataKeyNotFound, getRequest+`, "at": %q`, writer, written[writer])
	})

	restored, keys := startCluster(t, single), filepath.Join(dir, "keys")
	run(restored, "backup", "restore", filepath.Join(dir, "backup"))
	for _, e := range all {
		e.connect(restored)
		e.expect(api.CodeDataKeyNotFound, getRequest, "kept")
	}
	run(cluster, "vault", "export", keys)
	run(restored, "vault", "import", keys)
	pairs(func(e *encrypter, writer string) {
		e.expect(person("kept"), getRequest, "kept")
		e.expect(api.CodeDataKeyNotFound, getRequest, writer)
	})

	t.Run("Go", func(t *testing.T) { checkGoKeys(t, cluster) })
}

// checkTransfers reads a document after each format of an export, and the HTTP API, have copied it.
func checkTransfers(t *testing.T, cluster *chaos.Cluster, e *encrypter, run func(...string)) {
	formats := []string{"jsonl", "extjson", "extjson-canonical", "bson", "parquet", "csv"}
	for _, format := range formats {
		file := filepath.Join(t.TempDir(), "people."+format)
		export, load := []string{"export", "people", "--format", format, "--file", file}, []string{"import", format, file}
		if format == "csv" {
			export = append(export, "--fields", "_id,email,badge,city,phones,notes")
			load = append(load, "--types", "email=json,badge=json,phones=json,notes=json")
		}
		run(export...)
		run(load...)
	}

	exchange := func(method, collection string, body []byte) []byte {
		url := "http://" + cluster.Nodes[0].HTTPAddr + "/v1/collections/" + collection + "/documents/go"
		request, err := http.NewRequestWithContext(t.Context(), method, url, bytes.NewReader(body))
		must(t, err)
		request.Header.Set("Content-Type", "application/json")
		response, err := http.DefaultClient.Do(request)
		must(t, err)
		defer response.Body.Close()
		if body, err = io.ReadAll(response.Body); err != nil || response.StatusCode >= 300 {
			t.Fatalf("%s %s: %s, %v", method, url, body, err)
		}
		return body
	}
	exchange(http.MethodPut, "http", exchange(http.MethodGet, "people", nil))

	reader := *e
	for _, reader.collection = range append(formats, "http") {
		reader.expect(person("go"), getRequest, "go")
	}
}

// checkGoKeys tests what the other SDKs test in their own suites.
func checkGoKeys(t *testing.T, cluster *chaos.Cluster) {
	ctx := t.Context()
	db, err := idbclient.Dial(ctx, cluster.URL())
	must(t, err)
	defer db.Close()
	master, err := encryption.LocalMasterKey(make([]byte, 32))
	must(t, err)
	open := func(vault string) *encryption.Client {
		c, err := encryption.New(db, encryption.Options{MasterKeys: []encryption.MasterKey{master}, Vault: vault})
		must(t, err)
		return c
	}
	if err := open("people").CreateKey(ctx, "ada"); !errors.Is(err, idbclient.ErrBadRequest) {
		t.Errorf("a key in an ordinary collection: %v", err)
	}

	own := open("racing")
	must(t, own.CreateVault(ctx))
	ciphertexts, failures := make([]doc.Binary, 8), make([]error, 8)
	var racers sync.WaitGroup
	for i := range ciphertexts {
		c := open("racing")
		racers.Go(func() { ciphertexts[i], failures[i] = c.EncryptDeterministic(ctx, "ada", "f", 1) })
	}
	racers.Wait()
	must(t, errors.Join(failures...))
	keys, err := idbclient.Collect(own.Keys(ctx))
	must(t, err)
	differs := func(c doc.Binary) bool { return !bytes.Equal(c.Data, ciphertexts[0].Data) }
	if len(keys) != 1 || keys[0].Name != "ada" || keys[0].CreatedAt.IsZero() || slices.ContainsFunc(ciphertexts, differs) {
		t.Fatalf("a race for the first use made the keys %v and the ciphertexts %x", keys, ciphertexts)
	}

	other := open("racing")
	must(t, errors.Join(own.Decrypt(ctx, ciphertexts[0], new(int)), other.Decrypt(ctx, ciphertexts[0], new(int)), own.DeleteKey(ctx, "ada")))
	must(t, other.Decrypt(ctx, ciphertexts[0], new(int))) // from its cache
	if err := own.Decrypt(ctx, ciphertexts[0], new(int)); !errors.Is(err, encryption.ErrKeyNotFound) {
		t.Errorf("after the deletion: %v", err)
	}
}
