package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"
)

// Files name the certificate files of one party, all PEM.
type Files struct {
	// CA has the authority that signs the others' certificates. Empty: what the system trusts.
	CA string
	// Cert and Key are this party's own. Empty: it shows none.
	Cert, Key string
}

// None says that no file is named.
func (f Files) None() bool { return f == Files{} }

// Store keeps what the files say. It is safe for concurrent use.
type Store struct {
	files  Files
	tls12  bool
	pinned bool
	// clients maps the accepted connections that have a client certificate to its serial number.
	clients *sync.Map

	mu     sync.Mutex
	seen   [3]fs.FileInfo // guarded by mu; of the files when they were read
	now    *content       // guarded by mu
	failed error          // guarded by mu; of the last reload
	report *func(error)   // guarded by mu; a pointer keeps Store comparable
}

// content is what the files say. It is never changed.
type content struct {
	pool *x509.CertPool // nil: the system's
	own  []tls.Certificate
}

// Open reads the files.
func Open(f Files) (*Store, error) {
	if (f.Cert == "") != (f.Key == "") {
		return nil, errors.New("a certificate needs its key: specify both files")
	}
	s := &Store{files: f, now: &content{}, clients: new(sync.Map)}
	return s, s.reload()
}

// Trusting returns a store without a certificate of its own, which trusts the CAs in a PEM text. Empty: those
// of the system.
func Trusting(pem string) (*Store, error) {
	s := &Store{now: &content{}, clients: new(sync.Map)}
	if pem == "" {
		return s, nil
	}
	s.now.pool = x509.NewCertPool()
	if !s.now.pool.AppendCertsFromPEM([]byte(pem)) {
		return nil, errors.New("the CA text has no certificate (it should be PEM: -----BEGIN CERTIFICATE-----)")
	}
	return s, nil
}

// Presenting is Trusting with a client certificate and its key, both in PEM. Empty: none.
func Presenting(ca, cert, key string) (*Store, error) {
	s, err := Trusting(ca)
	if err != nil || cert == "" && key == "" {
		return s, err
	}
	own, err := tls.X509KeyPair([]byte(cert), []byte(key))
	if err != nil {
		return nil, fmt.Errorf("the client certificate and its key: %w", plain(err))
	}
	s.now.own = append(s.now.own, own)
	return s, nil
}

// Own is whom this party's certificate names.
func (s *Store) Own() Identity {
	if own := s.content().own; len(own) > 0 {
		return identityOf(own[0].Leaf)
	}
	return Identity{}
}

// AllowTLS12 makes listeners accept TLS 1.2 as well as 1.3. Call it before Listen.
func (s *Store) AllowTLS12() { s.tls12 = true }

// Pin makes reloads reject a certificate of another identity, or one that is not valid now. Call it before
// the Store is used.
func (s *Store) Pin() { s.pinned = true }

// OnReload sets a function that is called with the error of a failed reload, once for each distinct error,
// and with nil after a successful one. It must not use the Store.
func (s *Store) OnReload(report func(error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.report = &report
}

// Err reloads files that have changed, and returns why they are not in use, or nil if they are.
func (s *Store) Err() error {
	s.content()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failed
}

// content gives what the files say now. While they cannot be used, in the middle of a renewal
// perhaps, the previous content stays in use.
func (s *Store) content() *content {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed := s.failed != nil
	for i, name := range s.names() {
		if name != "" && !changed {
			info, err := os.Stat(name)
			changed = err != nil || !same(info, s.seen[i])
		}
	}
	if changed {
		before := s.failed
		s.failed = s.reloadLocked()
		if repeated := before != nil && s.failed != nil && before.Error() == s.failed.Error(); s.report != nil && !repeated {
			(*s.report)(s.failed)
		}
	}
	return s.now
}

func (s *Store) names() [3]string { return [3]string{s.files.CA, s.files.Cert, s.files.Key} }

func same(a, b fs.FileInfo) bool {
	return b != nil && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime()) && os.SameFile(a, b)
}

func (s *Store) reload() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reloadLocked()
}

func (s *Store) reloadLocked() error {
	var seen [3]fs.FileInfo
	var data [3][]byte
	for i, name := range s.names() {
		if name == "" {
			continue
		}
		info, err := os.Stat(name)
		if err == nil {
			data[i], err = os.ReadFile(name)
		}
		if err != nil {
			return fmt.Errorf("certificate file: %w", err)
		}
		seen[i] = info
	}
	now := &content{}
	if s.files.CA != "" {
		now.pool = x509.NewCertPool()
		if !now.pool.AppendCertsFromPEM(data[0]) {
			return fmt.Errorf("%s has no certificate (it should be PEM: -----BEGIN CERTIFICATE-----)", s.files.CA)
		}
	}
	if s.files.Cert != "" {
		own, err := tls.X509KeyPair(data[1], data[2])
		if err != nil {
			return fmt.Errorf("%s and %s: %w", s.files.Cert, s.files.Key, plain(err))
		}
		if s.pinned && len(s.now.own) > 0 {
			if err := checkRenewal(s.now.own[0].Leaf, own.Leaf); err != nil {
				return fmt.Errorf("%s: %w", s.files.Cert, err)
			}
		}
		now.own = append(now.own, own)
	}
	s.seen, s.now = seen, now
	return nil
}

// checkRenewal rejects a replacement certificate that every peer would reject.
func checkRenewal(old, next *x509.Certificate) error {
	if was, is := identityOf(old), identityOf(next); was != is {
		return fmt.Errorf("the certificate identifies %s, not %s", is, was)
	}
	if now := time.Now(); !next.Equal(old) && (now.Before(next.NotBefore) || now.After(next.NotAfter)) {
		return fmt.Errorf("the certificate is valid only from %s to %s", next.NotBefore.Format(time.RFC3339), next.NotAfter.Format(time.RFC3339))
	}
	return nil
}

// plain leaves the package's name out of an error.
func plain(err error) error {
	return errors.New(string(bytes.TrimPrefix([]byte(err.Error()), []byte("tls: "))))
}
