package native

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn/hlc"
)

// noticing is the router as a handler, and counts who did not take the short
// way.
type noticing struct {
	*Server
	serves chan string
}

func (n noticing) ServeWire(ctx context.Context, req *wire.Request, resp *wire.Responder) {
	n.serves <- req.Kind.String()
	n.Server.ServeWire(ctx, req, resp)
}

// The short way answers what the long one answers, and takes what it should.
func TestShortWay(t *testing.T) {
	c := NewFakeCluster(t, 2, 2)
	for i := range 40 {
		c.Put("n1", "users", fmt.Sprintf("u%d", i), M{"name": "x", "n": i})
	}
	c.Put("n1", "users", "gone", M{"a": 1})
	c.One("n1", "users", api.WriteItem{Op: api.OpDelete, ID: "gone", RequestID: c.RequestID()})
	n := c.Nodes["n1"]
	serves := make(chan string, 100)
	s := wire.NewServer(wire.ServerOptions{
		Handler: noticing{Server: Component[*Server](n.Router), serves: serves},
		Hello:   func(*wire.ConnInfo, *api.Hello) (api.HelloReply, *api.Error) { return api.HelloReply{}, nil },
	})
	defer s.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = s.Serve(l) }() // ends with Close
	nc, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	conn := wire.NewConn(nc, wire.ConnOptions{})
	defer conn.Close()
	if _, err := conn.Handshake(context.Background(), api.Hello{}); err != nil {
		t.Fatal(err)
	}

	leads := func(id string) bool {
		v := n.Router.Opts.Placement.View()
		coll, _ := v.Collection("users")
		g, ok := n.Group(v.Owner(router.PartitionOf(v, coll, id)))
		if !ok {
			return false
		}
		leader, _, _ := g.Leader()
		return leader == "n1"
	}
	short := 0
	try := func(q *api.GetRequest, fit bool) {
		t.Helper()
		var got, want api.GetReply
		gotErr := conn.Do(context.Background(), api.KindGet, q, &got)
		wantErr := c.Serve("n1", api.KindGet, q, &want)
		if fmt.Sprint(gotErr) != fmt.Sprint(wantErr) {
			t.Errorf("%+v: %v, the long way says %v", q, gotErr, wantErr)
		}
		got.Now, want.Now, got.Cost.WaitMicros, want.Cost.WaitMicros = 0, 0, 0, 0
		if a, b := api.Append(nil, &got), api.Append(nil, &want); string(a) != string(b) {
			t.Errorf("%+v: %+v, the long way answers %+v", q, got, want)
		}
		select {
		case <-serves:
			if fit {
				t.Errorf("%+v took the long way", q)
			}
		default:
			short++
			if !fit {
				t.Errorf("%+v took the short way", q)
			}
		}
	}
	for i := range 40 {
		id := fmt.Sprintf("u%d", i)
		try(&api.GetRequest{Collection: "users", IDs: []string{id}, Direct: true}, leads(id))
		try(&api.GetRequest{Collection: "users", IDs: []string{id}, NoBody: true}, leads(id))
		try(&api.GetRequest{Collection: "users", IDs: []string{"absent-" + id}}, leads("absent-"+id))
	}
	if short == 0 || short == 120 {
		t.Errorf("%d of 120 took the short way; the test needs groups that n1 leads, and others", short)
	}
	try(&api.GetRequest{Collection: "users", IDs: []string{"gone"}}, leads("gone"))
	try(&api.GetRequest{Collection: "users", IDs: []string{"u1", "u2"}}, false)
	try(&api.GetRequest{Collection: "users", IDs: []string{"u1"}, AtVersion: 1}, false)
	try(&api.GetRequest{Collection: "users", IDs: []string{"u1"}, AtVersion: 7}, false)
	try(&api.GetRequest{Collection: "users", IDs: []string{"u1"}, MaxBytes: 1}, false)
	try(&api.GetRequest{Collection: "users", IDs: []string{""}}, false)
	try(&api.GetRequest{Collection: "users"}, false)
	try(&api.GetRequest{Collection: "nobody", IDs: []string{"u1"}}, false)
}

// What was confirmed and cannot be answered is handed over: the long way knows
// what to do about a partition that has moved, or a leader that is another.
func TestShortWayHandsOver(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	c.Put("n1", "users", "u1", M{"name": "x"})
	n := c.Nodes["n1"]
	for name, refusal := range map[string]error{
		"not confirmed": errNoMajority, "not readable": nil, "a panic in Join": errJoinPanics, "a panic in the read": errReadPanics,
	} {
		t.Run(name, func(t *testing.T) {
			var visited atomic.Bool
			visited.Store(refusal != nil)
			r := NewFakeNode(n.Router.Opts)
			r.Opts.Groups = GroupsFunc(func() router.Group {
				g, _ := n.Group(1)
				return failing{g.(FakeReplica), refusal, &visited}
			})
			serves := make(chan string, 10)
			s := wire.NewServer(wire.ServerOptions{
				Handler: noticing{Server: Component[*Server](r), serves: serves},
				Hello:   func(*wire.ConnInfo, *api.Hello) (api.HelloReply, *api.Error) { return api.HelloReply{}, nil },
			})
			defer s.Close()
			near, far := net.Pipe()
			go func() { _ = s.ServeConn(far) }() // ends with Close
			conn := wire.NewConn(near, wire.ConnOptions{})
			defer conn.Close()
			if _, err := conn.Handshake(context.Background(), api.Hello{}); err != nil {
				t.Fatal(err)
			}
			var reply api.GetReply
			err := conn.Do(context.Background(), api.KindGet, &api.GetRequest{Collection: "users", IDs: []string{"u1"}}, &reply)
			if err != nil || reply.Results[0].Error != nil || reply.Results[0].Doc.ID != "u1" {
				t.Errorf("%+v, %v", reply, err)
			}
			if len(serves) != 1 {
				t.Errorf("%d requests took the long way", len(serves))
			}
			if panics := r.Panics(); (panics > 0) != strings.Contains(name, "panic") {
				t.Errorf("%d panics", panics)
			}
		})
	}
}

var (
	errNoMajority = errors.New("no majority")
	errJoinPanics = errors.New("joining panics")
	errReadPanics = errors.New("reading panics")
)

// failing is a group that confirms no joined read, or whose machine cannot be
// visited.
type failing struct {
	FakeReplica
	refusal error
	visited *atomic.Bool
}

func (g failing) Join(read any, answer shardgroup.JoinCallback) bool {
	switch {
	case errors.Is(g.refusal, errJoinPanics):
		panic(g.refusal)
	case errors.Is(g.refusal, errReadPanics):
		answer([]any{read}, func([]fsm.ReadKey) fsm.Snapshot { panic(g.refusal) }, nil)
		return true
	}
	answer([]any{read}, func(keys []fsm.ReadKey) fsm.Snapshot {
		return unvisited{g.Core.Machine.TryRead(keys), g.visited}
	}, g.refusal)
	return true
}

// unvisited fails the first time.
type unvisited struct {
	fsm.Snapshot
	visited *atomic.Bool
}

func (u unvisited) Visit(version uint64, fn func(int, api.Document, error)) error {
	if u.visited.CompareAndSwap(false, true) {
		return errors.New("closed")
	}
	return u.Snapshot.Visit(version, fn)
}

// begins notes when its groups' reads are begun, and when their machines are read.
type begins struct {
	router.Groups
	mu    sync.Mutex
	noted []string // guarded by mu
}

func (b *begins) note(format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.noted = append(b.noted, fmt.Sprintf(format, args...))
}

func (b *begins) Group(id placement.GroupID) (router.Group, bool) {
	g, ok := b.Groups.Group(id)
	if !ok {
		return nil, false
	}
	return beginning{g, b, id}, true
}

type beginning struct {
	router.Group
	b  *begins
	id placement.GroupID
}

func (g beginning) BeginSnapshot(at hlc.Timestamp, f fsm.Footprint) func(context.Context) (fsm.Snapshot, error) {
	g.b.note("begin %d", g.id)
	wait := g.Group.BeginSnapshot(at, f)
	return func(ctx context.Context) (fsm.Snapshot, error) {
		s, err := wait(ctx)
		return visiting{s, g}, err
	}
}

type visiting struct {
	fsm.Snapshot
	g beginning
}

func (v visiting) Visit(version uint64, fn func(int, api.Document, error)) error {
	v.g.b.note("visit %d", v.g.id)
	return v.Snapshot.Visit(version, fn)
}

// Groups that this node leads confirm side by side, and are read in turn.
func TestGetBeginsAllGroupsFirst(t *testing.T) {
	c := NewFakeCluster(t, 1, 3)
	var ids []string
	for i := range 40 {
		ids = append(ids, fmt.Sprintf("u%d", i))
		c.Put("n1", "users", ids[i], M{"n": i})
	}
	n := c.Nodes["n1"]
	for _, at := range []uint64{0, uint64(n.Router.Opts.Clock.Now())} {
		b := &begins{Groups: n.Router.Opts.Groups}
		o := n.Router.Opts
		o.Groups = b
		r := NewFakeNode(o)
		var reply api.GetReply
		answer, err := r.Serve(context.Background(), api.KindGet, api.Append(nil, &api.GetRequest{Collection: "users", IDs: ids, AtTime: at}), nil)
		if err == nil {
			err = api.Decode(api.Append(nil, answer), &reply)
		}
		if err != nil || reply.Cost.Docs != uint64(len(ids)) || reply.Cost.Groups != 3 {
			t.Fatalf("%v, %+v", err, reply.Cost)
		}
		for i, got := range reply.Results {
			if got.Error != nil || got.Doc.ID != ids[i] {
				t.Errorf("%s: %+v", ids[i], got)
			}
		}
		if len(b.noted) != 6 {
			t.Fatalf("%d steps for three groups: %v", len(b.noted), b.noted)
		}
		for i, what := range b.noted {
			if strings.HasPrefix(what, "begin") != (i < 3) {
				t.Errorf("at %d: a group was read before all were begun: %v", at, b.noted)
			}
		}
	}
}
