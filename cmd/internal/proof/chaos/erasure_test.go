package chaos

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// filesWith lists the files below a directory that have a part of a random text. Compression replaces a few of its
// characters if they occur earlier in the block by chance.
func filesWith(dir, text string) (found []string) {
	const part = 8
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		b, _ := os.ReadFile(path)
		for i := range len(text) - part + 1 {
			if bytes.Contains(b, []byte(text[i:i+part])) {
				found = append(found, path)
				break
			}
		}
		return nil
	})
	return found
}

// TestErasure plants a different text in each place that keeps a person's data, and kills the node that runs
// the erasure. Afterwards no file has any of the texts, and the data of others is as it was.
func TestErasure(t *testing.T) {
	c := start(t, Options{Shards: 2, Mongo: true, NodeArgs: []string{"--election-timeout", "500ms"}})
	ctx, db := within(t, 6*time.Minute), dial(t, c)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	texts := map[string]string{}
	// expand replaces each <place> with its text.
	expand := func(s string) string {
		for strings.Contains(s, "<") {
			place := s[strings.Index(s, "<")+1 : strings.Index(s, ">")]
			if texts[place] == "" {
				texts[place] = strings.ToLower(rand.Text())
			}
			s = strings.ReplaceAll(s, "<"+place+">", texts[place])
		}
		return s
	}
	idb := func(lines ...string) (out string) {
		t.Helper()
		for _, line := range lines {
			var err error
			out, err = c.Command(ctx, strings.Fields(expand(line))...)
			must(nil, err)
		}
		return out
	}
	send := func(method, path, body string) (int, string) {
		req, _ := http.NewRequestWithContext(ctx, method, "http://"+c.Nodes[1].HTTPAddr+expand(path), strings.NewReader(expand(body)))
		req.Header = http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {method}}
		response, err := http.DefaultClient.Do(req)
		must(nil, err)
		defer response.Body.Close()
		b, _ := io.ReadAll(response.Body)
		return response.StatusCode, string(b)
	}

	must(db.Hold(ctx, client.HoldRequest{Hold: db.NewRequestID(), Seconds: 3600}))
	idb(`put shop.users bob {"email":"bob@example.com","bio":"first"}`, `put shop.users bob {"email":"bob@example.com","bio":"second"}`,
		`index create shop.users email --unique --wait 1m`, `put shop.orders o0 {"customer":"bob","city":"Paris"}`,
		`index create shop.orders city --wait 1m`, `index create shop.users bio --text --wait 1m`)
	idb(`view create shop.cities shop.orders [{"$group":{"_id":"$city","n":{"$sum":1}}}] --materialized`,
		`view create shop.notes shop.orders [{"$project":{"note":1}}] --materialized`,
		`put shop.users <id> {"email":"<old-unique>","bio":"<old-text>"}`,
		`put shop.users <id> {"email":"<unique>","bio":"<text>","long":"`+strings.Repeat("<blob>", 40)+`"}`,
		`put shop.orders o1 {"customer":"<id>","city":"<indexed>","note":"<view>"}`,
		`put shop.orders o2 {"customer":"<id>","note":"<deleted>"}`, `delete shop.orders o2`,
		`put shop.orders o3 {"customer":"<id>","note":"<reassigned>"}`, `put shop.orders o3 {"customer":"bob","city":"Paris"}`,
		`stream create shop.events`, `stream append shop.events cart {"type":"Opened","data":{"customer":"bob"}}`,
		`stream append shop.events cart {"type":"Added","data":{"customer":"<id>","item":"<event>"}}`, `stream append shop.events cart {"type":"Closed"}`,
		`branch create trial shop.users shop.orders`, `put trial.orders o4 {"customer":"<id>","note":"<branch>"}`,
		`put shop.old a {"customer":"<id>","note":"<dropped>"}`, `put shop.old b {"customer":"bob","note":"kept"}`,
		`index create shop.old note --unique --wait 1m`, `collection drop shop.old --yes`,
		`put gone a {"customer":"<id>","note":"<purged>"}`, `collection drop gone --yes`, `collection purge gone`,
		`vault create`, `put keyvault k {"wrappedKey":"<key>"}`)
	must(db.Collection("shop.orders").Upsert(ctx, "o5", client.Set("customer", expand("<id>")).Set("note", expand("<result>")), client.ReturnDoc()))
	if _, err := db.Collection("shop.users").Put(ctx, "eve", client.D{"email": expand("<unique>")}); err == nil {
		t.Fatal("a duplicate value is accepted")
	}
	driver, err := mongo.Connect(options.Client().ApplyURI(c.MongoURI()))
	must(nil, err)
	defer func() { _ = driver.Disconnect(ctx) }()
	set := bson.M{"$set": bson.M{"customer": expand("<id>"), "note": expand("<mongo>")}}
	returning := options.FindOneAndUpdate().SetUpsert(true).SetReturnDocument(options.After).SetProjection(bson.M{"note": 1})
	must(driver.Database("shop").Collection("orders").FindOneAndUpdate(ctx, bson.M{"_id": "o6"}, set, returning).Raw())
	patch := func() (int, string) {
		return send("PATCH", "/v1/collections/shop.orders/documents/o1?return=new", `{"$set":{"gift":"<http>"}}`)
	}
	if status, body := patch(); !strings.Contains(body, texts["http"]) {
		t.Fatalf("PATCH: %d %s", status, body)
	}
	idb(`cluster move 0 1 2 3 4 5 6 7 g2 --wait 1m`)

	// A node that has stopped has everything in its tables too.
	must(nil, c.Nodes[0].Stop(ctx))
	for place, text := range texts {
		if filesWith(filepath.Join(c.Nodes[0].Dir, "state"), text) == nil || filesWith(c.Nodes[1].Dir, text) == nil {
			t.Errorf("the search does not find the text of %s before the erasure", place)
		}
	}
	must(nil, c.Heal(ctx))

	status, body := send("PUT", "/v1/erasures/request-1", `{"graceSeconds":1,"selectors":[{"collection":"shop.users","path":"_id","values":["<id>"]},
		{"path":"customer","values":["<id>"]},{"path":"data.customer","values":["<id>"]},{"collection":"keyvault","path":"_id","values":["k"]}]}`)
	if status != http.StatusAccepted {
		t.Fatalf("PUT: %d %s", status, body)
	}
	// awaitTask returns the job's task when it satisfies a condition.
	awaitTask := func(ok func(api.JobTask) bool) api.JobTask {
		for {
			job, _ := db.Job(ctx, "request-1")
			if len(job.Tasks) > 0 && ok(job.Tasks[0]) {
				return job.Tasks[0]
			}
			if pause(ctx, 20*time.Millisecond); job.Ended() || ctx.Err() != nil {
				t.Fatalf("the job is at %+v", job)
			}
		}
	}
	runner := awaitTask(func(api.JobTask) bool {
		exists, err := db.Collection("shop.users").Exists(ctx, texts["id"])
		return !exists && err == nil
	}).Node
	c.Nodes[slices.IndexFunc(c.Nodes, func(n *Node) bool { return n.ID == runner })].Kill()
	t.Log(awaitTask(func(task api.JobTask) bool {
		return strings.Contains(task.Error, runner) && strings.Contains(task.Error, "rewrit")
	}).Error)
	must(nil, c.Heal(ctx))
	t.Log(idb("job wait request-1"))
	if _, body := send("GET", "/v1/erasures/request-1", ""); !strings.Contains(body, `{"name":"documents in shop.orders","value":5}`) {
		t.Errorf("the result: %s", body)
	}
	for place, text := range texts {
		if found := filesWith(c.options.Dir, text); found != nil {
			t.Errorf("the text of %s is in %v", place, found)
		}
	}

	if status, body := patch(); status != http.StatusGone {
		t.Errorf("the retry of an erased request: %d %s", status, body)
	}
	idb("collection undrop shop.old", `stream append shop.events cart {"type":"Reopened"}`)
	for command, want := range map[string][]string{
		"history shop.users bob":                  {"first", "second"},
		"history trial.users bob":                 {"second"},
		`find shop.orders {"city":"Paris"}`:       {`"o0"`, `"o3"`},
		"scan shop.cities":                        {`"Paris"`, `"n":2`},
		"scan shop.old":                           {"kept"},
		"stream read shop.events cart":            {"Opened", fmt.Sprintf(`"version":2,"type":%q`, api.ErasedEvent), "Closed", `"version":4`},
		"audit list -o json":                      {"erase a person by", `"erase"`},
		`put shop.users ada {"email":"<unique>"}`: nil,
		"check": nil,
	} {
		out := idb(command)
		for _, text := range want {
			if !strings.Contains(out, text) {
				t.Errorf("idb %s lacks %s:\n%s", command, text, out)
			}
		}
	}
}
