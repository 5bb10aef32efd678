package mongo

import (
	"cmp"
	"context"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/router/running"
)

// told are the fields of an operation that currentOp can be restricted by.
var told = []string{"op", "ns", "opid", "active", "client", "desc", "host", "secs_running", "microsecs_running"}

func init() {
	fields := shapes{"currentOp": anything, "$all": flag, "$ownOps": flag, "filter": object}
	for _, name := range told {
		fields[name] = anything
	}
	register("currentOp", command{admin: true, fields: fields, run: runCurrentOp})
	register("killOp", command{admin: true, fields: shapes{"killOp": anything, "op": anything | required}, run: runKillOp})
}

// begin lists the command while it runs.
func (c *call) begin(name string, cancel context.CancelFunc) {
	f := c.fields
	of, _ := f.list[0].value.Str()
	if name == "getMore" {
		of = f.text("collection")
	}
	on, err := collectionName(c.db, of) // as idb's own clients call it
	if err != nil {
		on = c.db + "." + cmp.Or(of, "$cmd."+name)
	}
	c.run = c.s.o.Running.Begin(running.Info{
		Client: "a driver at " + c.conn.at, User: c.conn.who.User, Collection: on, What: name,
		Shape: func() string { return shapeOf(&f) },
	}, cancel)
}

// shapeOf is a command without its values.
func shapeOf(f *fields) string {
	for _, name := range []string{"filter", "query"} {
		if v := f.get(name); v != nil {
			return query.Shape(v)
		}
	}
	if v := f.get("pipeline"); v.Kind() == doc.KindArray {
		return query.ShapeOfPipeline(v)
	}
	for _, name := range []string{"updates", "deletes"} {
		if first, ok := doc.Element(f.get(name), 0); ok {
			q, _ := doc.Field(first, "q")
			return query.Shape(q)
		}
	}
	return "{}"
}

// namespaceOf is how MongoDB's clients name what a query reads; an empty collection: none.
func namespaceOf(collection, what string) string {
	if db, name, ok := mongoName(collection); ok {
		return db + "." + name
	}
	if collection == "" {
		return catalog.DefaultDatabase + ".$cmd." + what
	}
	return collection
}

// operationKind is MongoDB's "op" of a command.
func operationKind(command string) string {
	kinds := map[string]string{"find": "query", "getMore": "getmore", "update": "update", "delete": "remove", "insert": "insert"}
	return cmp.Or(kinds[command], "command")
}

// operations lists what runs now on any node, or with local on this one. With own, it lists the caller's commands on
// this node instead, which needs no permission.
func (c *call) operations(ctx context.Context, own, local bool) ([]any, error) {
	all := []any{}
	if own {
		for _, q := range c.s.o.Running.ListOf(c.conn.who.User) {
			// docsExamined would count the documents that a policy hides.
			all = append(all, listedOperation(c.s.nodeName(), &q))
		}
		return all, nil
	}
	running, e := c.engine.Running(ctx, &api.RunningRequest{Here: local})
	if e != nil {
		return nil, e
	}
	for _, n := range running.Nodes {
		for _, q := range n.Queries {
			all = append(all, append(listedOperation(n.Node, &q), doc.E{Name: "docsExamined", Value: q.Docs}))
		}
	}
	return all, nil
}

func (s *Server) nodeName() string { return string(s.o.Engine.Opts.Self) }

func listedOperation(node string, q *api.RunningQuery) doc.Ordered {
	_, address, _ := strings.Cut(q.Client, " at ")
	return doc.Ordered{
		{Name: "type", Value: "op"}, {Name: "host", Value: node}, {Name: "desc", Value: q.Client},
		{Name: "client", Value: address}, {Name: "active", Value: !q.Waiting}, {Name: "opid", Value: q.ID},
		{Name: "secs_running", Value: q.Micros / 1e6}, {Name: "microsecs_running", Value: q.Micros},
		{Name: "op", Value: operationKind(q.What)}, {Name: "ns", Value: namespaceOf(q.Collection, q.What)},
		{Name: "command", Value: doc.Ordered{{Name: q.What, Value: q.Collection}, {Name: "shape", Value: q.Shape}}},
		{Name: "nreturned", Value: q.Found},
	}
}

func runCurrentOp(ctx context.Context, c *call, r *reply) error {
	all, err := c.operations(ctx, c.flag("$ownOps") && c.s.o.Logins.Needed(), false)
	if err != nil {
		return err
	}
	restricted := c.checkedMap("filter")
	for _, name := range told {
		if v := c.get(name); v != nil {
			restricted = pipeline.SetField(restricted, name, v)
		}
	}
	filter, err := query.ParseFilter(restricted, query.Options{Foreign: true})
	if err != nil {
		return err
	}
	docs, err := matching(filter, all)
	if err != nil {
		return err
	}
	return r.value("inprog", pipeline.Array(docs))
}

func runKillOp(ctx context.Context, c *call, r *reply) error {
	id, ok := c.get("op").Str()
	if !ok {
		return refuse(codeBadValue, "the op is a string such as \"n1:17\", as currentOp tells it, not %s", query.TypeName(c.get("op")))
	}
	found, e := c.engine.Running(ctx, &api.RunningRequest{Cancel: id})
	if e != nil {
		return e
	}
	r.string("info", "attempting to kill op")
	for _, n := range found.Nodes {
		if n.Error != "" {
			return api.Refuse(api.CodeUnavailable, "%s: node %s: %s", id, n.Node, n.Error)
		}
		if len(n.Queries) > 0 {
			return nil
		}
	}
	r.string("note", "no operation "+id+" runs")
	return nil
}
