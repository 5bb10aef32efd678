package check

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/node"
)

func TestChunks(t *testing.T) {
	var many []uint32
	for p := range uint32(4000) {
		many = append(many, p*2)
	}
	for _, tc := range []struct {
		mine        []uint32
		partitions  uint32
		bytes, most uint64
		want        string
	}{
		{nil, 7, 0, 64, "[{0 7 0}]"},
		{[]uint32{1, 3, 5}, 7, 10, 64, "[{0 7 10}]"},
		{[]uint32{1, 3, 5}, 7, 200, 64, "[{0 3 66} {3 5 66} {5 7 66}]"},
		{[]uint32{1, 3, 5}, 7, 2000, 64, "[{0 3 666} {3 5 666} {5 7 666}]"}, // a partition is the least
		{many, 8001, 0, 64, "[{0 2000 0} {2000 4000 0} {4000 6000 0} {6000 8001 0}]"},
	} {
		if got := fmt.Sprint(chunks(tc.mine, tc.partitions, tc.bytes, tc.most)); got != tc.want {
			t.Errorf("%d partitions, %d bytes: %s, want %s", len(tc.mine), tc.bytes, got, tc.want)
		}
	}
}

func TestVerdict(t *testing.T) {
	ok := client.CheckReply{Replicas: []api.CheckReplica{{Node: "n1"}, {Node: "n2"}}}
	away := client.CheckReply{Replicas: []api.CheckReplica{{Node: "n1"}, {Node: "n2", Error: "away"}}}
	warned := client.CheckReply{Found: 1, Findings: []api.CheckFinding{{Kind: "horizon", Warning: true, Partition: api.NoPartition}}}
	wrong := client.CheckReply{Found: 1, Findings: []api.CheckFinding{{Kind: "difference", Partition: 3, Collection: "users", ID: "ada", Nodes: []string{"n2"}, Text: "differs"}}}
	unlisted := client.CheckReply{Found: 1}
	for _, tc := range []struct {
		replies []client.CheckReply
		want    string
	}{
		{[]client.CheckReply{ok, ok}, Equal},
		{[]client.CheckReply{ok, away}, Incomplete},
		{[]client.CheckReply{away, ok}, Incomplete},
		{[]client.CheckReply{ok, warned, warned}, Equal},
		{[]client.CheckReply{away, wrong}, Wrong},
		{[]client.CheckReply{unlisted, ok}, Wrong},
	} {
		g := Group{ID: 2}
		for i := range tc.replies {
			g.add(&tc.replies[i])
		}
		r := Report{Groups: []Group{{ID: 1}, g}}
		if got := r.Verdict(); got != tc.want || (r.Err() == nil) != (tc.want == Equal) {
			t.Errorf("%+v: %s (%v), want %s", tc.replies, got, r.Err(), tc.want)
		}
	}
	g := Group{ID: 2}
	g.add(&wrong)
	if got := g.Findings[0].String(); got != "g2 partition 3 users/ada on n2: differs" {
		t.Error(got)
	}
}

// What a node knows to be wrong with itself is wrong with the cluster.
func TestNodeProblems(t *testing.T) {
	s := client.ClusterStatus{Nodes: []api.NodeAnswer{{ID: "n1"}, {ID: "n2", Status: api.NodeStatus{
		Problems: []api.NodeProblem{{Kind: api.ProblemClock, Text: "the clock is 8h0m0s ahead (set it)"}},
	}}}}
	var r Report
	r.nodeProblems(&s)
	if got := fmt.Sprint(r.All()); got != "[on n2: the clock is 8h0m0s ahead (set it)]" || r.Verdict() != Wrong {
		t.Errorf("%s, %s", r.Verdict(), got)
	}
}

// What was not compared is never equal.
func TestNothingCompared(t *testing.T) {
	if got := (&Report{}).Verdict(); got != Incomplete {
		t.Errorf("no groups: %s", got)
	}
	g := Group{ID: 1}
	g.add(&client.CheckReply{Replicas: []api.CheckReplica{{Node: "n1"}}})
	g.missing([]string{"n1", "n2"})
	if r := (Report{Groups: []Group{g}}); r.Verdict() != Incomplete || fmt.Sprint(r.Incompletes()) != "[g1 on n2: it was not compared]" {
		t.Errorf("n2 was left out: %s, %v", r.Verdict(), r.Incompletes())
	}
}

// A partition that moves between the comparisons of its two groups is found at both, and that is no fault.
func TestCheckBesideMove(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	d, err := node.StartDev(ctx, node.DevConfig{Dir: t.TempDir(), Nodes: 1, Shards: 2, Partitions: 7}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		if err := d.Shutdown(ctx); err != nil {
			t.Error(err)
		}
	}()
	db, err := client.Dial(ctx, "idb://"+strings.Join(d.Addrs(), ","))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	before, err := db.Topology(ctx)
	if err != nil {
		t.Fatal(err)
	}
	moving := uint32(slices.Index(before.Owners, 1))
	move := sync.OnceFunc(func() {
		_, err := db.ChangeMembers(ctx, client.MembersRequest{Act: client.ActMove, Partitions: []uint32{moving}, Group: 2})
		for now := before; err == nil && (now.Owners[moving] != 2 || len(now.Moves) > 0); {
			now, err = db.Topology(ctx)
		}
		if err != nil {
			t.Error(err)
		}
	})
	report, err := Run(ctx, db, Options{Parallel: 1, Progress: func(uint64, uint64) { move() }})
	if err != nil || report.Verdict() != Equal {
		t.Errorf("%v: %v", err, report.Err())
	}
}

// A group may have much more to read than its status says: long histories, and entries of indexes.
func TestCheckOfMuch(t *testing.T) { synctest.Test(t, testCheckOfMuch) }

func testCheckOfMuch(t *testing.T) {
	const patience = 20 * time.Millisecond
	usual := readForNobody
	defer func() { readForNobody = usual }()
	readForNobody = patience
	status := &client.ClusterStatus{}
	status.Topology.Owners = []uint32{1, 2, 1, 1, 2, 1, 1, 1, 1}
	for _, tc := range []struct {
		name             string
		partition, state time.Duration // for which replicas read
		silent, told     bool
		want             string
	}{
		{name: "little"},
		{name: "long histories", partition: 3 * patience},
		{name: "many entries", state: 7 * patience},
		{name: "both", partition: 2 * patience, state: 5 * patience},
		{name: "no leader", silent: true, want: "no answer within 20ms"},
		{name: "long histories, and the servers say so", partition: 3 * patience, told: true},
		{name: "all are behind", silent: true, told: true, want: "no replica was compared"},
	} {
		asked, states := 0, 0
		g := Group{ID: 1}
		owned := checkGroup(t.Context(), func(ctx context.Context, r client.CheckRequest) (*client.CheckReply, error) {
			asked++
			reply := &client.CheckReply{Replicas: []api.CheckReplica{{Node: "n1"}}}
			var takes time.Duration
			for p := r.From; p < r.To; p++ {
				if status.Topology.Owners[p] == r.Group {
					reply.Owned = append(reply.Owned, p)
					takes += tc.partition
				}
			}
			if r.State {
				takes += tc.state
			}
			if until, _ := ctx.Deadline(); tc.silent || takes > 0 && time.Until(until) < takes {
				<-ctx.Done()
				if tc.told {
					return &client.CheckReply{Replicas: []api.CheckReplica{{Node: "n1", Error: "it did not reach the mark in time"}}}, nil
				}
				return nil, ctx.Err()
			}
			if r.State {
				states++
			}
			return reply, nil
		}, Options{Patience: patience}.withDefaults(), status, &g)
		if tc.want != "" {
			if !strings.HasPrefix(g.Error, tc.want) || asked > 2 {
				t.Errorf("%s: %q after %d questions", tc.name, g.Error, asked)
			}
			continue
		}
		if g.Error != "" || fmt.Sprint(owned) != "[0 2 3 5 6 7 8]" || states != 1 {
			t.Errorf("%s: %v were compared, the state %d times; %s", tc.name, owned, states, g.Error)
		}
	}
}

func TestOwners(t *testing.T) {
	var r Report
	r.checkOwners(4, map[uint32][]uint32{0: {1}, 2: {3, 1}, 3: {2}})
	got := []string{}
	for _, f := range r.Findings {
		got = append(got, f.String())
	}
	if want := []string{"partition 1: no group owns the partition", "partition 2: the groups [1 3] own the partition"}; !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}
