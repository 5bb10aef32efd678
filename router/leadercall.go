package router

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/headroom"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/memory"
)

// PeerMessage is a request or response between nodes that is not a message of the client protocol.
type PeerMessage interface {
	AppendPeer(dst []byte) []byte
	DecodePeer(body []byte) error
}

// GroupRequest is a request for the leader of one shard group. A request that may take longer than
// Options.AttemptTimeout also has a method ExtraMillis() int.
type GroupRequest interface{ GroupID() placement.GroupID }

// LeaderCall runs one kind of request at the leader of a shard group. If this node leads the group,
// nothing is encoded. Q and *A are each a Message, a PeerMessage or an api.Message, and A is struct{} for an
// empty response. A response whose form depends on the request has a method Expect(Q).
type LeaderCall[Q GroupRequest, A any] struct {
	r    *Router
	kind api.Kind
	run  func(context.Context, Group, Q) (*A, error)
}

// NewLeaderCall registers run as the handler of a kind of peer request, and returns the caller's side.
func NewLeaderCall[M, A any, Q interface {
	*M
	GroupRequest
}](r *Router, kind api.Kind, run func(context.Context, Group, Q) (*A, error)) *LeaderCall[Q, A] {
	return newCall(r, kind, r.LocalLeader, run)
}

// NewReplicaCall is NewLeaderCall for a request that any replica serves. Callers choose the node, with At.
func NewReplicaCall[M, A any, Q interface {
	*M
	GroupRequest
}](r *Router, kind api.Kind, run func(context.Context, Group, Q) (*A, error)) *LeaderCall[Q, A] {
	return newCall(r, kind, func(id placement.GroupID) (Group, *api.Error) {
		if g, ok := r.Opts.Groups.Group(id); ok {
			return g, nil
		}
		return nil, NotLeaderHere(id, "", Subject{})
	}, run)
}

func newCall[M, A any, Q interface {
	*M
	GroupRequest
}](r *Router, kind api.Kind, replica func(placement.GroupID) (Group, *api.Error), run func(context.Context, Group, Q) (*A, error)) *LeaderCall[Q, A] {
	r.Handle(kind, func(ctx context.Context, body []byte) ([]byte, error) {
		q := Q(new(M))
		if e := Malformed(decodeAny(body, q), kind.String()+" request"); e != nil {
			return nil, e
		}
		g, e := replica(q.GroupID())
		if e != nil {
			return nil, e
		}
		share := &memory.Share{Pool: r.Memory.Documents} // this node reads one group for the request
		defer share.Release()
		a, err := run(headroom.WithGate(ctx, share), g, q)
		if err == nil {
			body, err = encodeAny(a)
		}
		if err != nil {
			return nil, r.ToReadError(err, Subject{})
		}
		return body, nil
	})
	return &LeaderCall[Q, A]{r: r, kind: kind, run: run}
}

// Do finds the leader and runs the request there, with the retry policy of OnLeader.
func (c *LeaderCall[Q, A]) Do(ctx context.Context, v *placement.View, s Subject, q Q) (*A, *api.Error) {
	var a *A
	e := c.r.OnLeader(ctx, v, q.GroupID(), false, s,
		func(ctx context.Context, g Group) (err error) {
			a, err = c.run(ctx, g, q)
			return err
		},
		func(ctx context.Context, node placement.NodeID) (err error) {
			a, err = c.At(ctx, node, q)
			return err
		})
	if e != nil {
		return nil, e
	}
	return a, nil
}

// Once makes one attempt, at the node that is believed to lead the group.
func (c *LeaderCall[Q, A]) Once(ctx context.Context, v *placement.View, q Q) (*A, error) {
	group, node := c.r.Locate(v, q.GroupID(), 0)
	switch {
	case group != nil:
		return c.run(ctx, group, q)
	case node == "":
		return nil, NotLeaderHere(q.GroupID(), "", Subject{})
	}
	a, err := c.At(ctx, node, q)
	if err != nil {
		c.r.NoteLeaderError(q.GroupID(), err)
		return nil, err
	}
	c.r.NoteLeader(q.GroupID(), node)
	return a, nil
}

// At sends the request to another node, once.
func (c *LeaderCall[Q, A]) At(ctx context.Context, node placement.NodeID, q Q) (*A, error) {
	extra := 0
	if slow, ok := any(q).(interface{ ExtraMillis() int }); ok {
		extra = slow.ExtraMillis()
	}
	body, err := encodeAny(q)
	if err == nil {
		body, err = c.r.Call(ctx, node, c.kind, body, extra)
	}
	if err != nil {
		return nil, err
	}
	a := new(A)
	if dependent, ok := any(a).(interface{ Expect(Q) }); ok {
		dependent.Expect(q)
	}
	if err := decodeAny(body, a); err != nil {
		return nil, api.Refuse(api.CodeInternal, "node %s sent a malformed response to a %s request: %v", node, c.kind, err)
	}
	return a, nil
}

func encodeAny(m any) ([]byte, error) {
	switch m := m.(type) {
	case Message:
		return Encode(m)
	case PeerMessage:
		return m.AppendPeer(nil), nil
	case api.Message:
		return api.Append(nil, m), nil
	}
	return nil, nil
}

func decodeAny(body []byte, m any) error {
	switch m := m.(type) {
	case Message:
		return Decode(body, m)
	case PeerMessage:
		return m.DecodePeer(body)
	case api.Message:
		return api.Decode(body, m)
	}
	return nil
}

// GroupOnly is a request that only names its shard group.
type GroupOnly struct{ Group placement.GroupID }

// GroupID implements GroupRequest.
func (q *GroupOnly) GroupID() placement.GroupID { return q.Group }

// Fields implements Message.
func (q *GroupOnly) Fields(c *Codec) {
	c.Version()
	Uvarint(c, &q.Group)
}
