package mongo

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

const (
	profileCollection = "system.profile"

	maxProfiles       = 64       // databases
	maxProfileBytes   = 1 << 20  // of a database's entries on one node
	maxProfiledBytes  = 50 << 10 // of one command
	profileAskTimeout = 2 * time.Second
)

func init() {
	register("profile", command{fields: shapes{"profile": whole | required, "slowms": whole, "sampleRate": whole}, run: runProfile})
}

// profiler keeps the newest commands of some databases in memory. Drivers spread their commands, so a setting goes
// to all nodes, and system.profile has the entries of all.
type profiler struct {
	used atomic.Bool // it has had a profile

	mu sync.Mutex
	of map[string]*profile // guarded by mu; by database
}

// profile is the state of one database, and the response of api.KindMongoProfile.
type profile struct {
	level, slowMillis uint32
	sampleRate        uint64 // the bits of a float64
	entries           [][]byte
	bytes             int // of entries; not sent
}

func (p *profile) Fields(c *router.Codec) {
	c.Version()
	router.Uvarint(c, &p.level)
	router.Uvarint(c, &p.slowMillis)
	router.Fixed64(c, &p.sampleRate)
	router.List(c, &p.entries, 1, maxProfileBytes, func(c *router.Codec, entry *[]byte) { router.Bytes(c, entry, maxProfileBytes) })
}

var defaultProfile = profile{slowMillis: 100, sampleRate: math.Float64bits(1)}

// profileRequest is the request of api.KindMongoProfile.
type profileRequest struct {
	action profileAction
	db     string
	set    profile
}

type profileAction uint8

const (
	profileGet profileAction = iota
	profileSet
	profileRead // also the entries
	profileDrop
)

func (q *profileRequest) Fields(c *router.Codec) {
	q.set.Fields(c)
	router.Byte(c, &q.action)
	router.Text(c, &q.db, api.MaxCollectionBytes)
}

// apply runs a request at this node, and returns the state before it.
func (pr *profiler) apply(q *profileRequest) (profile, error) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	p := pr.of[q.db]
	if p == nil {
		p = new(defaultProfile)
	}
	was := profile{level: p.level, slowMillis: p.slowMillis, sampleRate: p.sampleRate}
	switch q.action {
	case profileRead:
		was.entries = slices.Clone(p.entries)
	case profileDrop:
		if p.level != 0 {
			return was, refuse(codeIllegalOperation, "turn off profiling before dropping system.profile collection")
		}
		p.entries, p.bytes = nil, 0
	case profileSet:
		if pr.of[q.db] == nil && len(pr.of) >= maxProfiles {
			if maps.DeleteFunc(pr.of, func(_ string, p *profile) bool { return p.level == 0 }); len(pr.of) >= maxProfiles {
				return was, refuse(codeBadValue, "%d databases are being profiled, which is the limit", maxProfiles)
			}
		}
		p.level, p.slowMillis, p.sampleRate = q.set.level, q.set.slowMillis, q.set.sampleRate
		pr.of[strings.Clone(q.db)] = p
		pr.used.Store(true)
	}
	return was, nil
}

// serve serves api.KindMongoProfile.
func (pr *profiler) serve(_ context.Context, body []byte) ([]byte, error) {
	var q profileRequest
	if e := router.Malformed(router.Decode(body, &q), "profiler request"); e != nil {
		return nil, e
	}
	was, err := pr.apply(&q)
	if err != nil {
		return nil, err
	}
	return router.Encode(&was)
}

// askProfilers runs a request at this node, and then at the others that it reaches.
func (s *Server) askProfilers(ctx context.Context, q *profileRequest) (map[placement.NodeID]*profile, error) {
	own, err := s.profiler.apply(q)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, profileAskTimeout)
	defer cancel()
	all, _ := askNodes[profile](ctx, s.o.Engine.Router, api.KindMongoProfile, q) // a failed node loses its profiles
	all[s.o.Engine.Opts.Self] = &own
	return all, nil
}

// needsDatabase denies the command unless its user has all of some permissions on every collection of its database.
func (c *call) needsDatabase(rights api.Rights) error {
	g := api.Grant{Rights: rights, On: c.db + ".*"}
	if c.db == catalog.DefaultDatabase || c.db == "admin" { // no prefix covers the first, and bulkWrite runs in the second
		g.On = "*"
	}
	if !c.scope.Holds(g) {
		return refuse(codeUnauthorized, "permission denied: the profiler needs %s on %s, without an access policy (grant it with idb role grant)", rights, g.On)
	}
	return checkDatabase(c.db)
}

func runProfile(ctx context.Context, c *call, r *reply) error {
	if err := c.needsDatabase(api.RightManage); err != nil {
		return err
	}
	was, _ := c.s.profiler.apply(&profileRequest{db: c.db}) // a get cannot fail
	q := profileRequest{action: profileSet, db: c.db, set: was}
	level := c.number("profile")
	if level >= 0 && level <= 2 {
		q.set.level = uint32(level)
	}
	if c.has("slowms") {
		q.set.slowMillis = uint32(min(max(c.number("slowms"), 0), math.MaxInt32))
	}
	if v := c.get("sampleRate"); v != nil {
		rate := floatOf(v)
		if q.set.sampleRate = math.Float64bits(rate); !(rate >= 0 && rate <= 1) || v.Kind() == doc.KindDecimal {
			return refuse(codeBadValue, "'sampleRate' must be a double between 0.0 and 1.0 inclusive")
		}
	}
	if level >= 0 || c.has("slowms") || c.has("sampleRate") {
		if _, err := c.s.askProfilers(ctx, &q); err != nil {
			return err
		}
	}
	r.int32("was", int(was.level))
	r.int32("slowms", int(was.slowMillis))
	r.double("sampleRate", math.Float64frombits(was.sampleRate))
	return nil
}

// dropProfile drops system.profile.
func (c *call) dropProfile(ctx context.Context) error {
	err := c.needsDatabase(api.RightManage)
	if err == nil {
		_, err = c.s.askProfilers(ctx, &profileRequest{action: profileDrop, db: c.db})
	}
	return err
}

// profileEntries returns system.profile, oldest first. Its commands have values of any collection of the database.
func (c *call) profileEntries(ctx context.Context) (docs []any, err error) {
	if err := c.needsDatabase(api.RightRead | api.RightManage); err != nil {
		return nil, err
	}
	all, err := c.s.askProfilers(ctx, &profileRequest{action: profileRead, db: c.db})
	for _, node := range slices.Sorted(maps.Keys(all)) {
		for _, entry := range all[node].entries {
			docs = append(docs, doc.Raw(entry))
		}
	}
	slices.SortStableFunc(docs, func(a, b any) int { return doc.Compare(fieldOf(a.(doc.Raw), "ts"), fieldOf(b.(doc.Raw), "ts")) })
	return docs, err
}

// record adds a command that has ended, if its database's level selects it. response has the fields of its reply.
func (pr *profiler) record(c *call, took time.Duration, response []byte, failure error) {
	if !pr.used.Load() {
		return
	}
	p, _ := pr.apply(&profileRequest{db: c.db})
	if p.level == 0 || p.level == 1 && (took.Milliseconds() < int64(p.slowMillis) || rand.Float64() >= math.Float64frombits(p.sampleRate)) {
		return
	}
	entries := c.profiled(took, response, failure)
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if p := pr.of[c.db]; p != nil {
		for _, entry := range entries {
			for p.entries, p.bytes = append(p.entries, entry), p.bytes+len(entry); p.bytes > maxProfileBytes; {
				p.bytes, p.entries[0], p.entries = p.bytes-len(p.entries[0]), nil, p.entries[1:]
			}
		}
	}
}

// profiled returns the entries of a command: one for each statement of an update or a delete, and otherwise one.
func (c *call) profiled(took time.Duration, response []byte, failure error) (entries [][]byte) {
	command := doc.Ordered{}
	for _, f := range c.list {
		if f.name != "pwd" && f.name != "$db" && (f.name != "documents" || c.of != "insert") {
			command = append(command, doc.E{Name: f.name, Value: f.value})
		}
	}
	whole, _ := doc.Form2.Marshal(append(command, doc.E{Name: "$db", Value: c.db})) // values that came from a client
	commands := []doc.Raw{whole}
	if list := c.get(c.of + "s"); (c.of == "update" || c.of == "delete") && list.Len() > 0 {
		const most = 5000 // more do not fit a profile
		commands = pipeline.Elements(list)[max(0, list.Len()-most):]
	}
	var outcome doc.Ordered
	if failure != nil {
		e := wordOf(failure)
		outcome = doc.Ordered{{Name: "ok", Value: 0.0}, {Name: "errMsg", Value: fmt.Sprintf("%.1000s", e.Text)}, {Name: "errName", Value: CodeName(e.Code)}, {Name: "errCode", Value: int(e.Code)}}
	} else if len(commands) == 1 {
		outcome = countsOf(c.of, response)
	}
	client, _, _ := net.SplitHostPort(c.conn.at)
	user := ""
	if db, name := splitAccount(c.conn.who.User); name != "" {
		user = name + "@" + db
	}
	for _, command := range commands {
		d := doc.Ordered{{Name: "op", Value: operationKind(c.of)}, {Name: "ns", Value: c.db + "." + c.subject()}, {Name: "command", Value: command}}
		if command == nil || len(command) > maxProfiledBytes {
			d[2].Value = doc.Ordered{{Name: "$truncated", Value: c.of}}
		}
		entry, err := doc.Form2.Marshal(slices.Concat(d, outcome, doc.Ordered{
			{Name: "responseLength", Value: len(response)}, {Name: "millis", Value: int(took.Milliseconds())}, {Name: "ts", Value: now()},
			{Name: "client", Value: client}, {Name: "appName", Value: c.conn.app}, {Name: "user", Value: user},
		}))
		if err == nil { // otherwise it is nested too deeply
			entries = append(entries, entry)
		}
	}
	return entries
}

// countsOf returns what a response says about the documents that its command has returned or written.
func countsOf(command string, response []byte) doc.Ordered {
	size := binary.LittleEndian.AppendUint32(nil, uint32(4+len(response)+1))
	d, _ := bson.Read(slices.Concat(size, response, []byte{0})) // without it, there are no counts
	n, cursor := fieldOf(d, "n"), fieldOf(d, "cursor")
	switch {
	case cursor != nil:
		return doc.Ordered{{Name: "nreturned", Value: fieldOf(cursor, "firstBatch").Len() + fieldOf(cursor, "nextBatch").Len()}}
	case n == nil:
	case command == "insert":
		return doc.Ordered{{Name: "ninserted", Value: n}}
	case command == "delete":
		return doc.Ordered{{Name: "ndeleted", Value: n}}
	case command == "update":
		upserted := fieldOf(d, "upserted").Len()
		return doc.Ordered{{Name: "nMatched", Value: int(wholeOf(n)) - upserted}, {Name: "nModified", Value: fieldOf(d, "nModified")}, {Name: "nUpserted", Value: upserted}}
	}
	return nil
}
