package sink

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/feature/cdc"
)

// startBroker returns a broker with the topic "orders", and the topic's address.
func startBroker(t *testing.T, maxMessageBytes int) (*kfake.Cluster, string) {
	broker, err := kfake.NewCluster(kfake.NumBrokers(1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(broker.Close)
	if err := broker.CreateTopic("orders", 1, map[string]string{"max.message.bytes": fmt.Sprint(maxMessageBytes)}); err != nil {
		t.Fatal(err)
	}
	return broker, "kafka://" + broker.ListenAddrs()[0] + "/orders"
}

// readTopic returns a text for each of the first n records.
func readTopic(t *testing.T, broker *kfake.Cluster, n int, text func(*kgo.Record) []byte) (all []string) {
	reader, err := kgo.NewClient(kgo.SeedBrokers(broker.ListenAddrs()...), kgo.ConsumeTopics("orders"))
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for len(all) < n && ctx.Err() == nil {
		for r := range reader.PollFetches(ctx).RecordsAll() {
			all = append(all, string(text(r)))
		}
	}
	return all
}

// noisy returns a document of about size bytes that hardly compresses.
func noisy(size int) string {
	noise := make([]byte, size/2)
	_, _ = rand.NewChaCha8([32]byte{byte(size)}).Read(noise)
	return fmt.Sprintf(`{"text":"%x"}`, noise)
}

func TestKafkaUsesTheLimitOfTheTopic(t *testing.T) {
	for _, readable := range []bool{true, false} {
		broker, address := startBroker(t, 1_500_000)
		if !readable {
			broker.ControlKey(int16(kmsg.DescribeConfigs), func(req kmsg.Request) (kmsg.Response, error, bool) {
				broker.KeepControl()
				resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
				resp.Resources = []kmsg.DescribeConfigsResponseResource{{ErrorCode: kerr.TopicAuthorizationFailed.Code}}
				return resp, nil, true
			})
		}
		events := []*cdc.SinkEvent{
			change(t, "a", 1, noisy(1_200_000)), change(t, "a", 2, `{}`), change(t, "a", 3, noisy(1_800_000)), change(t, "a", 4, `{}`),
		}
		if err := mustOpen(t, api.SinkSpec{Destination: address}, "").Deliver(t.Context(), events); err != nil {
			t.Fatal(err)
		}
		if !events[0].Delivered || events[2].Rejected == "" || !events[3].Delivered {
			t.Fatalf("readable %v: rejected are %q, %q and %q", readable, events[0].Rejected, events[2].Rejected, events[3].Rejected)
		}
		ids := readTopic(t, broker, 3, func(r *kgo.Record) []byte { return r.Headers[0].Value })
		if !slices.Equal(ids, []string{"a-1", "a-2", "a-4"}) {
			t.Errorf("readable %v: the topic has %v", readable, ids)
		}
	}
}

func TestKafkaFitsBatchesIntoASmallLimit(t *testing.T) {
	broker, address := startBroker(t, 20_000)
	requests := make(chan struct{}, 1000)
	broker.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		requests <- struct{}{}
		return nil, nil, false
	})
	var events []*cdc.SinkEvent
	for i := range 100 {
		events = append(events, change(t, fmt.Sprint(i), 1, noisy(1000+2*i)))
	}
	err := mustOpen(t, api.SinkSpec{Destination: address}, "").Deliver(t.Context(), events)
	if err != nil || !events[99].Delivered || len(requests) > 20 {
		t.Errorf("%v after %d requests", err, len(requests))
	}
}

func TestKafkaKeys(t *testing.T) {
	value, _ := doc.Form2.FromJSON([]byte(`{"$oid":"596e275826f08b2730779e1f"}`))
	objectID, _ := doc.StoredID(value)
	for option, want := range map[string][]string{
		"":           {"a<b", ":596e275826f08b2730779e1f", ":596e275826f08b2730779e1f"},
		"?key=plain": {"a<b", ":596e275826f08b2730779e1f", ":596e275826f08b2730779e1f"},
		"?key=json": {
			`{"id":"\"a<b\""}`, `{"id":"{\"$oid\":\"596e275826f08b2730779e1f\"}"}`, `{"id":"{\"$oid\":\"596e275826f08b2730779e1f\"}"}`,
		},
	} {
		broker, address := startBroker(t, 1<<20)
		d := mustOpen(t, api.SinkSpec{Destination: address + option, Format: formatDebezium}, "")
		if err := d.Deliver(t.Context(), []*cdc.SinkEvent{change(t, "a<b", 1, `{}`), change(t, objectID, 2, "")}); err != nil {
			t.Fatal(err)
		}
		if keys := readTopic(t, broker, 3, func(r *kgo.Record) []byte { return r.Key }); !slices.Equal(keys, want) {
			t.Errorf("%q: the keys are %q", option, keys)
		}
	}
}

func TestKafkaPinsTheFormOfKeys(t *testing.T) {
	const topic = "kafka://host:9092/orders"
	for _, c := range []struct{ previous, destination, format, want string }{
		{"", topic, formatDebezium, topic + jsonKey},
		{"", topic, formatCloudEvents, topic},
		{"", topic + plainKey, formatDebezium, topic + plainKey},
		{"/folder", topic, formatDebezium, topic + jsonKey},
		{topic, topic, formatDebezium, topic}, // as release 0.3.0 has stored it
		{topic, topic + jsonKey, formatDebezium, topic + jsonKey},
		{topic + jsonKey, topic, formatCloudEvents, topic + jsonKey},
	} {
		var previous *api.SinkSpec
		if c.previous != "" {
			previous = &api.SinkSpec{Destination: c.previous, Format: formatDebezium}
		}
		d, err := open(config(api.SinkSpec{Destination: c.destination, Format: c.format}), nil, noDial)
		if err != nil {
			t.Fatal(err)
		}
		if got := d.(cdc.Pinner).Pin(previous); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
