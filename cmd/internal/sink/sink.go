package sink

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/impossibledb/idb/router/feature/cdc"
)

// attemptTimeout bounds one connection attempt or request.
const attemptTimeout = 15 * time.Second

type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// Open validates the definition of a sink and returns its destination, which connects on first use.
// getenv has the endpoint and the credentials of buckets.
func Open(c cdc.SinkConfig, getenv func(string) string) (cdc.Destination, error) {
	return open(c, getenv, newDialer(c.AllowLinkLocal).DialContext)
}

// Dial connects as a sink does by default: to any address but a link-local one.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return newDialer(false).DialContext(ctx, network, address)
}

// open is Open with the function that makes every connection.
func open(c cdc.SinkConfig, getenv func(string) string, dial dialFunc) (cdc.Destination, error) {
	switch scheme, _, _ := strings.Cut(c.Destination, "://"); {
	case scheme == "http" || scheme == "https":
		return openWebhook(c, dial)
	case scheme == "kafka":
		return openKafka(c, dial)
	case scheme == "s3" || filepath.IsAbs(c.Destination):
		return openFiles(c, getenv, dial)
	}
	return nil, errors.New("the destination must be an http or https URL, kafka://BROKER/TOPIC, s3://BUCKET/FOLDER or an absolute path")
}

// checkOptions rejects the formats and options that a kind of destination does not support, and sets the
// default format, which is the first.
func checkOptions(c *cdc.SinkConfig, kind string, formats []string, supported ...string) error {
	c.Format = cmp.Or(c.Format, formats[0])
	if !slices.Contains(formats, c.Format) {
		return fmt.Errorf("the format of %s must be %s, not %.40q", kind, strings.Join(formats, " or "), c.Format)
	}
	options := []struct {
		name string
		set  bool
	}{
		{"secret", c.Secret != ""}, {"header", len(c.Headers) > 0}, {"TLS", c.TLS}, {"CA", c.CA != ""},
		{"SASL", c.SASL != "" || c.User != ""}, {"flush", c.FlushSeconds != 0},
	}
	for _, o := range options {
		if o.set && !slices.Contains(supported, o.name) {
			return fmt.Errorf("the %s option does not apply to %s", o.name, kind)
		}
	}
	return nil
}

func tlsConfig(ca string) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM([]byte(ca)) {
			return nil, errors.New("the CA has no certificate in PEM format")
		}
	}
	return config, nil
}

// newDialer returns a dialer that checks each address after the name has been resolved, and before it sends
// a packet. So neither DNS nor a Kafka broker's metadata can lead to a link-local address.
func newDialer(allowLinkLocal bool) *net.Dialer {
	d := &net.Dialer{Timeout: attemptTimeout}
	if !allowLinkLocal {
		d.Control = func(_, address string, _ syscall.RawConn) error { return checkAddress(address) }
	}
	return d
}

var (
	// nat64 addresses end with an IPv4 address, to which a gateway forwards.
	nat64 = netip.MustParsePrefix("64:ff9b::/96")
	// metadataServices are those of cloud providers that are outside the link-local ranges.
	metadataServices = []netip.Addr{
		netip.MustParseAddr("fd00:ec2::254"), netip.MustParseAddr("fd20:ce::254"), netip.MustParseAddr("100.100.100.200"),
	}
)

// checkAddress rejects an IP address and port that is link-local, where clouds serve a machine's credentials.
func checkAddress(address string) error {
	parsed, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	return checkIP(parsed.Addr())
}

func checkIP(ip netip.Addr) error {
	if ip = ip.WithZone("").Unmap(); nat64.Contains(ip) {
		ip = netip.AddrFrom4([4]byte(ip.AsSlice()[12:]))
	}
	if ip.IsLinkLocalUnicast() || ip.IsLinkLocalMulticast() || slices.Contains(metadataServices, ip) {
		return fmt.Errorf("%s is a link-local or metadata address (permit it with --allow-link-local)", ip)
	}
	return nil
}

// checkHost rejects at once a host that the dialer would reject later. It resolves no name.
func checkHost(c *cdc.SinkConfig, host string) error {
	if ip, err := netip.ParseAddr(host); err == nil && !c.AllowLinkLocal {
		return checkIP(ip)
	}
	return nil
}
