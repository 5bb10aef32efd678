package live_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/live"
	. "github.com/impossibledb/idb/router/routertest"
	_ "github.com/impossibledb/idb/router/routertest/link"
)

// client is the loop that docs/protocol.md describes.
type client struct {
	t       *testing.T
	c       *FakeCluster
	session *engine.Session
	set     uint64
	time    uint64
	queries map[uint64]*clientQuery
	added   []uint64
	lastID  uint64
}

type clientQuery struct {
	api.LiveQuery
	docs []api.Document
	last api.LiveUpdate // of the last response; zero if it had none
}

func engineAt(c *FakeCluster, node placement.NodeID) *engine.Engine {
	return Component[*engine.Engine](c.Nodes[node].Router)
}

func statsOf(c *FakeCluster) live.Stats { return engineAt(c, "n1").Live.Stats() }

func newClient(t *testing.T, c *FakeCluster) *client {
	cl := &client{t: t, c: c, queries: map[uint64]*clientQuery{}}
	cl.connect(engineAt(c, "n1").NewSession(nil))
	t.Cleanup(func() { cl.session.Close() })
	return cl
}

// connect drops the session, so that the next request resumes all queries in another.
func (cl *client) connect(s *engine.Session) {
	if cl.session != nil {
		cl.session.Close()
	}
	cl.session, cl.set, cl.added = s, 0, slices.Sorted(maps.Keys(cl.queries))
}

// find builds a request from pairs such as "filter", `{"a":1}`.
func find(t *testing.T, collection string, parts ...any) api.FindRequest {
	req := api.FindRequest{Collection: collection}
	values := map[any]*[]byte{"filter": &req.Filter, "sort": &req.Sort, "fields": &req.Fields, "group": &req.Group, "collation": &req.Collation}
	for pair := range slices.Chunk(parts, 2) {
		if text, ok := pair[1].(string); ok {
			*values[pair[0]] = Value(t, text)
		} else {
			*map[any]*uint64{"skip": &req.Skip, "limit": &req.Limit}[pair[0]] = uint64(pair[1].(int))
		}
	}
	if req.Group != nil {
		req.Want = api.WantGroups
	}
	return req
}

func (cl *client) add(req api.FindRequest) *clientQuery {
	cl.lastID++
	q := &clientQuery{LiveQuery: api.LiveQuery{ID: cl.lastID, Find: req}}
	cl.queries[q.ID], cl.added = q, append(cl.added, q.ID)
	return q
}

func (cl *client) try(req api.LiveRequest) *api.Error {
	req.Set = cl.set
	for _, id := range cl.added {
		cl.queries[id].Time = cl.time
		req.Add = append(req.Add, cl.queries[id].LiveQuery)
	}
	page, e := cl.session.Live(cl.t.Context(), &req, nil)
	if e != nil {
		return e
	}
	if page.Time < max(cl.time, req.MinTime) {
		cl.t.Errorf("the time is %d, after %d and with MinTime %d", page.Time, cl.time, req.MinTime)
	}
	cl.set, cl.time, cl.added = page.Set, page.Time, nil
	for _, q := range cl.queries {
		q.last = api.LiveUpdate{}
	}
	for _, u := range page.Updates {
		q := cl.queries[u.Query]
		if q.last, q.Digest = u, u.Digest; u.Error != nil {
			delete(cl.queries, u.Query)
		}
		if u.Reset {
			q.docs = nil
		}
		for _, p := range u.Patches {
			if p.Op != api.LiveEnter {
				q.docs = slices.Delete(q.docs, int(p.From), int(p.From)+1)
			}
			if p.Op != api.LiveLeave {
				q.docs = slices.Insert(q.docs, int(p.To), p.Doc)
			}
		}
	}
	return nil
}

// sync takes a delivery that has all writes so far. The nodes of the fake cluster share a clock.
func (cl *client) sync() {
	cl.t.Helper()
	if e := cl.try(api.LiveRequest{MinTime: uint64(cl.c.Clock.Now())}); e != nil {
		cl.t.Fatal(e)
	}
}

func (q *clientQuery) ids() string { return strings.Join(IdsOf(q.docs), " ") }

// check compares every result with the query's answer at the set's timestamp.
func (cl *client) check() {
	cl.t.Helper()
	for _, q := range cl.queries {
		req, got := q.Find, ""
		if req.AtTime = cl.time; req.Want == api.WantGroups {
			groups := doc.AppendArrayHead(nil, len(q.docs))
			for _, d := range q.docs {
				groups = append(groups, d.Body...)
			}
			got = InOrder(groups)
		} else {
			for _, d := range q.docs {
				got += fmt.Sprintf("%s version %d of %d and %d: %x\n", d.ID, d.Version, d.CreatedAt, d.UpdatedAt, d.Body)
			}
		}
		if _, _, _, want := cl.c.Read(cl.t, &req); got != want {
			cl.t.Fatalf("the result of query %d differs from the query:\n%s\nwant\n%s", q.ID, got, want)
		}
	}
}

func put(t *testing.T, c *FakeCluster, collection, id, body string) {
	t.Helper()
	if r := c.One("n2", collection, api.WriteItem{Op: api.OpPut, ID: id, Body: Value(t, body)}); r.Error != nil {
		t.Fatal(r.Error)
	}
}
