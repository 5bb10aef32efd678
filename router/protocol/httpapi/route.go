package httpapi

import (
	"context"
	"net/http"
	"reflect"
	"slices"
	"strings"
)

// route is one operation of the API.
type route struct {
	method, path string // the path is a pattern of http.ServeMux
	id, summary  string // for the OpenAPI document
	request      *requestShape
	response     reflect.Type // nil: the handler writes the response, of mediaType
	mediaType    string
	statuses     []int // of success; empty: 200

	anonymous bool // the request is not authenticated, and call.session is nil
	streaming bool // Server.Drain cancels the handler's context
	readOnly  bool // the handler's context ends when the client leaves

	serve func(context.Context, *call) error
}

// routes is the table from which the server and the OpenAPI document are made.
func routes() []*route {
	return slices.Concat(
		documentRoutes(), queryRoutes(), writeRoutes(), collectionRoutes(), indexRoutes(), indexingRoutes(), changeRoutes(),
		streamRoutes(), viewRoutes(), consumerRoutes(), erasureRoutes(), linkRoutes(), policyRoutes(), insightRoutes(), pluginRoutes(),
		schemaRoutes(), branchRoutes(), migrationRoutes(),
		[]*route{
			rawEndpoint("GET /v1/openapi.json", "getOpenAPI", "This document", jsonType, serveOpenAPI).public(),
		},
		nativeRoutes(),
		liveRoutes(),
	)
}

// endpoint returns a route with a JSON response. In is decoded as requestShape describes. A nil response
// has no body.
func endpoint[In, Out any](pattern, id, summary string, handle func(context.Context, *call, *In) (*Out, error)) *route {
	r := rawEndpoint(pattern, id, summary, jsonType, func(ctx context.Context, c *call, in *In) error {
		out, err := handle(ctx, c, in)
		return respond(c, out, err)
	})
	r.response = reflect.TypeFor[Out]()
	return r
}

// rawEndpoint returns a route whose handler writes the response. An error becomes a problem response, so
// the handler returns nil once it has written anything. If In has no fields in the body, the handler may
// read the body itself.
func rawEndpoint[In any](pattern, id, summary, mediaType string, handle func(context.Context, *call, *In) error) *route {
	method, path, _ := strings.Cut(pattern, " ")
	shape := newRequestShape(reflect.TypeFor[In](), method != http.MethodGet && method != http.MethodDelete)
	r := &route{method: method, path: path, id: id, summary: summary, request: shape, mediaType: mediaType}
	r.readOnly = method == http.MethodGet
	r.serve = func(ctx context.Context, c *call) error {
		in, err := decodeRequest[In](ctx, c, shape)
		if err != nil {
			return err
		}
		if r.readOnly || r.streaming {
			return handle(ctx, c, in)
		}
		return c.server.write(ctx, func(ctx context.Context) error { return handle(ctx, c, in) })
	}
	return r
}

// reads marks a route whose method is not GET, but which has no work to finish if the client leaves.
func (r *route) reads() *route {
	r.readOnly = true
	return r
}

// public makes the route skip authentication.
func (r *route) public() *route {
	r.anonymous = true
	return r
}

// streams marks a route that may run without end.
func (r *route) streams() *route {
	r.streaming = true
	return r
}

// returns lists the statuses of success, which the handler sets in call.status.
func (r *route) returns(statuses ...int) *route {
	r.statuses = statuses
	return r
}
