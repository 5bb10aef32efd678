package mongo

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

func init() {
	register("explain", command{reads: true, fields: shapes{"explain": object | required, "verbosity": text}, run: runExplain})
}

// explanation is what explain tells of a command: how the shard groups find its documents, in
// the words of MongoDB's tools. Nothing is written.
type explanation struct {
	only bool // the plan; nothing is looked at
	engine.Explanation

	filter, sort doc.Raw
	filtered     atomic.Bool        // an index filter has applied
	top          string             // the stage above the plan; empty: none
	found        uint64             // documents
	took         time.Duration      // all together
	keys         map[string]doc.Raw // of indexes, by their names
}

// explained are the commands that can be explained, and the queries by which they read.
var explained = map[string]func(*call, context.Context) (*engine.Query, error){
	"find": (*call).explainedFind, "count": (*call).countQuery, "distinct": (*call).distinctQuery, "aggregate": (*call).readingStages,
	"update": (*call).writeQuery, "delete": (*call).writeQuery, "findAndModify": (*call).writeQuery, "findandmodify": (*call).writeQuery,
}

func runExplain(ctx context.Context, c *call, r *reply) error {
	verbosity := cmp.Or(c.text("verbosity"), "allPlansExecution")
	switch verbosity {
	case "queryPlanner", "executionStats", "allPlansExecution":
	default:
		return refuse(codeBadValue, "Enumeration value '%s' for field 'explain.verbosity' is not a valid value.", verbosity)
	}
	command := pipeline.SetField(c.get("explain"), "$db", nil)
	it := command.Iter()
	if !it.Next() {
		return refuse(codeCommandNotFound, "Explain failed due to unknown command: ''")
	}
	name := string(it.Key())
	if explained[name] == nil {
		return refuse(codeCommandNotFound, "Explain failed due to unknown command: '%s' (find, count, distinct, aggregate, update, delete and findAndModify can be explained)", name)
	}
	inner := &call{s: c.s, conn: c.conn, db: c.db, run: c.run, engine: c.engine}
	var list []field
	for it := command.Iter(); it.Next(); {
		list = append(list, field{string(it.Key()), it.Value()})
	}
	var err error
	if inner.fields, err = checkFields(name, list, commands[name].fields, everywhere); err != nil {
		return err
	}
	return inner.explain(ctx, r, verbosity == "queryPlanner", command)
}

// explain answers for the command that is explained.
func (c *call) explain(ctx context.Context, r *reply, only bool, command doc.Raw) error {
	e := &explanation{only: only, keys: map[string]doc.Raw{}}
	if err := c.applySettings(ctx, true); err != nil {
		return err
	}
	c.filtersUsed = &e.filtered
	start := time.Now()
	if err := e.run(c.limitIndexes(ctx), c); err != nil {
		return err
	}
	e.took = time.Since(start)
	if err := e.findKeys(ctx, c); err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(c.conn.nc.LocalAddr().String())
	number, _ := strconv.Atoi(port)
	answer := append(doc.Ordered{{Name: "explainVersion", Value: "1"}}, e.answer(c.namespace())...)
	answer = append(answer, doc.E{Name: "command", Value: command},
		doc.E{Name: "serverInfo", Value: doc.Ordered{{Name: "host", Value: host}, {Name: "port", Value: number}, {Name: "version", Value: mongoVersion}, {Name: "gitVersion", Value: "idb " + c.s.o.Version}}})
	return r.fields(answer)
}

// run runs the command as far as it only reads.
func (e *explanation) run(ctx context.Context, c *call) error {
	name := c.list[0].name
	q, err := explained[name](c, ctx)
	if err != nil {
		return err
	}
	q.Explain, q.PlanOnly = true, e.only
	cur, err := c.open(ctx, q)
	if err != nil {
		return err
	}
	defer cur.Close()
	for {
		d, err := cur.Next(ctx)
		if err != nil {
			return err
		}
		if d == nil {
			break
		}
		if e.found++; q.Want == api.WantDistinct {
			e.found = uint64(d.Len())
		}
	}
	e.Explanation = cur.Explain()
	if first, _ := doc.Element(e.Pipeline, 0); e.Pipeline != nil {
		e.filter = fieldOf(first, "$match")
		return nil
	}
	e.filter, e.sort = q.Filter, q.Sort
	switch {
	case name == "count":
		e.top = "COUNT"
	case name == "update" || c.has("update"):
		e.top = "UPDATE"
	case name != "find" && name != "distinct":
		e.top = "DELETE"
	}
	return nil
}

// writeQuery returns the query for the documents that a write is about.
func (c *call) writeQuery(ctx context.Context) (*engine.Query, error) {
	if err := c.refuseView(ctx); err != nil {
		return nil, err
	}
	name := c.list[0].name
	one := c.fields
	filter := "query"
	if name == "update" || name == "delete" {
		list := c.get(name + "s")
		if list.Len() != 1 {
			return nil, refuse(codeInvalidLength, "explained write batches must be of size 1")
		}
		one, filter = fields{of: name}, "q"
		statement, _ := doc.Element(list, 0)
		for it := statement.Iter(); it.Next(); {
			one.list = append(one.list, field{string(it.Key()), it.Value()})
		}
	}
	collection, err := c.target()
	if err != nil {
		return nil, err
	}
	st := c.statement(ctx, collection, &one, filter, name == "update" && one.flag("multi") || name == "delete" && one.number("limit") == 0)
	if st.Update = one.get("update"); name == "update" {
		st.Update = one.get("u")
	}
	q := c.query(ctx, collection)
	if q.Filter, q.Sort, q.Collation = st.Filter, st.Sort, st.Collation; !st.Multi {
		q.Limit = 1
	}
	return q, st.Check()
}

// readingStages returns the query of an aggregate without the stage that would write.
func (c *call) readingStages(ctx context.Context) (*engine.Query, error) {
	q, err := c.aggregateQuery(ctx)
	if err != nil || !writesOut(q.Pipeline) {
		return q, err
	}
	checked, err := c.open(ctx, q)
	if err != nil {
		return nil, err
	}
	checked.Close()
	stages := pipeline.Elements(q.Pipeline)
	q.Pipeline = pipeline.Array(stages[:len(stages)-1])
	return q, nil
}

// findKeys looks up what the indexes are by.
func (e *explanation) findKeys(ctx context.Context, c *call) error {
	if !slices.ContainsFunc(e.Uses, func(u api.IndexUse) bool { return u.Index != "" }) {
		return nil
	}
	d, err := c.describe(ctx, e.Collection)
	if d == nil {
		return err
	}
	for i := range d.Indexes {
		e.keys[d.Indexes[i].Spec.Name] = indexKey(catalog.Definition(&d.Indexes[i]))
	}
	return nil
}

// answer is a query's plan; of a pipeline whose stages do not all run on the shard groups, the
// plan is the first of its stages.
func (e *explanation) answer(namespace string) doc.Ordered {
	planned := doc.Ordered{{Name: "queryPlanner", Value: doc.Ordered{
		{Name: "namespace", Value: namespace}, {Name: "indexFilterSet", Value: e.filtered.Load()}, {Name: "parsedQuery", Value: e.filterOr()},
		{Name: "winningPlan", Value: e.tree(false)}, {Name: "rejectedPlans", Value: e.rejected()},
	}}}
	found := e.found
	if len(e.Stages) > 0 {
		found = e.Stages[0].Out
	}
	if !e.only {
		keys, docs := uint64(0), uint64(0)
		for i := range e.Uses {
			keys, docs = keys+entriesOf(&e.Uses[i]), docs+e.Uses[i].Docs
		}
		planned = append(planned, doc.E{Name: "executionStats", Value: doc.Ordered{
			{Name: "executionSuccess", Value: true}, {Name: "nReturned", Value: found}, {Name: "executionTimeMillis", Value: e.took.Milliseconds()},
			{Name: "totalKeysExamined", Value: keys}, {Name: "totalDocsExamined", Value: docs}, {Name: "executionStages", Value: e.tree(true)},
		}})
	}
	var own []api.StageRun // that the node runs
	for _, s := range e.Stages {
		if s.Depth == 0 && !s.Shards {
			own = append(own, s)
		}
	}
	if len(own) == 0 {
		return planned
	}
	stages := []any{doc.Ordered{{Name: "$cursor", Value: planned}}}
	for i, s := range own {
		step, _ := doc.Element(e.Pipeline, e.Pipeline.Len()-len(own)+i)
		spec, _ := doc.Field(step, s.Stage)
		one := doc.Ordered{{Name: s.Stage, Value: spec}}
		if !e.only {
			one = append(one, doc.E{Name: "nReturned", Value: s.Out}, doc.E{Name: "executionTimeMillisEstimate", Value: s.Micros / 1000}, doc.E{Name: "usedDisk", Value: s.Spilled > 0})
		}
		stages = append(stages, one)
	}
	return doc.Ordered{{Name: "stages", Value: stages}}
}

func (e *explanation) filterOr() doc.Raw {
	if e.filter == nil {
		return doc.EmptyMap()
	}
	return e.filter
}

// entriesOf is how many entries of indexes a group has read.
func entriesOf(u *api.IndexUse) (n uint64) {
	for _, s := range u.Steps {
		if s.Index != "" {
			n += s.Rows
		}
	}
	return n
}

// tree draws the plans. Shard groups that have chosen the same one share a branch.
func (e *explanation) tree(stats bool) doc.Ordered {
	var plans []api.IndexUse
	for _, u := range e.Uses {
		plans = api.JoinUse(plans, u, func(s api.IndexUse) bool { return s.Index == u.Index && s.How == u.How })
	}
	node := func(name string, rows, micros uint64, more ...doc.E) doc.Ordered {
		n := doc.Ordered{{Name: "stage", Value: name}}
		if stats {
			n = append(n, doc.E{Name: "nReturned", Value: rows}, doc.E{Name: "executionTimeMillisEstimate", Value: micros / 1000})
		}
		return append(n, more...)
	}
	var branches []any
	for i := range plans {
		branches = append(branches, e.branch(&plans[i], node))
	}
	var all doc.Ordered
	switch len(branches) {
	case 0:
		all = node("EOF", 0, 0)
	case 1:
		all = branches[0].(doc.Ordered)
	default:
		all = node("SHARD_MERGE", e.found, uint64(e.took.Microseconds()), doc.E{Name: "inputStages", Value: branches})
	}
	if e.top != "" {
		all = node(e.top, e.found, uint64(e.took.Microseconds()), doc.E{Name: "inputStage", Value: all})
	}
	return all
}

// branch is one plan, from its steps.
func (e *explanation) branch(u *api.IndexUse, node func(name string, rows, micros uint64, more ...doc.E) doc.Ordered) doc.Ordered {
	var scans []any
	name, sorted, several := "FETCH", false, "OR"
	for _, s := range u.Steps {
		sorted = sorted || strings.HasSuffix(s.What, plan.AndSort)
		switch {
		case s.Index == api.Natural: // clients do not know the index of the insertion order
			name = "COLLSCAN"
		case s.Index != "":
			scans = append(scans, node("IXSCAN", s.Rows, 0, doc.E{Name: "keyPattern", Value: e.keys[s.Index]}, doc.E{Name: "indexName", Value: s.Index},
				doc.E{Name: "direction", Value: "forward"}, doc.E{Name: "range", Value: s.What}, doc.E{Name: "keysExamined", Value: s.Rows}))
		case s.What == plan.FetchByID:
			name = "IDHACK"
		case s.What == plan.CollectionScan:
			name = "COLLSCAN"
		case s.What == plan.FetchUncovered:
			name = "PROJECTION_COVERED"
		case s.What == plan.CountEntries:
			name = "COUNT_SCAN"
		case s.What == plan.Intersection:
			several = "AND_SORTED"
		}
	}
	out := node(name, u.Found, u.Micros)
	if name == "COUNT_SCAN" && len(scans) == 1 {
		out = append(out, doc.E{Name: "keyPattern", Value: e.keys[u.Index]}, doc.E{Name: "indexName", Value: u.Index})
	}
	out = append(out, doc.E{Name: "filter", Value: e.filterOr()}, doc.E{Name: "docsExamined", Value: u.Docs})
	if len(scans) == 1 {
		out = append(out, doc.E{Name: "inputStage", Value: scans[0]})
	} else if len(scans) > 1 {
		out = append(out, doc.E{Name: "inputStage", Value: node(several, u.Docs, 0, doc.E{Name: "inputStages", Value: scans})})
	}
	if sorted && e.sort != nil {
		out = node("SORT", u.Found, u.Micros, doc.E{Name: "sortPattern", Value: e.sort}, doc.E{Name: "inputStage", Value: out})
	}
	return out
}

// rejected are the plans that were not taken, by the first group that tells them.
func (e *explanation) rejected() []any {
	all := []any{}
	for i := range e.Uses {
		for _, o := range e.Uses[i].Others {
			if o.Cost == 0 {
				continue // it cannot serve the query
			}
			one := doc.Ordered{{Name: "stage", Value: "COLLSCAN"}}
			if o.Index != "" {
				one = doc.Ordered{{Name: "stage", Value: "FETCH"}, {Name: "inputStage", Value: doc.Ordered{{Name: "stage", Value: "IXSCAN"}, {Name: "indexName", Value: o.Index}}}}
			}
			all = append(all, append(one, doc.E{Name: "why", Value: o.Why}))
		}
		if len(all) > 0 {
			break
		}
	}
	return all
}
