package node

import (
	"context"
	"math/rand/v2"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/cmd/internal/otlp"
	"github.com/impossibledb/idb/router"
)

// Traces says which requests are followed to the disk, and who hears of it.
type Traces struct {
	// To is the URL of a collector of OpenTelemetry that takes OTLP over HTTP. Empty: nobody traces.
	To string
	// Share is which part of the requests begins a trace although no client has asked for one, 0 to 1.
	Share float64
}

// span begins a span for a request. nil: it is not traced.
func (n *Node) span(f *wire.Frame, conn *wire.ConnInfo) *trace.Span {
	if f.Trace == nil && (conn.Peer || !recorded(f.Kind)) {
		return nil
	}
	parent, sampled := n.sample(f.Trace)
	if !sampled {
		return nil
	}
	attributes := []trace.Attribute{{Name: "idb.node", Value: string(n.self)}, {Name: "idb.request.bytes", Value: int64(len(f.Body))}}
	if !conn.Peer {
		attributes = append(attributes, trace.Attribute{Name: "idb.client", Value: conn.Hello.Client})
	}
	if name := api.CollectionOf(f.Kind, f.Body); name != "" {
		attributes = append(attributes, trace.Attribute{Name: "db.collection.name", Value: name})
	}
	return n.tracer.Start(parent, f.Kind.String(), attributes...)
}

// sample decides whether a request is traced. sent is the client's trace context, or nil.
func (n *Node) sample(sent *trace.Context) (parent trace.Context, sampled bool) {
	if sent != nil {
		return *sent, sent.Sampled
	}
	return parent, rand.Float64() < n.cfg.Traces.Share
}

// beginTrace begins the span of an HTTP request or a MongoDB command, and adds it to the context. The span is nil
// if the request is not traced.
func (n *Node) beginTrace(ctx context.Context, traceparent, name, collection string) (context.Context, *trace.Span) {
	var sent *trace.Context
	if c, ok := trace.Parse(traceparent); ok {
		sent = &c
	}
	parent, sampled := n.sample(sent)
	if !sampled {
		return ctx, nil
	}
	attributes := []trace.Attribute{{Name: "idb.node", Value: string(n.self)}}
	if collection != "" {
		attributes = append(attributes, trace.Attribute{Name: "db.collection.name", Value: strings.Clone(collection)})
	}
	span := n.tracer.Start(parent, strings.Clone(name), attributes...)
	return context.WithValue(ctx, trace.Key{}, span), span
}

// tracing is what servers call for each request; nil: nothing.
func (n *Node) tracing() func(*wire.Frame, *wire.ConnInfo) *trace.Span {
	if n.cfg.Traces.To == "" {
		return nil
	}
	return n.span
}

// protocolTracing is tracing for the HTTP API and MongoDB's port.
func (n *Node) protocolTracing() router.BeginTrace {
	if n.cfg.Traces.To == "" {
		return nil
	}
	return n.beginTrace
}

// sendTraces runs until ctx ends.
func (n *Node) sendTraces(ctx context.Context) {
	lost := 0
	e := otlp.Exporter{
		URL: n.cfg.Traces.To,
		Resource: []trace.Attribute{
			{Name: "service.name", Value: "idb"}, {Name: "service.instance.id", Value: string(n.self)}, {Name: "service.version", Value: Version},
		},
		Failed: func(err error, spans int) {
			if lost == 0 { // once is enough
				n.log.Warn("traces are lost", "error", err)
			}
			lost += spans
		},
	}
	e.Run(ctx, &n.tracer)
}
