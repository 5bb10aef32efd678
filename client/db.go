package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/route"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// DB is a connection to a cluster. It is safe for concurrent use; one per
// process is enough.
type DB struct {
	c          *route.Cluster
	timeout    time.Duration
	reader     string // who reads long, for people who look at the cluster
	contention session.Contention
	sorts      sortWarnings
	encrypted  bool
	caFile     string
	config     *config    // for AsUser
	loginMu    sync.Mutex // orders Login and Logout
}

// Dial connects to a cluster: "idb://host:port,host:port/?timeout=10s", or the
// bare list of addresses. Some of the nodes are enough, the rest is learned.
// Without a port it is 7400. The options of the URL are timeout,
// connect_timeout, silence, connections, cluster and name.
//
// Dial tries until one node answers or ctx ends (5s if it has no deadline). A
// node that belongs to no cluster yet is enough, so that InitCluster can be
// called; other operations then fail with ErrNotInitialised.
func Dial(ctx context.Context, target string, opts ...Option) (*DB, error) {
	cfg, err := parse(target)
	if err != nil {
		return nil, err
	}
	for _, o := range opts {
		o(&cfg)
	}
	cfg.route.Login, err = cfg.login()
	if err != nil {
		return nil, err
	}
	return cfg.dial(ctx)
}

func (cfg config) dial(ctx context.Context) (*DB, error) {
	original := cfg
	if cfg.encrypted {
		store, err := certs.Open(cfg.certs)
		if err != nil {
			return nil, fmt.Errorf("client: %w", err)
		}
		dial := certs.Dialer(cfg.route.Dial)
		if dial == nil {
			dial = certs.TCP
		}
		cfg.route.Dial = store.Dial(dial, false)
	}
	if _, ok := ctx.Deadline(); !ok && cfg.connectTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, cfg.connectTimeout)
		defer cancel()
	}
	c, err := route.Open(ctx, cfg.route)
	if err != nil {
		if refusal, ok := errors.AsType[*api.Error](err); ok {
			e := ofRefusal(refusal, "dial", "", "")
			e.Message = fmt.Sprintf("connect to %s: %v", strings.Join(cfg.route.Addrs, ", "), err)
			return nil, e
		}
		return nil, &Error{
			Code: api.CodeUnavailable, Op: "dial",
			Message: fmt.Sprintf("connect to %s: %v", strings.Join(cfg.route.Addrs, ", "), err),
			causes:  []error{err},
		}
	}
	db := &DB{c: c, timeout: cfg.timeout, reader: cmp.Or(cfg.route.Name, "idb-go"), encrypted: cfg.encrypted, caFile: cfg.certs.CA}
	db.config = &original
	db.sorts.log = cfg.route.Logger
	if host, err := os.Hostname(); err == nil {
		db.reader += " on " + host
	}
	return db, nil
}

// Close ends all connections and goroutines. Operations under way fail with
// ErrClosed; writes among them may also be ErrOutcomeUnknown.
func (db *DB) Close() error {
	db.c.Close()
	return nil
}

// Connect opens a connection of its own to one of the nodes, logged in, for programs that speak the
// protocol themselves (docs/protocol.md). The caller closes it.
func (db *DB) Connect(ctx context.Context) (*wire.Conn, error) { return db.c.Connect(ctx) }

// Collection is a handle of a collection; it costs nothing and asks no server.
// The first write to a collection that does not exist creates it, unless the
// cluster's settings demand CreateCollection. It is there, and empty, if that
// write itself is then refused.
func (db *DB) Collection(name string) *Collection {
	return &Collection{db: db, name: name}
}

// NewRequestID is a fresh ID for WithRequestID. It carries the servers' time
// of now and is remembered by them for some minutes at least.
func (db *DB) NewRequestID() RequestID {
	id := RequestID{Time: uint64(db.c.Clock().Now())}
	_, _ = rand.Read(id.Random[:]) // never fails
	return id
}

// Now is the estimate of the servers' clock.
func (db *DB) Now() Timestamp { return db.c.Clock().Now() }

// Stats are what this client has done since Dial.
func (db *DB) Stats() route.Counts { return db.c.Counts() }

// Ping asks any node for a sign of life.
func (db *DB) Ping(ctx context.Context) error {
	return db.control(ctx, "ping", api.KindPing, nil, nil)
}

// Topology fetches the placement map, the nodes and the catalog, as the node
// that answers knows them: also while nothing can be changed, and perhaps a
// moment old. Of more than 10,000 collections it has only the number (Unlisted); Collections lists them.
func (db *DB) Topology(ctx context.Context) (*Topology, error) {
	return db.topology(ctx, "topology", "", false)
}

// topology is Topology; fresh is what was changed before the call and all.
func (db *DB) topology(ctx context.Context, op, collection string, fresh bool) (*Topology, error) {
	var t Topology
	if err := db.controlNamed(ctx, op, collection, api.KindTopology, &api.TopologyRequest{Fresh: fresh}, &t); err != nil {
		return nil, err
	}
	return &t, nil
}

// Status asks one node to ask all of them. It answers also while nodes are
// down, and says which.
func (db *DB) Status(ctx context.Context) (*ClusterStatus, error) {
	return request[ClusterStatus](ctx, db, "status", api.KindClusterStatus, nil)
}

// Check compares the replicas of one shard group, or of some of its partitions,
// while the group works. It takes as long as the replicas take to read their
// rows: give ctx a deadline that suits it.
func (db *DB) Check(ctx context.Context, req CheckRequest) (*CheckReply, error) {
	return request[CheckReply](ctx, db, "check", api.KindCheck, &req)
}

// NodeStatus is the status of whichever node answers: with one address, of that
// node also before it belongs to a cluster.
func (db *DB) NodeStatus(ctx context.Context) (*NodeStatus, error) {
	return request[NodeStatus](ctx, db, "node status", api.KindNodeStatus, nil)
}

// InitCluster forms a cluster of nodes. It can be repeated after any
// interruption, through any of the nodes.
func (db *DB) InitCluster(ctx context.Context, req InitRequest) (*InitReply, error) {
	var reply InitReply
	x := control{ask: &req, answer: &reply}
	ctx, cancel := db.bound(ctx)
	defer cancel()
	err := db.c.Do(ctx, api.KindClusterInit, route.Write, &x)
	if err != nil {
		// A cluster that exists after an answer of ours was lost is the one
		// that was asked for.
		var f *route.Failure
		if !errors.As(err, &f) || !f.Unknown || f.Ended != nil || f.Refusal == nil || f.Refusal.Code != api.CodeClusterExists {
			return nil, ofFailure(err, "cluster init", "", "")
		}
		t, err := db.Topology(ctx)
		if err != nil {
			return nil, err
		}
		if n := len(req.Nodes); n > 0 && n != len(t.Nodes) {
			return nil, ofRefusal(f.Refusal, "cluster init", "", "") // it is another, which was in the way
		}
		reply = InitReply{ClusterID: t.ClusterID, Topology: *t, Resumed: true}
	}
	// The map is fresh; have it here too before the first operation.
	_ = db.c.Refresh(ctx)
	return &reply, nil
}

// Settings reads the cluster's settings, as the last change left them.
func (db *DB) Settings(ctx context.Context) (Settings, error) {
	t, err := db.topology(ctx, "settings", "", true)
	if err != nil {
		return Settings{}, err
	}
	return t.Settings, nil
}

// SetSettings changes the cluster's settings and answers with all of them.
func (db *DB) SetSettings(ctx context.Context, s Settings) (Settings, error) {
	var out Settings
	err := db.control(ctx, "settings", api.KindSettings, &api.SettingsRequest{Settings: s, RequestID: db.NewRequestID()}, &out)
	return out, err
}

// SetLeaders changes where the leaders of shard groups should be, and answers
// when that is decided. Leaderships are handed over afterwards; Status shows
// them. Topology has what is wanted.
func (db *DB) SetLeaders(ctx context.Context, l Leaders) (*Topology, error) {
	return request[Topology](ctx, db, "leaders", api.KindLeaders, &api.LeadersRequest{Leaders: l, RequestID: db.NewRequestID()})
}

// SetLeaderRegion makes a region the preferred one for all leaders, including that of the placement group.
// The leader policy then applies within it. An empty region ends the preference.
func (db *DB) SetLeaderRegion(ctx context.Context, region string) (*Topology, error) {
	t, err := db.topology(ctx, "leaders", "", true)
	if err != nil {
		return nil, err
	}
	req := &api.LeadersRequest{Leaders: t.Leaders, RequestID: db.NewRequestID(), SetRegion: true, Region: region}
	if t, err = request[Topology](ctx, db, "leaders", api.KindLeaders, req); err == nil && t.LeaderRegion != region {
		return nil, refused(api.CodeUnsupported, "leaders", "", "", "the node does not support a leader region (upgrade the cluster)")
	}
	return t, err
}

// ChangeMembers changes nodes or replicas, and answers when that is decided. The
// nodes carry it out afterwards; Status shows what is left. RequestID is set here.
func (db *DB) ChangeMembers(ctx context.Context, req MembersRequest) (*MembersReply, error) {
	req.RequestID = db.NewRequestID()
	return request[MembersReply](ctx, db, req.Act.String(), api.KindMembers, &req)
}

// ScheduleCopies has the nodes copy the cluster regularly, and answers with what they
// did so far. A schedule without a destination ends that. Topology has it too.
func (db *DB) ScheduleCopies(ctx context.Context, s CopySchedule) (*CopiesInfo, error) {
	return request[CopiesInfo](ctx, db, "copies", api.KindCopies, &api.CopiesRequest{Schedule: s, RequestID: db.NewRequestID()})
}

// Collections lists the catalog by name. Whatever was created or dropped before
// the call, by anybody, shows in it.
func (db *DB) Collections(ctx context.Context) ([]CollectionInfo, error) {
	return db.collections(ctx, "collections", "")
}

func (db *DB) collections(ctx context.Context, op, collection string) ([]CollectionInfo, error) {
	t, err := db.topology(ctx, op, collection, true)
	if err != nil {
		return nil, err
	}
	list := slices.DeleteFunc(t.Collections, func(c CollectionInfo) bool { return c.Dropping })
	slices.SortFunc(list, func(a, b CollectionInfo) int { return strings.Compare(a.Name, b.Name) })
	return list, nil
}

// DescribeCollection is one entry of the catalog, which is read as Collections
// does.
func (db *DB) DescribeCollection(ctx context.Context, name string) (CollectionInfo, error) {
	if v := db.c.View(); v.IsLarge() {
		var info CollectionInfo
		err := db.controlNamed(ctx, "describe", name, api.KindCollection, &api.CollectionRequest{Name: name}, &info)
		if err == nil || v.Topology.Unlisted > 0 { // otherwise the error names some that exist
			return info, err
		}
	}
	list, err := db.collections(ctx, "describe", name)
	if err != nil {
		return CollectionInfo{}, err
	}
	var names []string
	for _, c := range list {
		if c.Name == name {
			return c, nil
		}
		names = append(names, c.Name)
	}
	hint := "there are none yet"
	if len(names) > 0 {
		hint = "there are: " + strings.Join(names[:min(len(names), 10)], ", ")
		if len(names) > 10 {
			hint += ", …"
		}
	}
	return CollectionInfo{}, refused(api.CodeCollectionNotFound, "describe", name, "", "no such collection; %s", hint)
}

// Knows says whether this client has heard of a collection. It asks nobody: others may have created
// or dropped it a moment ago.
//
// Deprecated: Use DescribeCollection, which asks the cluster.
func (db *DB) Knows(name string) bool { return db.backend().CachedCollection(name) != nil }

// Refresh fetches the catalog and the placement map now. Without it this client hears of others'
// changes a moment after them.
func (db *DB) Refresh(ctx context.Context) error {
	ctx, cancel := db.bound(ctx)
	defer cancel()
	if err := db.c.Refresh(ctx); err != nil {
		return ofFailure(err, "refresh", "", "")
	}
	return nil
}

// CreateCollection creates a collection. It is done as well if one with the
// same options exists; with other options it is an ErrConflict. However often
// it has to be sent, it is done once: if others drop the collection while an
// answer is on its way, it stays dropped.
func (db *DB) CreateCollection(ctx context.Context, name string, o CollectionOptions) (CollectionInfo, error) {
	var info CollectionInfo
	err := db.controlNamed(ctx, "create collection", name, api.KindCreateCollection,
		&api.CreateCollectionRequest{Name: name, Options: o, RequestID: db.NewRequestID()}, &info)
	if errors.Is(err, ErrConflict) {
		if have, found := db.DescribeCollection(ctx, name); found == nil {
			err = otherOptions(err, have, o)
		}
	}
	if err != nil {
		return info, err
	}
	db.backend().refresh(ctx, name, info.ID) // of one that was dropped, too
	return info, nil
}

// DropCollection removes a collection, its documents and its history. The name is free at once; the
// space comes back after the retention time (UndropCollection, PurgeCollection). However often it has
// to be sent, it is done once, and takes nothing that is made anew meanwhile.
func (db *DB) DropCollection(ctx context.Context, name string) error {
	var info CollectionInfo
	x := control{ask: &api.DropCollectionRequest{Name: name, RequestID: db.NewRequestID()}, answer: &info}
	ctx, cancel := db.bound(ctx)
	defer cancel()
	if err := decisive(db.c.Do(ctx, api.KindDropCollection, route.Write, &x)); err != nil {
		return ofFailure(err, "drop collection", name, "")
	}
	_ = db.c.Refresh(ctx) // else a transaction that begins now writes to it
	return nil
}

// bound gives ctx the default timeout if it has none.
func (db *DB) bound(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := db.c.Bound(ctx, db.timeout)
	if cancel == nil {
		cancel = func() {}
	}
	return ctx, cancel
}

func (db *DB) control(ctx context.Context, op string, kind api.Kind, ask, answer api.Message) error {
	return db.controlNamed(ctx, op, "", kind, ask, answer)
}

// controlNamed is a request that any node answers and that may be repeated.
// request is control for a caller that returns the response, or nil with an error.
func request[M any, A interface {
	*M
	api.Message
}](ctx context.Context, db *DB, op string, kind api.Kind, req api.Message) (*M, error) {
	reply := new(M)
	if err := db.control(ctx, op, kind, req, A(reply)); err != nil {
		return nil, err
	}
	return reply, nil
}

func (db *DB) controlNamed(ctx context.Context, op, collection string, kind api.Kind, ask, answer api.Message) error {
	x := control{ask: ask, answer: answer}
	ctx, cancel := db.bound(ctx)
	defer cancel()
	mode := route.Read
	switch q := ask.(type) {
	case *api.CreateCollectionRequest, *api.SettingsRequest, *api.LeadersRequest, *api.MembersRequest, *api.CopiesRequest, *api.SetAuditRequest:
		mode = route.Write
	case *api.ConsumersRequest:
		if q.Action.Alters() {
			mode = route.Write
		}
	case *api.PluginsRequest:
		if q.Action.Alters() {
			mode = route.Write
		}
	case *api.LinksRequest:
		if q.Action != api.LinksList && q.Action != api.LinksParked && q.Action != api.LinksConflicts {
			mode = route.Write
		}
	case *api.JobsRequest:
		if q.Submit != nil {
			mode = route.Write
		}
	case *api.AccessRequest:
		if q.Change != api.AccessList && q.Change != api.AccessExport {
			mode = route.Write
		}
	}
	if err := db.c.Do(ctx, kind, mode, &x); err != nil {
		return ofFailure(err, op, collection, "")
	}
	return nil
}

// control is the exchange of a message that any node answers.
type control struct{ ask, answer api.Message }

func (x *control) Place(*route.View) (uint32, bool) { return 0, false }

func (x *control) Append(dst []byte, _ uint64, _ bool) []byte { return api.Append(dst, x.ask) }

func (x *control) Read(body []byte, _ bool) error {
	if x.answer == nil {
		return nil
	}
	return route.BadAnswer(api.Decode(body, x.answer))
}

func endOf(t time.Time) Timestamp { return hlc.EndOf(t) }

func asError(err error) (*Error, bool) { return errors.AsType[*Error](err) }
