package node

import (
	"strings"

	"github.com/impossibledb/idb/router/engine"
)

// connections lists the open connections on the native and MongoDB protocols, without the nodes' own.
func (n *Node) connections() (all []engine.Connection) {
	if !n.portsOpen.Load() {
		return nil
	}
	if n.mongo != nil {
		all = n.mongo.Connections()
	}
	for _, c := range n.clients.Clients() {
		caller := c.Identity.(*engine.Session).Principal()
		user := n.engine.Auth.ScopeOf(caller).User()
		program := caller.Client()
		// Nodes do not log in to a cluster without users, so only the name identifies them there.
		if caller.IsNode() || user == "" && strings.HasPrefix(program, ownName) {
			continue
		}
		all = append(all, engine.Connection{User: user, Protocol: "native", Program: program, Address: c.Remote})
	}
	return all
}
