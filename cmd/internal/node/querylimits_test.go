package node

import (
	"bytes"
	"fmt"
	"net"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"
)

// TestLargeRequestsAreServed: requests within MongoDB's limits are served, and those past them have its codes.
func TestLargeRequestsAreServed(t *testing.T) {
	if testing.Short() {
		t.Skip("stores 18 MB on three nodes")
	}
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	pad := strings.Repeat("x", 10_000)
	for first := 0; first < 1800; first += 300 {
		ask(`{"insert":"c","documents":[` + list(`{"_id":%[1]d,"k":%[1]d,"s":"%04[1]d`+pad+`"}`, first, first+299) + `],"$db":"shop"}`)
	}
	values := list("%d", 1000, 150_999)
	mongoAnswers(t, ask, []answer{
		{`{"createIndexes":"c","indexes":[{"key":{"k":1},"name":"k"}]}`, `"ok":1.0`},
		{`{"count":"c","query":{"_id":{"$in":[` + values + `]}}}`, `{"n":800,`},
		{`{"count":"c","query":{"k":{"$nin":[` + values + `]}}}`, `{"n":1000,`},
		{`{"explain":{"find":"c","filter":{"$expr":{"$eq":["$k",7]}}}}`, `IXSCAN`},
		{`{"distinct":"c","key":"s"}`, `"code":17217`},
		{`{"find":"c","projection":{` + list(`"f%d":"$s"`, 1, 3000) + `}}`, `"code":10334`},
		{`{"find":"c","let":{` + list(`"v%d":{"$range":[0,4000000]}`, 1, 100) + `}}`, `"code":10334`},
		{`{"create":"v","viewOn":"c"}`, `"ok":1.0`},
	})
	for _, on := range []string{"c", "v"} {
		if got := ask(`{"distinct":"` + on + `","key":"s","query":{"k":{"$lt":1500}},"$db":"shop"}`); strings.Count(got, pad) != 1500 {
			t.Errorf("15 MB of distinct values in %s: %.200s", on, got)
		}
	}
}

// TestLargeSortScansTwice: a find that sorts without an index does not scan the collection for every page.
func TestLargeSortScansTwice(t *testing.T) {
	if testing.Short() {
		t.Skip("sorts 40 MB")
	}
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	const docs = 400
	pad := strings.Repeat("x", 100_000)
	for first := 0; first < docs; first += 50 {
		var all []string
		for i := first; i < first+50; i++ {
			all = append(all, fmt.Sprintf(`{"_id":%d,"r":%d,"pad":%q}`, i, i%7, pad))
		}
		ask(`{"insert":"c","documents":[` + strings.Join(all, ",") + `],"$db":"shop"}`)
	}
	var order []string
	for r := 6; r >= 0; r-- {
		for i := r; i < docs; i += 7 {
			order = append(order, fmt.Sprint(i))
		}
	}
	ids, cursor := regexp.MustCompile(`\{"_id":(\d+)`), regexp.MustCompile(`\],"id":(\d+)`)
	for _, tc := range []struct {
		options string
		want    []string
	}{{``, order}, {`"skip":3,"limit":350,"projection":{"pad":1},`, order[3:353]}} {
		var got []string
		for page := ask(`{"find":"c","sort":{"r":-1},` + tc.options + `"batchSize":10,"$db":"shop"}`); ; {
			page = strings.ReplaceAll(page, pad, "")
			for _, id := range ids.FindAllStringSubmatch(page, -1) {
				got = append(got, id[1])
			}
			id := cursor.FindStringSubmatch(page)
			if id == nil {
				t.Fatalf("%.300s", page)
			}
			if id[1] == "0" {
				break
			}
			ask(`{"insert":"c","documents":[{"_id":-1,"r":0}],"$db":"shop"}`) // after the cursor's timestamp
			page = ask(`{"getMore":{"$numberLong":"` + id[1] + `"},"collection":"c","$db":"shop"}`)
		}
		ask(`{"delete":"c","deletes":[{"q":{"_id":-1},"limit":1}],"$db":"shop"}`)
		if strings.Join(got, " ") != strings.Join(tc.want, " ") {
			t.Errorf("%s: got %v, want %v", tc.options, got, tc.want)
		}
	}
	nodes, err := dial(t, d).Queries(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	scanned := uint64(0)
	for _, q := range nodes[0].Queries {
		scanned += q.Docs
	}
	if scanned > 2*3*docs {
		t.Errorf("two sorts of %d documents have scanned %d", docs, scanned)
	}
}

// awaitEvaluation waits until an expression is being computed in this process, or until none is.
func awaitEvaluation(t *testing.T, what string, running bool) {
	t.Helper()
	stacks := make([]byte, 8<<20)
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for late := time.After(30 * time.Second); bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte("query.opFilter(")) != running; {
		select {
		case <-tick.C:
		case <-late:
			t.Fatalf("%s: the expression is running: %v", what, !running)
		}
	}
}

// TestLongExpressionIsInterrupted: a time limit, killOp and a client that leaves stop an expression that
// would take minutes for one document, wherever it runs.
func TestLongExpressionIsInterrupted(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	const long = `{"$let":{"vars":{"v":{"$range":[0,200000]}},"in":{"$size":{"$filter":{"input":"$$v","cond":{"$in":[-1,"$$v"]}}}}}}`
	ask(`{"insert":"c","documents":[` + list(`{"_id":%d,"k":1}`, 1, 12) + `],"$db":"shop"}`)
	for _, command := range []string{
		`"find":"c","filter":{"$expr":LONG}`,
		`"find":"c","filter":{"_id":1},"projection":{"n":LONG}`,
		`"find":"c","let":{"n":LONG}`,
		`"count":"c","query":{"$expr":LONG}`,
		`"aggregate":"c","pipeline":[{"$group":{"_id":LONG}}],"cursor":{}`,
		`"aggregate":"c","pipeline":[{"$set":{"n":LONG}}],"cursor":{}`,
		`"update":"c","updates":[{"q":{"_id":1},"u":[{"$set":{"n":LONG}}]}]`,
		`"update":"c","updates":[{"q":{"k":1},"u":[{"$set":{"n":LONG}}],"multi":true}]`,
		`"update":"c","updates":[{"q":{"_id":99},"u":[{"$set":{"n":LONG}}],"upsert":true}]`,
		`"findAndModify":"c","query":{"k":99},"update":[{"$set":{"n":LONG}}],"upsert":true`,
	} {
		if got := ask(`{` + strings.ReplaceAll(command, "LONG", long) + `,"maxTimeMS":200,"$db":"shop"}`); !strings.Contains(got, `"code":50,`) {
			t.Errorf("%s: %s", command, got)
		}
		awaitEvaluation(t, command, false)
	}
	find := `{"find":"c","filter":{"$expr":` + long + `},"$db":"shop"}`
	for _, kill := range []bool{true, false} {
		conn, err := net.Dial("tcp", d.MongoAddrs()[0])
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write(mongoFrame(t, find)); err != nil {
			t.Fatal(err)
		}
		awaitEvaluation(t, "a find", true)
		if kill {
			op := regexp.MustCompile(`"opid":("[^"]+")`).FindStringSubmatch(ask(`{"currentOp":1,"op":"query","$db":"admin"}`))
			if op == nil {
				t.Fatal("the find is not listed")
			}
			ask(`{"killOp":1,"op":` + op[1] + `,"$db":"admin"}`)
		} else {
			_ = conn.Close()
		}
		awaitEvaluation(t, fmt.Sprint("killOp: ", kill), false)
		_ = conn.Close()
	}
}
