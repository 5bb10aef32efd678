package chaos

import (
	"errors"
	"flag"
	"testing"
	"time"
)

var idleTime = flag.Duration("idle", 30*time.Second, "how long BenchmarkIdleCost measures")

// BenchmarkIdleCost reports the CPU that a node takes in a cluster of 5 nodes and 64 shard groups without
// clients, for this build and for the one that -released names. The two clusters run at the same time, because
// the cost of a wake-up depends on what else the machine does.
func BenchmarkIdleCost(b *testing.B) {
	o := Options{Nodes: 5, Shards: 64}
	clusters := map[string]*Cluster{"%core/node": start(b, o)}
	if *released != "" {
		current := *command
		*command = *released
		clusters["%core/released-node"] = start(b, o)
		*command = current
	}
	ctx := within(b, time.Hour)
	pause(ctx, 20*time.Second) // a new cluster moves leaders and compares digests in its first seconds

	cpuTime := func(c *Cluster) time.Duration {
		used, err := c.cpuTime()
		if err != nil || c.Died() != nil {
			b.Fatal(errors.Join(err, c.Died()))
		}
		return used
	}
	before, began := map[*Cluster]time.Duration{}, time.Now()
	for _, c := range clusters {
		before[c] = cpuTime(c)
	}
	pause(ctx, *idleTime)
	for unit, c := range clusters {
		b.ReportMetric(100*(cpuTime(c)-before[c]).Seconds()/time.Since(began).Seconds()/float64(o.Nodes), unit)
	}
}
