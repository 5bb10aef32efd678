package httpapi

import (
	"bytes"
	"context"
	"errors"
	"io"
	"mime"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/router/protocol/web"
)

const (
	framesType = "application/vnd.idb.frames"
	// maxFramesBody leaves room for small frames beside one of the largest size.
	maxFramesBody = api.MaxFrameBytes + 1<<20
)

// nativeRoutes carry the native protocol for runtimes without TCP. The native server does all the work,
// with its own limits, login and shutdown.
func nativeRoutes() []*route {
	return []*route{
		rawEndpoint("GET /v1/native", "openNativeSocket", "The native protocol over a WebSocket", framesType, serveNativeSocket).
			public().streams().returns(http.StatusSwitchingProtocols),
		rawEndpoint("POST /v1/native", "sendNativeFrames", "Frames of the native protocol, in one request", framesType, serveNativePost).
			public().streams(),
	}
}

// tunnel is a connection of the native protocol inside an HTTP connection.
type tunnel struct {
	net.Conn
	outer       net.Conn
	crossOrigin bool
}

// NetConn lets package certs find the encryption and the client certificate.
func (t tunnel) NetConn() net.Conn    { return t.outer }
func (t tunnel) RemoteAddr() net.Addr { return t.outer.RemoteAddr() }

// CrossOrigin reports whether a page of another origin has opened a connection of the native protocol. The
// browser adds its client certificate by itself, so the certificate must not log such a page in.
func CrossOrigin(nc net.Conn) bool {
	t, ok := nc.(tunnel)
	return ok && t.crossOrigin
}

// conn is the connection of the request.
func (c *call) conn() net.Conn { return c.r.Context().Value(connectionKey{}).(*connection).Conn }

// serveNative runs the native protocol on a connection, until one of them or the context ends.
func (c *call) serveNative(ctx context.Context, nc net.Conn) {
	defer context.AfterFunc(ctx, func() { _ = nc.Close() })()
	_ = c.server.o.Native.ServeConn(tunnel{nc, c.conn(), c.crossOrigin}) // after a shutdown it closes nc
}

// upgrade accepts a WebSocket. If both results are nil, it has rejected the handshake itself.
func (c *call) upgrade() (*websocket.Conn, error) {
	if !strings.EqualFold(c.r.Header.Get("Upgrade"), "websocket") {
		c.w.Header().Set("Upgrade", "websocket")
		return nil, withStatus(http.StatusUpgradeRequired, badRequest("this path needs a WebSocket"))
	}
	c.w.Header().Set(tokenHeader, strconv.FormatUint(uint64(c.server.o.Engine.Opts.Clock.Now()), 10))
	ws, _ := websocket.Accept(c.w, c.r, &websocket.AcceptOptions{InsecureSkipVerify: true}) // checkOrigin has run
	return ws, nil
}

// abruptSocket skips the closing handshake: the native server expects that Close does not wait for the peer.
type abruptSocket struct {
	net.Conn
	ws *websocket.Conn
}

func (s abruptSocket) Close() error { return s.ws.CloseNow() }

// A WebSocket's Read fills its whole buffer, and a browser delivers only whole messages. Large frames pass in
// pieces, so that both sides can tell a slow network from a silent peer.
const (
	socketReadBytes    = 8 << 10
	socketMessageBytes = 32 << 10
)

func (s abruptSocket) Read(p []byte) (int, error) {
	return s.Conn.Read(p[:min(len(p), socketReadBytes)])
}

func (s abruptSocket) Write(p []byte) (written int, err error) {
	for piece := range slices.Chunk(p, socketMessageBytes) {
		n, err := s.Conn.Write(piece)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func serveNativeSocket(ctx context.Context, c *call, _ *struct{}) error {
	ws, err := c.upgrade()
	if ws != nil {
		c.serveNative(ctx, abruptSocket{websocket.NetConn(context.Background(), ws, websocket.MessageBinary), ws})
	}
	return err
}

// serveNativePost plays the client of one short connection: Hello, the login, and then the body's requests.
func serveNativePost(ctx context.Context, c *call, _ *struct{}) error {
	if kind, _, _ := mime.ParseMediaType(c.r.Header.Get("Content-Type")); kind != framesType {
		return withStatus(http.StatusUnsupportedMediaType, badRequest("the body must be frames (send Content-Type: %s)", framesType))
	}
	login, err := c.loginFrame()
	if err != nil {
		return err
	}
	hello, err := wire.ReadFrame(c.r.Body, smallBody)
	if err != nil || hello.Kind != api.KindHello {
		return badRequest("the body must begin with a Hello frame")
	}

	client, server := net.Pipe()
	var bg sync.WaitGroup
	defer bg.Wait()
	defer client.Close()
	bg.Go(func() { c.serveNative(ctx, server) })
	// A pipe has no buffer, and the server may respond before it reads.
	send := func(frames []byte) { bg.Go(func() { _, _ = client.Write(frames) }) }

	var head []byte // the response so far; it waits until the body is known to be valid
	for _, request := range []*wire.Frame{hello, login} {
		if request == nil {
			break
		}
		send(wire.AppendFrame(nil, request))
		reply, err := wire.ReadFrame(client, api.MaxFrameBytes)
		if err != nil {
			return api.Refuse(api.CodeUnavailable, "the node accepts no connection now (use another node)")
		}
		failed := reply.Flags&wire.FlagError != 0
		if request == login {
			reply.Request = 0
		}
		if request == hello || failed {
			head = wire.AppendFrame(head, reply)
		}
		if failed {
			c.send(framesType, head)
			return nil
		}
	}

	// Only now has the client proved that it may use the memory for a large body.
	requests, open, err := c.readRequests(ctx)
	if err != nil {
		return err
	}
	send(requests)
	c.writeHeader(framesType)
	c.relayResponses(head, client, open)
	return nil
}

// loginFrame returns the login for the request's bearer token, or nil if the request needs none.
func (c *call) loginFrame() (*wire.Frame, error) {
	authorization := c.r.Header.Get("Authorization")
	token, bearer := web.BearerToken(c.r)
	switch {
	case authorization == "":
		return nil, c.authenticate() // a cluster without users, or a client certificate
	case !bearer:
		return nil, api.Refuse(api.CodeNotLoggedIn, "this path accepts only a bearer token or an API key (use the WebSocket for a password)")
	case !certs.Private(c.conn()):
		return nil, api.Refuse(api.CodeNotLoggedIn, "tokens are not accepted over an unencrypted connection (use HTTPS)")
	}
	login := &api.LoginRequest{Mechanism: api.LoginToken, Payload: []byte(token)}
	return &wire.Frame{Kind: api.KindLogin, Request: 1, Body: login.AppendTo(nil)}, nil
}

// readRequests reads and checks the rest of the body. It returns the frames and their request IDs.
func (c *call) readRequests(ctx context.Context) ([]byte, map[uint64]bool, error) {
	body, err := c.openBody(ctx, maxFramesBody)
	if err != nil {
		return nil, nil, err
	}
	frames, err := io.ReadAll(body)
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nil, nil, bodyTooLarge(maxFramesBody)
	} else if err != nil {
		return nil, nil, invalid("the body", err)
	}
	open, err := requestIDs(frames)
	return frames, open, invalid("the body", err)
}

// requestIDs returns the IDs of a sequence of request frames, each of which will get a response.
func requestIDs(frames []byte) (map[uint64]bool, error) {
	ids := map[uint64]bool{}
	for rest := bytes.NewReader(frames); rest.Len() > 0; {
		f, err := wire.ReadFrame(rest, api.MaxFrameBytes)
		switch {
		case err != nil:
			return nil, err
		case f.Kind == api.KindHello || f.Kind == api.KindLogin || f.Kind == api.KindCancel:
			return nil, badRequest("a frame of kind %s cannot follow the Hello here", f.Kind)
		case f.Flags != 0 || f.Request == 0 || ids[f.Request]:
			return nil, badRequest("each request needs an ID of its own that is not 0, and no response flags")
		case len(ids) == api.MaxInFlight:
			return nil, api.Refuse(api.CodeTooManyItems, "has more than %d requests", api.MaxInFlight)
		}
		ids[f.Request] = true
	}
	return ids, nil
}

// relayResponses writes head, and then the server's frames until no request is open.
func (c *call) relayResponses(head []byte, server io.Reader, open map[uint64]bool) {
	control := http.NewResponseController(c.w)
	write := func(frames []byte) bool {
		_ = control.SetWriteDeadline(time.Now().Add(transferTime))
		if c.server.closing.Err() != nil {
			return false // the new deadline must not delay the shutdown
		}
		_, err := c.w.Write(frames)
		return err == nil
	}
	for ok := write(head); ok && len(open) > 0; {
		f, err := wire.ReadFrame(server, api.MaxFrameBytes)
		if err != nil {
			return
		}
		if f.Request == 0 { // the server ends the connection
			clear(open)
		} else if f.Flags&wire.FlagMore == 0 {
			delete(open, f.Request)
		}
		ok = write(wire.AppendFrame(nil, f)) && (len(open) == 0 || control.Flush() == nil)
	}
}
