package httpapi

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/txn/session"
)

const (
	keyHeader   = "Idempotency-Key"
	maxKeyBytes = 255
)

// idempotent is embedded in the request of every mutation.
type idempotent struct {
	Key string `header:"Idempotency-Key" doc:"A unique text of at most 255 bytes. For an hour, a retry with it applies once and gets the first response."`
}

func (i idempotent) idempotencyKey() string { return i.Key }
func (idempotent) writes() bool             { return true }

// mutationRequest is a request that may change something.
type mutationRequest interface {
	idempotencyKey() string
	writes() bool
}

// mutation is endpoint for a route that honors Idempotency-Key. The handler makes its changes under the
// request ID of call.attempt, or with transact.
func mutation[In mutationRequest, Out any](pattern, id, summary string, handle func(context.Context, *call, *In) (*Out, error)) *route {
	r := endpoint(pattern, id, summary, handle)
	r.serve = func(ctx context.Context, c *call) error {
		if h := c.r.Header; h.Get(keyHeader) != "" {
			c.fingerprint = sha256.New()
			fmt.Fprintf(c.fingerprint, "%s %q %q %q\n", c.r.Method, c.r.URL.RequestURI(), h["If-Match"], h["If-None-Match"])
		}
		in, err := decodeRequest[In](ctx, c, r.request)
		if err != nil {
			return err
		}
		withoutKey := func(ctx context.Context) (err error) {
			c.attempt, err = c.session.NewAttempt(ctx, engine.Idempotency{Collection: c.r.PathValue("collection")})
			if err != nil {
				return err
			}
			out, err := handle(ctx, c, in)
			return respond(c, out, err)
		}
		key := (*in).idempotencyKey()
		switch {
		case !(*in).writes():
			c.fingerprint = nil // a read records no response
			return withoutKey(ctx)
		case key == "":
			return c.server.write(ctx, withoutKey)
		}
		return c.server.write(ctx, func(ctx context.Context) error {
			return c.mutate(ctx, key, func() ([]byte, error) { return encode(handle(ctx, c, in)) })
		})
	}
	return r
}

// mutate runs a handler unless an earlier attempt under the key has finished, and writes the response.
func (c *call) mutate(ctx context.Context, key string, handle func() ([]byte, error)) (err error) {
	if len(key) > maxKeyBytes {
		return badRequest("%s has more than %d bytes", keyHeader, maxKeyBytes)
	}
	request := engine.Idempotency{Key: key, Fingerprint: c.fingerprint.Sum(nil), Collection: c.r.PathValue("collection")}
	if c.attempt, err = c.session.NewAttempt(ctx, request); err != nil {
		return err
	}
	if c.attempt.Response != nil {
		c.w.Header().Set("Idempotent-Replayed", "true")
		return c.replay()
	}
	body, err := handle()
	if c.attempt.Response == nil && !c.unfinished && isFinal(err) {
		// A retry after a lost success finds it by the request ID. But a rejection must not be reported
		// while a concurrent attempt may still succeed.
		if lost := c.attempt.Finish(ctx, c.recorded(body, err)); lost != nil && err != nil {
			return lost
		}
	}
	switch {
	case c.attempt.Response != nil:
		return c.replay()
	case err == nil:
		c.send(jsonType, body)
	}
	return err
}

// isFinal reports whether every retry should get this outcome.
func isFinal(err error) bool {
	switch code := api.CodeOf(err); code {
	case api.CodeNotLoggedIn, api.CodeNotAllowed, api.CodeTxnConflict, api.CodeTxnAborted, api.CodeDiskFull, api.CodeQueryEnded, api.CodeTooManyRequests:
		return false
	default:
		return code < api.CodeNotLeader
	}
}

// recordedHead is the first line of a response as it is kept for retries. The body follows.
type recordedHead struct {
	Status         int
	Type           string
	ETag, Location string
	Token          uint64
	Reads          map[string]string // by collection: auth.Scope.ReadDigest
}

func (c *call) recorded(body []byte, err error) []byte {
	h := c.w.Header()
	head := recordedHead{Status: c.status, Type: jsonType, ETag: h.Get("ETag"), Location: h.Get("Location"), Token: c.token}
	if err != nil {
		p := c.problemOf(err)
		head = recordedHead{Status: p.Status, Type: problemType}
		body, _ = marshal(p)
	}
	head.Reads = map[string]string{}
	for _, name := range append(c.collections, c.r.PathValue("collection")) {
		head.Reads[name] = c.scope().ReadDigest(name)
	}
	line, _ := marshal(head) // strings and numbers
	return append(line, body...)
}

func (c *call) scope() auth.Scope { return c.server.o.Engine.Auth.ScopeOf(c.session.Principal()) }

// replay writes the response of the attempt that finished first.
func (c *call) replay() error {
	line, body, _ := bytes.Cut(c.attempt.Response, []byte("\n"))
	var head recordedHead
	if err := json.Unmarshal(line, &head); err != nil {
		return err
	}
	for name, digest := range head.Reads {
		if !c.scope().CoversDigest(digest, name) {
			return api.Refuse(api.CodeNotAllowed, "permission denied: an earlier attempt has finished this request, but the read permissions that its response needs have changed since")
		}
	}
	for name, value := range map[string]string{"ETag": head.ETag, "Location": head.Location} {
		if c.w.Header().Del(name); value != "" {
			c.w.Header().Set(name, value)
		}
	}
	c.status = head.Status
	c.observe(max(head.Token, c.attempt.Time))
	c.send(head.Type, body)
	return nil
}

// transact runs a mutation as one transaction. fn may run several times.
func transact[Out any](ctx context.Context, c *call, fn func(context.Context, *session.Tx) (*Out, error)) (out *Out, err error) {
	var last *session.Tx
	at, err := c.attempt.Transact(ctx, func(ctx context.Context, tx *session.Tx) (_ []byte, err error) {
		last = tx
		if out, err = fn(ctx, tx); err != nil || c.fingerprint == nil {
			return nil, err
		}
		body, err := encode(out, nil)
		return c.recorded(body, nil), err
	})
	if last != nil {
		c.cost.Add(last.Result().Cost)
	}
	c.observe(at)
	return out, err
}

// noContent is the response of a route that has none.
type noContent struct{}

func (c *call) noContent(e *api.Error) (*noContent, error) {
	if e != nil {
		return nil, e
	}
	c.status = http.StatusNoContent
	return nil, nil
}
