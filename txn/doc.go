// Package txn has the rules of cross-shard transactions that need no storage or network: the parts of a transaction,
// its records and their encodings, and the order of the protocol's messages.
//
// Coordinator, StatusRecovery and SnapshotProtocol are state machines without I/O. The caller passes them responses
// and the time, and sends the messages that they return. Package router/engine/commit delivers the messages; the
// tests in cmd/internal/proof/rules delay and lose them.
//
// Life of a transaction over several groups: a Coordinator sends Prepare to every participant and to the coordinator
// partition. When all have voted yes, the transaction is committed. Confirm records that at the coordinator
// partition, Resolve turns intents into versions, and Forget deletes the record. A StatusRecovery determines the
// outcome of a transaction whose coordinator has failed. See DESIGN.md.
package txn
