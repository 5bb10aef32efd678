package engine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/routertest"
)

// readCluster has the user ada, whom the policy of "items" restricts. "shown" has what she should see of it.
type readCluster struct {
	*routertest.FakeCluster
	t          *testing.T
	engine     *Engine
	admin, ada *Session
}

const readPolicy = `{"roles": {"member": {"read": {"owner": "$$user.id"}, "hidden": ["ssn", "lines.cost", "notes", "home"], "masked": [{"path": "card", "keepLast": 1}]}}}`

func withAdmin(t *testing.T, fake *routertest.FakeCluster) *readCluster {
	c := &readCluster{FakeCluster: fake, t: t, engine: routertest.Component[*Engine](fake.Nodes["n1"].Router)}
	c.admin = c.engine.NewSession(nil)
	c.login("root", "admin")
	return c
}

func newReadCluster(t *testing.T) *readCluster {
	c := withAdmin(t, routertest.NewFakeCluster(t, 2, 3))
	c.role("member", api.Grant{Rights: api.RightRead | api.RightWrite | api.RightManage, On: "*"})
	c.ada = c.login("ada", "member")
	c.setPolicy(api.CodeOK, c.admin, api.AlterCreate, api.PolicyAccess, readPolicy)
	return c
}

func (c *readCluster) access(req api.AccessRequest) {
	c.t.Helper()
	req.RequestID = c.RequestID()
	if _, e := c.admin.Access(c.t.Context(), &req); e != nil {
		c.t.Fatal(e)
	}
}

func (c *readCluster) role(name string, grants ...api.Grant) {
	c.access(api.AccessRequest{Change: api.AccessSetRole, Role: api.Role{Name: name, Grants: grants}})
}

func (c *readCluster) login(name string, roles ...string) *Session {
	credentials, err := login.Credentials(name, "a long password")
	if err != nil {
		c.t.Fatal(err)
	}
	c.access(api.AccessRequest{Change: api.AccessCreateUser, User: api.User{Name: name, Roles: roles}, Credentials: credentials})
	return c.engine.SessionOf(auth.As(c.t.Context(), auth.Identity{User: name}))
}

func (c *readCluster) expect(want api.Code, e *api.Error) {
	c.t.Helper()
	if e == nil && want != api.CodeOK || e != nil && e.Code != want {
		c.t.Fatalf("%v, want code %v", e, want)
	}
}

func (c *readCluster) setPolicy(want api.Code, s *Session, action api.AlterAction, kind, body string) {
	c.t.Helper()
	_, e := s.Alter(c.t.Context(), &api.AlterRequest{Name: "items", Action: action, Policy: api.PolicyChange{Kind: kind, Body: routertest.Value(c.t, body)}})
	c.expect(want, e)
}

func (c *readCluster) put(collection string, bodies map[string]string) {
	c.t.Helper()
	req := &api.WriteRequest{Collection: collection}
	for id, body := range bodies {
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: id, Body: routertest.Value(c.t, body)})
	}
	reply, err := c.Write("n1", req)
	if err != nil || slices.ContainsFunc(reply.Results, func(r api.WriteResult) bool { return r.Error != nil }) {
		c.t.Fatal(err, reply)
	}
}

// fill writes both collections, and gives them the same indexes.
func (c *readCluster) fill(indexes ...api.IndexSpec) {
	random, words := rand.New(rand.NewPCG(1, 2)), strings.Fields("red green blue black white")
	text := func() string { return words[random.IntN(5)] + " " + words[random.IntN(3)] }
	stored, shown := map[string]string{}, map[string]string{}
	for i := range 90 {
		id, owner, card, sku := fmt.Sprintf("d%02d", i), []string{"ada", "bob", "ADA"}[random.IntN(3)], random.IntN(30), random.IntN(4)
		n := random.IntN(5) + 1
		if owner != "ada" && i%5 == 0 {
			n = 0 // on which a division fails
		}
		common := fmt.Sprintf(`"owner":%q,"n":%d,"title":%q,"v":[%d,1],"at":[%d,0]`, owner, n, text(), i, i)
		stored[id] = fmt.Sprintf(`{%s,"ssn":%d,"card":"99%d","lines":[{"sku":%d,"cost":%d}],"notes":%q,"home":[1,1]}`, common, random.IntN(4), card, sku, random.IntN(4), text())
		if owner == "ada" {
			shown[id] = fmt.Sprintf(`{%s,"card":"****%d","lines":[{"sku":%d}]}`, common, card%10, sku)
		}
	}
	for name, bodies := range map[string]map[string]string{"items": stored, "shown": shown} {
		c.put(name, bodies)
		for _, spec := range indexes {
			c.CreateIndex(c.t, name, spec)
		}
	}
}

// describeFind returns all pages of a find as text.
func (c *readCluster) describeFind(s *Session, collection string, req api.FindRequest) string {
	var out []string
	for req.Collection = collection; ; {
		page, err := s.FindPage(c.t.Context(), new(req))
		if err != nil {
			return fmt.Sprint("error ", routertest.CodeOf(err))
		}
		for _, d := range page.Docs {
			out = append(out, fmt.Sprint(d.ID, doc.Raw(d.Body), doc.Raw(d.Meta)))
		}
		if req.Want != api.WantDocuments {
			return fmt.Sprint(page.Count, routertest.InOrder(page.Values))
		}
		if req.Cursor = page.Cursor; len(page.Cursor) == 0 || req.Limit != 0 {
			return strings.Join(out, "\n")
		}
	}
}

func (c *readCluster) compareFind(req api.FindRequest) string {
	c.t.Helper()
	got, want := c.describeFind(c.ada, "items", req), c.describeFind(c.admin, "shown", req)
	if got != want {
		c.t.Fatalf("hidden data has changed the result of %s %s %s %s %s %s (want %d, hint %q, plan %d):\n%s\nwant\n%s",
			doc.Raw(req.Filter), doc.Raw(req.Sort), doc.Raw(req.Fields), doc.Raw(req.Group), doc.Raw(req.Rank), req.Field, req.Want, req.Hint, c.engine.Opts.AnyPlan, got, want)
	}
	return got
}

// TestFindsUnderPolicy runs random queries with random plans, and compares them with a collection that has only
// the visible data.
func TestFindsUnderPolicy(t *testing.T) {
	c, by := newReadCluster(t), routertest.By
	covering, partial := by("n"), by("title")
	covering.Include, partial.Partial = []string{"owner", "ssn", "card"}, routertest.Value(t, `{"ssn": 1}`)
	c.fill(by("owner"), by("owner", "ssn"), by("owner", "n"), by("ssn"), by("card", "owner"), by("lines.cost"), by("lines.sku"), by("$**"), covering, partial)
	random := rand.New(rand.NewPCG(3, 4))
	pick := func(all ...string) []byte { return routertest.Value(t, all[random.IntN(len(all))]) }
	for range 1200 {
		req := api.FindRequest{NoCursor: random.IntN(2) == 0, Bare: true, Filter: pick(``, `{"n": 2}`, `{"n": {"$gt": 2}}`, `{"owner": "bob"}`, `{"ssn": 1}`, `{"ssn": null}`, `{"ssn": {"$ne": 1}}`,
			`{"ssn": {"$exists": false}, "n": 1}`, `{"card": "****3"}`, `{"card": {"$gt": "9"}}`, `{"card": {"$lt": "9"}}`, `{"lines.cost": 2}`, `{"lines.0.cost": null}`,
			`{"lines.sku": 1}`, `{"lines": {"sku": 1}}`, `{"lines": {"$elemMatch": {"sku": 1, "cost": null}}}`, `{"$or": [{"ssn": 1}, {"n": 3}]}`, `{"$nor": [{"ssn": 1}]}`,
			`{"ssn": 1, "title": {"$gt": ""}}`, `{"$expr": {"$gt": [{"$divide": [6, "$n"]}, 2]}}`, `{"$expr": {"$eq": ["$ssn", 1]}}`, `{"$jsonSchema": {"required": ["ssn"]}}`,
			`{"_id": {"$in": ["d01", "d02", "d03", "d04", "d05", "d06"]}}`)}
		switch req.Want = []api.Want{api.WantDocuments, api.WantDocuments, api.WantCount, api.WantDistinct, api.WantGroups}[random.IntN(5)]; req.Want {
		case api.WantDocuments:
			req.Sort = pick(``, `{"n": 1}`, `{"ssn": -1}`, `{"card": 1}`, `{"lines.cost": 1}`, `{"_id": -1}`)
			req.Fields = pick(``, `{"ssn": 1}`, `{"card": 1}`, `{"n": 1}`, `{"x": "$lines.cost"}`)
			req.Skip, req.Limit, req.MaxDocs = uint64(random.IntN(2)*3), uint64(random.IntN(2)*4), uint32(random.IntN(2)*7)
		case api.WantDistinct:
			req.Field = []string{"ssn", "card", "n", "lines.cost", "lines", "owner"}[random.IntN(6)]
		case api.WantGroups:
			req.Group = pick(`{"_id": "$ssn", "n": {"$sum": 1}}`, `{"_id": "$card"}`, `{"_id": "$n", "s": {"$max": "$ssn"}}`)
		}
		if random.IntN(10) == 0 {
			req.Collation = routertest.Value(t, `{"locale": "en", "strength": 1}`)
		}
		c.engine.Opts.AnyPlan = random.Uint64N(8)
		c.compareFind(req)
	}
}

func TestSearchUnderPolicy(t *testing.T) {
	c := newReadCluster(t)
	kind := func(kind string, fields ...string) api.IndexSpec {
		spec := routertest.By(fields...)
		spec.Kind = kind
		return spec
	}
	search := api.IndexSpec{Name: "default", Kind: api.SearchIndex, Options: routertest.Value(t, `{"mappings": {"dynamic": true}}`)}
	text := kind(api.TextIndex, "$**")
	text.Options = routertest.Value(t, `{}`)
	c.fill(routertest.By("owner"), search, vectorIndex(t, 2, "euclidean"), text, kind(index.Plane, "at"), kind(index.Plane, "home"))
	value := func(text string) []byte { return routertest.Value(t, text) }
	for _, tc := range []struct {
		req   api.FindRequest
		empty bool
	}{
		{req: api.FindRequest{Rank: value(`{"$search": {"text": {"query": "white red", "path": ["title", "notes"]}}}`), MaxDocs: 5}},
		{req: api.FindRequest{Rank: value(`{"$search": {"text": {"query": "red", "path": "title"}}}`), Filter: value(`{"n": 2}`), Sort: value(`{"card": 1}`)}},
		{req: api.FindRequest{Rank: value(`{"$search": {"text": {"query": "white", "path": "title"}}}`), Want: api.WantCount}},
		{req: api.FindRequest{Rank: value(`{"$search": {"text": {"query": "red", "path": "notes"}}}`)}, empty: true},
		{req: api.FindRequest{Filter: value(`{"$text": {"$search": "red -blue"}}`)}},
		{req: api.FindRequest{Rank: value(`{"$vectorSearch": {"index": "v", "path": "v", "queryVector": [40, 1], "exact": true, "limit": 4}}`), Limit: 4}},
		{req: api.FindRequest{Rank: value(`{"$geoNear": {"key": "at", "near": [30, 1]}}`), Limit: 5}},
		{req: api.FindRequest{Rank: value(`{"$geoNear": {"key": "home", "near": [1, 1]}}`)}, empty: true},
	} {
		if got := c.compareFind(tc.req); (got == "") != tc.empty || strings.HasPrefix(got, "error") {
			t.Errorf("%s %s: %q", doc.Raw(tc.req.Rank), doc.Raw(tc.req.Filter), got)
		}
	}
}

func TestScansAndCostsUnderPolicy(t *testing.T) {
	c, ctx := newReadCluster(t), t.Context()
	c.fill(routertest.By("owner"))
	scan := func(s *Session, req api.ScanRequest) (out []string) {
		for more := true; more; more = len(req.Cursor) > 0 {
			page, e := s.Scan(ctx, new(req), nil)
			c.expect(api.CodeOK, e)
			if s == c.ada && page.Cost.Keys+page.Cost.Bytes != 0 {
				t.Errorf("the cost is %+v", page.Cost)
			}
			for _, d := range page.Docs {
				out = append(out, fmt.Sprint(d.ID, doc.Raw(d.Body)))
			}
			req.Cursor, out = page.Cursor, append(out, "end of page")
		}
		return out
	}
	for _, req := range []api.ScanRequest{{}, {Limit: 4}, {Limit: 3, Reverse: true}, {Prefix: "d1", Limit: 1, NoBody: true}} {
		req.Collection = "items"
		got := scan(c.ada, req)
		req.Collection = "shown"
		if want := scan(c.admin, req); !slices.Equal(got, want) {
			t.Errorf("%+v: %q, want %q", req, got, want)
		}
	}
	count, e := c.ada.Count(ctx, &api.CountRequest{Collection: "items"})
	c.expect(api.CodeOK, e)
	if want, _ := c.admin.Size(ctx, "shown"); count.Count != want.Count || count.Bytes+count.Cost.Keys != 0 {
		t.Errorf("the count is %+v, want %d", count, want.Count)
	}

	// Whether the last page has a cursor must not depend on the hidden documents after it.
	for _, noCursor := range []bool{false, true} {
		page, e := c.ada.Find(ctx, &api.FindRequest{Collection: "items", Limit: count.Count, Explain: true, NoCursor: noCursor}, nil)
		c.expect(api.CodeOK, e)
		if (len(page.Cursor) == 0) != noCursor || page.Cost.Keys+page.Cost.Docs != 0 || len(page.Uses) != 1 || page.Uses[0].How != exec.PlanWithheld {
			t.Errorf("cursor %x, cost %+v, plans %+v", page.Cursor, page.Cost, page.Uses)
		}
	}
	_, e = c.ada.Find(ctx, &api.FindRequest{Collection: "items", MaxCost: 1e9}, nil)
	c.expect(api.CodeNotAllowed, e)

	inner, _ := c.ada.Find(ctx, &api.FindRequest{Collection: "items", Narrow: true}, nil)
	outer, _ := c.ada.findForClient(ctx, &api.FindRequest{Collection: "items", Narrow: true}, nil)
	if !inner.Narrow || outer.Narrow || len(outer.IDs)+len(outer.Searches) > 0 {
		t.Errorf("only the engine's own transactions may get a read set: %v, %v", inner.Narrow, outer.Narrow)
	}

	_, e = c.admin.Alter(ctx, &api.AlterRequest{Name: "view", Action: api.AlterCreateView, View: api.View{On: "items"}})
	c.expect(api.CodeOK, e)
	aggregate := func(s *Session, name string) string {
		stages := fmt.Sprintf(`[{"$unionWith": %q}, {"$lookup": {"from": %[1]q, "localField": "n", "foreignField": "ssn", "as": "a"}},
			{"$graphLookup": {"from": %[1]q, "startWith": "$n", "connectFromField": "n", "connectToField": "n", "as": "b"}},
			{"$project": {"card": 1, "ssn": 1, "a": 1, "b": {"$size": "$b"}}}]`, name)
		page, e := s.Aggregate(ctx, &api.AggregateRequest{Collection: name, Pipeline: routertest.Value(t, stages)}, nil)
		c.expect(api.CodeOK, e)
		return doc.Raw(page.Results).String()
	}
	if want := aggregate(c.admin, "shown"); aggregate(c.ada, "items") != want || aggregate(c.ada, "view") != want {
		t.Errorf("the pipeline returns %s, want %s", aggregate(c.ada, "items"), want)
	}
}

func TestGetsAndHistoryUnderPolicy(t *testing.T) {
	c, ctx := newReadCluster(t), t.Context()
	for _, owner := range []string{"ada", "bob", "", "ada", "", "ada"} {
		if owner == "" {
			c.One("n1", "items", api.WriteItem{Op: api.OpDelete, ID: "own"})
		} else {
			c.put("items", map[string]string{"own": fmt.Sprintf(`{"owner":%q,"ssn":1}`, owner), "other": `{"owner":"bob"}`})
		}
	}
	now, _ := c.admin.StrictNow(ctx)
	for _, req := range []api.GetRequest{{}, {NoBody: true}, {MaxBytes: 1}, {AtVersion: 1}, {AtVersion: 9}, {AtTime: now}} {
		req.Collection, req.IDs = "items", []string{"other", "never", "own"}
		reply, e := c.ada.Get(ctx, &req)
		c.expect(api.CodeOK, e)
		other, never, own := reply.Results[0], reply.Results[1], reply.Results[2]
		if got, want := fmt.Sprintf("%#v %v", other.Error, other.Doc), fmt.Sprintf("%#v %v", never.Error, never.Doc); strings.Replace(got, "other", "never", 1) != want {
			t.Errorf("%+v: a hidden document gives %s, a missing one %s", req, got, want)
		}
		if want := routertest.Value(t, `{"owner":"ada"}`); doc.Raw(own.Doc.Body).Equal(want) == (req.NoBody || req.MaxBytes != 0 || req.AtVersion == 9) {
			t.Errorf("%+v: %+v", req, own)
		}
	}
	var versions []string
	for req := (api.HistoryRequest{Collection: "items", ID: "own", Limit: 2}); ; {
		reply, e := c.ada.History(ctx, new(req))
		c.expect(api.CodeOK, e)
		for _, d := range reply.Versions {
			versions, req.Before = append(versions, fmt.Sprint(d.Version, d.Deleted, doc.Raw(d.Body).Len())), d.Version
		}
		if !reply.More {
			break
		}
	}
	if want := []string{"6 false 1", "5 true 0", "4 false 1", "1 false 1"}; !slices.Equal(versions, want) {
		t.Errorf("versions %q, want %q", versions, want)
	}
	_, hidden := c.ada.History(ctx, &api.HistoryRequest{Collection: "items", ID: "other"})
	_, missing := c.ada.History(ctx, &api.HistoryRequest{Collection: "items", ID: "never"})
	if hidden == nil || strings.Replace(hidden.Error(), "other", "never", 1) != missing.Error() {
		t.Errorf("the history of a hidden document: %v; of a missing one: %v", hidden, missing)
	}

	// The policy follows a rename, also for reads under the former name.
	_, e := c.admin.Alter(ctx, &api.AlterRequest{Name: "items", Action: api.AlterRename, To: "moved"})
	c.expect(api.CodeOK, e)
	reply, e := c.ada.Get(ctx, &api.GetRequest{Collection: "items", IDs: []string{"other"}, AtTime: now})
	c.expect(api.CodeOK, e)
	c.expect(api.CodeVersionNotFound, reply.Results[0].Error)
	if got := c.describeFind(c.ada, "items", api.FindRequest{AtTime: now}); strings.Contains(got, "bob") || !strings.Contains(got, "ada") || strings.Contains(got, "ssn") {
		t.Errorf("a find of the past returns %s", got)
	}
}

func TestChangingAccessPolicy(t *testing.T) {
	c, ctx := newReadCluster(t), t.Context()
	c.fill()
	c.setPolicy(api.CodeBadPolicy, c.admin, api.AlterSetPolicy, api.PolicyAccess, `{"roles": {"member": {"hide": []}}}`)
	c.setPolicy(api.CodeNotAllowed, c.ada, api.AlterSetPolicy, api.PolicyAccess, ``)
	c.compareFind(api.FindRequest{})

	// ada has the manage permission and may read the cluster.
	for _, req := range []api.AlterRequest{{Name: "items", Action: api.AlterDrop}, {Name: "items", Action: api.AlterRename, To: "x"}, {Name: "x", Action: api.AlterClone, To: "items"}} {
		_, e := c.ada.Alter(ctx, &req)
		c.expect(api.CodeNotAllowed, e)
	}
	_, e := c.ada.Hold(ctx, &api.HoldRequest{Hold: c.RequestID(), Seconds: 60})
	c.expect(api.CodeNotAllowed, e)
	_, e = c.login("guest", "reader").Count(ctx, &api.CountRequest{Collection: "items"})
	c.expect(api.CodeNotAllowed, e)

	const rename = `{"migration": "m", "forward": {"taxID": "$ssn"}, "reverse": {"ssn": "$taxID"}, "keep": "both"}`
	c.setPolicy(api.CodeBadPolicy, c.admin, api.AlterSetPolicy, api.PolicyExpansion, rename)
	cur, err := c.ada.Query(ctx, &Query{FindRequest: api.FindRequest{Collection: "items"}})
	if err != nil {
		t.Fatal(err)
	}
	defer cur.Close()
	if _, err := cur.Next(ctx); err != nil {
		t.Fatal(err)
	}
	c.setPolicy(api.CodeOK, c.admin, api.AlterSetPolicy, api.PolicyAccess, `{"roles": {"member": {"read": {"n": 9}, "hidden": ["ssn", "taxID"]}}}`)
	if _, err := cur.Next(ctx); routertest.CodeOf(err) != api.CodeNotAllowed {
		t.Errorf("a cursor outlives its rules: %v", err)
	}
	c.setPolicy(api.CodeOK, c.admin, api.AlterSetPolicy, api.PolicyExpansion, rename)
	c.setPolicy(api.CodeBadPolicy, c.admin, api.AlterSetPolicy, api.PolicyAccess, readPolicy)
	c.setPolicy(api.CodeBadPolicy, c.admin, api.AlterSetPolicy, api.PolicyExpansion, `{"migration": "m", "forward": {"m": "$n"}, "reverse": {"n": "$m"}, "keep": "new"}`)

	for s, want := range map[*Session]uint64{c.ada: 0, c.admin: 7} {
		status := api.NodeStatus{Groups: []api.GroupStatus{{Documents: 7, Leases: []api.HistoryLease{{Bytes: 7}}}}}
		if c.engine.Auth.RedactStatus(s.caller, &status); status.Groups[0].Documents != want || status.Groups[0].Leases[0].Bytes != want {
			t.Errorf("the status has %+v, want sizes of %d", status.Groups[0], want)
		}
	}
}

// TestPolicyReachesLaggingNode reads through a node whose catalog lacks the policy.
func TestPolicyReachesLaggingNode(t *testing.T) {
	c := withAdmin(t, routertest.NewFakeCluster(t, 3, 3))
	c.login("ada", "reader")
	c.put("items", map[string]string{"a": `{"owner": "bob"}`})
	late, peers := c.Late(t)
	c.GoBy(late)
	c.setPolicy(api.CodeOK, c.admin, api.AlterSetPolicy, api.PolicyAccess, `{"roles": {"reader": {"read": {"owner": "$$user.id"}}}}`)
	peers.Hears.Store(true)
	ada := routertest.Component[*Engine](c.Nodes["n3"].Router).SessionOf(auth.As(t.Context(), auth.Identity{User: "ada"}))
	reply, e := ada.Get(t.Context(), &api.GetRequest{Collection: "items", IDs: []string{"a"}})
	c.expect(api.CodeOK, e)
	c.expect(api.CodeNotFound, reply.Results[0].Error)
	if stored, _ := c.Places.View().Collection("items"); stored.Bound == 0 || stored.Bound == placement.Closed {
		t.Errorf("the change does not fence reads: the bound is %d", stored.Bound)
	}
}

// Dead letters, stored responses and unfinished branches have copies of documents, and no policy.
func TestPolicyClosesSystemCollections(t *testing.T) {
	c := newReadCluster(t)
	for _, name := range []string{api.ConsumerRecords, api.SessionRecords, api.TemporaryPrefix + "branch.x.0"} {
		_, e := c.ada.Count(t.Context(), &api.CountRequest{Collection: name})
		c.expect(api.CodeNotAllowed, e)
	}
	c.expect(api.CodeOK, c.engine.Auth.Authorize(c.ada.caller, api.KindGet, &api.GetRequest{Collection: api.SessionRecords, IDs: []string{"a"}}))
}

func TestPolicyOfDroppedCollection(t *testing.T) {
	c, ctx := newReadCluster(t), t.Context()
	c.role("scratch", api.Grant{Rights: api.RightRead | api.RightWrite | api.RightManage, On: "mine"})
	eve := c.login("eve", "member", "scratch")
	_, e := c.admin.Alter(ctx, &api.AlterRequest{Name: "items", Action: api.AlterDrop})
	c.expect(api.CodeOK, e)
	for _, req := range []api.AlterRequest{{Name: "items", Action: api.AlterUndrop, To: "mine"}, {Name: "items", Action: api.AlterPurge}} {
		_, e = eve.Alter(ctx, &req)
		c.expect(api.CodeNotAllowed, e)
	}
	_, e = c.login("bob", "owner").Alter(ctx, &api.AlterRequest{Name: "items", Action: api.AlterUndrop})
	c.expect(api.CodeOK, e)
}

// TestPolicyUsesIndex compares a policy on an indexed field with the same filter written by hand.
func TestPolicyUsesIndex(t *testing.T) {
	c := newReadCluster(t)
	c.setPolicy(api.CodeOK, c.admin, api.AlterSetPolicy, api.PolicyAccess, `{"roles": {"member": {"read": {"owner": "$$user.id"}}, "reader": {}}}`)
	bodies := map[string]string{}
	for i := range 1000 {
		bodies[fmt.Sprint("d", i)] = fmt.Sprintf(`{"owner": %q, "n": %d}`, map[bool]string{true: "ada", false: fmt.Sprint("u", i%50)}[i%50 == 0], i)
	}
	c.put("items", bodies)
	c.CreateIndex(t, "items", routertest.By("owner"))
	sessions := [2]*Session{c.login("bob", "reader"), c.ada}
	filters := [2][]byte{routertest.Value(t, `{"owner": "ada", "n": {"$gte": 0}}`), routertest.Value(t, `{"n": {"$gte": 0}}`)}
	for i, s := range sessions {
		before := c.engine.Reads.QueryStats().Docs
		page, e := s.Find(t.Context(), &api.FindRequest{Collection: "items", Filter: filters[i], NoCursor: true}, nil)
		c.expect(api.CodeOK, e)
		if examined := c.engine.Reads.QueryStats().Docs - before; examined != 20 || len(page.Docs) != 20 {
			t.Errorf("%s examines %d documents and finds %d, want 20", doc.Raw(filters[i]), examined, len(page.Docs))
		}
	}
}

// TestPrefixesAreRules reads with several ID prefixes, which older nodes get as a part of the filter.
func TestPrefixesAreRules(t *testing.T) {
	for _, level := range []placement.Level{placement.Level3, placement.Level4} {
		c := withAdmin(t, routertest.NewClusterAtLevel(t, 2, 3, level))
		c.put("items", map[string]string{"a/1": `{"n":1}`, "b/1": `{"n":0}`, "c/1": `{"n":1}`})
		c.role("tenant", api.Grant{Rights: api.RightRead, On: "items", Prefix: "a/"}, api.Grant{Rights: api.RightRead, On: "items", Prefix: "c/"})
		ada := c.login("ada", "tenant")
		if got := c.describeFind(ada, "items", api.FindRequest{Filter: routertest.Value(t, `{"$expr": {"$divide": [1, "$n"]}}`)}); strings.Count(got, `/1`) != 2 {
			t.Errorf("level %d: %s", level, got)
		}
		_, e := ada.Get(t.Context(), &api.GetRequest{Collection: "items", IDs: []string{"b/1"}})
		c.expect(api.CodeNotAllowed, e)
	}
}

// A search under a policy of version 2 reads its index if that has fewer entries than there are visible documents.
func TestIndexedSearchUnderPolicy(t *testing.T) {
	c := newReadCluster(t)
	c.setPolicy(api.CodeOK, c.admin, api.AlterSetPolicy, api.PolicyAccess, `{"version": 2, "roles": {"member": {"read": {"owner": "$$user.id"}}}}`)
	put := func(id, owner, title string) { c.Put("n1", "items", id, routertest.M{"owner": owner, "title": title}) }
	for i := range 300 {
		put(fmt.Sprint("mine", i), "ada", "common")
	}
	put("rare1", "ada", "rare common")
	put("rare2", "ada", "rare rare")
	c.CreateIndex(t, "items", routertest.By("owner"))
	c.CreateIndex(t, "items", api.IndexSpec{Name: "default", Kind: api.SearchIndex, Options: routertest.Value(t, `{"mappings": {"dynamic": true}}`)})
	search := func() (found string, examined uint64) {
		pipeline := routertest.Value(t, `[{"$search": {"text": {"query": "rare", "path": "title"}}}, {"$project": {"s": {"$meta": "searchScore"}}}]`)
		before := c.engine.Reads.QueryStats().Docs
		page, e := c.ada.Aggregate(t.Context(), &api.AggregateRequest{Collection: "items", Pipeline: pipeline}, nil)
		c.expect(api.CodeOK, e)
		return doc.Raw(page.Results).String(), c.engine.Reads.QueryStats().Docs - before
	}
	want, examined := search()
	if strings.Count(want, "rare") != 2 || examined == 0 || examined > 20 {
		t.Errorf("%s, after reading %d documents", want, examined)
	}
	for i := range 1000 {
		put(fmt.Sprint("theirs", i), "bob", "rare")
	}
	if got, examined := search(); got != want || examined > 700 {
		t.Errorf("with hidden documents: %s, want %s; it has read %d documents", got, want, examined)
	}
}

// A transaction that writes a document unchanged gets the same scores, from a scan and from the index.
func TestOwnWritesKeepScoresUnderPolicy(t *testing.T) {
	c := newReadCluster(t)
	for i := range 30 {
		c.Put("n1", "items", fmt.Sprint(i), routertest.M{"owner": "ada", "title": []string{"red blue", "red", "green"}[i%3]})
	}
	c.CreateIndex(t, "items", api.IndexSpec{Name: "default", Kind: api.SearchIndex, Options: routertest.Value(t, `{"mappings": {"dynamic": true}}`)})
	for version := 1; version <= 2; version++ {
		policy := fmt.Sprintf(`{"version": %d, "roles": {"member": {"read": {"owner": "$$user.id"}}}}`, version)
		c.setPolicy(api.CodeOK, c.admin, api.AlterSetPolicy, api.PolicyAccess, policy)
		best := func(own ...api.Document) string {
			page, e := c.ada.Find(t.Context(), &api.FindRequest{
				Collection: "items", Own: own, Limit: 1, Fields: routertest.Value(t, `{"s": {"$meta": "searchScore"}}`),
				Rank: routertest.Value(t, `{"$search": {"text": {"query": "red blue green", "path": "title"}}}`),
			}, nil)
			c.expect(api.CodeOK, e)
			return doc.Raw(page.Docs[0].Body).String()
		}
		unchanged := api.Document{ID: "9", Version: 2, Body: routertest.Value(t, `{"owner": "ada", "title": "red blue"}`)}
		if got, want := best(unchanged), best(); got != want {
			t.Errorf("version %d: %s, want %s", version, got, want)
		}
	}
}

// The statistics of a search are the same if its scan of the visible documents pauses inside a partition, although
// the index is cheaper for the partitions that remain.
func TestSearchUnderPolicyInSteps(t *testing.T) {
	c := withAdmin(t, routertest.NewFakeCluster(t, 2, 1))
	c.role("member", api.Grant{Rights: api.RightRead, On: "*"})
	c.ada = c.login("ada", "member")
	_, e := c.admin.Alter(t.Context(), &api.AlterRequest{Name: "items", Action: api.AlterCreate, Options: api.CollectionOptions{Separator: "/"}})
	c.expect(api.CodeOK, e)
	c.setPolicy(api.CodeOK, c.admin, api.AlterSetPolicy, api.PolicyAccess, `{"version": 2, "roles": {"member": {"read": {"owner": "$$user.id"}}}}`)
	bodies := map[string]string{}
	for i := range 321 {
		id, title := fmt.Sprint("together/", i), "red"
		if i < 21 {
			id, title = fmt.Sprint("apart", i), "red blue"
		} else if i < 41 {
			title = "green"
		}
		bodies[id] = fmt.Sprintf(`{"owner": "ada", "title": %q}`, title)
	}
	c.put("items", bodies)
	c.CreateIndex(t, "items", api.IndexSpec{Name: "default", Kind: api.SearchIndex, Options: routertest.Value(t, `{"mappings": {"dynamic": true}}`)})
	search := func(docs int) string {
		c.Nodes["n1"].Router.Opts.FindDocs = docs
		pipeline := routertest.Value(t, `[{"$search": {"text": {"query": "red blue", "path": "title"}}}, {"$limit": 3},
			{"$project": {"s": {"$meta": "searchScore"}}}]`)
		page, e := c.ada.Aggregate(t.Context(), &api.AggregateRequest{Collection: "items", Pipeline: pipeline}, nil)
		c.expect(api.CodeOK, e)
		return doc.Raw(page.Results).String()
	}
	if got, want := search(30), search(1000); got != want {
		t.Errorf("in several requests: %s, want %s", got, want)
	}
}

// The entries of a global index are in the order of the stored values, which a sort must not reveal.
func TestGlobalIndexOrderUnderPolicy(t *testing.T) {
	c := newReadCluster(t)
	for i, secret := range []int{5, 9, 1, 7, 3, 8} {
		c.Put("n1", "items", fmt.Sprint("d", i), routertest.M{"owner": "ada", "n": 1, "ssn": secret, "card": secret})
	}
	for _, field := range []string{"ssn", "card"} {
		first := func() (all string) {
			for _, direction := range []int{1, -1} {
				pipeline := fmt.Sprintf(`[{"$match": {"n": 1}}, {"$sort": {%q: %d}}, {"$limit": 2}]`, field, direction)
				page, e := c.ada.Aggregate(t.Context(), &api.AggregateRequest{Collection: "items", Pipeline: routertest.Value(t, pipeline)}, nil)
				c.expect(api.CodeOK, e)
				all += doc.Raw(page.Results).String()
			}
			return all
		}
		want := first()
		c.Held(t, "items", c.CreateByValue(t, "items", routertest.Global(routertest.By("n", field))))
		if got := first(); got != want {
			t.Errorf("by %s: %s, want %s", field, got, want)
		}
	}
}
