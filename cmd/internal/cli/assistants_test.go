package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// scriptedModel is a chat completions endpoint that replies with given pipelines, and repeats the last one.
type scriptedModel struct {
	mu        sync.Mutex
	pipelines []string
	prompts   []string
}

func (m *scriptedModel) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m.mu.Lock()
	defer m.mu.Unlock()
	body, _ := io.ReadAll(r.Body)
	content := `{"collection":"orders","pipeline":` + m.pipelines[min(len(m.prompts), len(m.pipelines)-1)] + `}`
	m.prompts = append(m.prompts, string(body))
	fmt.Fprintf(w, `{"choices":[{"message":{"content":%q}}]}`, content)
}

// script sets the next replies, and returns the prompts since the last call.
func (m *scriptedModel) script(pipelines ...string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	sent := strings.Join(m.prompts, "\n")
	m.pipelines, m.prompts = pipelines, nil
	return sent
}

// assistantRig is a cluster with orders, and the users root, reader and clerk. A policy restricts clerk.
type assistantRig struct {
	*restoreRig
	model     *scriptedModel
	dashboard string
}

func (r assistantRig) as(t *testing.T, user string) assistantRig {
	r.restoreRig = &restoreRig{t: t, env: append(slices.Clone(r.env), "IDB_USER="+user)}
	return r
}

func (r assistantRig) omits(out string, secrets ...string) {
	r.t.Helper()
	for _, text := range secrets {
		if strings.Contains(out, text) {
			r.t.Errorf("%q in\n%s", text, out)
		}
	}
}

func TestAssistants(t *testing.T) {
	t.Parallel()
	model := &scriptedModel{}
	server := httptest.NewServer(model)
	defer server.Close()
	dev, addr := devCluster(t, "--ask-url", server.URL)
	password := writeFile(t, "password", "p")
	r := assistantRig{
		&restoreRig{t: t, env: []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=60s", "IDB_ASK_URL=" + server.URL}},
		model, regexp.MustCompile(`http://[0-9.:]+`).FindString(dev.errOut.String()),
	}
	r.says(r.exits(exit.NotFound, "ask anything"), "no collection")
	var orders strings.Builder
	for i := range 30 {
		fmt.Fprintf(&orders, `{"_id":"o%02d","n":%d,"odd":%d,"status":"shipped","pay":777000,"votes":{"voter%c":1},"margin":"classified"}`+"\n", i, i, i%2, 'a'+i%3)
	}
	r.run("import orders %s", writeFile(t, "orders.ndjson", orders.String()))
	r.run(`put salaries s1 {"bonus":1}`)
	r.run(`view create totals orders [{"$group":{"_id":null,"sum":{"$sum":"$n"}}},{"$unset":"_id"}]`)
	r.run(`policy set orders {"roles":{"clerk":{"read":{"odd":1},"hidden":["margin"]},"reader":{}}}`)
	r.run("user create root --role admin --password-file %s", password)
	r.env = append(r.env, "IDB_USER=root", "IDB_PASSWORD_FILE="+password)
	r.run("role grant clerk read --on orders")
	r.run("user create clerk --role clerk --password-file %s", password)
	r.run("user create reader --role reader --password-file %s", password)
	before := r.run("scan orders") + r.run("index list orders")

	t.Run("ask", func(t *testing.T) { r.as(t, "root").ask() })
	t.Run("ask keeps values", func(t *testing.T) { r.as(t, "root").askKeepsValues() })
	t.Run("ask under a policy", func(t *testing.T) { r.as(t, "clerk").askUnderPolicy() })
	t.Run("mcp reads", func(t *testing.T) { r.as(t, "root").mcpReads() })
	t.Run("mcp under a policy", func(t *testing.T) { r.as(t, "clerk").mcpUnderPolicy() })
	t.Run("mcp over HTTP", func(t *testing.T) { r.as(t, "reader").mcpOverHTTP() })
	t.Run("no writes", func(t *testing.T) {
		for _, user := range []string{"reader", "root"} {
			r.as(t, user).cannotWrite()
		}
		reader := r.as(t, "reader")
		s := reader.mcp("--allow-writes")
		for _, w := range mcpWrites {
			reader.says(reader.call(s, w.tool, w.arguments), "Error 142")
		}
		db, err := client.Dial(t.Context(), addr, client.WithUser("root", "p"))
		reader.must(err)
		defer db.Close()
		for _, err = range db.Collection("orders").Aggregate(t.Context(), []client.D{{"$out": "copy"}}, client.NoWrites()) {
		}
		reader.says(fmt.Sprint(err), "read-only")
	})
	if after := r.run("scan orders") + r.run("index list orders"); after != before {
		t.Fatalf("the data has changed:\n%s\nwas\n%s", after, before)
	}
	r.omits(r.run("collection list"), "copy")
	s := r.mcp("--allow-writes")
	r.says(r.call(s, "update", `"filter":{},"update":{},"many":true`), "replaces every matching document")
	for _, w := range mcpWrites {
		r.says(r.call(s, w.tool, w.arguments), w.result)
	}
	r.says(r.run("count copy"), "15")
}

var mcpWrites = []struct{ tool, arguments, result string }{
	{"insert", `"document":{"_id":"new","odd":0}`, `{"inserted":"new"}`},
	{"update", `"filter":{"odd":1},"update":{"$inc":{"n":1}}`, `{"matched":1,"modified":1}`},
	{"delete", `"filter":{"odd":0},"many":true`, `{"deleted":16}`},
	{"aggregate_write", `"pipeline":[{"$out":"copy"}]`, `{"done":true}`},
	{"create_index", `"fields":["-n"],"where":{"odd":1}`, `{"created":"n_-1"}`},
	{"drop_index", `"name":"n_-1"`, `{"dropped":"n_-1"}`},
}

func (r assistantRig) ask() {
	r.model.script(`[{"$cuont":"n"}]`, `[{"$match":{"odd":1}},{"$count":"n"}]`)
	r.says(r.run("ask how many are odd"), `{"n":15}`, `pipeline on orders: [{"$match"`, "estimated cost: ")
	r.says(r.model.script(`[{"$sort":{"n":-1}}]`), "how many are odd", "- status: string", "- bonus: integer", "- sum: integer", `\"$cuont\" is no stage`)
	out := r.run("ask all --limit 2 --collection orders -o csv")
	r.says(out, "o29", "o28", "truncated at the limit of 2 results")
	r.omits(out+r.model.script(`[{"$sort":{"n":-1}}]`), "o27", "bonus")
	r.omits(r.run("ask all --dry-run"), "o29")
	r.says(r.exits(exit.Limit, "ask all --max-cost 1us"), "needs about")
	r.model.script(`"none"`)
	r.says(r.exits(exit.Fault, "ask all"), "no usable pipeline in 3 attempts")
	if n := strings.Count(r.model.script(), "\n") + 1; n != 3 {
		r.t.Errorf("%d requests, want 3", n)
	}

	denying := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }))
	r.says(r.exits(exit.Refused, "ask all --ask-url %s", denying.URL), "HTTP 401")
	denying.Close()
	r.says(r.exits(exit.Unavailable, "ask all --ask-url %s", denying.URL), "is unreachable")
	r.env = append(r.env, "IDB_ASK_URL=")
	r.says(r.exits(exit.Usage, "ask all"), "no language model is configured")
}

func (r assistantRig) askKeepsValues() {
	const quotesValue = `[{"$set":{"x":{"$toInt":"$margin"}}}]`
	values := []string{"shipped", "777000", "votera", "classified"}
	r.model.script(quotesValue, `[]`)
	r.says(r.run("ask all"), values...)
	sent := r.model.script(quotesValue, `[]`)
	r.says(sent, "votes.*: integer", "failed with the error "+api.CodeQueryFailed.String())
	r.omits(sent, append(values, "o00")...)
	r.run("ask all --send-values")
	sent = r.model.script()
	r.says(sent, values...)
	r.says(sent[strings.LastIndex(sent, "not usable"):], "classified")
}

// askDashboard asks as the rig's user, and tries to choose the endpoint.
func (r assistantRig) askDashboard() string {
	body := `{"collection":"orders","question":"all","sendValues":true,"url":"ignored"}`
	request, err := http.NewRequest("POST", r.dashboard+"/ui/api/ask", strings.NewReader(body))
	r.must(err)
	request.SetBasicAuth(strings.TrimPrefix(r.env[len(r.env)-1], "IDB_USER="), "p")
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	r.must(err)
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return string(text)
}

func (r assistantRig) askUnderPolicy() {
	r.model.script(`[]`)
	out, page := r.run("ask all --send-values"), r.askDashboard()
	r.says(out, "o01", "withheld by an access policy")
	r.says(page, "o01", `"costKnown":false`)
	r.omits(out+page+r.model.script(`[{"$unionWith":"salaries"}]`), "margin", "classified", "o02", "bonus")
	r.says(r.exits(exit.Refused, "ask all"), "permission denied")
}

func (r assistantRig) cannotWrite() {
	s := r.mcp()
	for _, pipeline := range []string{`[{"$out":"copy"}]`, `[{"$set":{"n":0}},{"$merge":"orders"}]`, `[{"$facet":{"a":[{"$out":"copy"}]}}]`} {
		r.model.script(pipeline)
		r.says(r.exits(exit.Fault, "ask write"), "not allowed")
		r.says(r.askDashboard(), `"code":712`)
		r.says(r.call(s, "aggregate", `"pipeline":`+pipeline), "Error 110", "not allowed")
		r.says(r.call(s, "explain", `"run":true,"pipeline":`+pipeline), "Error 110", "not allowed")
	}
	for _, w := range mcpWrites {
		r.says(r.call(s, w.tool, w.arguments), "unknown tool")
	}
}

// mcp runs idb mcp, and connects the SDK's client to its standard input and output.
func (r assistantRig) mcp(flags ...string) *mcp.ClientSession {
	in, toServer := io.Pipe()
	fromServer, out := io.Pipe()
	var server sync.WaitGroup
	server.Go(func() {
		var errOut strings.Builder
		if code := Main(context.Background(), Process{Args: append([]string{"mcp"}, flags...), Environ: r.env, In: in, Out: out, Err: &errOut}); code != 0 {
			r.t.Errorf("idb mcp: exit code %d: %s", code, &errOut)
		}
		in.Close()
		out.Close()
	})
	r.t.Cleanup(server.Wait)
	return r.connect(&mcp.IOTransport{Reader: fromServer, Writer: toServer})
}

func (r assistantRig) connect(transport mcp.Transport) *mcp.ClientSession {
	s, err := mcp.NewClient(&mcp.Implementation{Name: "test"}, nil).Connect(r.t.Context(), transport, nil)
	r.must(err)
	r.t.Cleanup(func() { _ = s.Close() })
	return s
}

// call calls a tool on the collection orders, with further arguments.
func (r assistantRig) call(s *mcp.ClientSession, tool, arguments string) string {
	if tool != "list_collections" {
		arguments = strings.TrimSuffix(`"collection":"orders",`+arguments, ",")
	}
	result, err := s.CallTool(r.t.Context(), &mcp.CallToolParams{Name: tool, Arguments: json.RawMessage("{" + arguments + "}")})
	if err != nil {
		return err.Error()
	}
	text := result.Content[0].(*mcp.TextContent).Text
	if result.IsError != strings.HasPrefix(text, "Error ") || !regexp.MustCompile(`(?s)\n<untrusted-\w{26}>\n.*</untrusted-\w{26}>$`).MatchString(text) {
		r.t.Errorf("%s: isError is %v, or the data is not marked:\n%s", tool, result.IsError, text)
	}
	return text
}

func (r assistantRig) mcpReads() {
	s := r.mcp("--limit", "5")
	r.says(r.call(s, "list_collections", ""), `{"name":"orders","type":"collection"}`, `{"name":"totals","type":"view"}`)
	r.says(r.call(s, "infer_schema", ""), `{"path":"status","type":"string","enum":["shipped"]}`, `"minimum":0,"maximum":29`)
	r.says(r.call(s, "get_schema", ""), "Results: 0")
	r.run(`schema set orders {"required":["odd"]}`)
	r.says(r.call(s, "get_schema", ""), `{"required":["odd"]}`)
	r.says(r.call(s, "list_indexes", ""), "Results: ")
	r.says(r.call(s, "index_advice", ""), "Results: 1")
	r.says(r.call(s, "insights", ""), "Results: 0")
	r.says(r.call(s, "count", ""), `{"count":30}`)
	r.says(r.call(s, "count", `"filter":{"odd":1}`), `{"count":15}`)
	r.says(r.call(s, "find", ""), "Results: 5", "TRUNCATED at the limit of 5 results")
	// In alphabetical order, the keys of this sort would give o28.
	out := r.call(s, "find", `"sort":{"odd":-1,"n":-1},"skip":1,"limit":1,"projection":{"n":1}`)
	r.says(out, "Results: 1", `{"_id":"o27","n":27}`)
	r.omits(out, "TRUNCATED")
	r.says(r.call(s, "aggregate", `"pipeline":[{"$project":{"big":{"$add":[9007199254740993]}}}]`), "9007199254740993", "TRUNCATED")
	r.says(r.call(s, "explain", `"pipeline":[{"$match":{"odd":1}}]`), `"In":0`, `"Cost":`)
	r.says(r.call(s, "explain", `"pipeline":[{"$match":{"odd":1}},{"$count":"n"}],"run":true`), `"In":30`)
	r.says(r.call(s, "find", `"fliter":{}`), "Error 100", "fliter")
	r.says(r.call(s, "find", `"filter":"odd"`), "Error 100")
	r.says(r.call(s, "find", `"filter":{"$bad":1}`), "Error 110")
	r.says(r.call(r.mcp("--max-bytes", "300"), "find", ""), "Results: 1", "TRUNCATED at the limit of 300 bytes")
	small := r.mcp("--max-bytes", "120")
	r.says(r.call(small, "find", ""), "Results: 1", "SHORTENED", `{"_id":`)
	const oneLargeResult = `"pipeline":[{"$group":{"_id":1,"all":{"$push":"$status"}}}]`
	r.says(r.call(small, "aggregate", oneLargeResult), "Results: 1", "SHORTENED", `["shipped",`)
}

func (r assistantRig) mcpUnderPolicy() {
	s := r.mcp()
	r.says(r.call(s, "find", ""), "Results: 15")
	r.says(r.call(s, "count", `"filter":{"margin":"classified"}`), `{"count":0}`)
	r.says(r.call(s, "explain", `"pipeline":[],"run":true`), "withheld")
	for _, call := range [][2]string{
		{"list_collections"}, {"infer_schema"}, {"find"}, {"insights"},
		{"aggregate", `"pipeline":[{"$unionWith":"orders"}]`}, {"aggregate", `"pipeline":[{"$set":{"x":{"$toInt":"$margin"}}}]`},
	} {
		r.omits(r.call(s, call[0], call[1]), "margin", "classified", "o02")
	}
}

func (r assistantRig) mcpOverHTTP() {
	const token = "0123456789abcdef"
	serve := func(flags ...string) string {
		server := startEnv(r.t, r.env, append([]string{"mcp", "--http", "--listen", "127.0.0.1:0"}, flags...)...)
		server.waitFor(r.t, "/mcp\n")
		return regexp.MustCompile(`http://\S+`).FindString(server.errOut.String())
	}
	open, guarded := serve(), serve("--token-file", writeFile(r.t, "token", token+"\n"))
	r.says(r.call(r.connect(&mcp.StreamableClientTransport{Endpoint: open}), "count", ""), `{"count":30}`)
	for _, tc := range []struct {
		url, header, value string
		status             int
	}{
		{open, "Origin", strings.TrimSuffix(open, "/mcp"), 200},
		{open, "Origin", "https://other.example", 403},
		{open, "Origin", "null", 403},
		{open, "Host", "other.example", 403},
		{open, "X-Forwarded-For", "192.0.2.1", 403},
		{guarded, "Authorization", "", 401},
		{guarded, "Authorization", "Bearer " + token[1:], 401},
		{guarded, "Authorization", "Bearer " + token, 200},
	} {
		request, err := http.NewRequest("POST", tc.url, strings.NewReader(`{"jsonrpc":"2.0","id":1,"method":"tools/list"}`))
		r.must(err)
		request.Header = http.Header{"Content-Type": {"application/json"}, "Accept": {"application/json, text/event-stream"}, tc.header: {tc.value}}
		if tc.header == "Host" {
			request.Host = tc.value
		}
		response, err := http.DefaultClient.Do(request)
		r.must(err)
		if response.Body.Close(); response.StatusCode != tc.status {
			r.t.Errorf("%s: %s gives HTTP %d, want %d", tc.header, tc.value, response.StatusCode, tc.status)
		}
	}
	r.says(r.exits(exit.Usage, "mcp --http --listen :0"), "--token-file is required")
	r.says(r.exits(exit.Usage, "mcp --http --token-file %s", writeFile(r.t, "short", "abc")), "at least 16")
	r.says(r.exits(exit.Usage, "mcp --listen 127.0.0.1:0"), "need --http")
}
