package api

// Kinds of the MongoDB port, between nodes.
const (
	KindMongoHeartbeat Kind = 116 // exchanges the state of two members of a replica set
	KindMongoProfile   Kind = 117 // sets and reads a node's profiler
)
