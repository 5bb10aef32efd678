package sim

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
	"github.com/impossibledb/idb/cmd/internal/proof/workload"
)

const standbyLink = "dr"

var standbySpec = client.LinkSpec{All: true, Standby: true}

// standbyRun is a primary and its standby, which exchange their roles. A third cluster may follow the first one.
type standbyRun struct {
	*linkedRun
	primary atomic.Int32
	tenures []tenure
	forced  bool // a standby was promoted without a switchover
}

// tenure is when a cluster was the primary. By its own clock, it was promoted before from, and demoted before to.
type tenure struct {
	cluster  int
	from, to uint64
}

// RunStandby runs a shop on a primary during random faults, switchovers, promotions and reseeds. It then checks every
// state that a standby has had, and every acknowledged write.
func RunStandby(ctx context.Context, seed uint64, log hclog.Logger) (*Result, error) {
	begun := time.Now()
	names := []string{"eu", "us"}
	if seed%4 == 3 {
		names = append(names, "ap")
	}
	linked, err := formLinked(ctx, seed, log, names)
	defer linked.close()
	if err != nil {
		return nil, err
	}
	r := &standbyRun{linkedRun: linked, tenures: []tenure{{to: math.MaxUint64}}}
	ctx, cancel := context.WithTimeout(ctx, 4*time.Minute)
	defer cancel()
	for _, x := range r.stages { // the link's own records have a short retention
		if _, err := x.db.Hold(ctx, client.HoldRequest{Hold: x.db.NewRequestID(), Seconds: 3600}); err != nil {
			return nil, err
		}
	}
	if err := createShop(ctx, r.stages[0].db); err != nil {
		return nil, err
	}
	res := &Result{Events: 4}
	stop := startShop(ctx, seed, func(*rand.Rand) *client.DB { return r.stages[r.primary.Load()].db })
	for _, x := range r.stages[1:] {
		err = errors.Join(err, insist(ctx, func(ctx context.Context) error { return x.db.LinkFrom(ctx, r.stages[0].db, standbyLink, standbySpec) }))
	}
	for i := 0; i < res.Events && err == nil; i++ {
		time.Sleep(r.between(0, time.Second))
		err = r.event(ctx)
	}
	time.Sleep(r.between(0, time.Second))
	receipts := stop()
	for _, x := range r.stages {
		x.bg.Wait()
	}
	var checks []history.Verdict
	if err == nil {
		checks, err = r.judge(ctx, receipts)
	}
	res.Answered = int64(len(receipts))
	res.Verdicts = []workload.Verdict{{Workload: "standby", Counts: workload.Counts{Answered: res.Answered}, Checks: checks}}
	res.State = append(res.State, err)
	r.report(res, begun)
	return res, nil
}

// insist repeats an operator's command during faults.
func insist(ctx context.Context, do func(context.Context) error) (err error) {
	for range 30 {
		attempt, cancel := context.WithTimeout(ctx, 20*time.Second)
		err = do(attempt)
		if cancel(); err == nil || ctx.Err() != nil {
			break
		}
		time.Sleep(500 * time.Millisecond)
	}
	return err
}

// event injects a fault, and may run an operator's command meanwhile.
func (r *standbyRun) event(ctx context.Context) (err error) {
	primary, standby := r.stages[r.primary.Load()], r.stages[1-r.primary.Load()]
	var operator sync.WaitGroup
	switch k := r.rng.IntN(8); {
	case k < 2:
		standby.c.note("%s switches over", standby.c.o.Prefix)
		operator.Go(func() { err = r.switchOver(ctx, primary.db, standby.db) })
	case k < 3:
		standby.c.note("%s is reseeded", standby.c.o.Prefix)
		operator.Go(func() {
			err = insist(ctx, func(ctx context.Context) error { return standby.db.ReseedLink(ctx, standbyLink) })
		})
	case k < 5:
		standby.c.note("%s is promoted", standby.c.o.Prefix)
		if err := r.forcePromotion(ctx, primary, standby); err != nil {
			return err
		}
	}
	r.fault()
	operator.Wait()
	return err
}

func now(ctx context.Context, db *client.DB) (at uint64, err error) {
	err = insist(ctx, func(ctx context.Context) error {
		status, err := db.Links(ctx)
		if err == nil {
			at = status.Time
		}
		return err
	})
	return at, err
}

// exchangeRoles runs the commands that make the standby the primary, and the primary a standby.
func (r *standbyRun) exchangeRoles(ctx context.Context, do func() error) error {
	old := int(r.primary.Load())
	if err := do(); err != nil {
		return err
	}
	r.primary.Store(int32(1 - old))
	to, demoted := now(ctx, r.stages[old].db)
	from, promoted := now(ctx, r.stages[1-old].db)
	r.tenures[len(r.tenures)-1].to = to
	r.tenures = append(r.tenures, tenure{1 - old, from, math.MaxUint64})
	return errors.Join(demoted, promoted)
}

func (r *standbyRun) switchOver(ctx context.Context, primary, standby *client.DB) error {
	return r.exchangeRoles(ctx, func() error {
		return insist(ctx, func(ctx context.Context) error {
			return standby.Switchover(ctx, primary, standbyLink, client.SwitchoverOptions{IgnoreWarnings: true})
		})
	})
}

// forcePromotion promotes a standby that is cut off. Both clusters accept writes, until the former primary returns.
func (r *standbyRun) forcePromotion(ctx context.Context, primary, standby *stage) error {
	err := insist(ctx, func(ctx context.Context) error {
		_, err := standby.db.AwaitLink(ctx, primary.db, standbyLink)
		return err
	})
	if err != nil {
		return err
	}
	r.forced = true
	time.Sleep(r.between(0, time.Second))
	r.cut(primary.c.Nodes, standby.c.Nodes)
	time.Sleep(r.between(0, time.Second))
	old := r.primary.Load()
	return r.exchangeRoles(ctx, func() error {
		if err := insist(ctx, standby.db.Promote); err != nil {
			return err
		}
		r.primary.Store(1 - old)
		time.Sleep(r.between(0, time.Second))
		r.net.Heal()
		return insist(ctx, func(ctx context.Context) error { return primary.db.LinkFrom(ctx, standby.db, standbyLink, standbySpec) })
	})
}

// judge waits until the clusters are equal, and checks their histories.
func (r *standbyRun) judge(ctx context.Context, receipts []string) (checks []history.Verdict, err error) {
	rest := history.Verdict{Checker: "convergence", Judged: fmt.Sprintf("%d clusters, %d primaries", len(r.stages), len(r.tenures))}
	var final map[string]string
	if err := insist(ctx, func(ctx context.Context) (err error) {
		final, err = r.compare(ctx)
		return err
	}); err != nil {
		rest.Anomalies = append(rest.Anomalies, history.Anomaly{Name: "diverged", Text: err.Error()})
	}
	states := make([][]history.ClusterState, len(r.stages))
	last := int(r.primary.Load())
	for _, i := range []int{2, 1 - last, last} { // documents still expire, so each source is read after its standby
		if i == len(r.stages) {
			continue
		}
		err := insist(ctx, func(ctx context.Context) (err error) {
			states[i], err = statesOf(ctx, r.stages[i].db)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	var primary []history.ClusterState
	for i, t := range r.tenures {
		all := slices.DeleteFunc(slices.Clone(states[t.cluster]), func(s history.ClusterState) bool { return s.Time > t.to })
		first := 0
		for j, s := range all {
			if s.Promoted && s.Time <= t.from {
				first = j
			}
		}
		if i > 0 {
			checks = append(checks, history.JudgePrefixes("a promoted cluster", all[first:first+1], primary))
		}
		primary = append(primary, all[first:]...)
	}
	for i, x := range r.stages {
		had := slices.DeleteFunc(states[i], func(s history.ClusterState) bool { return len(s.Collections) == 0 })
		checks = append(checks, history.JudgePrefixes(x.c.o.Prefix, had, primary))
	}
	if final == nil {
		return append(checks, rest), nil
	}
	kept, err := r.judgeReceipts(ctx, receipts, final)
	return append(checks, rest, kept), err
}

// compare returns the content of the primary if all clusters have it.
func (r *standbyRun) compare(ctx context.Context) (map[string]string, error) {
	primary, standby := r.stages[r.primary.Load()], r.stages[1-r.primary.Load()]
	want, err := contentOf(ctx, primary.db, true)
	if err != nil {
		return nil, err
	}
	sources := []*stage{primary, r.stages[0]}
	for i, x := range append([]*stage{standby}, r.stages[2:]...) {
		link, err := x.db.AwaitLink(ctx, sources[i].db, standbyLink)
		if err != nil {
			return nil, err
		}
		got, err := contentOf(ctx, x.db, true)
		if err != nil {
			return nil, err
		}
		if err := differences(want, got); err != nil || !link.Spec.Exact {
			return nil, fmt.Errorf("%s, with the link %+v: %w", x.c.o.Prefix, link, err)
		}
	}
	return want, nil
}

// statesOf replays the whole history of a cluster.
func statesOf(ctx context.Context, db *client.DB) ([]history.ClusterState, error) {
	held, err := db.Hold(ctx, client.HoldRequest{Hold: db.NewRequestID(), Seconds: 600, Since: 1})
	if err != nil || len(held.Catalog) == 0 {
		return nil, err
	}
	var changes []history.Change
	q := client.ChangesQuery{After: held.Catalog[0].Time, To: held.Time}
	for more := true; more; {
		page, err := db.Changes(ctx, q)
		if err != nil {
			return nil, err
		}
		for _, c := range page.Changes {
			d := api.Document{ID: c.ID, CreatedAt: uint64(c.CreatedAt), UpdatedAt: uint64(c.UpdatedAt), Deleted: c.Deleted, Body: c.Body()}
			changes = append(changes, history.Change{Collection: c.Collection, Document: d})
		}
		q.From, more = page.Until, page.More
	}
	later := api.ChangesAfter(held.Catalog, held.Time)
	return history.Replay(changes, held.Catalog[:len(held.Catalog)-len(later)]), nil
}

// judgeReceipts checks that each acknowledged write is in the result or, after a forced promotion, kept aside.
func (r *standbyRun) judgeReceipts(ctx context.Context, receipts []string, final map[string]string) (history.Verdict, error) {
	aside := map[string]bool{}
	for _, former := range r.tenures[:len(r.tenures)-1] {
		for change, err := range r.stages[former.cluster].db.ParkedChanges(ctx, standbyLink) {
			if err != nil {
				return history.Verdict{}, err
			}
			aside[change.Collection+"/"+change.Document] = true
		}
	}
	v := history.Verdict{Checker: "receipts", Judged: fmt.Sprintf("%d receipts, %d changes kept aside", len(receipts), len(aside))}
	if len(aside) > 0 && !r.forced {
		v.Anomalies = append(v.Anomalies, history.Anomaly{Name: "kept aside", Text: fmt.Sprint("a switchover has left ", aside)})
	}
	for _, id := range receipts {
		if key := "receipts/" + id; final[key] == "" && !aside[key] {
			v.Anomalies = append(v.Anomalies, history.Anomaly{Name: "lost write", Text: key + " is neither in the result nor kept aside"})
		}
	}
	return v, nil
}
