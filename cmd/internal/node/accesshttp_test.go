package node

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// httpDecision is a request, in the notation of apiClient.send, and the permission that it needs.
type httpDecision struct {
	request, right string
	destructive    bool // it is sent only by those who may not
}

// httpDecisions has every route under /v1 by its operation ID, as decisions has the kinds of requests.
var httpDecisions = map[string]httpDecision{
	"getOpenAPI":       {"GET /v1/openapi.json", anybody, true},
	"openNativeSocket": {"GET /v1/native", anybody, false}, // both have a login of their own
	"openLiveSocket":   {"GET /v1/live", anybody, false},
	"sendNativeFrames": {"POST /v1/native", anybody, false},

	"getDocument":     {"GET secret/documents/a", "read", false},
	"getHistory":      {"GET secret/history/a", "read", false},
	"listDocuments":   {"GET secret/documents", "read", false},
	"find":            {`POST secret/find {}`, "read", false},
	"count":           {`POST secret/count {}`, "read", false},
	"distinct":        {`POST secret/distinct {"field":"n"}`, "read", false},
	"aggregate":       {`POST secret/aggregate {"pipeline":[]}`, "read", false},
	"readChanges":     {"GET /v1/changes?collection=secret", "read", false},
	"streamLiveQuery": {"GET /v1/live/secret", "read", false},
	"readStream":      {"GET secret/streams/a", "read", false},
	"readAllStreams":  {"GET secret/events", "read", false},

	"putDocument":    {`PUT secret/documents/a2 {"n":1}`, "write", false},
	"updateDocument": {`PATCH secret/documents/a?return=new {"$set":{"n":1}}`, "write", false},
	"deleteDocument": {"DELETE secret/documents/absent", "write", false},
	"insertDocument": {`POST secret/documents {"_id":"a","n":1}`, "write", false},
	"restoreVersion": {`POST secret/history/a {"version":1}`, "write", false},
	"updateWhere":    {`POST secret/update {"filter":{"n":1},"update":{"$inc":{"k":1}},"limit":1,"return":"old"}`, "write", false},
	"deleteWhere":    {`POST secret/delete {"filter":{"_id":"a"}}`, "write", true},
	"bulkWrite":      {`POST secret/bulk {"operations":[{"put":{"id":"a2","document":{"n":1}}}]}`, "write", false},
	"appendEvents":   {`POST secret/streams/a {"events":[{"type":"x"}]}`, "write", false},
	"transact":       {`POST /v1/transactions {"operations":[{"collection":"secret","get":{"id":"a"}},{"collection":"secret","put":{"id":"a2","document":{"n":1}}}]}`, "write", false},

	"listCollections":  {"GET /v1/collections", anyUser, false},
	"getCollection":    {"GET secret", anyUser, false},
	"createCollection": {"PUT secret {}", "manage", false},
	"alterCollection":  {`PATCH secret {"retentionSeconds":7200}`, "manage", false},
	"dropCollection":   {"DELETE secret", "manage", true},
	"renameCollection": {`POST secret/rename {"to":"other"}`, "manage", true},
	"undropCollection": {"POST secret/undrop {}", "manage", false},
	"purgeCollection":  {"POST secret/purge {}", "manage", false},
	"listIndexes":      {"GET secret/indexes", "read|manage", false},
	"createIndex":      {`POST secret/indexes {"fields":[{"path":"n"}]}`, "manage", false},
	"alterIndex":       {`PATCH secret/indexes/none {"hidden":true}`, "manage", false},
	"dropIndex":        {"DELETE secret/indexes/none", "manage", false},
	"getIndexAdvice":   {"GET secret/indexing", readAll + "|manage", false},
	"setIndexing":      {`PUT secret/indexing {"mode":"advise"}`, "manage", false},
	"getPolicy":        {"GET secret/policy", "read|manage", false},
	"setPolicy":        {"PUT secret/policy " + secretPolicy, "manage", false},
	"removePolicy":     {"DELETE secret/policy", "manage", true},
	"checkAccess":      {`POST secret/access {"operation":"read","id":"a","user":"admin"}`, "users", false}, // the own access: TestPolicySurface

	"listViews":   {"GET /v1/materialized-views", anyUser, false},
	"getView":     {"GET /v1/materialized-views/secret", "read|manage", false},
	"createView":  {`PUT /v1/materialized-views/copy {"on":"secret","pipeline":[]}`, "manage", true},
	"rebuildView": {"POST /v1/materialized-views/secret/rebuild {}", "manage", false},

	"getSchema":      {"GET secret/schema", "read|manage", false},
	"setSchema":      {`PUT secret/schema {"jsonSchema":{}}`, "manage", true},
	"removeSchema":   {"DELETE secret/schema", "manage", false},
	"listReferences": {"GET secret/references", "read|manage", false},
	"addReference":   {`PUT secret/references/parent {"to":"secret"}`, "manage", true},
	"dropReference":  {"DELETE secret/references/none", "read|manage", false}, // there is none to drop

	"revert":       {`PUT /v1/reverts/undo {"collections":["secret"],"to":"1","dryRun":true}`, readAll, false},
	"listBranches": {"GET /v1/branches", anyUser, false},
	"createBranch": {`PUT /v1/branches/trial {"collections":["secret"]}`, "read,manage", true},
	"dropBranch":   {"DELETE /v1/branches/none", anyUser, false}, // others' do not exist
	"getJob":       {"GET /v1/jobs/none", anyUser, false},
	"cancelJob":    {"POST /v1/jobs/none/cancel {}", anyUser, false},
	"resumeJob":    {"POST /v1/jobs/none/resume {}", anyUser, false},

	"getMigrationStatus": {`POST /v1/migrations/status {"records":"secret","files":[]}`, readAnyID, false},
	"planMigrations":     {`POST /v1/migrations/plan {"records":"secret","files":[]}`, readAnyID, false},
	"applyMigrations":    {`POST /v1/migrations/up {"records":"secret","files":[]}`, readAnyID, false}, // steps: TestMigrationPermissions
	"finishMigrations":   {`POST /v1/migrations/finish {"records":"secret"}`, readAnyID, false},
	"undoMigrations":     {`POST /v1/migrations/down {"records":"secret","to":0}`, readAnyID, false},
	"acceptMigration": {
		`POST /v1/migrations/accept {"records":"secret","file":{"name":"1.yaml","text":"steps: [createCollection: {collection: a}]"}}`, readAnyID, false,
	},

	"listInsights":     {"GET /v1/insights", "operate|monitor", false},
	"listClients":      {"GET /v1/clients", "operate|monitor", false},
	"getMetricHistory": {"GET /v1/metric-history", anyUser, false},

	"erasePerson": {`PUT /v1/erasures/job {"selectors":[{"path":"n","values":[0]}],"dryRun":true}`, "read,write,manage", true},
	"getErasure":  {"GET /v1/erasures/job", anyUser, false}, // others' do not exist

	"listLinks":       {"GET /v1/links", "operate|monitor", false},
	"createLink":      {`PUT /v1/links/none {"addresses":[]}`, "operate,users", false},
	"dropLink":        {"DELETE /v1/links/none", "operate", false},
	"pauseLink":       {"POST /v1/links/none/pause {}", "operate", false},
	"resumeLink":      {"POST /v1/links/none/resume {}", "operate", false},
	"listParked":      {"GET /v1/links/none/parked", "operate", false},
	"retryParked":     {"POST /v1/links/none/parked/retry {}", "operate", false},
	"discardParked":   {"DELETE /v1/links/none/parked", "operate", false},
	"reseedLink":      {"POST /v1/links/none/reseed {}", "operate,users", false},
	"verifyLink":      {"GET /v1/links/none/differences", "operate", false},
	"forgetCluster":   {"DELETE /v1/link-peers/none", "operate", false},
	"promote":         {"POST /v1/standby/promote {}", "operate", true},
	"demote":          {"POST /v1/standby/demote {}", "operate", true},
	"listConflicts":   {"GET /v1/conflicts?collection=secret", readAll, false},
	"getConflict":     {"GET /v1/conflicts/0", anyUser, false},
	"resolveConflict": {`POST /v1/conflicts/0/resolve {"keep":"loser"}`, anyUser, false},

	"listPlugins":       {"GET /v1/plugins", anyUser, false},
	"getPlugin":         {"GET /v1/plugins/none", anyUser, false}, // others' do not exist
	"getPluginLogs":     {"GET /v1/plugins/none/logs", "operate", false},
	"callProcedure":     {"POST /v1/plugins/none/procedures/p {}", "execute", false},
	"installPlugin":     {"PUT /v1/plugins/none {}", "operate", false},
	"upgradePlugin":     {"POST /v1/plugins/none/upgrade {}", "operate", false},
	"rollbackPlugin":    {"POST /v1/plugins/none/rollback {}", "operate", false},
	"disablePlugin":     {"POST /v1/plugins/none/disable {}", "operate", false},
	"enablePlugin":      {"POST /v1/plugins/none/enable {}", "operate", false},
	"skipTriggerChange": {"POST /v1/plugins/none/triggers/t/skip {}", "operate", false},
	"removePlugin":      {"DELETE /v1/plugins/none", "operate", false},

	"listConsumers":      {"GET /v1/consumers", anyUser, false},
	"getConsumer":        {"GET /v1/consumers/group", anyUser, false}, // others' do not exist
	"createConsumer":     {`PUT /v1/consumers/group {"collection":"secret","keepSeconds":600}`, "read", false},
	"consume":            {`POST /v1/consumers/group/consume {"worker":"w","action":"heartbeat"}`, "read,manage", false},
	"dropConsumer":       {"DELETE /v1/consumers/group", "operate|manage", true},
	"createSink":         {`PUT /v1/sinks/other {"collection":"secret","destination":"/absent","format":"jsonl"}`, "operate,read", true},
	"pauseSink":          {"POST /v1/sinks/sink/pause {}", "operate", false},
	"resumeSink":         {"POST /v1/sinks/sink/resume {}", "operate", true},
	"listDeadLetters":    {"GET /v1/sinks/sink/dead-letters", "operate,read", false},
	"discardDeadLetters": {"DELETE /v1/sinks/sink/dead-letters", "operate,read", false},
	"retryDeadLetters":   {"POST /v1/sinks/sink/dead-letters/retry {}", "operate,read", false},
}

func basicAuth(user string) string {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(user+":p"))
}

// createConsumers gives the routes of consumer groups and sinks something to deny.
func createConsumers(t *testing.T, n *Node) {
	a := newAPIClient(t, n, basicAuth("admin"))
	a.want(`PUT /v1/consumers/group {"collection":"secret"}`, "204")
	a.want(`PUT /v1/sinks/sink {"collection":"secret","format":"jsonl","destination":"`+t.TempDir()+`"}`, "204")
	a.want("POST /v1/sinks/sink/pause {}", "204")
}

// httpRoutes returns the operation IDs of the server's routes, each with a pattern of its requests.
func httpRoutes(t *testing.T, n *Node) map[string]*regexp.Regexp {
	var description struct {
		Paths map[string]map[string]struct{ OperationID string }
	}
	if err := json.Unmarshal([]byte(newAPIClient(t, n).want("GET /v1/openapi.json", "200 …").text), &description); err != nil {
		t.Fatal(err)
	}
	routes, wildcard := map[string]*regexp.Regexp{}, regexp.MustCompile(`\{\w+\}`)
	for path, methods := range description.Paths {
		path = wildcard.ReplaceAllString(strings.TrimPrefix(path, "/v1/collections/"), `\w+`)
		for method, operation := range methods {
			routes[operation.OperationID] = regexp.MustCompile("^" + strings.ToUpper(method) + " " + path + "($|[ ?])")
		}
	}
	return routes
}

// askHTTP has every role send a request to every route.
func askHTTP(t *testing.T, n *Node, roles []matrixRole) (asked int) {
	t.Helper()
	routes := httpRoutes(t, n)
	for _, r := range roles {
		a := newAPIClient(t, n)
		if r.name != "" {
			a.headers = []string{basicAuth(r.name)}
		}
		for id, pattern := range routes {
			decision := httpDecisions[id]
			if !pattern.MatchString(decision.request) {
				t.Fatalf("nobody has decided who may use the route %s (%s)", id, pattern)
			}
			want := map[api.Code]int{api.CodeNotLoggedIn: http.StatusUnauthorized, api.CodeNotAllowed: http.StatusForbidden}[wanted(r, decision.right)]
			if want == 0 && decision.destructive {
				continue
			}
			asked++
			got, err := a.send(decision.request)
			if err != nil {
				t.Fatalf("%q sends %s: %v", r.name, decision.request, err)
			}
			r.checkResponse(t, id, got.text)
			if denied := got.StatusCode == http.StatusUnauthorized || got.StatusCode == http.StatusForbidden; denied != (want != 0) || denied && got.StatusCode != want {
				t.Errorf("%q sends %s: %d %.200s, want %d", r.name, decision.request, got.StatusCode, got.text, want)
			}
		}
	}
	return asked
}
