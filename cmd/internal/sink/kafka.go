package sink

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/feature/cdc"
)

const (
	// The options of a destination that choose the form of its keys. Without one, a key is plain.
	jsonKey, plainKey = "?key=json", "?key=plain"

	// The client's smallest and default limit of a batch, and a broker's default limit of a request.
	minBatchBytes, defaultBatchBytes, maxBatchBytes = 512, 1_000_012, 100 << 20
	// recordOverhead is at least what a batch of one record has beside the key and the value.
	recordOverhead = 256
	// describeTimeout leaves most of an attempt to the records.
	describeTimeout = 5 * time.Second
)

var topicName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,249}$`)

// kafka produces one record per event, with the document's ID as its key. Kafka's default partitioner keeps
// a key in one partition, and the idempotent producer keeps the order there.
type kafka struct {
	config  cdc.SinkConfig
	topic   string
	options []kgo.Opt
	client  *kgo.Client // nil before the first delivery, and after a failed one
	secure  *tls.Config // nil: plain TCP
	dial    dialFunc
	// dialError is that of the last connection attempt. The client only keeps trying.
	dialError atomic.Pointer[error]
	// batchBytes is the client's limit of a batch before compression. It reads it with its first record.
	batchBytes atomic.Int32
}

func openKafka(c cdc.SinkConfig, dial dialFunc) (*kafka, error) {
	if err := checkOptions(&c, "Kafka", []string{formatCloudEvents, formatDebezium}, "secret", "TLS", "CA", "SASL"); err != nil {
		return nil, err
	}
	address := strings.TrimSuffix(c.Destination, keyOption(c.Destination))
	hosts, topic, _ := strings.Cut(strings.TrimPrefix(address, "kafka://"), "/")
	brokers := strings.Split(hosts, ",")
	for _, broker := range brokers {
		host, _, err := net.SplitHostPort(broker)
		if err != nil || host == "" || strings.Contains(broker, "@") || !topicName.MatchString(topic) {
			return nil, errors.New("a Kafka destination is kafka://HOST:PORT,HOST:PORT/TOPIC, without credentials; " +
				"?key=json or ?key=plain may follow")
		}
		if err := checkHost(&c, host); err != nil {
			return nil, err
		}
	}
	k := &kafka{config: c, topic: topic, dial: dial}
	k.batchBytes.Store(defaultBatchBytes)
	// With manual flushing, a record that fails also fails all later ones of its partition.
	k.options = []kgo.Opt{
		kgo.SeedBrokers(brokers...), kgo.DefaultProduceTopic(topic), kgo.AllowAutoTopicCreation(), kgo.ClientID("idb"),
		kgo.Dialer(k.connect), kgo.ManualFlushing(), kgo.MaxBufferedRecords(math.MaxInt32), kgo.DisableClientMetrics(),
		kgo.ProducerBatchMaxBytesFn(func(string) int32 { return k.batchBytes.Load() }),
	}
	if c.SASL != "" || c.User != "" || c.Secret != "" {
		mechanism, err := saslMechanism(&c)
		if err != nil {
			return nil, err
		}
		k.options = append(k.options, kgo.SASL(mechanism))
	}
	var err error
	if c.TLS || c.CA != "" {
		k.secure, err = tlsConfig(c.CA)
	}
	return k, errors.Join(err, kgo.ValidateOpts(k.options...))
}

// keyOption returns the option at the end of a Kafka destination, if it has one.
func keyOption(destination string) string {
	for _, option := range []string{jsonKey, plainKey} {
		if strings.HasSuffix(destination, option) {
			return option
		}
	}
	return ""
}

// Pin gives a new sink in Debezium's format JSON keys. An existing sink keeps the form of its keys, because
// other keys would move its documents to other partitions.
func (k *kafka) Pin(previous *api.SinkSpec) string {
	switch {
	case keyOption(k.config.Destination) != "":
	case previous != nil && strings.HasPrefix(previous.Destination, "kafka://"):
		k.config.Destination += keyOption(previous.Destination)
	case k.config.Format == formatDebezium:
		k.config.Destination += jsonKey
	}
	return k.config.Destination
}

func saslMechanism(c *cdc.SinkConfig) (sasl.Mechanism, error) {
	if c.User != "" && c.Secret != "" {
		switch strings.ToLower(c.SASL) {
		case "plain":
			return plain.Auth{User: c.User, Pass: c.Secret}.AsMechanism(), nil
		case "scram-sha-256":
			return scram.Auth{User: c.User, Pass: c.Secret}.AsSha256Mechanism(), nil
		case "scram-sha-512":
			return scram.Auth{User: c.User, Pass: c.Secret}.AsSha512Mechanism(), nil
		}
	}
	return nil, errors.New("SASL needs a user, a password, and the mechanism plain, scram-sha-256 or scram-sha-512")
}

func (k *kafka) connect(ctx context.Context, network, address string) (conn net.Conn, err error) {
	defer func() { k.dialError.Store(&err) }()
	if conn, err = k.dial(ctx, network, address); err != nil || k.secure == nil {
		return conn, err
	}
	config := k.secure.Clone()
	config.ServerName, _, _ = net.SplitHostPort(address)
	secured := tls.Client(conn, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return secured, nil
}

func (k *kafka) Describe() cdc.DestinationInfo {
	return cdc.DestinationInfo{Address: k.config.Destination, Format: k.config.Format}
}

func (k *kafka) Close() {
	if k.client != nil {
		k.client.Close()
		k.client = nil
	}
}

// Deliver rejects only an event that is too large by itself. A broker rejects a whole batch for its size.
func (k *kafka) Deliver(ctx context.Context, events []*cdc.SinkEvent) error {
	err := k.produce(ctx, events, false)
	if !isTooLarge(err) {
		return err
	}
	// Single events need a client with another limit. The next delivery reads the topic's limit again.
	k.Close()
	defer k.Close()
	for _, e := range events {
		if e.Delivered {
			continue
		}
		if err := k.produce(ctx, []*cdc.SinkEvent{e}, true); isTooLarge(err) {
			e.Rejected = err.Error()
		} else if err != nil {
			return err
		}
	}
	return nil
}

func isTooLarge(err error) bool {
	return errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge)
}

// produce makes one attempt, and marks the events of each document up to its first failure. Unless the event is
// alone, it holds back one that may exceed the limit, with the later events of its document.
func (k *kafka) produce(ctx context.Context, events []*cdc.SinkEvent, alone bool) (failure error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	if err := k.start(ctx, alone); err != nil {
		return err
	}
	errs := make([][2]error, len(events)) // of the record, and of its tombstone
	var pending sync.WaitGroup
	held := map[string]error{}
	for i, e := range events {
		records, err := k.records(e)
		if err == nil && !alone && len(records[0].Key)+len(records[0].Value)+recordOverhead > int(k.batchBytes.Load()) {
			err = kerr.MessageTooLarge
		}
		errs[i][0] = cmp.Or(held[e.Doc.ID], err)
		if errs[i][0] != nil {
			held[e.Doc.ID] = errs[i][0]
			continue
		}
		for n, record := range records {
			pending.Add(1)
			k.client.Produce(ctx, record, func(_ *kgo.Record, err error) {
				errs[i][n] = err
				pending.Done()
			})
		}
	}
	if k.client.Flush(ctx) != nil {
		k.Close() // nothing else ends a request whose outcome is unknown
	}
	pending.Wait()
	failed := map[string]bool{}
	for i, e := range events {
		if err := errors.Join(errs[i][:]...); err != nil {
			if failed[e.Doc.ID] = true; failure == nil {
				failure = k.explain(ctx, err)
			}
		}
		e.Delivered = !failed[e.Doc.ID]
	}
	if failure != nil && !isTooLarge(failure) {
		k.Close()
	}
	return failure
}

// start connects, so that an unreachable broker or a wrong password is reported at once.
func (k *kafka) start(ctx context.Context, alone bool) (err error) {
	if k.client != nil {
		return nil
	}
	if k.client, err = kgo.NewClient(k.options...); err != nil {
		return err
	}
	if err := k.client.Ping(ctx); err != nil {
		k.Close()
		return k.explain(ctx, err)
	}
	if alone { // the topic's limit applies after compression, so only the broker can tell whether a record fits
		k.batchBytes.Store(maxBatchBytes)
	} else {
		k.batchBytes.Store(k.topicLimit(ctx))
	}
	return nil
}

// topicLimit returns the topic's max.message.bytes. It returns the default if the topic does not exist yet, or if
// the user lacks the permission DescribeConfigs.
func (k *kafka) topicLimit(ctx context.Context) int32 {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	const setting = "max.message.bytes"
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: k.topic, ConfigNames: []string{setting}},
	}
	resp, err := req.RequestWith(ctx, k.client)
	if err != nil || len(resp.Resources) != 1 {
		return defaultBatchBytes
	}
	for _, c := range resp.Resources[0].Configs {
		if c.Name != setting || c.Value == nil {
			continue
		}
		if n, err := strconv.Atoi(*c.Value); err == nil {
			return int32(min(max(n, minBatchBytes), maxBatchBytes))
		}
	}
	return defaultBatchBytes
}

func (k *kafka) explain(ctx context.Context, err error) error {
	if ctx.Err() == nil {
		return fmt.Errorf("kafka: %w", err)
	}
	if last := k.dialError.Load(); last != nil && *last != nil {
		return fmt.Errorf("kafka: %w", *last)
	}
	return errors.New("kafka: the brokers did not acknowledge the records in time")
}

func (k *kafka) records(e *cdc.SinkEvent) ([]*kgo.Record, error) {
	encode, contentType := cloudEvent, cloudEventsType
	if k.config.Format == formatDebezium {
		encode, contentType = debeziumEvent, "application/json"
	}
	value, err := encode(&k.config, e)
	key, id := []byte(doc.FormatID(e.Doc.ID)), kgo.RecordHeader{Key: "id", Value: []byte(e.ID)}
	if err == nil && keyOption(k.config.Destination) == jsonKey {
		key, err = debeziumKey(e.Doc.ID)
	}
	records := []*kgo.Record{{Key: key, Value: value, Headers: []kgo.RecordHeader{id, {Key: "content-type", Value: []byte(contentType)}}}}
	if k.config.Format == formatDebezium && e.Doc.Deleted { // the tombstone lets log compaction remove the key
		records = append(records, &kgo.Record{Key: key, Headers: []kgo.RecordHeader{id}})
	}
	return records, err
}
