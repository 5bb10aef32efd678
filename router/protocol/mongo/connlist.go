package mongo

import "github.com/impossibledb/idb/router/engine"

// Connections lists the open connections that have sent a command.
func (s *Server) Connections() (all []engine.Connection) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		if listed := c.listed.Load(); listed != nil {
			all = append(all, *listed)
		}
	}
	return all
}

// publish updates the connection's entry in Connections, if a command has changed it.
func (c *conn) publish() {
	listed := c.listed.Load()
	if listed == nil || listed.User != c.who.User || listed.Program != c.app {
		c.listed.Store(&engine.Connection{User: c.who.User, Protocol: "mongodb", Program: c.app, Address: c.at})
	}
}
