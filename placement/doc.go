// Package placement stores the cluster's metadata: the nodes, the shard group that owns each partition, the nodes
// that hold each group's replicas, and the catalog.
//
// It owns the placement group's state machine (Machine), the planning of placement maps, and the Service through
// which every node reads and changes that state, whether or not it is a member of the group. It does not know about
// documents, and it starts no replicas: Reconcile computes what a node must do to follow the state, and the node does
// it.
//
// Life of a change: a node encodes a Command, Service.Propose forwards it to the leader's Log, Machine.Apply builds
// the next State on every member, watchers on all nodes receive it, and each node reconciles.
package placement
