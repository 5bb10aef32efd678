package exec

import (
	"container/list"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/shapes"
	"github.com/impossibledb/idb/txn/hlc"
)

// queriesTimeout is how long a list of queries waits for other nodes.
const queriesTimeout = 2 * time.Second

// queryLog keeps the statistics of this node's queries by shape.
type queryLog struct {
	slow time.Duration // threshold of the slow query log; 0: disabled

	mu     sync.Mutex
	shapes map[queryKey]*list.Element // guarded by mu; of *shapeEntry
	recent list.List                  // guarded by mu; most recently used first
	stats  QueryStats                 // guarded by mu
	since  uint64                     // guarded by mu; time of the first query
	forgot time.Time                  // guarded by mu; the last use of the last shape that was evicted

	uses map[placement.CollectionID]*shapes.Uses // guarded by mu
}

type queryKey struct{ collection, what, shape string }

// QueryStats counts the queries that a node has served.
type QueryStats struct {
	Plans   map[string]uint64 // by access method: index, scan, id
	Slow    uint64
	Docs    uint64 // examined
	Found   uint64
	Shapes  int // cached
	Dropped uint64
}

var wants = map[api.Want]string{api.WantDocuments: "find", api.WantCount: "count", api.WantDistinct: "distinct", api.WantChanged: "update", api.WantGroups: "group", api.WantParts: "group"}

// shapeOf is a query without its values.
func shapeOf(q *api.FindRequest) string {
	shape := query.Shape(q.Filter)
	if q.Field != "" {
		shape = q.Field + " of " + shape
	}
	for _, part := range []struct {
		name  string
		raw   []byte
		shape func(doc.Raw) string
	}{{" sort ", q.Sort, query.ShapeOfFields}, {" fields ", q.Fields, query.ShapeOfFields}, {" update ", q.Update, query.ShapeOfUpdate}, {" group ", q.Group, query.ShapeOfExpression}} {
		if len(part.raw) > 0 {
			shape += part.name + part.shape(part.raw)
		}
	}
	if q.Limit > 0 {
		shape += " limit ?"
	}
	return shape
}

// recordQuery adds a finished query to the statistics. page is nil if it failed.
func (r *Executor) recordQuery(q *api.FindRequest, f *findExecution, page *api.FindPage, e *api.Error) {
	if e != nil && e.Code < 400 && e.Code != api.CodeQueryFailed && e.Code != api.CodeIndexNeeded {
		return // an invalid query, or an unknown collection
	}
	if q.PlanOnly {
		return
	}
	took := time.Since(f.start)
	var found uint64
	if page != nil {
		found = max(page.Count, uint64(len(page.Docs)))
		if len(page.Values) > 0 {
			found = uint64(doc.Raw(page.Values).Len())
		}
	}
	how := "scan"
	switch {
	case f.named != nil:
		how = "id"
	case f.byIndex:
		how = "index"
	}
	key := queryKey{q.Collection, wants[q.Want], shapeOf(q)}
	l := &r.queries
	l.mu.Lock()
	if l.since == 0 {
		l.since = uint64(r.Opts.Clock.Now())
	}
	s := l.entryLocked(key)
	s.Calls++
	if e != nil {
		s.Failed++
	}
	s.Micros += uint64(took.Microseconds())
	s.MaxMicros = max(s.MaxMicros, uint64(took.Microseconds()))
	s.Keys, s.Docs, s.Bytes, s.Found = s.Keys+f.cost.Keys, s.Docs+f.cost.Docs, s.Bytes+f.cost.Bytes, s.Found+found
	s.Plan, s.Last = f.plan, uint64(r.Opts.Clock.Now())
	s.observe(f, found, e != nil && e.Code == api.CodeIndexNeeded)
	r.countUsesLocked(f)
	l.stats.Plans[how]++
	l.stats.Docs += f.cost.Docs
	l.stats.Found += found
	slow := l.slow > 0 && took >= l.slow
	if slow {
		l.stats.Slow++
	}
	l.mu.Unlock()
	if slow {
		r.Log.Warn("slow query", "collection", key.collection, "what", key.what, "query", key.shape, "took", took.Round(time.Millisecond).String(),
			"rows", f.cost.Keys, "documents", f.cost.Docs, "found", found, "plan", f.plan)
	}
}

// entryLocked returns the entry of a shape, and makes it the most recent one.
func (l *queryLog) entryLocked(key queryKey) *shapeEntry {
	if at := l.shapes[key]; at != nil {
		l.recent.MoveToFront(at)
		return at.Value.(*shapeEntry)
	}
	if l.shapes == nil {
		l.shapes, l.stats.Plans = make(map[queryKey]*list.Element), make(map[string]uint64)
	}
	if l.recent.Len() >= shapes.MaxShapes {
		old := l.recent.Remove(l.recent.Back()).(*shapeEntry)
		delete(l.shapes, queryKey{old.Collection, old.What, old.Shape})
		l.forgot = hlc.Timestamp(old.Last).Time()
		l.stats.Dropped++
	}
	key.collection = strings.Clone(key.collection) // do not retain the request's buffer
	s := new(shapeEntry)
	s.QueryShape = api.QueryShape{Collection: key.collection, What: key.what, Shape: key.shape}
	l.shapes[key] = l.recent.PushFront(s)
	return s
}

// QueryStats returns this node's query counters.
func (r *Executor) QueryStats() QueryStats {
	l := &r.queries
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.stats
	s.Plans = make(map[string]uint64, len(l.stats.Plans))
	maps.Copy(s.Plans, l.stats.Plans)
	s.Shapes = l.recent.Len()
	return s
}

// ListQueries serves KindQueries.
func (r *Executor) ListQueries(ctx context.Context, req *api.QueriesRequest) *api.QueriesReply {
	v := r.Opts.Placement.View()
	if req.Here || len(v.Nodes) == 0 {
		return &api.QueriesReply{Nodes: []api.NodeQueries{r.localQueries()}}
	}
	ctx, cancel := context.WithTimeout(ctx, queriesTimeout)
	defer cancel()
	reply := &api.QueriesReply{Nodes: make([]api.NodeQueries, len(v.Nodes))}
	r.Parallel(len(v.Nodes), func(i int) { reply.Nodes[i] = r.queriesOf(ctx, v.Nodes[i].ID) })
	return reply
}

func (r *Executor) localQueries() api.NodeQueries {
	l := &r.queries
	l.mu.Lock()
	defer l.mu.Unlock()
	n := api.NodeQueries{Node: string(r.Opts.Self), Since: l.since}
	for e := l.recent.Front(); e != nil; e = e.Next() {
		n.Queries = append(n.Queries, e.Value.(*shapeEntry).QueryShape)
	}
	return n
}

// queriesOf fetches one node's statistics.
func (r *Executor) queriesOf(ctx context.Context, node placement.NodeID) api.NodeQueries {
	if node == r.Opts.Self {
		return r.localQueries()
	}
	var reply api.QueriesReply
	body, err := r.Opts.Peers.Call(ctx, node, api.KindQueries, api.Append(nil, &api.QueriesRequest{Here: true}))
	if err == nil {
		err = api.Decode(body, &reply)
	}
	i := slices.IndexFunc(reply.Nodes, func(n api.NodeQueries) bool { return n.Node == string(node) })
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return api.NodeQueries{Node: string(node), Error: "no answer within " + queriesTimeout.String()}
	case err != nil:
		return api.NodeQueries{Node: string(node), Error: err.Error()}
	case i < 0:
		return api.NodeQueries{Node: string(node), Error: "it answered for another node"}
	}
	return reply.Nodes[i]
}
