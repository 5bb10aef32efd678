package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/cmd/internal/check"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/transfer"
	"github.com/impossibledb/idb/router/routertest"
)

// watched is standard error of a command that runs: readable while it writes.
type watched struct {
	mu    sync.Mutex
	b     bytes.Buffer
	wrote chan struct{}
}

func newWatched() *watched { return &watched{wrote: make(chan struct{}, 1)} }

func (w *watched) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case w.wrote <- struct{}{}:
	default:
	}
	return w.b.Write(p)
}

func (w *watched) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.b.String()
}

// running is a command under way.
type running struct {
	errOut *watched
	stop   context.CancelFunc
	code   chan int
}

func start(t testing.TB, args ...string) *running {
	t.Helper()
	return startEnv(t, nil, args...)
}

func startEnv(t testing.TB, env []string, args ...string) *running {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	r := &running{errOut: newWatched(), stop: cancel, code: make(chan int, 1)}
	var command sync.WaitGroup
	command.Go(func() {
		r.code <- Main(ctx, Process{Args: args, Environ: env, In: strings.NewReader(""), Out: &bytes.Buffer{}, Err: r.errOut})
	})
	t.Cleanup(func() { // before the test's directories are removed
		cancel()
		command.Wait()
	})
	return r
}

// waitFor waits until text is on standard error.
func (r *running) waitFor(t testing.TB, text string) {
	t.Helper()
	late := time.After(30 * time.Second)
	for !strings.Contains(r.errOut.String(), text) {
		select {
		case <-r.errOut.wrote:
		case code := <-r.code:
			t.Fatalf("it ended with exit code %d before it said %q:\n%s", code, text, r.errOut)
		case <-late:
			t.Fatalf("it never said %q:\n%s", text, r.errOut)
		}
	}
}

func (r *running) end(t testing.TB) int {
	t.Helper()
	r.stop()
	select {
	case code := <-r.code:
		r.code <- code // for who asks again
		return code
	case <-time.After(30 * time.Second):
		t.Fatalf("it did not end:\n%s", r.errOut)
		return -1
	}
}

// portsTried counts the ports that freePorts has tried, so that parallel tests get different ones.
var portsTried atomic.Int32

// freePorts finds n ports in a row that nobody listens on. No connection takes them meanwhile: the
// system gives those higher ones.
func freePorts(t testing.TB, n int) int {
	t.Helper()
	for range 100 {
		offset := int(portsTried.Add(int32(n))) - n
		port := 20_000 + (os.Getpid()*100+offset)%12_000
		var open []net.Listener
		for i := range n {
			l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(port+i))
			if err != nil {
				break
			}
			open = append(open, l)
		}
		for _, l := range open {
			l.Close()
		}
		if len(open) == n {
			return port
		}
	}
	t.Fatalf("no %d free ports in a row", n)
	return 0
}

// changing is what differs from run to run.
var changing = []struct {
	find    *regexp.Regexp
	replace string
}{
	{regexp.MustCompile(`20[0-9][0-9]-[01][0-9]-[0-3][0-9]T[0-9:.]+Z`), "TIME"},
	{regexp.MustCompile(`20[0-9][0-9]-[01][0-9]-[0-3][0-9]T[0-9]{2}:[0-9]{2}`), "TO THE MINUTE   "},
	{regexp.MustCompile(`in [0-9.]+ s \([0-9,]+/s\)`), "in SECONDS"},
	{regexp.MustCompile(`in [0-9.]+ s`), "in SECONDS"},
	{regexp.MustCompile(`[0-9]+% +[0-9,]+ documents +[0-9,]+/s.*\n`), "PROGRESS\n"},
	{regexp.MustCompile(`"seconds":[0-9.]+`), `"seconds":SECONDS`},
	{regexp.MustCompile(`timestamp [0-9]{10,}`), "timestamp N"},
	{regexp.MustCompile(`(imestamp":)[0-9]{10,}`), "${1}N"},
	{regexp.MustCompile(`"attempts":[0-9]+`), `"attempts":N`}, // what is committed is let go of a moment later
	{regexp.MustCompile(`, in [0-9]+ attempts`), ""},
	{regexp.MustCompile(`"transaction":"[0-9a-f-]+"`), `"transaction":"ID"`},
	{regexp.MustCompile(`"_id":"0[0-9a-z]{23}"`), `"_id":"NEW"`},
	{regexp.MustCompile(`--cursor [A-Za-z0-9_-]{20,}`), "--cursor CURSOR"},
}

// TestSession is a whole session with a database of one node, as a transcript,
// and then again after a restart.
func TestSession(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var env []string
	open := func() *running {
		db := start(t, "dev", "--shards=3", "--data", dir, "--port", "0")
		db.waitFor(t, "Ctrl-C ends it")
		_, addr, _ := strings.Cut(db.errOut.String(), "clients connect to ")
		addr, _, _ = strings.Cut(addr, "\n")
		env = []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}
		return db
	}
	files := t.TempDir()
	for name, text := range map[string]string{
		"people.ndjson": `{"_id":"p1","name":"Ada"}` + "\n" + `{"name":"no id"}` + "\nbroken\n" + `{"_id":"p2","name":"Bob"}` + "\n",
		"transfer.txt":  "# five from ada to bob\nget-for-update accounts ada\nrequire accounts ada balance >= 5\n\nupdate accounts ada {\n  \"$inc\": {\"balance\": -5}\n}\nupdate accounts bob {\"$inc\": {\"balance\": 5}}\nscan accounts\n",
		"sales.csv":     "Sales\n\nsku;price;sold\nA-1;1,50;31.12.2024\nA-2;?;1.1.2025\nA-3;2;2.1.2025\n",
		"quotes.csv":    "sku,note\nA,x\nB,\"5\" inch\nC,\"open\nD,y\n",
		"more.ndjson":   `{"_id":"A-1","colour":"red","price":2}` + "\n" + `{"_id":{"$oid":"507f1f77bcf86cd799439011"},"__v":0}` + "\n",

		"dump/shop/orders.json":          `{"_id":{"$oid":"507f1f77bcf86cd799439011"},"total":{"$numberDecimal":"1.10"}}` + "\n",
		"dump/shop/orders.metadata.json": `{"options":{"encryptedFields":{"fields":[]}},"indexes":[{"v":2,"key":{"_id":1},"name":"_id_"},{"v":2,"key":{"email":1},"name":"email_1","unique":true},{"v":2,"key":{"total":-1,"email":1},"name":"by total"}]}`,

		"dump/oplog.bson":      "not looked at",
		"dump/prelude.json":    `{"ServerVersion":"7.0.1"}`,
		"dump/shop/a%23b.bson": "\x05\x00\x00\x00\x00",

		"ids.ndjson":      `{"_id":{"$numberLong":"7"},"z":1,"a":2}` + "\n" + `{"_id":8.0}` + "\n" + `{"_id":{"b":1,"a":2}}` + "\n",
		"more-ids.ndjson": `{"_id":8,"c":1,"_version":"own"}` + "\n" + `{"_id":7,"a":2}` + "\n",
		"cut.json":        "[\n{\"_id\":1},\n{\"_id\":",
		"answer.json":     `{"count":2,"results":[{"n":1},{"n":2}]}`,
		"changed.ndjson":  `{"_id":"p1","name":"Ada L."}` + "\n",
		"big.json":        `{"x":"` + strings.Repeat("y", 16<<20) + `"}`,
		"deep.json":       strings.Repeat(`{"a":`, 101) + "1" + strings.Repeat("}", 101),
	} {
		path := filepath.Join(files, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	db := open()

	var b strings.Builder
	cursor := ""
	step := func(args ...string) {
		t.Helper()
		shown := []string{"$ idb"}
		for i, a := range args {
			args[i] = strings.NewReplacer("FILES", files, "CURSOR", cursor).Replace(a)
			if strings.ContainsAny(a, ` "{}$|`) {
				a = "'" + a + "'"
			}
			shown = append(shown, a)
		}
		code, out, errOut := runCLI(t, "", env, args...)
		if _, c, ok := strings.Cut(errOut, "--cursor "); ok {
			cursor = strings.TrimSpace(c)
		}
		text := strings.ReplaceAll(out+errOut, files, "FILES")
		for _, c := range changing {
			text = c.find.ReplaceAllString(text, c.replace)
		}
		fmt.Fprintf(&b, "%s\n%s", strings.Join(shown, " "), text)
		if code != exit.OK {
			fmt.Fprintf(&b, "(exit code %d)\n", code)
		}
		b.WriteByte('\n')
	}
	note := func(s string) { fmt.Fprintf(&b, "# %s\n\n", s) }

	note("documents")
	step("put", "users", "ada", `{"name":"Ada","langs":["go"],"logins":1}`)
	step("get", "users", "ada")
	step("update", "users", "ada", `{"$inc":{"logins":1},"$push":{"langs":"sql"}}`, "--return")
	step("put", "users", `{"_id":"bob","name":"Bob"}`, "--if-absent")
	step("put", "users", "bob", `{"name":"Bob"}`, "--if-absent")
	step("put", "notes", `{"text":"it gets an ID"}`)
	step("put", "users", "cy", `{"name":"Cy"}`, "--if-present")
	step("put", "users", "ada", `{"name":"Eve"}`, "--if-version", "1")
	step("update", "users", "nobody", `{"$set":{"a":1}}`)
	step("update", "users", "ada", `{"$inc":{"name":1}}`)
	step("update", "users", "ada", `{"$frob":{"name":1}}`)
	step("update", "counters", "hits", `{"$inc":{"n":1}}`, "--upsert")
	step("get", "users", "ada", "nobody", "bob")
	step("get", "users", "nobody")
	step("get", "users", "ada", "--version", "1")
	step("get", "users", "ada", "--version", "9")
	step("get", "users", "ada", "--no-body")
	step("get", "users", "ada", "--at", "24h")
	step("history", "users", "ada")
	step("delete", "users", "bob", "nobody")
	step("history", "users", "bob")
	step("restore", "users", "bob", "1")
	step("get", "users", "bob")

	note("IDs and values of other types")
	step("put", "users", ":5", `{"z":1,"a":{"$numberDecimal":"1.10"}}`)
	step("get", "users", ":5.0")
	step("get", "users", ":6", ":true")
	step("get", "users", ":six")
	step("delete", "users", ":5")

	note("limits and refusals")
	step("put", "users", "big", "--file", "FILES/big.json")
	step("put", "users", "", "{}")
	step("put", "users", "deep", "--file", "FILES/deep.json")
	step("put", "users", strings.Repeat("i", 1025), "{}")
	step("put", "_private", "a", "{}")
	step("count", "user")
	step("get", "no#such", "a")

	note("collections")
	step("collection", "create", "orders", "--separator", "/", "--retention", "720h")
	step("collection", "create", "orders", "--separator", "/", "--retention", "720h")
	step("collection", "create", "orders")
	step("put", "orders", "acme/1", `{"total":9.5}`)
	step("put", "orders", "acme/2", `{"total":1}`)
	step("put", "orders", "zeta/1", `{"total":3}`)
	step("scan", "orders", "--prefix", "acme/")
	step("scan", "orders", "--reverse", "--limit", "1")
	step("scan", "orders", "--limit", "2", "--no-body")
	step("scan", "orders", "--cursor", "CURSOR")
	step("count", "orders")
	step("count", "orders", "--prefix", "acme/")
	note("queries")
	step("put", "pets", `{"_id":"p1","name":"Rex","age":7,"kind":"dog","tags":["old","big"],"home":{"city":"Rome"}}`)
	step("put", "pets", `{"_id":"p2","name":"Mia","age":3,"kind":"cat","tags":["small"]}`)
	step("put", "pets", `{"_id":"p3","name":"Ivo","age":9,"kind":"dog"}`)
	step("put", "pets", `{"_id":"p4","name":"ivy","age":1,"kind":"cat"}`)
	step("find", "pets", `{"age":{"$gt":2}}`, "--sort", "-age", "--fields", "name,age")
	step("find", "pets", "--sort", "kind,-age", "--fields", "name", "--limit", "2")
	step("find", "pets", "--sort", "kind,-age", "--fields", "name", "--cursor", "CURSOR")
	step("find", "pets", `{"home.city":"Rome"}`)
	step("find", "pets", `{"tags":"small"}`, "--fields", "-tags,-kind", "--cost")
	step("find", "pets", "--sort", "name", "--skip", "3", "--fields", "name,-_id")
	step("find", "pets", `{"name":"IVO"}`, "--collation", `{"locale":"en","strength":1}`, "--fields", "name")
	step("distinct", "pets", "tags")
	step("distinct", "pets", "age", `{"kind":"dog"}`)
	step("count", "pets", `{"kind":"dog"}`)
	step("query", "cancel", "n9:1")
	step("aggregate", "pets", `[{"$sortByCount":"$kind"}]`, "-o", "table")
	step("find", "pets", `{"age":{"$gtt":2}}`)
	step("find", "pets", "age > 2")
	step("find", "pets", `{"age":}`)
	step("find", "pets", `{"$expr":{"$gt":[{"$divide":[1,{"$subtract":["$age",3]}]},0]}}`)
	step("find", "pets", "--sort", "age", "--cursor", "CURSOR")
	step("find", "pet")

	note("more of collections")
	step("collection", "list")
	step("collection", "show", "orders")
	step("collection", "drop", "counters", "--yes")
	step("count", "counters")
	step("cluster", "settings", "--explicit-collections")
	step("put", "fresh", "a", "{}")
	step("cluster", "settings", "--explicit-collections=false")
	step("cluster", "leaders", "together", "--wait", "20s")
	step("cluster", "leaders", "spread", "-o", "json")
	step("cluster", "leaders", "apart")

	note("import and export")
	step("import", "people", "FILES/people.ndjson")
	step("import", "people", "FILES/people.ndjson")
	step("import", "people", "FILES/changed.ndjson")
	step("import", "people", "FILES/changed.ndjson", "--replace", "-o", "json")
	step("import", "other", "FILES/people.ndjson", "--stop-on-error")
	step("export", "people")
	step("export", "people", "--file", "FILES/out.ndjson.gz")
	step("import", "copy", "FILES/out.ndjson.gz")
	step("export", "copy")
	step("export", "nothing")
	step("import", "ids", "FILES/ids.ndjson")
	step("import", "ids", "FILES/more-ids.ndjson", "--on-conflict", "merge")
	step("export", "ids")
	step("import", "answers", "FILES/answer.json")
	step("import", "cut", "FILES/cut.json", "--dry-run")
	step("import", "cut", "FILES/cut.json")

	for _, args := range [][]string{{"aggregate", "people", `[{"$sort":{"name":1}}]`, "-o", "parquet"}, {"aggregate", "people", `[{"$match":{"name":"nobody"}}]`, "-o", "parquet"}, {"export", "people", "--format", "parquet"}} {
		code, out, errOut := runCLI(t, "", env, args...)
		if code != 0 || !strings.HasPrefix(out, "PAR1") || !strings.HasSuffix(out, "PAR1") || !strings.Contains(out, "_id") {
			t.Errorf("idb %s: exit code %d, %d bytes\n%s", strings.Join(args, " "), code, len(out), errOut)
		}
	}

	note("a table, a folder, and a dump")
	step("import", "sales", "FILES/sales.csv", "--id", "sku")
	step("import", "sales", "FILES/sales.csv", "--id", "sku", "--types", "price=number", "--dry-run")
	step("import", "sales", "FILES/sales.csv", "--id", "sku", "--types", "price=number")
	step("import", "quotes", "FILES/quotes.csv")
	step("import", "sales", "FILES/more.ndjson", "--on-conflict", "skip")
	step("import", "sales", "FILES/more.ndjson", "--on-conflict", "merge")
	step("export", "sales", "--format", "csv", "--fields", "_id,price,sold")
	step("import", "--folder", "FILES/dump")
	step("export", "--folder", "FILES/folder", "sales", "shop.orders")
	step("collection", "drop", "sales", "--yes")
	step("collection", "drop", "shop.orders", "--yes")
	step("import", "--folder", "FILES/folder")
	step("export", "sales")
	step("export", "shop.orders", "--format", "extjson")
	step("collection", "show", "shop.orders")
	step("index", "list", "shop.orders")

	note("transactions")
	routertest.Until(t, "the import's transactions to be forgotten", func() bool {
		_, out, _ := runCLI(t, "", env, "txn", "list", "-o", "json")
		return strings.Contains(out, `"transactions": []`)
	})
	step("txn", "list")
	step("txn", "list", "-o", "json")
	step("txn", "-e", `put accounts ada {"balance":10}; put accounts bob {"balance":0}`)
	step("txn", "-e", `update accounts ada {"$inc":{"balance":-4}}; require accounts ada balance >= 0; update accounts bob {"$inc":{"balance":4}}; get accounts ada bob`)
	step("txn", "-e", `update accounts ada {"$inc":{"balance":-7}}; require accounts ada balance >= 0; update accounts bob {"$inc":{"balance":7}}`)
	step("txn", "--file", "FILES/transfer.txt", "-o", "json", "--lock")
	step("txn", "--read-only", "-e", "scan accounts; require accounts cy absent; require accounts ada version 3")
	step("txn", "--at", "24h", "-e", "get accounts ada")
	step("txn", "--read-only", "-e", "get accounts ada; delete accounts ada")
	step("txn", "-e", "insert accounts eve {}; insert accounts ada {}")
	step("txn", "-e", "update accounts ada {\"$inc\":{\"balance\":1}}; get accounts nobody")
	step("txn", "-e", "get accounts ada; gte accounts bob")
	step("txn", "-e", "require accounts ada balance = many; require accounts ada version 9")
	step("txn", "-e", "require accounts ada owner exists")
	step("txn", "--fiel", "x")
	step("txn", "-e", "get a b", "--file", "x")
	step("txn", "--file", "FILES/missing.txt")
	step("txn")
	step("scan", "accounts")
	step("txn", "show", "1a0-000000000000")
	step("txn", "show", "nonsense")
	step("txn", "abort", "1a0-000000000000")
	step("txn", "lsit")

	note("completion")
	step("__complete", "--", "get", "o")

	if code := db.end(t); code != exit.OK {
		t.Fatalf("idb dev ended with exit code %d:\n%s", code, db.errOut)
	}
	db = open()
	note("after a restart")
	step("count", "orders")
	step("get", "users", "ada")
	step("history", "users", "bob")
	if code := db.end(t); code != exit.OK {
		t.Fatalf("idb dev ended with exit code %d:\n%s", code, db.errOut)
	}
	golden(t, "session", b.String())
}

// TestThreeNodes is a cluster in one process: its status, an import that is
// interrupted and run again, and a node that is asked alone.
func TestThreeNodes(t *testing.T) {
	t.Parallel()
	db := start(t, "dev", "--shards=3", "--nodes", "3", "--port", "0", "--data", t.TempDir())
	db.waitFor(t, "Ctrl-C ends it")
	_, addrs, _ := strings.Cut(db.errOut.String(), "IDB_ADDR=")
	addrs, _, _ = strings.Cut(addrs, "\n")
	if strings.Count(addrs, ",") != 2 {
		t.Fatalf("addresses %q, want three", addrs)
	}
	last := addrs[strings.LastIndexByte(addrs, ',')+1:]

	code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + last, "IDB_TIMEOUT=20s"}, "cluster", "status", "--check", "--wait", "20s", "-o", "json")
	var v statusView
	if err := json.Unmarshal([]byte(out), &v); err != nil || code != exit.OK {
		t.Fatalf("cluster status: exit code %d, %v, %s", code, err, errOut)
	}
	if len(v.Nodes) != 3 || len(v.Groups) != 4 || v.Groups[1].Leader == "" || len(v.Groups[1].Replicas) != 3 {
		t.Errorf("status %+v", v)
	}
	// All leaders on one node, and back.
	for _, place := range []string{"together", "spread"} {
		env := []string{"IDB_ADDR=" + last, "IDB_TIMEOUT=20s"}
		code, out, errOut = runCLI(t, "", env, "cluster", "leaders", place, "--wait", "30s")
		if code != exit.OK || !strings.HasPrefix(out, "leader placement is now "+place+": ") {
			t.Errorf("cluster leaders %s: exit code %d, %q, %q", place, code, out, errOut)
		}
		_, out, _ = runCLI(t, "", env, "cluster", "status", "-o", "json")
		v = statusView{}
		if err := json.Unmarshal([]byte(out), &v); err != nil {
			t.Fatalf("cluster status: %v: %s", err, out)
		}
		led := map[string]int{}
		for _, g := range v.Groups[1:] {
			led[g.Leader]++
		}
		if want := map[string]int{"together": 1, "spread": 3}[place]; v.Leaders.String() != place || len(led) != want {
			t.Errorf("leaders %s: the status has %s, and nodes lead %v", place, v.Leaders, led)
		}
	}

	const file, lines = "../../../testdata/earthquakes.ndjson", 1707
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	var e strings.Builder
	process := Process{Args: []string{"import", "quakes", file, "--addr", addrs}, Environ: []string{"IDB_TIMEOUT=20s"}, In: strings.NewReader(""), Out: &bytes.Buffer{}, Err: &e}
	if code := Main(ctx, process); code != exit.Interrupted {
		t.Errorf("an interrupted import: exit code %d, %q", code, e.String())
	}
	for round := range 2 {
		code, out, errOut = runCLI(t, "", []string{"IDB_ADDR=" + addrs, "IDB_TIMEOUT=20s"}, "import", "quakes", file, "-o", "json", "--parallel", "2")
		var sum transfer.Summary
		if err := json.Unmarshal([]byte(out), &sum); err != nil || code != exit.OK {
			t.Fatalf("import: exit code %d, %v, %s", code, err, errOut)
		}
		if want := []int64{lines, 0}[round]; sum.Inserted != want || sum.Unchanged != lines-want {
			t.Errorf("round %d: %+v", round, sum)
		}
	}
	code, out, errOut = runCLI(t, "", []string{"IDB_ADDR=" + last, "IDB_TIMEOUT=20s"}, "check", "-o", "json")
	var found struct {
		check.Report
		Verdict string
	}
	if err := json.Unmarshal([]byte(out), &found); err != nil || code != exit.OK || found.Verdict != check.Equal || len(found.Groups) != 3 {
		t.Errorf("check: exit code %d, %v, %s\n%s", code, err, errOut, out)
	}
	if code, out, errOut = runCLI(t, "", []string{"IDB_ADDR=" + last}, "check", "--group", "g2"); code != exit.OK || strings.Contains(out, "\ng1") || !strings.Contains(out, "\ng2 ") || !strings.HasPrefix(out[strings.LastIndex(out, "\n\n")+2:], "OK: ") {
		t.Errorf("check of g2: exit code %d, %s\n%s", code, errOut, out)
	}
	if code, _, errOut = runCLI(t, "", []string{"IDB_ADDR=" + last}, "check", "--group", "9"); code != exit.Usage || !strings.Contains(errOut, "there is no group g9") {
		t.Errorf("check of g9: exit code %d, %s", code, errOut)
	}
	if _, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + last, "IDB_TIMEOUT=20s"}, "count", "quakes"); strings.TrimSpace(out) != strconv.Itoa(lines) {
		t.Errorf("count %q, %s; want %d", out, errOut, lines)
	}
	if code := db.end(t); code != exit.OK {
		t.Errorf("idb dev ended with exit code %d:\n%s", code, db.errOut)
	}
}

// TestNodeThatCannotStart: one clear line and exit code 10.
func TestNodeThatCannotStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	port := freePorts(t, 9)
	addrs := func(p int) []string {
		return []string{
			"--client-addr", fmt.Sprintf("127.0.0.1:%d", p), "--peer-addr", fmt.Sprintf("127.0.0.1:%d", p+1),
			"--http-addr", fmt.Sprintf("127.0.0.1:%d", p+2),
		}
	}
	first := start(t, append([]string{"node", "--id", "n1", "--data", filepath.Join(dir, "n1")}, addrs(port)...)...)
	waitListening(t, first, fmt.Sprintf("127.0.0.1:%d", port))

	write := func(name, file, text string) {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(path, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(path, file), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write("foreign", "photos.zip", "x")
	write("newer", "IDENTITY", `{"format":99,"node":"n1","incarnation":"00"}`)
	write("damaged", "IDENTITY", `{"form`)
	write("other", "IDENTITY", `{"format":7,"node":"n7","incarnation":"00"}`)
	write("older", "IDENTITY", `{"format":6,"node":"n1","incarnation":"00"}`)
	write("file", "f", "")

	for _, tc := range []struct {
		name, dir string
		port      int
		want      string
	}{
		{"a second process", "n1", port + 3, "in use by another idb process"},
		{"a foreign directory", "foreign", port + 3, "not an idb directory"},
		{"a newer format", "newer", port + 3, "format 99"},
		{"an older format", "older", port + 3, "has format 6"},
		{"a damaged identity", "damaged", port + 3, "damaged"},
		{"another node's directory", "other", port + 3, `belongs to node "n7"`},
		{"a path through a file", "file/f/n1", port + 3, "cannot be made"},
		{"ports in use", "n2", port, fmt.Sprintf("127.0.0.1:%d", port)},
	} {
		t.Run(tc.name, func(t *testing.T) {
			code, out, errOut := runCLI(t, "", nil, append([]string{"node", "--id", "n1", "--data", filepath.Join(dir, tc.dir)}, append(addrs(tc.port), "--log-level", "error")...)...)
			if code != exit.Start || out != "" || strings.Count(errOut, "\n") != 1 || !strings.Contains(errOut, tc.want) {
				t.Errorf("exit code %d, %q, %q; want %d and one line with %q", code, out, errOut, exit.Start, tc.want)
			}
		})
	}
	if code := first.end(t); code != exit.OK {
		t.Errorf("the first node ended with exit code %d:\n%s", code, first.errOut)
	}
}

func waitListening(t *testing.T, r *running, addr string) {
	t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	late := time.After(30 * time.Second)
	for {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			conn.Close()
			return
		}
		select {
		case <-tick.C:
		case code := <-r.code:
			t.Fatalf("the node ended with exit code %d:\n%s", code, r.errOut)
		case <-late:
			t.Fatalf("nobody listens on %s:\n%s", addr, r.errOut)
		}
	}
}
