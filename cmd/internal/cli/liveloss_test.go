package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	driver "go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// migration is one database at a source and at the cluster that imports it.
type migration struct {
	*testing.T
	env, args      []string
	source, target *mongo.Database
}

// migrations starts a target cluster, and returns a function that sets up the migration of a new database.
func migrations(t *testing.T, uri string) func(*testing.T) *migration {
	addr, targetURI := devWithMongo(t)
	source, target := mongoClient(t, uri), mongoClient(t, targetURI)
	n := 0
	return func(t *testing.T) *migration {
		n++
		name := fmt.Sprint("db", n)
		return &migration{t, []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=60s"}, []string{"import", "--from", uri + name}, source.Database(name), target.Database(name)}
	}
}

func (m *migration) must(_ any, err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

// once runs the import with --once, and expects an exit code and some texts on standard error.
func (m *migration) once(code int, want ...string) {
	m.Helper()
	m.idb(code, append(m.args[:3:3], "--once"), want...)
}

func (m *migration) idb(code int, args []string, want ...string) (out string) {
	m.Helper()
	got, out, errOut := runCLI(m.T, "", m.env, args...)
	if got != code {
		m.Fatalf("idb %v: exit code %d, want %d\n%s", args, got, code, errOut)
	}
	for _, text := range want {
		if !strings.Contains(errOut, text) {
			m.Fatalf("idb %v does not print %q:\n%s", args, text, errOut)
		}
	}
	return out
}

func (m *migration) equal() {
	m.Helper()
	if source, target := contents(m.T, m.source), contents(m.T, m.target); !reflect.DeepEqual(source, target) {
		m.Fatalf("source: %.1000s\ntarget: %.1000s", fmt.Sprint(source), fmt.Sprint(target))
	}
}

// bsonOf builds a document from alternating names and values.
func bsonOf(pairs ...any) (d driver.D) {
	d = driver.D{}
	for i := 0; i < len(pairs); i += 2 {
		d = append(d, driver.E{Key: pairs[i].(string), Value: pairs[i+1]})
	}
	return d
}

// TestLiveImportLosesNothing uses idb as the source, or the MongoDB server that IDB_TEST_MONGOD names.
func TestLiveImportLosesNothing(t *testing.T) {
	t.Parallel()
	var uri string
	program := os.Getenv("IDB_TEST_MONGOD")
	if program != "" {
		uri = mongod(t, program)
	} else {
		_, uri = devWithMongo(t)
	}
	begin, ctx := migrations(t, uri), t.Context()
	unique := options.Index().SetUnique(true)

	t.Run("many events of one cluster time", func(t *testing.T) {
		m := begin(t)
		c := m.source.Collection("c")
		m.must(c.InsertOne(ctx, bsonOf("_id", -1)))
		m.once(exit.OK)
		var docs []any
		for i := range 300 {
			docs = append(docs, bsonOf("_id", i))
		}
		m.must(c.InsertMany(ctx, docs))
		m.once(exit.OK)
		m.equal()
	})

	t.Run("named clustered index", func(t *testing.T) {
		m := begin(t)
		clustered := bsonOf("key", bsonOf("_id", 1), "unique", true, "name", "cl")
		m.must(nil, m.source.CreateCollection(ctx, "c", options.CreateCollection().SetClusteredIndex(clustered)))
		m.must(m.source.Collection("c").InsertOne(ctx, bsonOf("_id", 1)))
		m.once(exit.OK)
	})

	t.Run("updated metaField and repeated IDs", func(t *testing.T) {
		m := begin(t)
		series := options.TimeSeries().SetTimeField("at").SetMetaField("m")
		m.must(nil, m.source.CreateCollection(ctx, "c", options.CreateCollection().SetTimeSeriesOptions(series)))
		c := m.source.Collection("c")
		m.must(c.InsertOne(ctx, bsonOf("_id", 1, "at", time.Now(), "m", bsonOf("b", 1))))
		m.must(c.UpdateMany(ctx, bsonOf("m.b", 1), bsonOf("$set", bsonOf("m.a", bsonOf("k", 1, "c", 1)))))
		m.once(exit.OK)
		m.idb(exit.OK, append(m.args[:3:3], "--once", "--replace")) // the target is a time series by now
		if program != "" {                                          // only MongoDB can store this
			m.must(c.InsertOne(ctx, bsonOf("_id", 1, "at", time.Now(), "m", 2)))
			m.idb(exit.Incomplete, append(m.args[:3:3], "--check"))
			m.once(exit.Incomplete, "_id 1: several documents of the time series")
			m.must(c.InsertOne(ctx, bsonOf("_id", 1, "at", time.Now(), "m", 3)))
			m.once(exit.Incomplete, "2 documents rejected", "_id 1: several documents of the time series")
		}
	})

	t.Run("unique index dropped at the source", func(t *testing.T) {
		m := begin(t)
		c := m.source.Collection("c")
		m.must(c.Indexes().CreateOne(ctx, mongo.IndexModel{Keys: bsonOf("email", 1), Options: unique}))
		m.must(c.InsertMany(ctx, []any{bsonOf("_id", 1, "email", "a"), bsonOf("_id", 2, "email", "b")}))
		m.once(exit.OK)
		m.must(nil, c.Indexes().DropOne(ctx, "email_1"))
		m.must(c.InsertOne(ctx, bsonOf("_id", 3, "email", "a")))
		m.must(c.UpdateByID(ctx, 1, bsonOf("$set", bsonOf("email", "b"))))
		m.once(exit.OK)
		m.equal()
	})

	t.Run("a rejected document is reported until it is imported", func(t *testing.T) {
		m := begin(t)
		c, name := m.source.Collection("c"), m.source.Name()+".c"
		m.idb(exit.OK, []string{"collection", "create", name, "--unique", "email"})
		m.must(c.InsertOne(ctx, bsonOf("_id", "first", "email", "a")))
		m.once(exit.OK)
		m.must(c.InsertOne(ctx, bsonOf("_id", "second", "email", "a")))
		m.once(exit.Incomplete, `_id "second"`)
		rejects := filepath.Join(t.TempDir(), "rejects")
		m.idb(exit.Incomplete, append(m.args[:3:3], "--once", "--rejects", rejects), `_id "second"`, "1 document rejected")
		if text, err := os.ReadFile(rejects); err != nil || strings.Count(string(text), "\n") != 1 {
			t.Errorf("--rejects has %q, %v", text, err)
		}
		m.must(c.UpdateByID(ctx, "first", bsonOf("$set", bsonOf("email", "b")))) // no event names the rejected document
		m.once(exit.OK)
		if n, err := m.target.Collection("c").CountDocuments(ctx, bsonOf()); n != 2 {
			t.Errorf("%d documents, %v", n, err)
		}
	})

	t.Run("differences are reported and not overwritten", func(t *testing.T) {
		m := begin(t)
		m.must(m.source.Collection("c").InsertMany(ctx, []any{bsonOf("_id", 1), bsonOf("_id", 2), bsonOf("_id", 3)}))
		m.once(exit.OK)
		c := m.target.Collection("c")
		m.must(c.DeleteOne(ctx, bsonOf("_id", 1)))
		m.must(c.UpdateByID(ctx, 2, bsonOf("$set", bsonOf("n", 1))))
		m.must(c.InsertOne(ctx, bsonOf("_id", 4)))
		for range 2 {
			m.once(exit.Incomplete, "_id 1: missing in the target", "_id 2: differs from the source", "_id 4: exists only in the target", "3 documents different")
		}
		m.idb(exit.OK, append(m.args[:3:3], "--once", "--skip-compare"))
		m.idb(exit.OK, append(m.args[:3:3], "--once", "--replace"))
		m.equal()
	})

	t.Run("views are dropped", func(t *testing.T) {
		m := begin(t)
		m.must(m.source.Collection("c").InsertOne(ctx, bsonOf("_id", 1)))
		for _, name := range []string{"gone", "reused"} {
			m.must(nil, m.source.CreateView(ctx, name, "c", mongo.Pipeline{}))
		}
		m.once(exit.OK)
		for _, name := range []string{"gone", "reused"} {
			m.must(nil, m.source.Collection(name).Drop(ctx))
		}
		m.must(m.source.Collection("reused").InsertOne(ctx, bsonOf("_id", 2)))
		m.once(exit.OK)
		m.equal()
	})

	t.Run("TTL indexes wait for the cut-over", func(t *testing.T) {
		m := begin(t)
		c, name := m.source.Collection("c"), m.source.Name()+".c"
		m.must(c.Indexes().CreateOne(ctx, mongo.IndexModel{Keys: bsonOf("at", 1), Options: options.Index().SetExpireAfterSeconds(86400)}))
		m.must(c.InsertOne(ctx, bsonOf("_id", 1, "at", time.Now().Add(-time.Hour))))
		expires := func() bool {
			return strings.Contains(m.idb(exit.OK, []string{"index", "list", name, "-o", "json"}), "expireAfter")
		}
		for range 2 {
			following := startEnv(t, m.env, m.args...)
			following.waitFor(t, "everything is copied")
			if code := following.end(t); code != exit.OK || expires() {
				t.Fatalf("exit code %d; the TTL index deletes before the cut-over: %v", code, expires())
			}
			if m.once(exit.OK); !expires() {
				t.Fatal("the TTL index is inactive after the cut-over")
			}
		}
		// The target expires a document that the source keeps.
		m.must(nil, m.target.RunCommand(ctx, bsonOf("collMod", "c", "index", bsonOf("name", "at_1", "expireAfterSeconds", 60))).Err())
		m.must(m.target.Collection("c").DeleteOne(ctx, bsonOf("_id", 1)))
		m.once(exit.OK)
		m.equal()
	})

	t.Run("validators", func(t *testing.T) {
		m := begin(t)
		validate := func(validator any) {
			m.must(nil, m.source.RunCommand(ctx, bsonOf("collMod", "c", "validator", validator)).Err())
		}
		m.must(m.source.Collection("c").InsertOne(ctx, bsonOf("_id", "older")))
		validate(bsonOf("n", 1))
		m.once(exit.OK)
		m.must(m.source.Collection("c").InsertOne(ctx, bsonOf("_id", "bypassed"), options.InsertOne().SetBypassDocumentValidation(true)))
		m.once(exit.OK)
		if _, err := m.target.Collection("c").InsertOne(ctx, bsonOf("_id", "new")); err == nil {
			t.Error("the target has no validator")
		}
		validate(bsonOf())
		m.must(m.source.Collection("c").InsertOne(ctx, bsonOf("_id", "later")))
		m.once(exit.OK)
		m.equal()
		m.idb(exit.NotFound, []string{"schema", "get", m.target.Name() + ".c"}, "has no schema")
	})

	t.Run("a default collation and a time series", func(t *testing.T) {
		m := begin(t)
		caseless := &options.Collation{Locale: "en", Strength: 2}
		m.must(nil, m.source.CreateCollection(ctx, "c", options.CreateCollection().SetCollation(caseless)))
		m.must(nil, m.source.CreateCollection(ctx, "series", options.CreateCollection().SetExpireAfterSeconds(3600).SetTimeSeriesOptions(options.TimeSeries().SetTimeField("at").SetMetaField("m"))))
		m.must(m.source.Collection("c").InsertOne(ctx, bsonOf("_id", "a", "s", "x")))
		for n := range int64(2) { // no event tells of the second measurement
			m.must(m.source.Collection("series").InsertOne(ctx, bsonOf("at", time.Now(), "m", n)))
			m.once(exit.OK)
			if got, err := m.target.Collection("series").CountDocuments(ctx, bsonOf()); got != n+1 {
				t.Errorf("%d measurements (%v), want %d", got, err, n+1)
			}
		}
		m.must(nil, m.target.Collection("c").FindOne(ctx, bsonOf("_id", "A", "s", "X")).Err())
		listed, err := m.target.ListCollectionSpecifications(ctx, bsonOf("type", "timeseries", "options.expireAfterSeconds", 3600))
		if m.must(nil, err); len(listed) != 1 {
			t.Errorf("time series with a TTL: %v", listed)
		}
	})

	if program == "" {
		return
	}
	t.Run("what only MongoDB can store", func(t *testing.T) {
		m := begin(t)
		m.must(nil, m.source.CreateCollection(ctx, "checked", options.CreateCollection().SetCapped(true).SetSizeInBytes(4096)))
		m.must(nil, m.source.CreateCollection(ctx, "series", options.CreateCollection().SetTimeSeriesOptions(options.TimeSeries().SetTimeField("at"))))
		m.must(m.source.Collection("c").InsertOne(ctx, bsonOf("_id", strings.Repeat("x", 1100))))
		for range 2 {
			m.once(exit.Incomplete, `_id "xxx`, "1 document rejected")
		}
		m.must(m.source.Collection("c").DeleteMany(ctx, bsonOf()))
		m.must(nil, m.source.Collection("checked").Drop(ctx))
		m.must(nil, m.source.Collection("series").Drop(ctx))
		m.once(exit.OK)
		m.equal()
	})
}

// TestLiveImportFromShards needs mongos in the directory of IDB_TEST_MONGOD, and MongoDB 8.0 or later.
func TestLiveImportFromShards(t *testing.T) {
	t.Parallel()
	program := os.Getenv("IDB_TEST_MONGOD")
	if program == "" {
		t.Skip("needs IDB_TEST_MONGOD (make test-all PARTS=mongotools)")
	}
	ctx := t.Context()
	start := func(program string, flags ...string) (addr string) {
		port := fmt.Sprint(freePorts(t, 1))
		cmd := exec.Command(program, append(flags, "--port", port, "--bind_ip", "127.0.0.1", "--nounixsocket")...)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
		return "127.0.0.1:" + port
	}
	admin := func(c *mongo.Client, command ...any) {
		t.Helper()
		if err := c.Database("admin").RunCommand(ctx, bsonOf(command...)).Err(); err != nil {
			t.Fatal(err)
		}
	}
	replicaSet := func(name, role string) string {
		addr := start(program, role, "--replSet", name, "--dbpath", t.TempDir(), "--wiredTigerCacheSizeGB", "0.25", "--setParameter", "periodicNoopIntervalSecs=1")
		members := driver.A{bsonOf("_id", 0, "host", addr)}
		admin(mongoClient(t, "mongodb://"+addr+"/?directConnection=true"), "replSetInitiate", bsonOf("_id", name, "configsvr", role == "--configsvr", "members", members))
		return name + "/" + addr
	}
	config, shard := replicaSet("cfg", "--configsvr"), replicaSet("b", "--shardsvr")
	uri := "mongodb://" + start(filepath.Join(filepath.Dir(program), "mongos"), "--configdb", config) + "/"
	m := migrations(t, uri)(t)
	router, c, name := m.source.Client(), m.source.Collection("c"), m.source.Name()+".c"
	admin(router, "transitionFromDedicatedConfigServer", 1)
	admin(router, "addShard", shard)
	admin(router, "enableSharding", m.source.Name(), "primaryShard", "config")
	admin(router, "shardCollection", name, "key", bsonOf("region", 1))
	admin(router, "split", name, "middle", bsonOf("region", "m"))
	admin(router, "moveChunk", name, "find", bsonOf("region", "us"), "to", "b")
	m.must(c.InsertMany(ctx, []any{bsonOf("_id", 0, "region", "eu"), bsonOf("_id", 1, "region", "eu")}))
	m.once(exit.OK)

	// The stream delivers the insert on the new shard before the delete on the old one.
	session, err := router.StartSession()
	m.must(nil, err)
	defer session.EndSession(ctx)
	m.must(nil, session.StartTransaction())
	inside := mongo.NewSessionContext(ctx, session)
	m.must(c.UpdateOne(inside, bsonOf("_id", 0, "region", "eu"), bsonOf("$set", bsonOf("n", 1))))
	m.must(c.UpdateOne(inside, bsonOf("_id", 1, "region", "eu"), bsonOf("$set", bsonOf("region", "us"))))
	m.must(nil, session.CommitTransaction(ctx))
	m.once(exit.OK)
	m.equal()

	m.must(c.InsertMany(ctx, []any{bsonOf("_id", 7, "region", "eu"), bsonOf("_id", 7, "region", "us")}))
	m.once(exit.Incomplete, "_id 7: several shards")
	m.idb(exit.Incomplete, append(m.args[:3:3], "--once", "--replace"), "_id 7: several shards")
	m.must(c.DeleteOne(ctx, bsonOf("_id", 7, "region", "us")))
	m.once(exit.OK)
	m.equal()
}

// TestLiveImportPassword logs in to a source with users, and checks that no error shows a password.
func TestLiveImportPassword(t *testing.T) {
	t.Parallel()
	const password = "s3cr3t p@ss/%:+word"
	sourceAddr, uri := devWithMongo(t)
	addr, _ := devWithMongo(t)
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"put", "shop.c", "a", "{}"}, {"user", "create", "ann", "--role", "admin", "--password-file", file}} {
		if code, _, errOut := runCLI(t, "", []string{"IDB_ADDR=" + sourceAddr}, args...); code != exit.OK {
			t.Fatal(errOut)
		}
	}
	host := strings.Trim(strings.TrimPrefix(uri, "mongodb://"), "/")
	from := "mongodb://ann@" + host + "/shop?authSource=admin&authMechanism=SCRAM-SHA-256"
	for _, tc := range []struct {
		env  string
		args []string
		code int
	}{
		{"", []string{"--from", from, "--from-password-file", file}, exit.OK},
		{"IDB_FROM_PASSWORD_FILE=" + file, []string{"--from", from}, exit.OK},
		{"IDB_FROM_PASSWORD=" + password, []string{"--from", from}, exit.OK},
		{"IDB_FROM_PASSWORD=s3cr3t", []string{"--from", from}, exit.Refused},
		{"", []string{"--from", uri, "--from-password-file", file}, exit.Usage},
		{"", []string{"--from", "mongodb://ann:s3cr3t@" + host, "--from-password-file", file}, exit.Usage},
		{"", []string{"--from", "mongodb://ann:" + password + "@" + host}, exit.Usage},
		{"", []string{"--from", "mongodb://ann:a%s3cr3t@" + host}, exit.Usage},
		{"", []string{"--from", "mongodb://ann:s3cr3t"}, exit.Usage},
		{"", []string{"--from", "ann:s3cr3t@" + host}, exit.Usage},
		{"", []string{"c", "mongodb://ann:s3cr3t@" + host}, exit.Usage},
	} {
		code, out, errOut := runCLI(t, "", []string{tc.env, "IDB_ADDR=" + addr}, append([]string{"import", "--once"}, tc.args...)...)
		if code != tc.code || strings.Contains(out+errOut, "s3") {
			t.Errorf("%s %v: exit code %d, want %d\n%s", tc.env, tc.args, code, tc.code, errOut)
		}
	}
}
