package cli

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	driver "go.mongodb.org/mongo-driver/v2/bson"

	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/transfer"
)

// TestLiveImportCheck checks idb, or the MongoDB whose program IDB_TEST_MONGOD names (make test-all PARTS=mongotools).
func TestLiveImportCheck(t *testing.T) {
	t.Parallel()
	var uri string
	program := os.Getenv("IDB_TEST_MONGOD")
	if program != "" {
		uri = mongod(t, program)
	} else {
		_, uri = devWithMongo(t)
	}
	shop := mongoClient(t, uri).Database("shop")
	send := func(commands ...string) {
		t.Helper()
		for _, text := range commands {
			var command driver.D
			if err := driver.UnmarshalExtJSON([]byte(text), false, &command); err != nil {
				t.Fatal(err)
			}
			if err := shop.RunCommand(t.Context(), command).Err(); err != nil && !strings.Contains(text, "$wrong") {
				t.Fatalf("%s: %v", text, err)
			}
		}
	}
	check := func(code int, said string, more ...string) string {
		t.Helper()
		// No cluster is needed.
		got, out, errOut := runCLI(t, "", []string{"IDB_ADDR=127.0.0.1:0"}, append([]string{"import", "--from", uri + "shop", "--check"}, more...)...)
		if got != code || !strings.Contains(errOut, said) {
			t.Fatalf("%v: exit code %d, want %d and %q\n%s%s", more, got, code, said, out, errOut)
		}
		return out
	}
	send(`{"create":"orders","validator":{"n":{"$gte":0}},"collation":{"locale":"de"}}`, `{"insert":"orders","documents":[{"n":1}]}`,
		`{"createIndexes":"orders","indexes":[{"key":{"n":1},"name":"n","unique":true},{"key":{"t":"text"},"name":"t","collation":{"locale":"simple"}}]}`,
		`{"create":"series","timeseries":{"timeField":"at","metaField":"m"}}`, `{"create":"cheap","viewOn":"orders","pipeline":[{"$match":{"n":1}}]}`)
	check(exit.OK, "has no profiler entries")
	check(exit.OK, "a sample of 1 document")
	check(exit.Usage, "--check", "--once")
	check(exit.Refused, "no collections", "shop.none")

	send(`{"profile":2}`, `{"find":"orders","filter":{"n":1},"hint":"n"}`, `{"find":"orders","filter":{"$wrong":1}}`, `{"insert":"orders","documents":[{"n":2}]}`,
		`{"update":"orders","updates":[{"q":{"n":2},"u":{"$inc":{"n":1}}}]}`, `{"delete":"orders","deletes":[{"q":{"n":3},"limit":1}]}`,
		`{"findAndModify":"orders","query":{},"update":{"$set":{"a":1}}}`, `{"aggregate":"cheap","pipeline":[{"$count":"n"}],"cursor":{}}`,
		`{"create":"brief"}`, `{"drop":"brief"}`, `{"find":"orders","comment":"`+strings.Repeat("x", 200_000)+`","filter":{"a":"`+strings.Repeat("x", 200_000)+`"}}`)
	if out := check(exit.OK, "1 command of shop, which the profiler has truncated"); out != "" {
		t.Errorf("problems: %s", out)
	}
	if program == "" {
		return // idb has accepted nothing that it lacks
	}
	const function = `{"$function":{"body":"function() { return 1 }","args":[],"lang":"js"}}`
	send(`{"find":"orders","filter":{"$where":"true"}}`, `{"find":"orders","filter":{"$where":"false"}}`,
		`{"update":"orders","updates":[{"q":{},"u":[{"$set":{"f":`+function+`}}]}]}`, `{"delete":"orders","deletes":[{"q":{"$where":"false"},"limit":0}]}`,
		`{"mapReduce":"orders","map":"function() { emit(1, 1) }","reduce":"function() { return 1 }","out":{"inline":1}}`, `{"profile":0}`,
		`{"create":"scripted","viewOn":"orders","pipeline":[{"$set":{"f":`+function+`}}]}`, `{"create":"a#b"}`,
		`{"createIndexes":"orders","indexes":[{"key":{"h":"hashed"},"name":"h","expireAfterSeconds":5}]}`)
	out := check(exit.Incomplete, "7 problems")
	t.Log(out)
	for _, want := range []string{"shop.orders: find (2 times): ", "shop.orders: update: ", "shop.orders: delete: ", "shop.orders: mapReduce: ", "shop.scripted: view: ", "shop.a#b: name: ", "shop.orders: index h: ", "use $expr"} {
		if !strings.Contains(out, want) {
			t.Errorf("the report lacks %q", want)
		}
	}
	var report transfer.CheckReport
	if err := json.Unmarshal([]byte(check(exit.Incomplete, "1 problem", "-o", "json", "shop.scripted")), &report); err != nil || report.Collections != 1 || len(report.Problems) != 1 {
		t.Errorf("%+v, %v", report, err)
	}

	deep := strings.Repeat(`{"a":`, 120) + "1" + strings.Repeat("}", 120)
	send(`{"insert":"odd","documents":[{"_id":1},{"_id":2,"d":` + deep + `},{"_id":3,"a":1,"a":2},{"_id":4},{"_id":"` + strings.Repeat("x", 2000) + `"}]}`)
	out = check(exit.Incomplete, "3 problems", "shop.odd")
	t.Log(out)
	for _, want := range []string{"shop.odd: document with _id 2: ", "shop.odd: document with _id 3: ", `shop.odd: document with _id "xxx`} {
		if !strings.Contains(out, want) {
			t.Errorf("the report lacks %q", want)
		}
	}
}
