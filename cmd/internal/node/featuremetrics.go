package node

import (
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
)

// consumerScrape bounds how long a scrape waits for the lag of consumers.
const consumerScrape = 3 * time.Second

// consumers sends the state of consumer groups and sinks. Only the placement group's leader does, because
// the state is the cluster's, and measuring it takes reads.
func (out samples) consumers(n *Node) {
	if len(n.places.View().Consumers) == 0 || !n.leadsCluster() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), consumerScrape)
	defer cancel()
	reply, e := engine.Do[*api.ConsumersReply](ctx, n.engine.NewSession(nil), api.KindConsumers, &api.ConsumersRequest{})
	if e != nil {
		return // other metrics show that a shard group is unavailable
	}
	for _, c := range reply.Consumers {
		labels := []string{"consumer", c.Name, "type", c.Type}
		out.counter("idb_consumer_events_total", "Events that a consumer group or sink has committed.", float64(c.Delivered), labels...)
		out.gauge("idb_consumer_lag_seconds", "Age of the oldest uncommitted change.", float64(c.LagMillis)/1000, labels...)
		out.gauge("idb_consumer_retained_bytes", "History that is kept for the consumer beyond the retention.", float64(c.RetainedBytes), labels...)
		out.gauge("idb_consumer_failing", "1 while the consumer is retrying or has failed.", boolValue(c.Error != ""), labels...)
		if c.Type == api.ConsumerSink {
			out.gauge("idb_sink_dead_letters", "Stored events that the destination has rejected.", float64(c.DeadLetters), labels...)
		} else {
			out.gauge("idb_consumer_workers", "Workers of a consumer group.", float64(len(c.Workers)), labels...)
		}
	}
}
