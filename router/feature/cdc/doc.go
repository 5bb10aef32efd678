// Package cdc delivers the changes of a collection to consumer groups and sinks. The catalog has their
// definitions, and one document of api.ConsumerRecords has the position of each.
package cdc
