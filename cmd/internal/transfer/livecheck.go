package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	driver "go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"

	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/router/catalog"
	mongodb "github.com/impossibledb/idb/router/protocol/mongo"
)

// liveCheck finds what a MongoDB server has that would not work on idb. It has no list of features: it repeats the
// server's definitions, sampled documents and profiled commands on a temporary node, and reports the errors.
type liveCheck struct {
	from    *liveSource
	scratch *mongo.Client
	names   []string // of the collections that are wanted; empty: all
	CheckReport
}

// CheckReport is what `idb import --check -o json` prints.
type CheckReport struct {
	Collections int            `json:"collections"` // with views
	Indexes     int            `json:"indexes"`
	Documents   int            `json:"documents"` // in the samples
	Commands    int            `json:"profilerEntries"`
	Problems    []CheckProblem `json:"problems"`
	Unchecked   []string       `json:"unchecked"`
}

type CheckProblem struct {
	Namespace string `json:"namespace"`
	What      string `json:"what"` // a definition, a document, or the name of a command
	Error     string `json:"error"`
	Count     int    `json:"count"`
}

// Check reports what a MongoDB deployment has that would not work on idb. It passes the report to show.
func (m *Importer) Check(ctx context.Context, o LiveOptions, show func(*CheckReport) error) error {
	from, err := openLiveSource(ctx, o.URI, m.Timeout, o.Dial)
	if err != nil {
		return err
	}
	defer from.close()
	dir, err := os.MkdirTemp("", "idb-check-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	dev, err := node.StartDev(ctx, node.DevConfig{Dir: dir, Shards: 1, Partitions: 7}, nil)
	if err != nil {
		return fmt.Errorf("the temporary node for the check did not start: %w", err)
	}
	defer dev.Shutdown(context.WithoutCancel(ctx))
	check := &liveCheck{from: from, names: o.Names, CheckReport: CheckReport{Problems: []CheckProblem{}, Unchecked: []string{}}}
	if check.scratch, err = mongo.Connect(options.Client().ApplyURI(dev.MongoURL())); err != nil {
		return err
	}
	defer check.scratch.Disconnect(context.WithoutCancel(ctx))
	if err := check.run(ctx); err != nil {
		return err
	}
	if err := show(&check.CheckReport); err != nil {
		return err
	}
	for _, text := range check.Unchecked {
		m.say("not checked: %s", display.Printable(text))
	}
	m.say("%s: checked %d collections and views, %d indexes and %d profiler entries, and a sample of %s",
		from.hosts, check.Collections, check.Indexes, check.Commands, display.Plural(check.Documents, "document"))
	if len(check.Problems) > 0 {
		return exit.With(exit.Incomplete, fmt.Errorf("the check found %s", display.Plural(len(check.Problems), "problem")))
	}
	return nil
}

func (k *liveCheck) run(ctx context.Context) error {
	if k.from.standalone {
		k.report(k.from.hosts, "live import", "the source "+standaloneText)
	}
	list, err := k.from.collections(ctx, func(name string) bool {
		if len(k.names) > 0 && !slices.Contains(k.names, name) {
			return false
		}
		_, err := mongodb.CollectionName(catalog.Namespace(name))
		if err != nil {
			k.report(name, "name", err.Error())
		}
		return err == nil
	})
	if err != nil {
		return err
	}
	if len(list)+len(k.Problems) == 0 {
		return exit.Refusedf("the source %s has no collections to check (check the names of the database and the collections)", k.from.hosts)
	}
	var databases []string
	for _, c := range list {
		if err := k.definitions(ctx, c); err != nil {
			return err
		}
		databases = append(databases, c.database)
	}
	slices.Sort(databases)
	for _, db := range slices.Compact(databases) {
		if err := k.profile(ctx, db); err != nil {
			return err
		}
	}
	return nil
}

func (k *liveCheck) report(namespace, what, text string) {
	if i := slices.IndexFunc(k.Problems, func(p CheckProblem) bool { return p.Namespace == namespace && p.What == what && p.Error == text }); i >= 0 {
		k.Problems[i].Count++
	} else {
		k.Problems = append(k.Problems, CheckProblem{namespace, what, text, 1})
	}
}

// stateCodes are MongoDB's codes of errors that come from the state of the temporary node: a collection or an
// index exists or does not, or a resume token is another server's.
var stateCodes = []int32{26, 27, 48, 85, 86, 260, 286}

// try runs a command on the temporary node, and reports its rejection.
func (k *liveCheck) try(ctx context.Context, db, namespace, what string, command driver.D) error {
	err := k.scratch.Database(db).RunCommand(ctx, command).Err()
	if rejected, ok := errors.AsType[mongo.CommandError](err); ok && rejected.Code != 0 {
		if !slices.Contains(stateCodes, rejected.Code) {
			k.report(namespace, what, rejected.Message)
		}
		return nil
	}
	return err
}

// definitions creates a collection or a view, and its indexes. It then tries the collection's documents.
func (k *liveCheck) definitions(ctx context.Context, c liveCollection) error {
	var create driver.D
	if err := driver.Unmarshal(c.options, &create); err != nil && len(c.options) > 0 {
		return err
	}
	k.Collections++
	namespace := c.database + "." + c.collection
	if err := k.try(ctx, c.database, namespace, c.kind, slices.Insert(create, 0, driver.E{Key: "create", Value: c.collection})); err != nil || c.kind == "view" {
		return err
	}
	var indexes []driver.D
	cur, err := k.from.collection(c).Indexes().List(ctx)
	if err == nil {
		err = cur.All(ctx, &indexes)
	}
	if err != nil {
		return k.from.explain(err)
	}
	for _, index := range indexes {
		name, _ := lookUp(index, "name").(string)
		if name == "_id_" || lookUp(index, "clustered") != nil {
			continue
		}
		if lookUp(index, "collation") == nil { // it would inherit the collection's
			index = append(index, driver.E{Key: "collation", Value: driver.M{"locale": "simple"}})
		}
		k.Indexes++
		command := driver.D{{Key: "createIndexes", Value: c.collection}, {Key: "indexes", Value: driver.A{index}}, {Key: "ignoreUnknownIndexOptions", Value: true}}
		if err := k.try(ctx, c.database, namespace, "index "+name, command); err != nil {
			return err
		}
	}
	return k.documents(ctx, c)
}

// lookUp returns the value of a field, or nil.
func lookUp(d driver.D, name string) any {
	if i := slices.IndexFunc(d, func(e driver.E) bool { return e.Key == name }); i >= 0 {
		return d[i].Value
	}
	return nil
}

// profileEntry is a document of system.profile.
type profileEntry struct {
	Op      string   `bson:"op"`
	NS      string   `bson:"ns"`
	Command driver.D `bson:"command"`
	ErrCode int      `bson:"errCode"`
}

// profile repeats the commands that have succeeded in a database. Those that may change definitions come last.
func (k *liveCheck) profile(ctx context.Context, db string) error {
	var entries []profileEntry
	cur, err := k.from.client.Database(db).Collection("system.profile", options.Collection().SetReadConcern(readconcern.Local())).Find(ctx, driver.D{})
	if err == nil {
		err = cur.All(ctx, &entries)
	}
	const denied = 13
	if rejected, ok := errors.AsType[mongo.CommandError](err); ok && rejected.Code == denied {
		k.Unchecked = append(k.Unchecked, "the queries of "+db+": the user may not read system.profile (the role dbAdmin can)")
		return nil
	} else if err != nil {
		return k.from.explain(err)
	}
	if len(entries) == 0 {
		k.Unchecked = append(k.Unchecked, "the queries of "+db+": it has no profiler entries (run db.setProfilingLevel(2) there, and use the application)")
	}
	incomplete := 0
	for _, queries := range []bool{true, false} {
		for _, e := range entries {
			_, collection, _ := strings.Cut(e.NS, ".")
			name, command := e.replay(collection)
			switch {
			case command == nil || isQuery(name) != queries || len(k.names) > 0 && !slices.Contains(k.names, catalog.Name(db, collection)):
			case name == "$truncated":
				incomplete++
			default:
				k.Commands++
				on := db
				if name == "renameCollection" {
					on = "admin"
				}
				if err := k.try(ctx, on, e.NS, name, command); err != nil {
					return err
				}
			}
		}
	}
	if incomplete > 0 {
		k.Unchecked = append(k.Unchecked, fmt.Sprintf("%s of %s, which the profiler has truncated", display.Plural(incomplete, "command"), db))
	}
	return nil
}

func isQuery(command string) bool {
	return slices.Contains([]string{"find", "aggregate", "count", "distinct", "explain", "update", "delete", "findandmodify"}, strings.ToLower(command))
}

// replay returns the command that checks an entry, or nil if there is nothing to check. Writes are only explained.
func (e *profileEntry) replay(collection string) (name string, command driver.D) {
	if len(e.Command) == 0 || e.ErrCode != 0 || e.Op == "insert" || e.Op == "getmore" || strings.HasPrefix(collection, "system.") {
		return "", nil
	}
	name = e.Command[0].Key
	command = slices.DeleteFunc(slices.Clone(e.Command), func(f driver.E) bool { // those of its session, and of its route
		return f.Key != name && (strings.HasPrefix(f.Key, "$") || slices.Contains([]string{
			"lsid", "txnNumber", "autocommit", "startTransaction", "stmtId", "readConcern", "writeConcern", "maxTimeMS", "shardVersion", "databaseVersion", "clientOperationKey",
		}, f.Key))
	})
	switch {
	case name == "$truncated":
	case name == "killCursors" || name == "insert" || name == "bulkWrite" || strings.Contains(name, "User") || strings.Contains(name, "Role"):
		return "", nil // the entry lacks its cursor, documents or password
	case e.Op == "update" || e.Op == "remove":
		if name == "update" || name == "delete" { // a summary of statements that have their own entries
			return "", nil
		}
		name = cmp.Or(map[string]string{"remove": "delete"}[e.Op], e.Op)
		command = driver.D{{Key: name, Value: collection}, {Key: name + "s", Value: driver.A{command}}}
		fallthrough
	case strings.EqualFold(name, "findAndModify"):
		command = driver.D{{Key: "explain", Value: command}, {Key: "verbosity", Value: "queryPlanner"}}
	}
	return name, command
}
