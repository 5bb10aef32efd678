// Package maintenance runs an operator's routine work beside a load and its faults: index
// builds and drops, backups, restores, changes of shard groups and nodes, and consistency
// checks. The work applies to a collection of its own, which MongoDB's driver writes to.
//
// A fault may make any operation fail, so failures are only counted. The verdict is that of
// package check: no consistency check may report a wrong state, whatever runs beside it.
package maintenance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/check"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

const (
	collection = "maintenance"
	restored   = "maintenance-restored"
	// retentionSeconds is short, so that garbage is collected during moves and builds.
	retentionSeconds = 3
	// operationTimeout bounds one operation, retries included.
	operationTimeout = time.Minute
	// settleTimeout bounds the wait for moves and builds after the last operation.
	settleTimeout = 2 * time.Minute
)

// Options configure Start. All fields except Resize are required.
type Options struct {
	DB    *client.DB
	Mongo *mongo.Client
	Store backup.Store
	// NewCluster starts an empty cluster to restore into.
	NewCluster func(ctx context.Context) (db *client.DB, stop func(), err error)
	// Resize adds and removes shard groups, and drains nodes and adds them again.
	Resize bool
	Seed   uint64
}

// Run is the work between Start and Stop.
type Run struct {
	o    Options
	stop chan struct{}
	bg   sync.WaitGroup

	mu        sync.Mutex
	succeeded map[string]int    // guarded by mu; by operation
	failed    map[string]int    // guarded by mu
	lastError map[string]error  // guarded by mu
	anomalies []history.Anomaly // guarded by mu
}

// Start creates the collection and begins the work. The caller must call Stop unless Start fails.
// The end of ctx cancels the operations in flight.
func Start(ctx context.Context, o Options) (*Run, error) {
	if _, err := o.DB.CreateCollection(ctx, collection, client.CollectionOptions{RetentionSeconds: retentionSeconds}); err != nil {
		return nil, fmt.Errorf("maintenance: %w", err)
	}
	t, err := o.DB.Topology(ctx)
	if err != nil {
		return nil, fmt.Errorf("maintenance: %w", err)
	}
	r := &Run{o: o, stop: make(chan struct{}), succeeded: map[string]int{}, failed: map[string]int{}, lastError: map[string]error{}}
	tasks := []task{
		{"write", 30 * time.Millisecond, r.write},
		{"write", 30 * time.Millisecond, r.write},
		{"transaction", 50 * time.Millisecond, r.transact},
		{"index change", 500 * time.Millisecond, r.changeIndex},
		{"restore", 2 * time.Second, r.restore},
		{"check", 300 * time.Millisecond, func(ctx context.Context, _ *rand.Rand) error { return r.check(ctx, o.DB, "during the run") }},
	}
	if o.Resize {
		tasks = append(tasks, task{"resize", 4 * time.Second, func(ctx context.Context, rng *rand.Rand) error { return r.resize(ctx, rng, len(t.Groups)) }})
	}
	for i, t := range tasks {
		r.bg.Go(func() { r.repeat(ctx, t, rand.New(rand.NewPCG(o.Seed, 0x3a1+uint64(i)))) })
	}
	return r, nil
}

// task is an operation that one goroutine repeats, with an average pause in between.
type task struct {
	name  string
	pause time.Duration
	do    func(context.Context, *rand.Rand) error
}

func (r *Run) repeat(ctx context.Context, t task, rng *rand.Rand) {
	for {
		select {
		case <-r.stop:
			return
		case <-ctx.Done():
			return
		case <-time.After(time.Duration(rng.Int64N(int64(2 * t.pause)))):
		}
		bounded, cancel := context.WithTimeout(ctx, operationTimeout)
		err := t.do(bounded, rng)
		cancel()
		r.mu.Lock()
		if err == nil {
			r.succeeded[t.name]++
		} else {
			r.failed[t.name]++
			r.lastError[t.name] = err
		}
		r.mu.Unlock()
	}
}

// Stop waits for the operations in flight, and then until no partition or replica moves and no
// index is being built. The caller heals the cluster first.
func (r *Run) Stop(ctx context.Context) history.Verdict {
	close(r.stop)
	r.bg.Wait()
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	for err := r.busy(ctx); err != nil; {
		time.Sleep(100 * time.Millisecond)
		if next := r.busy(ctx); ctx.Err() == nil {
			err = next
			continue
		}
		r.anomalies = append(r.anomalies, history.Anomaly{Name: "no progress", Text: fmt.Sprintf("%v after the last operation: %v", time.Since(began).Round(time.Second), err)})
		break
	}
	var counts []string
	all := maps.Clone(r.succeeded)
	maps.Copy(all, r.failed)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		count := fmt.Sprintf("%s %d of %d", name, r.succeeded[name], r.succeeded[name]+r.failed[name])
		if r.succeeded[name] == 0 {
			count += fmt.Sprintf(" (last error: %v)", r.lastError[name])
		}
		counts = append(counts, count)
	}
	judged := fmt.Sprintf("succeeded: %s; settled after %v", strings.Join(counts, ", "), time.Since(began).Round(100*time.Millisecond))
	return history.Verdict{Checker: "maintenance", Judged: judged, Anomalies: r.anomalies}
}

// busy describes the work that the cluster has yet to finish, or returns nil.
func (r *Run) busy(ctx context.Context) error {
	s, err := r.o.DB.Status(ctx)
	if err != nil {
		return err
	}
	if t := &s.Topology; len(t.Moves) > 0 {
		return fmt.Errorf("partitions are moving: %+v", t.Moves)
	} else if slices.ContainsFunc(t.Replicas, func(x api.ReplicaInfo) bool { return x.Joining || x.Leaving }) {
		return fmt.Errorf("replicas are moving: %+v", t.Replicas)
	}
	for _, name := range []string{collection, restored} {
		indexes, err := r.o.DB.Collection(name).Indexes(ctx)
		if err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
			return err
		}
		for _, x := range indexes {
			if x.Building > 0 && x.Failed == "" {
				return fmt.Errorf("the index %s of %s is being built", x.Name, name)
			}
		}
	}
	return nil
}

// check runs a consistency check and keeps its findings. An incomplete check is only a failure.
func (r *Run) check(ctx context.Context, db *client.DB, when string) error {
	report, err := check.Run(ctx, db, check.Options{RateKiB: 1 << 20})
	if report == nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, a := range Anomalies(report) {
		a.Text = fmt.Sprintf("idb check %s, at %s: %s", when, report.Started.Format("15:04:05.000"), a.Text)
		r.anomalies = append(r.anomalies, a)
	}
	return errors.Join(err, report.Err())
}

// Anomalies returns the findings of a check, except warnings and wrong clocks, which faults cause on purpose.
func Anomalies(report *check.Report) (all []history.Anomaly) {
	for _, f := range report.All() {
		if !f.Warning && f.Kind != api.ProblemClock && f.Kind != api.ProblemTimestamps {
			all = append(all, history.Anomaly{Name: f.Kind, Text: f.String()})
		}
	}
	return all
}
