// Package mvcc stores versioned rows in the node's state engine.
//
// It owns the engine (one Pebble instance without a write-ahead log, for all groups of the node), the layout of keys
// and of document rows, the reads of versions (newest, by number, at a timestamp, history, scans), and the stream
// that carries a group's rows to another node. Package fsm defines the commands, partition ownership and the results
// of requests.
//
// Life of a version: Batch.SetDocument writes it once under (document, ^timestamp). A newer version supersedes it,
// and it is garbage-collected below the horizon. It is never modified.
//
// The key of a version, with big-endian numbers:
//
//	0       4      5           9            13
//	| group | kind | partition | collection | id, 00→00 ff | 00 01 | ^ts |
package mvcc
