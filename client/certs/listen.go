package certs

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Listen has a listener take encrypted connections, and others as they are. Who reads a
// connection asks Of whether it may be plain.
func (s *Store) Listen(l net.Listener) net.Listener { return &listener{l, s} }

type listener struct {
	net.Listener
	store *Store
}

func (l *listener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &accepted{Conn: nc, store: l.store}, nil
}

// accepted is a connection whose first bytes say whether it is encrypted. They are waited for by
// who reads or writes first, so that a silent client holds up nobody else.
type accepted struct {
	net.Conn
	store *Store

	once   sync.Once
	stream net.Conn  // what is read and written; valid after once
	secure *tls.Conn // nil: it is plain; valid after once
	err    error     // valid after once
	closed atomic.Bool
}

// handshake begins a TLS connection: a record of that kind, of any version. What else idb's ports
// take never begins like this: it would be a first message of more than 64 KiB.
var handshake = []byte{0x16, 0x03}

// handshakeTime is how long a client may take to agree on a key.
const handshakeTime = 10 * time.Second

func (c *accepted) begin() error {
	c.once.Do(func() {
		in := newGathered(c.Conn)
		c.stream = in
		var first []byte
		if first, c.err = in.buffer.Peek(3); c.err != nil {
			return
		}
		if !bytes.HasPrefix(first, handshake) || first[2] == 0 || first[2] > 4 {
			in.plain = true
			return
		}
		c.secure = tls.Server(c.stream, c.store.serverConfig())
		c.stream = c.secure
		late := time.AfterFunc(handshakeTime, func() { _ = c.Conn.Close() })
		c.err = c.secure.Handshake()
		late.Stop()
		c.track()
	})
	return c.err
}

// tls12Suites are the cipher suites of TLS 1.2 with forward secrecy and authenticated encryption.
var tls12Suites = []uint16{
	tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
	tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
}

func (s *Store) serverConfig() *tls.Config {
	now := s.content()
	c := &tls.Config{MinVersion: tls.VersionTLS13, Certificates: now.own, ClientCAs: now.pool, ClientAuth: tls.VerifyClientCertIfGiven}
	if s.tls12 {
		c.MinVersion, c.CipherSuites = tls.VersionTLS12, tls12Suites
	}
	return c
}

func (c *accepted) Read(p []byte) (int, error) {
	if err := c.begin(); err != nil {
		return 0, err
	}
	return c.stream.Read(p)
}

func (c *accepted) Write(p []byte) (int, error) {
	if err := c.begin(); err != nil {
		return 0, err
	}
	return c.stream.Write(p)
}

// NetConn returns the underlying connection, as tls.Conn does.
func (c *accepted) NetConn() net.Conn { return c.Conn }

// CloseWrite ends what is sent; the other side may go on.
func (c *accepted) CloseWrite() error {
	if err := c.begin(); err != nil {
		return err
	}
	if c.secure != nil {
		return c.secure.CloseWrite()
	}
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return net.ErrClosed
}

// gathered reads from a connection what is there at once. Package tls asks for one record at a time, and
// requests are small: a system call for each would cost more than the encryption.
type gathered struct {
	net.Conn
	buffer *bufio.Reader // nil: it is not needed any more
	plain  bool          // who reads the connection has a buffer
}

const gatherBytes = 4 << 10

func newGathered(nc net.Conn) *gathered {
	return &gathered{Conn: nc, buffer: bufio.NewReaderSize(nc, gatherBytes)}
}

// NetConn returns the underlying connection, as tls.Conn does.
func (g *gathered) NetConn() net.Conn { return g.Conn }

func (g *gathered) Read(p []byte) (int, error) {
	if g.plain && g.buffer != nil && g.buffer.Buffered() == 0 {
		g.buffer = nil
	}
	if g.buffer == nil {
		return g.Conn.Read(p)
	}
	return g.buffer.Read(p)
}

// Identity is whom a certificate names. Empty: nobody.
type Identity struct{ Node, Client string }

// String is for people.
func (i Identity) String() string {
	switch {
	case i.Node != "":
		return "node " + i.Node
	case i.Client != "":
		return "client " + i.Client
	}
	return "nobody"
}

// Of says whether a connection is encrypted, and whom the certificate at its other end names. A
// connection that Listen has accepted has been read from before.
func Of(nc net.Conn) (who Identity, encrypted bool) {
	c := tlsOf(nc)
	if c == nil {
		return Identity{}, false
	}
	if chain := c.ConnectionState().PeerCertificates; len(chain) > 0 {
		who = identityOf(chain[0])
	}
	return who, true
}

// tlsOf returns the TLS layer of a connection, or nil.
func tlsOf(nc net.Conn) *tls.Conn {
	for {
		switch c := nc.(type) {
		case *accepted:
			if c.begin() != nil {
				return nil
			}
			return c.secure
		case *tls.Conn:
			return c
		case interface{ NetConn() net.Conn }:
			nc = c.NetConn()
		default:
			return nil
		}
	}
}

// Private says that nobody on the network can read a connection: it is encrypted, or does not leave
// this machine.
func Private(nc net.Conn) bool {
	if _, encrypted := Of(nc); encrypted {
		return true
	}
	host, _, err := net.SplitHostPort(nc.RemoteAddr().String())
	ip := net.ParseIP(host)
	return err != nil || ip != nil && ip.IsLoopback() // without a port it is no network
}

const (
	uriScheme  = "idb"
	nodePart   = "node:"
	clientPart = "client:"
)

// identityOf reads whom a certificate names.
func identityOf(c *x509.Certificate) (who Identity) {
	for _, u := range c.URIs {
		if u.Scheme != uriScheme {
			continue
		}
		if name, ok := cut(u.Opaque, nodePart); ok {
			who.Node = name
		}
		if name, ok := cut(u.Opaque, clientPart); ok {
			who.Client = name
		}
	}
	return who
}

// Until is when the certificate at the other end of an encrypted connection ends; zero: there is none.
func Until(nc net.Conn) time.Time {
	if c, ok := nc.(*tls.Conn); ok {
		if chain := c.ConnectionState().PeerCertificates; len(chain) > 0 {
			return chain[0].NotAfter
		}
	}
	return time.Time{}
}
