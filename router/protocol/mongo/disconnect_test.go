package mongo

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/router/running"
)

// stalledServer is a server in virtual time whose commands wait for a leader until resume.
type stalledServer struct {
	*Server
	t       *testing.T
	cluster *routertest.FakeCluster
}

func newStalledServer(t *testing.T) *stalledServer {
	c := routertest.NewFakeCluster(t, 1, 1)
	c.Put("n1", "d.c", "a", routertest.M{"n": 0})
	e := routertest.Component[*engine.Engine](c.Nodes["n1"].Router)
	s := &stalledServer{NewServer(Options{Engine: e, Running: running.New("n1")}), t, c}
	t.Cleanup(func() { _ = s.Close() })
	s.lead("")
	return s
}

func (s *stalledServer) lead(node placement.NodeID) {
	for _, g := range s.cluster.Groups {
		g.SetLeader(node)
	}
}

// resume lets the commands run to their end.
func (s *stalledServer) resume() {
	s.lead("n1")
	time.Sleep(time.Second)
}

func (s *stalledServer) connect() *talker {
	client, server := net.Pipe()
	s.start(server)
	return &talker{t: s.t, conn: client}
}

// sendAndLeave sends commands in one piece, and waits until the server has noticed that the client is gone.
func (s *stalledServer) sendAndLeave(flags uint32, commands ...string) {
	k := s.connect()
	var all []byte
	for _, command := range commands {
		all = append(all, k.message(flags, command)...)
	}
	k.send(all)
	_ = k.conn.Close()
	time.Sleep(5 * watchAfter)
}

// written counts the documents of a collection that have n: 1.
func (s *stalledServer) written(collection string) int {
	q := &api.FindRequest{Collection: collection, Filter: routertest.Value(s.t, `{"n":1}`)}
	docs, _, _ := s.cluster.Find(s.t.Context(), "n1", q) // a missing collection has none
	return len(docs)
}

const (
	insertOne = `{"insert":"c","documents":[{"n":1}],"$db":"d"}`
	updateAll = `{"update":"c","updates":[{"q":{},"u":{"$inc":{"n":1}},"multi":true}],"$db":"d"}`
)

func TestWriteOutlivesClient(t *testing.T) {
	pipeline := func(last string) []string {
		return []string{`{"aggregate":"c","pipeline":[{"$set":{"n":1}},` + last + `],"cursor":{},"$db":"d"}`}
	}
	for name, tc := range map[string]struct {
		flags      uint32
		commands   []string
		collection string
	}{
		"insert":         {0, []string{insertOne}, "d.c"},
		"update":         {0, []string{updateAll}, "d.c"},
		"unacknowledged": {flagMore, []string{insertOne, insertOne, insertOne}, "d.c"},
		"$out":           {0, pipeline(`{"$out":"to"}`), "d.to"},
		"$merge":         {0, pipeline(`{"$merge":"to"}`), "d.to"},
	} {
		t.Run(name, func(t *testing.T) {
			routertest.InVirtualTime(t, func(t *testing.T) {
				s := newStalledServer(t)
				s.sendAndLeave(tc.flags, tc.commands...)
				s.resume()
				if got := s.written(tc.collection); got != len(tc.commands) {
					t.Errorf("%d documents are written, want %d", got, len(tc.commands))
				}
			})
		})
	}
}

func TestWhatEndsWithoutClient(t *testing.T) {
	limited := strings.Replace(updateAll, `"$db"`, `"maxTimeMS":50,"$db"`, 1)
	for name, command := range map[string]string{
		"find":       `{"find":"c","$db":"d"}`,
		"aggregate":  `{"aggregate":"c","pipeline":[],"cursor":{},"$db":"d"}`,
		"time limit": limited,
		"killed":     updateAll,
	} {
		t.Run(name, func(t *testing.T) {
			routertest.InVirtualTime(t, func(t *testing.T) {
				s := newStalledServer(t)
				s.sendAndLeave(0, command)
				if name == "killed" {
					s.o.Running.Cancel("n1:1")
					time.Sleep(watchAfter)
				}
				if n := s.Stats().InFlight; n != 0 {
					t.Errorf("%d commands still run", n)
				}
			})
		})
	}
}

func TestFinishWrites(t *testing.T) {
	routertest.InVirtualTime(t, func(t *testing.T) {
		s := newStalledServer(t)
		late := s.connect()
		s.sendAndLeave(flagMore, insertOne, insertOne, insertOne)
		expired, cancel := context.WithCancel(t.Context())
		cancel()
		_ = s.Drain(expired)
		_ = s.FinishWrites(expired)
		if got := late.ask(insertOne); !strings.Contains(got, "ShutdownInProgress") {
			t.Errorf("a new write: %s", got)
		}
		time.AfterFunc(time.Second, func() { s.lead("n1") })
		if err := s.FinishWrites(t.Context()); err != nil {
			t.Fatal(err)
		}
		_ = s.Close()
		if got := s.written("d.c"); got != 3 {
			t.Errorf("%d of 3 queued documents are written", got)
		}
	})
}
