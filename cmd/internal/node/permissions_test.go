package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/router/routertest"
)

// securedDev is a cluster of one node that has users. All passwords are "p".
type securedDev struct {
	*Dev
	t     *testing.T
	admin *client.DB
}

func startSecured(t *testing.T) *securedDev {
	t.Helper()
	s := &securedDev{Dev: startDev(t, t.TempDir(), 1), t: t}
	t.Cleanup(func() { stopDev(t, s.Dev) })
	s.must(dial(t, s.Dev).CreateUser(t.Context(), "admin", "p", "admin"))
	s.admin = s.dial("admin")
	return s
}

func (s *securedDev) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *securedDev) dial(user string) *client.DB {
	s.t.Helper()
	awaitUser(s.t, s.Dev, user)
	db, err := client.Dial(s.t.Context(), s.Addrs()[0], client.WithUser(user, "p"))
	s.must(err)
	s.t.Cleanup(func() { _ = db.Close() })
	return db
}

// user creates a user with a role of the same name, and connects as that user.
func (s *securedDev) user(name string, grants ...client.Grant) *client.DB {
	s.t.Helper()
	s.setGrants(name, grants...)
	s.must(s.admin.CreateUser(s.t.Context(), name, "p", name))
	return s.dial(name)
}

func (s *securedDev) setGrants(role string, grants ...client.Grant) {
	s.t.Helper()
	s.must(s.admin.SetRole(s.t.Context(), client.Role{Name: role, Grants: grants}))
}

func (s *securedDev) mongo(user string) func(string) string {
	s.t.Helper()
	do := mongoClient(s.t, s.MongoAddrs()[0])
	if got := mongoLogIn(s.t, do, user, "p"); !strings.Contains(got, `"done":true`) {
		s.t.Fatalf("%s logs in: %s", user, got)
	}
	return do
}

func (s *securedDev) put(collection, id string, body client.D) {
	s.t.Helper()
	_, err := s.admin.Collection(collection).Put(s.t.Context(), id, body)
	s.must(err)
}

func (s *securedDev) index(collection string, x client.Index) error {
	s.t.Helper()
	info, err := s.admin.Collection(collection).CreateIndex(s.t.Context(), x)
	s.must(err)
	return s.admin.Collection(collection).AwaitIndex(s.t.Context(), info.Name)
}

// leases returns the history leases of one owner, by their IDs.
func (s *securedDev) leases(owner string) map[string]api.HistoryLease {
	s.t.Helper()
	status, err := s.admin.Status(s.t.Context())
	s.must(err)
	all := map[string]api.HistoryLease{}
	for _, g := range status.Nodes[0].Status.Groups {
		for _, l := range g.Leases {
			if l.Owner == owner {
				all[l.Reader] = l
			}
		}
	}
	return all
}

// getMoreOf returns the getMore command for the cursor of a response.
func getMoreOf(t *testing.T, response, collection string) string {
	t.Helper()
	var opened struct{ Cursor struct{ ID json.Number } }
	if err := json.Unmarshal([]byte(response), &opened); err != nil || opened.Cursor.ID == "" || opened.Cursor.ID == "0" {
		t.Fatalf("no cursor: %s", response)
	}
	return fmt.Sprintf(`{"getMore":{"$numberLong":%q},"collection":%q,"$db":"idb"}`, opened.Cursor.ID, collection)
}

func readGrant(on, prefix string) client.Grant {
	return client.Grant{Rights: api.RightRead, On: on, Prefix: prefix}
}

// TestPrefixRoleLearnsNothingOfOthers: errors, costs, resume tokens and index status have no ID or value
// of a document outside the role's prefixes, and such a document causes no error.
func TestPrefixRoleLearnsNothingOfOthers(t *testing.T) {
	t.Parallel()
	s, ctx := startSecured(t), t.Context()
	begin := s.admin.Now()
	s.put("orders", "DE/1", client.D{"status": "open", "amount": "12", "code": 1})
	for i := range 40 {
		s.put("orders", fmt.Sprint("FR/hidden", i), client.D{"status": "open", "amount": "hidden", "code": 100 + i})
	}
	s.put("orders", "US/1", client.D{"status": "open", "amount": "34", "code": 2})
	s.must(s.index("orders", client.Index{Fields: []string{"status"}}))
	s.must(s.index("orders", client.Index{Fields: []string{"code"}, Unique: true}))
	two := s.user("two", readGrant("orders", "DE/"), client.Grant{Rights: api.RightRead | api.RightWrite, On: "orders", Prefix: "US/"})
	orders := two.Collection("orders")
	large := client.D{"status": "open", "$expr": client.D{"$gt": []any{client.D{"$toInt": "$amount"}, 20}}}

	if got, err := idsOf(ctx, orders.FindIterator(large)); err != nil || got != "US/1" {
		t.Errorf("find: %q, %v", got, err)
	}
	if n, err := orders.CountWhere(ctx, large); err != nil || n != 1 {
		t.Errorf("count: %d, %v", n, err)
	}
	var costs [2]client.Cost
	for i, code := range []int{100, 99} { // a hidden document has the first
		_, err := idsOf(ctx, orders.FindIterator(client.D{"code": code}, client.CostTo(&costs[i])))
		s.must(err)
		costs[i].WaitMicros, costs[i].ReadVersion = 0, 0
	}
	if costs[0] != costs[1] {
		t.Errorf("the cost reveals a value: %+v, %+v", costs[0], costs[1])
	}
	feed, err := orders.Watch(ctx, client.Since(begin), client.Matching(large))
	if err != nil || !feed.Next(ctx) {
		t.Errorf("a feed with a filter: %v, %v", err, feed.Err())
	}

	conn := connect(t, s.Addrs()[0], "two")
	for _, kind := range []api.Kind{api.KindWatch, api.KindChanges} {
		var ids []string
		var from []byte
		for more, pages := true, 0; more; pages++ {
			if kind == api.KindWatch {
				var page api.WatchPage
				s.must(conn.Do(ctx, kind, &api.WatchRequest{Collection: "orders", After: uint64(begin), From: from, MaxEvents: 1}, &page))
				for _, e := range page.Events {
					ids = append(ids, e.Doc.ID)
				}
				from, more = page.Until, page.More
			} else {
				var page api.ChangesPage
				s.must(conn.Do(ctx, kind, &api.ChangesRequest{Collection: "orders", After: uint64(begin), From: from, MaxChanges: 1}, &page))
				for _, d := range page.Docs {
					ids = append(ids, d.ID)
				}
				from, more = page.Until, page.More
			}
			if bytes.Contains(from, []byte("hidden")) || pages > 200 {
				t.Errorf("%s: resume token %q after %d pages", kind, from, pages)
				break
			}
		}
		if ids = slices.DeleteFunc(ids, func(id string) bool { return id == "" }); !slices.Equal(ids, []string{"DE/1", "US/1"}) {
			t.Errorf("%s: %q", kind, ids)
		}
	}

	_, put := orders.Put(ctx, "US/2", client.D{"code": 100})
	inTx := two.Transact(ctx, func(tx *client.Tx) error { return tx.Collection("orders").Put("US/2", client.D{"code": 100}) })
	for _, err := range []error{put, inTx} {
		if !errors.Is(err, client.ErrDuplicate) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("a duplicate of a hidden document: %v", err)
		}
	}
	if _, err := orders.Put(ctx, "US/2", client.D{"code": 1}); err == nil || !strings.Contains(err.Error(), "is held by DE/1") {
		t.Errorf("a duplicate of a readable document: %v", err)
	}
	if got := s.mongo("two")(`{"insert":"orders","documents":[{"_id":"US/2","code":100}],"$db":"idb"}`); !strings.Contains(got, `"code":11000`) || strings.Contains(got, "hidden") {
		t.Errorf("a duplicate by a driver: %s", got)
	}

	if err := s.index("orders", client.Index{Fields: []string{"amount"}, Unique: true}); err == nil || !strings.Contains(err.Error(), "hidden") {
		t.Fatalf("the administrator's failed index: %v", err)
	}
	indexes, err := orders.IndexStatus(ctx)
	s.must(err)
	if text := fmt.Sprintf("%+v", indexes); strings.Contains(text, "hidden") || !slices.ContainsFunc(indexes, func(x client.IndexInfo) bool { return x.Failed != "" }) {
		t.Errorf("index status: %s", text)
	}
}

// interruptedConn calls a function when it has read so many bytes, before it reads more.
type interruptedConn struct {
	net.Conn
	left int
	then func()
}

func (c *interruptedConn) Read(p []byte) (int, error) {
	if c.left <= 0 {
		c.then()
	}
	n, err := c.Conn.Read(p)
	c.left -= n
	return n, err
}

// TestPermissionsOfEveryBatch: a read that is in flight when its user loses a permission delivers
// nothing more that needs it.
func TestPermissionsOfEveryBatch(t *testing.T) {
	t.Parallel()
	s, ctx := startSecured(t), t.Context()
	s.put("orders", "DE/0", client.D{"pad": strings.Repeat("x", 20_000)})
	s.put("orders", "US/0", client.D{})
	s.put("other", "a", client.D{})
	for _, tc := range []struct {
		name   string
		change func(user string)
		feed   api.Code // of a native feed
		others api.Code
	}{
		{"dropped", func(user string) { s.must(s.admin.DropUser(ctx, user)) }, api.CodeNotLoggedIn, api.CodeNotLoggedIn},
		{"revoked", func(user string) { s.setGrants(user, readGrant("other", "")) }, api.CodeNotAllowed, api.CodeNotAllowed},
		{"narrowed", func(user string) { s.setGrants(user, readGrant("orders", "US/")) }, api.CodeOK, api.CodeNotAllowed},
		{"unrelated", func(user string) { s.setGrants(user, readGrant("orders", "")) }, api.CodeOK, api.CodeOK},
	} {
		user := tc.name
		db := s.user(user, readGrant("orders", ""), readGrant("other", ""))

		// A feed and a change stream that wait, and a cursor with fetched documents.
		conn, fed := connect(t, s.Addrs()[0], user), make(chan error, 1)
		var page api.WatchPage
		go func() {
			fed <- conn.Do(ctx, api.KindWatch, &api.WatchRequest{Collection: "orders", WaitMillis: 30_000, Hold: db.NewRequestID(), Seconds: 60, Owner: user}, &page)
		}()
		routertest.Until(t, "the feed", func() bool { return len(s.leases(user)) > 0 })
		do, stream, streamed := s.mongo(user), s.mongo(user), make(chan string, 1)
		more := getMoreOf(t, do(`{"find":"orders","sort":{"_id":-1},"projection":{"pad":0},"batchSize":1,"$db":"idb"}`), "orders")
		next := getMoreOf(t, stream(`{"aggregate":"orders","pipeline":[{"$changeStream":{}}],"cursor":{},"$db":"idb"}`), "orders")
		go func() { streamed <- stream(strings.TrimSuffix(next, "}") + `,"maxTimeMS":30000}`) }()
		routertest.Until(t, "the getMore", func() bool { return len(s.Nodes()[0].running.List()) > 0 })

		// A pipeline whose results are far more than a connection buffers.
		change := sync.OnceFunc(func() { tc.change(user) })
		slow, err := client.Dial(ctx, s.Addrs()[0], client.WithUser(user, "p"), client.WithSilence(time.Minute), client.WithDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			nc, err := certs.TCP(ctx, addr)
			return &interruptedConn{Conn: nc, left: 1 << 20, then: change}, err
		}))
		s.must(err)
		var failed error
		for _, failed = range slow.Collection("orders").Aggregate(ctx, []client.D{
			{"$match": client.D{"_id": "DE/0"}}, {"$set": client.D{"n": client.D{"$range": []any{0, 3000}}}}, {"$unwind": "$n"},
		}) {
		}
		s.must(slow.Close())
		if codeOfClient(failed) != tc.others {
			t.Errorf("%s: the pipeline ends with %v", user, failed)
		}

		s.put("orders", "DE/later", client.D{"user": user})
		if tc.feed == api.CodeOK {
			s.put("orders", "US/later", client.D{"user": user})
		}
		allowed := tc.others == api.CodeOK
		if err := <-fed; api.CodeOf(err) != tc.feed || slices.ContainsFunc(page.Events, func(e api.FeedEvent) bool { return e.Doc.ID == "DE/later" }) != allowed {
			t.Errorf("%s: the feed: %v, %d events", user, err, len(page.Events))
		}
		if got := <-streamed; strings.Contains(got, "DE/later") != allowed {
			t.Errorf("%s: the change stream: %s", user, got)
		}
		if got := do(more); strings.Contains(got, "DE/0") != allowed {
			t.Errorf("%s: the cursor: %s", user, got)
		}
	}
}

// TestConsumersBelongToUsers: the same consumer name of two users is two consumers. An operator can
// still forget the consumer of another user.
func TestConsumersBelongToUsers(t *testing.T) {
	t.Parallel()
	s, ctx := startSecured(t), t.Context()
	s.put("pay", "a", client.D{})
	etl, intern := s.user("etl", readGrant("*", "")), s.user("intern", readGrant("*", ""))
	_, err := etl.Collection("pay").Watch(ctx, client.AsConsumer("job", 72*time.Hour, 0))
	s.must(err)
	before := s.leases("job")
	_, err = intern.Collection("news").Watch(ctx, client.AsConsumer("job", 2*time.Minute, 0))
	s.must(err)
	if got := s.leases("job"); len(got) != 2 {
		t.Errorf("%d leases for the consumers of two users", len(got))
	}
	s.must(intern.ForgetConsumer(ctx, "job"))
	s.must(intern.ForgetConsumer(ctx, "job"))
	after := s.leases("job")
	for id, l := range before {
		if len(after) != 1 || after[id].At != l.At || after[id].Ends != l.Ends {
			t.Errorf("the lease was %+v, and is %+v", before, after)
		}
	}
	s.must(s.admin.ForgetConsumer(ctx, "job"))
	if got := s.leases("job"); len(got) != 0 {
		t.Errorf("after the administrator forgot the consumer: %+v", got)
	}
}

// TestOperatorCannotEraseOrExport: the operate permission neither shortens the audit log nor obtains
// documents through an unencrypted backup.
func TestOperatorCannotEraseOrExport(t *testing.T) {
	t.Parallel()
	s, ctx := startSecured(t), t.Context()
	operator := s.user("night", client.Grant{Rights: api.RightOperate, On: "*"})
	for _, tc := range []struct {
		db   *client.DB
		set  client.Settings
		want api.Code
	}{
		{operator, client.Settings{AuditSeconds: 1}, api.CodeNotAllowed},
		{operator, client.Settings{AuditBytes: 1}, api.CodeNotAllowed},
		{operator, client.Settings{RetentionSeconds: 7200}, api.CodeOK},
		{s.admin, client.Settings{AuditSeconds: 3600}, api.CodeOK},
		{operator, client.Settings{AuditSeconds: 3600}, api.CodeOK},
		{operator, client.Settings{AuditSeconds: 3599}, api.CodeNotAllowed},
	} {
		if _, err := tc.db.SetSettings(ctx, tc.set); codeOfClient(err) != tc.want {
			t.Errorf("%+v: %v", tc.set, err)
		}
	}
	plain, other := t.TempDir(), t.TempDir()
	for i, tc := range []struct {
		db   *client.DB
		set  client.CopySchedule
		want api.Code
	}{
		{operator, client.CopySchedule{Destination: plain, EverySeconds: 3600}, api.CodeNotAllowed},
		{s.admin, client.CopySchedule{Destination: plain, EverySeconds: 3600}, api.CodeOK},
		{operator, client.CopySchedule{Destination: plain, EverySeconds: 7200}, api.CodeOK},
		{operator, client.CopySchedule{Destination: other, EverySeconds: 7200}, api.CodeNotAllowed},
		{operator, client.CopySchedule{Destination: other, EverySeconds: 7200, Key: "age1key"}, api.CodeOK},
		{operator, client.CopySchedule{Destination: other, EverySeconds: 7200}, api.CodeNotAllowed},
		{operator, client.CopySchedule{}, api.CodeOK},
	} {
		if _, err := tc.db.ScheduleCopies(ctx, tc.set); codeOfClient(err) != tc.want {
			t.Errorf("schedule %d: %v", i, err)
		}
	}
}

// awaitAudit waits until the audit log has all wanted records, each as "kind user address protocol
// action", and returns all that it has.
func awaitAudit(t *testing.T, db *client.DB, want ...string) (have []string) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("the audit log:\n%s", strings.Join(have, "\n"))
		}
	}()
	routertest.Until(t, "audit records", func() bool {
		have = nil
		for _, r := range auditLog(t, db) {
			have = append(have, fmt.Sprintf("%s %s %s %s %s", r.Kind, r.By.User(), r.By.Address(), r.By.Protocol(), r.Action))
		}
		return !slices.ContainsFunc(want, func(w string) bool { return !slices.Contains(have, w) })
	})
	return have
}

// TestDenialsAreAudited: on every port, with the client's address and protocol. What is allowed leaves
// no denial.
func TestDenialsAreAudited(t *testing.T) {
	t.Parallel()
	s, ctx := startSecured(t), t.Context()
	s.put("orders", "US/1", client.D{})
	s.put("pay", "a", client.D{})
	feed, err := s.user("allowed", readGrant("orders", "")).Collection("orders").Watch(ctx)
	s.must(err)
	feed.Close(ctx)
	db := s.user("us", client.Grant{Rights: api.RightRead | api.RightWrite, On: "orders", Prefix: "US/"})
	do := s.mongo("us")
	var want []string
	for name, command := range map[string]string{
		"find":          `{"find":"pay","$db":"idb"}`,
		"delete":        `{"delete":"pay","deletes":[{"q":{},"limit":0}],"$db":"idb"}`,
		"drop":          `{"drop":"orders","$db":"idb"}`,
		"serverStatus":  `{"serverStatus":1,"$db":"admin"}`,
		"insert":        `{"insert":"orders","documents":[{"_id":"FR/1"}],"$db":"idb"}`,
		"bulkWrite":     `{"bulkWrite":1,"ops":[{"insert":0,"document":{"_id":"FR/1"}}],"nsInfo":[{"ns":"idb.orders"}],"$db":"admin"}`,
		"aggregate":     `{"aggregate":"orders","pipeline":[{"$unionWith":"pay"}],"cursor":{},"$db":"idb"}`,
		"findAndModify": `{"findAndModify":"orders","query":{"_id":"FR/1"},"update":{"$set":{"n":1}},"upsert":true,"$db":"idb"}`,
	} {
		if got := do(command); !strings.Contains(got, `"code":13`) {
			t.Errorf("%s: %s", name, got)
		}
		want = append(want, "refusal us 127.0.0.1 mongodb "+name)
	}
	mongoClient(t, s.MongoAddrs()[0])(`{"count":"pay","$db":"idb"}`)
	for _, err = range db.Collection("pay").Aggregate(ctx, []client.D{{"$limit": 1}}) {
	}
	if code, _ := newAsking(t, s.Nodes()[0]).do("GET", "/debug/pprof/heap", "", "user", "us"); code != 403 || codeOfClient(err) != api.CodeNotAllowed {
		t.Errorf("pprof: %d; a pipeline: %v", code, err)
	}
	want = append(want, "refusal  127.0.0.1 mongodb count", "refusal us 127.0.0.1 idb aggregate", "refusal us 127.0.0.1 http GET /debug/pprof/")
	for _, r := range awaitAudit(t, s.admin, want...) {
		if strings.HasPrefix(r, audit.Refusal.String()) && !slices.Contains(want, r) && !strings.HasPrefix(r, "refusal  127.0.0.1 idb") {
			t.Errorf("unexpected record: %s", r)
		}
	}
}

// TestClusterInitIsAuditedWithItsTime: a node has no agreed time of day before it belongs to a cluster.
func TestClusterInitIsAuditedWithItsTime(t *testing.T) {
	t.Parallel()
	cfg := Config{ID: "n1", DataDir: t.TempDir(), ClientAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", HTTPAddr: "127.0.0.1:0"}
	n, err := Start(t.Context(), cfg, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	db, err := client.Dial(t.Context(), n.ClientAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if _, err := db.InitCluster(t.Context(), client.InitRequest{Nodes: []string{n.ClientAddr()}, Shards: 1, Replicas: 1, Partitions: 7}); err != nil {
		t.Fatal(err)
	}
	records := auditLog(t, db)
	if len(records) == 0 {
		t.Error("cluster init left no record")
	}
	for _, r := range records {
		if at := client.Timestamp(r.Time).Time(); at.Year() < 2020 {
			t.Errorf("%s is dated %s", r.Action, at)
		}
	}
}

// TestUniqueIndexKeepsDenials: a unique index neither turns a denial into another error nor makes an
// insert need the read permission.
func TestUniqueIndexKeepsDenials(t *testing.T) {
	t.Parallel()
	s := startSecured(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s.put("users", "US/1", client.D{"email": "a"})
	s.must(s.index("users", client.Index{Fields: []string{"email"}, Unique: true}))
	us := s.user("us", client.Grant{Rights: api.RightRead | api.RightWrite, On: "users", Prefix: "US/"})
	feeder := s.user("feeder", client.Grant{Rights: api.RightWrite, On: "users"})
	for _, db := range []*client.DB{us, feeder} {
		err := db.Transact(ctx, func(tx *client.Tx) error { return tx.Collection("users").Put("FR/1", client.D{"email": "b"}) })
		if codeOfClient(err) != api.CodeNotAllowed || errors.Is(err, client.ErrUnavailable) {
			t.Errorf("a put without the permissions: %v (code %d)", err, codeOfClient(err))
		}
	}
	do := s.mongo("feeder")
	for _, tc := range []struct{ document, want string }{
		{`{"_id":"n","email":"c"}`, `{"n":1,`},
		{`{"_id":"m","email":"c"}`, `"code":11000`},
		{`{"_id":"US/1","email":"d"}`, `"code":11000`},
		{`{"_id":"o","email":"d"}`, `{"n":1,`}, // the rejected insert has left no entry
		{`{"_id":"p","email":"a"}`, `"code":11000`},
	} {
		if got := do(`{"insert":"users","documents":[` + tc.document + `],"$db":"idb"}`); !strings.Contains(got, tc.want) {
			t.Errorf("insert %s with write alone: %s", tc.document, got)
		}
	}
	if got := s.mongo("us")(`{"insert":"users","documents":[{"_id":"FR/1","email":"e"}],"$db":"idb"}`); !strings.Contains(got, `"code":13`) {
		t.Errorf("insert outside the prefix: %s", got)
	}
}

// TestKillSessionsClosesCursors: those of the named sessions, or of all the user's.
func TestKillSessionsClosesCursors(t *testing.T) {
	t.Parallel()
	s := startSecured(t)
	s.put("orders", "a", client.D{})
	s.user("other", readGrant("orders", ""))
	do, other := s.mongo("admin"), s.mongo("other")
	const named = `[{"id":{"$binary":{"base64":"AAAAAAAAAAAAAAAAAAAAAQ==","subType":"04"}}}]`
	for _, tc := range []struct {
		by             func(string) string
		sessions, code string
	}{{other, named, ""}, {other, "[]", ""}, {do, named, "43"}, {do, "[]", "43"}} {
		more := getMoreOf(t, do(session(`{"find":"orders","batchSize":0}`, "idb", "")), "orders")
		tc.by(`{"killSessions":` + tc.sessions + `,"$db":"admin"}`)
		if got := do(session(strings.Replace(more, `,"$db":"idb"`, "", 1), "idb", "")); mongoCode(got) != tc.code {
			t.Errorf("after killSessions %s: %s", tc.sessions, got)
		}
	}
}

// TestDecomposedUserName: the client normalizes a name (SASLprep) before it sends it.
func TestDecomposedUserName(t *testing.T) {
	t.Parallel()
	s := startSecured(t)
	s.put("orders", "a", client.D{})
	_, err := s.user("zoe\u0308", readGrant("orders", "")).Collection("orders").Get(t.Context(), "a")
	s.must(err)
}

// TestRestoringNeedsManageEveryTime: that a connection may write, which it remembers, does not let it set a
// document's creation time.
func TestRestoringNeedsManageEveryTime(t *testing.T) {
	t.Parallel()
	s := startSecured(t)
	s.put("orders", "a", client.D{})
	s.user("app", client.Grant{Rights: api.RightWrite, On: "orders"})
	conn := connect(t, s.Addrs()[0], "app")
	for attempt := range 2 {
		req := &api.WriteRequest{Collection: "orders", Items: []api.WriteItem{{Op: api.OpPut, ID: "b", RestoreCreatedAt: 1, RestoreVersion: 7}}}
		if got := codeOf(conn, api.KindWrite, req); got != api.CodeNotAllowed {
			t.Errorf("attempt %d: %s", attempt, got)
		}
	}
}
