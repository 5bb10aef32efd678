package query

import (
	"bytes"
	"context"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Function computes a value from an array of arguments. It is safe for concurrent use. Its errors reach the
// caller of the evaluation unchanged.
type Function func(ctx context.Context, args doc.Raw) (doc.Raw, error)

// Functions are the functions of plugins, as one user can call them.
type Functions interface {
	// Bind checks the user's permission, and returns the function PLUGIN.FUNCTION.
	Bind(name string) (Function, error)
	// Token is a value that travels with a query to other nodes, for their Resolver. It may be nil.
	Token() doc.Raw
}

// Resolver finds the functions of a query that another node has bound.
type Resolver interface {
	Resolve(ctx context.Context, token doc.Raw, name string) (Function, error)
}

type resolverKey struct{}

// WithResolver returns the context in which to evaluate a query from another node. r may be nil.
func WithResolver(ctx context.Context, r Resolver) context.Context {
	return context.WithValue(ctx, resolverKey{}, r)
}

// Unresolved accepts any function, for a query that is only validated.
var Unresolved Functions = sentFunctions(nil)

// sentFunctions are those of a token. Each is resolved at its first call.
type sentFunctions doc.Raw

func (s sentFunctions) Token() doc.Raw { return doc.Raw(s) }

func (s sentFunctions) Bind(name string) (Function, error) {
	var resolved atomic.Pointer[Function]
	return func(ctx context.Context, args doc.Raw) (doc.Raw, error) {
		if f := resolved.Load(); f != nil {
			return (*f)(ctx, args)
		}
		r, _ := ctx.Value(resolverKey{}).(Resolver)
		if r == nil {
			return nil, api.Refuse(api.CodeBadQuery, noPlugins)
		}
		f, err := r.Resolve(ctx, doc.Raw(s), name)
		if err != nil {
			return nil, err
		}
		resolved.Store(&f)
		return f(ctx, args)
	}, nil
}

const noPlugins = "$plugin can be used only in finds, pipelines, views and writes by filter"

// token returns the token for a part of a query, or nil if that calls no function.
func (o *Options) token(raw doc.Raw) doc.Raw {
	if o.Functions == nil || !bytes.Contains(raw, []byte("$plugin")) {
		return nil
	}
	return o.Functions.Token()
}

func init() {
	register([]operator{{name: "$plugin", varies: true, parse: parsePlugin, run: runPlugin}})
}

// parsePlugin reads {name: "PLUGIN.FUNCTION", args: [EXPRESSION, …]}.
func parsePlugin(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	if p.Functions == nil {
		return nil, at.bad(codeUnknownOperator, noPlugins)
	}
	x, err := p.named(at, v, depth, parameters{codeFailedToParse, codeFailedToParse, []parameter{{name: "name", missing: codeFailedToParse}, {name: "args"}}})
	if err != nil {
		return nil, err
	}
	name, isText := x.args[0].value.Str()
	if !isText || !x.args[0].isConstant() {
		return nil, at.field("name").bad(codeFailedToParse, "the name must be a constant string: PLUGIN.FUNCTION")
	}
	if x.args = x.args[1:]; x.args[0] == nil {
		x.args[0] = constant(emptyArray)
	}
	x.extra, err = p.Functions.Bind(name)
	return x, err
}

func runPlugin(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if args[0].Kind() != doc.KindArray {
		return nil, x.at.failed(codeTypeMismatch, "the args of $plugin must be an array")
	}
	ctx := e.ctx
	if ctx == nil {
		ctx = context.Background()
	}
	v, err := x.extra.(Function)(ctx, args[0])
	e.charge(len(v))
	return v, err
}
