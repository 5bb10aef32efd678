// Package cdc delivers the changes of a collection to consumer groups and sinks. The catalog has their
// definitions, and one document of api.ConsumerRecords has the position of each.
//
// Consumer groups and sinks (consumer.go) are entries of the catalog (placement/consumers.go), outside its history
// and backups, because sinks have secrets. Each reads the feed of one collection by its ID, under a history lease on
// that collection alone. Its position is one document of system.consumers. The lease moves only to a position that is
// already stored.
//
// A group has no coordinator (consume.go). Each request of a worker is a transaction on that document: it commits the
// last batch, removes expired workers, and takes or gives up slots. A slot is a set of partitions with its own
// position, and records the generation in which it was assigned, which fences older batches. Clocks decide only when
// a takeover happens. Every worker reads the whole feed and keeps its slots' events, which is cheap near the head,
// where they share the node's reader.
//
// A sink is a job with one slot (sink.go). It stores a batch's dead letters before its position. The destinations are
// in cmd/internal/sink, and the node passes them in as an OpenSink.
package cdc
