package httpapi

import (
	"context"
	"errors"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine/auth"
)

// withClient adapts a handler of an operation that the Go client composes of several requests. Each of them is
// authorized as the caller's.
func withClient[In, Out any](handle func(context.Context, *call, *client.DB, *In) (*Out, error)) func(context.Context, *call, *In) (*Out, error) {
	return func(ctx context.Context, c *call, in *In) (*Out, error) {
		db, err := c.server.o.Connect(c.server.o.Engine.Auth.WithUser(auth.Itself(ctx), c.session.Principal()))
		var out *Out
		if err == nil {
			out, err = handle(ctx, c, db, in)
		}
		if e, ok := errors.AsType[*client.Error](err); ok {
			return nil, &api.Error{Code: e.Code, Message: err.Error(), Validation: e.Validation}
		}
		return out, err
	}
}
