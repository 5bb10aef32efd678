package live_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/memory"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

func TestResultsEqualQueries(t *testing.T) {
	const documents = 60
	rng := rand.New(rand.NewPCG(1, 1))
	c := NewFakeCluster(t, 3, 3)
	values := []string{`1`, `1.0`, `{"$numberDecimal":"1.00"}`, `2`, `"a"`, `"A"`, `null`, `[1,2]`, `[[1,2]]`, `[]`, `{"x":1}`, `[{"x":1},{"x":2}]`, `{"x":[2,"a"]}`}
	var numbers [documents]int
	write := func(id int, n int) {
		numbers[id] = n
		body := fmt.Sprintf(`{"n":%d,"price":%d.1,"v":%s}`, n, rng.IntN(50), values[rng.IntN(len(values))])
		if rng.IntN(10) == 0 {
			body = fmt.Sprintf(`{"n":%d}`, n)
		}
		put(t, c, "c", fmt.Sprint("d", id), body)
	}
	for i := range documents {
		write(i, i)
	}
	cl, slow := newClient(t, c), newClient(t, c)
	for _, parts := range [][]any{
		{}, {"filter", `{"v":1}`}, {"filter", `{"v":null}`}, {"filter", `{"v":[1,2]}`}, {"filter", `{"v":{"x":1}}`},
		{"filter", `{"v.x":2}`}, {"filter", `{"v.0":1}`}, {"filter", `{"v":{"$in":[2,"a",2.0]}}`}, {"filter", `{"_id":"d7"}`},
		{"filter", `{"v":"a"}`, "collation", `{"locale":"en","strength":1}`},
		{"filter", `{"$expr":{"$eq":["$v","a"]}}`, "collation", `{"locale":"en","strength":1}`},
		{"filter", `{"$or":[{"v":2},{"n":5}]}`}, {"filter", `{"$or":[{"v":2},{"n":{"$lt":9}}]}`}, {"filter", `{"v":{"$ne":1}}`},
		{"filter", `{"v":{"$elemMatch":{"x":2}}}`}, {"filter", `{"v.x":2}`, "fields", `{"v.$":1}`}, {"filter", `{"_version":2}`},
		{"sort", `{"n":1}`, "limit", 2}, {"sort", `{"v":-1}`, "skip", 3, "limit", 4, "fields", `{"n":1}`}, {"limit", 3}, {"skip", 50},
		{"group", `{"_id":"$v","docs":{"$count":{}},"total":{"$sum":"$price"},"mean":{"$avg":"$n"}}`},
		{"filter", `{"v":2}`, "group", `{"_id":null,"total":{"$sum":"$n"}}`},
	} {
		cl.add(find(t, "c", parts...))
		slow.add(find(t, "c", parts...))
	}
	for round := range 30 {
		for range rng.IntN(8) {
			if id := rng.IntN(documents); rng.IntN(5) == 0 {
				c.One("n2", "c", api.WriteItem{Op: api.OpDelete, ID: fmt.Sprint("d", id)})
			} else {
				write(id, rng.IntN(documents))
			}
		}
		if round == 5 { // uses up the spare rows of the sort by n
			for id, n := range numbers {
				if n < 40 {
					write(id, 1000+id)
				}
			}
		}
		if round%8 == 7 {
			cl.connect(engineAt(c, c.Ids[round%3]).NewSession(nil))
		}
		cl.sync()
		cl.check()
		for _, q := range cl.queries {
			if q.last.Reset != (round == 0) {
				t.Errorf("round %d: query %d has Reset %v", round, q.ID, q.last.Reset)
			}
		}
		if round%14 == 0 {
			slow.sync()
			slow.check()
		}
	}
	if len(cl.queries) != int(cl.lastID) {
		t.Errorf("%d of %d queries are left", len(cl.queries), cl.lastID)
	}
	cl.session.Close()
	slow.session.Close()
	for _, node := range c.Ids {
		if s := engineAt(c, node).Live.Stats(); s.Subscriptions != 0 || s.Evaluations != 0 || s.Bytes != 0 {
			t.Errorf("%s after all sets have ended: %+v", node, s)
		}
	}
}

// Results are read, and read again, while transactions commit.
func TestTransactionsAreWhole(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	put(t, c, "a", "first", `{"n":0}`)
	put(t, c, "b", "first", `{"n":0}`)
	var stop atomic.Bool
	var writing sync.WaitGroup
	defer writing.Wait()
	defer stop.Store(true)
	writing.Go(func() {
		s := engineAt(c, "n2").NewSession(nil)
		for n := 1; !stop.Load(); n++ {
			err := s.Transact(t.Context(), session.Options{}, func(tx *session.Tx) (err error) {
				for i := 0; i < 40 && err == nil; i++ {
					_, err = tx.Write(t.Context(), "ab"[i%2:][:1], api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(i/2 + n%2*20), Body: Body(t, M{"n": n})})
				}
				return err
			})
			if err != nil {
				t.Error(err)
			}
		}
	})
	cl := newClient(t, c)
	for i := range 8 {
		cl.add(find(t, "ab"[i%2:][:1], "filter", `{"n":{"$gt":0}}`, "sort", `{"n":1}`, "limit", 1+i/4))
		if i%4 == 0 {
			cl.add(find(t, "ab"[i/4%2:][:1], "group", fmt.Sprintf(`{"_id":%d,"n":{"$sum":"$n"}}`, i)))
		}
		if e := cl.try(api.LiveRequest{WaitMillis: 60_000}); e != nil {
			t.Fatal(e)
		}
		cl.check()
	}
}

func TestSortedGroups(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	cl := newClient(t, c)
	q := cl.add(find(t, "c", "group", `{"_id":"$k","n":{"$sum":"$n"}}`, "sort", `{"n":-1}`, "limit", 2, "fields", `{"n":0}`))
	for i, step := range []struct{ body, want string }{
		{`{"k":"a","n":5}`, `{"_id":"a"}`},
		{`{"k":"b","n":7}`, `{"_id":"b"}{"_id":"a"}`},
		{`{"k":"c","n":6}`, `{"_id":"b"}{"_id":"c"}`},
		{`{"k":"b","n":-7}`, `{"_id":"c"}{"_id":"a"}`},
	} {
		put(t, c, "c", fmt.Sprint(i), step.body)
		cl.sync()
		var got []byte
		for _, d := range q.docs {
			got = doc.Form2.AppendJSON(got, d.Body)
		}
		if string(got) != step.want || !q.last.Shown {
			t.Errorf("after %s: %s, want %s", step.body, got, step.want)
		}
	}
}

// A write costs the same with ten times as many subscriptions that it cannot match.
func TestWorkPerWrite(t *testing.T) {
	const writes = 10
	for _, filters := range []int{20, 200} {
		c := NewFakeCluster(t, 2, 2)
		put(t, c, "c", "first", `{}`)
		others, followers := newClient(t, c), []*client{newClient(t, c), newClient(t, c), newClient(t, c)}
		room := func(n int) api.FindRequest { return find(t, "c", "filter", fmt.Sprintf(`{"open":true,"room":%d}`, n)) }
		for i := 1; i < filters; i++ {
			others.add(room(i))
		}
		others.sync()
		for _, cl := range followers {
			cl.add(room(0))
			cl.sync()
		}
		others.sync()
		followers[0].sync()
		before := statsOf(c)
		for i := range writes {
			put(t, c, "c", fmt.Sprint(i), `{"open":true,"room":0}`)
			put(t, c, "unwatched", fmt.Sprint(i), `{}`)
			followers[0].sync()
		}
		after := statsOf(c)
		if before.Evaluations != filters || before.Subscriptions != filters+2 || after.Reads != uint64(filters) || after.Changes != writes {
			t.Errorf("%d filters: %+v, then %+v", filters, before, after)
		}
		// The first filter is indexed by "open". The slow followers are woken once at most.
		if tests, woken := after.FilterTests-before.FilterTests, after.Wakeups-before.Wakeups; tests != 2*writes || woken < writes || woken > writes+2 {
			t.Errorf("%d filters: %d tests and %d wakeups for %d writes", filters, tests, woken, writes)
		}
	}
}

func TestSlowClient(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	put(t, c, "c", "a", `{"n":0}`)
	slow, fast := newClient(t, c), newClient(t, c)
	q := slow.add(find(t, "c"))
	fast.add(find(t, "c"))
	slow.sync()
	var bytes []int64
	for n := range 20 {
		put(t, c, "c", "a", fmt.Sprintf(`{"n":%d}`, n))
		fast.sync()
		bytes = append(bytes, statsOf(c).Bytes)
	}
	slow.sync()
	slow.check()
	if len(q.last.Patches) != 1 || q.last.Patches[0].Op != api.LiveChange || bytes[19] != bytes[0] {
		t.Errorf("patches %+v, memory %v", q.last.Patches, bytes)
	}
}

func TestMemoryLimits(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	budget := &engineAt(c, "n1").Memory
	budget.Live, budget.LiveBaselines = memory.NewPool(32<<10), memory.NewPool(0)
	cl := newClient(t, c)
	whole, small := cl.add(find(t, "c")), cl.add(find(t, "c", "fields", `{"_id":1}`))
	put(t, c, "c", "a", `{}`)
	cl.sync()
	put(t, c, "c", "b", `{"pad":"`+strings.Repeat("x", 32<<10)+`"}`)
	cl.sync()
	cl.check()
	if e := whole.last.Error; e == nil || e.Code != api.CodeQueryTooLarge {
		t.Errorf("a result beyond the budget: %v", e)
	}
	if !small.last.Reset || small.last.Expired || small.ids() != "a b" {
		t.Errorf("without a baseline: %+v", small.last)
	}
}

func TestResume(t *testing.T) {
	c := NewFakeCluster(t, 3, 2)
	id, _ := c.Short("c", 1)
	cl := newClient(t, c)
	changed, same := cl.add(find(t, "c", "limit", 2)), cl.add(find(t, "c", "filter", `{"_id":"d0100"}`))
	cl.sync()

	// A result that the node cannot reproduce is never patched.
	changed.Digest++
	changed.docs = nil
	cl.connect(engineAt(c, "n2").NewSession(nil))
	cl.sync()
	cl.check()

	put(t, c, "c", "d0000", `{}`)
	c.Forget(id)
	cl.connect(engineAt(c, "n3").NewSession(nil))
	cl.sync()
	cl.check()
	if !changed.last.Reset || !changed.last.Expired || same.last.Reset || same.last.Digest == 0 || len(same.last.Patches) > 0 {
		t.Errorf("after the history has expired: %+v and %+v", changed.last, same.last)
	}
}

// The node's reader is cut off while the history that it needs is collected.
func TestReaderFails(t *testing.T) {
	InVirtualTime(t, func(t *testing.T) {
		c := NewFakeCluster(t, 3, 3)
		id, _ := c.Short("c", 1)
		cl, idle := newClient(t, c), newClient(t, c)
		cl.add(find(t, "c", "limit", 2))
		idle.add(find(t, "c", "limit", 2))
		cl.sync()
		idle.sync()
		var cut atomic.Bool
		c.Mu.Lock()
		c.Intercept = func(from, _ placement.NodeID, kind api.Kind) error {
			if from == "n1" && kind == api.KindGroupChanges && cut.Load() {
				return api.Refuse(api.CodeUnavailable, "cut off")
			}
			return nil
		}
		c.Mu.Unlock()
		cut.Store(true)
		put(t, c, "c", "d0000", `{}`)
		if e := cl.try(api.LiveRequest{WaitMillis: 60_000}); e == nil || !e.Code.Retryable() {
			t.Fatalf("a node that cannot read changes: %v", e)
		}
		c.Forget(id)
		cut.Store(false)
		time.Sleep(time.Second) // virtual; the reader retries
		idle.sync()
		idle.check()
		if e := cl.try(api.LiveRequest{}); e == nil || e.Code != api.CodeLiveSetNotFound {
			t.Errorf("a set after an error: %v", e)
		}
	})
}

// A full disk ends the set, which resumes, and not the query.
func TestFullDisk(t *testing.T) {
	c := NewFakeCluster(t, 3, 3)
	put(t, c, "c", "a", `{}`)
	cl := newClient(t, c)
	cl.add(find(t, "c"))
	c.Mu.Lock()
	c.Intercept = func(_, _ placement.NodeID, _ api.Kind) error { return api.Refuse(api.CodeDiskFull, "full") }
	c.Mu.Unlock()
	if e := cl.try(api.LiveRequest{}); e == nil || e.Code != api.CodeUnavailable || !strings.Contains(e.Message, "full") {
		t.Errorf("got %v", e)
	}
}

func TestNames(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	c.AutoDrops = true
	cl := newClient(t, c)
	a, b := cl.add(find(t, "a")), cl.add(find(t, "b", "limit", 5))
	alter := func(req api.AlterRequest) {
		t.Helper()
		if err := c.Serve("n2", api.KindAlter, &req, new(api.Descriptor)); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(what, want string) {
		t.Helper()
		if cl.sync(); a.ids()+"|"+b.ids() != want || len(cl.queries) != 2 {
			t.Fatalf("%s: %s|%s, want %s; %v, %v", what, a.ids(), b.ids(), want, a.last.Error, b.last.Error)
		}
	}
	expect("no collections", "|")
	put(t, c, "a", "1", `{}`)
	expect("create", "1|")
	alter(api.AlterRequest{Name: "a", Action: api.AlterRename, To: "b"})
	put(t, c, "b", "2", `{}`)
	expect("rename", "|1 2")
	put(t, c, "a", "3", `{}`)
	alter(api.AlterRequest{Name: "a", Action: api.AlterRename, To: "b", Rename: api.RenameSwap})
	expect("swap", "1 2|3")
	if err := c.Serve("n2", api.KindDropCollection, &api.DropCollectionRequest{Name: "a"}, new(api.CollectionInfo)); err != nil {
		t.Fatal(err)
	}
	expect("drop", "|3")
	alter(api.AlterRequest{Name: "a", Action: api.AlterUndrop})
	put(t, c, "a", "4", `{}`)
	expect("undrop", "1 2 4|3")
	alter(api.AlterRequest{Name: "a", Action: api.AlterRename, To: "b", Rename: api.RenameReplace})
	expect("replace", "|1 2 4")
	alter(api.AlterRequest{Name: "a", Action: api.AlterCreateView, View: api.View{On: "b", Pipeline: Value(t, `[]`)}})
	if cl.sync(); a.last.Error == nil || a.last.Error.Code != api.CodeNotLive {
		t.Errorf("the name has become a view: %v", a.last.Error)
	}
}

func TestPermissions(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	for _, id := range []string{"de/1", "fr/1", "us/1"} {
		put(t, c, "c", id, `{}`)
	}
	credentials, err := login.Credentials("ada", "a long password")
	if err != nil {
		t.Fatal(err)
	}
	access := func(req api.AccessRequest) {
		t.Helper()
		req.RequestID = c.RequestID()
		if err := c.Serve("n1", api.KindAccess, &req, new(api.AccessReply)); err != nil {
			t.Fatal(err)
		}
	}
	grant := func(on string, prefixes ...string) {
		role := api.Role{Name: "some"}
		for _, p := range prefixes {
			role.Grants = append(role.Grants, api.Grant{Rights: api.RightRead, On: on, Prefix: p})
		}
		access(api.AccessRequest{Change: api.AccessSetRole, Role: role})
	}
	access(api.AccessRequest{Change: api.AccessCreateUser, User: api.User{Name: "root", Roles: []string{"admin"}}, Credentials: credentials})
	grant("c", "de/")
	access(api.AccessRequest{Change: api.AccessCreateUser, User: api.User{Name: "ada", Roles: []string{"some"}}, Credentials: credentials})
	root, ada := newClient(t, c), newClient(t, c)
	asAda := func() {
		ada.connect(engineAt(c, "n1").NewSession(auth.LoggedIn(auth.Identity{User: "ada"}, "test", "")))
	}
	asAda()
	root.add(find(t, "c"))
	root.sync()
	q, other := ada.add(find(t, "c")), ada.add(find(t, "other"))
	expect := func(want string) {
		t.Helper()
		if ada.sync(); q.ids() != want {
			t.Fatalf("got %q, want %q", q.ids(), want)
		}
	}
	expect("de/1")
	if e := other.last.Error; e == nil || e.Code != api.CodeNotAllowed {
		t.Errorf("another collection: %v", e)
	}
	put(t, c, "c", "de/2", `{}`)
	put(t, c, "c", "us/2", `{}`)
	expect("de/1 de/2")
	grant("c", "fr/", "us/")
	put(t, c, "c", "de/3", `{}`)
	expect("fr/1 us/1 us/2")
	put(t, c, "c", "de/4", `{}`)
	put(t, c, "c", "fr/2", `{}`)
	expect("fr/1 fr/2 us/1 us/2")
	asAda()
	grant("c", "us/")
	expect("us/1 us/2")
	grant("other", "")
	put(t, c, "c", "us/3", `{}`)
	if expect("us/1 us/2"); q.last.Error == nil || q.last.Error.Code != api.CodeNotAllowed {
		t.Errorf("without the permission: %v", q.last.Error)
	}
	access(api.AccessRequest{Change: api.AccessDropUser, User: api.User{Name: "ada"}})
	if e := ada.try(api.LiveRequest{}); e == nil || e.Code != api.CodeNotLoggedIn {
		t.Errorf("a dropped user: %v", e)
	}
}

func TestRejectedQueries(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	put(t, c, "c", "a", `{"n":1}`)
	cl := newClient(t, c)
	want := map[*clientQuery]api.Code{}
	for code, requests := range map[api.Code][]api.FindRequest{
		api.CodeNotLive: {
			find(t, "c", "filter", `{"$text":{"$search":"a"}}`), find(t, "c", "filter", `{"p":{"$near":[0,0]}}`),
			find(t, "c", "filter", `{"$expr":{"$lt":[{"$rand":{}},0.5]}}`), find(t, "c", "fields", `{"t":"$$NOW"}`),
			find(t, "c", "group", `{"_id":null,"n":{"$max":"$n"}}`),
			{Collection: "c", Want: api.WantCount}, {Collection: "c", AtTime: 1}, {Collection: "c", Cursor: []byte{1}},
		},
		api.CodeBadQuery:      {find(t, "c", "filter", `{"$no":1}`), find(t, "c", "sort", `5`), {Collection: "c", Filter: []byte{0x81}}},
		api.CodeBadRequest:    {{Collection: "c", Want: api.WantGroups}},
		api.CodeBadCollection: {{}},
		api.CodeQueryTooLarge: {{Collection: "c", Skip: 1, Limit: 1<<64 - 1}},
		api.CodeIndexNotFound: {{Collection: "c", Hint: "none"}},
	} {
		for _, req := range requests {
			want[cl.add(req)] = code
		}
	}
	good, dividing := cl.add(find(t, "c")), cl.add(find(t, "c", "filter", `{"$expr":{"$divide":[1,"$n"]}}`))
	costly := cl.add(find(t, "c", "filter", `{"$expr":{"$reduce":{"input":{"$range":[0,{"$ifNull":["$big",0]}]},"initialValue":1,"in":{"$add":["$$value",1]}}}}`))
	cl.sync()
	for q, code := range want {
		if e := q.last.Error; e == nil || e.Code != code {
			t.Errorf("query %+v: %v, want %s", q.Find, e, code)
		}
	}
	put(t, c, "c", "b", `{"n":0,"big":100000}`)
	if cl.sync(); costly.last.Error == nil {
		t.Error("a filter of 100,000 steps is still live")
	}
	if good.ids() != "a b" || dividing.last.Error == nil || dividing.last.Error.Code != api.CodeQueryFailed {
		t.Errorf("after a document on which a filter fails: %q, %v", good.ids(), dividing.last.Error)
	}
	cl.added = []uint64{good.ID}
	if e := cl.try(api.LiveRequest{}); e == nil || e.Code != api.CodeBadRequest {
		t.Errorf("an ID that is in use: %v", e)
	}
}

func TestWaiting(t *testing.T) {
	InVirtualTime(t, func(t *testing.T) {
		c := NewFakeCluster(t, 2, 2)
		cl := newClient(t, c)
		q := cl.add(find(t, "c", "filter", `{"n":1}`))
		put(t, c, "c", "other", `{}`)
		cl.sync()
		// waited runs a request, and does something a second after its start.
		waited := func(req api.LiveRequest, meanwhile func()) time.Duration {
			t.Helper()
			var doing sync.WaitGroup
			defer doing.Wait()
			doing.Go(func() {
				time.Sleep(time.Second)
				meanwhile()
			})
			start := time.Now()
			if req.WaitMillis = 30_000; cl.try(req) != nil {
				t.Fatal("the request fails")
			}
			return time.Since(start).Round(time.Second)
		}
		set := cl.set
		interrupt := func() { _ = cl.session.LiveInterrupt(t.Context(), &api.LiveInterruptRequest{Set: set}) }
		if took := waited(api.LiveRequest{}, func() { put(t, c, "c", "a", `{"n":1}`) }); took != time.Second || q.ids() != "a" {
			t.Errorf("a change: %s, %q", took, q.ids())
		}
		before := cl.time
		if took := waited(api.LiveRequest{}, func() { put(t, c, "c", "b", `{"n":2}`) }); took != 30*time.Second || cl.time <= before {
			t.Errorf("a write that does not match: %s", took)
		}
		if took := waited(api.LiveRequest{MinTime: uint64(c.Clock.Now())}, interrupt); took != 0 {
			t.Errorf("MinTime: %s", took)
		}
		if took := waited(api.LiveRequest{}, func() {}); took != 0 {
			t.Errorf("an interrupt before the request: %s", took)
		}
		if took := waited(api.LiveRequest{Remove: []uint64{q.ID, 99}}, interrupt); took != time.Second || statsOf(c).Evaluations != 0 {
			t.Errorf("an interrupt: %s, %+v", took, statsOf(c))
		}
		time.Sleep(61 * time.Second)
		if e := cl.try(api.LiveRequest{}); e == nil || e.Code != api.CodeLiveSetNotFound || statsOf(c).Bytes != 0 {
			t.Errorf("an abandoned set: %v, %+v", e, statsOf(c))
		}
	})
}

func TestPatchesAreCharged(t *testing.T) {
	c := filled(t, 100)
	pool := memory.NewPool(20 << 10)
	engineAt(c, "n1").Memory.LivePatches = pool
	slow, other := newClient(t, c), newClient(t, c)
	slow.add(find(t, "c"))
	slow.sync()
	other.add(find(t, "c", "fields", `{"_id":1}`))
	if e := other.try(api.LiveRequest{}); e == nil || !e.Code.Retryable() {
		t.Errorf("while another delivery is being sent: %v", e)
	}
	slow.sync()
	other.sync()
	other.check()
	other.session.Close()
	if bytes, _ := pool.Usage(); bytes != 0 {
		t.Errorf("%d bytes stay charged", bytes)
	}
}
