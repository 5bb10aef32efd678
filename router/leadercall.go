package router

import (
	"context"
	"encoding/binary"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// PeerMessage is a request or response between nodes that is not a message of the client protocol.
type PeerMessage interface {
	AppendPeer(dst []byte) []byte
	DecodePeer(body []byte) error
}

// GroupRequest is a request for the leader of one shard group. A request that may take longer than
// Options.AttemptTimeout also has a method ExtraMillis() int.
type GroupRequest interface {
	PeerMessage
	GroupID() placement.GroupID
}

// LeaderCall runs one kind of request at the leader of a shard group. If this node leads the group,
// nothing is encoded. *A is a PeerMessage or an api.Message, or A is struct{} for an empty response.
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
	r.Handle(kind, func(ctx context.Context, body []byte) ([]byte, error) {
		q := Q(new(M))
		bad := Malformed(q.DecodePeer(body), kind.String()+" request")
		return r.AtLeader(q.GroupID(), bad, func(g Group) ([]byte, error) {
			a, err := run(ctx, g, q)
			if err != nil {
				return nil, err
			}
			return encodeResponse(a), nil
		})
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

// At sends the request to another node, once.
func (c *LeaderCall[Q, A]) At(ctx context.Context, node placement.NodeID, q Q) (*A, error) {
	extra := 0
	if slow, ok := any(q).(interface{ ExtraMillis() int }); ok {
		extra = slow.ExtraMillis()
	}
	body, err := c.r.Call(ctx, node, c.kind, q.AppendPeer(nil), extra)
	if err != nil {
		return nil, err
	}
	a := new(A)
	switch m := any(a).(type) {
	case PeerMessage:
		err = m.DecodePeer(body)
	case api.Message:
		err = api.Decode(body, m)
	}
	if err != nil {
		return nil, api.Refuse(api.CodeInternal, "node %s sent a malformed response to a %s request: %v", node, c.kind, err)
	}
	return a, nil
}

func encodeResponse(a any) []byte {
	switch m := a.(type) {
	case PeerMessage:
		return m.AppendPeer(nil)
	case api.Message:
		return api.Append(nil, m)
	}
	return nil
}

// GroupOnly is a request that only names its shard group.
type GroupOnly struct{ Group placement.GroupID }

// GroupID implements GroupRequest.
func (q *GroupOnly) GroupID() placement.GroupID { return q.Group }

// AppendPeer implements PeerMessage.
func (q *GroupOnly) AppendPeer(dst []byte) []byte {
	return binary.AppendUvarint(append(dst, PeerVersion), uint64(q.Group))
}

// DecodePeer implements PeerMessage.
func (q *GroupOnly) DecodePeer(body []byte) error {
	d := ReadPeer(body)
	q.Group = placement.GroupID(d.Uvarint32())
	return d.End()
}
