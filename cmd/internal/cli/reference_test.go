package cli

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (r *restoreRig) shopWithReference() {
	r.run(`put shop.customers ada {}`)
	r.run(`put shop.orders o1 {"customer":"ada"}`)
	r.run("reference add shop.orders customer shop.customers --on-delete cascade")
}

func TestReferenceHoldsForEveryWrite(t *testing.T) {
	t.Parallel()
	r, ctx, dir := newRestoreRig(t), t.Context(), t.TempDir()
	r.run(`put shop.source bad {"customer":"bob"}`)
	r.shopWithReference()
	r.says(r.exits(exit.Conflict, "reference check shop.source customer shop.customers"), `{"id":"bad","value":"bob"}`)
	r.says(r.exits(exit.Conflict, "reference add shop.source customer shop.customers"), "not enforced")
	r.says(r.run("reference list shop.customers"), "cascade    valid", "restrict   failed")
	r.run("reference drop shop.source customer")
	r.exits(exit.NotFound, "reference drop shop.source customer")
	r.exits(exit.Refused, "reference add shop.source customer shop.customers --on-delete nothing")

	orders, bad := r.db.Collection("shop.orders"), client.D{"customer": "bob"}
	pipeline := func(stage client.D) (err error) {
		for _, err = range r.db.Collection("shop.source").Aggregate(ctx, []client.D{stage}) {
		}
		return err
	}
	for name, err := range map[string]error{
		"put":       errorOf(orders.Put(ctx, "a", bad, client.BypassValidation())),
		"pipeline":  errorOf(orders.Update(ctx, "o1", []client.D{{"$set": bad}})),
		"by filter": errorOf(orders.UpdateWhere(ctx, client.D{}, client.Set("customer", "bob"))),
		"txn":       r.db.Transact(ctx, func(tx *client.Tx) error { return tx.Collection("shop.orders").Insert("a", bad) }),
		"$merge":    pipeline(client.D{"$merge": "shop.orders"}),
		"$out":      pipeline(client.D{"$out": "shop.orders"}),
	} {
		if !errors.Is(err, client.ErrReferenceViolation) || !strings.Contains(err.Error(), "shop.customers/bob, which does not exist") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := pipeline(client.D{"$out": "shop.customers"}); !errors.Is(err, client.ErrReferenceViolation) {
		t.Errorf("$out to the target: %v", err)
	}
	r.run("reference check shop.orders customer shop.customers")
	r.must(os.WriteFile(dir+"/o.json", []byte(`{"_id":"imported","customer":"bob"}`), 0o600))
	r.says(r.exits(exit.Incomplete, "import shop.orders %s/o.json", dir), "shop.customers/bob")

	m := r.mongo()
	for name, err := range map[string]error{
		"insert": errorOf(m.Collection("orders").InsertMany(ctx, []any{bsonOf("customer", "ada"), bsonOf("customer", "bob")})),
		"update": errorOf(m.Collection("orders").UpdateMany(ctx, bsonOf(), bsonOf("$set", bsonOf("customer", "bob")))),
		"$merge": errorOf(m.Collection("source").Aggregate(ctx, mongo.Pipeline{bsonOf("$merge", "orders")})),
		"drop":   m.Collection("customers").Drop(ctx),
	} {
		if e, _ := errors.AsType[mongo.ServerError](err); e == nil || !e.HasErrorCode(121) {
			t.Errorf("%s: %v", name, err)
		}
	}
	r.run("get shop.customers ada")
	r.must(errorOf(m.Collection("customers").DeleteMany(ctx, bsonOf())))
	if n, err := orders.Count(ctx); n != 0 || err != nil {
		t.Errorf("%d orders are left, %v", n, err)
	}
	r.must(m.Drop(ctx))
}

// The results of $out reference each other in a cycle that spans several batches, so no order of inserts is valid.
func TestOutWithSelfReference(t *testing.T) {
	t.Parallel()
	r, ctx := newRestoreRig(t), t.Context()
	r.shopWithReference()
	r.run("reference add shop.orders next shop.orders --on-delete set-null")
	references := r.run("reference list")
	const results = 600
	cycle := func(length int, customer string) []bson.D {
		var docs []bson.D
		for i := range results {
			docs = append(docs, bsonOf("_id", fmt.Sprint(i), "next", fmt.Sprint((i+1)%length), "customer", customer))
		}
		return []bson.D{bsonOf("$documents", docs), bsonOf("$out", "orders")}
	}
	m := r.mongo()
	for cause, pipeline := range map[string][]bson.D{
		"shop.orders: next references a document that is not among the results": cycle(results+1, "ada"),
		"shop.customers/bob, which does not exist":                              cycle(results, "bob"),
	} {
		_, err := m.Aggregate(ctx, pipeline)
		if e, _ := errors.AsType[mongo.ServerError](err); e == nil || !e.HasErrorCodeWithMessage(121, cause) {
			t.Errorf("got %v; want 121 with %q", err, cause)
		}
		r.run("get shop.orders o1")
	}
	r.must(errorOf(m.Aggregate(ctx, cycle(results, "ada"))))
	r.run(`aggregate shop.orders [{"$set":{"copied":true}},{"$out":"shop.orders"}]`)
	r.says(r.run(`count shop.orders {"copied":true}`), fmt.Sprint(results))
	if got := r.run("reference list"); got != references {
		t.Errorf("the references are\n%s\nwant\n%s", got, references)
	}
	r.says(r.exits(exit.Conflict, `aggregate shop.orders [{"$skip":1},{"$out":"shop.orders"}]`), "not among the results")
	r.says(r.exits(exit.Conflict, `put shop.orders a {"next":"b"}`), "shop.orders/b")
	r.run("delete shop.orders 1")
	r.says(r.run("get shop.orders 0"), `"next":null`)
}

func TestReferenceIsCarried(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	r.shopWithReference()
	r.run("reference add shop.orders replaces shop.orders")
	want := r.run("reference list -o json")
	r.run("branch create trial shop.customers shop.orders")
	r.run("delete trial.customers ada")
	r.exits(exit.NotFound, "get trial.orders o1")
	r.run("get shop.orders o1")
	r.run("branch drop trial --yes")
	r.run("backup create %s/b", dir)
	r.must(os.Mkdir(dir+"/dump", 0o700))
	for _, name := range []string{"shop.customers", "shop.orders"} {
		r.run("export %s --format bson --file %s/dump/%[1]s.bson", name, dir)
	}
	for _, load := range []string{"backup restore %s/b", "import --folder %s/dump"} {
		r.run("collection drop shop.orders --yes")
		r.run("collection drop shop.customers --yes")
		if r.run(load, dir); r.run("reference list -o json") != want {
			t.Errorf("after %s the references are\n%swant\n%s", load, r.run("reference list -o json"), want)
		}
	}
	r.says(r.run("backup restore %s/b --collection shop.orders --into copy", dir), "does not get the reference of customer")
	r.says(r.run("reference list copy -o json"), `{"collection":"copy","field":"replaces","to":"copy",`)
	r.says(r.exits(exit.Incomplete, "import other %s/dump/shop.orders.bson", dir), "shop.customers is not part of this import")
}

func TestRejectedReferenceNamesItsIndex(t *testing.T) {
	t.Parallel()
	r, ctx := newRestoreRig(t), t.Context()
	r.run("put shop.customers bob {}")
	r.run("put shop.orders o {}")
	const password = "correct horse battery"
	login := func(name string) *client.DB {
		db, err := client.Dial(ctx, strings.TrimPrefix(r.env[0], "IDB_ADDR="), client.WithUser(name, password))
		r.must(err)
		t.Cleanup(func() { _ = db.Close() })
		return db
	}
	r.must(r.db.CreateUser(ctx, "root", password, "admin"))
	root := login("root")
	role := client.Role{Name: "clerk", Grants: []client.Grant{{Rights: api.RightManage | api.RightRead, On: "shop.*"}}}
	r.must(root.SetRole(ctx, role), root.CreateUser(ctx, "clerk", password, "clerk"))
	orders := login("clerk").Collection("shop.orders")
	for quota := uint32(20); quota < 2000; quota += 20 {
		r.must(errorOf(root.SetSettings(ctx, client.Settings{Quotas: client.UserQuotas{CatalogBytes: quota}})))
		err := orders.AddReference(ctx, client.Reference{Field: "customer", To: "shop.customers"})
		if !exit.HasCode(err, api.CodeQuotaExceeded) {
			t.Fatalf("with a quota of %d bytes, and no error so far has named the index: %v", quota, err)
		}
		if strings.HasSuffix(err.Error(), "its index customer_1 was created, and remains") {
			return
		}
	}
	t.Error("the index never fits")
}

func TestReferenceForNarrowRoles(t *testing.T) {
	t.Parallel()
	r, ctx := newRestoreRig(t), t.Context()
	r.shopWithReference()
	r.run("put shop.customers bob {}")
	r.run(`put shop.orders secret {"customer":"bob"}`)
	r.run(`put shop.items secret {"order":"secret"}`)
	r.run("reference add shop.items order shop.orders")
	const password = "correct horse battery"
	login := func(name string) *client.DB {
		db, err := client.Dial(ctx, strings.TrimPrefix(r.env[0], "IDB_ADDR="), client.WithUser(name, password))
		r.must(err)
		t.Cleanup(func() { _ = db.Close() })
		return db
	}
	r.must(r.db.SetAudit(ctx, "shop.orders", api.AuditWrites), r.db.CreateUser(ctx, "root", password, "admin"))
	root := login("root")
	grants := []client.Grant{{Rights: api.RightWrite, On: "shop.customers"}, {Rights: api.RightManage, On: "shop.items"}}
	r.must(root.SetRole(ctx, client.Role{Name: "clerk", Grants: grants}), root.CreateUser(ctx, "clerk", password, "clerk"))
	clerk := login("clerk")

	if err := clerk.Collection("shop.items").AddReference(ctx, client.Reference{Field: "buyer", To: "shop.customers"}); !exit.HasCode(err, api.CodeNotAllowed) {
		t.Errorf("a reference without manage on its target: %v", err)
	}
	r.must(root.SetRole(ctx, client.Role{Name: "cloner", Grants: []client.Grant{{Rights: api.RightRead, On: "shop.*"}, {Rights: api.RightManage, On: "mine"}}}))
	r.must(root.CreateUser(ctx, "cloner", password, "cloner"))
	if err := errorOf(login("cloner").CloneCollection(ctx, "shop.orders", "mine")); !exit.HasCode(err, api.CodeNotAllowed) || !strings.Contains(err.Error(), "shop.customers") {
		t.Errorf("a clone without manage on the target of its reference: %v", err)
	}
	if err := errorOf(clerk.Collection("shop.customers").Delete(ctx, "bob")); !errors.Is(err, client.ErrReferenceViolation) || strings.Contains(err.Error(), "secret") {
		t.Errorf("a restricted delete: %v", err)
	}
	r.must(errorOf(clerk.Collection("shop.customers").Delete(ctx, "ada")))
	file := t.TempDir() + "/password"
	r.must(os.WriteFile(file, []byte(password), 0o600))
	r.env = append(r.env, "IDB_USER=root", "IDB_PASSWORD_FILE="+file)
	r.exits(exit.NotFound, "get shop.orders o1")
	r.says(r.run("audit list --collection shop.orders --user clerk"), "o1")
}

func TestSchemaInferAndTypes(t *testing.T) {
	t.Parallel()
	r := newRestoreRig(t)
	r.run(`put shop.users a {"name":"Ada","born":{"$date":"1815-12-10T00:00:00Z"}}`)
	r.run(`put shop.users b {"name":"Bob"}`)
	_, schema, _ := runCLI(t, "", r.env, "schema", "infer", "shop.users")
	if code, _, errOut := runCLI(t, schema, r.env, "schema", "set", "shop.users", "--file", "-"); code != exit.OK {
		t.Fatal(errOut)
	}
	r.run("schema check shop.users")
	r.says(r.run("schema types shop.users"), "type Users struct", "Born *time.Time `json:\"born,omitzero\"`")
	_, source, _ := runCLI(t, schema, nil, "schema", "types", "--file", "-", "--language", "python")
	r.says(source, "class Document(TypedDict):", "    name: str\n")
	r.says(r.run(`schema infer shop.users {"name":"Bob"}`), "from 1 document")
	r.exits(exit.Refused, "schema types shop.users --language cobol")
}

func TestDropDatabaseIsOneChange(t *testing.T) {
	t.Parallel()
	r, ctx := newRestoreRig(t), t.Context()
	r.shopWithReference()
	r.run("reference add shop.customers favorite shop.orders") // a cycle
	r.run(`put shop.alone x {}`)
	r.run(`put crm.notes x {}`)
	r.run("reference add crm.notes customer shop.customers")
	m := r.mongo()
	r.must(m.CreateView(ctx, "all", "orders", mongo.Pipeline{}))
	r.must(r.db.CreateMaterializedView(ctx, client.View{Name: "shop.copy", On: "shop.orders", Pipeline: []client.D{{"$match": client.D{}}}}))
	left := func(want int) {
		t.Helper()
		if names, err := m.ListCollectionNames(ctx, bsonOf()); len(names) != want || err != nil {
			t.Fatalf("the database has %v, %v", names, err)
		}
	}
	if err := m.Drop(ctx); err == nil || !strings.Contains(err.Error(), "crm.notes") {
		t.Errorf("a reference from another database: %v", err)
	}
	left(5)
	r.run("reference drop crm.notes customer")
	r.must(m.Drop(ctx))
	left(0)
	r.run("collection undrop shop.customers")
	r.run("collection undrop shop.orders")
	r.run("get shop.customers ada")
	r.run("get shop.orders o1")
	r.run(`put shop.alone y {}`)
	r.exits(exit.NotFound, "get shop.alone x")
}

// Until a collection's references are back, its TTL index would delete restricted documents and leave orphans.
func TestTTLIndexFollowsReferences(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	r.shopWithReference()
	r.run("index create shop.customers seen --ttl 1h --name ttl --wait 1m")
	r.run("backup create %s/b", dir)
	r.run("export --folder %s/dump", dir)
	for _, load := range []string{"backup restore %s/b", "import --folder %s/dump"} {
		r.run("collection drop shop.orders --yes")
		r.run("collection drop shop.customers --yes")
		r.run(load, dir)
		all, err := r.db.Describe(t.Context(), api.DescribeRequest{Indexes: true, Policies: true})
		r.must(err)
		var expiring, referenced uint64
		for _, d := range all {
			if d.Collection.Name == "shop.customers" && len(d.Indexes) == 1 && d.Indexes[0].Spec.Expires {
				expiring = d.Indexes[0].CreatedAt
			}
			if p := d.Policy(api.PolicyReferences); p != nil {
				referenced = p.Time
			}
		}
		if referenced == 0 || expiring < referenced {
			t.Errorf("%s: the TTL index is of %d, and the reference of %d", load, expiring, referenced)
		}
	}
}

func TestFailedSelfReference(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	r.shopWithReference()
	r.run(`put shop.orders o2 {"next":"missing"}`)
	r.exits(exit.Conflict, "reference add shop.orders next shop.orders")
	references := r.run("reference list")
	r.run(`aggregate shop.orders [{"$out":"shop.orders"}]`)
	if got := r.run("reference list"); got != references {
		t.Errorf("the references are\n%s\nwant\n%s", got, references)
	}
	r.run("export --folder %s", dir)
	r.says(newRestoreRig(t).run("import --folder %s", dir), "the reference of next is skipped")

	// Release 0.3.0 left the name of the temporary collection. That must not block the other references.
	body := reference.Encode([]reference.Reference{
		{Field: "customer", To: "shop.customers", OnDelete: reference.Cascade},
		{Field: "next", To: "system.tmp.out.a", OnDelete: reference.Restrict, State: reference.Failed},
	})
	r.must(errorOf(r.db.Collection("shop.orders").SetPolicy(t.Context(), api.PolicyChange{
		Kind: api.PolicyReferences, Body: body,
	})))
	r.run("backup create %s/backup", dir)
	restored := newRestoreRig(t)
	restored.run("backup restore %s/backup", dir)
	restored.exits(exit.Conflict, `put shop.orders o3 {"customer":"bob"}`)
}
