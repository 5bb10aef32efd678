// Package transport carries all traffic between nodes: the Raft messages of all groups, leadership confirmations, and
// the calls of higher layers. It identifies peers and checks that they belong to the same cluster. The handler that
// is registered for a message kind defines what its body means.
//
// One listener per node serves everything. Two nodes have up to three connections in each direction, so that a
// heartbeat does not queue behind megabytes of data: one for log entries, one for heartbeats, votes and
// confirmations, and one for everything else. Each snapshot transfer has its own connection.
//
// Life of a call: Call finds or dials the connection. On a new connection both sides identify themselves in a
// handshake, the hello (cluster, node, incarnation, build). The request goes out in one frame, and the peer's handler
// responds in one frame.
//
//	p, err := transport.New(transport.Options{…})
//	p.Handle(api.KindPlacement, placementHandler)
//	p.Start()           // serves from now on
//	response, err := p.Call(ctx, "n2", api.KindPlacement, body)
//	p.Close()           // joins every goroutine
package transport
