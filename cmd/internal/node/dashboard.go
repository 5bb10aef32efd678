package node

import (
	"context"
	"net"
	"net/http"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/dashboard"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/protocol/web"
)

// dashboard makes the pages of the HTTP port. They are a client of this node's own client port.
func (n *Node) dashboard(gate *web.Gate) http.Handler {
	return dashboard.New(dashboard.Options{
		Node: n.cfg.ID, Version: Version, Ports: n.dashboardPorts(),
		Who: func(r *http.Request) (context.Context, string, error) {
			c, err := gate.Caller(r)
			switch {
			case err != nil:
				return nil, "", api.Refuse(api.CodeNotLoggedIn, "%v", err)
			case !c.Open && c.User == "":
				return nil, "", api.Refuse(api.CodeNotLoggedIn, "authentication required: log in as a user")
			}
			return auth.Via(c.As(r.Context()), "http", r.RemoteAddr), c.User, nil
		},
		Connect: n.own.get,
		Known:   n.knownHost,
		Model:   n.cfg.Model,
	})
}

// dashboardPorts describes this node's ports for connection strings.
func (n *Node) dashboardPorts() dashboard.Ports {
	ports := dashboard.Ports{Mongo: n.MongoAddr(), TLS: n.cfg.TLS.mode() != TLSOff, ClientCertificate: n.cfg.TLS.Clients == "certified"}
	// A wildcard address cannot be dialed, so the host is the one that clients are told.
	if host, port, err := net.SplitHostPort(ports.Mongo); err == nil && net.ParseIP(host).IsUnspecified() {
		host, _, _ = net.SplitHostPort(n.info().ClientAddr)
		ports.Mongo = net.JoinHostPort(host, port)
	}
	return ports
}

// DashboardURL is where browsers find the cluster.
func (d *Dev) DashboardURL() string {
	n := d.nodes[0]
	if n.cfg.TLS.mode() == TLSOff {
		return "http://" + n.HTTPAddr() + "/"
	}
	return "https://" + n.HTTPAddr() + "/"
}

// knownHost says whether one of the cluster's nodes has told that its HTTP port is at a host.
func (n *Node) knownHost(host string) bool {
	is := func(addr string) bool {
		h, _, err := net.SplitHostPort(addr)
		return err == nil && h == host
	}
	if is(n.info().HTTPAddr) {
		return true
	}
	return slices.ContainsFunc(n.places.View().Nodes, func(other placement.Node) bool { return is(other.HTTPAddr) })
}
