package mongotools

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/mongodb/mongo-tools/common/progress"
	"github.com/mongodb/mongo-tools/mongodump"
	"github.com/mongodb/mongo-tools/mongorestore"
	"go.mongodb.org/mongo-driver/bson"
	"go.mongodb.org/mongo-driver/mongo"
	"go.mongodb.org/mongo-driver/mongo/options"
)

// mongod starts a MongoDB server.
func mongod(t *testing.T, program string) (uri string) {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	port := fmt.Sprint(l.Addr().(*net.TCPAddr).Port)
	l.Close()
	cmd := exec.Command(program, "--dbpath", t.TempDir(), "--port", port, "--bind_ip", "127.0.0.1", "--wiredTigerCacheSizeGB", "0.25")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
	})
	return "mongodb://127.0.0.1:" + port + "/"
}

func dump(t *testing.T, uri, database, folder string) {
	t.Helper()
	o := must(mongodump.ParseOptions([]string{"--uri", uri, "--db", database, "--out", folder, "--quiet"}, "", ""))
	d := mongodump.MongoDump{ToolOptions: o.ToolOptions, OutputOptions: o.OutputOptions, InputOptions: o.InputOptions, ProgressManager: progress.NewBarWriter(io.Discard, time.Hour, 10, false)}
	if err := d.Init(); err != nil {
		t.Fatal(err)
	}
	if err := d.Dump(); err != nil {
		t.Fatal(err)
	}
}

func restore(t *testing.T, uri, from, to, folder string, documents int) {
	t.Helper()
	r := must(mongorestore.New(must(mongorestore.ParseOptions([]string{"--uri", uri, "--nsFrom", from + ".*", "--nsTo", to + ".*", "--quiet", folder}, "", ""))))
	defer r.Close()
	if res := r.Restore(); res.Err != nil || res.Failures > 0 || res.Successes != int64(documents) {
		t.Fatalf("restored %d of %d, %d failed: %v", res.Successes, documents, res.Failures, res.Err)
	}
}

// TestDumps has 100,000 documents with indexes go from a real MongoDB server to idb and back, by
// mongodump and mongorestore.
func TestDumps(t *testing.T) {
	program := os.Getenv("IDB_TEST_MONGOD")
	if program == "" {
		t.Skip("needs IDB_TEST_MONGOD (make test-all PARTS=mongotools)")
	}
	const documents = 100_000
	theirs := mongod(t, program)
	_, ours := start(t)
	ctx, there := connect(t, theirs)
	_, here := connect(t, ours)
	orders := there.Database("shop").Collection("orders")
	for from := 0; from < documents; from += 10_000 {
		var all []any
		for i := from; i < from+10_000; i++ {
			all = append(all, bson.D{
				{Key: "_id", Value: i}, {Key: "email", Value: fmt.Sprintf("user%d@example.org", i)}, {Key: "total", Value: float64(i%977) / 4}, {Key: "paid", Value: i%3 == 0},
				{Key: "at", Value: time.UnixMilli(1.7e12 + int64(i)*1000)}, {Key: "tags", Value: bson.A{fmt.Sprint("t", i%11), fmt.Sprint("u", i%13)}},
				{Key: "address", Value: bson.D{{Key: "zip", Value: fmt.Sprintf("%05d", i%100_000)}, {Key: "city", Value: "Überlingen"}}},
			})
		}
		must(orders.InsertMany(ctx, all))
	}
	d := func(key string, v any) bson.D { return bson.D{{Key: key, Value: v}} }
	must(orders.Indexes().CreateMany(ctx, []mongo.IndexModel{
		{Keys: d("email", 1), Options: options.Index().SetUnique(true)},
		{Keys: bson.D{{Key: "address.zip", Value: 1}, {Key: "total", Value: -1}}},
		{Keys: d("tags", 1), Options: options.Index().SetSparse(true)},
		{Keys: d("total", 1), Options: options.Index().SetPartialFilterExpression(d("paid", true))},
		{Keys: d("address.city", "hashed")},
	}))

	read := func(c *mongo.Client, database string) (docs, indexes []string) {
		t.Helper()
		coll := c.Database(database).Collection("orders")
		cur := must(coll.Find(context.Background(), bson.D{}, options.Find().SetSort(d("_id", 1))))
		for cur.Next(ctx) {
			docs = append(docs, string(cur.Current))
		}
		var list []bson.Raw
		if err := must(coll.Indexes().List(ctx)).All(ctx, &list); err != nil || cur.Err() != nil {
			t.Fatal(err, cur.Err())
		}
		for _, x := range list {
			indexes = append(indexes, fmt.Sprintln(x.Lookup("name"), x.Lookup("key"), x.Lookup("unique"), x.Lookup("sparse"), x.Lookup("partialFilterExpression")))
		}
		slices.Sort(indexes)
		return docs, indexes
	}
	same := func(when string, c *mongo.Client, database string) {
		t.Helper()
		docs, indexes := read(there, "shop")
		gotDocs, gotIndexes := read(c, database)
		if len(docs) != documents || !slices.Equal(docs, gotDocs) {
			t.Fatalf("%s: %d documents, want the same %d", when, len(gotDocs), len(docs))
		}
		if !reflect.DeepEqual(indexes, gotIndexes) {
			t.Fatalf("%s: indexes\n%s\nwant\n%s", when, gotIndexes, indexes)
		}
	}
	folder := t.TempDir()
	step := func(what string, do func()) {
		began := time.Now()
		do()
		t.Logf("%s: %.1f s", what, time.Since(began).Seconds())
	}
	step("mongodump of MongoDB", func() { dump(t, theirs, "shop", filepath.Join(folder, "out")) })
	step("mongorestore to idb", func() { restore(t, ours, "shop", "shop", filepath.Join(folder, "out"), documents) })
	same("here", here, "shop")
	step("mongodump of idb", func() { dump(t, ours, "shop", filepath.Join(folder, "back")) })
	step("mongorestore to MongoDB", func() { restore(t, theirs, "shop", "back", filepath.Join(folder, "back"), documents) })
	same("back", there, "back")
}
