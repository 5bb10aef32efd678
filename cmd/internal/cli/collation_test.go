package cli

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// commands runs pairs of a MongoDB command in the database shop, and a part of its response.
func (r *restoreRig) commands(pairs ...string) {
	r.t.Helper()
	db := r.mongo()
	for i := 0; i < len(pairs); i += 2 {
		var command bson.D
		r.must(bson.UnmarshalExtJSON([]byte(pairs[i]), false, &command))
		reply, err := db.RunCommand(r.t.Context(), command).Raw()
		if got, _ := bson.MarshalExtJSON(reply, false, false); !strings.Contains(string(got), pairs[i+1]) {
			r.t.Errorf("%s\n got  %s (%v)\n want %s", pairs[i], got, err, pairs[i+1])
		}
	}
}

func TestDBRefPaths(t *testing.T) {
	t.Parallel()
	r := newRestoreRig(t)
	pipeline := func(stages string) string { return `{"aggregate":"c","pipeline":[` + stages + `],"cursor":{}}` }
	r.commands(
		`{"insert":"to","documents":[{"_id":5},{"_id":7}]}`, `"n":2`,
		`{"insert":"c","documents":[{"_id":1,"r":{"$ref":"to","$id":7},"l":[{"$ref":"to","$id":5}]},{"_id":2,"r":{"$ref":"to","$id":5}}]}`, `"n":2`,
		`{"createIndexes":"c","indexes":[{"key":{"r.$id":1},"name":"r","unique":true}]}`, `"ok":1`,
		`{"insert":"c","documents":[{"r":{"$ref":"to","$id":7}}]}`, `"keyValue":{"r.$id":7}`,
		`{"find":"c","sort":{"r.$id":1},"projection":{"r.$id":1}}`, `[{"_id":2,"r":{"$id":5}},{"_id":1,"r":{"$id":7}}]`,
		`{"find":"c","filter":{"r.$id":5},"projection":{"r":{"$ref":1}}}`, `[{"_id":2,"r":{"$ref":"to"}}]`,
		pipeline(`{"$lookup":{"from":"to","localField":"l.$id","foreignField":"_id","as":"x"}},{"$project":{"x":1}}`), `[{"_id":1,"x":[{"_id":5}]},{"_id":2,"x":[]}]`,
		pipeline(`{"$lookup":{"from":"c","localField":"l.$id","foreignField":"r.$id","as":"x"}},{"$project":{"x":"$x._id"}}`), `[{"_id":1,"x":[2]},`,
		pipeline(`{"$lookup":{"from":"c","let":{"v":"$r.$id"},"pipeline":[{"$match":{"$expr":{"$eq":["$r.$id","$$v"]}}}],"as":"x"}},{"$project":{"x":"$x._id"}}`), `[{"_id":1,"x":[1]},{"_id":2,"x":[2]}]`,
		pipeline(`{"$project":{"r.$id":1}},{"$lookup":{"from":"c","localField":"r","foreignField":"r","as":"x"}}`), `{"_id":1,"r":{"$id":7},"x":[]}`,
		pipeline(`{"$group":{"_id":"$r.$ref","sum":{"$sum":"$r.$id"}}}`), `[{"_id":"to","sum":12}]`,
		pipeline(`{"$limit":1},{"$project":{"x":{"$map":{"input":"$l","in":"$$this.$id"}}}}`), `[{"_id":1,"x":[5]}]`,
		pipeline(`{"$project":{"x":"$r.$other"}}`), `"code":16410`,
		`{"findAndModify":"c","query":{"_id":1},"update":{"$set":{"r.$id":8},"$pull":{"l":{"$id":5}}},"new":true}`, `{"_id":1,"r":{"$ref":"to","$id":8},"l":[]}`,
	)
	r.run(`update shop.c :2 {"$inc":{"r.$id":4}}`)
	r.says(r.run(`find shop.c --sort -r.$id --limit 1`), `"$id":9`)
}

func TestDefaultCollation(t *testing.T) {
	t.Parallel()
	r, ctx, dir := newRestoreRig(t), t.Context(), t.TempDir()
	const caseless, simple, listed = `"collation":{"locale":"en","strength":2}`, `"collation":{"locale":"simple"}`, `"collation":{"locale":"en","caseLevel":false,"caseFirst":"off","strength":2,`
	r.commands(
		`{"create":"c",`+caseless+`,"validator":{"s":{"$ne":"bad"}}}`, `"ok":1`,
		`{"create":"c",`+caseless+`,"validator":{"s":{"$ne":"bad"}}}`, `"ok":1`,
		`{"create":"c"}`, `"code":48`,
		`{"create":"c","collation":{"locale":"fr"}}`, `"code":48`,
		`{"create":"x","collation":{"locale":"zz"}}`, `"code":2`,
		`{"listCollections":1,"filter":{"name":"c"}}`, listed,
		`{"createIndexes":"c","indexes":[{"key":{"u":1},"name":"u","unique":true,"sparse":true},{"key":{"s":1},"name":"s",`+simple+`},{"key":{"_id":1},"name":"_id_"}]}`, `"numIndexesAfter":3`,
		`{"listIndexes":"c"}`, `"name":"_id_",`+listed,
		`{"listIndexes":"c"}`, `"sparse":true,`+listed,
		`{"insert":"c","documents":[{"_id":"ada","s":"b","u":"x","l":["a"]},{"_id":1,"s":"B","l":["a"]},{"_id":2,"s":"a"}]}`, `"n":3`,
		`{"insert":"plain","documents":[{"_id":1,"s":"A"}]}`, `"n":1`,
		`{"insert":"c","documents":[{"_id":"ADA"}]}`, `"keyPattern":{"_id":1}`,
		`{"insert":"c","documents":[{"u":"X"}]}`, `"code":11000`,
		`{"insert":"c","documents":[{"s":"BAD"}]}`, `"code":121`,
		`{"find":"c","filter":{"_id":"ADA"}}`, `[{"_id":"ada",`,
		`{"explain":{"find":"c","filter":{"_id":"ADA"}},"verbosity":"executionStats"}`, `"totalDocsExamined":1,`,
		`{"find":"c","sort":{"s":1,"_id":1},"projection":{"_id":1}}`, `[{"_id":2},{"_id":1},{"_id":"ada"}]`,
		`{"count":"c","query":{"s":"b"},"collation":{}}`, `"n":2`,
		`{"count":"c","query":{"s":"b"},`+simple+`}`, `"n":1`,
		`{"aggregate":"c","pipeline":[{"$limit":9},{"$group":{"_id":"$s"}},{"$count":"n"}],"cursor":{}}`, `[{"n":2}]`,
		`{"aggregate":"c","pipeline":[{"$lookup":{"from":"plain","localField":"s","foreignField":"s","as":"x"}},{"$unwind":"$x"},{"$count":"n"}],"cursor":{}}`, `[{"n":1}]`,
		`{"aggregate":"plain","pipeline":[{"$lookup":{"from":"c","pipeline":[{"$match":{"s":"A"}}],"as":"x"}}],"cursor":{}}`, `"x":[]`,
		`{"aggregate":"c","pipeline":[{"$match":{"_id":"ada"}},{"$project":{"m":"y"}},{"$merge":"c"}],"cursor":{}}`, `"ok":1`,
		`{"aggregate":"c","pipeline":[{"$merge":"plain"}],"cursor":{}}`, `"code":51183`,
		`{"create":"v","viewOn":"c","pipeline":[]}`, `"ok":1`,
		`{"count":"v","query":{"s":"b"}}`, `"n":1`,
		`{"update":"c","updates":[{"q":{"_id":1},"u":{"$addToSet":{"l":"A"}}},{"q":{"_id":"ADA"},"u":{"$addToSet":{"l":"A"}},"upsert":true}]}`, `{"n":2,"nModified":0`,
		`{"update":"c","updates":[{"q":{"s":"b"},"u":{"$set":{"n":1}},"multi":true},{"q":{"s":"b"},"u":{"$set":{"n":2}},"multi":true,`+simple+`}]}`, `{"n":3,`,
	)
	c, matches := r.db.Collection("shop.c"), client.D{"s": "b"}
	done, err := c.UpdateWhere(ctx, matches, client.Set("n", 3))
	if r.must(err); done.Matched != 2 {
		t.Errorf("UpdateWhere matches %d documents", done.Matched)
	}
	r.says(r.run(`count shop.c {"s":"b"}`), "2")
	r.says(r.run(`count shop.c {"s":"b"} --collation {"locale":"simple"}`), "1")
	r.says(r.run(`aggregate shop.c [{"$limit":9},{"$match":{"s":"b"}},{"$count":"n"}]`), "2")
	r.says(r.run(`watch shop.c --filter {"s":"A"} --live --updates 1`), `"event":"enter"`)
	r.must(r.db.Transact(ctx, func(tx *client.Tx) error {
		n, err := tx.Collection("shop.c").CountWhere(ctx, matches)
		if err == nil && n != 2 {
			t.Errorf("a transaction counts %d documents", n)
		}
		return err
	}))
	r.says(r.run("collection show shop.c"), `"strength":2`)
	r.says(r.run("collection list"), `--collation {"locale":"en"`)
	r.says(r.run("collection list -o json"), `"collation":{"locale":"en"`)

	// References compare bytes: a delete must not cascade to the documents of another target.
	r.run(`collection create orders --collation {"locale":"en","strength":2}`)
	r.run(`put users ada {}`)
	r.run(`put users ADA {}`)
	r.run(`put orders 1 {"user":"ada","note":"x"}`)
	r.run(`index create orders note --wait 30s`)
	r.says(r.run("index list orders -o json"), `["note"],"collation":{"locale":"en","strength":2}`)
	orders := r.db.Collection("orders")
	r.must(orders.AddReference(ctx, client.Reference{Field: "user", To: "users", OnDelete: client.Cascade}), orders.AwaitReference(ctx, "user"))
	r.run("delete users ADA")
	r.says(r.run(`count orders {"note":"X"}`), "1")

	_, address, _ := strings.Cut(r.dev.errOut.String(), "http://")
	send := func(method, path, body string) string {
		request, err := http.NewRequest(method, "http://"+strings.TrimRight(strings.Fields(address)[0], "/")+"/v1/"+path, strings.NewReader(body))
		r.must(err)
		request.Header.Set("Content-Type", "application/json")
		response, err := http.DefaultClient.Do(request)
		r.must(err)
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return string(text)
	}
	r.says(send("POST", "collections/shop.c/count", `{"filter":{"s":"b"}}`), `"count":2`)
	r.says(send("PUT", "collections/web", `{`+caseless+`}`), caseless)

	r.run("backup create %s/b", dir)
	r.run("export --folder %s/e --format bson shop.c", dir)
	r.says(r.run("export shop.c --file %s/c.jsonl", dir), "omits the default collation")
	for _, restore := range []string{"backup restore %s/b --collection shop.c", "import --folder %s/e"} {
		r.must(r.db.DropCollection(ctx, "shop.c"))
		r.run(restore, dir)
		r.must(c.AwaitIndex(ctx, "_id_"))
		r.commands(
			`{"count":"c","query":{"s":"b"}}`, `"n":2`,
			`{"listIndexes":"c"}`, `{"v":2,"key":{"s":1},"name":"s"}`,
			`{"insert":"c","documents":[{"_id":"ADA"}]}`, `"code":11000`,
		)
	}
}

func TestTimeSeries(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	const series, future = `"timeseries":{"timeField":"t","metaField":"m"`, `{"$date":"2999-01-01T00:00:00Z"}`
	const list = `{"listCollections":1,"filter":{"type":"timeseries","name":"s"}}`
	r.commands(
		`{"create":"s",`+series+`},"expireAfterSeconds":100}`, `"ok":1`,
		`{"create":"s",`+series+`},"expireAfterSeconds":100}`, `"ok":1`,
		`{"create":"s",`+series+`}}`, `"code":48`,
		`{"create":"x","timeseries":{"timeField":"t","bucketMaxSpanSeconds":5}}`, `"code":72`,
		`{"create":"x","expireAfterSeconds":5}`, `"code":72`,
		list, `"options":{"expireAfterSeconds":100,`+series+`,"granularity":"seconds","bucketMaxSpanSeconds":3600}}`,
		`{"listIndexes":"s"}`, `"firstBatch":[{"v":2,"key":{"m":1,"t":1},"name":"m_1_t_1"}]`,
		`{"insert":"s","documents":[{"_id":1,"t":`+future+`},{"t":5}]}`, `"index":1,"code":2,`,
		`{"createIndexes":"s","indexes":[{"key":{"t":1},"name":"t_1"}]}`, `"ok":1`,
		`{"createIndexes":"s","indexes":[{"key":{"u":1},"name":"u","unique":true}]}`, `"code":72`,
		`{"collMod":"s","expireAfterSeconds":"off","timeseries":{"granularity":"hours"}}`, `"ok":1`,
		list, `"options":{`+series+`,"granularity":"hours"`,
		`{"collMod":"s","timeseries":{"granularity":"minutes"}}`, `"code":72`,
		`{"collMod":"s","expireAfterSeconds":7}`, `"ok":1`,
		`{"dropIndexes":"s","index":"*"}`, `"ok":1`,
		`{"aggregate":"s","pipeline":[{"$unset":"t"},{"$out":{"db":"shop","coll":"o","timeseries":{"timeField":"t"}}}],"cursor":{}}`, `"code":2,`,
		`{"aggregate":"s","pipeline":[{"$out":{"db":"shop","coll":"o",`+series+`}}}],"cursor":{}}`, `"ok":1`,
		`{"aggregate":"s","pipeline":[{"$out":{"db":"shop","coll":"o","timeseries":{"timeField":"t"}}}],"cursor":{}}`, `"code":7406103`,
		`{"count":"o"}`, `"n":1`,
		`{"find":"system.buckets.s"}`, `has no buckets`,
	)
	r.says(r.exits(exit.Conflict, `put shop.s a {}`), `needs a date in the field "t"`)
	r.says(r.run("index list shop.s"), "--expire-after 7s")
	r.run("backup create %s/b", dir)
	r.run("export --folder %s/e --format bson shop.s", dir)
	for _, restore := range []string{"backup restore %s/b --collection shop.s", "import --folder %s/e"} {
		r.must(r.db.DropCollection(t.Context(), "shop.s"))
		r.run(restore, dir)
		r.commands(list, `"options":{"expireAfterSeconds":7,`+series, `{"count":"s"}`, `"n":1`)
	}
}

// The results are those of MongoDB 8.3.
func TestMinMaxAndReturnKey(t *testing.T) {
	t.Parallel()
	const ids = `,"projection":{"_id":1}}`
	newRestoreRig(t).commands(
		`{"insert":"m","documents":[{"_id":1,"a":3,"b":"x"},{"_id":2,"a":[1,5,7],"b":"y"},{"_id":3},{"_id":4,"a":"s","b":{"c":1}},{"_id":5,"a":[]},{"_id":6,"a":5.0,"b":"z"}]}`, `"n":6`,
		`{"createIndexes":"m","indexes":[{"key":{"a":1,"b":-1},"name":"ab"},{"key":{"a":-1},"name":"a"},{"key":{"$**":1},"name":"all"}]}`, `"ok":1`,
		`{"find":"m","hint":"a","min":{"a":6}`+ids, `[{"_id":2},{"_id":6},{"_id":1},{"_id":3},{"_id":5}]`,
		`{"find":"m","hint":"a","min":{"a":6},"skip":1,"limit":2`+ids, `[{"_id":6},{"_id":1}]`,
		`{"find":"m","hint":"a","max":{"a":3},"returnKey":true}`, `[{"a":"s"},{"a":7},{"a":5.0}]`,
		`{"find":"m","hint":"ab","min":{"a":3,"b":"y"},"sort":{"_id":1},"returnKey":true}`, `[{"a":3,"b":"x"},{"a":5,"b":"y"},{"a":"s","b":{"c":1}},{"a":5.0,"b":"z"}]`,
		`{"find":"m","hint":"ab","min":{"a":3,"b":"a"},"max":{"a":5,"b":"y"}`+ids, `[{"_id":6}]`,
		`{"find":"m","hint":{"_id":1},"min":{"_id":2},"max":{"_id":5},"filter":{"b":{"$exists":true}}`+ids, `[{"_id":2},{"_id":4}]`,
		`{"find":"m","filter":{"_id":1},"returnKey":true}`, `[{"_id":1}]`,
		`{"find":"m","filter":{"a":1},"hint":"a","returnKey":true}`, `[{"a":1}]`,
		`{"find":"m","filter":{"z":null},"limit":2,"returnKey":true}`, `[{},{}]`,
		`{"insert":"nested","documents":[{"_id":1,"o":{"a":[1,[0]]},"b":1},{"_id":2,"o":{"a":[1]}},{"_id":3,"o":[{"a":[[2]]},{"a":0}]}]}`, `"n":3`,
		`{"createIndexes":"nested","indexes":[{"key":{"o.a":1},"name":"a"}]}`, `"ok":1`,
		`{"find":"nested","hint":"a","min":{"o.a":5},"sort":{"_id":1},"returnKey":true}`, `[{"o.a":[0]},{"o.a":[2]}]`,
		`{"find":"m","min":{"a":2}}`, `"code":291`,
		`{"find":"m","hint":"ab","min":{"a":2}}`, `"code":51174`,
		`{"find":"m","hint":"all","min":{"a":2}}`, `"code":51174`,
		`{"find":"m","hint":"a","min":{"a":3},"max":{"a":5}}`, `"code":51175`,
		`{"find":"m","hint":"a","min":{"a":3},"max":{"b":5}}`, `"code":51176`,
		`{"find":"m","hint":"a","min":{"a":{"$minKey":1}}}`, `"code":51175`,
		`{"find":"m","hint":"a","max":{"a":{"$maxKey":1}}}`, `"code":51175`,
		`{"insert":"m","documents":[{"_id":7,"a":{"$minKey":1}}]}`, `"n":1`,
		`{"find":"m","hint":"a","min":{"a":0}`+ids, `[{"_id":3},{"_id":5}]`,
		`{"createIndexes":"m","indexes":[{"key":{"a":-1},"name":"sparse","sparse":true}]}`, `"ok":1`,
		`{"find":"m","hint":{"a":-1},"min":{"a":0}}`, `"code":27`,
	)
}
