// Package wire carries the messages of package api between clients and nodes, and between nodes. It implements
// frames, connections, servers and version negotiation, as specified in docs/protocol.md.
//
// It owns bytes and connections, and does not know what a request means.
//
// Life of a request: Conn.Call sends a frame, the Server reads it and runs the Handler, Responder.Reply sends the
// response, and the caller wakes.
package wire
