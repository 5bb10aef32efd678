package node

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/router/routertest"
)

// apiClient sends requests to the HTTP API of one node.
type apiClient struct {
	t       *testing.T
	addr    string
	client  *http.Client
	headers []string
}

func newAPIClient(t *testing.T, n *Node, headers ...string) *apiClient {
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	return &apiClient{t, n.HTTPAddr(), &http.Client{Transport: transport}, headers}
}

type apiResponse struct {
	*http.Response
	text string
}

// member returns a string member of the body.
func (r apiResponse) member(name string) string {
	var members map[string]any
	_ = json.Unmarshal([]byte(r.text), &members)
	text, _ := members[name].(string)
	return text
}

// send sends "METHOD PATH BODY" with headers "Name: value". A path without a leading slash is under /v1/collections/.
func (a *apiClient) send(request string, headers ...string) (apiResponse, error) {
	method, rest, _ := strings.Cut(request, " ")
	path, body, _ := strings.Cut(rest, " ")
	if path[0] != '/' {
		path = "/v1/collections/" + path
	}
	r, err := http.NewRequestWithContext(a.t.Context(), method, "http://"+a.addr+path, strings.NewReader(body))
	if err != nil {
		return apiResponse{}, err
	}
	r.Header.Set("Content-Type", "application/json")
	for _, header := range append(a.headers[:len(a.headers):len(a.headers)], headers...) {
		name, value, _ := strings.Cut(header, ": ")
		if r.Header.Set(name, value); name == "Host" {
			r.Host = value
		}
	}
	response, err := a.client.Do(r)
	if err != nil {
		return apiResponse{}, err
	}
	defer response.Body.Close()
	if response.Header.Get("Content-Type") == "text/event-stream" { // it does not end, so only its first event is read
		lines := bufio.NewScanner(response.Body)
		for lines.Scan() && !strings.HasPrefix(lines.Text(), "data: ") {
		}
		return apiResponse{response, lines.Text()}, lines.Err()
	}
	text, err := io.ReadAll(response.Body)
	return apiResponse{response, strings.TrimSuffix(string(text), "\n")}, err
}

// want sends a request, and compares "STATUS BODY" with a pattern in which … stands for any text.
func (a *apiClient) want(request, pattern string, headers ...string) apiResponse {
	a.t.Helper()
	r, err := a.send(request, headers...)
	if err != nil {
		a.t.Fatalf("%.200s: %v", request, err)
	}
	got := strings.TrimSpace(fmt.Sprint(r.StatusCode, " ", r.text))
	if !regexp.MustCompile("(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(pattern), "…", ".*") + "$").MatchString(got) {
		a.t.Errorf("%.300s %q\n got %.1500s\nwant %s", request, headers, got, pattern)
	}
	if strings.HasPrefix(r.Request.URL.Path, "/v1/") && r.Header.Get("Idb-Commit-Token") == "" {
		a.t.Errorf("%.200s: no commit token", request)
	}
	return r
}

func (a *apiClient) wantHeader(r apiResponse, name, value string) {
	a.t.Helper()
	if got := r.Header.Get(name); got != value {
		a.t.Errorf("%s %s: %s is %q, want %q", r.Request.Method, r.Request.URL.Path, name, got, value)
	}
}

func TestAPI(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	for name, test := range map[string]func(*apiClient){
		"documents": testAPIDocuments, "types": testAPITypes, "queries": testAPIQueries, "writes": testAPIWrites,
		"transactions": testAPITransactions, "catalog": testAPICatalog, "changes": testAPIChanges, "streams": testAPIStreams,
		"consumers": testAPIConsumers, "bad input": testAPIBadInput, "keys": testAPIIdempotencyKeys, "order": testAPIOrder,
	} {
		t.Run(name, func(t *testing.T) { test(newAPIClient(t, d.Nodes()[0])) })
	}
}

func testAPIDocuments(a *apiClient) {
	const dune = "books/documents/dune"
	a.want("GET "+dune, `404 {"type":"urn:idb:error:collection_not_found","title":"collection_not_found","status":404,"detail":"…books…","code":201}`)
	first := a.want("PUT "+dune+` {"copies":1}`, `201 {"id":"dune","version":1,"created":true}`, "If-None-Match: *")
	a.wantHeader(first, "Location", "/v1/collections/"+dune)
	a.wantHeader(a.want("PUT "+dune+` {}`, `412 …"code":301,"version":1}`, "If-None-Match: *"), "Content-Type", "application/problem+json")
	read := a.want("GET "+dune, `200 {"_id":"dune","_version":1,"_createdAt":"…","_updatedAt":"…","copies":1}`, "Idb-Cost: true")
	a.wantHeader(read, "ETag", `"1"`)
	a.wantHeader(read, "Idb-Cost", "groups=1, keys=1, documents=1, bytes=9")
	a.want("HEAD "+dune, "200")
	a.want("GET "+dune, "304", `If-None-Match: "7", W/"1"`)
	a.want("GET "+dune, `412 …"version":1}`, `If-Match: "7"`)
	a.wantHeader(a.want("PUT "+dune+" "+read.text, `200 {"id":"dune","version":2,"created":false}`, `If-Match: "1"`), "ETag", `"2"`)
	a.want("PUT "+dune+` {}`, `412 …"code":300,"version":2}`, `If-Match: "1"`)
	a.want("PUT "+dune+` {}`, `412 …`, `If-Match: "abc"`)
	a.want("PUT "+dune+` {}`, `400 …double quotes…`, `If-Match: 2`)
	a.want("PUT "+dune+` {"_id":"emma"}`, `400 …"code":104}`)
	a.want("PUT books/documents/emma {}", "412 …", "If-Match: *")
	a.want("PATCH "+dune+`?return=new {"$inc":{"copies":2}}`, `200 {"id":"dune","version":3,"created":false,"document":{"_id":"dune","_version":3,…"copies":3}}`)
	a.want("PATCH "+dune+` [{"$set":{"tags":[1,2]}}]`, `200 …"version":4…`)
	a.want("PATCH "+dune+`?return=new&arrayFilters=`+url.QueryEscape(`[{"x":2}]`)+` {"$set":{"tags.$[x]":9}}`, `200 …"tags":[1,9]}}`)
	a.want(`PATCH books/documents/emma {"$inc":{"n":1}}`, `404 …"code":200}`)
	a.want(`PATCH books/documents/emma?upsert=true {"$inc":{"n":1}}`, `201 …`)
	a.want("GET "+dune+"?version=1", `200 …"copies":1}`)
	a.want("GET "+dune+"?at="+first.Header.Get("Idb-Commit-Token"), `200 …"_version":1,…`)
	a.want("DELETE "+dune, "412 …", `If-Match: "1"`)
	a.want("DELETE "+dune, `200 {"id":"dune","version":6,"created":false}`)
	a.want("DELETE "+dune, "404 …")
	a.want("GET books/history/dune?limit=2", `200 {"versions":[{"version":6,"time":"…"},{"version":5,…"document":{…}}],"more":true}`)
	a.want("GET books/history/dune?before=2", `200 {"versions":[{"version":1,…"copies":1}}],"more":false}`)
	a.want(`POST books/history/dune {"version":3}`, `201 …"version":7…`)
	a.want("GET "+dune, `200 …"copies":3}`)
	inserted := a.want(`POST books/documents {"title":"Emma"}`, `201 {"id":"…","version":1,"created":true}`)
	a.want("GET "+inserted.Header.Get("Location"), `200 …"title":"Emma"}`)
	a.want(`POST books/documents {"_id":"dune"}`, `409 …"code":301…`)
}

func testAPITypes(a *apiClient) {
	const fields = `"2":1,"1":1.0,"big":9007199254740993,"long":{"$numberLong":"1"},"dec":{"$numberDecimal":"1.10"},` +
		`"oid":{"$oid":"507f1f77bcf86cd799439011"},"at":{"$date":"2026-01-02T03:04:05.678Z"},"text":"<é>&"}`
	for _, id := range []string{
		`"a/b"`, `"/a//b/"`, `"/"`, `"a/../b"`, `"."`, `".."`, `":5"`, `"a b?#%é"`, `"x/history"`,
		`5`, `1.5`, `true`, `{"$oid":"507f1f77bcf86cd799439011"}`, `{"b":"/","a":2}`, `{"$date":"2026-01-02T03:04:05.678Z"}`,
	} {
		location := a.want(`POST types/documents {"_id":`+id+`,`+fields, `201 {"id":`+id+`,…`).Header.Get("Location")
		a.want("GET "+location, `200 {"_id":`+id+`,"_version":1,…`+fields)
		a.want(`POST types/find {"filter":{"_id":`+id+`}}`, `200 {"documents":[{"_id":`+id+`,…`+fields+`]}`)
		a.want(`POST /v1/transactions {"operations":[{"collection":"types","get":{"id":`+id+`}}]}`, `200 …`+fields+`}]}`)
	}
	a.want("GET types/documents/a/b", `200 {"_id":"a/b",…`)
	a.want("GET types/documents/:5", `200 {"_id":5,…`)
	a.want("PUT types/documents/a//b {}", `400 …%2F…`)
	a.want(`POST types/find {"filter":{"_id":5},"projection":{"_id":0,"big":1},"withIds":true}`, `200 {"documents":[{"big":9007199254740993}],"ids":[":5"]}`)
}

// fill writes the documents {_id: i, n: i, odd: …} for i below count.
func (a *apiClient) fill(collection string, count int) {
	var operations []string
	for i := range count {
		operations = append(operations, fmt.Sprintf(`{"insert":{"document":{"_id":%d,"n":%d,"odd":%t}}}`, i, i, i%2 == 1))
	}
	a.want("POST "+collection+`/bulk {"operations":[`+strings.Join(operations, ",")+`]}`, `200 …"failed":0}`)
}

// pages returns the values of n in all pages of a query, and calls between after the first.
func (a *apiClient) pages(collection, query string, between func()) (all []int) {
	cursor := ""
	for i := range 20 {
		r := a.want("POST "+collection+"/find {"+query+cursor+"}", "200 …")
		var page struct{ Documents []struct{ N int } }
		_ = json.Unmarshal([]byte(r.text), &page)
		for _, d := range page.Documents {
			all = append(all, d.N)
		}
		if r.member("cursor") == "" {
			break
		}
		if cursor = `,"cursor":"` + r.member("cursor") + `"`; i == 0 {
			between()
		}
	}
	return all
}

func testAPIQueries(a *apiClient) {
	a.fill("q", 10)
	a.want("GET q/documents?limit=1&filter="+url.QueryEscape(`{"n":{"$gt":7}}`), `200 {"documents":[{"_id":8,…}],"cursor":"…"}`)
	a.want(`POST q/find {"sort":{"n":-1},"skip":8,"projection":{"n":1}}`, `200 {"documents":[{"_id":1,"n":1},{"_id":0,"n":0}]}`)
	a.want(`POST q/find {"filter":{"$expr":{"$eq":["$n","$$x"]}},"let":{"x":3},"explain":"run"}`, `200 {"documents":[{"_id":3,…"explain":{"cost":…"plans":[…`)
	a.want(`POST q/find {"filter":{"n":1},"requireIndex":true}`, `409 …"code":331}`)
	a.want(`POST q/find {"filter":{"$nonsense":1}}`, `400 …"code":110}`)
	a.want(`POST q/find {"cursor":"AAAA"}`, `400 …"code":106}`)
	a.want(`POST q/find {"maxStalenessMillis":5}`, `400 …`)
	a.want(`POST q/find {"at":"2999-01-01T00:00:00Z"}`, `400 …"code":109}`)
	a.want(`POST q/find {"level":"stale"}`, `400 …"code":109}`, "Idb-Commit-Token: 9000000000000000000")
	a.want("POST q/count", `200 {"count":10}`)
	a.want(`POST q/count {"filter":{"odd":true},"level":"snapshot"}`, `200 {"count":5}`)
	a.want(`POST q/distinct {"field":"odd"}`, `200 {"values":[false,true]}`)
	a.want(`POST q/distinct {"field":"none"}`, `200 {"values":[]}`)
	a.want(`POST q/aggregate {"pipeline":[{"$group":{"_id":"$odd","sum":{"$sum":"$n"}}},{"$sort":{"_id":1}}]}`, `200 {"documents":[{"_id":false,"sum":20},{"_id":true,"sum":25}]}`)
	a.want(`POST q/aggregate {"pipeline":[{"$match":{"odd":true}},{"$out":"odd"}]}`, `200 {"documents":[]}`)
	a.want("POST odd/count", `200 {"count":5}`)
	for i, tc := range []struct{ query, want string }{
		{`"limit":3`, "[0 1 2 3 4 5 6 7 8 9]"},
		{`"limit":2,"skip":1,"sort":{"n":-1},"filter":{"odd":true}`, "[7 5 3 1]"},
	} {
		name := fmt.Sprint("pages", i)
		a.fill(name, 10)
		got := a.pages(name, tc.query, func() { a.want("POST "+name+`/delete {"filter":{}}`, "200 …") })
		if fmt.Sprint(got) != tc.want {
			a.t.Errorf("the pages of %s are %v, want %s", tc.query, got, tc.want)
		}
	}
}

func testAPIWrites(a *apiClient) {
	a.fill("w", 6)
	a.want(`POST w/update {"filter":{"odd":true},"update":{"$max":{"n":3}}}`, `200 {"matched":3,"modified":1}`)
	a.want(`POST w/update {"filter":{},"sort":{"n":-1},"update":{"$inc":{"n":1}},"return":"new","projection":{"n":1}}`, `200 {"matched":1,"modified":1,"document":{"_id":5,"n":6}}`)
	a.want(`POST w/update {"filter":{"_id":"new"},"update":{"$set":{"n":0}},"upsert":true}`, `200 {"id":"new","matched":0,"modified":0}`)
	a.want(`POST w/update {"filter":{},"update":{"$set":{"x":1}},"inParts":true}`, `200 {"matched":7,"modified":7}`)
	a.want(`POST w/update {"filter":{},"update":{"$set":{"x":1}},"inParts":true}`, `400 …inParts…`, "Idempotency-Key: parts")
	a.want(`POST w/delete {}`, `400 …filter: is required…`)
	a.want(`POST w/delete {"filter":{"_id":2},"return":"old"}`, `200 {"matched":1,"modified":1,"document":{"_id":2,…"x":1}}`)
	a.want(`POST w/delete {"filter":{"odd":true},"limit":2}`, `200 {"matched":2,"modified":2}`)
	const operations = `"operations":[{"delete":{"id":"none"}},{"put":{"id":"a","document":{}}},{"update":{"id":0,"ifVersion":9,"update":{"$set":{"y":1}}}}]`
	a.want(`POST w/bulk {"ordered":true,`+operations+`}`, `200 {"results":[{"id":"none","error":{…"code":200}},{"id":"a","error":{…"code":305}},{…}],"failed":3}`)
	a.want(`POST w/bulk {`+operations+`}`, `200 {"results":[{…},{"id":"a","version":1,"created":true},{"id":0,"error":{…"code":300,"version":2}}],"failed":2}`)
	a.want(`POST fresh/bulk {`+operations+`}`, `200 …{"id":"a","version":1,"created":true}…`)
}

func testAPITransactions(a *apiClient) {
	a.want(`PUT accounts/documents/ada {"balance":100}`, "201 …")
	const transfer = `POST /v1/transactions {"operations":[
		{"collection":"accounts","update":{"id":"ada","update":{"$inc":{"balance":-60}}}},
		{"collection":"accounts","require":{"filter":{"_id":"ada","balance":{"$gte":0}}}},
		{"collection":"accounts","update":{"id":"bob","upsert":true,"update":{"$inc":{"balance":60}}}},
		{"collection":"ledger","insert":{"document":{"amount":60}}},
		{"collection":"accounts","find":{"sort":{"balance":-1},"projection":{"balance":1}}},
		{"collection":"accounts","get":{"id":"eve"}},
		{"collection":"ledger","count":{}}]}`
	a.want(transfer, `200 {"results":[{"id":"ada"},{},{"id":"bob"},{"id":"…"},{"documents":[{"_id":"bob","balance":60},{"_id":"ada","balance":40}]},{},{"count":1}]}`)
	a.want(transfer, `409 …"detail":"operation 1: accounts: no document matches…"code":208}`)
	a.want("GET accounts/documents/ada", `200 …"balance":40}`)
	const in = `POST /v1/transactions {"operations":[{"collection":"accounts",`
	a.want(in+`"require":{"filter":{"balance":60},"none":true}}]}`, `409 …"code":208}`)
	a.want(in+`"delete":{"id":"bob"}},{"collection":"accounts","put":{"id":"ada","ifVersion":1,"document":{}}}]}`, `409 …"code":300…`)
	a.want(in+`"updateWhere":{"filter":{},"update":{"$inc":{"balance":1}}}},{"collection":"accounts","deleteWhere":{"filter":{"balance":61}}}]}`, `200 {"results":[{"matched":2,"modified":2},{"matched":1,"modified":1}]}`)
	a.want(in+`"find":{"filter":{"balance":-1}}}]}`, `200 {"results":[{"documents":[]}]}`)
	a.want(in+`"get":{"id":1},"count":{}}]}`, `400 …operations: item 0: expected exactly one of…`)
	a.want(`POST /v1/transactions {"operations":[{"collection":"system.sessions","put":{"id":"x","document":{}}}]}`, "403 …", "Idempotency-Key: internal")
}

func testAPICatalog(a *apiClient) {
	a.want(`PUT c {"separator":"/","retentionSeconds":60,"unique":[["email"]]}`, `200 {"name":"c","type":"collection","number":…,"separator":"/","retentionSeconds":60,"unique":[["email"]]}`)
	a.want(`PUT c`, `409 …"code":303}`)
	a.want(`PATCH c {"retainForever":true}`, `200 …"separator":"/","retainForever":true,…`)
	a.want(`PUT c/documents/a {"email":"x"}`, "201 …")
	a.want(`PUT c/documents/b {"email":"x"}`, `409 …"code":308}`)
	a.want("GET c", `200 …"documents":1,"bytes":…}`)
	a.want(`POST c/indexes {"fields":[{"path":"at","descending":true}],"expireAfterSeconds":0}`, `202 {"name":"at_-1",…"expireAfterSeconds":0,"state":"…"}`)
	a.want(`POST c/indexes {}`, `400 …"code":120}`)
	a.want(`PATCH c/indexes/at_-1 {"hidden":true}`, "204")
	a.want(`PATCH c/indexes/at_-1 {"expireAfterSeconds":5}`, "204")
	a.want("GET c/indexes", `200 {"indexes":[{"name":"at_-1","fields":[{"path":"at","descending":true}],"hidden":true,"expireAfterSeconds":5,…`)
	a.want("DELETE c/indexes/at_-1", "204")
	a.want("DELETE c/indexes/at_-1", `404 …"code":220}`)
	a.want(`POST c/rename {"to":"c2"}`, `200 {"name":"c2",…`)
	a.want("DELETE c2", "204")
	a.want("GET /v1/collections?dropped=true", `200 …{"name":"c2",…"droppedAt":"…`)
	a.want(`POST c2/undrop {"as":"c3"}`, `200 {"name":"c3",…`)
	a.want("GET /v1/collections", `200 …{"name":"c3",…`)
	a.want("DELETE c3", "204")
	a.want("POST c3/purge", "204")
	a.want("POST c3/undrop", "404 …")
}

func testAPIChanges(a *apiClient) {
	start := a.want("PUT f/documents/a {}", "201 …").Header.Get("Idb-Commit-Token")
	a.want(`PUT f/documents/a {"n":1}`, "200 …")
	a.want("DELETE f/documents/a", "200 …")
	page := a.want("GET /v1/changes?collection=f&before=true&after="+start,
		`200 {"changes":[{"type":"update","collection":"f","time":"…","id":"a","version":2,"document":{…"n":1},"before":{"_id":"a","_version":1,…},"cursor":"…"},`+
			`{"type":"delete",…"version":3,"before":{…"n":1},"cursor":"…"}],"cursor":"…","more":false}`)
	var waiting sync.WaitGroup
	waiting.Go(func() {
		a.want("GET /v1/changes?collection=f&waitMillis=30000&cursor="+page.member("cursor"), `200 {"changes":[{"type":"insert",…"id":"b",…`)
	})
	a.want("PUT f/documents/b {}", "201 …")
	waiting.Wait()
}

func testAPIStreams(a *apiClient) {
	a.want(`PUT loans {"type":"streams"}`, `200 {"name":"loans","type":"streams",…`)
	const appendTwo = `POST loans/streams/ada/1 {"expectedVersion":0,"events":[{"type":"Borrowed","data":{"n":1}},{"type":"Returned"}]}`
	a.want(appendTwo, `200 {"version":2}`, "Idempotency-Key: append")
	a.want(appendTwo, `200 {"version":2}`, "Idempotency-Key: append")
	a.want(appendTwo, `409 …"code":300,"version":2}`)
	a.want(`POST /v1/transactions {"operations":[{"collection":"loans","append":{"stream":"bob","events":[{"type":"Borrowed"}]}}]}`, `200 {"results":[{"version":1}]}`)
	a.want("GET loans/streams/ada/1?fromVersion=2", `200 {"events":[{"stream":"ada/1","version":2,"type":"Returned",…"cursor":"…"}],"cursor":"…","more":false}`)
	page := a.want("GET loans/events?limit=2", `200 {"events":[{…"data":{"n":1},…},{…"type":"Returned"…}],"cursor":"…","more":true}`)
	a.want("GET loans/events?cursor="+url.QueryEscape(page.member("cursor")), `200 {"events":[{"stream":"bob",…`)
	a.want(`POST loans/delete {"filter":{}}`, `422 …"code":310}`)

	a.want(`PUT /v1/materialized-views/totals {"on":"loans","pipeline":[{"$group":{"_id":"$type","n":{"$sum":1}}}]}`, "204")
	a.want("POST /v1/materialized-views/totals/rebuild", "204")
	a.want("GET /v1/materialized-views/totals?waitMillis=30000", `200 {"name":"totals","on":"loans",…"state":"current",…`)
	a.want("GET /v1/materialized-views", `200 {"views":[{"name":"totals",…`)
	a.want("GET totals/documents/Borrowed", `200 …"n":2}`)
	a.want("DELETE totals", "204")
}

func testAPIConsumers(a *apiClient) {
	a.want("PUT orders", "200 …")
	folder := a.t.TempDir()
	a.want(`PUT /v1/consumers/mailer {"collection":"orders"}`, "204")
	a.want(`PUT /v1/sinks/archive {"collection":"orders","flushSeconds":1,"destination":"`+folder+`"}`, "204")
	a.want("PUT orders/documents/1 {}", "201 …")
	page := a.want(`POST /v1/consumers/mailer/consume {"worker":"w","waitMillis":30000}`, `200 {"changes":[{"type":"insert",…"id":"1",…}],"receipt":"…"}`)
	a.want(`POST /v1/consumers/mailer/consume {"worker":"w","action":"leave","commit":"`+page.member("receipt")+`"}`, `200 {"changes":[]}`)
	a.want("GET /v1/consumers/mailer", `200 {"name":"mailer","type":"group",…"delivered":1,…`)
	if a.t.Failed() {
		return
	}
	routertest.Until(a.t, "a file of the sink", func() (found bool) {
		_ = filepath.WalkDir(folder, func(path string, _ os.DirEntry, _ error) error {
			found = found || strings.Contains(path, ".jsonl")
			return nil
		})
		return found
	})
	a.want("POST /v1/sinks/archive/pause", "204")
	a.want("GET /v1/consumers", `200 {"consumers":[{"name":"archive",…"state":"paused",…{"name":"mailer",…`)
	a.want("POST /v1/sinks/archive/resume", "204")
	a.want("GET /v1/sinks/archive/dead-letters", `200 {"deadLetters":[]}`)
	a.want("DELETE /v1/consumers/archive", "204")
	a.want("GET /v1/consumers/archive", `404 …"code":206}`)
}

func testAPIOrder(a *apiClient) {
	a.want(`PUT capped {"cappedBytes":4096,"cappedDocuments":2}`, `200 …"insertionOrder":true,"cappedBytes":4096,"cappedDocuments":2…`)
	for _, id := range []string{"c", "b", ":%22%22"} {
		a.want("PUT capped/documents/"+id+" {}", "20…")
	}
	first := a.want(`POST capped/find {"tail":true}`, `200 {"documents":[{"_id":"b",…},{"_id":"",…}],"cursor":"…"}`)
	next := `POST capped/find {"tail":true,"waitMillis":10,"cursor":"` + first.member("cursor") + `"}`
	a.want(next, `200 {"documents":[],"cursor":"…"}`)
	a.want("PUT capped/documents/a {}", "20…")
	a.want(next, `200 {"documents":[{"_id":"a",…}],"cursor":"…"}`)
	a.want(`PATCH capped {"cappedDocuments":0}`, `200 …"cappedBytes":4096}`)
	a.want(`PATCH capped {"insertionOrder":false}`, `400 …keeps its insertion order…`)
}

func testAPIBadInput(a *apiClient) {
	a.want("PUT bad", "200 …")
	for body, want := range map[string]string{
		`{"filter":`:                `400 …unexpected EOF…`,
		`{"filter":{}} x`:           `400 …more after the JSON value…`,
		`{"filter":{}}}`:            `400 …invalid character…`,
		`[]`:                        `400 …expected an object…`,
		`{"Filter":{}}`:             `400 …unknown field \"Filter\" (known: filter, …`,
		`{"filter":null}`:           `400 …filter: expected a map, got null…`,
		`{"filter":{"a":1,"a":2}}`:  `400 …filter: …`,
		`{"limit":1,"limit":2}`:     `400 …limit: is given twice…`,
		`{"limit":10001}`:           `400 …limit: expected an integer from 1 to 10000…`,
		`{"level":"weak"}`:          `400 …expected one of strict, snapshot, stale…`,
		"{\"filter\":{\"\xff\":1}}": `400 …UTF-8…`,
	} {
		a.want("POST bad/find "+body, want)
	}
	a.want("PUT bad/documents/a", `400 …unexpected EOF…`)
	a.want("PUT bad/documents/a "+strings.Repeat(`{"a":`, 101)+"1"+strings.Repeat("}", 101), `422 …"code":401}`)
	a.want("PUT bad/documents/a "+strings.Repeat("[", 20_000), `400 …depth…`)
	a.want("PUT bad/documents/"+strings.Repeat("x", 1025)+" {}", `400 …"code":104}`)
	a.want(`POST bad/bulk {"operations":[`+strings.Repeat(`{"delete":{"id":1}},`, 10_001)+`]}`, `413 …more than 10000 items…`)
	a.want("PUT bad/documents/a {}", "415 …", "Content-Type: text/plain")
	a.want("GET bad/documents?limt=1", `400 …unknown field \"limt\"…`)
	a.want("GET bad/documents", `400 …Idb-Commit-Token…`, "Idb-Commit-Token: x")
	a.want("GET /v1/nothing", `404 …"code":108}`)
	a.wantHeader(a.want("DELETE bad/find", "405 …"), "Allow", "POST")

	// The response comes before the body has been sent.
	for head, want := range map[string]int{"Content-Length: 1000000000\r\n\r\n": 413, "Content-Length: 40000000\r\n\r\n{oops": 400} {
		conn, err := net.Dial("tcp", a.addr)
		if err != nil {
			a.t.Fatal(err)
		}
		_ = conn.SetDeadline(time.Now().Add(30 * time.Second))
		fmt.Fprint(conn, "PUT /v1/collections/bad/documents/a HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n", head)
		if r, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || r.StatusCode != want {
			a.t.Errorf("%q: %v, %v", head, r, err)
		}
		conn.Close()
	}
}

func testAPIIdempotencyKeys(a *apiClient) {
	for i, request := range []string{
		`POST k/documents {"n":1}`,
		`PATCH k/documents/a?upsert=true&return=new {"$inc":{"n":1}}`,
		`POST k/bulk {"operations":[{"insert":{"document":{"n":1}}},{"delete":{"id":"none"}}]}`,
		`POST k/update {"filter":{"_id":"a"},"update":{"$inc":{"n":1}},"return":"old"}`,
		`POST /v1/transactions {"operations":[{"collection":"k","insert":{"document":{"n":1}}}]}`,
		`POST k/aggregate {"pipeline":[{"$match":{"_id":"a"}},{"$merge":{"into":"k","whenMatched":[{"$set":{"n":{"$add":["$n",1]}}}]}}]}`,
	} {
		key := fmt.Sprint("Idempotency-Key: ", i)
		first := a.want(request, "20…", key)
		again := a.want(request, fmt.Sprint(first.StatusCode, " ", first.text), key)
		a.wantHeader(first, "Idempotent-Replayed", "")
		a.wantHeader(again, "Idempotent-Replayed", "true")
		for _, name := range []string{"ETag", "Location", "Idb-Commit-Token"} {
			a.wantHeader(again, name, first.Header.Get(name))
		}
		a.want(request+" ", `422 …"code":117}`, key)
	}
	a.want(`POST k/aggregate {"pipeline":[{"$group":{"_id":null,"n":{"$sum":"$n"}}}]}`, `200 {"documents":[{"_id":null,"n":6}]}`)

	// A rejection is final, and a repeated drop spares the collection that has the name now.
	a.want("DELETE k/documents/late", "404 …", "Idempotency-Key: delete")
	a.want("PUT k/documents/late {}", "201 …")
	a.want("DELETE k/documents/late", "404 …", "Idempotency-Key: delete")
	a.want("DELETE k", "204", "Idempotency-Key: drop")
	a.want("PUT k/documents/a {}", "201 …")
	a.want("DELETE k", "204", "Idempotency-Key: drop")
	a.want("GET k/documents/a", "200 …")
}
