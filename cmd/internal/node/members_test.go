package node

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup"
)

// A replica that differs from its leader stops. The operator has it rebuilt from
// the others while its node goes on.
func TestRepair(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d, err := StartDev(t.Context(), DevConfig{Dir: dir, Nodes: 3, Shards: 2, Node: Config{Host: func(c *shardgroup.Config) { c.DigestEvery = 5 }}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = d.Shutdown(t.Context()) }()
	db, err := client.Dial(t.Context(), strings.Join(d.Addrs(), ","))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	put := func(from, to int) {
		t.Helper()
		for i := from; i < to; i++ {
			if _, err := db.Collection("users").Put(t.Context(), fmt.Sprintf("u%d", i), client.D{"n": i}); err != nil {
				t.Fatal(err)
			}
		}
	}
	put(0, 200)
	ask := func(req client.MembersRequest) (string, error) {
		reply, err := db.ChangeMembers(t.Context(), req)
		if err != nil {
			return "", err
		}
		return reply.Text, nil
	}
	if text, err := ask(client.MembersRequest{Act: client.ActRepair}); err != nil || !strings.Contains(text, "no replica has stopped") {
		t.Errorf("with nothing to repair: %q, %v", text, err)
	}

	var sick *Node
	for _, n := range d.Nodes() {
		if g, _ := n.host.Group(1); !g.IsLeader() {
			sick = n
		}
	}
	g, _ := sick.host.Group(1)
	wrong := g.Machine().DigestCommand()
	wrong.Digest.Value++
	entry, err := fsm.AppendEntry(nil, []fsm.Command{wrong})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := g.Machine().Apply([]fsm.Entry{{Index: g.Machine().Applied() + 1, Term: 1, Data: entry}}); err == nil {
		t.Fatal("the machine took a wrong digest")
	}
	until := func(what string, ok func() bool) {
		t.Helper()
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		late := time.After(time.Minute)
		for !ok() {
			select {
			case <-tick.C:
			case <-late:
				t.Fatalf("it did not happen: %s; %v", what, sick.Ready())
			}
		}
	}
	put(200, 250)
	until("the replica stops", func() bool { return g.Status().State == "stopped" })
	if why := sick.Ready(); why == nil || !strings.Contains(why.Error(), "idb cluster repair") {
		t.Errorf("the node says %v", why)
	}

	text, err := ask(client.MembersRequest{Act: client.ActRepair})
	if err != nil || !strings.Contains(text, "g1 on "+sick.ID()) {
		t.Fatalf("repair: %q, %v", text, err)
	}
	put(250, 300)
	until("the replica is whole again", func() bool {
		v := sick.places.View()
		r := v.ReplicaState(1, sick.self)
		again, ok := sick.host.Group(1)
		return ok && r.Generation > 0 && !r.Joining && !r.Leaving && again.Generation() == r.Generation && sick.Ready() == nil
	})
	leader := func() *shardgroup.Group {
		for _, n := range d.Nodes() {
			if g, ok := n.host.Group(1); ok && g.IsLeader() {
				return g
			}
		}
		return nil
	}
	until("the replicas are equal", func() bool {
		again, _ := sick.host.Group(1)
		l := leader()
		if l == nil {
			return false
		}
		a, b := again.Machine().Stats(), l.Machine().Stats()
		return a.Applied == b.Applied && a.Digest == b.Digest && a.Documents == b.Documents && a.Documents > 0
	})
	// One that runs, by name.
	if text, err := ask(client.MembersRequest{Act: client.ActRepair, Nodes: []string{sick.ID()}, Group: 2}); err != nil || !strings.Contains(text, "the replica of g2 on "+sick.ID()) {
		t.Errorf("repair of a replica that runs: %q, %v", text, err)
	}
}

// Every request that cannot be granted says why, and what to do.
func TestMembersRefused(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 3)
	defer func() { _ = d.Shutdown(t.Context()) }()
	db, err := client.Dial(t.Context(), strings.Join(d.Addrs(), ","))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for _, c := range []struct {
		req  client.MembersRequest
		code api.Code
		says string // "": it is granted; then text
		text string
	}{
		{client.MembersRequest{Act: client.ActReplace, Nodes: []string{"n9"}}, api.CodeBadClusterRequest, "n9 is no node of this cluster; there are n1, n2, n3", ""},
		{client.MembersRequest{Act: client.ActReplace, Nodes: []string{"n3"}}, 0, "", "n3 runs with the data that the cluster knows"},
		{client.MembersRequest{Act: client.ActReplace, Nodes: []string{"n3"}, With: "n4"}, api.CodeBadClusterRequest, "idb node --id n4 --data DIR --join", ""},
		{client.MembersRequest{Act: client.ActReplace, Nodes: []string{"n3"}, With: "n2"}, api.CodeBadClusterRequest, "n2 is already a member", ""},
		{client.MembersRequest{Act: client.ActReplace}, api.CodeBadRequest, "no node is named", ""},
		{client.MembersRequest{Act: client.ActAdd}, api.CodeBadClusterRequest, "no node waits to join", ""},
		{client.MembersRequest{Act: client.ActAdd, Nodes: []string{"n7"}}, api.CodeBadClusterRequest, "no node n7 waits to join", ""},
		{client.MembersRequest{Act: client.ActAdd, Nodes: []string{"n1"}}, 0, "", "in the cluster already"},
		{client.MembersRequest{Act: client.ActDrain, Nodes: []string{"n1", "n2", "n3"}}, api.CodeNoMajority, "no node would be left", ""},
		{client.MembersRequest{Act: client.ActRemove, Nodes: []string{"n9"}}, 0, "", "not in the cluster"},
		{client.MembersRequest{Act: client.ActRepair, Nodes: []string{"n1"}, Group: 99}, api.CodeBadClusterRequest, "there is no shard group g99", ""},
		{client.MembersRequest{Act: 77, Nodes: []string{"n1"}}, api.CodeBadRequest, "77 is nothing", ""},
	} {
		reply, err := db.ChangeMembers(t.Context(), c.req)
		e, _ := err.(*client.Error)
		switch {
		case c.says == "" && (err != nil || !strings.Contains(reply.Text, c.text)):
			t.Errorf("%+v: %+v, %v, want %q", c.req, reply, err, c.text)
		case c.says != "" && (e == nil || e.Code != c.code || !strings.Contains(e.Message, c.says)):
			t.Errorf("%+v: %v, want %d: %q", c.req, err, c.code, c.says)
		}
	}
	// With one node down, another may not go: one of two is no majority.
	_ = d.Nodes()[2].Close()
	if _, err := db.ChangeMembers(t.Context(), client.MembersRequest{Act: client.ActRemove, Nodes: []string{"n1"}}); err == nil || !strings.Contains(err.Error(), "would be left with n2, n3, of which n3 does not answer") {
		t.Errorf("without a majority: %v", err)
	}
	if v := d.Nodes()[0].places.View(); len(v.Drained)+len(v.Removed) > 0 || v.Epoch != placement.Epoch(1) {
		t.Errorf("refused requests have changed the state: %+v", v.State)
	}
}

// The placement service hears which commands were certainly not proposed, and by whom they can be.
func TestUnproposed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		err    error
		code   api.Code
		leader string
	}{
		{&shardgroup.NotLeaderError{Leader: "n2"}, api.CodeNotLeader, "n2"},
		{fmt.Errorf("again: %w", shardgroup.ErrStopped), api.CodeUnavailable, ""},
		{shardgroup.ErrTimeout, api.CodeUnavailable, ""},
		{shardgroup.ErrOutcomeUnknown, 0, ""},
		{nil, 0, ""},
	} {
		var no *api.Error
		if err := unproposed(c.err); !errors.As(err, &no) && (c.code != 0 || err != c.err) || no != nil && (no.Code != c.code || no.Leader != c.leader) {
			t.Errorf("%v: %+v", c.err, err)
		}
	}
}
