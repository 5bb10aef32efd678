package mongo

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

// serveAll runs a server on each of three nodes.
func serveAll(t *testing.T, o Options) (*routertest.FakeCluster, []*talker) {
	return serveCluster(t, routertest.NewFakeCluster(t, 3, 2), o)
}

func serveCluster(t *testing.T, c *routertest.FakeCluster, o Options) (*routertest.FakeCluster, []*talker) {
	partition(c, "n1n2", "n1n3", "n2n3") // until the handlers are registered
	defer partition(c)
	var talkers []*talker
	for _, id := range []placement.NodeID{"n1", "n2", "n3"} {
		o.Engine, o.Address = routertest.Component[*engine.Engine](c.Nodes[id].Router), string(id)+":1"
		s, addr := serve(t, o)
		for kind, handle := range s.PeerHandlers() {
			o.Engine.Handle(kind, handle)
		}
		talkers = append(talkers, dial(t, addr))
	}
	return c, talkers
}

// partition fails the heartbeats between the pairs of nodes, such as "n1n2", and no others.
func partition(c *routertest.FakeCluster, pairs ...string) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.Intercept = func(from, to placement.NodeID, kind api.Kind) error {
		if kind == api.KindMongoHeartbeat && strings.Contains(strings.Join(pairs, " "), string(min(from, to)+max(from, to))) {
			return errors.New("connection refused")
		}
		return nil
	}
}

// until repeats a command until its response has a text.
func (k *talker) until(command, want string) (got string) {
	k.t.Helper()
	for end := time.Now().Add(patience / 2); !strings.Contains(got, want); got = k.ask(command) {
		if time.Now().After(end) {
			k.t.Fatalf("%s\n got  %s\n want %s", command, got, want)
		}
	}
	return got
}

func TestElection(t *testing.T) {
	c, nodes := serveAll(t, Options{ReplicaSet: "rs0", HeartbeatTimeout: 100 * time.Millisecond})
	const hello, status = `{"hello":1,"$db":"admin"}`, `{"replSetGetStatus":1,"$db":"admin"}`
	find := func(pattern, in string) string { return regexp.MustCompile(pattern).FindString(in) }
	const electionID = `"electionId":\{[^}]*\}`
	members := `"hosts":["n1:1","n2:1","n3:1"]`
	first := find(`"primary":"n\d`, nodes[0].until(hello, `"primary"`))
	p := int(first[len(first)-1] - '1')
	a, b := min((p+1)%3, (p+2)%3), max((p+1)%3, (p+2)%3)
	pair := func(i, j int) string { return fmt.Sprintf("n%dn%d", min(i, j)+1, max(i, j)+1) }
	for i, k := range nodes {
		k.until(hello, first)
		got := k.until(hello, members)
		if want := fmt.Sprintf(`"isWritablePrimary":%t,"secondary":%t,"setName":"rs0","setVersion":1,%s,"me":"n%d:1"`, i == p, i != p, members, i+1); !strings.Contains(got, want) || strings.Contains(got, "isdbgrid") {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if got := nodes[a].ask(`{"hello":1,"loadBalanced":true,"$db":"admin"}`); !strings.Contains(got, "isdbgrid") {
		t.Errorf("behind a load balancer: %s", got)
	}

	// A member that alone has lost the primary does not take over.
	partition(c, pair(a, p))
	nodes[a].until(status, "not reachable")
	rounds := func() int { c.Mu.Lock(); defer c.Mu.Unlock(); return c.Calls[api.KindMongoHeartbeat] }
	from := rounds()
	routertest.Until(t, "ten rounds", func() bool { return rounds() > from+60 })
	old := find(electionID, nodes[p].ask(hello))
	if got := nodes[b].ask(hello); !strings.Contains(got, first) || old == "" {
		t.Fatalf("the primary has changed: %s", got)
	}

	// A waiting hello streams each change once.
	stream := dial(t, nodes[b].conn.RemoteAddr().String())
	version := find(`"topologyVersion":.*?"counter":\d+\}`, stream.ask(hello))
	stream.send(stream.message(1<<16, `{"hello":1,`+version+`,"maxAwaitTimeMS":60000,"$db":"admin"}`))
	partition(c, pair(a, p), pair(b, p))
	next := fmt.Sprintf(`"primary":"n%d`, a+1)
	for seen, got := map[string]bool{}, ""; !strings.Contains(got, next); {
		var err error
		if _, _, got, err = stream.read(); err != nil {
			t.Fatal(err)
		}
		counter := find(`"counter":\d+`, got)
		if seen[counter] {
			t.Fatalf("no change: %s", got)
		}
		seen[counter] = true
	}
	if id := find(electionID, nodes[a].until(hello, next)); id <= old {
		t.Errorf("%s does not follow %s", id, old)
	}
	if id := find(electionID, nodes[p].ask(hello)); id > find(electionID, nodes[a].ask(hello)) {
		t.Errorf("the isolated primary has taken the term %s", id)
	}
	partition(c)
	nodes[p].until(hello, next)
	nodes[p].until(`{"replSetGetConfig":1,"$db":"admin"}`, `"_id":2,"host":"n3:1"`)
}

func TestPrimaryFollowsOnlyLeader(t *testing.T) {
	const hello, timeout = `{"hello":1,"$db":"admin"}`, 200 * time.Millisecond
	c, nodes := serveCluster(t, routertest.NewFakeCluster(t, 3, 1), Options{ReplicaSet: "rs0", HeartbeatTimeout: timeout})
	group := c.Groups[c.Places.View().Groups[0].ID]
	group.SetLeader("n2")
	if _, leads := onlyGroup(routertest.Component[*engine.Engine](c.Nodes["n2"].Router).Router); leads {
		t.Error("the leader is preferred in a cluster with a fixed number of shard groups")
	}
	c.Place(placement.Command{SetAutoGroups: &placement.SetAutoGroups{Request: c.RequestID(), On: true}})
	for _, leader := range []placement.NodeID{"n3", "n2", "n1"} {
		group.SetLeader(leader)
		for _, k := range nodes {
			k.until(hello, `"primary":"`+string(leader))
		}
	}

	// Another member takes over only when a new leader has had time to do so.
	began := time.Now()
	partition(c, "n1n2", "n1n3")
	nodes[2].until(hello, `"primary":"n2`)
	if took := time.Since(began); took < 2*timeout {
		t.Errorf("a follower has taken over after %v", took)
	}
}

// TestCommitWithoutToken: drivers repeat a commit at the next primary, and send a replica set no recovery token.
func TestCommitWithoutToken(t *testing.T) {
	_, nodes := serveAll(t, Options{ReplicaSet: "rs0"})
	in := func(number int, command string) string {
		return fmt.Sprintf(`{%s,"lsid":{"id":1},"txnNumber":{"$numberLong":"%d"},"autocommit":false}`, command, number)
	}
	const commit, ok, aborted = `"commitTransaction":1,"$db":"admin"`, `"ok":1.0`, `"NoSuchTransaction","errorLabels":["TransientTransactionError"]`
	for _, step := range []struct {
		node          int
		command, want string
	}{
		{0, in(1, `"insert":"c","documents":[{"_id":"a"}],"startTransaction":true,"$db":"d"`), ok},
		{0, in(1, commit), ok},
		{1, in(1, commit), ok},
		{0, in(2, `"insert":"c","documents":[{"_id":"b"}],"startTransaction":true,"$db":"d"`), ok},
		{1, in(2, commit), aborted},
		{0, in(2, commit), aborted},
		{2, `{"find":"c","$db":"d"}`, `"firstBatch":[{"_id":"a"}]`},
	} {
		if got := nodes[step.node].ask(step.command); !strings.Contains(got, step.want) {
			t.Errorf("%s\n got  %s\n want %s", step.command, got, step.want)
		}
	}
}

func FuzzHeartbeat(f *testing.F) {
	routertest.FuzzPeerMessage(f, map[string]*heartbeat{
		"010173016e01610170070100": {set: "s", node: "n", address: "a", available: true, ballot: ballot{7, "p"}},
	})
}
