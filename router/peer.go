package router

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// PeerVersion is the first byte of the requests between routers. The fields that follow are unsigned
// varints and length-prefixed strings.
const PeerVersion = 1

// PeerHandler serves one kind of request from another node.
type PeerHandler func(ctx context.Context, body []byte) ([]byte, error)

// Handle registers the handler of a peer request. It must be called before the node serves.
func (r *Router) Handle(kind api.Kind, h PeerHandler) { r.handlers[kind] = h }

// PeerHandlers returns the registered handlers.
func (r *Router) PeerHandlers() map[api.Kind]PeerHandler { return r.handlers }

func AppendStrings(b []byte, ss ...string) []byte {
	for _, s := range ss {
		b = field.AppendBytes(b, s)
	}
	return b
}

// ReadPeer reads what another node has sent, behind its version.
func ReadPeer(b []byte) txn.Reader {
	r := txn.NewReader(b)
	if v := r.U8(); v != PeerVersion {
		r.Fail(fmt.Errorf("version %d", v))
	}
	return r
}

// Malformed refuses what readPeer could not read; nil is no error.
func Malformed(err error, what string) *api.Error {
	if err == nil {
		return nil
	}
	return api.Refuse(api.CodeBadRequest, "the %s from another node is malformed, or of another version: %v", what, err)
}

func BoolByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}

// Call asks another node, for a time in which a healthy one answers: if its
// process is paused, another leads soon. items is how much is asked of it; a large
// document takes a second on a slow network.
func (r *Router) Call(ctx context.Context, node placement.NodeID, kind api.Kind, body []byte, items int) ([]byte, error) {
	timeout := r.Opts.RoundTrip.Extend(r.Opts.AttemptTimeout, 10) // the request may wait for a lock, and commit
	ctx, cancel := context.WithTimeout(ctx, timeout+time.Duration(items)*time.Millisecond+time.Duration(len(body)/8)*time.Microsecond)
	defer cancel()
	answer, err := r.Opts.Peers.Call(ctx, node, kind, body)
	if err == nil {
		return answer, nil
	}
	var refusal *api.Error
	var lost *api.ConnError
	if !errors.As(err, &refusal) && !errors.As(err, &lost) {
		err = &api.ConnError{Err: err} // there is no connection
	}
	return nil, fmt.Errorf("node %s: %w", node, err)
}
