package certs

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func make1(t testing.TB, dir, name string, pair Pair, err error) Files {
	t.Helper()
	f := Files{CA: filepath.Join(dir, "ca.pem"), Cert: filepath.Join(dir, name+".pem"), Key: filepath.Join(dir, name+".key")}
	if err = errors.Join(err, os.WriteFile(f.Cert, pair.Cert, 0o644), os.WriteFile(f.Key, pair.Key, 0o600)); err != nil {
		t.Fatal(err)
	}
	return f
}

// authority makes one whose certificate is ca.pem in a directory of its own.
func authority(t testing.TB) (Pair, string) {
	t.Helper()
	a, err := NewAuthority(time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	make1(t, dir, "ca", a, nil)
	return a, dir
}

func open(t testing.TB, f Files) *Store {
	t.Helper()
	s, err := Open(f)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// echo serves lines until the test ends: each comes back with whom the server sees.
func echo(t testing.TB, s *Store) (addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	addr = l.Addr().String()
	if s != nil {
		l = s.Listen(l)
	}
	go func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer nc.Close()
				line, err := bufio.NewReader(nc).ReadString('\n')
				if err != nil || !strings.HasPrefix(line, "hello") {
					return
				}
				who, encrypted := Of(nc)
				seen := "plain"
				if encrypted {
					seen = "encrypted"
				}
				_, _ = io.WriteString(nc, seen+" "+who.Node+" "+who.Client+" "+line)
			}()
		}
	}()
	return addr
}

func say(dial Dialer, addr string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	nc, err := dial(ctx, addr)
	if err != nil {
		return "", err
	}
	defer nc.Close()
	_ = nc.SetDeadline(time.Now().Add(10 * time.Second))
	if _, err := io.WriteString(nc, "hello\n"); err != nil {
		return "", err
	}
	return bufio.NewReader(nc).ReadString('\n')
}

func TestConnections(t *testing.T) {
	a, dir := authority(t)
	other, otherDir := authority(t)
	pair := func(p Pair, err error) Pair {
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	node := make1(t, dir, "n1", pair(a.NewNode("n1", nil, time.Hour)), nil)
	client := make1(t, dir, "reports", pair(a.NewClient("reports", time.Hour)), nil)
	late := make1(t, dir, "late", pair(a.NewNode("n2", nil, -time.Minute)), nil)
	foreign := make1(t, otherDir, "n1", pair(other.NewNode("n1", nil, time.Hour)), nil)
	mixed := foreign
	mixed.CA = node.CA // it trusts the cluster, and the cluster does not trust it
	clientAsNode := make1(t, dir, "reports", pair(a.NewClient("reports", time.Hour)), nil)

	server, open1 := echo(t, open(t, node)), echo(t, nil)
	for _, tc := range []struct {
		name    string
		dial    Dialer
		addr    string
		want    string
		failure string
	}{
		{"plain to both", TCP, server, "plain   hello\n", ""},
		{"a client without a certificate", open(t, Files{CA: node.CA}).Dial(TCP, false), server, "encrypted   hello\n", ""},
		{"a client with one", open(t, client).Dial(TCP, false), server, "encrypted  reports hello\n", ""},
		{"a node", open(t, node).Dial(TCP, false), server, "encrypted n1  hello\n", ""},
		{"a server that does not encrypt", open(t, node).Dial(TCP, false), open1, "", "does not use TLS"},
		{"the same, taken as it is", open(t, node).Dial(TCP, true), open1, "hello\n", ""},
		{"another authority", open(t, Files{CA: foreign.CA}).Dial(TCP, true), server, "", "an unknown certificate authority"},
		{"a certificate of another authority", open(t, mixed).Dial(TCP, false), server, "", "certificate"},
		{"a server past its time", open(t, node).Dial(TCP, true), echo(t, open(t, late)), "", "has expired"},
		{"a client's certificate is no server's", open(t, node).Dial(TCP, true), echo(t, open(t, clientAsNode)), "", "incompatible key usage"},
	} {
		got, err := say(tc.dial, tc.addr)
		switch {
		case tc.failure != "":
			if err == nil || !strings.Contains(err.Error(), tc.failure) {
				t.Errorf("%s: %q, %v; want an error with %q", tc.name, got, err, tc.failure)
			}
		case err != nil || !strings.HasSuffix(got, tc.want):
			t.Errorf("%s: %q, %v; want %q", tc.name, got, err, tc.want)
		}
	}
}

// TestHostName: a certificate that names no node is one of a server on the web.
func TestHostName(t *testing.T) {
	a, dir := authority(t)
	c := a.leaf(clientPart, "x", 0)
	c.URIs, c.ExtKeyUsage, c.DNSNames = nil, nil, []string{"localhost"}
	pair, err := sign(c, time.Hour, &a)
	files := make1(t, dir, "web", pair, err)
	addr := echo(t, open(t, files))
	_, port, _ := net.SplitHostPort(addr)
	dial := open(t, Files{CA: files.CA}).Dial(TCP, false)
	if got, err := say(dial, "localhost:"+port); err != nil || got != "encrypted   hello\n" {
		t.Errorf("by its name: %q, %v", got, err)
	}
	if _, err := say(dial, addr); err == nil || !strings.Contains(err.Error(), "127.0.0.1") {
		t.Errorf("by another name: %v", err)
	}
}

// TestRenewal: new files count for the next connection, and half of a file does not.
func TestRenewal(t *testing.T) {
	a, dir := authority(t)
	first, err := a.NewNode("n1", nil, time.Hour)
	files := make1(t, dir, "n1", first, err)
	server := open(t, files)
	addr := echo(t, server)
	caller := open(t, files)
	check := func(want string) {
		t.Helper()
		if got, err := say(caller.Dial(TCP, false), addr); err != nil || !strings.HasPrefix(got, want) {
			t.Errorf("%q, %v; want %q", got, err, want)
		}
	}
	check("encrypted n1")
	if err := os.WriteFile(files.Cert, first.Cert[:100], 0o644); err != nil {
		t.Fatal(err)
	}
	check("encrypted n1")
	second, err := a.NewNode("n2", nil, time.Hour)
	make1(t, dir, "n1", second, err)
	check("encrypted n2")
}

func TestBadFiles(t *testing.T) {
	a, dir := authority(t)
	pair, err := a.NewNode("n1", nil, time.Hour)
	good := make1(t, dir, "n1", pair, err)
	other, err := a.NewNode("n1", nil, time.Hour)
	key := make1(t, dir, "other", other, err).Key
	for _, tc := range []struct {
		f    Files
		want string
	}{
		{Files{Cert: good.Cert}, "needs its key"},
		{Files{CA: filepath.Join(dir, "none.pem")}, "no such file"},
		{Files{CA: good.Key}, "has no certificate"},
		{Files{Cert: good.Cert, Key: key}, "private key does not match"},
	} {
		if _, err := Open(tc.f); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: %v, want %q", tc.f, err, tc.want)
		}
	}
	if _, err := pair.NewNode("n2", nil, time.Hour); err == nil {
		t.Error("a node signs certificates")
	}
}
