package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
)

// Dialer connects to an address, host:port.
type Dialer func(ctx context.Context, addr string) (net.Conn, error)

// TCP is the Dialer without encryption.
func TCP(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

// Dial gives a Dialer that encrypts what another one connects. With orPlain it takes a server that
// does not encrypt as it is.
func (s *Store) Dial(dial Dialer, orPlain bool) Dialer {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		nc, err := dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			host = addr
		}
		c := tls.Client(newGathered(nc), s.clientConfig(host))
		err = c.HandshakeContext(ctx)
		if err == nil {
			return c, nil
		}
		_ = nc.Close()
		if !isPlain(err) {
			return nil, fmt.Errorf("TLS handshake with %s failed: %w", addr, explain(err))
		}
		if orPlain {
			return dial(ctx, addr)
		}
		return nil, fmt.Errorf("%s does not use TLS (connect without certificates, or start the node with --tls-cert)", addr)
	}
}

// isPlain says that a handshake failed because the server does not know TLS. It takes the
// handshake for a frame that is far too long, and may hang up without a word.
func isPlain(err error) bool {
	var record tls.RecordHeaderError
	return errors.As(err, &record) || errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
}

// explain says what to do about a certificate.
func explain(err error) error {
	var unknown x509.UnknownAuthorityError
	var expired x509.CertificateInvalidError
	switch {
	case errors.As(err, &unknown):
		return errors.New("its certificate is signed by an unknown certificate authority (set tls_ca or IDB_TLS_CA to the cluster's CA certificate)")
	case errors.As(err, &expired) && expired.Reason == x509.Expired:
		return fmt.Errorf("its certificate has expired or is not yet valid: %w", err)
	}
	return plain(err)
}

func (s *Store) clientConfig(host string) *tls.Config {
	now := s.content()
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: now.own, ServerName: host,
		// VerifyConnection does what is skipped, and takes a node by its name too.
		InsecureSkipVerify: true,
		VerifyConnection: func(c tls.ConnectionState) error {
			return verifyServer(&c, now.pool, host)
		},
	}
}

func verifyServer(c *tls.ConnectionState, pool *x509.CertPool, host string) error {
	leaf, others := c.PeerCertificates[0], x509.NewCertPool()
	for _, other := range c.PeerCertificates[1:] {
		others.AddCert(other)
	}
	if _, err := leaf.Verify(x509.VerifyOptions{Roots: pool, Intermediates: others, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}); err != nil {
		return err
	}
	if pool != nil && identityOf(leaf).Node != "" {
		return nil
	}
	return leaf.VerifyHostname(host)
}
