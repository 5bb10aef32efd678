package node

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
)

// mongoClient sends commands as MongoDB's drivers do. It connects for the first one, because a node closes a
// connection that stays silent for its first ten seconds.
func mongoClient(t testing.TB, addr string) func(command string) string {
	var ask func(string) string
	return func(command string) string {
		t.Helper()
		if ask == nil {
			conn, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			ask = mongoClientOver(t, conn)
		}
		return ask(command)
	}
}

// mongoFrame is a command as a driver sends it.
func mongoFrame(t testing.TB, command string) []byte {
	t.Helper()
	raw, err := doc.FromExtendedJSON([]byte(command), false)
	if err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	const opMsg = 2013
	b := binary.LittleEndian.AppendUint32(make([]byte, 12), opMsg)
	if b, err = bson.Append(append(b, 0, 0, 0, 0, 0), raw, bson.Options{}); err != nil {
		t.Fatal(err)
	}
	binary.LittleEndian.PutUint32(b, uint32(len(b)))
	return b
}

func mongoClientOver(t testing.TB, conn net.Conn) func(command string) string {
	t.Cleanup(func() { _ = conn.Close() })
	return func(command string) string {
		t.Helper()
		_ = conn.SetDeadline(time.Now().Add(2 * time.Minute))
		if _, err := conn.Write(mongoFrame(t, command)); err != nil {
			t.Fatal(err)
		}
		head := make([]byte, 21)
		if _, err := io.ReadFull(conn, head); err != nil {
			t.Fatalf("%s: %v", command, err)
		}
		body := make([]byte, int(binary.LittleEndian.Uint32(head))-len(head))
		if _, err := io.ReadFull(conn, body); err != nil {
			t.Fatal(err)
		}
		raw, err := bson.Read(body)
		if err != nil {
			t.Fatal(err)
		}
		out, err := doc.AppendExtendedJSON(nil, raw, doc.Relaxed)
		if err != nil {
			t.Fatal(err)
		}
		return string(out)
	}
}

// TestMongoCommands is a session of one client with a database of its own.
func TestMongoCommands(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	changing := regexp.MustCompile(`"id":[1-9]\d*|"\$uuid":"[^"]*"|"\$oid":"[^"]*"`)
	for _, tc := range []struct{ ask, want string }{
		{`{"insert":"c","documents":[{"_id":1,"n":5,"t":["a","b"]},{"n":7,"_id":{"$numberLong":"2"},"_version":"theirs"},{"_id":null}]}`, `{"n":3,"ok":1.0}`},
		{`{"insert":"c","documents":[{"_id":9},{"_id":1},{"_id":8}]}`,
			`{"n":1,"writeErrors":[{"index":1,"code":11000,"errmsg":"E11000 duplicate key error collection: shop.c index: _id_ dup key: { _id: 1 }","keyPattern":{"_id":1},"keyValue":{"_id":1}}],"ok":1.0}`},
		{`{"insert":"c","ordered":false,"documents":[{"_id":[1]},{"_id":8}]}`, `{"n":1,"writeErrors":[{"index":0,"code":53,"errmsg":"The '_id' value cannot be of type array"}],"ok":1.0}`},
		{`{"find":"c","filter":{"n":{"$gt":1}},"sort":{"n":-1}}`, `{"cursor":{"firstBatch":[{"_id":2,"n":7,"_version":"theirs"},{"_id":1,"n":5,"t":["a","b"]}],"id":0,"ns":"shop.c"},"ok":1.0}`},
		{`{"find":"c","filter":{"_version":"theirs"},"projection":{"_version":1}}`, `{"cursor":{"firstBatch":[{"_id":2,"_version":"theirs"}],"id":0,"ns":"shop.c"},"ok":1.0}`},
		{`{"find":"c","filter":{"$expr":{"$eq":["$n","$$x"]}},"let":{"x":5},"projection":{"_id":1}}`, `{"cursor":{"firstBatch":[{"_id":1}],"id":0,"ns":"shop.c"},"ok":1.0}`},
		{`{"find":"c","batchSize":2}`, `{"cursor":{"firstBatch":[{"_id":null},{"_id":1,"n":5,"t":["a","b"]}],ID,"ns":"shop.c"},"ok":1.0}`},
		{`{"find":"c","filter":{"n":{"$foo":1}}}`, `{"ok":0.0,"errmsg":"n.$foo: \"$foo\" is no operator of a field","code":2,"codeName":"BadValue"}`},
		{`{"find":"none"}`, `{"cursor":{"firstBatch":[],"id":0,"ns":"shop.none"},"ok":1.0}`},
		{`{"count":"c","query":{"n":{"$exists":true}}}`, `{"n":2,"ok":1.0}`},
		{`{"distinct":"c","key":"t"}`, `{"values":["a","b"],"ok":1.0}`},
		{`{"aggregate":"c","pipeline":[{"$match":{"t":"a"}},{"$unwind":"$t"},{"$project":{"t":1,"m":{"$multiply":["$n",2]}}}],"cursor":{}}`,
			`{"cursor":{"firstBatch":[{"_id":1,"t":"a","m":10},{"_id":1,"t":"b","m":10}],"id":0,"ns":"shop.c"},"ok":1.0}`},
		{`{"aggregate":"c","pipeline":[{"$match":{}},{"$group":{"_id":1,"n":{"$sum":1}}}],"cursor":{}}`, `{"cursor":{"firstBatch":[{"_id":1,"n":5}],"id":0,"ns":"shop.c"},"ok":1.0}`},
		{`{"update":"c","updates":[{"q":{"_id":1},"u":{"$inc":{"n":1}}},{"q":{"_id":77},"u":{"$set":{"n":1}},"upsert":true},{"q":{},"u":{"$set":{"z":1}},"multi":true,"arrayFilters":[]}]}`,
			`{"n":8,"upserted":[{"index":1,"_id":77}],"nModified":7,"ok":1.0}`},
		{`{"update":"c","updates":[{"q":{"_id":1},"u":{"$inc":{"t":1}}},{"q":{"_id":1},"u":{"$inc":{"n":1}}}]}`,
			`{"n":0,"nModified":0,"writeErrors":[{"index":0,"code":14,"errmsg":"shop.c/:1: the update: $inc.t: the field is an array, not a number"}],"ok":1.0}`},
		{`{"findAndModify":"c","query":{"n":{"$gt":1}},"sort":{"n":1},"update":{"$inc":{"n":100}},"new":true,"fields":{"n":1}}`,
			`{"lastErrorObject":{"n":1,"updatedExisting":true},"value":{"_id":1,"n":106},"ok":1.0}`},
		{`{"findAndModify":"c","query":{"_id":77},"remove":true}`, `{"lastErrorObject":{"n":1},"value":{"_id":77,"n":1,"z":1},"ok":1.0}`},
		{`{"delete":"c","deletes":[{"q":{"z":1},"limit":1},{"q":{"n":{"$exists":true}},"limit":0}]}`, `{"n":3,"ok":1.0}`},
		{`{"createIndexes":"c","indexes":[{"key":{"n":1,"a":-1},"name":"n_a"}]}`, `{"numIndexesBefore":1,"numIndexesAfter":2,"createdCollectionAutomatically":false,"ok":1.0}`},
		{`{"listIndexes":"c"}`, `{"cursor":{"firstBatch":[{"v":2,"key":{"_id":1},"name":"_id_"},{"v":2,"key":{"n":1,"a":-1},"name":"n_a"}],"id":0,"ns":"shop.c"},"ok":1.0}`},
		{`{"find":"c","filter":{"_id":1},"hint":"n_b"}`, `{"ok":0.0,"errmsg":"hint provided does not correspond to an existing index","code":2,"codeName":"BadValue"}`},
		{`{"dropIndexes":"c","index":"*"}`, `{"nIndexesWas":2,"ok":1.0}`},
		{`{"insert":"u","documents":[{"_id":1,"e":"x"}]}`, `{"n":1,"ok":1.0}`},
		{`{"createIndexes":"u","indexes":[{"key":{"e":1},"name":"e_1","unique":true}]}`, `{"numIndexesBefore":1,"numIndexesAfter":2,"createdCollectionAutomatically":false,"ok":1.0}`},
		{`{"insert":"u","documents":[{"_id":2,"e":"x"}]}`, `{"n":0,"writeErrors":[{"index":0,"code":11000,"errmsg":"E11000 duplicate key error collection: shop.u index: e_1 dup key: { e: \"x\" }","keyPattern":{"e":1},"keyValue":{"e":"x"}}],"ok":1.0}`},
		{`{"collMod":"u","index":{"name":"e_1","hidden":true,"expireAfterSeconds":60}}`, `{"hidden_old":false,"hidden_new":true,"expireAfterSeconds_new":60,"ok":1.0}`},
		{`{"listIndexes":"u"}`, `{"cursor":{"firstBatch":[{"v":2,"key":{"_id":1},"name":"_id_"},{"v":2,"key":{"e":1},"name":"e_1","unique":true,"hidden":true,"expireAfterSeconds":60}],"id":0,"ns":"shop.u"},"ok":1.0}`},
		{`{"drop":"u"}`, `{"nIndexesWas":2,"ns":"shop.u","ok":1.0}`},
		{`{"create":"d","clusteredIndex":{"key":{"_id":1},"unique":true}}`, `{"ok":1.0}`},
		{`{"create":"e","capped":true}`, `{"ok":0.0,"errmsg":"the 'size' field is required when 'capped' is true","code":72,"codeName":"InvalidOptions"}`},
		{`{"create":"v","viewOn":"c","pipeline":[{"$match":{"_id":{"$gt":2}}},{"$set":{"m":{"$add":["$_id",1]}}}]}`, `{"ok":1.0}`},
		{`{"create":"w","viewOn":"v","pipeline":[{"$project":{"m":1}}]}`, `{"ok":1.0}`},
		{`{"create":"v"}`, `{"ok":0.0,"errmsg":"a view shop.v already exists","code":48,"codeName":"NamespaceExists"}`},
		{`{"find":"w","filter":{"m":{"$gt":9}},"sort":{"m":-1},"projection":{"_id":0}}`, `{"cursor":{"firstBatch":[{"m":10}],"id":0,"ns":"shop.w"},"ok":1.0}`},
		{`{"count":"v","query":{"m":9}}`, `{"n":1,"ok":1.0}`},
		{`{"distinct":"v","key":"m"}`, `{"values":[9,10],"ok":1.0}`},
		{`{"aggregate":"w","pipeline":[{"$group":{"_id":null,"s":{"$sum":"$m"}}}],"cursor":{}}`, `{"cursor":{"firstBatch":[{"_id":null,"s":19}],"id":0,"ns":"shop.w"},"ok":1.0}`},
		{`{"insert":"v","documents":[{"_id":1}]}`, `{"ok":0.0,"errmsg":"Namespace shop.v is a view, not a collection","code":166,"codeName":"CommandNotSupportedOnView"}`},
		{`{"bulkWrite":1,"ordered":false,"ops":[{"insert":0,"document":{"_id":1}},{"insert":1,"document":{"_id":30}}],"nsInfo":[{"ns":"shop.v"},{"ns":"shop.c"}],"$db":"admin"}`,
			`{"cursor":{"firstBatch":[{"ok":0.0,"idx":0,"code":166,"errmsg":"Namespace shop.v is a view, not a collection","n":0},{"ok":1.0,"idx":1,"n":1}],"id":0,"ns":"admin.$cmd.bulkWrite"},"nErrors":1,"nInserted":1,"nMatched":0,"nModified":0,"nUpserted":0,"nDeleted":0,"ok":1.0}`},
		{`{"delete":"c","deletes":[{"q":{"_id":30},"limit":1}]}`, `{"n":1,"ok":1.0}`},
		{`{"listCollections":1,"filter":{"name":"w"}}`, `{"cursor":{"firstBatch":[{"name":"w","type":"view","options":{"viewOn":"v","pipeline":[{"$project":{"m":1}}]},"info":{"readOnly":true}}],"id":0,"ns":"shop.$cmd.listCollections"},"ok":1.0}`},
		{`{"create":"x","viewOn":"c","pipeline":[{"$match":{"t":"A"}}],"collation":{"locale":"en","strength":2}}`, `{"ok":1.0}`},
		{`{"insert":"c","documents":[{"_id":20,"t":["a","b"]},{"_id":21,"t":["A",null]},{"_id":22,"t":"b"}]}`, `{"n":3,"ok":1.0}`},
		{`{"find":"x","projection":{"_id":1}}`, `{"cursor":{"firstBatch":[{"_id":20},{"_id":21}],"id":0,"ns":"shop.x"},"ok":1.0}`},
		{`{"aggregate":"x","pipeline":[{"$project":{"_id":1}}],"cursor":{}}`, `{"cursor":{"firstBatch":[{"_id":20},{"_id":21}],"id":0,"ns":"shop.x"},"ok":1.0}`},
		{`{"distinct":"x","key":"t"}`, `{"values":[null,"a","b"],"ok":1.0}`},
		{`{"drop":"x"}`, `{"ns":"shop.x","ok":1.0}`},
		{`{"drop":"w"}`, `{"ns":"shop.w","ok":1.0}`},
		{`{"drop":"v"}`, `{"ns":"shop.v","ok":1.0}`},
		{`{"listCollections":1,"nameOnly":true}`, `{"cursor":{"firstBatch":[{"name":"c","type":"collection"},{"name":"d","type":"collection"}],"id":0,"ns":"shop.$cmd.listCollections"},"ok":1.0}`},
		{`{"listDatabases":1,"nameOnly":true,"$db":"admin"}`, `{"databases":[{"name":"admin"},{"name":"shop"}],"ok":1.0}`},
		{`{"drop":"d"}`, `{"nIndexesWas":1,"ns":"shop.d","ok":1.0}`},
		{`{"dropDatabase":1}`, `{"dropped":"shop","ok":1.0}`},
		{`{"listCollections":1}`, `{"cursor":{"firstBatch":[],"id":0,"ns":"shop.$cmd.listCollections"},"ok":1.0}`},
	} {
		command := tc.ask
		if !strings.Contains(command, "$db") {
			command = strings.TrimSuffix(command, "}") + `,"$db":"shop"}`
		}
		got := changing.ReplaceAllStringFunc(ask(command), func(s string) string {
			if strings.HasPrefix(s, `"id"`) {
				return "ID"
			}
			return s
		})
		if got != tc.want {
			t.Errorf("%s\n got  %s\n want %s", tc.ask, got, tc.want)
		}
	}
	many := strings.Repeat("{},", 10_001)
	ask(`{"insert":"many","documents":[` + many[:len(many)-1] + `],"$db":"shop"}`)
	if got, want := ask(`{"update":"many","updates":[{"q":{},"u":{"$set":{"n":1}},"multi":true,"upsert":true}],"$db":"shop"}`), `{"n":10001,"nModified":10001,"ok":1.0}`; got != want {
		t.Errorf("an upsert that finds many documents: %s", got)
	}
	_, metrics := get(t, "http://"+d.Nodes()[0].HTTPAddr()+"/metrics")
	for _, want := range []string{`idb_requests_total{kind="find",outcome="ok",port="mongo"}`, `idb_connections{port="mongo"} 1`} {
		if !strings.Contains(metrics, want) {
			t.Errorf("/metrics has no %s", want)
		}
	}
}

// TestMongoNames: a collection without a dot is in the database idb.
func TestMongoNames(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 3)
	defer stopDev(t, d)
	one, other := mongoClient(t, d.MongoAddrs()[0]), mongoClient(t, d.MongoAddrs()[2])
	db := dial(t, d)
	if _, err := db.Collection("users").Put(t.Context(), "ada", map[string]any{"n": 1}); err != nil {
		t.Fatal(err)
	}
	if got, want := other(`{"find":"users","$db":"idb"}`), `{"cursor":{"firstBatch":[{"_id":"ada","n":1}],"id":0,"ns":"idb.users"},"ok":1.0}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got := one(`{"insert":"orders","documents":[{"_id":5}],"$db":"shop"}`); got != `{"n":1,"ok":1.0}` {
		t.Error(got)
	}
	orders := db.Collection("shop.orders")
	if n, err := orders.Count(t.Context()); err != nil || n != 1 {
		t.Errorf("%d, %v", n, err)
	}
	// A sorted query that drops its documents reads them again as they were.
	one(`{"insert":"sorted","documents":[{"_id":"a"},{"_id":"b"},{"_id":"c"},{"_id":"d"},{"_id":"e"}],"$db":"shop"}`)
	var ids []string
	it := db.Collection("shop.sorted").FindIterator(nil, client.Sort("-_id"), client.PageSize(3), client.NoCursor())
	for it.Next(t.Context()) {
		ids = append(ids, it.Document().ID)
		one(`{"insert":"sorted","documents":[{}],"$db":"shop"}`)
		it.Drop()
	}
	if got := strings.Join(ids, ""); it.Err() != nil || got != "edcba" {
		t.Errorf("after Drop: %s, %v", got, it.Err())
	}
	// The Go client lists the same indexes.
	one(`{"createIndexes":"orders","indexes":[{"key":{"total":-1,"city":1},"name":"t"},{"key":{"note":"text"},"name":"words"}],"$db":"shop"}`)
	if all, err := orders.Indexes(t.Context()); err != nil || len(all) != 2 || all[1].Name != "words" || all[1].Kind != "text" || all[0].Name != "t" || all[0].Building != 0 || fmt.Sprint(all[0].Fields) != "[-total city]" {
		t.Errorf("indexes %+v, %v", all, err)
	}
	one(`{"dropIndexes":"orders","index":["t","words"],"$db":"shop"}`)
	if all, err := orders.Indexes(t.Context()); err != nil || len(all) != 0 {
		t.Errorf("indexes after they were dropped: %+v, %v", all, err)
	}
}
