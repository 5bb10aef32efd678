package node

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/xdg-go/scram"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/protocol/mongo"
)

// Who may send a request.
const (
	anybody = "anybody" // who has not logged in too
	anyUser = "any user"
	// readAll is the read permission without an ID prefix or a policy.
	readAll = "read all"
	// readAnyID is the read permission without an ID prefix.
	readAnyID = "read any ID"
)

// The collection "secret" has the document a, which all readers see, and b, which narrow roles do not.
const (
	hiddenDocument = "planted in a hidden document"
	hiddenField    = "planted in a hidden field"
	secretPolicy   = `{"roles": {"reader": {}, "writer": {}, "prefixed": {}, "restricted": {"read": {"n": 1}, "hidden": ["ssn"]}}}`
)

// matrixRole is a role, with what it can do in the collection "secret".
type matrixRole struct {
	name   string // empty: not logged in
	rights api.Rights
	grants []client.Grant // nil: it is built in
	hidden []string       // what no response may contain; it makes the role narrow
}

func matrixRoles() []matrixRole {
	const readWrite = api.RightRead | api.RightWrite
	both := []string{hiddenDocument, hiddenField}
	var roles []matrixRole
	for _, r := range client.BuiltInRoles() {
		roles = append(roles, matrixRole{name: r.Name, rights: r.Grants[0].Rights})
	}
	return append(roles,
		matrixRole{"prefixed", readWrite, []client.Grant{{Rights: readWrite, On: "secret", Prefix: "a"}}, both[:1]},
		matrixRole{"restricted", readWrite, []client.Grant{{Rights: readWrite | api.RightManage, On: "*"}}, both}, // the policy overrides manage
		matrixRole{"unruled", 0, []client.Grant{{Rights: readWrite, On: "secret"}}, both},                         // the policy has no rule for it
		matrixRole{"elsewhere", 0, []client.Grant{{Rights: readWrite | api.RightManage, On: "mine"}, {Rights: api.RightRead, On: "secrets.*"}}, both},
		matrixRole{hidden: both},
	)
}

// checkResponse fails if a response has what the role must not see.
func (r *matrixRole) checkResponse(t *testing.T, request any, response string) {
	t.Helper()
	for _, text := range r.hidden {
		if strings.Contains(response, text) {
			t.Errorf("%q sends %v, and sees what is %s", r.name, request, text)
		}
	}
}

// decisions has every kind of request with the right that it needs on the collection "secret", or on
// the cluster. A new kind has to be added here.
var decisions = map[api.Kind]struct {
	req   api.Message
	right string
}{
	api.KindPing:             {nil, anybody},
	api.KindTopology:         {&api.TopologyRequest{}, anyUser},
	api.KindWrite:            {&api.WriteRequest{Collection: "secret"}, "write"},
	api.KindGet:              {&api.GetRequest{Collection: "secret", IDs: []string{"a"}}, "read"},
	api.KindScan:             {&api.ScanRequest{Collection: "secret"}, "read"},
	api.KindCount:            {&api.CountRequest{Collection: "secret"}, "read"},
	api.KindHistory:          {&api.HistoryRequest{Collection: "secret", ID: "a"}, "read"},
	api.KindCreateCollection: {&api.CreateCollectionRequest{Name: "secret"}, "manage"},
	api.KindDropCollection:   {&api.DropCollectionRequest{Name: "secret"}, "manage"},
	api.KindClusterInit:      {&api.ClusterInitRequest{}, "operate"},
	api.KindClusterStatus:    {nil, anyUser},
	api.KindNodeStatus:       {nil, anybody}, // strangers hear less: TestLogins
	api.KindSettings:         {&api.SettingsRequest{}, "operate"},
	api.KindCheck:            {&api.CheckRequest{}, "operate"},
	api.KindCommit:           {&api.CommitRequest{Collections: []api.TxnCollection{{Name: "secret", Reads: []api.TxnRead{{ID: "a"}}}}}, "read"},
	api.KindLock:             {&api.LockRequest{Collection: "secret", Document: "a"}, "write"},
	api.KindUnlock:           {&api.UnlockRequest{}, anyUser},
	api.KindEvaluate:         {&api.EvaluateRequest{Collection: "secret"}, "read"},
	api.KindTxnList:          {&api.TxnListRequest{}, "operate|monitor"},
	api.KindTxnAbort:         {&api.TxnAbortRequest{}, "operate"},
	api.KindCollection:       {&api.CollectionRequest{Name: "secret"}, anyUser},
	api.KindLeaders:          {&api.LeadersRequest{Leaders: 99}, "operate"},
	api.KindFind:             {&api.FindRequest{Collection: "secret"}, "read"},
	api.KindUniqueValues:     {&api.UniqueValuesRequest{Collection: "secret"}, "write"},
	api.KindSessionBegin:     {&api.SessionBeginRequest{}, anyUser},
	api.KindSessionGet:       {&api.SessionGetRequest{Collection: "secret", ID: "a"}, "read"},
	api.KindSessionAggregate: {&api.SessionAggregateRequest{}, anyUser},
	api.KindSessionQuery:     {&api.SessionQueryRequest{}, anyUser},                                                                                                    // in a transaction: TestSessionMessages
	api.KindSessionWrite:     {&api.SessionWriteRequest{Collection: "secret", Where: &api.WriteWhere{Query: api.FindRequest{Prefix: "absent"}, Delete: true}}, "read"}, // and write, if a document matches
	api.KindSessionCommit:    {&api.SessionEndRequest{}, anyUser},
	api.KindSessionRollback:  {&api.SessionEndRequest{}, anyUser},
	api.KindAggregate:        {&api.AggregateRequest{Collection: "secret", Pipeline: []byte{0x90}}, "read"},
	api.KindJoin:             {&api.JoinRequest{}, anybody},
	api.KindMembers:          {&api.MembersRequest{}, "operate"},
	api.KindCopies:           {&api.CopiesRequest{}, "operate"},
	api.KindChanges:          {&api.ChangesRequest{Collection: "secret"}, "read"},
	api.KindWatch:            {&api.WatchRequest{Collection: "secret"}, "read"},
	api.KindLive:             {&api.LiveRequest{}, anyUser}, // each query: TestPermissions in router/engine/live
	api.KindLiveInterrupt:    {&api.LiveInterruptRequest{}, anyUser},
	api.KindConsume:          {&api.ConsumeRequest{}, anyUser}, // each group: TestConsumerPermissions
	api.KindConsumers:        {&api.ConsumersRequest{}, anyUser},
	api.KindReadEvents:       {&api.ReadEventsRequest{Collection: "secret"}, "read"},
	api.KindViews:            {&api.ViewsRequest{Name: "secret"}, "read|manage"},
	api.KindHold:             {&api.HoldRequest{Seconds: 1}, readAll},
	api.KindCreateIndex:      {&api.CreateIndexRequest{Collection: "secret"}, "manage"},
	api.KindChangeIndex:      {&api.ChangeIndexRequest{Collection: "secret"}, "manage"},
	api.KindIndexes:          {&api.IndexesRequest{Collection: "secret"}, "read|manage"},
	api.KindIndexAdvice:      {&api.IndexAdviceRequest{Collection: "secret"}, readAll + "|manage"},
	api.KindAlter:            {&api.AlterRequest{Name: "secret"}, "manage"},
	api.KindDescribe:         {&api.DescribeRequest{}, anyUser}, // definitions: TestOneCatalog
	api.KindEncryption:       {&api.EncryptionRequest{}, "operate|monitor"},
	api.KindQueries:          {&api.QueriesRequest{}, "operate|monitor"},
	api.KindPlanSteps:        {&api.PlanStepsRequest{Collection: "users"}, anyUser}, // reading documents: TestMigrationPermissions
	api.KindJobs:             {&api.JobsRequest{}, anyUser},                         // each job: TestJobs
	api.KindRunning:          {&api.RunningRequest{}, "operate|monitor"},
	api.KindAccess:           {&api.AccessRequest{Change: api.AccessDropUser}, "users"}, // the own list: TestPrefixes
	api.KindInsights:         {&api.InsightsRequest{}, "operate|monitor"},
	api.KindMetricHistory:    {&api.MetricHistoryRequest{}, anyUser},
	api.KindLinkVerify:       {&api.LinkVerifyRequest{Name: "none"}, "operate"},
	api.KindLinkDigests:      {&api.LinkDigestsRequest{Spec: api.LinkSpec{All: true}}, "replicate"},
	api.KindPlugins:          {&api.PluginsRequest{Action: api.PluginsRollback, Name: "none"}, "operate"},
	api.KindCall:             {&api.CallRequest{Name: "none.none"}, "execute"},
	api.KindLinks:            {&api.LinksRequest{}, "operate|monitor"},
	api.KindPull:             {&api.PullRequest{Protocol: api.LinkProtocol, Action: api.PullCheck, Spec: api.LinkSpec{All: true}}, "replicate"},
	api.KindLogin:            {&api.LoginRequest{}, anybody},
	api.KindReport:           {&api.ReportRequest{Part: api.ReportSettings}, "operate"},
	api.KindRecord:           {&api.RecordRequest{}, "users"},
	api.KindAudit:            {&api.AuditRequest{}, "audit"},
	api.KindSetAudit:         {&api.SetAuditRequest{Collection: "secret", Audited: 99}, "audit"},
}

// TestAccess has every role, and nobody, send every kind of request, MongoDB command and HTTP route to every node.
func TestAccess(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 3)
	defer stopDev(t, d)
	db, ctx := dial(t, d), t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(db.Collection("secret").Put(ctx, "a", client.D{"n": 1, "ssn": hiddenField}))
	must(db.Collection("secret").Put(ctx, "b", client.D{"n": hiddenDocument}))
	must(nil, db.CreateUser(ctx, "admin", "p", "admin"))
	admin, err := client.Dial(ctx, strings.Join(d.Addrs(), ","), client.WithUser("admin", "p"))
	must(nil, err)
	defer admin.Close()
	roles := matrixRoles()
	for _, r := range roles {
		if r.grants != nil {
			must(nil, admin.SetRole(ctx, client.Role{Name: r.name, Grants: r.grants}))
		}
	}
	must(admin.Collection("secret").SetAccessPolicy(ctx, json.RawMessage(secretPolicy)))
	createConsumers(t, d.Nodes()[0])
	for _, r := range roles {
		if r.name != "admin" && r.name != "" {
			must(nil, admin.CreateUser(ctx, r.name, "p", r.name))
		}
	}
	awaitUser(t, d, "elsewhere") // the last one
	conns := map[string]*wire.Conn{}
	for _, r := range roles {
		for _, addr := range d.Addrs() {
			conns[r.name+addr] = connect(t, addr, r.name)
		}
	}
	// ask has every role send every kind of request to a node. refusals: only what it may not send.
	ask := func(addr string, refusals bool) (asked int) {
		for _, r := range roles {
			for number := range 256 {
				kind := api.Kind(number)
				if !kind.Known() || kind.Peer() || kind == api.KindHello || kind == api.KindCancel {
					continue
				}
				decision, ok := decisions[kind]
				if !ok {
					t.Fatalf("nobody has decided who may send requests of kind %s", kind)
				}
				want := wanted(r, decision.right)
				if want == api.CodeOK && refusals {
					continue
				}
				asked++
				if r.name == "" { // a node ends connections on which nobody logs in
					conns[addr] = connect(t, addr, "")
				}
				got, response := responseOf(conns[r.name+addr], kind, decision.req)
				r.checkResponse(t, kind, response)
				if refused := got == api.CodeNotLoggedIn && kind != api.KindLogin || got == api.CodeNotAllowed; refused != (want != api.CodeOK) || refused && got != want {
					t.Errorf("%q sends %s to %s: code %d, want %d", r.name, kind, addr, got, want)
				}
			}
		}
		return asked
	}
	// Each node leads some groups and follows in others.
	asked := ask(d.Addrs()[0], false) + ask(d.Addrs()[1], true) + ask(d.Addrs()[2], true)
	for i, addr := range d.MongoAddrs() {
		asked += askMongo(t, addr, roles, i > 0)
	}
	asked += askHTTP(t, d.Nodes()[0], roles)
	// What is forwarded, and what comes while leaders are missing, is judged in the same way.
	if err := d.Nodes()[2].Close(); err != nil {
		t.Fatal(err)
	}
	asked += ask(d.Addrs()[0], true) + ask(d.Addrs()[1], true) + askMongo(t, d.MongoAddrs()[1], roles, true)
	if asked < 3000 {
		t.Errorf("only %d requests were sent", asked)
	}
}

// awaitUser waits until every node has heard of a user.
func awaitUser(t *testing.T, d *Dev, name string) {
	t.Helper()
	for _, n := range d.Nodes() {
		if _, err := n.places.WaitFor(t.Context(), func(v *placement.View) bool {
			_, ok := v.User(name)
			return ok
		}); err != nil {
			t.Fatal(err)
		}
	}
}

// wanted is the answer to a request that needs a right, "one|other" or "one,other"; OK stands for any that is no matter of rights.
func wanted(r matrixRole, right string) api.Code {
	has := func(one string) bool {
		if one == readAll {
			return r.rights&api.RightRead != 0 && r.hidden == nil
		}
		if one == readAnyID {
			return r.rights&api.RightRead != 0 && !slices.ContainsFunc(r.grants, func(g client.Grant) bool { return g.Prefix != "" })
		}
		all, err := api.ParseRights(one)
		return err == nil && r.rights&all == all
	}
	switch {
	case right == anybody:
		return api.CodeOK
	case r.name == "":
		return api.CodeNotLoggedIn
	case right != anyUser && !slices.ContainsFunc(strings.Split(right, "|"), has):
		return api.CodeNotAllowed
	}
	return api.CodeOK
}

// mongoDecisions has every command of MongoDB's clients with the right that it needs, as decisions does.
var mongoDecisions = map[string]struct{ command, right string }{
	"hello":               {`{"hello":1}`, anybody},
	"isMaster":            {`{"isMaster":1}`, anybody},
	"ismaster":            {`{"ismaster":1}`, anybody},
	"callProcedure":       {`{"callProcedure":"none.none"}`, "execute"},
	"ping":                {`{"ping":1}`, anybody},
	"buildInfo":           {`{"buildInfo":1}`, anybody},
	"buildinfo":           {`{"buildinfo":1}`, anybody},
	"whatsmyuri":          {`{"whatsmyuri":1}`, anybody},
	"endSessions":         {`{"endSessions":[]}`, anybody},
	"connectionStatus":    {`{"connectionStatus":1}`, anybody},
	"killCursors":         {`{"killCursors":"secret","cursors":[]}`, anybody}, // of others: TestMongoLogin
	"getMore":             {`{"getMore":{"$numberLong":"1"},"collection":"secret"}`, anyUser},
	"saslStart":           {"", anybody}, // TestMongoLogin
	"saslContinue":        {"", anybody},
	"authenticate":        {"", anybody},
	"logout":              {"", anybody},
	"find":                {`{"find":"secret"}`, "read"},
	"count":               {`{"count":"secret"}`, "read"},
	"distinct":            {`{"distinct":"secret","key":"n"}`, "read"},
	"aggregate":           {`{"aggregate":"secret","pipeline":[{"$match":{}}],"cursor":{}}`, "read"},
	"explain":             {`{"explain":{"find":"secret"}}`, "read"},
	"listIndexes":         {`{"listIndexes":"secret"}`, "read"},
	"insert":              {`{"insert":"secret","documents":[{"_id":"a"}]}`, "write"}, // is there already
	"update":              {`{"update":"secret","updates":[{"q":{"_id":"a"},"u":{"$set":{"n":1}}}]}`, "write"},
	"delete":              {`{"delete":"secret","deletes":[{"q":{"_id":"absent"},"limit":1}]}`, "write"},
	"findAndModify":       {`{"findAndModify":"secret","query":{"_id":"a"},"update":{"$set":{"n":1}}}`, "write"},
	"findandmodify":       {`{"findandmodify":"secret","query":{"_id":"a"},"update":{"$set":{"n":1}}}`, "write"},
	"create":              {`{"create":"secret"}`, "manage"}, // is there already
	"collMod":             {`{"collMod":"secret","index":{"name":"none","hidden":true}}`, "manage"},
	"createIndexes":       {`{"createIndexes":"secret","indexes":[{"key":{"n":1},"name":"n_1"}]}`, "manage"},
	"createSearchIndexes": {`{"createSearchIndexes":"secret","indexes":[]}`, "manage"},
	"updateSearchIndex":   {`{"updateSearchIndex":"secret","name":"none","definition":{}}`, "manage"},
	"dropSearchIndex":     {`{"dropSearchIndex":"secret","name":"none"}`, "manage"},
	"dropIndexes":         {`{"dropIndexes":"secret","index":"none"}`, "manage"},
	"deleteIndexes":       {`{"deleteIndexes":"secret","index":"none"}`, "manage"},
	"drop":                {`{"drop":"secret"}`, "manage"},
	"dropDatabase":        {`{"dropDatabase":1}`, "manage"},
	"listCollections":     {`{"listCollections":1}`, anyUser},
	"listDatabases":       {`{"listDatabases":1,"$db":"admin"}`, anyUser},
	"currentOp":           {`{"currentOp":1,"$db":"admin"}`, "operate|monitor"},
	"killOp":              {`{"killOp":1,"op":"n1-1","$db":"admin"}`, "operate"},

	"killAllSessions":       {`{"killAllSessions":[{"user":"absent","db":"admin"}]}`, "operate"},
	"planCacheClear":        {`{"planCacheClear":"secret"}`, "manage"},
	"planCacheClearFilters": {`{"planCacheClearFilters":"secret"}`, "manage"},
	"planCacheListFilters":  {`{"planCacheListFilters":"secret"}`, "manage"},
	"planCacheSetFilter":    {`{"planCacheSetFilter":"secret"}`, "manage"},
	"setQuerySettings":      {`{"setQuerySettings":"00","settings":{},"$db":"admin"}`, "operate"},
	"removeQuerySettings":   {`{"removeQuerySettings":"00","$db":"admin"}`, "operate"},
	"validateDBMetadata":    {`{"validateDBMetadata":1,"apiParameters":{"version":"1","strict":true}}`, anyUser}, // of what the user may read

	"abortTransaction":  {`{"abortTransaction":1,"$db":"admin"}`, anyUser}, // the own one
	"commitTransaction": {`{"commitTransaction":1,"$db":"admin"}`, anyUser},
	"startSession":      {`{"startSession":1}`, anybody},
	"refreshSessions":   {`{"refreshSessions":[]}`, anybody},
	"killSessions":      {`{"killSessions":[]}`, anybody},
	"bulkWrite":         {`{"bulkWrite":1,"ops":[{"insert":0,"document":{"_id":"a"}}],"nsInfo":[{"ns":"idb.secret"}],"$db":"admin"}`, "write"},
	"collStats":         {`{"collStats":"secret"}`, "read"},
	"dataSize":          {`{"dataSize":"idb.secret"}`, "read"},
	"validate":          {`{"validate":"secret"}`, "read"},
	"dbStats":           {`{"dbStats":1}`, "read"},
	"renameCollection":  {`{"renameCollection":"idb.secret","to":"idb.other","$db":"admin"}`, "manage"}, // and more: TestRenamePermissions

	"splitVector":              {`{"splitVector":"idb.secret","keyPattern":{"_id":1},"force":true}`, readAll},
	"getDiagnosticData":        {`{"getDiagnosticData":1,"$db":"admin"}`, "operate|monitor"},
	"checkMetadataConsistency": {`{"checkMetadataConsistency":1}`, "operate|monitor"},
	"revokeRolesFromRole":      {`{"revokeRolesFromRole":"none","roles":[]}`, "users"},

	"convertToCapped":         {`{"convertToCapped":"secret","size":4096}`, "manage"},
	"cloneCollectionAsCapped": {`{"cloneCollectionAsCapped":"secret","toCollection":"other","size":4096}`, "manage"},

	"usersInfo":        {`{"usersInfo":1}`, anyUser}, // who may not see others hears of the own user
	"serverStatus":     {`{"serverStatus":1}`, "operate|monitor"},
	"top":              {`{"top":1,"$db":"admin"}`, "operate|monitor"},
	"replSetGetStatus": {`{"replSetGetStatus":1,"$db":"admin"}`, "operate|monitor"},
	"replSetGetConfig": {`{"replSetGetConfig":1,"$db":"admin"}`, "operate|monitor"},
	"listShards":       {`{"listShards":1,"$db":"admin"}`, "operate|monitor"},
	"balancerStatus":   {`{"balancerStatus":1,"$db":"admin"}`, "operate|monitor"},
	"profile":          {`{"profile":-1}`, "manage"},
	"listCommands":     {`{"listCommands":1}`, anyUser},
	"hostInfo":         {`{"hostInfo":1,"$db":"admin"}`, "operate|monitor"},
	"getCmdLineOpts":   {`{"getCmdLineOpts":1,"$db":"admin"}`, "operate|monitor"},
	"getLog":           {`{"getLog":"global","$db":"admin"}`, "operate|monitor"},
	"getParameter":     {`{"getParameter":"*","$db":"admin"}`, "operate|monitor"},

	"createUser":               {`{"createUser":"none","pwd":"","roles":[]}`, "users"}, // on a database: TestDatabaseUsers
	"updateUser":               {`{"updateUser":"none","roles":[]}`, "users"},
	"dropUser":                 {`{"dropUser":"none"}`, "users"},
	"dropAllUsersFromDatabase": {`{"dropAllUsersFromDatabase":1}`, "users"},
	"grantRolesToUser":         {`{"grantRolesToUser":"none","roles":[]}`, "users"},
	"revokeRolesFromUser":      {`{"revokeRolesFromUser":"none","roles":[]}`, "users"},
	"createRole":               {`{"createRole":"","privileges":[],"roles":[]}`, "users"},
	"updateRole":               {`{"updateRole":"none"}`, "users"},
	"dropRole":                 {`{"dropRole":"none"}`, "users"},
	"dropAllRolesFromDatabase": {`{"dropAllRolesFromDatabase":1}`, "users"},
	"grantRolesToRole":         {`{"grantRolesToRole":"none","roles":[]}`, "users"},
	"grantPrivilegesToRole":    {`{"grantPrivilegesToRole":"none","privileges":[]}`, "users"},
	"revokePrivilegesFromRole": {`{"revokePrivilegesFromRole":"none","privileges":[]}`, "users"},
	"rolesInfo":                {`{"rolesInfo":1}`, anyUser}, // the own roles
}

// destructive commands would take from the next ones what they need.
var destructive = []string{"renameCollection", "delete", "drop", "dropDatabase", "dropIndexes", "deleteIndexes", "convertToCapped", "cloneCollectionAsCapped"}

// askMongo has every role send every command; refusals: only what it may not send.
func askMongo(t *testing.T, addr string, roles []matrixRole, refusals bool) (asked int) {
	t.Helper()
	for _, r := range roles {
		do := mongoClient(t, addr)
		if r.name != "" {
			if got := mongoLogIn(t, do, r.name, "p"); !strings.Contains(got, `"done":true`) {
				t.Fatalf("%s logs in: %s", r.name, got)
			}
		}
		for _, name := range mongo.Commands() {
			decision, ok := mongoDecisions[name]
			if !ok {
				t.Errorf("nobody has decided who may send the command %s", name)
			}
			want := wanted(r, decision.right)
			if decision.command == "" || want == api.CodeOK && (refusals || slices.Contains(destructive, name)) {
				continue
			}
			command := decision.command
			if !strings.Contains(command, `"$db"`) {
				command = strings.TrimSuffix(command, "}") + `,"$db":"idb"}`
			}
			asked++
			got := do(command)
			if name == "cloneCollectionAsCapped" && r.name == "restricted" { // it may copy what its policy shows
				want, got = api.CodeOK, got+do(`{"find":"other","$db":"idb"}`)
			}
			r.checkResponse(t, name, got)
			if refused := strings.Contains(got, `"code":13,`) || strings.Contains(got, `"code":13}`); refused != (want != api.CodeOK) {
				t.Errorf("%q sends %s to %s: %s; allowed: %t", r.name, name, addr, got, want == api.CodeOK)
			}
		}
	}
	return asked
}

// mongoLogIn logs a MongoDB client in, and gives the last answer.
func mongoLogIn(t *testing.T, do func(string) string, user, password string) string {
	t.Helper()
	c, err := scram.SHA256.NewClient(user, password, "")
	if err != nil {
		t.Fatal(err)
	}
	return mongoLogInWith(t, do, api.LoginSCRAM, c)
}

func mongoLogInWith(t *testing.T, do func(string) string, mechanism string, c *scram.Client) string {
	t.Helper()
	talk, answer := c.NewConversation(), ""
	for command := `"saslStart":1,"mechanism":"` + mechanism + `"`; ; command = `"saslContinue":1` {
		message, err := talk.Step(answer)
		if err != nil {
			t.Fatal(err)
		}
		got := do(fmt.Sprintf(`{%s,"payload":{"$binary":{"base64":%q,"subType":"00"}},"$db":"admin"}`, command, base64.StdEncoding.EncodeToString([]byte(message))))
		var reply struct {
			Done    bool
			Payload struct {
				Binary struct{ Base64 []byte } `json:"$binary"`
			}
		}
		if err := json.Unmarshal([]byte(got), &reply); err != nil || reply.Done || !strings.Contains(got, `"ok":1`) {
			return got
		}
		answer = string(reply.Payload.Binary.Base64)
	}
}

// connect opens a connection and logs in; without a name it does not.
func connect(t testing.TB, addr, user string) *wire.Conn {
	t.Helper()
	nc, err := certs.TCP(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	c := wire.NewConn(nc, wire.ConnOptions{})
	t.Cleanup(func() { _ = c.Close() })
	if _, err := c.Handshake(t.Context(), api.Hello{Client: "test"}); err != nil {
		t.Fatal(err)
	}
	if user != "" {
		if err := login.Do(t.Context(), c, user, "p"); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func codeOf(c *wire.Conn, kind api.Kind, req api.Message) api.Code {
	code, _ := responseOf(c, kind, req)
	return code
}

// responseOf returns the code of a response, and its bytes or its error message.
func responseOf(c *wire.Conn, kind api.Kind, req api.Message) (api.Code, string) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	var body []byte
	if req != nil {
		body = api.Append(nil, req)
	}
	var response []byte
	err := c.Stream(ctx, kind, body, func(part []byte) error {
		response = append(response, part...)
		return nil
	})
	return api.CodeOf(err), fmt.Sprint(string(response), err)
}

// TestLogins: what ends a login, and what strangers hear.
func TestLogins(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db, ctx := dial(t, d), t.Context()
	addr := d.Addrs()[0]
	if err := db.CreateUser(ctx, "ada", "p", "reader"); api.CodeOf(err) != api.CodeOK && !strings.Contains(err.Error(), "give it the role admin") || err == nil {
		t.Errorf("the first user is no admin: %v", err)
	}
	for _, u := range []string{"ada", "bob"} {
		if u == "bob" {
			db2, err := client.Dial(ctx, addr, client.WithUser("ada", "p"))
			if err != nil {
				t.Fatal(err)
			}
			defer db2.Close()
			db = db2
		}
		if err := db.CreateUser(ctx, u, "p", "admin"); err != nil {
			t.Fatal(err)
		}
	}
	bob := connect(t, addr, "bob")
	reads := func(c *wire.Conn) api.Code { return codeOf(c, api.KindTopology, &api.TopologyRequest{}) }
	if got := reads(bob); got != api.CodeOK {
		t.Fatalf("bob reads: %d", got)
	}
	if err := db.SetPassword(ctx, "bob", "other"); err != nil {
		t.Fatal(err)
	}
	if got := reads(bob); got != api.CodeNotLoggedIn {
		t.Errorf("bob reads after the password has changed: %d", got)
	}
	if err := db.SetPassword(ctx, "bob", "p"); err != nil {
		t.Fatal(err)
	}
	again := connect(t, addr, "bob")
	if err := db.DropUser(ctx, "bob"); err != nil {
		t.Fatal(err)
	}
	if got := reads(again); got != api.CodeNotLoggedIn {
		t.Errorf("bob reads when there is no bob: %d", got)
	}
	if err := db.DropUser(ctx, "ada"); err == nil || !strings.Contains(err.Error(), "nobody could administer") {
		t.Errorf("the last admin goes: %v", err)
	}
	stranger := connect(t, addr, "")
	var status api.NodeStatus
	if err := stranger.Do(ctx, api.KindNodeStatus, nil, &status); err != nil || status.Node.ID != "n1" || len(status.Groups) != 0 {
		t.Errorf("strangers hear %+v, %v", status, err)
	}
	for _, password := range []string{"", "wrong", "p"} {
		err := login.Do(ctx, stranger, "nobody", password)
		var refusal *api.Error
		if !errors.As(err, &refusal) || refusal.Message != "authentication failed: wrong user name or password" {
			t.Errorf("nobody logs in with %q: %v", password, err)
		}
	}
	if err := login.Do(ctx, stranger, api.NodeUser, "p"); err == nil {
		t.Error("a client logs in as a node")
	}
}

// TestMongoLogin: MongoDB's clients log in as the same users, with the same rights.
func TestMongoLogin(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db, ctx := dial(t, d), t.Context()
	if _, err := db.Collection("orders").Put(ctx, "a", map[string]any{"n": 1}); err != nil {
		t.Fatal(err)
	}
	do := mongoClient(t, d.MongoAddrs()[0])
	find := func(collection string) string {
		return do(`{"find":"` + collection + `","$db":"idb"}`)
	}
	if got := find("orders"); !strings.Contains(got, `"n":1`) {
		t.Errorf("without users: %s", got)
	}
	do(`{"create":"secret","viewOn":"orders","pipeline":[{"$match":{"n":5}}],"$db":"idb"}`)
	var opened struct{ Cursor struct{ ID json.Number } }
	if err := json.Unmarshal([]byte(do(`{"find":"orders","batchSize":0,"$db":"idb"}`)), &opened); err != nil {
		t.Fatal(err)
	}
	cursor := opened.Cursor.ID.String()
	if err := db.CreateUser(ctx, "ada", "p", "admin"); err != nil {
		t.Fatal(err)
	}
	if got := find("orders"); !strings.Contains(got, `"code":13`) {
		t.Errorf("not logged in: %s", got)
	}
	ada, err := client.Dial(ctx, d.Addrs()[0], client.WithUser("ada", "p"))
	if err != nil {
		t.Fatal(err)
	}
	defer ada.Close()
	if err := errors.Join(ada.SetRole(ctx, client.Role{Name: "orders", Grants: []client.Grant{{Rights: api.RightRead, On: "orders"}, {Rights: api.RightRead | api.RightWrite, On: "bobs"}}}), ada.CreateUser(ctx, "bob", "p", "orders")); err != nil {
		t.Fatal(err)
	}
	logIn := func(password string) string { return mongoLogIn(t, do, "bob", password) }
	if got := logIn("wrong"); !strings.Contains(got, `"code":18`) {
		t.Errorf("a wrong password: %s", got)
	}
	if got := logIn("p"); !strings.Contains(got, `"done":true`) {
		t.Fatalf("bob logs in: %s", got)
	}
	for _, tc := range []struct{ command, want string }{
		{`{"find":"orders","$db":"idb"}`, `"n":1`},
		{`{"find":"others","$db":"idb"}`, `"code":13`},
		{`{"insert":"orders","documents":[{"n":2}],"$db":"idb"}`, `"code":13`},
		{`{"aggregate":"orders","pipeline":[{"$count":"c"}],"cursor":{},"$db":"idb"}`, `"c":1`},
		{`{"aggregate":"orders","pipeline":[{"$lookup":{"from":"others","localField":"n","foreignField":"n","as":"o"}}],"cursor":{},"$db":"idb"}`, `"code":13`},
		{`{"bulkWrite":1,"ops":[{"insert":0,"document":{"_id":7}},{"insert":1,"document":{"_id":7}}],"nsInfo":[{"ns":"idb.bobs"},{"ns":"idb.orders"}],"$db":"admin"}`, `"code":13`},
		{`{"count":"bobs","$db":"idb"}`, `{"n":0,`},
		{`{"listCollections":1,"filter":{"type":"view"},"$db":"idb"}`, `"firstBatch":[{"name":"secret","type":"view"}]`},
		{`{"connectionStatus":1,"$db":"admin"}`, `"user":"bob"`},
		// The node keeps a record of a write that may be repeated; users see none.
		{session(`{"insert":"bobs","documents":[{"_id":1}]}`, "idb", `,"txnNumber":{"$numberLong":"1"}`), `{"n":1,`},
		{session(`{"insert":"bobs","documents":[{"_id":1}]}`, "idb", `,"txnNumber":{"$numberLong":"1"}`), `{"n":1,`},
		{`{"find":"sessions","$db":"system"}`, `"code":13`},
		{`{"aggregate":"orders","pipeline":[{"$unionWith":"system.sessions"}],"cursor":{},"$db":"idb"}`, `"code":13`},
		{fmt.Sprintf(`{"getMore":{"$numberLong":%q},"collection":"orders","$db":"idb"}`, cursor), `"code":13`},
		{fmt.Sprintf(`{"killCursors":"orders","cursors":[{"$numberLong":%q}],"$db":"idb"}`, cursor), `"cursorsKilled":[]`},
	} {
		if got := do(tc.command); !strings.Contains(got, tc.want) {
			t.Errorf("%s: %s, want %s", tc.command, got, tc.want)
		}
	}

	// A login ends with its password, and a cursor with the right to read.
	open := func() (more string) {
		if err := json.Unmarshal([]byte(do(`{"find":"orders","filter":{"_id":"a"},"batchSize":0,"$db":"idb"}`)), &opened); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf(`{"getMore":{"$numberLong":%q},"collection":"orders","$db":"idb"}`, opened.Cursor.ID)
	}
	for _, step := range []struct {
		what   string
		change func() error
		codes  string // of a getMore, and of another one
	}{
		{"a new password", func() error { return ada.SetPassword(ctx, "bob", "new") }, "391 391"},
		{"no right to read", func() error { return ada.SetRole(ctx, client.Role{Name: "orders"}) }, "13 43"},
		{"no user", func() error { return ada.DropUser(ctx, "bob") }, "391 391"},
	} {
		more := open()
		if err := step.change(); err != nil {
			t.Fatal(err)
		}
		if got := mongoCode(do(more)) + " " + mongoCode(do(more)); got != step.codes {
			t.Errorf("getMore after %s: %s, want %s", step.what, got, step.codes)
		}
		mongoLogIn(t, do, "bob", "new")
	}
}

// mongoCode is the code of an answer's error.
func mongoCode(answer string) string {
	var e struct{ Code json.Number }
	_ = json.Unmarshal([]byte(answer), &e) // then it has none
	return e.Code.String()
}

// TestMongoCertificate: MongoDB's clients log in by their certificates (MONGODB-X509), as the user that it
// names, and nobody does without one.
func TestMongoCertificate(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d, err := StartDev(t.Context(), DevConfig{Dir: dir, Nodes: 1, Secure: true}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer stopDev(t, d)
	db, err := client.Dial(t.Context(), d.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if _, err := db.Collection("orders").Put(t.Context(), "a", map[string]any{"n": 1}); err != nil {
		t.Fatal(err)
	}
	if err := db.CreateUser(t.Context(), "reports", "p", "reader"); err != nil {
		t.Fatal(err)
	}
	ca := filepath.Join(dir, devCerts, "ca")
	var authority certs.Pair
	authority.Cert, err = os.ReadFile(ca + ".pem")
	key, err2 := os.ReadFile(ca + ".key")
	if authority.Key = key; errors.Join(err, err2) != nil {
		t.Fatal(err, err2)
	}
	const login = `{"authenticate":1,"mechanism":"MONGODB-X509","$db":"$external"}`
	for _, tc := range []struct{ name, login, find, insert string }{
		{"reports", `"user":"reports"`, `"n":1`, `"code":13`},
		{"stranger", `"code":18`, `"code":13`, `"code":13`},
		{"", `"code":18`, `"code":13`, `"code":13`},
	} {
		files := certs.Files{CA: ca + ".pem"}
		if tc.name != "" {
			base := filepath.Join(t.TempDir(), tc.name)
			pair, err := authority.NewClient(tc.name, time.Hour)
			if err = errors.Join(err, pair.Save(base)); err != nil {
				t.Fatal(err)
			}
			files.Cert, files.Key = base+".pem", base+".key"
		}
		store, err := certs.Open(files)
		if err != nil {
			t.Fatal(err)
		}
		nc, err := store.Dial(certs.TCP, false)(t.Context(), d.MongoAddrs()[0])
		if err != nil {
			t.Fatal(err)
		}
		do := mongoClientOver(t, nc)
		for _, step := range []struct{ command, want string }{
			{`{"find":"orders","$db":"idb"}`, `"code":13`}, // a certificate alone is no login here
			{login, tc.login},
			{`{"find":"orders","$db":"idb"}`, tc.find},
			{`{"insert":"orders","documents":[{"n":2}],"$db":"idb"}`, tc.insert},
			{`{"logout":1,"$db":"$external"}`, `"ok":1`},
			{`{"find":"orders","$db":"idb"}`, `"code":13`},
		} {
			if got := do(step.command); !strings.Contains(got, step.want) {
				t.Errorf("%q: %s: %s, want %s", tc.name, step.command, got, step.want)
			}
		}
	}
}

// A cluster without users takes those of another one, with their passwords, and keeps its own.
func TestAccessRestored(t *testing.T) {
	t.Parallel()
	d, fresh := startDev(t, t.TempDir(), 1), startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	defer stopDev(t, fresh)
	ctx := t.Context()
	if err := dial(t, d).CreateUser(ctx, "admin", "p", "admin"); err != nil {
		t.Fatal(err)
	}
	admin, err := client.Dial(ctx, d.Addrs()[0], client.WithUser("admin", "p"))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	mine := client.Role{Name: "mine", Grants: []client.Grant{{Rights: api.RightRead, On: "mine", Prefix: "a"}}}
	if err := errors.Join(admin.SetRole(ctx, mine), admin.CreateUser(ctx, "ann", "secret", "mine")); err != nil {
		t.Fatal(err)
	}
	ann, err := client.Dial(ctx, d.Addrs()[0], client.WithUser("ann", "secret"))
	if err != nil {
		t.Fatal(err)
	}
	defer ann.Close()
	refused := (*client.Error)(nil)
	if all, err := ann.ExportAccess(ctx); !errors.As(err, &refused) || refused.Code != api.CodeNotAllowed {
		t.Errorf("who does not administer users gets %+v, %v", all, err)
	}
	all, err := admin.ExportAccess(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := dial(t, fresh).RestoreAccess(ctx, all); err != nil {
		t.Fatal(err)
	}
	again, err := client.Dial(ctx, fresh.Addrs()[0], client.WithUser("ann", "secret"))
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	if of, err := again.Access(ctx); err != nil || fmt.Sprint(of.Roles) != fmt.Sprint([]client.Role{mine}) {
		t.Errorf("ann has %+v, %v", of, err)
	}
	if err := admin.RestoreAccess(ctx, all); !errors.Is(err, client.ErrAlreadyExists) {
		t.Errorf("over users: %v", err)
	}
}
