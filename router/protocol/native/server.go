// Package native serves idb's own protocol. It decodes a request, calls the engine and encodes the
// response. The same handler serves the requests that other nodes forward.
package native

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/memory"
)

// Server is the wire.Handler of a node.
type Server struct {
	*engine.Engine
	peer *engine.Session // for requests of other nodes
}

// NewServer returns the handler of an engine.
func NewServer(e *engine.Engine) *Server { return &Server{Engine: e, peer: e.NewSession(nil)} }

// Accept starts the session of a client's connection. certified is the user that the client certificate
// names, if any.
func (r *Server) Accept(conn *wire.ConnInfo, certified string) {
	conn.Identity = r.NewSession(auth.NewPrincipal(conn, certified))
}

// EndWire closes the session of a connection that has ended.
func (r *Server) EndWire(conn *wire.ConnInfo) {
	if s, ok := conn.Identity.(*engine.Session); ok {
		s.Close()
	}
}

// Finishes reports whether a request is a write, which runs to its end if its client leaves.
func (r *Server) Finishes(req *wire.Request) bool {
	switch req.Kind {
	case api.KindAggregate:
		var aggregate api.AggregateRequest
		return api.Decode(req.Body, &aggregate) == nil && aggregate.Job != ""
	case api.KindSessionWrite: // the end of the connection rolls a transaction back
		var write api.SessionWriteRequest
		return api.Decode(req.Body, &write) == nil && write.Transaction == (api.RequestID{})
	case api.KindConsume, api.KindRecord: // they wait for something to send to the client
		return false
	}
	return req.Kind.Mutates()
}

// Stranger reports whether a connection has not logged in although the cluster has users.
func (r *Server) Stranger(conn *wire.ConnInfo) bool {
	return r.Auth.Stranger(r.session(conn).Principal())
}

func (r *Server) session(conn *wire.ConnInfo) *engine.Session {
	if conn == nil || conn.Peer {
		return r.peer
	}
	if s, ok := conn.Identity.(*engine.Session); ok {
		return s
	}
	return r.NewSession(auth.NewPrincipal(conn, ""))
}

// ServeWire serves one request of a connection.
func (r *Server) ServeWire(ctx context.Context, req *wire.Request, resp *wire.Responder) {
	if req.Kind.Session() && req.Conn != nil && req.Conn.Version == 1 {
		_ = resp.Fail(api.Refuse(api.CodeUnsupported, "session messages need protocol 2")) // the client may be gone
		return
	}
	if req.Kind == api.KindLive && req.Conn != nil && req.Conn.Version == 1 {
		_ = resp.Fail(api.Refuse(api.CodeUnsupported, "live queries need protocol 2"))
		return
	}
	if req.Kind != api.KindGet && req.Kind != api.KindWrite { // these have pools of their own
		var share *memory.Share
		ctx, share = r.WithShare(ctx)
		defer share.Release()
	}
	send := func(part api.Message) error { return resp.SendMessage(part) }
	message, err := r.serve(r.WithLocality(ctx, req.Conn), r.session(req.Conn), req.Kind, req.Body, send)
	if err != nil {
		_ = resp.Fail(r.wireError(err)) // a client that is gone needs no response
		return
	}
	_ = resp.ReplyMessage(message)
}

// Serve serves one request of another node. Parts of a stream go to send, and the last one is returned;
// nil is an empty response. body must not change while the response is in use.
func (r *Server) Serve(ctx context.Context, kind api.Kind, body []byte, send router.Send) (api.Message, error) {
	return r.serve(ctx, r.peer, kind, body, send)
}

func (r *Server) serve(ctx context.Context, s *engine.Session, kind api.Kind, body []byte, send router.Send) (_ api.Message, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = r.Panicked("the request", p)
		}
	}()
	op, ok := r.Operation(kind)
	if !ok {
		return nil, api.Refuse(api.CodeUnsupported, "request kind %d is not known here (upgrade the server)", kind)
	}
	if op.Class != engine.Unlimited {
		done, e := r.Auth.Admit(s.Principal())
		if e != nil {
			return nil, e
		}
		defer done()
	}
	var req api.Message
	if op.NewRequest != nil {
		req = op.NewRequest()
		if err := api.Decode(body, req); err != nil {
			return nil, err
		}
	}
	if s != r.peer {
		r.ForwardRenamed(req)
	}
	reply, e := op.Run(ctx, s, req, send)
	if e != nil {
		return nil, e
	}
	return reply, nil
}

// wireError adds this node's time to an error. A conflicting write may be newer than the client's clock, and
// the next attempt must read after it.
func (r *Server) wireError(err error) *api.Error {
	timed := *r.ToError(err, router.Subject{}) // a copy: the error may be shared
	timed.Now = uint64(r.Opts.Clock.Now())
	return &timed
}
