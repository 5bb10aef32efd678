package engine

import (
	"context"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
)

// Operation runs one kind of request of the native protocol in a session.
type Operation struct {
	Kind  api.Kind
	Class Class
	// Need is the permission that a request needs. The kinds of package api have theirs there, and leave it zero.
	// With the scope OnCollection, the request must be an auth.OfCollection.
	Need api.Need

	NewRequest func() api.Message // nil: the request is empty
	// Run sends the parts of a stream, and returns the last one; nil is an empty response.
	Run func(ctx context.Context, s *Session, req api.Message, send router.Send) (api.Message, *api.Error)
}

// Class says how access policies and the limits of users treat an operation.
type Class int

// The classes.
const (
	// Ordinary is denied to a user whom a policy restricts in a collection on which it needs a permission.
	Ordinary Class = iota + 1
	// PolicyAware applies access policies itself.
	PolicyAware
	// Unlimited is Ordinary, but does not count against its user's limits: it keeps a connection working,
	// releases resources, or has its own rules.
	Unlimited
)

// Operation returns the operation of a kind of request.
func (r *Engine) Operation(kind api.Kind) (Operation, bool) {
	op, ok := r.operations[kind]
	return op, ok
}

func (r *Engine) addOperation(op Operation) error {
	if released, ok := api.NeedOf(op.Kind); ok {
		op.Need = released
	}
	switch _, taken := r.operations[op.Kind]; {
	case op.Class == 0 || op.Need.Scope == 0 || op.Run == nil:
		return fmt.Errorf("operation %d needs Class, Need and Run", op.Kind)
	case taken:
		return fmt.Errorf("operation %d is registered twice", op.Kind)
	case op.Need.Scope == api.OnCollection && (op.NewRequest == nil || !auth.NamesCollections(op.NewRequest())):
		return fmt.Errorf("operation %d needs a permission on a collection, but its request names none", op.Kind)
	}
	r.operations[op.Kind] = op
	r.Auth.Declare(op.Kind, op.Need, op.Class == PolicyAware)
	return nil
}

// pointer is a pointer to a message of type M.
type pointer[M any] interface {
	*M
	api.Message
}

// Serve returns the operation that checks the permissions for a request, audits it, and then calls do.
func Serve[M, A any, Q pointer[M], R pointer[A]](kind api.Kind, class Class, do func(context.Context, *Session, Q) (R, error)) Operation {
	return unary(kind, class, func(s *Session, ctx context.Context, req Q) (R, *api.Error) {
		return run(ctx, s, kind, req, func(ctx context.Context, req Q) (*A, *api.Error) {
			reply, err := do(ctx, s, req)
			if err != nil {
				return nil, s.toError(err)
			}
			return reply, nil
		})
	})
}

// Do runs an operation with one response in a session.
func Do[Reply api.Message](ctx context.Context, s *Session, kind api.Kind, req api.Message) (reply Reply, e *api.Error) {
	op, ok := s.e.Operation(kind)
	if !ok {
		return reply, api.Refuse(api.CodeUnsupported, "this node does not serve %s", kind)
	}
	response, e := op.Run(ctx, s, req, nil)
	if e != nil {
		return reply, e
	}
	return response.(Reply), nil
}

// guarded returns an Ordinary operation that runs do if the principal may send the request.
func guarded[M, A any, Q pointer[M], R pointer[A]](kind api.Kind, do func(context.Context, Q) (R, *api.Error)) Operation {
	return guardedAs(kind, Ordinary, func(ctx context.Context, _ *auth.Principal, req Q) (R, *api.Error) { return do(ctx, req) })
}

// guardedAs is guarded for an operation that depends on the principal.
func guardedAs[M, A any, Q pointer[M], R pointer[A]](kind api.Kind, class Class, do func(context.Context, *auth.Principal, Q) (R, *api.Error)) Operation {
	return unary(kind, class, func(s *Session, ctx context.Context, req Q) (R, *api.Error) {
		return run(ctx, s, kind, req, func(ctx context.Context, req Q) (*A, *api.Error) { return do(ctx, s.caller, req) })
	})
}

// unary returns the operation of a method with one response.
func unary[M any, Q pointer[M], A api.Message](kind api.Kind, class Class, method func(*Session, context.Context, Q) (A, *api.Error)) Operation {
	return streaming(kind, class, func(s *Session, ctx context.Context, req Q, _ router.Send) (A, *api.Error) {
		return method(s, ctx, req)
	})
}

// noResult returns the Unlimited operation of a method whose response is empty.
func noResult[M any, Q pointer[M]](kind api.Kind, method func(*Session, context.Context, Q) *api.Error) Operation {
	return unary(kind, Unlimited, func(s *Session, ctx context.Context, req Q) (api.Message, *api.Error) {
		return nil, method(s, ctx, req)
	})
}

// streaming returns the operation of a method whose response may have several parts.
func streaming[M any, Q pointer[M], A api.Message](kind api.Kind, class Class, method func(*Session, context.Context, Q, router.Send) (A, *api.Error)) Operation {
	return Operation{
		Kind: kind, Class: class, NewRequest: func() api.Message { return Q(new(M)) },
		Run: func(ctx context.Context, s *Session, req api.Message, send router.Send) (api.Message, *api.Error) {
			return method(s, ctx, req.(Q), send)
		},
	}
}
