package router

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// PeerVersion is the first byte of the requests between routers. The fields that follow are unsigned
// varints and length-prefixed strings.
const PeerVersion = 1

// PeerHandler serves one kind of request from another node.
type PeerHandler func(ctx context.Context, body []byte) ([]byte, error)

// Handle registers the handler of a peer request. It must be called before the node serves.
func (r *Router) Handle(kind api.Kind, h PeerHandler) {
	r.handlers[kind] = func(ctx context.Context, body []byte) (response []byte, err error) {
		err = r.Guard("a request from another node", func() error {
			response, err = h(ctx, body)
			return err
		})
		return response, err
	}
}

// PeerHandlers returns the registered handlers.
func (r *Router) PeerHandlers() map[api.Kind]PeerHandler { return r.handlers }

// ReadPeer returns a reader for a peer message, positioned after its version.
func ReadPeer(b []byte) txn.Reader {
	r := txn.NewReader(b)
	if v := r.U8(); v != PeerVersion {
		r.Fail(fmt.Errorf("version %d", v))
	}
	return r
}

// Malformed converts the decoding error of a peer message. It returns nil if err is nil.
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

// Call sends a request to another node. The timeout is short, because a paused leader is soon replaced. It
// grows with items and with the body's size: a large document takes a second on a slow network.
func (r *Router) Call(ctx context.Context, node placement.NodeID, kind api.Kind, body []byte, items int) ([]byte, error) {
	timeout := r.Opts.RoundTrip.Extend(r.Opts.AttemptTimeout, 10) // the request may wait for a lock, and commit
	ctx, cancel := context.WithTimeout(ctx, timeout+time.Duration(items)*time.Millisecond+time.Duration(len(body)/8)*time.Microsecond)
	defer cancel()
	response, err := r.Opts.Peers.Call(ctx, node, kind, body)
	if err == nil {
		return response, nil
	}
	if api.CodeOf(err) == api.CodeNotInitialised {
		// The node has lost its disk, and counts as down until its groups have other leaders.
		err = errors.New("it belongs to no cluster (its data directory may have been replaced)")
	}
	var apiErr *api.Error
	var lost *api.ConnError
	if !errors.As(err, &apiErr) && !errors.As(err, &lost) {
		err = &api.ConnError{Err: err} // the request was not sent
	}
	return nil, fmt.Errorf("node %s: %w", node, err)
}
