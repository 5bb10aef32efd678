package workload

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/fsm/testutil"
)

// startDev is a cluster in this process: its addresses.
func startDev(t *testing.T, nodes int) []string {
	t.Helper()
	d, err := node.StartDev(t.Context(), node.DevConfig{Dir: t.TempDir(), Nodes: nodes}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		if err := d.Shutdown(ctx); err != nil {
			t.Error(err)
		}
	})
	return d.Addrs()
}

func dial(t *testing.T, url string) []*client.DB {
	t.Helper()
	var dbs []*client.DB
	for range 3 {
		db, err := client.Dial(t.Context(), url)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { db.Close() })
		dbs = append(dbs, db)
	}
	return dbs
}

// await waits for a load, however slow the machine is: it fails when no
// operation has ended for a minute.
func await(t *testing.T, l *Load, what string, done func() bool) {
	t.Helper()
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	ended, since := int64(0), time.Now()
	for !done() {
		<-look.C
		now := int64(0)
		for _, c := range l.Counts() {
			now += c.Answered + c.Refused + c.Unknown
		}
		if now != ended {
			ended, since = now, time.Now()
		} else if time.Since(since) > time.Minute {
			t.Fatalf("waiting for %s, no operation has ended for a minute: %+v", what, l.Counts())
		}
	}
}

// over: every client has done its operations.
func (l *Load) over() bool {
	select {
	case <-l.idle:
		return true
	default:
		return false
	}
}

// TestTransactions: nor with transactions under contention, some of whose
// clients die.
func TestTransactions(t *testing.T) {
	if testing.Short() {
		t.Skip("takes its time")
	}
	dbs := dial(t, "idb://"+strings.Join(startDev(t, 3), ","))
	ws, err := New(Options{Prefix: "tx", Documents: 3, PerDocument: 200}, "bank", "append", "skew", "unique")
	if err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	l, err := Start(ctx, dbs, LoadOptions{Clients: 4, Impatience: 0.03, Seed: 5}, ws...)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Stop()
	// Whether an impatient client loses its answer is a race with the answer,
	// so the load goes on until every workload has lost one.
	await(t, l, "answers, and a lost one, of every workload", func() bool { return enough(l.Counts(), 120) })
	l.Stop()
	verdicts := l.Judge(ctx, dbs[0])
	t.Log("\n" + Text(verdicts))
	if err := Err(verdicts); err != nil {
		t.Fatal(err)
	}
}

// enough: every workload has so many answers, and an unknown outcome.
func enough(all map[string]Counts, answers int64) bool {
	for _, c := range all {
		if c.Answered < answers || c.Unknown == 0 {
			return false
		}
	}
	return true
}

// TestHealthy: nothing is found wrong with a healthy cluster, some of whose
// answers nobody waits for, and its collections are gone afterwards.
func TestHealthy(t *testing.T) {
	dbs := dial(t, "idb://"+strings.Join(startDev(t, 3), ","))
	ws, err := New(Options{Prefix: "scratch", PerDocument: 200}, testutil.Sample(DefaultNames())...)
	if err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	operations := testutil.Rounds(80, 24)
	l, err := Start(ctx, dbs, LoadOptions{Operations: operations, Impatience: 0.05, Seed: 3}, ws...)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Stop()
	await(t, l, "all operations", l.over)
	l.Stop()
	verdicts := l.Judge(ctx, dbs[0])
	if err := Err(verdicts); err != nil {
		t.Fatal(err)
	}
	t.Log("\n" + Text(verdicts))
	unknown := int64(0)
	for _, v := range verdicts {
		if v.Counts.Answered < int64(operations*9/4) {
			t.Errorf("%s: only %d answers", v.Workload, v.Counts.Answered)
		}
		unknown += v.Counts.Unknown
	}
	if unknown == 0 {
		t.Error("impatient clients lost no answer")
	}
	if err := l.Cleanup(ctx, dbs[0]); err != nil {
		t.Fatal(err)
	}
	left, err := dbs[0].Collections(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range left {
		if c.Name != api.SessionRecords && c.Name != api.ConsumerRecords && !api.IsTemporary(c.Name) { // the nodes' own, with the records of jobs
			t.Errorf("%s is left behind", c.Name)
		}
	}
}
