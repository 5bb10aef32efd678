package chaos

import (
	"errors"
	"flag"
	"testing"
	"time"
)

var idleTime = flag.Duration("idle", 0, "how long TestIdleCost measures; 0: it does not run")

// TestIdleCost prints the CPU that a node takes in a cluster of 5 nodes and 64 shard groups
// without clients, for this build and for the last release. `make idle` runs it. The two clusters
// run at the same time, because the cost of a wake-up depends on what else the machine does.
func TestIdleCost(t *testing.T) {
	if *idleTime == 0 || *released == "" {
		t.Skip("make idle runs it: it is a measurement, and needs the command of the last release")
	}
	current := *command
	*command = *released
	old := start(t, Options{Nodes: 5, Shards: 64})
	*command = current
	c := start(t, Options{Nodes: 5, Shards: 64})
	ctx := within(t, time.Hour)
	pause(ctx, 20*time.Second) // a new cluster moves leaders and compares digests in its first seconds

	var nobody writers
	var was span
	now, err := nobody.during(c, func() (err error) {
		was, err = nobody.during(old, func() error {
			pause(ctx, *idleTime)
			return errors.Join(old.Died(), c.Died())
		})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	percent := func(s span) float64 { return 100 * s.servers.Seconds() / s.took.Seconds() / float64(len(c.Nodes)) }
	t.Logf("a node takes %.2f %% of a core, one of the last release %.2f %%: a ratio of %.2f", percent(now), percent(was), percent(now)/percent(was))
}
