package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/routertest"
)

const positiveSchema = `{"$defs":{"n":{"minimum":0}},"properties":{"n":{"$ref":"#/$defs/n"}}}`

func errorOf[T any](_ T, err error) error { return err }

func (r *restoreRig) must(errs ...error) {
	r.t.Helper()
	if err := errors.Join(errs...); err != nil {
		r.t.Fatal(err)
	}
}

func (r *restoreRig) says(out string, want ...string) {
	r.t.Helper()
	for _, text := range want {
		if !strings.Contains(out, text) {
			r.t.Errorf("no %q in\n%s", text, out)
		}
	}
}

// Every way to write observes the schema, and names the path, the rule and the value.
func TestSchemaHoldsForEveryWrite(t *testing.T) {
	t.Parallel()
	r, ctx := newRestoreRig(t), t.Context()
	r.run(`put shop.c old {"n":-1}`)
	r.run(`put shop.c old {"n":1}`)
	r.run(`put shop.source bad {"n":-1}`)
	r.run("schema set shop.c " + positiveSchema)
	c, bad := r.db.Collection("shop.c"), client.D{"n": -1}
	pipeline := func(stage client.D) (err error) {
		for _, err = range r.db.Collection("shop.source").Aggregate(ctx, []client.D{stage}) {
		}
		return err
	}
	bulk := r.db.Bulk()
	bulk.Put(c, "a", bad)
	bulk.Put(c, "good", client.D{"n": 0})
	results, _ := bulk.Do(ctx)
	r.must(results.Items[1].Err)
	for name, err := range map[string]error{
		"put":       errorOf(c.Put(ctx, "a", bad)),
		"update":    errorOf(c.Update(ctx, "old", client.Inc("n", -2))),
		"upsert":    errorOf(c.Upsert(ctx, "a", client.Inc("n", -1))),
		"restore":   errorOf(c.Restore(ctx, "old", 1)),
		"by filter": errorOf(c.UpdateWhere(ctx, client.D{"n": 1}, client.Set("n", -1))),
		"bulk":      results.Items[0].Err,
		"txn":       r.db.Transact(ctx, func(tx *client.Tx) error { return tx.Collection("shop.c").Insert("a", bad) }),
		"$merge":    pipeline(client.D{"$merge": "shop.c"}),
		"$out":      pipeline(client.D{"$out": "shop.c"}),
	} {
		e, _ := errors.AsType[*client.Error](err)
		if !errors.Is(err, client.ErrWriteRejected) || e.Validation == nil || e.Validation.Violations[0].Location != "/$defs/n/minimum" || !strings.Contains(e.Message, "n must be at least 0, but is -1 (minimum)") {
			t.Errorf("%s: %v", name, err)
		}
	}

	m := r.mongo()
	session, err := m.Client().StartSession()
	r.must(err, session.StartTransaction())
	defer session.EndSession(ctx)
	merge := mongo.Pipeline{bsonOf("$merge", "c")}
	for name, err := range map[string]error{
		"insert":        errorOf(m.Collection("c").InsertMany(ctx, []any{bsonOf("n", 1), bsonOf("n", -1)})),
		"update":        errorOf(m.Collection("c").UpdateMany(ctx, bsonOf(), bsonOf("$set", bsonOf("n", -1)))),
		"findAndModify": m.Collection("c").FindOneAndReplace(ctx, bsonOf("n", 0), bsonOf("n", -1)).Err(),
		"transaction":   errorOf(m.Collection("c").InsertOne(mongo.NewSessionContext(ctx, session), bsonOf("n", -1))),
		"$merge":        errorOf(m.Collection("source").Aggregate(ctx, merge)),
	} {
		e, _ := errors.AsType[mongo.ServerError](err)
		raw := fmt.Sprint(err)
		if command, ok := errors.AsType[mongo.CommandError](err); ok {
			raw = command.Raw.String()
		}
		if e == nil || !e.HasErrorCode(121) || !strings.Contains(raw, "schemaRulesNotSatisfied") {
			t.Errorf("%s: %v", name, raw)
		}
	}
	r.run("schema check shop.c")

	dir := t.TempDir()
	r.must(os.WriteFile(dir+"/c.json", []byte(`{"_id":"imported","n":-1}`), 0o600))
	r.says(r.exits(exit.Incomplete, "import shop.c %s/c.json --dry-run", dir), "n must be at least 0")
	r.says(r.exits(exit.Incomplete, "import shop.c %s/c.json", dir), "n must be at least 0")
	r.run("import shop.c %s/c.json --bypass-validation", dir)
	r.must(
		errorOf(c.Put(ctx, "put", bad, client.BypassValidation())),
		r.db.Transact(ctx, func(tx *client.Tx) error { return tx.Collection("shop.c").Put("txn", bad, client.BypassValidation()) }),
		errorOf(m.Collection("c").InsertOne(ctx, bsonOf("_id", "driver", "n", -1), options.InsertOne().SetBypassDocumentValidation(true))),
		errorOf(m.Collection("c").UpdateOne(ctx, bsonOf("n", 0), bsonOf("$set", bsonOf("n", -1)), options.UpdateOne().SetBypassDocumentValidation(true))),
		errorOf(m.Collection("source").Aggregate(ctx, merge, options.Aggregate().SetBypassDocumentValidation(true))),
	)
	r.says(r.exits(exit.Conflict, "schema check shop.c --limit 2"), "rejects 6 documents; the first 2 are listed", "bad ", "/$defs/n/minimum")

	r.exits(exit.Conflict, `update shop.c put {"$set":{"x":1}}`)
	r.run("schema set shop.c --level moderate --if-version 1 " + positiveSchema)
	r.run(`update shop.c put {"$set":{"x":1}}`)
	r.exits(exit.Conflict, `update shop.c old {"$set":{"n":-1}}`)
	r.exits(exit.Conflict, "schema set shop.c --if-version 1 {}")
	r.must(m.RunCommand(ctx, bsonOf("collMod", "c", "validationAction", "warn")).Err())
	r.run(`update shop.c old {"$set":{"n":-987654}}`)
	r.says(r.run("schema get shop.c -o json"), `"version":3`, `"level":"moderate","action":"warn","jsonSchema":`+positiveSchema)
	if log := r.dev.errOut.String(); strings.Contains(log, "987654") {
		t.Errorf("the log has a value:\n%s", log)
	}
	r.run("schema remove shop.c")
	r.exits(exit.NotFound, "schema get shop.c")
	r.says(r.run("schema history shop.c"), "moderate", "removed")

	// A bad schema names the place, and changes nothing.
	for schema, want := range map[string]string{
		`{"properties":{"a":{"minimum":"1"}}}`:           "properties.a.minimum: minimum wants a number",
		`{"allOf":[{"$ref":"#"}]}`:                       "allOf[0].$ref: the reference is cyclic",
		`{"$ref":"other.json"}`:                          "nothing is loaded",
		`{"title":"` + strings.Repeat("x", 1<<18) + `"}`: "262144",
	} {
		r.says(r.exits(exit.Refused, "schema set shop.c %s", schema), want)
	}
	if history, err := c.SchemaHistory(ctx); err != nil || len(history) != 4 {
		t.Errorf("%d versions, %v", len(history), err)
	}
}

// Backups and exports have the schema of their time, and the documents from before it.
func TestSchemaIsCarried(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	r.run(`put shop.c old {"n":-1}`)
	r.run("backup create %s/b", dir)
	moments := map[string]string{"has no schema": r.moment()}
	r.run(`schema set shop.c --validator {"n":{"$gte":0}} --level moderate`)
	moments[`"level":"moderate","action":"error","validator":{"n":{"$gte":0}}`] = r.moment()
	r.run("schema set shop.c " + positiveSchema)
	moments[positiveSchema] = r.moment()
	r.must(os.WriteFile(dir+"/utf16.json", []byte("\xff\xfe{\x00}\x00\r\x00\n\x00"), 0o600))
	r.run("schema set shop.c --file %s/utf16.json", dir)
	r.run("backup create %s/b", dir)
	n := 0
	for want, at := range moments {
		n++
		r.run("backup restore %s/b --at %s --collection shop.c --into restored%d", dir, at, n)
		r.run("export shop.c --at %s --format bson --file %s/%d.bson", at, dir, n)
		for range 2 {
			r.run("import imported%d %s/%d.bson", n, dir, n)
		}
		for _, name := range []string{fmt.Sprint("restored", n), fmt.Sprint("imported", n)} {
			r.run("get %s old", name)
			_, out, errOut := runCLI(t, "", r.env, "schema", "get", name, "-o", "json")
			r.says(out+errOut, want)
		}
	}
}

// A bypass needs the manage permission and is audited. A user who may only write learns no stored value.
func TestSchemaPermissions(t *testing.T) {
	t.Parallel()
	r, ctx := newRestoreRig(t), t.Context()
	r.run(`put c a {"n":-4711}`)
	r.run("schema set c " + positiveSchema)
	login := func(user string) *client.DB {
		db, err := client.Dial(ctx, strings.TrimPrefix(r.env[0], "IDB_ADDR="), client.WithUser(user, "p"))
		r.must(err)
		t.Cleanup(func() { _ = db.Close() })
		return db
	}
	r.must(r.db.CreateUser(ctx, "root", "p", "admin"))
	root := login("root")
	r.must(root.SetRole(ctx, client.Role{Name: "writers", Grants: []client.Grant{{Rights: api.RightWrite, On: "c"}}}), root.CreateUser(ctx, "ann", "p", "writers"))
	ann := login("ann")
	for _, err := range []error{
		errorOf(ann.Collection("c").Put(ctx, "b", client.D{"n": -1}, client.BypassValidation())),
		errorOf(ann.Collection("c").Put(ctx, "b", client.D{"n": -1}, client.BypassValidation())), // with the write permission cached
		ann.Transact(ctx, func(tx *client.Tx) error { return tx.Collection("c").Put("b", client.D{}, client.BypassValidation()) }),
		errorOf(ann.Collection("c").Schema(ctx)),
		ann.Collection("c").RemoveSchema(ctx),
	} {
		if !exit.HasCode(err, api.CodeNotAllowed) {
			t.Errorf("%v, want a denial", err)
		}
	}
	for _, err := range []error{
		errorOf(ann.Collection("c").Update(ctx, "a", client.Set("x", 1))),
		ann.Transact(ctx, func(tx *client.Tx) error { return tx.Collection("c").Update("a", client.Set("x", 1)) }),
	} {
		e, _ := errors.AsType[*client.Error](err)
		if e == nil || e.Validation == nil || e.Message != "c/a: the document violates the schema: n must be at least 0 (minimum)" || len(e.Validation.Info)+len(e.Validation.Violations[0].Value) > 0 {
			t.Errorf("%+v", e)
		}
	}
	r.must(errorOf(root.Collection("c").Put(ctx, "b", json.RawMessage(`{"n":-1}`), client.BypassValidation())))
	password := t.TempDir() + "/password"
	r.must(os.WriteFile(password, []byte("p"), 0o600))
	r.env = append(r.env, "IDB_USER=root", "IDB_PASSWORD_FILE="+password)
	routertest.Until(t, "the audit record of the bypass", func() bool { return strings.Contains(r.run("audit list"), "bypass validation") })
	r.says(r.run("audit list"), "set policy")

	r.must(errorOf(root.Collection("shop.bad").Put(ctx, "a", client.D{"n": -1})), errorOf(root.CreateCollection(ctx, "shop.copy", client.CollectionOptions{})))
	r.run("schema set shop.copy " + positiveSchema)
	m := r.mongo(options.Client().SetAuth(options.Credential{Username: "root", Password: "p"}))
	r.must(errorOf(m.Collection("bad").Aggregate(ctx, mongo.Pipeline{bsonOf("$out", "copy")}, options.Aggregate().SetBypassDocumentValidation(true))))
	routertest.Until(t, "the audit record of the bypass by $out", func() bool { return strings.Count(r.run("audit list"), "bypass validation") == 2 })
}
