package dashboard

import (
	"context"
	"net/http"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/assist"
)

// Options of a Dashboard. All are needed.
type Options struct {
	// Node is the name of the node that serves the pages.
	Node string
	// Version is the program's.
	Version string
	// Ports describes how clients connect to this node.
	Ports Ports
	// Who finds out who sends a request, and names him in the context that Connect gets. Its
	// error has an api.Code. Every operation passes through it.
	Who func(*http.Request) (ctx context.Context, user string, err error)
	// Connect gives a client of the cluster that has the rights of the context's user.
	Connect func(context.Context) (*client.DB, error)
	// Known says whether a host name that browsers send is one of the cluster's nodes.
	Known func(host string) bool
	// Model answers questions. Zero: there is none.
	Model assist.Endpoint
}

// Ports is what connection strings need besides the client addresses in the cluster's status.
type Ports struct {
	Mongo             string `json:"mongo"`             // HOST:PORT for MongoDB clients; empty if disabled
	TLS               bool   `json:"tls"`               // the node accepts TLS
	ClientCertificate bool   `json:"clientCertificate"` // the node requires one
}

// Dashboard is the handler of the pages.
type Dashboard struct {
	o   Options
	mux *http.ServeMux

	questions chan struct{} // a semaphore
}

// New makes one. It keeps nothing open.
func New(o Options) *Dashboard {
	d := &Dashboard{o: o, mux: http.NewServeMux(), questions: make(chan struct{}, maxQuestions)}
	d.mux.HandleFunc("GET /{$}", d.file)
	d.mux.HandleFunc("GET /ui/", d.file)
	d.mux.HandleFunc("POST /ui/api/{operation}", d.operate)
	d.mux.Handle("GET /docs", http.RedirectHandler("/docs/", http.StatusMovedPermanently))
	d.mux.HandleFunc("GET /docs/", d.documentation)
	return d
}

// ServeHTTP answers a request for a page, a file or an operation.
func (d *Dashboard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	protect(w.Header())
	d.mux.ServeHTTP(w, r)
}
