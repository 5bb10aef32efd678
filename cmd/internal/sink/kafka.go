package sink

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/feature/cdc"
)

var topicName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,249}$`)

// kafka produces one record per event, with the document's ID as its key. Kafka's default partitioner keeps
// a key in one partition, and the idempotent producer keeps the order there.
type kafka struct {
	config  cdc.SinkConfig
	options []kgo.Opt
	client  *kgo.Client // nil before the first delivery, and after a failed one
	secure  *tls.Config // nil: plain TCP
	dial    dialFunc
	// dialError is that of the last connection attempt. The client only keeps trying.
	dialError atomic.Pointer[error]
}

func openKafka(c cdc.SinkConfig, dial dialFunc) (*kafka, error) {
	if err := checkOptions(&c, "Kafka", []string{formatCloudEvents, formatDebezium}, "secret", "TLS", "CA", "SASL"); err != nil {
		return nil, err
	}
	hosts, topic, _ := strings.Cut(strings.TrimPrefix(c.Destination, "kafka://"), "/")
	brokers := strings.Split(hosts, ",")
	for _, broker := range brokers {
		host, _, err := net.SplitHostPort(broker)
		if err != nil || host == "" || strings.Contains(broker, "@") || !topicName.MatchString(topic) {
			return nil, errors.New("a Kafka destination is kafka://HOST:PORT,HOST:PORT/TOPIC, without credentials")
		}
		if err := checkHost(&c, host); err != nil {
			return nil, err
		}
	}
	k := &kafka{config: c, dial: dial}
	// With manual flushing, a record that fails also fails all later ones of its partition.
	k.options = []kgo.Opt{
		kgo.SeedBrokers(brokers...), kgo.DefaultProduceTopic(topic), kgo.AllowAutoTopicCreation(), kgo.ClientID("idb"),
		kgo.Dialer(k.connect), kgo.ManualFlushing(), kgo.MaxBufferedRecords(math.MaxInt32), kgo.DisableClientMetrics(),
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
	err := k.produce(ctx, events)
	if !isTooLarge(err) {
		return err
	}
	for _, e := range events {
		if e.Delivered {
			continue
		}
		if err := k.produce(ctx, []*cdc.SinkEvent{e}); isTooLarge(err) {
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

// produce makes one attempt, and marks the events of each document up to its first failure.
func (k *kafka) produce(ctx context.Context, events []*cdc.SinkEvent) (failure error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	if err := k.start(ctx); err != nil {
		return err
	}
	errs := make([][2]error, len(events)) // of the record, and of its tombstone
	var pending sync.WaitGroup
	for i, e := range events {
		var records []*kgo.Record
		if records, errs[i][0] = k.records(e); errs[i][0] != nil {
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
func (k *kafka) start(ctx context.Context) (err error) {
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
	return nil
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
	records := []*kgo.Record{{Key: key, Value: value, Headers: []kgo.RecordHeader{id, {Key: "content-type", Value: []byte(contentType)}}}}
	if k.config.Format == formatDebezium && e.Doc.Deleted { // the tombstone lets log compaction remove the key
		records = append(records, &kgo.Record{Key: key, Headers: []kgo.RecordHeader{id}})
	}
	return records, err
}
