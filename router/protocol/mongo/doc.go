// Package mongo serves MongoDB's wire protocol.
//
// It owns the frames, the shapes of commands and responses, cursors, and MongoDB's
// error codes. A command decodes its request, calls an engine.Session, and encodes the
// result. Transactions and retryable writes are package engine's.
//
// Life of a command: a connection reads a frame and takes it apart (frame.go), its
// fields are checked against the command's (fields.go), it joins its session and
// transaction (session.go, transaction.go), runs (find.go, write.go, …) and writes its
// answer straight into BSON (reply.go).
package mongo
