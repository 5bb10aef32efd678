package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
)

const (
	// The first message may come from a client that has not logged in.
	firstMessageTime  = 30 * time.Second
	firstMessageBytes = 32 << 10
	maxMessageBytes   = 1 << 20
)

// liveMessage is what a client sends on the WebSocket.
type liveMessage struct {
	Token       string         `json:"token,omitzero"`
	Unsubscribe []uint64       `json:"unsubscribe,omitzero"`
	Subscribe   []subscription `json:"subscribe,omitzero"`
	NotBefore   timestamp      `json:"notBefore,omitzero"`
}

type subscription struct {
	ID         uint64         `json:"id"`
	Collection collectionName `json:"collection"`
	liveQuery
	Time   timestamp  `json:"time,omitzero"`
	Digest liveDigest `json:"digest,omitzero"`
}

func decodeLiveMessage(text []byte) (*liveMessage, error) {
	m := new(liveMessage)
	dec, v := newDecoder(bytes.NewReader(text)), reflect.ValueOf(m).Elem()
	return m, invalid("the message", cmp.Or(decodeMembers(dec, fieldsOf(v.Type()), v), expectEnd(dec)))
}

// liveSocket runs one live set for a WebSocket. One goroutine receives messages, and another delivers.
type liveSocket struct {
	*call
	ws       *websocket.Conn
	messages chan *liveMessage
	live     *engine.Session // set before the first message is queued
	set      atomic.Uint64   // 0 until the first delivery
}

func serveLiveSocket(ctx context.Context, c *call, _ *struct{}) error {
	ws, err := c.upgrade()
	if ws == nil {
		return err
	}
	s := &liveSocket{call: c, ws: ws, messages: make(chan *liveMessage, 1)}
	ctx, cancel := context.WithCancelCause(ctx)
	var receiver sync.WaitGroup
	receiver.Go(func() { cancel(s.receive(ctx)) })
	cancel(s.deliver(ctx))
	s.close(context.Cause(ctx))
	receiver.Wait()
	if s.live != nil {
		s.live.Close()
	}
	return nil
}

// receive queues the client's messages until one is invalid or the socket closes.
func (s *liveSocket) receive(ctx context.Context) error {
	// Canceling a read would close the socket before the client is told why.
	reading, cancel := context.WithTimeout(context.Background(), firstMessageTime)
	defer cancel()
	s.ws.SetReadLimit(firstMessageBytes)
	for {
		_, text, err := s.ws.Read(reading)
		if err != nil {
			return socketEnded(err)
		}
		m, err := decodeLiveMessage(text)
		switch {
		case err != nil:
			return err
		case s.live == nil:
			if err := s.login(m.Token); err != nil {
				return err
			}
			reading = context.Background()
			s.ws.SetReadLimit(maxMessageBytes)
		case m.Token != "":
			return badRequest("only the first message can have a token (resume on a new connection)")
		}
		select {
		case s.messages <- m:
		case <-ctx.Done():
			return ctx.Err()
		}
		if set := s.set.Load(); set != 0 {
			if e := s.live.LiveInterrupt(ctx, &api.LiveInterruptRequest{Set: set}); e != nil {
				return e
			}
		}
	}
}

// socketEnded converts the error of a read or a write. It is not a fault of the node, which would be logged.
func socketEnded(err error) error {
	return badRequest("the socket has ended: %v", err)
}

// login authenticates with a token, or else with what the handshake had.
func (s *liveSocket) login(token string) error {
	if token != "" {
		s.r.Header.Set("Authorization", "Bearer "+token)
	}
	if err := s.authenticate(); err != nil {
		return err
	}
	s.live = s.server.o.Engine.NewSession(s.session.Principal())
	return nil
}

// deliver runs the set's loop until an error ends it.
func (s *liveSocket) deliver(ctx context.Context) error {
	var m *liveMessage
	select {
	case m = <-s.messages:
	case <-ctx.Done():
		return ctx.Err()
	}
	var notBefore uint64 // 0: reached
	var sent time.Time
	for {
		notBefore = max(notBefore, uint64(m.NotBefore))
		wait := max(0, keepAliveTime-time.Since(sent))
		req := &api.LiveRequest{Set: s.set.Load(), Remove: m.Unsubscribe, MinTime: notBefore, WaitMillis: uint32(wait.Milliseconds()) + 1}
		for _, q := range m.Subscribe {
			req.Add = append(req.Add, api.LiveQuery{ID: q.ID, Find: q.find(q.Collection), Time: uint64(q.Time), Digest: uint64(q.Digest)})
		}
		page, e := s.live.Live(ctx, req, nil)
		if e = cmp.Or(e, s.checkCookie()); e != nil {
			return e
		}
		s.set.Store(page.Set)
		reached := notBefore != 0 && page.Time >= notBefore
		if reached {
			notBefore = 0
		}
		if len(page.Updates) > 0 || reached || time.Since(sent) >= keepAliveTime {
			if err := s.send(ctx, page); err != nil {
				return err
			}
			sent = time.Now()
		}
		select {
		case m = <-s.messages:
		default:
			m = &liveMessage{}
		}
	}
}

// send writes a delivery as one message.
func (s *liveSocket) send(ctx context.Context, page *api.LivePage) error {
	ctx, share := s.server.o.Engine.WithShare(ctx)
	defer share.Release()
	if err := admitDelivery(ctx, page); err != nil {
		return err
	}
	message, err := s.ws.Writer(context.Background(), websocket.MessageText)
	if err != nil {
		return socketEnded(err)
	}
	// The deadline of the last piece must not apply to a later pong or error.
	defer func() { _ = s.conn().SetWriteDeadline(time.Time{}) }()
	out := &liveWriter{call: s.call, to: message}
	out.printf(`{"time":"%d","updates":[`, page.Time)
	for i := range page.Updates {
		if i > 0 {
			out.printf(",")
		}
		if u := &page.Updates[i]; u.Error != nil {
			out.printf(`{"id":%d,"error":%s}`, u.Query, s.problemJSON(u.Error))
		} else {
			out.printf(`{"id":%d,"digest":"%x",`, u.Query, u.Digest)
			out.result(u)
			out.printf("}")
		}
	}
	out.printf("]}")
	if err := out.end(message.Close); err != nil {
		return socketEnded(err)
	}
	return nil
}

// close tells the client why the socket ends, if it still listens. It takes at most a second.
func (s *liveSocket) close(cause error) {
	defer time.AfterFunc(time.Second, func() { _ = s.conn().Close() }).Stop()
	status := websocket.StatusPolicyViolation
	if s.server.closing.Err() != nil {
		status = websocket.StatusGoingAway
	} else if code := api.CodeOf(cause); code.Retryable() || code == api.CodeLiveSetNotFound {
		status = websocket.StatusTryAgainLater
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = s.ws.Write(ctx, websocket.MessageText, []byte(`{"error":`+string(s.problemJSON(cause))+"}"))
	_ = s.ws.Close(status, "")
}
