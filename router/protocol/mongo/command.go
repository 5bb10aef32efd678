package mongo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/running"
	"github.com/impossibledb/idb/txn/hlc"
)

// call is one command that runs.
type call struct {
	s    *Server
	conn *conn
	db   string // MongoDB's database
	fields
	limit time.Duration  // that the client has set; 0: none
	began time.Time      // from which limit counts
	more  bool           // the client reads another answer after this one
	run   *running.Query // as people see the command

	scope   auth.Scope      // the user's permissions when the command began
	engine  *engine.Session // of the user
	session session
	at      hlc.Timestamp // at which the command reads; 0: the newest
	reads   []string      // the collections that its cursor reads; an empty name stands for all

	indexHints  map[string]doc.Raw // by collection, the indexes that its query settings allow; nil: all
	filtersUsed *atomic.Bool       // set when an index filter applies to one of its queries; may be nil
}

// command is what there is under one name.
type command struct {
	lenient bool   // it ignores unknown fields, as MongoDB's does
	fields  shapes // the first one has the command's own name
	admin   bool   // only in the database admin
	reads   bool   // it takes every read concern
	writes  bool   // it takes a write concern
	alias   bool   // it is another spelling
	run     func(ctx context.Context, c *call, r *reply) error
}

// commands are all that there are, by their names. Some files of this package add theirs.
var commands = map[string]*command{}

func register(name string, c command, others ...string) {
	commands[name] = &c
	for _, other := range others {
		also := c
		also.alias = true
		also.fields = shapes{other: c.fields[name]}
		for field, s := range c.fields {
			if field != name {
				also.fields[field] = s
			}
		}
		commands[other] = &also
	}
}

// instead says what does the work of MongoDB's commands that are not there.
var instead = map[string]string{
	"enableSharding": alwaysSpread, "shardCollection": alwaysSpread,
	"replSetInitiate": setElsewhere, "replSetReconfig": setElsewhere, "replSetStepDown": setElsewhere,
	"mapReduce": noMapReduce, "mapreduce": noMapReduce, "applyOps": noOplog,
}

const (
	alwaysSpread = "every collection is spread over the cluster from the start"
	setElsewhere = "the nodes with the setting mongo-replica-set form the replica set, and elect its primary"
	noMapReduce  = "server-side JavaScript is not supported: use aggregate with $group, and $out or $merge"
	noOplog      = "idb has no oplog: use a change stream to follow changes, and idb backup for a consistent dump"
)

// Commands lists the names of all commands, without those that are other spellings.
func Commands() (names []string) {
	for name, c := range commands {
		if !c.alias {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// splitNamespace takes "db.collection" apart.
func splitNamespace(ns string) (db, collection string, err error) {
	db, collection, ok := strings.Cut(ns, ".")
	if !ok || db == "" || collection == "" {
		return "", "", refuse(codeInvalidNamespace, "Invalid namespace specified '%s'", ns)
	}
	return db, collection, nil
}

// failureName describes an error for a trace, without the message, which may quote a document.
func failureName(err error) string {
	if err == nil {
		return ""
	}
	return fmt.Sprint("error ", wordOf(err).Code)
}

// run finds a command, checks its fields and runs it. The name is for metrics.
func (s *Server) run(ctx context.Context, conn *conn, m *message, r *reply) (name string, more bool, err error) {
	if len(m.fields) == 0 {
		return "unknown", false, refuse(codeFailedToParse, "the command has no name")
	}
	name = m.fields[0].name
	cmd := commands[name]
	if cmd == nil {
		if strings.HasPrefix(name, "$") {
			return "unknown", false, refuse(codeUnknownField, "Unrecognized field '%s'", name)
		}
		text := "no such command: '" + name + "'"
		if other := instead[name]; other != "" {
			text += " (" + other + ")"
		}
		return "unknown", false, refuse(codeCommandNotFound, "%s", text)
	}
	c := &call{s: s, conn: conn, db: m.db}
	if cmd.lenient {
		m.fields = slices.DeleteFunc(m.fields, func(f field) bool {
			_, own := cmd.fields[f.name]
			_, common := everywhere[f.name]
			return !own && !common
		})
	}
	if c.fields, err = checkFields(name, m.fields, cmd.fields, everywhere); err != nil {
		return name, false, err
	}
	defer func() { c.auditDenial(err) }()
	switch {
	case m.db == "" && !m.old:
		return name, false, refuse(codeMissingField, "BSON field '%s.$db' is missing but a required field", name)
	case cmd.admin && m.db != "admin":
		return name, false, refuse(codeUnauthorized, "%s may only be run against the admin database.", name)
	}
	if err := cmp.Or(c.checkAPIVersion(), c.checkReadConcern(cmd), c.checkWriteConcern(cmd)); err != nil {
		return name, false, err
	}
	if err := c.permit(name); err != nil {
		return name, false, err
	}
	if c.limit, err = timeLimit("maxTimeMS", c.get("maxTimeMS")); err != nil {
		return name, false, err
	}
	if name == "getMore" {
		c.limit = 0 // maxTimeMS is how long it waits for events
	}
	writes := c.writes(cmd)
	if writes {
		ctx = conn.writeCtx
		s.writing.Add(1) // before finishing is read: FinishWrites sees this write, or it sees FinishWrites
		defer s.endWrite(m.silent)
	}
	var cancel context.CancelFunc
	if ctx = auth.As(ctx, conn.who); c.limit > 0 {
		c.began = time.Now()
		ctx, cancel = context.WithDeadline(ctx, c.began.Add(c.limit))
	} else {
		ctx, cancel = context.WithCancel(ctx)
	}
	defer cancel()
	if s.o.Trace != nil && (cmd.reads || cmd.writes || name == "getMore" || name == "commitTransaction") {
		collection, named := c.get(name).Str()
		if named {
			collection = m.db + "." + collection
		}
		var span *trace.Span
		ctx, span = s.o.Trace(ctx, "", name, collection)
		defer func() { span.End(failureName(err)) }()
	}
	c.engine = c.s.o.Engine.SessionOf(ctx)
	if cmd.reads || cmd.writes || name == "getMore" {
		c.begin(name, cancel)
		defer func() { c.run.End() }() // of a cursor it is another one then
	}
	if err := c.readSession(name); err != nil {
		return name, false, err
	}
	if writes && !m.silent && s.finishing.Load() {
		return name, false, c.labelled(s.unavailable())
	}
	if isLimited(name) {
		done, e := s.o.Engine.Auth.Admit(c.engine.Principal())
		if e != nil {
			return name, false, c.labelled(e)
		}
		defer done()
	}
	concern, err := c.fail(ctx, name)
	if errors.Is(err, errCloses) {
		return name, false, err
	}
	if err == nil {
		err = c.join(ctx, name, cmd.reads)
	}
	if err != nil {
		return name, false, c.labelled(err)
	}
	begun, started := r.mark(), time.Now()
	if err = c.evaluateLet(ctx); err == nil && cmd.reads {
		err = c.readPast(ctx)
	}
	if err == nil && c.flag("bypassDocumentValidation") {
		ctx, err = c.engine.BypassValidation(ctx)
	}
	if err == nil {
		err = c.applySettings(ctx, c.flag("explain"))
	}
	if err == nil {
		err = s.o.Engine.Guard("the command", func() error { return cmd.run(c.limitIndexes(ctx), c, r) })
	}
	if err == nil {
		c.token(r)
		if concern != nil {
			err = concern.write(r)
		}
	} else {
		r.undo(begun)
		err = c.labelled(err)
	}
	if cmd.reads || cmd.writes || name == "getMore" {
		took := time.Since(started)
		s.latencies.record(c, cmd, took)
		s.profiler.record(c, took, r.b[begun.size:], err)
	}
	c.tellTime(r)
	c.leave(ctx, err)
	return name, c.more && err == nil, err
}

// writes reports whether the command changes something by itself. A statement of a transaction does not.
func (c *call) writes(cmd *command) bool {
	switch {
	case c.has("autocommit"):
		return c.of == "commitTransaction"
	case c.of == "aggregate":
		steps := c.get("pipeline")
		return steps.Len() > 0 && writesOut(steps)
	}
	return cmd.writes
}

// target is the name that the command's collection has here.
func (c *call) target() (string, error) {
	v := c.list[0].value
	name, ok := v.Str()
	if !ok {
		return "", refuse(codeInvalidNamespace, "collection name has invalid type %s", query.TypeName(v))
	}
	if c.db == "local" && name == "oplog.rs" {
		return "", refuse(codeNotSupported, "%s", noOplog)
	}
	return collectionName(c.db, name)
}

// subject is the name of the collection that the command is about, unchecked, or "$cmd".
func (c *call) subject() string {
	name, _ := c.list[0].value.Str()
	if c.of == "getMore" {
		name = c.text("collection")
	}
	return cmp.Or(name, "$cmd")
}

// namespace is how MongoDB's clients name the command's collection.
func (c *call) namespace() string {
	name, _ := c.list[0].value.Str()
	return c.db + "." + name
}

// collectionName is the name here of a collection of MongoDB's.
func collectionName(db, name string) (string, error) {
	if err := checkDatabase(db); err != nil {
		return "", err
	}
	switch {
	case name == "":
		return "", refuse(codeInvalidNamespace, "Invalid namespace specified '%s.'", db)
	case strings.HasPrefix(name, "."), strings.HasSuffix(name, "."), strings.ContainsAny(name, "$\x00"):
		return "", refuse(codeInvalidNamespace, "Invalid collection name: %s", name)
	case strings.Contains(name, "#"):
		return "", refuse(codeInvalidNamespace, "Invalid collection name: %s (this server has no # in names)", name)
	case len(db)+1+len(name) > 255:
		return "", refuse(codeInvalidNamespace, "Fully qualified namespace is too long. Namespace: %s.%s Max: 255", db, name)
	case db+"."+name == api.SessionRecords:
		return "", refuse(codeUnauthorized, "%s is the server's own", api.SessionRecords)
	}
	return catalog.Name(db, name), nil
}

func checkDatabase(db string) error {
	if db == "" || len(db) > 63 || strings.ContainsAny(db, "/\\. \"$\x00#") {
		return refuse(codeInvalidNamespace, "Invalid database name: '%s'", db)
	}
	return nil
}

// mongoName is the database and the collection that a collection here is for MongoDB's
// clients. Not ok: they cannot name it.
func mongoName(name string) (db, collection string, ok bool) {
	db, collection = catalog.Namespace(name)
	back, err := collectionName(db, collection)
	return db, collection, err == nil && back == name
}

// level is the cluster's level, as this node knows it.
func (c *call) level() placement.Level { return c.s.o.Engine.Opts.Placement.View().Level }

// now is $$NOW of a command.
func now() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

// checkedMap gives a field that is a document, or an empty one.
func (f *fields) checkedMap(name string) doc.Raw {
	if v := f.get(name); v != nil {
		return v
	}
	return doc.EmptyMap()
}
