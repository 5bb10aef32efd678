package cli

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// An export and an import of a folder keep every index, view and option.
func TestFolderCarriesCatalog(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	type side struct {
		*migration
		db *client.DB
	}
	open := func() side {
		addr, uri := devWithMongo(t)
		db, err := client.Dial(ctx, addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { db.Close() })
		return side{&migration{T: t, env: []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=60s"}, source: mongoClient(t, uri).Database("shop")}, db}
	}
	from, to := open(), open()
	from.must(from.db.CreateCollection(ctx, "shop.c", client.CollectionOptions{Unique: []client.Unique{{Fields: []string{"code"}}}, RetentionSeconds: 7200}))
	from.must(from.db.Collection("shop.c").Put(ctx, "a", client.D{"email": "a", "code": 1}))
	for _, x := range []client.Index{
		{Fields: []string{"email"}, Unique: true},
		{Fields: []string{"code"}, Unique: true, Sparse: true},
		{Name: "by city", Fields: []string{"city", "-age"}, Global: true},
		{Fields: []string{"n"}, Include: []string{"email"}, Hidden: true, Where: doc.Ordered{{Name: "z", Value: int64(1) << 40}, {Name: "a", Value: true}}},
		{Fields: []string{"name"}, Collation: client.D{"locale": "de", "strength": 2}},
		{Fields: []string{"$**"}, Project: client.D{"a": 1}},
		{Fields: []string{"h:hashed"}},
		{Fields: []string{"until"}, Expire: true},
	} {
		from.must(from.db.Collection("shop.c").CreateIndex(ctx, x))
	}
	from.must(from.source.Collection("c").Indexes().CreateMany(ctx, []mongo.IndexModel{
		{Keys: bsonOf("tags", 1), Options: options.Index().SetUnique(true)},
		{Keys: bsonOf("title", "text")},
		{Keys: bsonOf("at", 1), Options: options.Index().SetExpireAfterSeconds(60)},
	}))
	from.must(nil, from.db.Collection("shop.c").ExpireIndex(ctx, "at_1", time.Hour)) // the stored MongoDB definition still says 60
	from.must(nil, from.source.CreateView(ctx, "emails", "c", mongo.Pipeline{bsonOf("$project", bsonOf("email", 1))}))

	catalog := func(s side) (map[string]api.IndexSpec, client.CollectionOptions) {
		list, err := s.db.Collection("shop.c").Indexes(ctx)
		s.must(nil, err)
		specs := map[string]api.IndexSpec{}
		for _, x := range list {
			specs[x.Name] = x.Wire().Spec
		}
		info, err := s.db.DescribeCollection(ctx, "shop.c")
		s.must(nil, err)
		return specs, info.Options
	}
	wantIndexes, wantOptions := catalog(from)
	for _, args := range [][]string{{"--format", "bson"}, {"shop.c", "shop.emails"}} {
		folder := t.TempDir()
		from.idb(exit.OK, append([]string{"export", "--folder", folder}, args...))
		to.must(nil, to.source.Drop(ctx))
		for range 2 {
			to.idb(exit.OK, []string{"import", "--folder", folder})
		}
		if indexes, o := catalog(to); !reflect.DeepEqual(indexes, wantIndexes) || !o.Equal(wantOptions) {
			t.Errorf("%v: got  %+v, %+v\nwant %+v, %+v", args, indexes, o, wantIndexes, wantOptions)
		}
		if n, err := to.source.Collection("emails").CountDocuments(ctx, bsonOf()); n != 1 {
			t.Errorf("%v: the view has %d documents, %v", args, n, err)
		}
		if listed, err := to.source.Collection("c").Indexes().ListSpecifications(ctx); len(listed) < 4 {
			t.Errorf("%v: listIndexes returns %v, %v", args, listed, err)
		}
		if text, _ := os.ReadFile(filepath.Join(folder, "shop", "c.metadata.json")); !strings.Contains(string(text), `"key":{"city":{"$numberInt":"1"},"age":{"$numberInt":"-1"}}`) {
			t.Errorf("%v: mongorestore does not get the native indexes: %s", args, text)
		}
	}
}

// The import of a mongodump folder creates real unique indexes and views, and fails for what it cannot create.
func TestImportDumpCatalog(t *testing.T) {
	t.Parallel()
	addr, uri := devWithMongo(t)
	m := &migration{T: t, env: []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=60s"}, target: mongoClient(t, uri).Database("shop")}
	load := func(code int, files map[string]string, want ...string) {
		t.Helper()
		folder := t.TempDir()
		for name, text := range files {
			path := filepath.Join(folder, name)
			m.must(nil, os.MkdirAll(filepath.Dir(path), 0o700))
			m.must(nil, os.WriteFile(path, []byte(text), 0o600))
		}
		m.idb(code, []string{"import", "--folder", folder}, want...)
	}
	const view = `{"type":"view","options":{"viewOn":"users","pipeline":[{"$project":{"tags":1,"at":"$$NOW"}}]}}`
	load(exit.OK, map[string]string{
		"shop/users.json":          `{"_id":1,"tags":["a","b"]}`,
		"shop/users.metadata.json": `{"indexes":[{"v":2,"key":{"tags":1},"name":"tags_1","unique":true}]}`,
		"shop/tags.metadata.json":  view,
		"shop/older.metadata.json": view, "shop/older.bson": "",
	})
	if _, err := m.target.Collection("users").InsertOne(t.Context(), bsonOf("tags", []string{"b"})); !mongo.IsDuplicateKeyError(err) {
		t.Errorf("a duplicate array element: %v", err)
	}
	for _, name := range []string{"tags", "older"} {
		if n, err := m.target.Collection(name).CountDocuments(t.Context(), bsonOf()); n != 1 {
			t.Errorf("view %s has %d documents, %v", name, n, err)
		}
	}
	for want, files := range map[string]map[string]string{
		"$where":       {"shop/a.json": "{}", "shop/a.metadata.json": `{"options":{"validator":{"$where":"true"}}}`},
		"index odd":    {"shop/b.json": "{}", "shop/b.metadata.json": `{"indexes":[{"v":2,"key":{"n":"odd"},"name":"odd"}]}`},
		"no data file": {"shop/c.json": "{}", "shop/d.metadata.json": `{"indexes":[]}`},
		"$unheardOf":   {"shop/e.metadata.json": `{"options":{"viewOn":"users","pipeline":[{"$unheardOf":{}}]}}`},
		"different":    {"shop/tags.metadata.json": `{"options":{"viewOn":"users","pipeline":[]}}`},
		"oplog.bson":   {"shop/f.json": "{}", "oplog.bson": "\x05\x00\x00\x00\x00"},
		"system.users": {"shop/g.json": "{}", "admin/system.users.bson": "\x05\x00\x00\x00\x00"},
		"separator":    {"shop/users.json": "", "shop/users.metadata.json": `{"idb":{"separator":"Lw=="}}`},
	} {
		load(exit.Incomplete, files, want)
	}
}
