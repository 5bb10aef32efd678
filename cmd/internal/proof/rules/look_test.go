package rules

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// TestLookMistakes breaks the rules of reads in two looks, and sees it caught.
func TestLookMistakes(t *testing.T) {
	for m := firstLookMistake; m < lastLookMistake; m++ {
		t.Run(mistakeNames[m], func(t *testing.T) {
			pool := newEnginePool()
			defer func() {
				if err := pool.close(); err != nil {
					t.Error(err)
				}
			}()
			const budget = 300
			for n := range uint64(budget) {
				r := newRun(n, nil)
				runLooks(r, pool, m)
				if r.fault != nil {
					t.Logf("caught by seed %d: %.300v", n, r.fault)
					return
				}
			}
			t.Errorf("not caught by %d seeds", budget)
		})
	}
}

// replicas is a group of three in which the test says who hears whom.
type replicas struct {
	t *testing.T
	*Group
	net Net
}

func newReplicas(t *testing.T, pool *enginePool) *replicas {
	r := newRun(1, nil)
	engines, id, err := pool.take(3, 1)
	if err != nil {
		t.Fatal(err)
	}
	machines := make([]Machine, len(engines))
	for i, e := range engines {
		if machines[i], err = openShard(e, id); err != nil {
			t.Fatal(err)
		}
	}
	g := &replicas{t: t, net: Net{run: r}}
	g.Group = newGroup(r, &g.net, "g", machines)
	g.onCommit, g.check = func(*Entry) {}, func(*Entry, any) {}
	g.onReady, g.onLost = func(*Node) {}, func(*Node) {}
	return g
}

// lead has a node elected by those that are up.
func (g *replicas) lead(n *Node) {
	for !n.leads {
		g.Elect(n, len(g.nodes))
	}
}

// run lets everything happen that can, among those that are up.
func (g *replicas) run() {
	for range 20 {
		g.pump()
	}
	if g.Group.run.fault != nil {
		g.t.Fatal(g.Group.run.fault)
	}
}

func (g *replicas) propose(n *Node, c fsm.Command) {
	c.Time = hlc.FromTime(shardBegins)
	data, err := fsm.AppendEntry(nil, []fsm.Command{c})
	if err != nil {
		g.t.Fatal(err)
	}
	n.Propose(data, n.ready, func(_ any, err error) {
		if err != nil {
			g.t.Fatal(err)
		}
	})
}

func (g *replicas) put(n *Node, number int) {
	item := api.WriteItem{Op: api.OpPut, ID: "a", Body: bodies[number], RequestID: api.RequestID{Time: uint64(hlc.FromTime(shardBegins)), Random: [16]byte{byte(number), 15: 1}}}
	g.propose(n, fsm.Command{Write: &fsm.Write{Partition: 0, Epoch: 1, Collection: 1, Item: item}})
}

// confirmed says whether a node proves that it leads.
func (g *replicas) confirmed(n *Node) (ok bool) {
	n.Confirm(func(err error) { ok = err == nil })
	g.net.Drain()
	return ok
}

// TestLookLeaders plays what the rules about the second look's leader are there for. The document
// is 1 when the reader begins to ask, if not said otherwise, and 2 before it looks.
func TestLookLeaders(t *testing.T) {
	pool := newEnginePool()
	defer func() {
		if err := pool.close(); err != nil {
			t.Error(err)
		}
	}()
	key := fsm.ReadKey{Partition: 0, Epoch: 1, Collection: 1, ID: "a"}
	look := func(n *Node) (number int, seen *fsm.ReadSet) {
		s := n.m.(*shardMachine).m.OptimisticRead(fsm.Footprint{Documents: []fsm.ReadKey{key}})
		defer s.Close()
		d, err := s.Get(key, 0)
		if err != nil {
			t.Fatal(err)
		}
		return numberOf(d.Body), s.ReadSet()
	}
	for _, tc := range []struct {
		name string
		play func(g *replicas, rule bool) (asked bool, at *Node)
	}{
		{"a deposed leader does not know what was written since", func(g *replicas, rule bool) (bool, *Node) {
			old := g.nodes[0]
			g.depose(old)
			return !rule || g.confirmed(old), old
		}},
		{"it was deposed since it was confirmed", func(g *replicas, rule bool) (bool, *Node) {
			old := g.nodes[0]
			early := g.confirmed(old)
			g.depose(old)
			if rule {
				return g.confirmed(old), old
			}
			return early, old
		}},
		{"a new leader has not applied what was acknowledged", func(g *replicas, rule bool) (bool, *Node) {
			next := g.nodes[2]
			g.put(g.nodes[0], 2)
			for len(next.log) < len(g.nodes[0].log) {
				g.Replicate(g.nodes[0], next)
			}
			for g.nodes[0].next <= g.nodes[0].commit {
				g.nodes[0].Apply(8)
			}
			g.nodes[0].up = false
			g.lead(next)
			return !rule || g.confirmed(next), next
		}},
	} {
		for _, rule := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s/%v", tc.name, rule), func(t *testing.T) {
				g := newReplicas(t, pool)
				g.lead(g.nodes[0])
				g.run()
				g.propose(g.nodes[0], fsm.Command{Own: &fsm.Own{Epoch: 1, Partitions: []placement.PartitionID{0}}})
				g.put(g.nodes[0], 1)
				g.run()
				asked, at := tc.play(g, rule)
				number, seen := look(at)
				same, err := at.m.(*shardMachine).m.ValidateReadSet(seen)
				if err != nil {
					t.Fatal(err)
				}
				if stale := asked && same && number == 1; stale == rule {
					t.Errorf("with the rule %v a reader is given %d: asked %v, unchanged %v", rule, number, asked, same)
				}
			})
		}
	}
}

// depose has the others elect a leader and write the document, and the old one hears nothing.
func (g *replicas) depose(old *Node) {
	old.up = false
	next := g.nodes[1]
	g.lead(next)
	g.run()
	g.put(next, 2)
	g.run()
	old.up = true
}
