package mongo

import (
	"context"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
)

// What administrators' tools ask of a server: mongosh, Compass, mongostat.

func init() {
	register("serverStatus", command{fields: open("serverStatus"), run: runServerStatus})
	register("hostInfo", command{fields: shapes{"hostInfo": anything}, run: runHostInfo})
	register("top", command{admin: true, lenient: true, fields: shapes{"top": anything}, run: runTop})
	register("getDiagnosticData", command{
		admin: true, lenient: true, fields: shapes{"getDiagnosticData": anything}, run: runGetDiagnosticData,
	})
	register("getCmdLineOpts", command{admin: true, fields: shapes{"getCmdLineOpts": anything}, run: runGetCmdLineOpts})
	register("getParameter", command{admin: true, fields: open("getParameter"), run: runGetParameter})
	register("getLog", command{admin: true, fields: shapes{"getLog": anything}, run: runGetLog})
	register("listCommands", command{lenient: true, fields: shapes{"listCommands": anything}, run: runListCommands})
}

// open are the shapes of a command that takes fields of any name.
func open(name string) shapes { return shapes{name: anything, "*": anything} }

// counters count what a server has done, in the groups in which mongostat shows them.
type counters struct {
	began                       time.Time
	operations                  [len(countedCommands) + 1]atomic.Int64 // the last one counts all other commands
	bytesIn, bytesOut, requests atomic.Int64
}

// countedCommands have counters of their own.
var countedCommands = [...]string{"insert", "find", "update", "delete", "getMore"}

// counterOf returns a command's position in countedCommands, or the one after them.
func counterOf(name string) int {
	if i := slices.Index(countedCommands[:], name); i >= 0 {
		return i
	}
	return len(countedCommands)
}

// batchFields name the arrays of the write commands.
var batchFields = map[string]string{"insert": "documents", "update": "updates", "delete": "deletes"}

// count adds a command. As in MongoDB, each document or statement of a write is an operation.
func (k *counters) count(name string, m *message, in, out int) {
	operations := 1
	if field, isWrite := batchFields[name]; isWrite {
		batch, _ := m.field(field)
		operations = batch.Len()
	}
	k.operations[counterOf(name)].Add(int64(operations))
	k.requests.Add(1)
	k.bytesIn.Add(int64(in))
	k.bytesOut.Add(int64(out))
}

func runServerStatus(_ context.Context, c *call, r *reply) error {
	host, _ := os.Hostname()
	k, stats := &c.s.counters, c.s.Stats()
	up := time.Since(k.began)
	r.string("host", host)
	r.string("version", mongoVersion)
	if c.s.set == nil {
		r.string("process", "mongos")
	} else if err := r.fields(doc.Ordered{{Name: "process", Value: "mongod"}, {Name: "repl", Value: c.s.describeSet(c.s.set.current(), "isWritablePrimary")}}); err != nil {
		return err
	}
	r.int64("pid", int64(os.Getpid()))
	r.double("uptime", up.Truncate(time.Second).Seconds())
	r.int64("uptimeMillis", up.Milliseconds())
	r.int64("uptimeEstimate", int64(up.Seconds()))
	r.date("localTime", time.Now().UnixMilli())
	r.document("connections")
	r.int32("current", stats.Conns)
	r.int32("available", stats.MaxConns-stats.Conns)
	r.count("totalCreated", c.s.accepted.Load())
	r.count("rejected", stats.Refused)
	r.int32("active", int(stats.InFlight))
	r.end()
	clients := func(n int64) doc.Ordered {
		return doc.Ordered{{Name: "total", Value: n}, {Name: "readers", Value: 0}, {Name: "writers", Value: 0}}
	}
	if err := r.fields(doc.Ordered{{Name: "globalLock", Value: doc.Ordered{ // no command waits for one, or holds it
		{Name: "totalTime", Value: doc.Long(up.Microseconds())}, {Name: "currentQueue", Value: clients(0)}, {Name: "activeClients", Value: clients(stats.InFlight)},
	}}}); err != nil {
		return err
	}
	r.document("network")
	r.int64("bytesIn", k.bytesIn.Load())
	r.int64("bytesOut", k.bytesOut.Load())
	r.int64("numRequests", k.requests.Load())
	r.end()
	r.document("opcounters")
	for i, name := range []string{"insert", "query", "update", "delete", "getmore", "command"} {
		r.int64(name, k.operations[i].Load())
	}
	r.end()
	r.document("opLatencies")
	for i, kind := range latencyKinds {
		r.document(kind)
		r.int64("latency", c.s.latencies.total[i].micros.Load())
		r.int64("ops", c.s.latencies.total[i].count.Load())
		r.end()
	}
	r.end()
	process := c.s.o.Host()
	r.document("mem")
	r.int32("bits", 64)
	r.int32("resident", int(process.ResidentBytes>>20))
	r.int32("virtual", int(process.VirtualBytes>>20))
	r.bool("supported", true)
	r.end()
	r.document("storageEngine")
	r.string("name", "idb")
	r.bool("persistent", true)
	r.end()
	r.document("transactions")
	r.int64("currentOpen", int64(len(c.s.o.Engine.Interactives())))
	r.end()
	r.document("metrics")
	r.document("cursor")
	r.document("open")
	r.int64("total", int64(stats.Cursors))
	r.end()
	r.end()
	r.end()
	return nil
}

// runGetDiagnosticData returns the sections of MongoDB's diagnostic data that idb has, as of now.
func runGetDiagnosticData(ctx context.Context, c *call, r *reply) error {
	r.document("data")
	r.date("start", time.Now().UnixMilli())
	r.document("serverStatus")
	if err := runServerStatus(ctx, c, r); err != nil {
		return err
	}
	r.end()
	if c.s.set != nil {
		r.document("replSetGetStatus")
		if err := r.fields(runReplSetGetStatus(c, c.s.set.current())); err != nil {
			return err
		}
		r.end()
	}
	r.date("end", time.Now().UnixMilli())
	r.end()
	return nil
}

func runHostInfo(_ context.Context, c *call, r *reply) error {
	host, _ := os.Hostname()
	machine := c.s.o.Host()
	r.document("system")
	r.date("currentTime", time.Now().UnixMilli())
	r.string("hostname", host)
	r.int32("cpuAddrSize", 64)
	r.int64("memSizeMB", int64(machine.MemoryBytes>>20))
	r.int64("memLimitMB", int64(machine.MemoryLimitBytes>>20))
	r.int32("numCores", runtime.NumCPU())
	r.int32("numCoresAvailableToProcess", runtime.GOMAXPROCS(0))
	r.bool("numaEnabled", false) // idb places no memory by NUMA node
	r.string("cpuArch", runtime.GOARCH)
	r.end()
	r.document("os")
	r.string("type", strings.ToUpper(runtime.GOOS[:1])+runtime.GOOS[1:])
	r.string("name", runtime.GOOS)
	r.string("version", "")
	r.end()
	r.document("extra")
	r.int64("pageSize", int64(os.Getpagesize()))
	r.int64("numPages", int64(machine.MemoryBytes)/int64(os.Getpagesize()))
	r.end()
	return nil
}

// runGetCmdLineOpts says only whether clients have to log in: the settings themselves are idb's own.
func runGetCmdLineOpts(_ context.Context, _ *call, r *reply) error {
	r.strings("argv", "idb")
	r.document("parsed")
	r.end()
	return nil
}

// parameters are those that clients look at.
func (s *Server) parameters() doc.Ordered {
	return doc.Ordered{
		{Name: "featureCompatibilityVersion", Value: doc.Ordered{{Name: "version", Value: "8.0"}}},
		{Name: "authenticationMechanisms", Value: s.mechanisms()},
		{Name: "transactionLifetimeLimitSeconds", Value: int(engine.InteractiveTimeout.Seconds())},
		{Name: "localLogicalSessionTimeoutMinutes", Value: sessionMinutes},
		{Name: "cursorTimeoutMillis", Value: 600_000},
		{Name: "enableTestCommands", Value: hasFailPoints},
		{Name: "requireApiVersion", Value: false},
	}
}

func runGetParameter(_ context.Context, c *call, r *reply) error {
	asked := c.list[0].value
	name, _ := asked.Str()
	all := name == "*"
	if asked.Kind() == doc.KindMap {
		all = truth(fieldOf(asked, "allParameters"))
	}
	found := slices.DeleteFunc(c.s.parameters(), func(p doc.E) bool { return !all && !c.named(p.Name) })
	if len(found) == 0 {
		return refuse(codeInvalidOptions, "no option found to get")
	}
	return r.fields(found)
}

// runGetLog has no lines: the log is where the node was told to write it.
func runGetLog(_ context.Context, c *call, r *reply) error {
	switch name, _ := c.list[0].value.Str(); name {
	case "*":
		r.strings("names", "global", "startupWarnings")
	case "global", "startupWarnings":
		r.int32("totalLinesWritten", 0)
		r.strings("log")
	default:
		return refuse(codeIllegalOperation, "No log named '%s'", name)
	}
	return nil
}

func runListCommands(_ context.Context, _ *call, r *reply) error {
	r.document("commands")
	for _, name := range Commands() {
		r.document(name)
		r.bool("requiresAuth", true)
		r.bool("secondaryOk", commands[name].reads)
		r.bool("adminOnly", commands[name].admin)
		r.end()
	}
	r.end()
	return nil
}
