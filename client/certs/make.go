package certs

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"os"
	"strings"
	"time"
)

// Pair is a certificate and its key, both PEM.
type Pair struct{ Cert, Key []byte }

// Save writes the certificate and its key to base.pem and base.key. Each file is replaced in one step,
// the key first: who reads them in between sees that they do not fit, and goes on with the old ones.
func (p Pair) Save(base string) error {
	for _, f := range []struct {
		name string
		data []byte
		mode os.FileMode
	}{{base + ".key", p.Key, 0o600}, {base + ".pem", p.Cert, 0o644}} {
		part := f.name + ".new"
		err := os.WriteFile(part, f.data, f.mode)
		if err == nil {
			err = os.Rename(part, f.name)
		}
		if err != nil {
			return fmt.Errorf("%s cannot be written: %w", f.name, errors.Unwrap(err))
		}
	}
	return nil
}

// early is how long before its making a certificate is valid: clocks differ.
const early = time.Hour

func cut(s, prefix string) (rest string, ok bool) {
	rest, ok = strings.CutPrefix(s, prefix)
	return rest, ok && rest != ""
}

// NewAuthority makes an authority that is valid for so long.
func NewAuthority(valid time.Duration) (Pair, error) {
	return sign(&x509.Certificate{
		Subject:               pkix.Name{CommonName: "idb authority"},
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true, IsCA: true, MaxPathLenZero: true,
	}, valid, nil)
}

// NewNode makes a node's certificate. hosts are its names and IP addresses, for clients that check
// them: those of other systems do, idb's do not need them.
func (authority Pair) NewNode(node string, hosts []string, valid time.Duration) (Pair, error) {
	c := authority.leaf(nodePart, node, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			c.IPAddresses = append(c.IPAddresses, ip)
		} else {
			c.DNSNames = append(c.DNSNames, h)
		}
	}
	return sign(c, valid, &authority)
}

// parse returns the first certificate, which may follow a key or a byte order mark.
func (p Pair) parse() (*x509.Certificate, error) {
	block, _ := pem.Decode(p.Cert[max(bytes.Index(p.Cert, []byte("-----BEGIN CERTIFICATE-----")), 0):])
	if block == nil || block.Type != "CERTIFICATE" {
		return nil, errors.New("not a PEM certificate")
	}
	return x509.ParseCertificate(block.Bytes)
}

// Hosts returns the host names and IP addresses of the certificate.
func (p Pair) Hosts() ([]string, error) {
	c, err := p.parse()
	if err != nil {
		return nil, err
	}
	hosts := c.DNSNames
	for _, ip := range c.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts, nil
}

// NewClient makes a client's certificate.
func (authority Pair) NewClient(name string, valid time.Duration) (Pair, error) {
	return sign(authority.leaf(clientPart, name, x509.ExtKeyUsageClientAuth), valid, &authority)
}

func (Pair) leaf(part, name string, usages ...x509.ExtKeyUsage) *x509.Certificate {
	return &x509.Certificate{
		Subject:     pkix.Name{CommonName: name},
		URIs:        []*url.URL{{Scheme: uriScheme, Opaque: part + name}},
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: usages,
	}
}

// sign completes a certificate and signs it by an authority; nil: by itself.
func sign(c *x509.Certificate, valid time.Duration, by *Pair) (Pair, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return Pair{}, err
	}
	if c.SerialNumber, err = rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127)); err != nil {
		return Pair{}, err
	}
	now := time.Now()
	c.NotBefore, c.NotAfter = now.Add(-early), now.Add(valid)
	parent, signer := c, any(key)
	if by != nil {
		authority, err := tls.X509KeyPair(by.Cert, by.Key)
		if err != nil {
			return Pair{}, fmt.Errorf("the certificate authority: %w", plain(err))
		}
		if parent, signer = authority.Leaf, authority.PrivateKey; !parent.IsCA {
			return Pair{}, errors.New("the CA certificate is not a certificate authority")
		}
		if c.NotAfter.After(parent.NotAfter) {
			c.NotAfter = parent.NotAfter
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, c, parent, &key.PublicKey, signer)
	if err != nil {
		return Pair{}, err
	}
	raw, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return Pair{}, err
	}
	return Pair{
		Cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		Key:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: raw}),
	}, nil
}
