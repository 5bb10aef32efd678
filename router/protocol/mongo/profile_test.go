package mongo

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/routertest"
)

// nodeStep is a command for one of three nodes, in the database d unless it names another, and a pattern of its response.
type nodeStep struct {
	node          int
	command, want string
}

func runOnNodes(t *testing.T, nodes []*talker, steps []nodeStep) (last string) {
	t.Helper()
	for _, s := range steps {
		if !strings.Contains(s.command, `"$db"`) {
			s.command = strings.TrimSuffix(s.command, "}") + `,"$db":"d"}`
		}
		want := strings.ReplaceAll(regexp.QuoteMeta(s.want), "…", ".*")
		if last = nodes[s.node].ask(s.command); !regexp.MustCompile(want).MatchString(last) {
			t.Errorf("%.300s\n got  %.2000s\n want %s", s.command, last, s.want)
		}
	}
	return last
}

func TestProfile(t *testing.T) {
	_, nodes := serveAll(t, Options{})
	const ok = `"ok":1.0`
	runOnNodes(t, nodes, []nodeStep{
		{0, `{"insert":"c","documents":[{"_id":1}]}`, ok},
		{0, `{"profile":2}`, `{"was":0,"slowms":100,"sampleRate":1.0,`},
		{1, `{"profile":-1}`, `{"was":2,`},
		{1, `{"insert":"c","documents":[{"_id":2}]}`, ok},
		{1, `{"find":"c","filter":{"a":null},"comment":"mine"}`, ok},
		{2, `{"update":"c","updates":[{"q":{"_id":1},"u":{"$set":{"a":1}}}]}`, ok},
		{2, `{"delete":"c","deletes":[{"q":{"_id":8},"limit":1},{"q":{"_id":9},"limit":1}]}`, ok},
		{2, `{"count":"c","query":{"$x":1}}`, "BadValue"},
		{2, `{"find":"c","$db":"other"}`, ok},
		{2, `{"drop":"system.profile"}`, "turn off profiling"},
		{0, `{"profile":1,"slowms":60000}`, `"was":2`},
		{1, `{"find":"c"}`, ok},
		{0, `{"count":"system.profile","query":{"ns":"d.c"}}`, `"n":6`},
		{0, `{"find":"system.profile","filter":{"op":"query"}}`, `[{"op":"query","ns":"d.c","command":{"find":"c","filter":{"a":null},"comment":"mine","$db":"d"},"nreturned":2,…"client":"127.0.0.1"`},
		{0, `{"find":"system.profile","filter":{"op":"insert"}}`, `"command":{"insert":"c","$db":"d"},"ninserted":1`},
		{0, `{"find":"system.profile","filter":{"command.u":{"$exists":true}}}`, `"op":"update",…"nMatched":1,"nModified":1,"nUpserted":0`},
		{0, `{"aggregate":"system.profile","pipeline":[{"$match":{"op":"remove"}},{"$count":"n"}],"cursor":{}}`, `[{"n":2}]`},
		{0, `{"distinct":"system.profile","key":"errName","query":{"ns":"d.c"}}`, `["BadValue"]`},
		{1, `{"profile":0,"sampleRate":2}`, "BadValue"},
		{1, `{"profile":0}`, `"was":1,"slowms":60000`},
		{2, `{"drop":"system.profile"}`, ok},
		{0, `{"count":"system.profile"}`, `"n":0`},
		{0, `{"profile":2}`, ok},
		{0, `{"find":"c","comment":"` + strings.Repeat("x", maxProfiledBytes) + `"}`, ok},
		{0, `{"find":"system.profile"}`, `"command":{"$truncated":"find"}`},
		{0, `{"find":"system.profile","sort":{"$natural":-1},"limit":1}`, `"ns":"d.system.profile"`},
	})
	// The oldest entries make room.
	large := nodeStep{0, `{"find":"c","comment":"` + strings.Repeat("x", maxProfileBytes/32) + `"}`, ok}
	for range 40 {
		runOnNodes(t, nodes, []nodeStep{large})
	}
	runOnNodes(t, nodes, []nodeStep{{1, `{"count":"system.profile"}`, `"n":31,`}})
}

func TestStatistics(t *testing.T) {
	c, nodes := serveAll(t, Options{})
	for i := range 300 {
		c.Put("n1", "d.c", fmt.Sprint("k", i), routertest.M{"a": i, "b": i})
	}
	c.CreateIndex(t, "d.c", routertest.By("a"))
	c.CreateIndex(t, "d.c", routertest.By("b"))
	const ok = `"ok":1.0`
	stage := func(collection, stages string) string {
		return `{"aggregate":"` + collection + `","pipeline":[` + stages + `],"cursor":{}}`
	}
	runOnNodes(t, nodes, []nodeStep{
		{0, `{"find":"c","filter":{"a":1}}`, ok},
		{1, `{"count":"c","query":{"a":2}}`, ok},
		{2, `{"find":"c","filter":{"_id":"k1"}}`, ok},
		{2, `{"find":"c","filter":{"z":1}}`, ok},
		{1, `{"explain":{"find":"c","filter":{"b":1}}}`, ok},
		{0, stage("c", `{"$indexStats":{}},{"$project":{"key":1,"n":"$accesses.ops"}}`), `[{"key":{"_id":1},"n":1},{"key":{"a":1},"n":2},{"key":{"b":1},"n":0}]`},
		{0, stage("c", `{"$indexStats":1}`), "28803"},
		{0, stage("c", `{"$indexStats":{},"$limit":1}`), "40323"},
		{2, stage("c", `{"$collStats":{"latencyStats":{"histograms":true},"queryExecStats":{}}}`), `"reads":{"latency":…,"ops":2,"histogram":[{"micros":…"writes":{"latency":0,"ops":0,…"collectionScans":{"total":1,`},
		{0, stage("c", `{"$collStats":{"count":{},"storageStats":{"scale":2}}},{"$project":{"t":[{"$type":"$count"},{"$type":"$storageStats.size"},{"$type":"$storageStats.scaleFactor"}]}}`), `["int","int","int"]`},
		{0, stage("none", `{"$collStats":{"count":{}}}`), "NamespaceNotFound"},
		{0, `{"listShards":1,"$db":"admin"}`, `"shards":[{"_id":"g1","host":"g1/n…{"_id":"g2"`},
		{0, `{"find":"version","$db":"config"}`, `[{"_id":1,"clusterId":{"$oid"`},
		{0, `{"find":"settings","filter":{"_id":"autosplit"},"$db":"config"}`, `[{"_id":"autosplit","enabled":false}]`},
		{0, `{"find":"mongos","sort":{"_id":-1},"limit":1,"$db":"config"}`, `[{"_id":"n3",`},
		{0, `{"distinct":"databases","key":"_id","$db":"config"}`, `["d"]`},
		{0, `{"insert":"settings","documents":[{"_id":"mine"}],"$db":"config"}`, ok},
		{0, `{"find":"settings","$db":"config"}`, `[{"_id":"mine"}]`},

		{0, `{"find":"c","filter":{"$where":"true"}}`, "JavaScript is not (use $expr"},
		{0, `{"find":"c","projection":{"a":{"$function":{}}}}`, "JavaScript is not (use aggregation operators"},
		{0, stage("c", `{"$set":{"a":{"$function":{}}}}`), "JavaScript is not (use aggregation operators"},
		{0, stage("c", `{"$group":{"_id":1,"a":{"$accumulator":{}}}}`), "JavaScript is not (use built-in accumulators"},
		{0, `{"mapReduce":"c"}`, "use aggregate with $group"},
		{0, `{"find":"oplog.rs","tailable":true,"$db":"local"}`, "use a change stream"},
	})
}

// TestResumeTokens: a token begins with its event's time, and one without that beginning stays valid.
func TestResumeTokens(t *testing.T) {
	_, nodes := serveAll(t, Options{})
	watch := func(options string) string {
		return `{"aggregate":"c","pipeline":[{"$changeStream":{` + options + `}}],"cursor":{}}`
	}
	find := func(pattern, in string) []string {
		t.Helper()
		found := regexp.MustCompile(pattern).FindStringSubmatch(in)
		if found == nil {
			t.Fatalf("%s lacks %s", in, pattern)
		}
		return found
	}
	start := find(`"_data":"(82[0-9A-F]+)"`, runOnNodes(t, nodes, []nodeStep{{0, `{"create":"c"}`, ""}, {0, watch(""), ""}}))[1]
	events := runOnNodes(t, nodes, []nodeStep{
		{0, `{"insert":"c","documents":[{"_id":"a"},{"_id":"b"}]}`, `"n":2`},
		{1, watch(`"resumeAfter":{"_data":"` + start + `"}`), `"a"…"b"`},
	})
	event := find(`"_data":"(82[0-9A-F]+)"\},"operationType":"insert","clusterTime":\{"\$timestamp":\{"t":(\d+),"i":(\d+)`, events)
	var at doc.MongoTime
	if _, err := fmt.Sscanf(event[1], "82%08X%08X", &at.Seconds, &at.Counter); err != nil || fmt.Sprint(at.Seconds, at.Counter) != event[2]+" "+event[3] || event[1] <= start {
		t.Errorf("the token %s follows %s, and its event has the time %s %s: %v", event[1], start, event[2], event[3], err)
	}
	for _, token := range []string{event[1], strings.ToLower(event[1][18:])} {
		if got := runOnNodes(t, nodes, []nodeStep{{2, watch(`"resumeAfter":{"_data":"` + token + `"}`), `"documentKey":{"_id":"b"}`}}); strings.Contains(got, `"_id":"a"`) {
			t.Errorf("%s repeats its event: %s", token, got)
		}
	}
	runOnNodes(t, nodes, []nodeStep{{0, watch(`"resumeAfter":{"_data":"` + event[1][:18] + `"}`), "InvalidResumeToken"}})
}

func FuzzProfileRequest(f *testing.F) {
	routertest.FuzzPeerMessage(f, map[string]*profileRequest{
		"0102640000000000000001010178010164": {action: profileSet, db: "d", set: profile{level: 2, slowMillis: 100, sampleRate: 1, entries: [][]byte{[]byte("x")}}},
	})
}
