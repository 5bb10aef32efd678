package cli

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	driver "go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"golang.org/x/sync/errgroup"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// devWithMongo starts idb dev. It answers the addresses for idb's clients and for MongoDB's.
func devWithMongo(t testing.TB) (addr, uri string) {
	t.Helper()
	dev := start(t, "dev", "--shards=3", "--data", t.TempDir(), "--port", "0")
	dev.waitFor(t, "Ctrl-C ends it")
	said := dev.errOut.String()
	_, addr, _ = strings.Cut(said, "clients connect to ")
	addr, _, _ = strings.Cut(addr, "\n")
	_, uri, _ = strings.Cut(said, "mongodb://")
	t.Cleanup(func() { dev.end(t) })
	return addr, "mongodb://" + strings.Fields(uri)[0]
}

func mongoClient(t testing.TB, uri string) *mongo.Client {
	t.Helper()
	c, err := mongo.Connect(options.Client().ApplyURI(uri))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Disconnect(context.Background()) })
	return c
}

// mongod starts a MongoDB server, a replica set of one.
func mongod(t testing.TB, program string) (uri string) {
	t.Helper()
	port := fmt.Sprint(freePorts(t, 1))
	cmd := exec.Command(program, "--dbpath", t.TempDir(), "--port", port, "--bind_ip", "127.0.0.1", "--replSet", "rs", "--wiredTigerCacheSizeGB", "0.25")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
	})
	address := "127.0.0.1:" + port
	member := driver.D{{Key: "_id", Value: 0}, {Key: "host", Value: address}}
	set := driver.D{{Key: "_id", Value: "rs"}, {Key: "members", Value: driver.A{member}}}
	alone := mongoClient(t, "mongodb://"+address+"/?directConnection=true")
	if err := alone.Database("admin").RunCommand(t.Context(), driver.D{{Key: "replSetInitiate", Value: set}}).Err(); err != nil {
		t.Fatal(err)
	}
	return "mongodb://" + address + "/"
}

// contents are the documents and indexes of a database's collections, as MongoDB's clients see them.
func contents(t *testing.T, db *mongo.Database) map[string][]string {
	t.Helper()
	names, err := db.ListCollectionNames(t.Context(), driver.D{})
	if err != nil {
		t.Fatal(err)
	}
	out := map[string][]string{}
	for _, name := range names {
		if strings.HasPrefix(name, "system.") {
			continue
		}
		cur, err := db.Collection(name).Find(t.Context(), driver.D{}, options.Find().SetSort(driver.D{{Key: "_id", Value: 1}}))
		if err != nil {
			t.Fatal(err)
		}
		out[name] = []string{}
		for cur.Next(t.Context()) {
			out[name] = append(out[name], cur.Current.String())
		}
		if cur.Err() != nil {
			t.Fatal(cur.Err())
		}
		indexes, err := db.Collection(name).Indexes().ListSpecifications(t.Context())
		if err != nil && name != "cheap" { // a view has none
			t.Fatal(err)
		}
		for _, x := range indexes {
			out["indexes of "+name] = append(out["indexes of "+name], fmt.Sprintf("%s %v unique %v", x.Name, x.KeysDocument, x.Unique != nil && *x.Unique))
		}
		slices.Sort(out["indexes of "+name])
	}
	return out
}

// TestLiveCopy copies a server while it changes. The server is idb, or the MongoDB whose program
// IDB_TEST_MONGOD names (make test-all PARTS=mongotools).
func TestLiveCopy(t *testing.T) {
	if testing.Short() {
		t.Skip("TestLiveImportLosesNothing is quicker")
	}
	t.Parallel()
	var uri string
	if program := os.Getenv("IDB_TEST_MONGOD"); program != "" {
		uri = mongod(t, program)
	} else {
		_, uri = devWithMongo(t)
	}
	addr, copied := devWithMongo(t)
	server, here := mongoClient(t, uri), mongoClient(t, copied)
	ctx := t.Context()
	shop := server.Database("shop")
	if err := shop.Drop(ctx); err != nil {
		t.Fatal(err)
	}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	env := []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}
	args := []string{"import", "--from", uri + "shop"}
	run := func(code int, want string, more ...string) {
		t.Helper()
		began := time.Now()
		got, out, errOut := runCLI(t, "", env, append(args[:len(args):len(args)], more...)...)
		t.Logf("%v %.1f s:\n%s", more, time.Since(began).Seconds(), errOut)
		if got != code || !strings.Contains(errOut, want) {
			t.Fatalf("idb import %v: exit code %d, want %d and %q\n%s%s", more, got, code, want, out, errOut)
		}
	}
	equal := func(when string) {
		t.Helper()
		was, is := contents(t, shop), contents(t, here.Database("shop"))
		if !reflect.DeepEqual(was, is) {
			for name := range was {
				if !reflect.DeepEqual(was[name], is[name]) {
					t.Errorf("%s, %s: %d there, %d here\nthere %.300s\nhere  %.300s", when, name, len(was[name]), len(is[name]), was[name], is[name])
				}
			}
			t.Fatalf("%s: the copy differs; %d collections there, %d here", when, len(was), len(is))
		}
	}
	type d = driver.D
	set := func(field string, v any) d { return d{{Key: "$set", Value: d{{Key: field, Value: v}}}} }
	id := func(v any) d { return d{{Key: "_id", Value: v}} }

	orders := shop.Collection("orders")
	var docs []any
	for i := range 3000 {
		docs = append(docs, d{{Key: "_id", Value: i}, {Key: "n", Value: i % 7}, {Key: "code", Value: fmt.Sprint("c", i)}})
	}
	docs = append(docs, d{{Key: "_id", Value: "s"}, {Key: "code", Value: 1.5}}, d{{Key: "_id", Value: driver.NewObjectID()}, {Key: "code", Value: nil}})
	must(orders.InsertMany(ctx, docs))
	must(orders.Indexes().CreateMany(ctx, []mongo.IndexModel{
		{Keys: d{{Key: "n", Value: 1}, {Key: "code", Value: -1}}},
		{Keys: d{{Key: "code", Value: 1}}, Options: options.Index().SetUnique(true)},
	}))
	must(shop.Collection("items").InsertOne(ctx, id("pen")))
	must(shop.Collection("old").InsertOne(ctx, id(1)))
	must(nil, shop.CreateView(ctx, "cheap", "orders", mongo.Pipeline{{{Key: "$match", Value: d{{Key: "n", Value: 1}}}}}))

	run(exit.OK, "3,004 documents and 0 changes copied", "--once")
	equal("after the copy")

	// While nobody copies: values of a unique index change hands, once in a circle.
	must(orders.UpdateOne(ctx, id(1), set("code", "free")))
	must(orders.UpdateOne(ctx, id(2), set("code", "c1")))
	must(orders.UpdateOne(ctx, id(3), set("code", "x")))
	must(orders.UpdateOne(ctx, id(4), set("code", "c3")))
	must(orders.UpdateOne(ctx, id(3), set("code", "c4")))
	must(orders.DeleteMany(ctx, d{{Key: "n", Value: 6}}))
	must(orders.ReplaceOne(ctx, id(8), d{{Key: "code", Value: "new"}}))
	must(nil, shop.Collection("old").Drop(ctx))
	must(shop.Collection("young").InsertOne(ctx, id(1)))
	run(exit.OK, "resuming the import from ", "--once")
	equal("after changes")

	// While the copy follows.
	following := startEnv(t, env, args...)
	following.waitFor(t, "everything is copied")
	must(shop.Collection("young").InsertOne(ctx, id(2)))
	must(orders.Indexes().CreateOne(ctx, mongo.IndexModel{Keys: d{{Key: "later", Value: 1}}}))
	for late := time.Now().Add(20 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		if n, err := here.Database("shop").Collection("young").CountDocuments(ctx, d{}); err == nil && n == 2 {
			break
		} else if time.Now().After(late) {
			t.Fatalf("a change did not come: %d documents, %v\n%s", n, err, following.errOut)
		}
	}
	if code := following.end(t); code != exit.OK {
		t.Fatalf("a copy that is stopped: exit code %d\n%s", code, following.errOut)
	}
	run(exit.OK, "copied in", "--once")
	equal("after following")

	// Anew: what is only here goes.
	must(here.Database("shop").Collection("orders").InsertOne(ctx, append(id("mine"), driver.E{Key: "code", Value: "mine"})))
	must(here.Database("shop").Collection("orders").UpdateOne(ctx, id(10), set("code", "x")))
	must(here.Database("shop").Collection("orders").UpdateOne(ctx, id(2000), set("code", "c10")))
	run(exit.OK, "copied in", "--once", "--replace")
	equal("after a new copy")
	must(here.Database("shop").Collection("orders").InsertOne(ctx, append(id("mine"), driver.E{Key: "code", Value: "mine"})))
	if code, _, errOut := runCLI(t, "", env, "update", "system.imports", "--where", `{"copied":true}`, `{"$set":{"copied":false}}`); code != exit.OK {
		t.Fatal(errOut) // as if it had been interrupted
	}
	run(exit.OK, "copied in", "--once")
	equal("after a new copy that was interrupted")
	run(exit.OK, "0 documents and ", "--once", "shop.cheap")
	run(exit.Conflict, "shop.items already has documents that this import did not write (--replace", "--once", "shop.items")
	run(exit.NotFound, "has no collection shop.none (write it as DATABASE.COLLECTION)", "--once", "shop.none")
	if os.Getenv("IDB_TEST_MONGOD") != "" { // idb has no such names
		must(shop.Collection("a#b").InsertOne(ctx, id(1)))
		run(exit.Refused, "(list the other collections as arguments)", "--once")
		run(exit.OK, "0 documents and ", "--once", "shop.cheap")
	}

	// Other clients than MongoDB's drop a collection. Its indexes can be made again.
	for _, command := range []string{"collection drop shop.orders --yes", "index drop shop.orders code_1"} {
		if code, _, errOut := runCLI(t, "", env, strings.Fields(command)...); code != exit.OK {
			t.Fatal(errOut)
		}
		for _, field := range []string{"n", "code"} {
			must(here.Database("shop").Collection("orders").Indexes().CreateOne(ctx, mongo.IndexModel{Keys: d{{Key: field, Value: 1}}, Options: options.Index().SetUnique(field == "code")}))
		}
		if _, out, errOut := runCLI(t, "", env, "index", "list", "shop.orders"); !strings.Contains(out, "n_1") || !strings.Contains(out, "code_1") {
			t.Errorf("after idb %s, indexes are made again:\n%s%s", command, out, errOut)
		}
	}
}

// TestLiveCopyRefuses has what cannot be copied.
func TestLiveCopyRefuses(t *testing.T) {
	t.Parallel()
	addr, uri := devWithMongo(t)
	for _, tc := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"--from", uri}, exit.Usage, "--from names the target cluster itself"},
		{[]string{"--from", "mongodb:/a:secret@h/x"}, exit.Usage, `--from: error parsing uri: scheme must be "mongodb"`},
		{[]string{"--from", uri, "--id", "x"}, exit.Usage, "--id applies to files, not to --from"},
		{[]string{"c", "f", "--once"}, exit.Usage, "--once requires --from"},
		{[]string{"--from", "mongodb://127.0.0.1:1/?serverSelectionTimeoutMS=50"}, exit.Unavailable, "the source 127.0.0.1:1 is unreachable: "},
	} {
		code, _, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr}, append([]string{"import"}, tc.args...)...)
		if code != tc.code || !strings.Contains(errOut, tc.want) || strings.Contains(errOut, "secret") {
			t.Errorf("%v: exit code %d, %s", tc.args, code, errOut)
		}
	}
}

// TestLiveCopyUnderLoad copies a real MongoDB server while four writers change it, and stops the copy
// again and again.
func TestLiveCopyUnderLoad(t *testing.T) {
	t.Parallel()
	program := os.Getenv("IDB_TEST_MONGOD")
	if program == "" {
		t.Skip("needs IDB_TEST_MONGOD (make test-all PARTS=mongotools)")
	}
	uri := mongod(t, program)
	addr, copied := devWithMongo(t)
	shop := mongoClient(t, uri).Database("shop")
	ctx := t.Context()
	const documents = 50_000
	type d = driver.D
	for from := 0; from < documents; from += 10_000 {
		var docs []any
		for i := from; i < from+10_000; i++ {
			docs = append(docs, d{{Key: "_id", Value: i}, {Key: "code", Value: i}, {Key: "text", Value: strings.Repeat("x", 100)}})
		}
		if _, err := shop.Collection("c").InsertMany(ctx, docs); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := shop.Collection("c").Indexes().CreateOne(ctx, mongo.IndexModel{Keys: d{{Key: "code", Value: 1}}, Options: options.Index().SetUnique(true)}); err != nil {
		t.Fatal(err)
	}
	stop := make(chan struct{})
	var writers errgroup.Group
	var writes atomic.Int64
	for w := range 4 {
		writers.Go(func() error {
			random := rand.New(rand.NewPCG(1, uint64(w)))
			c := shop.Collection("c")
			for n := 0; ; n++ {
				select {
				case <-stop:
					return nil
				default:
				}
				// Each writer has its own documents, whose codes go round in threes.
				id := func() int { return random.IntN(documents/4)*4 + w }
				one, two := id(), id()
				var err error
				switch random.IntN(10) {
				case 0:
					_, err = c.DeleteOne(ctx, d{{Key: "_id", Value: one}})
				case 1:
					_, err = c.InsertOne(ctx, d{{Key: "_id", Value: fmt.Sprint(w, "/", n)}, {Key: "code", Value: fmt.Sprint(w, "/", n)}})
				case 2, 3:
					var a, b struct{ Code int }
					if c.FindOne(ctx, d{{Key: "_id", Value: one}}).Decode(&a) != nil || c.FindOne(ctx, d{{Key: "_id", Value: two}}).Decode(&b) != nil || one == two {
						continue
					}
					for _, step := range [][2]int{{one, -1 - w}, {two, a.Code}, {one, b.Code}} {
						if _, err = c.UpdateOne(ctx, d{{Key: "_id", Value: step[0]}}, d{{Key: "$set", Value: d{{Key: "code", Value: step[1]}}}}); err != nil {
							break
						}
					}
				default:
					_, err = c.UpdateOne(ctx, d{{Key: "_id", Value: one}}, d{{Key: "$inc", Value: d{{Key: "n", Value: 1}}}})
				}
				if err != nil {
					return err
				}
				writes.Add(1)
				time.Sleep(time.Millisecond)
			}
		})
	}
	env := []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}
	for i := range 4 {
		following := startEnv(t, env, "import", "--from", uri)
		for wait := time.Now(); i < 3 && time.Since(wait) < time.Second || i == 3 && time.Since(wait) < 2*time.Minute; time.Sleep(10 * time.Millisecond) {
			if strings.Contains(following.errOut.String(), "everything is copied") {
				break
			}
		}
		code := following.end(t)
		t.Logf("exit code %d\n%s", code, following.errOut)
		if i == 3 && code == exit.Interrupted {
			t.Error("the import has not caught up with the writers")
		}
	}
	close(stop)
	if err := writers.Wait(); err != nil {
		t.Fatal(err)
	}
	code, _, errOut := runCLI(t, "", env, "import", "--from", uri, "--once")
	t.Logf("%d writes meanwhile; the last run:\n%s", writes.Load(), errOut)
	if code != exit.OK {
		t.Fatalf("exit code %d", code)
	}
	was, is := contents(t, shop), contents(t, mongoClient(t, copied).Database("shop"))
	differ := 0
	for name := range was {
		for i := range was[name] {
			if i >= len(is[name]) || was[name][i] != is[name][i] {
				if differ++; differ < 5 {
					t.Errorf("%s %d: %.200s there", name, i, was[name][i])
				}
			}
		}
	}
	if !reflect.DeepEqual(was, is) {
		t.Fatalf("%d documents there, %d here, %d differ", len(was["c"]), len(is["c"]), differ)
	}
}

// cutOnce passes connections on to a server. When the server has sent so many bytes, one connection is cut.
func cutOnce(t *testing.T, server string, after int64) (addr string, cut *atomic.Bool) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	cut = new(atomic.Bool)
	var sent atomic.Int64
	pass := func(near net.Conn) {
		defer near.Close()
		far, err := net.Dial("tcp", server)
		if err != nil {
			return
		}
		defer far.Close()
		go func() {
			_, _ = io.Copy(far, near)
			far.Close()
		}()
		for buf := make([]byte, 64<<10); ; {
			n, err := far.Read(buf)
			if sent.Add(int64(n)) > after && cut.CompareAndSwap(false, true) {
				return
			}
			if _, failed := near.Write(buf[:n]); err != nil || failed != nil {
				return
			}
		}
	}
	go func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			go pass(near)
		}
	}()
	return l.Addr().String(), cut
}

// A connection that breaks while a collection is copied does not end the copy.
func TestLiveCopyCut(t *testing.T) {
	if testing.Short() {
		t.Skip("copies 5,000 documents")
	}
	t.Parallel()
	_, uri := devWithMongo(t)
	addr, _ := devWithMongo(t)
	var docs []any
	for i := range 5000 {
		docs = append(docs, driver.D{{Key: "_id", Value: i}, {Key: "text", Value: strings.Repeat("x", 1000)}})
	}
	if _, err := mongoClient(t, uri).Database("shop").Collection("orders").InsertMany(t.Context(), docs); err != nil {
		t.Fatal(err)
	}
	server, _, _ := strings.Cut(strings.TrimPrefix(uri, "mongodb://"), "/")
	via, cut := cutOnce(t, server, 3<<20) // in the second batch: the driver asks for the first one again
	env := []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}
	code, _, errOut := runCLI(t, "", env, "import", "--from", "mongodb://"+via+"/shop", "--once", "--replace")
	if code != exit.OK || !cut.Load() {
		t.Fatalf("exit code %d, cut %v\n%s", code, cut.Load(), errOut)
	}
	if _, n, _ := runCLI(t, "", env, "count", "shop.orders"); n != "5000\n" {
		t.Errorf("%s documents are here\n%s", n, errOut)
	}
}

// With --replace a collection that the server makes while the copy follows is as it is there, too: what was here
// under its name goes.
func TestLiveCopyReplacesNewCollection(t *testing.T) {
	t.Parallel()
	_, uri := devWithMongo(t)
	addr, copied := devWithMongo(t)
	server, here := mongoClient(t, uri).Database("shop"), mongoClient(t, copied).Database("shop")
	id := func(v any) driver.D { return driver.D{{Key: "_id", Value: v}} }
	for _, insert := range []struct {
		db   *mongo.Database
		name string
	}{{server, "orders"}, {here, "carts"}} {
		if _, err := insert.db.Collection(insert.name).InsertOne(t.Context(), id("old")); err != nil {
			t.Fatal(err)
		}
	}
	following := startEnv(t, []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}, "import", "--from", uri+"shop", "--replace")
	following.waitFor(t, "everything is copied")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	come, err := here.Watch(ctx, driver.A{driver.D{{Key: "$match", Value: driver.D{{Key: "documentKey", Value: id("new")}}}}})
	if err != nil {
		t.Fatal(err)
	}
	defer come.Close(t.Context())
	if _, err := server.Collection("carts").InsertOne(t.Context(), id("new")); err != nil {
		t.Fatal(err)
	}
	if !come.Next(ctx) {
		t.Fatalf("a change did not come: %v\n%s", come.Err(), following.errOut)
	}
	if n, err := here.Collection("carts").CountDocuments(t.Context(), driver.D{}); err != nil || n != 1 {
		t.Errorf("%d documents are here, and one there: %v", n, err)
	}
	if code := following.end(t); code != exit.OK {
		t.Errorf("exit code %d\n%s", code, following.errOut)
	}
}
