package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/placement"
)

// peerInfo identifies the node at the other end of an inbound or outbound connection.
type peerInfo struct {
	Cluster     string
	Node        placement.NodeID
	Incarnation string
	Build       string // its version string, for display
	Level       uint32 // the highest cluster level that it supports
	Addr        string // its peer address; empty: not advertised
	Traces      bool   // its frames may carry a trace context
	Messages    uint8  // the newest set of peer messages that it supports
}

// From returns the ID of the node at the other end.
func (p *peerInfo) From() placement.NodeID { return p.Node }

// Versions of the set of peer messages. A node sends a peer only the messages that the peer supports, because two
// builds run side by side during an upgrade.
const (
	messagesHeartbeats = 1 // api.KindRaftHeartbeats

	latestMessages = messagesHeartbeats
)

// The hello is the handshake between nodes. Request and response have the same layout:
//
//	| version u8 = 3 | cluster str8 | node str8 | incarnation str8 | build str8 | level u32 | address str8 | traces u8 | messages u8 | later fields… |
//
// str8 is a length byte and that many bytes. The level is big-endian. A reader ignores anything after the fields that
// it knows, so a field that older nodes do not need can be appended without a new version. messages is such a field,
// and defaults to 0.
//
// Nodes with different hello versions reject each other. helloVersion changes when log entries or messages become
// incompatible. Every version begins with the same three strings, so that the rejection can name the node.
const helloVersion = 3

// rejectedByVersion2 is part of the error with which a version 2 node rejects any other version.
const rejectedByVersion2 = "hello of another version"

// BuildError reports that a peer's build is incompatible with this one.
type BuildError struct {
	Node  placement.NodeID // the peer
	Newer bool             // its build is newer than this one, else older
}

// Error says which build is older and what to do.
func (e *BuildError) Error() string {
	age := "older"
	if e.Newer {
		age = "newer"
	}
	return fmt.Sprintf("the build of node %s is %s than this node's, and the two cannot run together (stop all nodes, then start them all with the new build)", e.Node, age)
}

func (p *Peers) appendHello(cluster string) []byte {
	b := []byte{helloVersion}
	for _, s := range []string{cluster, string(p.o.NodeID), p.o.Incarnation, p.o.Build} {
		b = append(append(b, byte(len(s))), s...)
	}
	b = binary.BigEndian.AppendUint32(b, p.o.Level)
	b = append(append(b, byte(len(p.o.Address))), p.o.Address...)
	return append(b, 1, latestMessages) // traces, messages
}

// decodeHello decodes a hello. It returns a *BuildError for another version.
func decodeHello(b []byte) (*peerInfo, error) {
	if len(b) == 0 || b[0] == 0 {
		return nil, bodyError("hello has no version")
	}
	version := b[0]
	b = b[1:]
	var s [4]string
	known := len(s)
	if version != helloVersion {
		known = 3
	}
	for i := range known {
		if len(b) == 0 || int(b[0]) > len(b)-1 {
			return nil, bodyError("hello is cut off")
		}
		end := 1 + int(b[0])
		s[i] = string(b[1:end])
		b = b[end:]
	}
	if s[1] == "" {
		return nil, bodyError("hello names no node")
	}
	info := &peerInfo{Cluster: s[0], Node: placement.NodeID(s[1]), Incarnation: s[2], Build: s[3]}
	if version != helloVersion {
		return nil, &BuildError{Node: info.Node, Newer: version > helloVersion}
	}
	if len(b) < 4 {
		return nil, bodyError("hello is cut off")
	}
	info.Level = binary.BigEndian.Uint32(b)
	if b = b[4:]; len(b) == 0 || int(b[0]) > len(b)-1 {
		return nil, bodyError("hello is cut off")
	}
	end := 1 + int(b[0])
	info.Addr = string(b[1:end])
	info.Traces = len(b) > end && b[end] == 1
	if len(b) > end+1 {
		info.Messages = b[end+1]
	}
	return info, nil
}

// hello serves the handshake. It accepts a node of the same cluster, or one that has not joined a cluster.
func (p *Peers) hello(info *wire.ConnInfo, body []byte) ([]byte, *api.Error) {
	from, err := decodeHello(body)
	if other := (*BuildError)(nil); errors.As(err, &other) {
		// The other node receives this error, so reverse the point of view.
		err = &BuildError{Node: p.o.NodeID, Newer: !other.Newer}
	}
	if err != nil {
		return nil, &api.Error{Code: api.CodeBadRequest, Message: err.Error()}
	}
	own := p.o.ClusterID()
	if foreign(own, from.Cluster) {
		return nil, &api.Error{Code: api.CodeWrongCluster, Message: wrongCluster(p.o.NodeID, own, from.Node, from.Cluster)}
	}
	if from.Node == p.o.NodeID && from.Incarnation != p.o.Incarnation {
		return nil, &api.Error{Code: api.CodeBadRequest, Message: fmt.Sprintf("peer at %s calls itself %s, as this node does (give every node an ID of its own)", info.Remote, from.Node)}
	}
	if err := p.o.Admit(info.Conn, from.Node); err != nil {
		return nil, &api.Error{Code: api.CodeNotTrusted, Message: err.Error()}
	}
	info.Identity = from
	if why := p.o.Lost(from.Node, from.Incarnation); why != "" {
		return nil, &api.Error{Code: api.CodeNodeLost, Message: why}
	}
	if why := p.tooOld(from); why != "" {
		return nil, &api.Error{Code: api.CodeNodeLost, Message: why}
	}
	p.noteAddress(from)
	return p.appendHello(own), nil
}

// tooOld returns why a node's build cannot take part in the cluster, or "" if it can.
func (p *Peers) tooOld(n *peerInfo) string {
	level := p.o.ClusterLevel()
	if n.Cluster == "" || n.Level >= level {
		return ""
	}
	return fmt.Sprintf("the build of node %s (%s) reads cluster levels up to %d, and the cluster is at level %d since its upgrade was finalized (start the node with a newer idb; its data is as it was)", n.Node, n.Build, n.Level, level)
}

// noteAddress records the address that a node advertises. The node may have moved, and the placement group may lack
// the quorum to record that.
func (p *Peers) noteAddress(n *peerInfo) {
	if n.Addr == "" || n.Cluster == "" {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.advertised[n.Node] = advertised{n.Addr, n.Incarnation}
}

// Heard returns the cluster's nodes that have connected to this node since it started. They may be missing from its
// own view of the cluster.
func (p *Peers) Heard() []placement.NodeID {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return slices.Sorted(maps.Keys(p.advertised))
}

// helloRejection extracts a node's reason for rejecting the connection. No request precedes the hello, so no outcome
// can be unknown.
func helloRejection(node placement.NodeID, err error) error {
	if lost, ok := errors.AsType[*api.ConnError](err); ok && lost.Refusal() != nil {
		err = lost.Refusal()
	}
	if said, ok := errors.AsType[*api.Error](err); ok && strings.Contains(said.Message, rejectedByVersion2) {
		return &BuildError{Node: node}
	}
	return err
}

func foreign(a, b string) bool { return a != "" && b != "" && a != b }

func wrongCluster(self placement.NodeID, own string, other placement.NodeID, theirs string) string {
	return fmt.Sprintf("node %s belongs to cluster %s, node %s to cluster %s (they cannot talk; check the addresses)", self, own, other, theirs)
}
