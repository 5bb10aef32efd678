package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/admin"
	"github.com/impossibledb/idb/shardgroup"
)

// This file is what the node does when it joins a cluster, and for replicas that
// move (admin.LocalMembers).

// joinAgain is how often a node asks to be a member.
const joinAgain = 250 * time.Millisecond

// joinWithin is how long it waits for one node's answer before it asks the next.
const joinWithin = 3 * time.Second

// join asks a node of the cluster, again and again, until this node is a member,
// and then starts its part. An operator decides who is admitted.
func (n *Node) join(ctx context.Context) {
	addrs, turn, told := n.cfg.joinAddrs(), 0, ""
	for range router.Every(ctx, joinAgain) {
		if n.identity.Load() != nil {
			return
		}
		err := n.joinOnce(ctx, addrs[turn%len(addrs)])
		if err != nil && ctx.Err() == nil && err.Error() != told {
			told = err.Error()
			n.log.Warn("this node is not a member of the cluster yet", "reason", err)
		}
		turn++
	}
}

// errWaits is why a node is no member that asked properly.
var errWaits = errors.New("an operator has to admit it (idb cluster add, or idb cluster replace)")

func (n *Node) joinOnce(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, joinWithin)
	defer cancel()
	var reply api.JoinReply
	if err := admin.Ask(ctx, n.cfg.Dial, addr, serverName(), api.KindJoin, &api.JoinRequest{Node: n.info()}, &reply); err != nil {
		return fmt.Errorf("--join %s: %w", addr, err)
	}
	if reply.Identity == "" {
		return errWaits
	}
	id, err := admin.DecodeIdentity([]byte(reply.Identity))
	if err != nil {
		return fmt.Errorf("--join %s: %w", addr, err)
	}
	return n.adopter.Join(id)
}

// Member says that a replica of the placement group runs here.
func (l local) Member() bool { return l.n.host.Placement() != nil }

// Join starts one, which gets everything from the leader.
func (l local) Join() error {
	machine := placement.NewMachine()
	log, err := l.n.host.JoinPlacement(machine)
	if err != nil {
		return err
	}
	l.n.places.StartMember(placementLog{log}, machine)
	return nil
}

// Leave ends it.
func (l local) Leave() error {
	l.n.places.StopMember()
	return l.n.host.LeavePlacement()
}

// Build begins a replica anew.
func (l local) Build(r placement.ReplicaState) error {
	g, ok := l.n.places.View().Group(r.Group)
	if !ok {
		return errNoReplica
	}
	_, err := l.n.host.Rebuild(shardgroup.GroupSpec{
		ID: r.Group, Generation: r.Generation, Preferred: g.Preferred,
		Members: []shardgroup.Member{{Node: l.n.self, Incarnation: l.n.dir.id.Incarnation}},
	})
	return err
}

// Discard throws a replica away.
func (l local) Discard(g placement.GroupID) error { return l.n.host.Discard(g) }

// led is a group whose leader this node may be.
type led interface {
	IsLeader() bool
	Configuration(context.Context) (shardgroup.Configuration, error)
	ChangeMembers(context.Context, placement.Change, uint64) error
	TransferLeadership(context.Context, placement.NodeID) error
	Status() api.GroupStatus
}

func (l local) led(id placement.GroupID) (led, error) {
	if id == 0 {
		if p := l.n.host.Placement(); p != nil {
			return p, nil
		}
		return nil, errNoReplica
	}
	if g, ok := l.n.host.Group(id); ok {
		return g, nil
	}
	return nil, errNoReplica
}

// leadsCluster is Leads(0) from the moment of the election, when Config.OnLeader is called.
func (n *Node) leadsCluster() bool {
	p := n.host.Placement()
	if p == nil {
		return false
	}
	leader, _, _ := p.Leader()
	return leader == n.self
}

// Leads says that this node leads a group.
func (l local) Leads(id placement.GroupID) bool {
	g, err := l.led(id)
	return err == nil && g.IsLeader()
}

// Configuration is the Raft configuration of a group that is led here.
func (l local) Configuration(ctx context.Context, id placement.GroupID) (servers []placement.Server, at, commit uint64, err error) {
	g, err := l.led(id)
	if err != nil {
		return nil, 0, 0, err
	}
	c, err := g.Configuration(ctx)
	return c.Servers, c.Index, c.Commit, err
}

// Change changes it.
func (l local) Change(ctx context.Context, id placement.GroupID, c placement.Change, at uint64) error {
	g, err := l.led(id)
	if err != nil {
		return err
	}
	return g.ChangeMembers(ctx, c, at)
}

// Building asks a node how far it is with a replica:
//
//	request | version u8 = 1 | group u32 | generation u64 | commit index u64 | milliseconds u32 |
//	answer  | version u8 = 1 | placement.BuildProgress u8 |
//
// The node may take so many milliseconds to catch up. Integers are big-endian.
func (l local) Building(ctx context.Context, node placement.NodeID, g placement.GroupID, generation, commit uint64) (placement.BuildProgress, error) {
	b := binary.BigEndian.AppendUint32([]byte{1}, uint32(g))
	b = binary.BigEndian.AppendUint64(b, generation)
	b = binary.BigEndian.AppendUint64(b, commit)
	b = binary.BigEndian.AppendUint32(b, uint32(time.Second.Milliseconds()))
	answer, err := l.n.peers.Call(ctx, node, api.KindReplica, b)
	if err != nil {
		return placement.Absent, err
	}
	if len(answer) != 2 || answer[0] != 1 || placement.BuildProgress(answer[1]) > placement.Complete {
		return placement.Absent, errors.New("the answer about a replica is damaged, or of a newer version")
	}
	return placement.BuildProgress(answer[1]), nil
}

// StatusOf asks a node of the cluster, also this one, for its status.
func (l local) StatusOf(ctx context.Context, node placement.NodeID) (api.NodeStatus, error) {
	if node == l.n.self {
		return l.n.status(ctx), nil
	}
	return l.PeerStatus(ctx, node)
}

// serveReplica answers Building of another node.
func (n *Node) serveReplica(ctx context.Context, from placement.NodeID, b []byte) ([]byte, error) {
	if len(b) != 1+4+8+8+4 || b[0] != 1 {
		return nil, &api.Error{Code: api.CodeBadRequest, Message: fmt.Sprintf("question about a replica from %s: damaged, or of another version", from)}
	}
	wait := min(time.Duration(binary.BigEndian.Uint32(b[21:]))*time.Millisecond, 10*time.Second)
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	state, err := n.host.Building(ctx, placement.GroupID(binary.BigEndian.Uint32(b[1:])), binary.BigEndian.Uint64(b[5:]), binary.BigEndian.Uint64(b[13:]))
	if err != nil {
		return nil, err
	}
	return []byte{1, byte(state)}, nil
}
