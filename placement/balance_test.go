package placement

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// balanced is a cluster of two groups whose balancer is on.
func balanced(t *testing.T) (m *Machine, do func(Command) *Result) {
	t.Helper()
	m = NewMachine()
	index := uint64(0)
	do = func(c Command) *Result {
		t.Helper()
		index++
		r, err := m.Apply(index, c.Encode())
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	nodes := []Node{{ID: "a", Incarnation: "1", Level: LatestLevel}, {ID: "b", Incarnation: "1", Level: LatestLevel}}
	groups := []Group{{ID: 1, Replicas: []NodeID{"a", "b"}, Preferred: "a"}, {ID: 2, Replicas: []NodeID{"a", "b"}, Preferred: "b"}}
	do(Command{InitCluster: &InitCluster{ClusterID: "c", Members: []NodeID{"a"}, Nodes: nodes, Groups: groups, Owners: []GroupID{1, 1, 2}}})
	do(Command{FinishInit: &FinishInit{ClusterID: "c"}})
	do(Command{SetBalance: &SetBalance{Request: api.RequestID{Time: 1}, Mode: api.BalanceOn}})
	return m, do
}

// end brings a move to its end.
func end(m *Machine, do func(Command) *Result) {
	for _, x := range m.View().Moves {
		do(Command{EndMove: &EndMove{Number: x.Number, Commit: true}})
		do(Command{MoveDone: &MoveDone{Number: x.Number, Group: 1}})
		do(Command{MoveDone: &MoveDone{Number: x.Number, Group: 2}})
	}
}

func TestProposalsAreCarriedOutOnce(t *testing.T) {
	m, do := balanced(t)
	propose := func(number uint64) *Rebalance {
		return &Rebalance{
			Epoch: m.View().Epoch,
			Proposal: Proposal{
				Number: number, At: 5, What: ProposePartitions, Reason: "g1 is busy", Moves: []ProposedMove{{1, 1, 2}}, Count: 1,
				Before: 500, Predicted: 100, Requests: 60, Verdict: Measuring,
			},
			Do: Command{StartMoves: &StartMoves{Moves: []MoveOrder{{1, 2}}}},
		}
	}
	first := propose(1)
	for range 2 { // the response to the first attempt was lost
		if r := do(Command{Rebalance: first}); r.Code != api.CodeOK {
			t.Fatal(r.Message)
		}
	}
	if v := m.View(); len(v.Moves) != 1 || len(v.Balance.Proposals) != 1 {
		t.Fatalf("%d moves, %d proposals", len(v.Moves), len(v.Balance.Proposals))
	}
	end(m, do)
	if r := do(Command{Rebalance: first}); r.Code != api.CodeOK || len(m.View().Moves) != 0 {
		t.Errorf("a late attempt moves a partition again: %+v", r)
	}
	if r := do(Command{Rebalance: propose(3)}); r.Code != api.CodeUnavailable {
		t.Errorf("a proposal that is not the next one: %+v", r)
	}

	// The state survives its encoding, and what was undone is known.
	for range 2 {
		do(Command{Judge: &Judge{Number: 1, Verdict: Undone, Gained: -30}})
	}
	v := m.View()
	if len(v.Moves) != 1 || v.Moves[0].To != 1 || v.Balance.Proposals[0].Gained != -30 || len(v.Balance.Proposals[0].Moves) != 1 {
		t.Errorf("undone: %+v, %+v", v.Moves, v.Balance.Proposals)
	}
	b := encodeState(v.State)
	s, err := decodeState(b)
	if err != nil || string(encodeState(s)) != string(b) || s.Balance.Proposals[0].Reason != "g1 is busy" {
		t.Errorf("%+v, %v", s, err)
	}
	end(m, do)

	// The number of retained proposals is bounded.
	for n := uint64(2); n < MaxProposals+5; n++ {
		r := propose(n)
		r.Proposal.Moves, r.Do = nil, Command{StartMoves: &StartMoves{}}
		if r := do(Command{Rebalance: r}); r.Code != api.CodeOK {
			t.Fatal(r.Message)
		}
	}
	if n := len(m.View().Balance.Proposals); n != MaxProposals {
		t.Errorf("%d proposals are remembered", n)
	}

	// Undone proposals are retained longer than changes of leaders, which may come every minute.
	last := m.View().Balance.Last
	measured := propose(last + 1)
	measured.Do = Command{StartMoves: &StartMoves{}}
	do(Command{Rebalance: measured})
	do(Command{Judge: &Judge{Number: last + 1, Verdict: Undone}})
	end(m, do)
	for n := last + 2; n < last+MaxProposals+10; n++ {
		r := propose(n)
		r.Proposal.Moves, r.Proposal.What, r.Proposal.Verdict, r.Do = nil, ProposeLeaders, Done, Command{StartMoves: &StartMoves{}}
		if r := do(Command{Rebalance: r}); r.Code != api.CodeOK {
			t.Fatal(r.Message)
		}
	}
	list := m.View().Balance.Proposals
	if !slices.ContainsFunc(list, func(p Proposal) bool { return p.Number == last+1 && p.Verdict == Undone }) || len(list) != MaxProposals {
		t.Errorf("the balancer forgets what did not help; it remembers %d proposals", len(list))
	}

	// Off, the balancer cannot move anything.
	do(Command{SetBalance: &SetBalance{Request: api.RequestID{Time: 2}, Mode: api.BalanceOff}})
	if r := do(Command{Rebalance: propose(m.View().Balance.Last + 1)}); r.Code != api.CodeUnavailable || !strings.Contains(r.Message, "off") {
		t.Errorf("off: %+v", r)
	}
}

// Leaders follow the load only while an operator wants that, and then also when the balancer is off.
func TestLeadersObey(t *testing.T) {
	m, do := balanced(t)
	do(Command{SetBalance: &SetBalance{Request: api.RequestID{Time: 2}, Mode: api.BalanceOff}})
	propose := func() *Result {
		return do(Command{Rebalance: &Rebalance{
			Epoch: m.View().Epoch, Proposal: Proposal{Number: m.View().Balance.Last + 1, What: ProposeLeaders, Verdict: Done},
			Do: Command{SetLeaders: &SetLeaders{Leaders: api.LeadersAuto, Preferred: []NodeID{"b", "b"}}},
		}})
	}
	if r := propose(); r.Code != api.CodeUnavailable {
		t.Errorf("leaders are to be spread: %+v", r)
	}
	do(Command{SetLeaders: &SetLeaders{Request: api.RequestID{Time: 3}, Leaders: api.LeadersAuto, Preferred: PlanLeaders(m.View().Groups, api.LeadersAuto)}})
	if g := m.View().Groups; g[0].Preferred != "a" || g[1].Preferred != "b" {
		t.Errorf("leaders move before anything is known: %+v", g)
	}
	if r := propose(); r.Code != api.CodeOK || m.View().Groups[0].Preferred != "b" {
		t.Errorf("leaders are to follow the load: %+v", r)
	}
}

func TestDecodeRebalance(t *testing.T) {
	inner := Command{Judge: &Judge{Number: 1}}
	c := Command{Rebalance: &Rebalance{Do: Command{Rebalance: &Rebalance{Do: inner}}}}
	if _, err := DecodeCommand(c.Encode()); !errors.Is(err, ErrDamaged) {
		t.Errorf("a proposal within another: %v", err)
	}
	c = Command{Rebalance: &Rebalance{Proposal: Proposal{What: 9}, Do: inner}}
	if _, err := DecodeCommand(c.Encode()); !errors.Is(err, ErrNewer) {
		t.Errorf("a proposal of an unknown kind: %v", err)
	}
}

func TestPlanEven(t *testing.T) {
	m, do := balanced(t)
	if plan, why := m.View().PlanReplicaMove(); plan != nil {
		t.Errorf("an even cluster: %s", why)
	}
	do(Command{Await: &Await{Node: Node{ID: "c", Zone: "z", Incarnation: "1", PeerAddr: "x", Level: LatestLevel}}})
	v := m.View()
	admit := v.arrangement()
	admit.Request, admit.Admit = api.RequestID{Time: 9}, v.Waiting
	if r := do(Command{Arrange: admit}); r.Code != api.CodeOK {
		t.Fatal(r.Message)
	}
	var reasons []string
	for range 10 {
		plan, why := m.View().PlanReplicaMove()
		if plan == nil {
			break
		}
		reasons = append(reasons, why)
		plan.Request = api.RequestID{Time: 10 + uint64(len(reasons))}
		if r := do(Command{Arrange: plan}); r.Code != api.CodeOK {
			t.Fatal(r.Message)
		}
		for _, r := range m.View().Replicas {
			do(Command{Settle: &Settle{Group: r.Group, Node: r.Node, Generation: r.Generation, Joined: r.Joining}})
		}
	}
	want := "the replica of g1 on a goes to c: a has others in its zone or region; the replica of g2 on a goes to c: a has others in its zone or region; the replica of g1 on b goes to a, which has fewer"
	if got := strings.Join(reasons, "; "); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
