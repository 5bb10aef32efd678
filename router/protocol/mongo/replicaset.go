package mongo

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

func init() {
	register("replSetGetStatus", command{admin: true, lenient: true, fields: shapes{"replSetGetStatus": anything, "initialSync": flag}, run: inReplicaSet(runReplSetGetStatus)})
	register("replSetGetConfig", command{admin: true, lenient: true, fields: shapes{"replSetGetConfig": anything}, run: inReplicaSet(runReplSetGetConfig)})
}

const (
	// setVersion is constant, so that drivers of every age compare primaries by their electionId alone.
	setVersion = 1
)

// inReplicaSet makes a command that a mongos lacks.
func inReplicaSet(run func(*call, *setState) doc.Ordered) func(context.Context, *call, *reply) error {
	return func(_ context.Context, c *call, r *reply) error {
		if c.s.set == nil {
			return refuse(codeCommandNotFound, "%s is not supported through mongos (start the nodes with --mongo-replica-set NAME, or use idb cluster status)", c.of)
		}
		return r.fields(run(c, c.s.set.current()))
	}
}

// describeSet returns the fields of hello that are about the replica set. writable names the first.
func (s *Server) describeSet(state *setState, writable string) doc.Ordered {
	primary := state.primary == s.o.Address
	hosts, tags := []any{}, doc.Ordered{}
	for _, m := range state.members {
		if hosts = append(hosts, m.address); m.node == s.o.Engine.Opts.Self {
			tags = s.tagsOf(m)
		}
	}
	out := doc.Ordered{
		{Name: writable, Value: primary}, {Name: "secondary", Value: !primary}, {Name: "setName", Value: s.o.ReplicaSet}, {Name: "setVersion", Value: setVersion},
		{Name: "hosts", Value: hosts}, {Name: "me", Value: s.o.Address}, {Name: "tags", Value: tags},
	}
	if state.primary != "" {
		out = append(out, doc.E{Name: "primary", Value: state.primary})
	}
	if primary {
		id := doc.ObjectID{0x7f, 0xff, 0xff, 0xff}
		binary.BigEndian.PutUint64(id[4:], state.term)
		out = append(out, doc.E{Name: "electionId", Value: id})
	}
	// No member lags, because each reads the newest data.
	at, date := state.opTime(s.o.Engine.Opts.Clock.Now()), now()
	return append(out, doc.E{Name: "lastWrite", Value: doc.Ordered{
		{Name: "opTime", Value: at}, {Name: "lastWriteDate", Value: date}, {Name: "majorityOpTime", Value: at}, {Name: "majorityWriteDate", Value: date},
	}})
}

func (state *setState) opTime(at hlc.Timestamp) doc.Ordered {
	return doc.Ordered{{Name: "ts", Value: clusterTime(at)}, {Name: "t", Value: doc.Long(state.term)}}
}

// tagsOf returns the tags by which a read preference can select a member.
func (s *Server) tagsOf(m member) (tags doc.Ordered) {
	n, _ := s.o.Engine.Opts.Placement.View().Node(m.node)
	for _, tag := range [][2]string{{"node", string(m.node)}, {"region", n.Region}, {"zone", n.Zone}} {
		if tag[1] != "" {
			tags = append(tags, doc.E{Name: tag[0], Value: tag[1]})
		}
	}
	return tags
}

func runReplSetGetStatus(c *call, state *setState) doc.Ordered {
	at, date := state.opTime(c.s.o.Engine.Opts.Clock.Now()), now()
	members, myState := []any{}, 0
	for i, m := range state.members {
		health, code, name := 1.0, 2, "SECONDARY"
		if !m.available {
			health, code, name = 0, 8, "(not reachable/healthy)"
		} else if m.address == state.primary {
			code, name = 1, "PRIMARY"
		}
		d := doc.Ordered{{Name: "_id", Value: i}, {Name: "name", Value: m.address}, {Name: "health", Value: health}, {Name: "state", Value: code}, {Name: "stateStr", Value: name}}
		if m.available {
			d = append(d, doc.E{Name: "optime", Value: at}, doc.E{Name: "optimeDate", Value: date})
		}
		if m.node == c.s.o.Engine.Opts.Self {
			myState = code
			d = append(d, doc.E{Name: "uptime", Value: int(time.Since(c.s.counters.began).Seconds())}, doc.E{Name: "self", Value: true})
		}
		members = append(members, append(d, doc.E{Name: "configVersion", Value: setVersion}))
	}
	return doc.Ordered{
		{Name: "set", Value: c.s.o.ReplicaSet}, {Name: "date", Value: date}, {Name: "myState", Value: myState}, {Name: "term", Value: doc.Long(state.term)},
		{Name: "heartbeatIntervalMillis", Value: doc.Long(c.s.o.HeartbeatTimeout.Milliseconds() / 4)},
		{Name: "optimes", Value: doc.Ordered{{Name: "lastCommittedOpTime", Value: at}, {Name: "appliedOpTime", Value: at}, {Name: "durableOpTime", Value: at}}},
		{Name: "members", Value: members},
	}
}

func runReplSetGetConfig(c *call, state *setState) doc.Ordered {
	members := []any{}
	for i, m := range state.members {
		members = append(members, doc.Ordered{
			{Name: "_id", Value: i}, {Name: "host", Value: m.address}, {Name: "arbiterOnly", Value: false}, {Name: "buildIndexes", Value: true}, {Name: "hidden", Value: false},
			{Name: "priority", Value: 1.0}, {Name: "tags", Value: c.s.tagsOf(m)}, {Name: "secondaryDelaySecs", Value: doc.Long(0)}, {Name: "votes", Value: 1},
		})
	}
	return doc.Ordered{{Name: "config", Value: doc.Ordered{
		{Name: "_id", Value: c.s.o.ReplicaSet}, {Name: "version", Value: setVersion}, {Name: "term", Value: doc.Long(state.term)}, {Name: "members", Value: members},
		{Name: "protocolVersion", Value: doc.Long(1)}, {Name: "writeConcernMajorityJournalDefault", Value: true},
	}}}
}
