package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/routertest"
)

// restoreRig is a cluster that tests of restores type commands at.
type restoreRig struct {
	t   testing.TB
	db  *client.DB
	dev *running
	env []string
}

func newRestoreRig(t testing.TB) *restoreRig {
	dev, addr := devCluster(t)
	db, err := client.Dial(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	return &restoreRig{t, db, dev, []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=60s"}}
}

func (r *restoreRig) exits(want int, format string, args ...any) string {
	r.t.Helper()
	line := fmt.Sprintf(format, args...)
	code, out, errOut := runCLI(r.t, "", r.env, strings.Fields(line)...)
	if code != want {
		r.t.Fatalf("idb %s: exit code %d, want %d\n%s%s", line, code, want, out, errOut)
	}
	return out + errOut
}

func (r *restoreRig) run(format string, args ...any) string {
	r.t.Helper()
	return r.exits(exit.OK, format, args...)
}

// moment returns a time after everything so far and before everything that follows. It lets the
// clock move on, because --at has milliseconds and clients only estimate the cluster's time.
func (r *restoreRig) moment() string {
	r.t.Helper()
	const margin = 50 * time.Millisecond
	at := r.now().Add(margin)
	routertest.Until(r.t, "the clock to move on", func() bool { return time.Since(at) > margin })
	return at.UTC().Format(time.RFC3339Nano)
}

// now is the node's time, which may be ahead of the wall clock. A node tells it without a login.
func (r *restoreRig) now() time.Time {
	r.t.Helper()
	nc, err := certs.TCP(r.t.Context(), strings.TrimPrefix(r.env[0], "IDB_ADDR="))
	if err != nil {
		r.t.Fatal(err)
	}
	conn := wire.NewConn(nc, wire.ConnOptions{})
	defer conn.Close()
	hello, err := conn.Handshake(r.t.Context(), api.Hello{Client: "test"})
	if err != nil {
		r.t.Fatal(err)
	}
	return client.Timestamp(hello.Now).Time()
}

func (r *restoreRig) mongo(opts ...*options.ClientOptions) *mongo.Database {
	r.t.Helper()
	_, addr, _ := strings.Cut(r.dev.errOut.String(), "mongodb://")
	c, err := mongo.Connect(append(opts, options.Client().ApplyURI("mongodb://"+strings.Fields(addr)[0]))...)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = c.Disconnect(context.Background()) })
	return c.Database("shop")
}

// Every moment between two backups has its own indexes, audit flags, settings, roles and users.
func TestRestoreCatalogOfTheMoment(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	key, password := filepath.Join(dir, "key"), filepath.Join(dir, "password")
	if err := os.WriteFile(password, []byte("correct horse battery"), 0o600); err != nil {
		t.Fatal(err)
	}
	login := []string{"IDB_USER=root", "IDB_PASSWORD_FILE=" + password}
	r.run("backup key %s", key)
	r.run(`put events e1 {"n":1,"at":{"$date":"2999-01-01T00:00:00Z"}}`)
	r.run("index create events n --no-duplicates --wait 30s")
	r.run("backup create %s/b --key-file %s", dir, key)
	indexes := map[string]string{}
	for _, change := range []string{
		"index create events x --wait 30s",
		"index drop events n_1",
		"index create events at --expire-after 1h --wait 30s",
		"index drop events at_1",
	} {
		indexes[r.moment()] = r.run("index list events")
		r.run("%s", change)
	}
	r.run("cluster settings --retention 48h --audit-size 2GiB")
	r.run("cluster leaders together")
	r.run("cluster balance --dry-run")
	r.run("audit on events")
	r.run("user create root --role admin --password-file %s", password)
	r.env = append(r.env, login...)
	r.run("user create early --role reader --password-file %s", password)
	r.run("backup schedule %s/scheduled --every 100h", dir)
	state := func(r *restoreRig) string {
		return r.run("index list events") + r.run("user list") + r.run("cluster settings")
	}
	good, want := r.moment(), state(r)
	r.run("user drop early")
	r.run("user create late --role admin --password-file %s", password)
	r.run("cluster settings --retention 2h")
	r.run("cluster leaders spread")
	r.run("audit off events")
	r.run("index create events at --expire-after 1s --wait 30s")
	r.run("backup create %s/b --key-file %s", dir, key)

	n := 0
	for at, want := range indexes {
		n++
		r.run("backup restore %s/b --key-file %s --collection events --into e%d --at %s", dir, key, n, at)
		if got := r.run("index list e%d", n); got != want {
			t.Errorf("as of %s the indexes are\n%s\nand were\n%s", at, got, want)
		}
	}
	fresh := newRestoreRig(t)
	said := fresh.run("backup restore %s/b --key-file %s --at %s", dir, key, good)
	fresh.env = append(fresh.env, login...)
	if got := state(fresh); got != want || !strings.Contains(said, "not restored: the backup schedule") {
		t.Errorf("restored:\n%s\nwant:\n%s\nit said:\n%s", got, want, said)
	}
	db, err := client.Dial(t.Context(), strings.TrimPrefix(fresh.env[0], "IDB_ADDR="), client.WithUser("root", "correct horse battery"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if top, err := db.Topology(t.Context()); err != nil || top.Leaders != client.LeadersTogether || top.Balance.Balance != client.BalanceDryRun || top.Collections[0].Audited == 0 {
		t.Errorf("%+v, %v", top, err)
	}
}

// MongoDB's clients see the index definitions and views of the restored moment, also of a single collection.
func TestRestoreDefinitions(t *testing.T) {
	t.Parallel()
	r, dir, ctx := newRestoreRig(t), t.TempDir(), t.Context()
	shop := r.mongo()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	listed := func(db *mongo.Database, collection string) (names string) {
		specs, err := db.Collection(collection).Indexes().ListSpecifications(ctx)
		check(nil, err)
		for _, s := range specs {
			names += s.Name + " "
		}
		return names
	}
	orders := shop.Collection("orders")
	check(orders.InsertOne(ctx, bson.M{"n": 1}))
	r.run("backup create %s", dir)
	check(orders.Indexes().CreateOne(ctx, mongo.IndexModel{Keys: bson.M{"n": 1}, Options: options.Index().SetUnique(true)}))
	check(shop.Collection("other").Indexes().CreateOne(ctx, mongo.IndexModel{Keys: bson.M{"o": 1}}))
	check(nil, shop.CreateView(ctx, "early", "orders", mongo.Pipeline{}))
	good := r.moment()
	check(nil, orders.Indexes().DropOne(ctx, "n_1"))
	check(orders.Indexes().CreateOne(ctx, mongo.IndexModel{Keys: bson.M{"late": 1}}))
	check(nil, shop.Collection("early").Drop(ctx))
	r.run("collection alter shop.orders --keep-versions 3")
	r.run("view create shop.late shop.orders []")
	r.run("backup create %s", dir)

	r.run("backup restore %s --at %s --collection shop.orders --into shop.before", dir, good)
	r.run("collection drop shop.orders --yes")
	r.run("backup restore %s --at %s --collection shop.orders", dir, good)
	fresh, bare := newRestoreRig(t), newRestoreRig(t)
	fresh.run("backup restore %s --at %s", dir, good)
	bare.run("backup restore %s --at %s --no-indexes", dir, good)
	got := []string{listed(shop, "before"), listed(shop, "orders"), listed(shop, "other"), listed(fresh.mongo(), "orders"), listed(bare.mongo(), "other")}
	if want := "_id_ n_1 |_id_ n_1 |_id_ o_1 |_id_ n_1 |_id_ "; strings.Join(got, "|") != want {
		t.Errorf("indexes %q, want %q", got, want)
	}
	if got := fresh.run("collection show shop.orders") + fresh.run("view list"); strings.Contains(got, "keepVersions") || strings.Contains(got, "shop.late") {
		t.Errorf("later changes were restored: %s", got)
	}
	check(nil, fresh.mongo().Collection("early").FindOne(ctx, bson.M{}).Err())
}

// A restore to just before a drop has the last writes, or exits with 9.
func TestRestoreBeforeDrop(t *testing.T) {
	t.Parallel()
	for _, keep := range []string{"", "--keep 1h", "--keep 1h --full", "--keep 0s"} {
		r, dir := newRestoreRig(t), t.TempDir()
		r.run("put orders 1 {}")
		r.run("backup create %s %s", dir, keep)
		r.run("put orders 2 {}")
		r.run("put brief 1 {}")
		r.run("index create orders n --wait 30s")
		good := r.moment()
		r.run("collection drop orders --yes")
		r.run("collection drop brief --yes")
		r.run("collection purge orders")
		r.run("collection purge brief")
		r.run("put orders successor {}")
		r.run("backup create %s %s", dir, keep)
		r.run("backup verify %s", dir)
		r.run("collection drop orders --yes")
		if keep == "--keep 0s" {
			if said := r.exits(exit.Incomplete, "backup restore %s --at %s", dir, good); !strings.Contains(said, "brief, orders") {
				t.Error(said)
			}
			continue
		}
		r.run("backup restore %s --at %s", dir, good)
		if got := r.run("count orders") + r.run("count brief"); got != "2\n1\n" || !strings.Contains(r.run("index list orders"), "n_1") {
			t.Errorf("%q: counts %q, indexes\n%s", keep, got, r.run("index list orders"))
		}
	}
}

// Documents keep _version and _createdAt, and a version never goes back in a collection that has used it.
func TestRestoreKeepsVersions(t *testing.T) {
	t.Parallel()
	r, dir, ctx := newRestoreRig(t), t.TempDir(), t.Context()
	r.run("collection create unique --unique n") // whose writes are transactions
	names := []string{"plain", "unique"}
	get := func(collection string) *client.Document {
		t.Helper()
		d, err := r.db.Collection(collection).Get(ctx, "a")
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	for i := range 3 {
		for _, name := range names {
			r.run(`put %s a {"n":%d}`, name, i)
		}
	}
	r.run("backup create %s", dir)
	for _, name := range names {
		was, into := get(name), name+"2"
		feed, err := r.db.Collection(into).Watch(ctx, client.WithBefore())
		if err != nil {
			t.Fatal(err)
		}
		said := r.run("backup restore %s --collection %s --into %s", dir, name, into)
		_, at, _ := strings.Cut(said, "restoring as of ")
		r.run("backup restore %s --collection %s --into %s --again --at %s", dir, name, into, strings.Fields(at)[0])
		if is := get(into); is.Version != 3 || is.CreatedAt.Millis() != was.CreatedAt.Millis() {
			t.Errorf("%s was %s, and is %s", name, was, is)
		}
		if _, err := r.db.Collection(into).Put(ctx, "a", client.D{}, client.IfVersion(1)); !errors.Is(err, client.ErrVersionConflict) {
			t.Errorf("%s: a stale conditional write: %v", name, err)
		}
		for feed.Next(ctx) && feed.Event().Document == nil {
		}
		if e := feed.Event(); e == nil || e.Kind != client.EventInserted {
			t.Errorf("%s: the feed has %+v, %v", name, e, feed.Err())
		}

		r.run("delete %s a", name) // version 4
		r.run("backup restore %s --collection %s", dir, name)
		if is := get(name); is.Version != 5 || is.CreatedAt.Millis() != was.CreatedAt.Millis() {
			t.Errorf("%s was %s, was deleted, and is %s", name, was, is)
		}
	}
	plain := r.db.Collection("plain")
	for what, err := range map[string]error{
		"version 0":    errOf(plain.Put(ctx, "b", client.D{}, client.Restored(0, 1))),
		"huge version": errOf(plain.Put(ctx, "b", client.D{}, client.Restored(1<<64-1, 1))),
		"update":       errOf(plain.Upsert(ctx, "b", client.D{"$set": client.D{"n": 1}}, client.Restored(2, 1))),
		"a transaction": r.db.Transact(ctx, func(tx *client.Tx) error {
			return tx.Collection("plain").Put("b", client.D{}, client.Restored(2, 1))
		}),
	} {
		if !errors.Is(err, client.ErrBadRequest) {
			t.Errorf("%s: %v", what, err)
		}
	}
	for _, name := range names { // a creation time in the future must not look like damage
		if _, err := r.db.Collection(name).Put(ctx, "future", client.D{"n": 9}, client.Restored(2, 1<<63)); err != nil {
			t.Error(err)
		}
	}
	r.run("check")
}

func errOf[T any](_ T, err error) error { return err }

// A role that may write cannot choose _version and _createdAt, nor read earlier credentials. One that
// manages a single collection can restore it.
func TestRestorePermissions(t *testing.T) {
	t.Parallel()
	r, dir, ctx := newRestoreRig(t), t.TempDir(), t.Context()
	const password = "correct horse battery"
	addr := strings.TrimPrefix(r.env[0], "IDB_ADDR=")
	if _, err := r.mongo().Collection("orders").Indexes().CreateOne(ctx, mongo.IndexModel{Keys: bson.M{"n": 1}}); err != nil {
		t.Fatal(err)
	}
	r.run("put shop.orders a {}")
	r.run("put shop.orders a {}")
	r.run("backup create %s/b", dir)
	login := func(user string) *client.DB {
		db, err := client.Dial(ctx, addr, client.WithUser(user, password))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = db.Close() })
		return db
	}
	r.run("collection create shop.old")
	if err := errors.Join(os.WriteFile(dir+"/password", []byte(password), 0o600), r.db.CreateUser(ctx, "root", password, "admin")); err != nil {
		t.Fatal(err)
	}
	root := login("root")
	for name, rights := range map[string]api.Rights{"clerk": api.RightRead | api.RightWrite, "owner": api.RightRead | api.RightWrite | api.RightManage} {
		role := client.Role{Name: name + "s", Grants: []client.Grant{{Rights: rights, On: "shop.old"}}}
		if err := errors.Join(root.SetRole(ctx, role), root.CreateUser(ctx, name, password, role.Name)); err != nil {
			t.Fatal(err)
		}
	}
	clerk := login("clerk")
	_, put := clerk.Collection("shop.old").Put(ctx, "a", client.D{}, client.Restored(9, 1))
	_, history := clerk.AccessRevisions(ctx)
	for _, err := range []error{put, history} {
		if e := (*client.Error)(nil); !errors.As(err, &e) || e.Code != api.CodeNotAllowed {
			t.Errorf("%v, want a denial", err)
		}
	}
	r.env = append(r.env, "IDB_USER=owner", "IDB_PASSWORD_FILE="+dir+"/password")
	said := r.run("backup restore %s/b --collection shop.orders --into shop.old", dir)
	if got := r.run("get shop.old a"); !strings.Contains(got, `"_version":2`) || strings.Contains(said, "not restored") || !strings.Contains(r.run("index list shop.old"), "n_1") {
		t.Errorf("%s\n%s", got, said)
	}
}

// A TTL index that has emptied a collection does not get to delete what is restored into it.
func TestRestoreUnderLaterTTL(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	r.run(`put events e1 {"at":{"$date":"2020-01-01T00:00:00Z"}}`)
	r.run("backup create %s", dir)
	r.run("delete events e1")
	r.run("index create events at --expire-after 1h --wait 30s")
	if said := r.exits(exit.Conflict, "backup restore %s", dir); !strings.Contains(said, "idb index drop events at_1") {
		t.Error(said)
	}
	r.run("index drop events at_1")
	r.run("backup restore %s", dir)
}

// A backup without --keep retains changes for as long as the previous one did.
func TestBackupInheritsKeep(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	r.run("put orders 1 {}")
	r.run("backup create %s --keep 26h", dir)
	for range 2 {
		r.run("backup create %s", dir)
	}
	status, err := r.db.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	longest := time.Duration(0)
	for _, g := range status.Nodes[0].Status.Groups {
		for _, l := range g.Leases {
			longest = max(longest, client.Timestamp(l.Ends).Time().Sub(client.Timestamp(l.Placed).Time()))
		}
	}
	if longest < 25*time.Hour {
		t.Errorf("changes are retained for %v", longest)
	}
}

func TestRestoreToBeforeAMigration(t *testing.T) {
	t.Parallel()
	r, backups, files := newRestoreRig(t), t.TempDir(), t.TempDir()
	const cents = "steps:\n  - update: {collection: items, update: {$mul: {price: 100}}}\n"
	if err := os.WriteFile(filepath.Join(files, "0001_cents.yaml"), []byte(cents), 0o600); err != nil {
		t.Fatal(err)
	}
	says := func(output, text string, want bool) {
		t.Helper()
		if strings.Contains(output, text) != want {
			t.Errorf("%q is expected (%t) in:\n%s", text, want, output)
		}
	}
	r.run(`put items a {"price":1}`)
	r.run("backup create %s", backups)
	r.run("migrate up --dir %s", files)
	says(r.run("backup restore %s --collection items --into copy", backups), "still count as applied", false)
	r.run("collection drop items --yes")
	says(r.run("backup restore %s --collection items", backups), "still count as applied", true)
	says(r.exits(exit.NotFound, "migrate down"), "add no reverse", true)

	r.run("collection drop system.migrations --yes")
	r.run("migrate up --dir %s", files)
	says(r.run("get items a"), `"price":100}`, true)
}
