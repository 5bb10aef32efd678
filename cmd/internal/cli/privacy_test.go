package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	driver "go.mongodb.org/mongo-driver/v2/bson"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// A deleted key cannot be had again by any of the features that keep earlier versions.
func TestKeyVault(t *testing.T) {
	t.Parallel()
	r, dir, ctx := newRestoreRig(t), t.TempDir(), t.Context()
	vault, keys := r.db.Collection("keyvault"), filepath.Join(dir, "keys.ndjson")
	r.run("vault create")
	r.run("vault create")
	r.run(`put users ada {"n":1}`)
	begin := r.db.NewRequestID()
	held, err := r.db.Hold(ctx, client.HoldRequest{Hold: begin, Seconds: 600})
	if err != nil {
		t.Fatal(err)
	}
	recording := start(t, "record", filepath.Join(dir, "a.idbrec"), "--addr", strings.TrimPrefix(r.env[0], "IDB_ADDR="), "--for", "1m")
	recording.waitFor(t, "recording 1 node")
	r.run(`put keyvault ada {"wrappedKey":"secret"}`)
	r.run("get keyvault ada")
	r.run("get users ada")
	if recording.end(t); !strings.Contains(recording.errOut.String(), "1 request ") {
		t.Errorf("recorded: %s", recording.errOut)
	}
	r.prints(r.run("backup create %s/b", dir), "keyvault: the keys of a key vault are not backed up")
	bob := client.D{"wrappedKey": doc.Raw(doc.AppendBytes(nil, []byte("secret"))), "n": int64(1) << 40}
	written, err := vault.Put(ctx, client.ID(doc.UUID{1}), bob)
	if err != nil {
		t.Fatal(err)
	}
	then, before := client.AtTimestamp(written.Timestamp), r.moment()
	r.run(`update keyvault {"$set":{"masterKey":"2"}} --where {} --in-parts`)
	if all, err := client.Collect(vault.Find(ctx, client.D{}, then, client.PageSize(1))); len(all) != 2 {
		t.Errorf("a read at a timestamp before any deletion: %v, %v", all, err)
	}
	r.run("delete keyvault ada")
	r.prints(r.run("backup create %s/b", dir), "keyvault: the keys")
	r.run("vault export %s", keys)
	r.prints(r.run("export --folder %s/all", dir), "keyvault is a key vault, and is skipped")

	for name, err := range map[string]error{
		"a version":      errOf(vault.Get(ctx, "ada", client.AtVersion(1))),
		"a get":          errOf(vault.Get(ctx, "ada", then)),
		"a scan":         errOf(client.Collect(vault.Scan(ctx, then))),
		"a find":         errOf(client.Collect(vault.Find(ctx, client.D{"_id": "ada"}, then))),
		"a join":         errOf(client.Collect(r.db.Collection("users").Aggregate(ctx, []client.D{{"$unionWith": "keyvault"}}, then))),
		"the history":    errOf(client.Collect(vault.History(ctx, "ada"))),
		"a restore":      errOf(vault.Restore(ctx, "ada", 1)),
		"the changes":    errOf(r.db.Changes(ctx, client.ChangesQuery{Collection: "keyvault", After: held.Time})),
		"a feed":         errOf(vault.Watch(ctx, client.Since(client.Timestamp(held.Time)))),
		"a revert":       errOf(vault.Revert(ctx, client.RevertOptions{To: written.Timestamp})),
		"a named branch": errOf(r.db.CreateBranch(ctx, "trial", client.BranchOptions{Collections: []string{"keyvault"}})),
	} {
		if !exit.HasCode(err, api.CodeKeyVault) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, command := range []string{"consumer create c keyvault", "view create v keyvault [] --materialized", "watch keyvault --live", "collection rename users keyvault --replace"} {
		r.prints(r.exits(exit.Refused, "%s", command), "is a key vault")
	}
	if _, err := vault.SetPolicy(ctx, api.PolicyChange{Kind: api.PolicyKeyVault}); !exit.HasCode(err, api.CodeBadPolicy) {
		t.Errorf("removing the mark: %v", err)
	}
	r.prints(r.run("branch create all"), "1 copied")

	clusterWide := func(when string) {
		r.run(`put users last {"n":%d}`, len(when))
		feed, err := r.db.Watch(ctx, client.Since(client.Timestamp(held.Time)), client.WithBefore())
		if err != nil {
			t.Fatal(err)
		}
		defer feed.Close(ctx)
		for feed.Next(ctx) && (feed.Event().Document == nil || feed.Event().Document.ID != "last") {
			if e := feed.Event(); e.Collection == "keyvault" && e.Document != nil {
				t.Errorf("%s, a feed has %+v", when, e)
			}
		}
		page, err := r.db.Changes(ctx, client.ChangesQuery{After: held.Time})
		if err := errors.Join(err, feed.Err()); err != nil {
			t.Fatal(err)
		}
		for _, c := range page.Changes {
			if _, has := c.Document.Get("wrappedKey"); has {
				t.Errorf("%s, the changes have %v", when, c.Document)
			}
		}
	}
	clusterWide("after the deletion")
	want := r.run("vault export")
	r.run("collection drop keyvault --yes")
	r.exits(exit.NotFound, "collection undrop keyvault")
	clusterWide("after the drop")

	// A restore has the vault, empty and marked, and the export fills it.
	for _, at := range []string{"", "--at " + before} {
		r.run("backup restore %s/b --collection keyvault %s", dir, at)
		if got := r.run("vault export"); got != "" {
			t.Errorf("restored: %s", got)
		}
		r.run("vault import %s", keys)
		r.prints(r.run("vault import %s", keys), "imported 1 key")
		if got := r.run("vault export"); got != want {
			t.Errorf("imported %s, exported %s", got, want)
		}
		r.run(`update keyvault {"$set":{"masterKey":"3"}} --where {}`)
		r.prints(r.exits(exit.Incomplete, "vault import %s", keys), "another key of this name")
		r.run("collection drop keyvault --yes")
	}
	if err := os.WriteFile(keys, []byte("\n[1]\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r.prints(r.exits(exit.Refused, "vault import %s", keys), "keys.ndjson:2: not a key")
	r.prints(r.exits(exit.Refused, "vault export --vault users"), "not a key vault")

	// The vault of MongoDB's drivers is marked after its creation.
	theirs := r.mongo().Collection("__keyVault")
	if _, err := theirs.InsertOne(ctx, driver.M{"_id": "k"}); err != nil {
		t.Fatal(err)
	}
	r.run("vault create --vault shop.__keyVault")
	if _, err := theirs.Watch(ctx, []driver.M{}); err == nil || !strings.Contains(err.Error(), "key vault") {
		t.Errorf("a change stream: %v", err)
	}
	if deleted, err := theirs.DeleteMany(ctx, driver.M{}); err != nil || deleted.DeletedCount != 1 {
		t.Errorf("deleting a key: %+v, %v", deleted, err)
	}
}

func TestPrivacyCommands(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	fields := filepath.Join(dir, "fields")
	if err := os.WriteFile(fields, []byte("\ufeff# the customer\r\nusers:_id\r\n\r\ncustomer"), 0o600); err != nil {
		t.Fatal(err)
	}
	r.run("vault create")
	for _, put := range []string{
		`users :17 {"name":"Ada"}`, `users :17 {"name":"Ada<L>"}`, `users 17 {"name":"Eve"}`, `keyvault ada {"customer":17}`,
		`orders o1 {"customer":5}`, `orders o1 {"customer":17}`, `orders o2 {"customer":5}`,
	} {
		r.run("put %s", put)
	}
	if out := r.run("privacy export :17 --fields-file %s", fields); strings.Count(out, "\n") != 2 {
		t.Errorf("the export: %s", out)
	}
	out := r.run("privacy export :17 --fields-file %s --history", fields)
	if r.prints(out, `{"collection":"orders","current":true,"document":{"_id":"o1"`, `"Ada<L>"`, `"current":false`); strings.Count(out, "\n") != 3 {
		t.Errorf("the export with history: %s", out)
	}
	r.exits(exit.NotFound, "privacy export :17 --field user:_id")
	r.exits(exit.NotFound, "privacy erase :17 --field user:_id")
	for _, bad := range []string{":17", ":x --field a", ":17 --field users:", ":17 --field :a", ":17 --field a --key ada"} {
		r.exits(exit.Usage, "privacy erase %s", bad)
	}

	r.run("audit on orders")
	r.run("backup create %s/b", dir)
	erase := "privacy erase :17 --field users:_id --field orders:customer --key keyvault/ada --grace 0s --backups " + dir + "/b"
	r.prints(r.run("%s --dry-run", erase), "would erase 3 documents with 5 versions")
	r.run("get users :17")
	r.prints(r.run("%s --keep-files", erase), "erased 3 documents", "not removed: orders: the audit log", "may still have the data: the full backup of", "files have the data")
	r.exits(exit.NotFound, "history users :17")
	r.exits(exit.NotFound, "get keyvault ada")
	r.run("get users 17")
	r.prints(r.run("%s --keep-files", erase), "erased 0 documents")

	// An incremental backup cannot have the deletion of an erased ID, so it has the whole collection.
	r.prints(r.run("backup create %s/b", dir), "users: some changes")
	r.run("backup restore %s/b --collection users --into restored", dir)
	r.exits(exit.NotFound, "get restored :17")
	r.run("check")
}
