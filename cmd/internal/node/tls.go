package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/placement"
)

// TLS says how a node encrypts its connections, on all its ports.
type TLS struct {
	certs.Files
	// Mode says whether plain connections are taken. Empty: none if there is a certificate,
	// else all are plain.
	Mode TLSMode
	// Clients says which certificates clients have to show. Empty: none.
	Clients TLSClients
	// MinVersion is the oldest protocol version that the node accepts: "1.2" or "1.3". Empty means 1.3.
	// Nodes and idb's own clients always use 1.3.
	MinVersion string

	store  *certs.Store       // nil: TLS is off
	places *placement.Service // knows the revoked certificates; set before clients are served
}

// TLSMode is a step on the way of a cluster from plain to encrypted connections.
type TLSMode string

// Modes.
const (
	TLSOff     TLSMode = "off"     // all connections are plain
	TLSAccept  TLSMode = "accept"  // a node takes both, and encrypts what others can decrypt
	TLSRequire TLSMode = "require" // plain connections are refused
)

// TLSClients says who may connect as a client.
type TLSClients string

// Clients that may connect.
const (
	TLSAnybody   TLSClients = "anybody"
	TLSCertified TLSClients = "certified" // who has a certificate of the cluster's authority
)

func (t TLS) mode() TLSMode {
	switch {
	case t.Mode != "":
		return t.Mode
	case t.Cert != "":
		return TLSRequire
	}
	return TLSOff
}

func (t TLS) validate() error {
	if t.MinVersion != "" && t.MinVersion != "1.2" && t.MinVersion != "1.3" {
		return fmt.Errorf("--tls-min-version %q: choose 1.2 or 1.3", t.MinVersion)
	}
	switch t.mode() {
	case TLSOff:
		if t.Mode == "" && t.Clients == TLSCertified {
			return errors.New("--tls-clients certified needs TLS (set --tls-cert, --tls-key and --tls-ca too)")
		}
		if t.Mode == "" && t.MinVersion != "" {
			return errors.New("--tls-min-version needs TLS (set --tls-cert, --tls-key and --tls-ca too)")
		}
		return nil
	case TLSAccept, TLSRequire:
	default:
		return fmt.Errorf("--tls %q: choose off, accept or require", t.Mode)
	}
	if t.Cert == "" || t.Key == "" || t.CA == "" {
		return errors.New("TLS needs the node's certificate, its key and the cluster's CA certificate: set --tls-cert, --tls-key and --tls-ca (create them with idb cert)")
	}
	if t.Clients != "" && t.Clients != TLSAnybody && t.Clients != TLSCertified {
		return fmt.Errorf("--tls-clients %q: choose anybody or certified", t.Clients)
	}
	return nil
}

// encrypt has the node's ports and its connections to others encrypted.
func (c *Config) encrypt() error {
	if c.TLS.mode() == TLSOff {
		return nil
	}
	store, err := certs.Open(c.TLS.Files)
	if err != nil {
		return err
	}
	if own := store.Own(); own.Node != c.ID {
		return fmt.Errorf("%s is not the certificate of node %s: it should have the URI idb:node:%[2]s, but identifies %s (create one with idb cert node %[2]s)", c.TLS.Cert, c.ID, own)
	}
	c.TLS.store = store
	store.Pin()
	if c.TLS.MinVersion == "1.2" {
		store.AllowTLS12()
	}
	listen := c.Listen
	c.Listen = func(addr string) (net.Listener, error) {
		l, err := listen(addr)
		if err != nil {
			return nil, err
		}
		return store.Listen(l), nil
	}
	c.plainDial = c.Dial
	c.Dial = store.Dial(c.Dial, c.TLS.mode() == TLSAccept)
	return nil
}

// logReloads logs when changed certificate files are put to use, or cannot be.
func (t TLS) logReloads(log hclog.Logger) {
	if t.store == nil {
		return
	}
	t.store.OnReload(func(err error) {
		if err != nil {
			log.Error("certificate reload failed; the previous certificates stay in use", "error", err)
			return
		}
		log.Info("certificates reloaded", "cert", t.Cert)
	})
}

// problems reports certificate files that the node cannot use.
func (t TLS) problems() []api.NodeProblem {
	if t.store == nil {
		return nil
	}
	err := t.store.Err()
	if err == nil {
		return nil
	}
	return []api.NodeProblem{{Kind: api.ProblemCertificate, Text: fmt.Sprintf("reload failed, and the previous certificates stay in use: %v (fix the files before the node restarts)", err)}}
}

// admitNode refuses a connection between nodes whose certificate is not the other node's.
func (t TLS) admitNode(nc net.Conn, node placement.NodeID) error {
	if t.mode() == TLSOff {
		return nil
	}
	who, encrypted := certs.Of(nc)
	switch {
	case !encrypted && t.mode() == TLSAccept:
		return nil
	case !encrypted:
		return fmt.Errorf("node %s does not use TLS, which this node requires (start it with --tls-cert)", node)
	case who.Node != string(node):
		return fmt.Errorf("a peer claims to be node %s, but its certificate identifies %s (create one with idb cert node %[1]s)", node, who)
	}
	return nil
}

// admitClient refuses a client that does not show what this node demands.
func (t TLS) admitClient(nc net.Conn) *api.Error {
	if serial := certs.ClientSerial(nc); serial != "" && t.places != nil && t.places.View().IsRevoked(serial) {
		return api.Refuse(api.CodeNotTrusted, "the client certificate with the serial number %s is revoked (create a new one with idb cert client)", serial)
	}
	if t.mode() != TLSRequire {
		return nil
	}
	who, encrypted := certs.Of(nc)
	switch {
	case !encrypted:
		return &api.Error{Code: api.CodeNotTrusted, Message: "this node requires TLS (set IDB_TLS_CA, or tls_ca in the address, to the cluster's CA certificate)"}
	case t.Clients == TLSCertified && who == certs.Identity{}:
		return &api.Error{Code: api.CodeNotTrusted, Message: "this node requires a client certificate signed by the cluster's CA (create one with idb cert client, and set IDB_TLS_CERT and IDB_TLS_KEY)"}
	}
	return nil
}

// closeRevoked ends the connections of certificates when they are revoked, until ctx ends.
func (t TLS) closeRevoked(ctx context.Context) {
	for known := 0; t.store != nil; {
		v, err := t.places.WaitFor(ctx, func(v *placement.View) bool { return len(v.Revoked) != known })
		if err != nil {
			return
		}
		known = len(v.Revoked)
		t.store.CloseRevoked(v.IsRevoked)
	}
}

// admitHTTP refuses requests on connections that are not admitted. Who asks for the node's health
// needs no certificate: it is mostly a machine that has none.
func (t TLS) admitHTTP(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rules := t
		if r.URL.Path == "/healthz" || r.URL.Path == "/readyz" {
			rules.Clients = TLSAnybody
		}
		if c, ok := r.Context().Value(connKey{}).(net.Conn); ok {
			if no := rules.admitClient(c); no != nil {
				http.Error(w, no.Message, http.StatusForbidden)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// onlyHere says that only this machine reaches the addresses.
func onlyHere(addrs ...string) bool {
	for _, addr := range addrs {
		host, _, _ := net.SplitHostPort(addr)
		if ip := net.ParseIP(host); host != "localhost" && (ip == nil || !ip.IsLoopback()) {
			return false
		}
	}
	return true
}
