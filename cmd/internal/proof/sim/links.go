package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/workload"
)

// maxAbsence is how long the simulated links keep tombstones for a peer that is away.
const maxAbsence = 4 * time.Second

// linkedRun is linked clusters on one network. Each has the operator's connection.
type linkedRun struct {
	rng    *rand.Rand
	net    *Network
	stages []*stage
}

// RunLinked links three clusters, runs the linked workload in all of them during random
// faults, and judges it, like Run. Odd seeds link them as a ring, even seeds as a mesh.
func RunLinked(ctx context.Context, seed uint64, log hclog.Logger) (*Result, error) {
	begun := time.Now()
	names := []string{"eu", "us", "ap"}
	r, err := formLinked(ctx, seed, log, names)
	defer r.close()
	if err != nil {
		return nil, err
	}
	links := &workload.Links{Ring: seed%2 == 1, MaxAbsence: maxAbsence}
	for i, name := range names {
		links.Clusters = append(links.Clusters, workload.LinkedCluster{Name: name, DB: r.stages[i].db})
	}
	forming, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	ws, err := workload.New(workload.Options{Links: links, Retention: 2 * maxPlanTime}, workload.LinkedName)
	if err != nil {
		return nil, err
	}
	load, err := workload.Start(forming, []*client.DB{r.stages[0].db}, workload.LoadOptions{
		Clients: 3, Patience: 2 * time.Second, Impatience: 0.02, Pace: 120 * time.Millisecond, Seed: seed,
	}, ws...)
	if err != nil {
		return nil, err
	}
	res := &Result{workloads: ws, Events: 3}
	for range res.Events {
		time.Sleep(r.between(0, time.Second))
		r.fault()
	}
	time.Sleep(r.between(0, time.Second))
	load.Stop()
	res.Answered, res.counts = load.Answered(), load.Counts()

	for _, x := range r.stages {
		x.bg.Wait()
	}
	reading, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	if err := ws[0].Final(reading, nil); err != nil {
		res.State = append(res.State, fmt.Errorf("reads at rest: %w", err))
	}
	r.report(res, begun)
	return res, nil
}

func newRand(seed uint64, stream int) *rand.Rand { return rand.New(rand.NewPCG(seed, uint64(stream))) }

// formLinked starts clusters whose clocks differ. The result has to be closed, also after an error.
func formLinked(ctx context.Context, seed uint64, log hclog.Logger, names []string) (*linkedRun, error) {
	begun := time.Now()
	r := &linkedRun{rng: newRand(seed, 6), net: NewNetwork(newRand(seed, 1))}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for i, name := range names {
		o := ClusterOptions{Nodes: 1, Shards: 2, Partitions: 3, Seed: 3*seed + uint64(i), Log: log, Net: r.net, Prefix: name + "-"}
		if i == 0 && seed%5 == 0 {
			o.Nodes = 3
		}
		if i == 1 && seed%2 == 0 {
			o.Partitions = 7
		}
		x := &stage{c: NewCluster(o), rng: r.rng}
		r.stages = append(r.stages, x)
		x.c.begun = begun
		skew := r.between(-time.Minute, time.Minute)
		for _, n := range x.c.Nodes {
			n.Jump(skew)
		}
		err := x.c.Form(ctx)
		if err == nil {
			x.db, err = x.c.Dial(ctx, clientMachine)
		}
		if err != nil {
			return r, err
		}
	}
	return r, nil
}

func (r *linkedRun) close() {
	for _, x := range slices.Backward(r.stages) {
		if x.db != nil {
			x.db.Close()
		}
		x.c.Close()
	}
}

// report adds what has happened to the clusters.
func (r *linkedRun) report(res *Result, begun time.Time) {
	for _, x := range r.stages {
		res.State = append(res.State, x.c.failures(false)...)
		res.Notes = append(res.Notes, x.c.Notes()...)
	}
	res.Virtual = time.Since(begun)
}

func (r *linkedRun) between(least, most time.Duration) time.Duration {
	return least + time.Duration(r.rng.Int64N(int64(most-least)))
}

// fault injects one fault into a random cluster. Kills and network partitions end
// before it returns, except that a node may still be starting.
func (r *linkedRun) fault() {
	i := r.rng.IntN(len(r.stages))
	x, next, last := r.stages[i], r.stages[(i+1)%len(r.stages)].c, r.stages[(i+len(r.stages)-1)%len(r.stages)].c
	c, lasts := x.c, r.between(100*time.Millisecond, 1500*time.Millisecond)
	n := c.Nodes[r.rng.IntN(len(c.Nodes))]
	switch k := r.rng.IntN(10); {
	case k < 2:
		c.note("%s is killed for %v", n.ID, lasts)
		n.Kill()
	case k < 3:
		c.note("%s loses power for %v", n.ID, lasts)
		n.PowerOff(r.rng.Float64())
	case k < 5:
		c.note("%s and %s are partitioned for %v", c.o.Prefix, next.o.Prefix, lasts)
		r.cut(c.Nodes, next.Nodes)
	case k < 6:
		c.note("%s is cut off from all other nodes for %v", n.ID, lasts)
		r.cut([]*Node{n}, c.Nodes, next.Nodes, last.Nodes)
	case k < 7:
		lasts += maxAbsence + time.Second
		c.note("%s is away for %v", c.o.Prefix, lasts)
		r.cut(c.Nodes, next.Nodes, last.Nodes)
	case k < 8:
		jump := r.between(-10*time.Second, 10*time.Second)
		c.note("the clocks of %s jump by %v", c.o.Prefix, jump)
		for _, n := range c.Nodes {
			n.Jump(jump)
		}
		return
	default:
		_ = movePartition(x, nil, nil, nil) // it reports failures through the cluster
		return
	}
	time.Sleep(lasts)
	r.net.Heal()
	n.Start()
}

// cut partitions some nodes from others, in both directions.
func (r *linkedRun) cut(nodes []*Node, others ...[]*Node) {
	for _, a := range nodes {
		for _, group := range others {
			for _, b := range group {
				if a != b {
					r.net.Change(a.ID, b.ID, func(l *Link) { l.Cut = true })
					r.net.Change(b.ID, a.ID, func(l *Link) { l.Cut = true })
				}
			}
		}
	}
}
