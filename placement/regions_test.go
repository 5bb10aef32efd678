package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// TestPlansSurviveARegion labels the nodes of a running cluster at random, and then plans every kind of change.
func TestPlansSurviveARegion(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		s := &State{LeaderRegion: "r2", Leaders: api.Leaders(rng.IntN(3))}
		for i := range 4 + rng.IntN(6) {
			s.Nodes = append(s.Nodes, Node{ID: NodeID(fmt.Sprint("n", i))})
		}
		s.Members = PlanMembers(s.Nodes)
		s.Groups, _ = PlanGroups(s.Nodes, 4, 3, api.LeadersSpread)
		s.Owners, _ = ComputeMap(idsOf(s.Groups), 31, nil)
		order := rng.Perm(len(s.Nodes))
		for i, n := range order {
			s.Nodes[n].Region, s.Nodes[n].Zone = fmt.Sprint("r", rng.IntN(5)), fmt.Sprint(rng.IntN(2))
			if i < 3 {
				s.Nodes[n].Region = fmt.Sprint("r", i)
			}
		}
		spare, waiting := s.Nodes[order[3]].ID, Node{ID: "new", Region: "r0"}
		labels := &State{Nodes: sortedNodes(append(slices.Clone(s.Nodes), waiting))}
		check := func(what string, groups []Group, members []NodeID) {
			t.Helper()
			for _, g := range groups {
				if labels.RegionOf(g.Preferred) != "r2" {
					t.Fatalf("seed %d, %s: %+v is led outside of r2: %+v", seed, what, g, s.Nodes)
				}
			}
			for _, g := range append(slices.Clone(groups), Group{Replicas: members}) {
				for _, n := range g.Replicas {
					if 2*len(labels.InRegion(g.Replicas, labels.RegionOf(n))) >= len(g.Replicas) {
						t.Fatalf("seed %d, %s: %+v needs the region of %s: %+v", seed, what, g, n, s.Nodes)
					}
				}
			}
		}
		check("init", nil, PlanMembers(s.Nodes))
		spread, _ := s.PlanSpread(nil, nil, nil)
		check("spread", spread.Groups, spread.Members)
		s.Groups, s.Members = spread.Groups, spread.Members
		add, _ := s.PlanSpread([]Node{waiting}, nil, nil)
		check("add", add.Groups, add.Members)
		drain, _ := s.PlanSpread(nil, []NodeID{spare}, nil)
		check("drain", drain.Groups, drain.Members)
		replace := s.PlanReplace(spare, waiting)
		check("replace", replace.Groups, replace.Members)
		resize, err := s.PlanResize(7, nil)
		if err != nil {
			t.Fatal(err)
		}
		check("resize", resize.New, nil)
	}
}

func TestSuccessors(t *testing.T) {
	s := &State{
		LeaderRegion: "eu", Members: ids("a b c"),
		Nodes:  []Node{{ID: "a", Region: "eu"}, {ID: "b", Region: "eu"}, {ID: "c", Region: "us"}, {ID: "d", Region: "us"}},
		Groups: []Group{{ID: 1, Replicas: ids("a b c"), Preferred: "b"}, {ID: 2, Replicas: ids("a c d"), Preferred: "d"}},
	}
	for _, c := range []struct {
		group  GroupID
		leader NodeID
		want   []NodeID
	}{{0, "c", ids("a b")}, {0, "b", nil}, {1, "c", ids("b a")}, {1, "a", ids("b")}, {1, "b", nil}, {2, "c", ids("d")}} {
		if got := s.Successors(c.group, c.leader); !slices.Equal(got, c.want) {
			t.Errorf("%s led by %s: %v, want %v", c.group, c.leader, got, c.want)
		}
	}
}

func TestLeaderRegionIsStored(t *testing.T) {
	s := emptyState()
	s.LeaderRegion = "eu"
	if back, err := decodeState(encodeState(s)); err != nil || back.LeaderRegion != "eu" {
		t.Errorf("the state: %+v, %v", back, err)
	}
	c := Command{SetLeaders: &SetLeaders{Region: "eu"}}
	if back, err := DecodeCommand(c.Encode()); err != nil || back.SetLeaders.Region != "eu" || c.Requires() != Level4 {
		t.Errorf("the command: %+v, %v", back, err)
	}
}
