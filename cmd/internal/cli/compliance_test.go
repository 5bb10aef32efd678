package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"golang.org/x/net/html"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/compliance"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/cmd/internal/oversight"
	"github.com/impossibledb/idb/fsm/crypt"
	"github.com/impossibledb/idb/txn/hlc"
)

// company is a node with the user root. Every user has the password "p".
type company struct {
	t    *testing.T
	node *node.Node
	root *client.DB
	dir  string
}

func newCompany(t *testing.T) *company { return newCompanyWith(t, node.Config{}) }

func newCompanyWith(t *testing.T, config node.Config) *company {
	c := &company{t: t, dir: t.TempDir()}
	dev, err := node.StartDev(t.Context(), node.DevConfig{Dir: t.TempDir(), Shards: 2, Partitions: 31, Node: config}, nil)
	c.must(err)
	t.Cleanup(func() { c.must(dev.Shutdown(context.Background())) })
	c.node = dev.Nodes()[0]
	c.must(os.WriteFile(filepath.Join(c.dir, "password"), []byte("p"), 0o600))
	open, err := client.Dial(t.Context(), c.node.ClientAddr())
	c.must(err)
	defer open.Close()
	c.must(open.CreateUser(t.Context(), "root", "p", "admin"))
	c.root = c.native("root")
	return c
}

func (c *company) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *company) done(_ any, err error) {
	c.t.Helper()
	c.must(err)
}

func (c *company) native(user string) *client.DB {
	c.t.Helper()
	db, err := client.Dial(c.t.Context(), c.node.ClientAddr(), client.WithUser(user, "p"), client.WithTimeout(time.Minute))
	c.must(err)
	c.t.Cleanup(func() { _ = db.Close() })
	return db
}

func (c *company) mongo(user string) *mongo.Database {
	c.t.Helper()
	driver, err := mongo.Connect(options.Client().ApplyURI(fmt.Sprintf("mongodb://%s:p@%s/?directConnection=true", user, c.node.MongoAddr())))
	c.must(err)
	c.t.Cleanup(func() { _ = driver.Disconnect(context.Background()) })
	return driver.Database("shop")
}

func (c *company) http(key string, want int, method, path, body string) {
	c.t.Helper()
	req, err := http.NewRequest(method, "http://"+c.node.HTTPAddr()+"/v1/"+path, strings.NewReader(body))
	c.must(err)
	req.Header = http.Header{"Authorization": {"Bearer " + key}, "Content-Type": {"application/json"}}
	resp, err := http.DefaultClient.Do(req)
	c.must(err)
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != want {
		c.t.Fatalf("%s %s: %d %s", method, path, resp.StatusCode, text)
	}
}

func (c *company) cli(user string, want int, args ...string) (out, errOut string) {
	c.t.Helper()
	env := []string{"IDB_ADDR=" + c.node.ClientAddr(), "IDB_TIMEOUT=2m", "IDB_USER=" + user, "IDB_PASSWORD_FILE=" + filepath.Join(c.dir, "password")}
	code, out, errOut := runCLI(c.t, "", env, args...)
	if code != want {
		c.t.Fatalf("%s: exit code %d, want %d: %s%s", args, code, want, out, errOut)
	}
	return out, errOut
}

// await returns the log when it has the given records, as "USER PROTOCOL ACTION COLLECTION".
func (c *company) await(want ...string) []audit.Line {
	c.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
		log, _, err := oversight.Newest(c.t.Context(), c.root, &oversight.Filter{}, 0)
		c.must(err)
		var have []string
		for _, l := range log {
			have = append(have, strings.TrimSpace(strings.Join([]string{l.User, l.Protocol, l.Action, l.Collection}, " ")))
		}
		if want = slices.DeleteFunc(want, func(w string) bool { return slices.Contains(have, w) }); len(want) == 0 {
			return log
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("the log lacks %q:\n%s", want, strings.Join(have, "\n"))
		}
	}
}

// boundary waits for records, and returns a time between all records so far and all later ones.
func (c *company) boundary(want ...string) time.Time {
	c.t.Helper()
	log := c.await(want...)
	at := hlc.Timestamp(log[len(log)-1].Timestamp).Time().Add(time.Millisecond)
	for time.Since(at) < 10*time.Millisecond { // the node shares this clock
		time.Sleep(time.Millisecond)
	}
	return at
}

func (c *company) same(what string, got, want []string) {
	c.t.Helper()
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		c.t.Errorf("%s:\n%s\nwant\n%s", what, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// Every way to create a collection is audited from the first write on.
func TestAuditAll(t *testing.T) {
	t.Parallel()
	c, ctx := newCompany(t), t.Context()
	c.done(c.root.Collection("shop.old").Put(ctx, "a", client.D{"n": 1}))
	backups := filepath.Join(c.dir, "backups")
	c.cli("root", exit.OK, "backup", "create", backups)
	c.must(c.root.CreateUser(ctx, "otto", "p", "operator"))
	if _, said := c.cli("otto", exit.Refused, "cluster", "settings", "--audit-all"); !strings.Contains(said, "audit permission") {
		t.Error(said)
	}
	if out, _ := c.cli("root", exit.OK, "cluster", "settings", "--audit-all"); !strings.Contains(out, `"auditAll":true`) {
		t.Error(out)
	}
	c.cli("otto", exit.OK, "cluster", "settings", "--retention", "2h")
	c.cli("otto", exit.Refused, "cluster", "settings", "--audit-all=false")
	c.cli("root", exit.Refused, "audit", "off", "shop.old")

	c.done(c.root.Collection("shop.old").Get(ctx, "a"))
	c.done(c.root.Collection("shop.native").Put(ctx, "a", client.D{}))
	c.must(c.root.Transact(ctx, func(tx *client.Tx) error { return tx.Collection("shop.txn").Put("a", client.D{}) }))
	shop := c.mongo("root")
	c.done(shop.Collection("mongo").InsertOne(ctx, bson.M{"_id": "a"}))
	c.done(shop.Collection("mongo").Aggregate(ctx, bson.A{bson.M{"$lookup": bson.M{"from": "txn", "pipeline": bson.A{}, "as": "x"}}, bson.M{"$out": "out"}}))
	c.done(shop.Collection("out").DeleteOne(ctx, bson.M{}))
	key, err := c.root.CreateKey(ctx, "web", "writer", time.Time{})
	c.must(err)
	c.http(key, 201, "PUT", "collections/shop.http/documents/a", "{}")
	c.done(c.root.RenameCollection(ctx, "shop.native", "shop.renamed"))
	c.done(c.root.Collection("shop.renamed").Put(ctx, "a", client.D{"n": 2}))
	c.cli("root", exit.OK, "branch", "create", "copy", "--database", "shop")
	c.cli("root", exit.OK, "backup", "restore", backups, "--collection", "shop.old", "--into", "shop.restored")
	c.done(c.root.Collection("copy.old").Delete(ctx, "a"))
	c.await("root idb audit all", "root idb get shop.old", "root idb insert shop.native", "root idb insert shop.txn",
		"root mongodb insert shop.mongo", "root mongodb find shop.txn", "root mongodb delete shop.out", "key/web http insert shop.http",
		"root idb update shop.renamed", "root idb delete copy.old", "root idb insert shop.restored")
	r, err := compliance.Build(ctx, c.root, compliance.Options{})
	c.must(err)
	for _, filled := range []string{"shop.out", "copy.old"} { // under a temporary name
		if !slices.ContainsFunc(r.Activity.Uses, func(u compliance.Use) bool { return u.User == "root" && u.Action == "insert" && u.Collection == filled }) {
			t.Errorf("no insert into %s is recorded: %+v", filled, r.Activity.Uses)
		}
	}

	c.cli("root", exit.OK, "cluster", "settings", "--audit-all=false")
	c.done(c.root.Collection("shop.later").Put(ctx, "a", client.D{}))
	if out, _ := c.cli("root", exit.OK, "audit", "list", "--collection", "shop.later", "--kind", "write", "-o", "json"); out != "" {
		t.Errorf("recorded after the setting was turned off: %s", out)
	}
}

const hostileName = `"><script>alert(1)</script><img src=x>`

func TestReportOfADay(t *testing.T) {
	t.Parallel()
	c, ctx := newCompany(t), t.Context()
	root, orders, backups := c.root, "shop.orders", filepath.Join(c.dir, "backups")
	provider := httptest.NewServer(http.NotFoundHandler())
	defer provider.Close()
	setPolicy := func(rules string) {
		body, err := doc.Form2.FromJSON([]byte(`{"roles":` + rules + `}`))
		c.must(err)
		c.done(root.Collection("shop.notes").SetPolicy(ctx, api.PolicyChange{Kind: api.PolicyAccess, Body: body}))
	}

	// The day before.
	c.done(root.SetSettings(ctx, client.Settings{AuditAll: client.AuditAllOn}))
	c.must(root.Grant(ctx, "clerk", client.Grant{Rights: api.RightRead | api.RightWrite, On: "shop.*"}))
	c.must(root.CreateUser(ctx, "ada", "p", "clerk"))
	c.must(root.CreateUser(ctx, "gone", "p", "reader"))
	c.must(root.DropUser(ctx, "gone"))
	c.must(root.CreateUser(ctx, "leaver", "p", "reader"))
	c.done(root.Collection(orders).Put(ctx, "early", client.D{"n": 0}))
	c.done(root.Collection("shop.notes").Put(ctx, "early", client.D{}))
	c.done(c.mongo("root").Collection("orders").InsertOne(ctx, bson.M{"_id": "retryable"}))
	setPolicy(`{"clerk":{"read":{"v":1}}}`)
	setPolicy(`{"clerk":{"read":{"v":2}}}`)
	c.cli("root", exit.OK, "backup", "create", backups)
	since := c.boundary("root idb login", "root mongodb login")

	// The day.
	ada := c.native("ada").Collection(orders)
	c.done(ada.Put(ctx, "a", client.D{"n": 1}))
	c.done(ada.Put(ctx, "b", client.D{"n": 2}))
	c.done(ada.Get(ctx, "a"))
	c.must(root.CreateUser(ctx, "bob", "p", "owner"))
	bob := c.mongo("bob").Collection("orders")
	c.done(bob.InsertOne(ctx, bson.M{"_id": "c", "n": 3}))
	c.done(bob.Aggregate(ctx, bson.A{bson.M{"$match": bson.M{"n": 3}}, bson.M{"$out": "large"}}))
	key, err := root.CreateKey(ctx, "web", "clerk", time.Time{})
	c.must(err)
	c.http(key, 200, "GET", "collections/shop.orders/documents/a", "")
	c.http(key, 200, "DELETE", "collections/shop.orders/documents/b", "")
	c.http(key, 403, "GET", "collections/salaries/documents/a", "")
	if _, err := client.Dial(ctx, c.node.ClientAddr(), client.WithUser(hostileName, "wrong")); err == nil {
		t.Fatal("an unknown user has logged in")
	}
	c.must(root.SetProvider(ctx, api.Provider{Name: "corp", Issuer: provider.URL, Audience: "idb", Roles: []api.GroupRole{{Group: hostileName, Role: "reader"}}}))
	c.must(root.DropUser(ctx, "leaver"))
	setPolicy(`{"clerk":{"read":{"v":"</code><script>"}}}`)
	c.done(backup.Create(ctx, backup.Cluster{DB: root}, backup.OpenDir(backups), backup.CreateOptions{Say: t.Logf, Progress: new(backup.Progress)}))
	until := c.boundary("ada idb login", "bob mongodb login", "key/web http login", hostileName+" idb login", "key/web http get salaries")

	// The day after.
	c.done(ada.Put(ctx, "late", client.D{}))
	c.done(bob.DeleteOne(ctx, bson.M{"_id": "c"}))
	c.http(key, 200, "GET", "collections/shop.orders/documents/a", "")
	c.must(root.SetRoles(ctx, "ada", "auditor"))
	c.must(root.DropUser(ctx, "bob"))
	c.must(root.CreateUser(ctx, "newcomer", "p", "reader"))
	setPolicy(`{"clerk":{"read":{"v":4}}}`)
	c.done(root.SetSettings(ctx, client.Settings{AuditAll: client.AuditAllOff}))

	report := func(user string, code int, more ...string) string {
		out, _ := c.cli(user, code, append([]string{"report", "--since", since.Format(time.RFC3339Nano), "--until", until.Format(time.RFC3339Nano)}, more...)...)
		return out
	}
	var r compliance.Report
	c.must(json.Unmarshal([]byte(report("root", exit.OK, "--backups", backups, "-o", "json")), &r))
	part := func(s compliance.Span) string {
		return map[bool]string{true: "start", false: "later"}[s.From.Equal(since)] + "-" + map[bool]string{true: "end", false: "earlier"}[s.Until.Equal(until)]
	}
	var could, did, changed []string
	for _, p := range r.Access.Permissions {
		could = append(could, fmt.Sprint(p.Principal, ": ", p.Role, " on ", p.On, " ", part(p.Span)))
	}
	for _, p := range r.Access.Policies {
		could = append(could, fmt.Sprint(p.Collection, ": policy ", p.Version, " ", part(p.Span)))
	}
	c.same("who could access what", could, []string{
		"root: admin on * start-end", "ada: clerk on shop.* start-end", "leaver: reader on * start-earlier",
		"bob: owner on * later-end", "key/web: clerk on shop.* later-end",
		"corp (" + provider.URL + "), group " + hostileName + ": reader on * later-end",
		"shop.notes: policy 2 start-earlier", "shop.notes: policy 3 later-end",
	})
	for _, u := range r.Activity.Uses {
		if u.Action == "login" || u.Action == "changes" {
			u.Count = 1 // it depends on the number of connections, or of pages
		}
		did = append(did, strings.Join(strings.Fields(fmt.Sprintln(u.User, u.Protocol, u.Action, u.Collection, u.Outcome, u.Count)), " "))
	}
	c.same("who accessed what", did, []string{
		"ada idb login done 1", "ada idb insert shop.orders done 2", "ada idb get shop.orders done 1",
		"bob mongodb login done 1", "bob mongodb insert shop.orders done 1", "bob mongodb find shop.orders done 1", "bob mongodb insert shop.large done 1",
		"key/web http login done 1", "key/web http get shop.orders done 1", "key/web http delete shop.orders done 1", "key/web http get salaries not_allowed 1",
		hostileName + " idb login not_logged_in 1",
		"root idb changes shop.large done 1", "root idb changes shop.notes done 1", "root idb changes shop.orders done 1", // the backup
	})
	for _, e := range r.Changes.Permissions {
		changed = append(changed, e.User+" "+e.Action)
	}
	for _, e := range r.Changes.Configuration {
		changed = append(changed, "other: "+e.User+" "+e.Action)
	}
	c.same("changes", changed, []string{
		"root create user", "root create key", "root change provider", "root drop user", "root set policy",
		"other: bob create collection", "other: bob rename collection",
	})
	if b := r.Backups; len(b.Backups) != 1 || b.Verified.Files == 0 || len(b.Damaged) > 0 {
		t.Errorf("backups: %+v", b)
	}
	if n := r.Encryption.Nodes; len(n) != 1 || n[0].Encrypted || len(r.Integrity.Chains) != 3 || r.Integrity.Broken {
		t.Errorf("%+v\n%+v", r.Encryption, r.Integrity)
	}
	for _, s := range r.Sections() {
		if len(s.Gaps) > 0 || s.Controls.SOC2 == "" || s.Controls.ISO27001 == "" || s.Controls.GDPR == "" {
			t.Errorf("%+v", s)
		}
	}

	page := report("root", exit.OK, "--backups", backups)
	tree, err := html.Parse(strings.NewReader(page))
	c.must(err)
	text := ""
	for n := range tree.Descendants() {
		if n.Type == html.TextNode {
			text += n.Data + "\n"
		} else if n.Data == "script" || slices.ContainsFunc(n.Attr, func(a html.Attribute) bool { return a.Key == "src" || a.Key == "href" }) {
			t.Errorf("the page has an element %s %v", n.Data, n.Attr)
		}
	}
	if strings.Count(text, hostileName) != 3 || !strings.Contains(text, "not a certification") {
		t.Errorf("the page says:\n%s", text)
	}

	if page := report("ada", exit.Incomplete); strings.Count(page, "Missing evidence.") != 4 || !strings.Contains(page, "shop.large") {
		t.Errorf("an auditor without other permissions gets:\n%s", page)
	}
	if page := report("newcomer", exit.Incomplete); strings.Count(page, "lacks the audit permission") != 4 {
		t.Errorf("a reader gets:\n%s", page)
	}
	if _, said := c.cli("root", exit.OK, "report", "--file", filepath.Join(c.dir, "r.json")); strings.Count(said, "not all operations were audited") != 2 {
		t.Error(said)
	}
	if written, err := os.ReadFile(filepath.Join(c.dir, "r.json")); err != nil || !json.Valid(written) {
		t.Errorf("%v: %s", err, written)
	}
	c.cli("root", exit.Usage, "report", "--since", "1h", "--until", "2h")

	forged, err := compliance.Build(ctx, forgedLog{root}, compliance.Options{Since: since})
	c.must(err)
	if err := reportOutcome(forged, io.Discard); exit.Code(err) != exit.Fault || !strings.Contains(fmt.Sprint(forged.Integrity.Chains), audit.Changed) {
		t.Errorf("a forged log: %v, %+v", err, forged.Integrity)
	}
	files, _ := filepath.Glob(filepath.Join(backups, "data", "*", "*"))
	c.must(os.Truncate(files[0], 1))
	if page := report("root", exit.Fault, "--backups", backups); !strings.Contains(page, "Backups are damaged") {
		t.Error(page)
	}
}

func TestReportOfErasureAndEncryption(t *testing.T) {
	t.Parallel()
	key := filepath.Join(t.TempDir(), "master.key")
	if err := os.WriteFile(key, bytes.Repeat([]byte("5a"), 32), 0o600); err != nil {
		t.Fatal(err)
	}
	c := newCompanyWith(t, node.Config{MasterKey: crypt.Master{File: key}})
	c.cli("root", exit.OK, "cluster", "settings", "--audit-all")
	c.cli("root", exit.OK, "put", "people", "person-17", "{}")
	c.cli("root", exit.OK, "privacy", "erase", "person-17", "--field", "people:_id", "--grace", "1ms", "--keep-files")
	c.boundary("root idb erase")
	out, _ := c.cli("root", exit.OK, "report", "-o", "json")
	var r compliance.Report
	c.must(json.Unmarshal([]byte(out), &r))
	if e := r.Erasures.Events; len(e) != 1 || e[0].User != "root" || !strings.Contains(e[0].Detail, "1 document") || strings.Contains(out, "person-17") {
		t.Errorf("want one erasure, without the identifier: %s", out)
	}
	if n := r.Encryption.Nodes[0]; !n.Encrypted || n.MasterKey == "" || n.OldestKey.IsZero() {
		t.Errorf("%+v", n)
	}
	if out, _ := c.cli("root", exit.Fault, "doctor"); strings.Contains(out, "warning") {
		t.Error(out)
	}
}

// forgedLog attributes ada's operations to eve.
type forgedLog struct{ *client.DB }

func (f forgedLog) AuditPage(ctx context.Context, group uint32, from uint64, maxBytes uint32) (*client.AuditPage, error) {
	page, err := f.DB.AuditPage(ctx, group, from, maxBytes)
	if err == nil {
		page.Records = bytes.ReplaceAll(page.Records, []byte("\x00ada"), []byte("\x00eve"))
	}
	return page, err
}
