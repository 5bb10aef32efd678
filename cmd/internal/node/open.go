package node

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/placement"
)

// openFiles names secrets that others on this machine may read, and how to end it.
func (n *Node) openFiles() (open []string) {
	if n.dir.open != nil {
		open = append(open, fmt.Sprintf("other local users can read its data: %v (run chmod -R go= %s as the owner)", n.dir.open, n.cfg.DataDir))
	}
	for _, file := range []string{n.cfg.TLS.Key, n.cfg.BackupKeyFile, n.cfg.MasterKey.File, n.cfg.Model.KeyFile} {
		if info, err := os.Stat(file); file != "" && err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o077 != 0 {
			open = append(open, fmt.Sprintf("other local users can read the key in %s (chmod go= %[1]s)", file))
		}
	}
	return open
}

// openPorts says what strangers on the network can do at this node's ports, and how to end it.
func (n *Node) openPorts() (open []string) {
	if onlyHere(n.cfg.ClientAddr, n.cfg.PeerAddr) {
		return nil
	}
	if n.cfg.TLS.mode() != TLSRequire {
		open = append(open, "it accepts connections that are not encrypted (create certificates with idb cert, and start the node with --tls require)")
	}
	if v := n.places.View(); v.ClusterID != "" && len(v.Users) == 0 {
		open = append(open, "there are no users, so anyone who can reach its client port has full access (idb user create NAME --role admin)")
	}
	return open
}

// warnOpen logs at every start which ports are open, when the node knows whether there are users.
func (n *Node) warnOpen(ctx context.Context) {
	_, _ = n.places.WaitFor(ctx, func(v *placement.View) bool { return v.ClusterID != "" && n.places.Connected() })
	if ctx.Err() != nil {
		return
	}
	for _, text := range slices.Concat(n.openPorts(), n.openFiles()) {
		n.log.Warn("this node is not secured", "why", text)
	}
}

// admit refuses a client that does not show what this node, or the cluster, demands.
func (n *Node) admit(nc net.Conn) *api.Error {
	if _, own := nc.(insideConn); own {
		return nil
	}
	if no := n.cfg.TLS.admitClient(nc); no != nil {
		return no
	}
	if n.places.View().Settings.OpenPorts == api.OpenPortsRefused && !certs.Private(nc) {
		return &api.Error{Code: api.CodeNotTrusted, Message: "this cluster requires TLS (set its CA with IDB_TLS_CA or tls_ca in the address; idb cluster settings --open-ports allow permits plaintext)"}
	}
	return nil
}
