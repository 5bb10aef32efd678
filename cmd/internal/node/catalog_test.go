package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/router/catalog"
)

func TestOneCatalog(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	ctx, db := t.Context(), dial(t, d)
	ask, other := mongoClient(t, d.MongoAddrs()[0]), mongoClient(t, d.MongoAddrs()[1])
	const ok = `"ok":1.0`
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	names := func(collection string) (all []string) {
		indexes, err := db.Collection(collection).Indexes(ctx)
		must(nil, err)
		for _, x := range indexes {
			all = append(all, x.Name)
		}
		return all
	}

	t.Run("every protocol lists the same", func(t *testing.T) {
		must(db.Collection("shop.c").CreateIndex(ctx, client.Index{Fields: []string{"a", "-b"}, Sparse: true}))
		must(nil, db.CreateView(ctx, client.View{Name: "shop.native", On: "shop.c", Pipeline: []client.D{{"$limit": 1}}}))
		mongoAnswers(t, ask, []answer{
			{`{"createIndexes":"c","indexes":[{"key":{"t":"text"},"name":"text"},{"key":{"at":1},"name":"at"}]}`, `"numIndexesBefore":2,"numIndexesAfter":4`},
			{`{"create":"driver","viewOn":"c","pipeline":[{"$skip":1}]}`, ok},
			{`{"collMod":"driver","viewOn":"c","pipeline":[{"$skip":2}]}`, ok},
		})
		must(nil, db.Collection("shop.c").HideIndex(ctx, "at", true))
		mongoAnswers(t, other, []answer{
			{`{"listIndexes":"c"}`, `{"v":2,"key":{"a":1,"b":-1},"name":"a_1_b_-1","sparse":true},{"v":2,"key":{"_fts":"text","_ftsx":1},"name":"text","weights":{"t":1},"default_language":"english","language_override":"language","textIndexVersion":3},{"v":2,"key":{"at":1},"name":"at","hidden":true}]`},
			{`{"listCollections":1,"filter":{"name":"native"}}`, `"type":"view","options":{"viewOn":"c","pipeline":[{"$limit":1}]}`},
			{`{"dropIndexes":"c","index":"a_1_b_-1"}`, ok},
		})
		views, err := db.Views(ctx)
		if got := fmt.Sprint(names("shop.c"), views); err != nil || got != `[text at] [{shop.driver shop.c [{"$skip":2}] <nil>} {shop.native shop.c [{"$limit":1}] <nil>}]` {
			t.Errorf("%s, %v", got, err)
		}
		must(nil, db.Collection("shop.c").DropIndex(ctx, "text"))
		mongoAnswers(t, other, []answer{{`{"dropIndexes":"c","index":"text"}`, `"code":27`}})
	})

	t.Run("a view rejects writes", func(t *testing.T) {
		view := db.Collection("shop.native")
		_, put := view.Put(ctx, "a", client.D{})
		_, del := view.Delete(ctx, "a")
		_, index := view.CreateIndex(ctx, client.Index{Fields: []string{"a"}})
		_, create := db.CreateCollection(ctx, "shop.native", client.CollectionOptions{})
		for _, err := range []error{put, del, index, create} {
			if err == nil || !strings.Contains(err.Error(), "is a view") {
				t.Errorf("%v, want a rejection", err)
			}
		}
		mongoAnswers(t, ask, []answer{{`{"insert":"native","documents":[{}]}`, `"code":166`}, {`{"create":"native"}`, `"code":48`}})
		for _, v := range []client.View{{On: "other.c"}, {On: "shop.c", Pipeline: []client.D{{"$out": "x"}}}, {On: "shop.c", Pipeline: []client.D{{"$no": 1}}}, {On: "shop.c", Pipeline: client.Raw{0x91}}} {
			v.Name = "shop.bad"
			if err := db.CreateView(ctx, v); !errors.Is(err, client.ErrBadRequest) {
				t.Errorf("%+v: %v", v, err)
			}
		}
	})

	t.Run("options change", func(t *testing.T) {
		mongoAnswers(t, ask, []answer{ // a rejected collMod changes nothing
			{`{"collMod":"c","validator":{"x":1},"index":{"name":"none","hidden":true}}`, `cannot find index none for`},
			{`{"collMod":"c","validator":{"$bad":1},"accessPolicy":{"roles":{"x":{}}}}`, `"ok":0`},
			{`{"listCollections":1,"filter":{"$or":[{"options.validator":{"$exists":1}},{"info.accessPolicy":{"$exists":1}}]}}`, `"firstBatch":[]`},
		})
		mongoAnswers(t, ask, []answer{{`{"collMod":"c","retentionSeconds":-1,"keepVersions":3}`, ok}, {`{"collMod":"c","keepVersions":-3}`, `"code":2`}})
		info, err := db.AlterCollection(ctx, "shop.c", client.CollectionChanges{RetentionVersions: new(uint32(5))})
		if err != nil || info.Options.RetentionSeconds != client.RetainForever || info.Options.RetentionVersions != 5 {
			t.Fatalf("%+v, %v", info, err)
		}
		for _, n := range d.Nodes() {
			must(n.places.Refresh(ctx))
			c, _ := n.places.View().Collection("shop.c")
			if r, _ := n.Retention(c.ID); !r.Forever || r.Versions != 5 || len(c.Unheard) > 0 {
				t.Errorf("shard groups keep %+v; unconfirmed: %v", r, c.Unheard)
			}
		}
	})

	t.Run("an interrupted createIndexes", func(t *testing.T) {
		must(db.Collection("shop.ghost").Put(ctx, "a", client.D{"k": 1}))
		for ms := 1; len(names("shop.ghost")) == 0 && ms < 1<<16; ms *= 2 {
			ask(fmt.Sprintf(`{"createIndexes":"ghost","indexes":[{"key":{"k":1},"name":"k","unique":true}],"maxTimeMS":%d,"$db":"shop"}`, ms))
		}
		mongoAnswers(t, ask, []answer{{`{"listIndexes":"ghost"}`, `"name":"k","unique":true`}, {`{"dropIndexes":"ghost","index":"k"}`, ok}})
		mongoAnswers(t, other, []answer{{`{"insert":"ghost","documents":[{"k":1}]}`, `{"n":1,`}})
	})

	t.Run("finalize folds stored definitions", func(t *testing.T) {
		must(db.Collection(catalog.StoredIndexes).Put(ctx, "shop.c/geo", client.D{"definition": `{"v":2,"key":{"g":"2d"},"name":"geo"}`}))
		must(db.Collection(catalog.StoredViews).Put(ctx, "shop.stored", client.D{"viewOn": "shop.c", "pipeline": []any{}}))
		must(db.ChangeMembers(ctx, client.MembersRequest{Act: client.ActFinalize}))
		all, err := db.Collections(ctx)
		if err != nil || slices.ContainsFunc(all, func(c client.CollectionInfo) bool { return catalog.IsStored(c.Name) }) {
			t.Errorf("%+v, %v", all, err)
		}
		must(nil, db.Collection("shop.c").AwaitIndex(ctx, "geo"))
		mongoAnswers(t, ask, []answer{{`{"find":"c","filter":{"g":{"$near":[0,0]}}}`, ok}})
		mongoAnswers(t, other, []answer{{`{"listIndexes":"c"}`, `"name":"geo"`}, {`{"listCollections":1}`, `"name":"stored"`}})
	})

	t.Run("roles", func(t *testing.T) {
		login := func(user string) (*client.DB, *mongo.Database) {
			native, err := client.Dial(ctx, strings.Join(d.Addrs(), ","), client.WithUser(user, "p"))
			must(nil, err)
			driver, err := mongo.Connect(options.Client().ApplyURI("mongodb://" + user + ":p@" + d.MongoAddrs()[0] + "/?directConnection=true"))
			must(nil, err)
			t.Cleanup(func() { _, _ = native.Close(), driver.Disconnect(context.Background()) })
			return native, driver.Database("shop")
		}
		must(nil, db.CreateUser(ctx, "root", "p", "admin"))
		awaitUser(t, d, "root")
		root, _ := login("root")
		for user, grant := range map[string]client.Grant{"shop": {Rights: api.RightRead | api.RightWrite | api.RightManage, On: "shop.*"}, "stranger": {Rights: api.RightRead, On: "other.*"}} {
			must(nil, errors.Join(root.SetRole(ctx, client.Role{Name: user, Grants: []client.Grant{grant}}), root.CreateUser(ctx, user, "p", user)))
		}
		must(nil, root.CreateUser(ctx, "clerk", "p", "writer"))
		awaitUser(t, d, "clerk")

		clerk, clerkShop := login("clerk")
		_, stored := clerk.Collection(catalog.StoredViews).Put(ctx, "shop.native", client.D{"viewOn": "shop.ghost"})
		stranger, strangerShop := login("stranger")
		_, list := stranger.Collection("shop.c").Indexes(ctx)
		_, driverList := strangerShop.Collection("c").Indexes().List(ctx)
		for _, err := range []error{stored, clerk.ReplaceView(ctx, client.View{Name: "shop.native", On: "shop.ghost"}), clerkShop.CreateView(ctx, "mine", "c", mongo.Pipeline{}), list, driverList} {
			if err == nil || !strings.Contains(err.Error(), "permission denied") {
				t.Errorf("%v, want a denial", err)
			}
		}
		if views, err := stranger.Views(ctx); err != nil || views[0] != (client.View{Name: "shop.driver"}) {
			t.Errorf("a stranger sees %+v, %v", views, err)
		}

		_, shop := login("shop")
		must(shop.Collection("c").Indexes().CreateOne(ctx, mongo.IndexModel{Keys: bson.M{"m": 1}}))
		must(shop.Collection("c").Indexes().ListSpecifications(ctx))
		must(nil, shop.Collection("c").Indexes().DropOne(ctx, "m_1"))
		must(nil, shop.CreateView(ctx, "mine", "c", mongo.Pipeline{}))
		must(shop.GridFSBucket().UploadFromStream(ctx, "file", strings.NewReader("x")))
		must(nil, shop.Collection("ghost").Drop(ctx))
		must(nil, shop.Drop(ctx))
		if left, err := shop.ListCollectionNames(ctx, bson.M{}); err != nil || len(left) > 0 {
			t.Errorf("after dropDatabase: %v, %v", left, err)
		}
		page, err := root.AuditPage(ctx, 0, 1, 1<<20)
		must(nil, err)
		var dropped []string
		for rest := page.Records; len(rest) > 0; {
			var stored audit.Stored
			stored, rest, err = audit.ReadStored(rest)
			must(nil, err)
			if stored.Action == "drop collection" {
				dropped = append(dropped, stored.Collection)
			}
		}
		if !slices.Contains(dropped, "shop.c") || !slices.Contains(dropped, "shop.fs.files") {
			t.Errorf("the audit log has the drops of %v", dropped)
		}
	})
}

func TestRejectedDropIndexesKeepsAStandbysOwn(t *testing.T) {
	t.Parallel()
	ctx, main, spare := t.Context(), startStable(t), startStable(t)
	defer stopDev(t, main)
	defer stopDev(t, spare)
	primary, standby := dial(t, main), dial(t, spare)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, db := range []*client.DB{primary, standby} {
		must(db.ChangeMembers(ctx, client.MembersRequest{Act: client.ActFinalize}))
	}
	must(primary.Collection("shop.c").Put(ctx, "a", client.D{}))
	must(nil, standby.LinkFrom(ctx, primary, "dr", client.LinkSpec{All: true, Standby: true}))
	must(standby.AwaitLink(ctx, primary, "dr"))
	must(standby.Collection("shop.c").CreateIndex(ctx, client.Index{Fields: []string{"own"}}))
	must(primary.Collection("shop.c").CreateIndex(ctx, client.Index{Fields: []string{"shared"}}))
	must(standby.AwaitLink(ctx, primary, "dr"))
	mongoAnswers(t, mongoClient(t, spare.MongoAddrs()[0]), []answer{
		{`{"dropIndexes":"c","index":"*"}`, "standby"},
		{`{"dropIndexes":"c","index":"own_1"}`, `"ok":1.0`},
	})
}
