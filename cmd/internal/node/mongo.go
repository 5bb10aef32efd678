package node

import (
	"errors"
	"fmt"
	"net"

	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/router/mongo"
)

// serveMongo serves MongoDB's port, if it has an address.
func (n *Node) serveMongo() {
	if n.listeners.mongo == nil {
		return
	}
	log := n.log.Named("mongo")
	n.mongo = mongo.NewServer(mongo.Options{
		Engine: n.engine,
		Admit: func(nc net.Conn) error {
			if no := n.admit(nc); no != nil {
				return no
			}
			return nil
		},
		Unavailable: n.unavailable,
		Logins:      n.logins,
		Logger:      log,
		Version:     Version,
		MaxConns:    n.files.mongo,
		Running:     n.running,
		Observe:     n.metrics.observeMongo,
	})
	n.bg.Go(func() {
		if err := n.mongo.Serve(n.listeners.mongo); err != nil && !errors.Is(err, wire.ErrServerClosed) {
			n.die(fmt.Errorf("port for MongoDB's clients failed: %w", err))
		}
	})
}

// MongoAddr is where MongoDB's clients connect; empty: nowhere.
func (n *Node) MongoAddr() string {
	if n.listeners.mongo == nil {
		return ""
	}
	return n.listeners.mongo.Addr().String()
}

// portMongo is the door's label in metrics.
const portMongo = "mongo"

// commandAwaits says that a command may wait for news.
func commandAwaits(name string) bool {
	return name == "hello" || name == "isMaster" || name == "ismaster" || name == "getMore"
}

// observeMongo counts one answered command.
func (m *metrics) observeMongo(o mongo.Observation) {
	if !commandAwaits(o.Command) {
		m.load(o.Took)
	}
	known, ok := m.commands.Load(o.Command)
	if !ok {
		known, _ = m.commands.LoadOrStore(o.Command, m.ofKind(portMongo, o.Command))
	}
	c := known.(*kindMetrics)
	c.count(o.Took, o.BytesIn, o.BytesOut)
	if o.Code == 0 {
		c.ok.Inc()
		return
	}
	m.requests.WithLabelValues(portMongo, o.Command, mongo.CodeName(o.Code)).Inc()
}
