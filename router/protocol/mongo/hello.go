package mongo

import (
	"context"
	"runtime"
	"time"

	"github.com/impossibledb/idb/router"
)

// What hello claims. 16 MiB are claimed whatever the limit here is: some drivers cut
// their batches there, and larger documents are refused one by one. Wire version 25 is
// MongoDB 8.0, which has the command bulkWrite.
const (
	maxDocumentBytes = 16 << 20
	maxWriteBatch    = 100_000
	minWireVersion   = 0
	maxWireVersion   = 25
	mongoVersion     = "8.0.0"
)

// availabilityPoll is how often a waiting hello checks Options.Unavailable.
const availabilityPoll = time.Second

// handshakeCommands may come as OP_QUERY, which older drivers use until they have logged in.
var handshakeCommands = map[string]bool{
	"hello": true, "isMaster": true, "ismaster": true, "buildInfo": true, "buildinfo": true,
	"saslStart": true, "saslContinue": true, "authenticate": true,
}

func init() {
	hello := shapes{
		"hello": anything, "client": object, "compression": array, "helloOk": flag, "loadBalanced": flag, "saslSupportedMechs": anything,
		"topologyVersion": object, "maxAwaitTimeMS": count,
	}
	register("hello", command{lenient: true, fields: hello, run: runHello}, "isMaster", "ismaster")
	register("ping", command{fields: shapes{"ping": anything}, run: func(context.Context, *call, *reply) error { return nil }})
	register("buildInfo", command{lenient: true, fields: shapes{"buildInfo": anything}, run: runBuildInfo}, "buildinfo")
	register("whatsmyuri", command{lenient: true, fields: shapes{"whatsmyuri": anything}, run: func(_ context.Context, c *call, r *reply) error {
		r.string("you", c.conn.nc.RemoteAddr().String())
		return nil
	}})
	register("connectionStatus", command{fields: shapes{"connectionStatus": anything, "showPrivileges": anything}, run: runConnectionStatus})
}

// unavailable returns the error with which hello sends drivers to other nodes, or nil.
func (s *Server) unavailable() error {
	select {
	case <-s.leaving:
		return &Error{Code: codeShutdown, Text: "this node is shutting down", topology: &topology{s.process, s.set.current().version + 1}}
	default:
	}
	if s.o.Unavailable != nil {
		if err := s.o.Unavailable(); err != nil {
			// Without a topologyVersion: after a higher one, drivers would ignore the node's recovery.
			// A driver that has not noticed yet gets this in the handshake for an operation, which it then retries.
			return &Error{Code: codeRecovering, Text: err.Error(), Labels: []string{labelRepeat}}
		}
	}
	return nil
}

// awaitChange waits for at most d, and returns early if the state is replaced or the node becomes unavailable.
func (s *Server) awaitChange(ctx context.Context, state *setState, d time.Duration) error {
	wait, poll := time.NewTimer(d), time.NewTicker(availabilityPoll)
	defer wait.Stop()
	defer poll.Stop()
	for {
		select {
		case <-wait.C:
			return s.unavailable()
		case <-state.changed:
			return s.unavailable()
		case <-ctx.Done():
			return ctx.Err()
		case <-s.leaving:
		case <-poll.C:
		}
		if err := s.unavailable(); err != nil {
			return err
		}
	}
}

// runHello tells drivers what this is: a mongos, or a member of a replica set. A driver that repeats its last
// topologyVersion waits for a change.
func runHello(ctx context.Context, c *call, r *reply) error {
	if client := c.get("client"); client != nil {
		c.conn.app, _ = fieldOf(fieldOf(client, "application"), "name").Str()
	}
	if err := c.s.unavailable(); err != nil {
		return err
	}
	if c.isTimedHello() && c.s.delaysHello() {
		router.Pause(ctx, steeringDelay)
	}
	state, version := c.s.set.current(), c.get("topologyVersion")
	if known, _ := fieldOf(version, "processId").ObjectID(); known == c.s.process {
		seen := wholeOf(fieldOf(version, "counter"))
		if c.conn.streamed != nil {
			seen = c.conn.streamed.version
		}
		if seen >= state.version {
			if err := c.s.awaitChange(ctx, state, time.Duration(min(c.number("maxAwaitTimeMS"), 60_000))*time.Millisecond); err != nil {
				return err
			}
			state = c.s.set.current()
		}
		c.more, c.conn.streamed = c.conn.follows, state
	}
	writable := "isWritablePrimary"
	if c.list[0].name != "hello" {
		writable = "ismaster"
	}
	r.bool("helloOk", true)
	if c.s.set == nil || c.flag("loadBalanced") {
		r.bool(writable, true)
		r.string("msg", "isdbgrid")
	} else if err := r.fields(c.s.describeSet(state, writable)); err != nil {
		return err
	}
	r.document("topologyVersion")
	r.objectID("processId", c.s.process)
	r.int64("counter", state.version)
	r.end()
	if c.flag("loadBalanced") {
		r.objectID("serviceId", c.s.process)
	}
	r.int32("maxBsonObjectSize", maxDocumentBytes)
	r.int32("maxMessageSizeBytes", maxFrameBytes)
	r.int32("maxWriteBatchSize", maxWriteBatch)
	r.date("localTime", time.Now().UnixMilli())
	r.int32("connectionId", int(c.conn.id))
	r.int32("minWireVersion", minWireVersion)
	r.int32("maxWireVersion", maxWireVersion)
	r.int32("logicalSessionTimeoutMinutes", sessionMinutes)
	r.bool("readOnly", false)
	if names := offered(c.get("compression")); len(names) > 0 {
		r.strings("compression", names...)
	}
	if c.has("saslSupportedMechs") {
		r.strings("saslSupportedMechs", c.s.offeredMechanisms(c.text("saslSupportedMechs"))...)
	}
	return nil
}

func runBuildInfo(_ context.Context, c *call, r *reply) error {
	r.string("version", mongoVersion)
	r.string("gitVersion", "idb "+c.s.o.Version)
	r.strings("modules")
	r.string("allocator", "go")
	r.string("javascriptEngine", "none")
	r.string("sysInfo", "deprecated")
	r.array("versionArray")
	for i, n := range []int{8, 0, 0, 0} {
		r.int32(itoa(i), n)
	}
	r.end()
	r.int32("bits", 64)
	r.bool("debug", false)
	r.int32("maxBsonObjectSize", maxDocumentBytes)
	r.strings("storageEngines", "idb")
	r.document("buildEnvironment")
	r.string("target_arch", runtime.GOARCH)
	r.string("target_os", runtime.GOOS)
	r.end()
	return nil
}
