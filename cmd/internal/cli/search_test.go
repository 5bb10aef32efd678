package cli

import (
	"path/filepath"
	"strings"
	"testing"

	driver "go.mongodb.org/mongo-driver/v2/bson"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

func TestTextSearchCommands(t *testing.T) {
	t.Parallel()
	addr, uri := devWithMongo(t)
	idb := func(want int, says string, args ...string) {
		t.Helper()
		if code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr}, args...); code != want || !strings.Contains(out+errOut, says) {
			t.Fatalf("%q: exit code %d, want %d and %q\n%s%s", args, code, want, says, out, errOut)
		}
	}
	command := func(text, says string) {
		t.Helper()
		var c driver.D
		if err := driver.UnmarshalExtJSON([]byte(text), false, &c); err != nil {
			t.Fatal(err)
		}
		reply, err := mongoClient(t, uri).Database("m").RunCommand(t.Context(), c).Raw()
		if got, _ := driver.MarshalExtJSON(reply, false, false); !strings.Contains(string(got), says) {
			t.Errorf("%s: %s, %v; want %s", text, got, err, says)
		}
	}
	command(`{"insert":"c","documents":[{"_id":"a","t":"Cold brew","o":{"b":"coffee in water"}},{"_id":"b","t":"Tea","o":{"b":"brewing coffees"}},{"_id":"c","t":"Milk"},{"_id":"d","t":"Juice"}]}`, `"n":4`)
	idb(exit.NotFound, "has no text or search index", "search", "m.c", "tea")
	idb(exit.OK, `"kind":"text"`, "index", "create", "m.c", "t,o.b", "--text", "--options", `{"weights":{"t":5}}`, "--name", "words", "--wait", "2m")
	idb(exit.Usage, "need a search index", "search", "m.c", "tea", "--fuzzy")
	idb(exit.Refused, `analyzer "lucene.elvish" is not supported`, "index", "create", "m.c", "t", "--search", "--language", "elvish")
	idb(exit.OK, `"kind":"search"`, "index", "create", "m.c", "t,o.b", "--search", "--language", "english", "--wait", "2m")

	command(`{"listIndexes":"c"}`, `"key":{"_fts":"text","_ftsx":1},"name":"words","weights":{"o.b":1,"t":5}`)
	command(`{"count":"c","query":{"$text":{"$search":"coffee"}}}`, `"n":2`)
	command(`{"update":"c","updates":[{"q":{"$text":{"$search":"coffee -tea"}},"u":{"$set":{"n":1}},"multi":true}]}`, `"nModified":1`)
	command(`{"update":"c","updates":[{"q":{"_id":"c","$text":{"$search":"coffee"}},"u":{"$set":{"n":2}}}]}`, `"n":0`)
	command(`{"findAndModify":"c","query":{"$text":{"$search":"tea water"}},"sort":{"s":{"$meta":"textScore"}},"update":{"$set":{"n":3}}}`, `"_id":"b"`)
	command(`{"delete":"c","deletes":[{"q":{"$text":{"$search":"juice"}},"limit":0}]}`, `"n":1`)
	command(`{"insert":"c","documents":[{"language":"elvish"}]}`, `"code":17262`)
	command(`{"aggregate":"c","cursor":{},"pipeline":[{"$limit":9},{"$match":{"$text":{"$search":"tea"}}}]}`, `"code":17313`)
	command(`{"aggregate":"c","cursor":{},"pipeline":[{"$search":{"text":{"path":"o.b","query":"coffee"},"sort":{"n":-1}}},{"$project":{"n":1}}]}`, `[{"_id":"b","n":3},{"_id":"a","n":1}]`)
	for _, first := range []string{`{"$match":{"$text":{"$search":"tea"}}}`, `{"$search":{"text":{"path":"t","query":"tea"}}}`} {
		command(`{"aggregate":"c","cursor":{},"pipeline":[{"$lookup":{"from":"c","as":"l","let":{"n":"$n"},"pipeline":[`+first+`,{"$match":{"$expr":{"$eq":["$n","$$n"]}}}]}},{"$project":{"l":"$l._id"}}]}`,
			`[{"_id":"a","l":[]},{"_id":"b","l":["b"]},{"_id":"c","l":[]}]`)
		command(`{"aggregate":"c","cursor":{},"pipeline":[{"$lookup":{"from":"c","as":"l","localField":"n","foreignField":"n","pipeline":[`+first+`]}},{"$project":{"l":"$l._id"}}]}`,
			`[{"_id":"a","l":[]},{"_id":"b","l":["b"]},{"_id":"c","l":[]}]`)
	}
	idb(exit.OK, "", "check")

	backup, export := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "export")
	idb(exit.OK, "", "backup", "create", backup)
	idb(exit.OK, "", "export", "--folder", export)
	for _, load := range [][]string{nil, {"backup", "restore", backup}, {"import", "--folder", export}} {
		if load != nil {
			_, addr = devCluster(t)
			idb(exit.OK, "", load...)
		}
		idb(exit.OK, `{"_id":"b","_score":5.5,"t":"Tea"}`, "search", "m.c", "tea", "--index", "words", "--fields", "t")
		idb(exit.OK, `{"value":"coffees","type":"hit"}`, "search", "m.c", "cofee", "--fuzzy", "--highlight", "--filter", `{"n":3}`)
		idb(exit.OK, "$search by index", "search", "m.c", `{"phrase":{"path":"t","query":"cold brewing"}}`, "--explain")
	}
}
