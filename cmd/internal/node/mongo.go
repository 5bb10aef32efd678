package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/mongo"
	"github.com/impossibledb/idb/txn/hlc"
)

// serveMongo opens the door for MongoDB's clients, if it has an address. It is a client
// of this node's own client port, and learns of the other nodes there.
func (n *Node) serveMongo() {
	if n.listeners.mongo == nil {
		return
	}
	log := n.log.Named("mongo")
	n.mongo = mongo.NewServer(mongo.Options{
		Connect: n.own.get,
		GetHere: n.getHere,
		Admit: func(nc net.Conn) error {
			if no := n.admit(nc); no != nil {
				return no
			}
			return nil
		},
		Logins:    n.logins,
		Logger:    log,
		Version:   Version,
		MaxConns:  n.files.mongo,
		Pipelines: n.pipelines,
		Running:   n.running,
		Dir:       filepath.Join(n.cfg.DataDir, dirScratch),
		Observe:   n.metrics.observeMongo,
	})
	n.bg.Go(func() {
		if err := n.mongo.Serve(n.listeners.mongo); err != nil && !errors.Is(err, wire.ErrServerClosed) {
			n.die(fmt.Errorf("port for MongoDB's clients failed: %w", err))
		}
	})
}

// getHere reads a document for the door without a request, unless somebody records or traces requests.
func (n *Node) getHere(ctx context.Context, who *router.Identity, collection, id string, found func(api.Document)) hlc.Timestamp {
	if n.clients.Recording() || n.cfg.Traces.To != "" {
		return 0
	}
	return n.router.GetHere(ctx, who, collection, id, found)
}

// MongoAddr is where MongoDB's clients connect; empty: nowhere.
func (n *Node) MongoAddr() string {
	if n.listeners.mongo == nil {
		return ""
	}
	return n.listeners.mongo.Addr().String()
}

// observeMongo counts one answered command.
func (m *metrics) observeMongo(o mongo.Observation) {
	const port = "mongo"
	outcome := "ok"
	if o.Code != 0 {
		outcome = mongo.CodeName(o.Code)
	}
	if o.Command != "hello" && o.Command != "isMaster" && o.Command != "ismaster" && o.Command != "getMore" { // these may await news
		m.load(o.Took)
	}
	m.requests.WithLabelValues(port, o.Command, outcome).Inc()
	m.seconds.WithLabelValues(port, o.Command).Observe(o.Took.Seconds())
	m.bytes.WithLabelValues(port, o.Command, "in").Add(float64(o.BytesIn))
	m.bytes.WithLabelValues(port, o.Command, "out").Add(float64(o.BytesOut))
}
