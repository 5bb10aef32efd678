package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
	"github.com/impossibledb/idb/cmd/internal/proof/workload"
)

const twoWayLink = "shop"

// RunTwoWay runs a shop on two linked clusters during random faults. The first one owns the collections that have
// constraints. At rest, both must have the same documents, and every acknowledged receipt.
func RunTwoWay(ctx context.Context, seed uint64, log hclog.Logger) (*Result, error) {
	begun := time.Now()
	r, err := formLinked(ctx, seed, log, []string{"eu", "us"})
	defer r.close()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 4*time.Minute)
	defer cancel()
	eu, us := r.stages[0].db, r.stages[1].db
	spec := client.LinkSpec{All: true, SourceName: "eu", TargetName: "us", MaxAbsenceSeconds: uint32(maxAbsence.Seconds())}
	for _, name := range []string{"customers", "orders", "events", "log"} {
		spec.Collections = append(spec.Collections, client.LinkCollection{Name: name, Owner: "eu"})
	}
	reverse := spec
	reverse.SourceName, reverse.TargetName = "us", "eu"
	if err := errors.Join(createShop(ctx, eu), us.LinkFrom(ctx, eu, twoWayLink, spec), eu.LinkFrom(ctx, us, twoWayLink, reverse)); err != nil {
		return nil, err
	}
	res := &Result{Events: 3}
	stop := startShop(ctx, seed, func(rng *rand.Rand) *client.DB { return []*client.DB{eu, eu, us}[rng.IntN(3)] })
	for range res.Events {
		time.Sleep(r.between(0, 2*time.Second))
		r.fault()
	}
	receipts := stop()
	for _, x := range r.stages {
		x.bg.Wait()
	}
	rest := history.Verdict{Checker: "convergence", Judged: fmt.Sprint(len(receipts), " receipts")}
	if err := insist(ctx, func(ctx context.Context) error { return compareTwoWay(ctx, eu, us, receipts) }); err != nil {
		rest.Anomalies = append(rest.Anomalies, history.Anomaly{Name: "diverged", Text: err.Error()})
	}
	res.Answered = int64(len(receipts))
	res.Verdicts = []workload.Verdict{{Workload: "two-way", Counts: workload.Counts{Answered: res.Answered}, Checks: []history.Verdict{rest}}}
	r.report(res, begun)
	return res, nil
}

func compareTwoWay(ctx context.Context, eu, us *client.DB, receipts []string) error {
	var contents []map[string]string
	for _, pair := range [][2]*client.DB{{eu, us}, {us, eu}} {
		link, err := pair[0].AwaitLink(ctx, pair[1], twoWayLink)
		if err != nil {
			return err
		}
		if link.Parked > 0 {
			left, err := pair[0].RetryParked(ctx, twoWayLink)
			for change := range pair[0].ParkedChanges(ctx, twoWayLink) {
				err = errors.Join(err, fmt.Errorf("%s/%s: %s", change.Collection, change.Document, change.Reason))
			}
			return errors.Join(fmt.Errorf("%d changes stay parked", left), err)
		}
		content, err := contentOf(ctx, pair[0], false)
		if err != nil {
			return err
		}
		contents = append(contents, content)
	}
	for _, id := range receipts {
		if contents[0]["receipts/"+id] == "" {
			return fmt.Errorf("the receipt %s is lost", id)
		}
	}
	return differences(contents[0], contents[1])
}
