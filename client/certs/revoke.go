package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
)

// Client returns the name and the serial number of a client's certificate. The number is in lowercase
// hexadecimal.
func (p Pair) Client() (name, serial string, err error) {
	c, err := p.parse()
	if err != nil {
		return "", "", err
	}
	if serial = clientSerial(c); serial == "" || c.IsCA {
		return "", "", errors.New("not a client certificate: it belongs to a node or a certificate authority")
	}
	return identityOf(c).Client, serial, nil
}

// clientSerial is empty for a node's certificate, which cannot be revoked.
func clientSerial(c *x509.Certificate) string {
	if who := identityOf(c); who.Node != "" && who.Client == "" {
		return ""
	}
	return c.SerialNumber.Text(16)
}

// ClientSerial returns the serial number of the client certificate at the other end of a connection, if it
// has one. A connection that Listen has accepted has been read from before.
func ClientSerial(nc net.Conn) string { return serialOf(tlsOf(nc)) }

func serialOf(c *tls.Conn) string {
	if c != nil {
		if chain := c.ConnectionState().PeerCertificates; len(chain) > 0 {
			return clientSerial(chain[0])
		}
	}
	return ""
}

// CloseRevoked closes the accepted connections whose client certificates are revoked.
func (s *Store) CloseRevoked(revoked func(serial string) bool) {
	s.clients.Range(func(c, serial any) bool {
		if revoked(serial.(string)) {
			_ = c.(*accepted).Close() // its reader gets the error
		}
		return true
	})
}

// track records a connection after its handshake, until it is closed.
func (c *accepted) track() {
	if serial := serialOf(c.secure); serial != "" {
		c.store.clients.Store(c, serial)
	}
	if c.closed.Load() {
		c.store.clients.Delete(c)
	}
}

func (c *accepted) Close() error {
	c.closed.Store(true)
	c.store.clients.Delete(c)
	return c.Conn.Close()
}
