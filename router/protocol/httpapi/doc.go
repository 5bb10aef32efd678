// Package httpapi serves the JSON API under /v1 on a node's HTTP port (docs/http.md).
//
// A route decodes its request, calls an engine.Session and encodes the result. It checks no permission
// and knows nothing of shards. Each route declares its request and response as structs, from which both
// the decoder and the OpenAPI document are derived.
//
// Life of a request: the origin check, the route, authentication, decode, the handler, and then a JSON
// response or an RFC 9457 problem. Either carries a commit token.
package httpapi
