package limits

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/impossibledb/idb/txn/hlc"
)

const (
	capMiB = 2048
	// goLimit and readCache are what a node chooses in a container of capMiB.
	goLimit, readCache = "1731MiB", "32MiB"
)

// server is idb dev. It is killed when its resident memory exceeds the cap, as the kernel would do.
type server struct {
	t           testing.TB
	binary, dir string
	port        int // the first of its four

	began   hlc.Timestamp     // before the first write
	numbers map[string]uint32 // of the collections that puts write

	process *os.Process
	ended   chan struct{}
	peakMiB atomic.Int64
	token   atomic.Pointer[string] // of an administrator, once there are users
}

func newServer(t testing.TB, binary string) *server {
	s := &server{t: t, binary: binary, dir: t.TempDir(), port: freePorts(t)}
	s.start()
	t.Cleanup(s.kill)
	return s
}

// freePorts returns the first of four ports below the ephemeral range.
func freePorts(t testing.TB) int {
	isFree := func(port int) bool {
		l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(port))
		return err == nil && l.Close() == nil
	}
	for range 100 {
		first := 21000 + 4*rand.IntN(1000)
		if isFree(first) && isFree(first+1) && isFree(first+2) && isFree(first+3) {
			return first
		}
	}
	t.Fatal("no free ports")
	return 0
}

func (s *server) addr(offset int) string { return "127.0.0.1:" + strconv.Itoa(s.port+offset) }

func (s *server) environment() []string {
	return []string{"HOME=" + s.dir, "GOMEMLIMIT=" + goLimit}
}

func (s *server) start() {
	log, err := os.OpenFile(filepath.Join(s.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		s.t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(s.binary, "dev", "--shards=3", "--data", filepath.Join(s.dir, "data"), "--port", strconv.Itoa(s.port), "--read-cache", readCache)
	cmd.Env, cmd.Stdout, cmd.Stderr = s.environment(), log, log
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	ended := make(chan struct{})
	s.process, s.ended = cmd.Process, ended
	go func() {
		_ = cmd.Wait()
		close(ended)
	}()
	go s.enforceCap(cmd.Process, ended)
	ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Minute)
	defer cancel()
	for poll := time.Tick(50 * time.Millisecond); s.http(ctx, "GET /readyz", "") != nil; <-poll {
		if !s.alive() || ctx.Err() != nil {
			s.t.Fatalf("the node does not start, at a peak of %d MiB:\n%s", s.peakMiB.Load(), s.logTail())
		}
	}
}

func (s *server) enforceCap(p *os.Process, ended <-chan struct{}) {
	for poll := time.Tick(20 * time.Millisecond); ; {
		select {
		case <-ended:
			return
		case <-poll:
		}
		proc, _ := procfs.NewProc(p.Pid)
		stat, _ := proc.Stat() // empty once the process has ended
		resident := int64(stat.ResidentMemory() >> 20)
		s.peakMiB.Store(max(s.peakMiB.Load(), resident))
		if resident > capMiB {
			_ = p.Kill()
		}
	}
}

func (s *server) alive() bool {
	select {
	case <-s.ended:
		return false
	default:
		return true
	}
}

func (s *server) kill() {
	_ = s.process.Kill()
	<-s.ended
}

func (s *server) log() string {
	log, _ := os.ReadFile(filepath.Join(s.dir, "log"))
	return string(log)
}

func (s *server) logTail() string {
	log := s.log()
	return log[max(0, len(log)-3000):]
}

// cli runs a command, as the administrator if there is one, and returns its output.
func (s *server) cli(args ...string) string {
	cmd := exec.Command(s.binary, args...)
	cmd.Dir, cmd.Env = s.dir, append(s.environment(), "IDB_ADDR="+s.addr(0))
	if s.token.Load() != nil {
		cmd.Env = append(cmd.Env, "IDB_USER=root", "IDB_PASSWORD_FILE=password")
	}
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		s.t.Fatalf("idb %s: %s", args, exit.Stderr)
	}
	return strings.TrimSpace(string(out))
}

// secure creates users, and a provider for SCIM.
func (s *server) secure() {
	if err := os.WriteFile(filepath.Join(s.dir, "password"), []byte("a long password"), 0o600); err != nil {
		s.t.Fatal(err)
	}
	s.cli("user", "create", "root", "--role", "admin", "--password-file", "password")
	s.token.Store(new(""))
	s.token.Store(new(s.cli("key", "create", "test", "--role", "admin")))
	s.cli("provider", "set", "corp", "--issuer", "http://"+s.addr(2), "--audience", "idb", "--user", "email", "--scim", "userName", "--role", "staff=reader")
}

// http sends "METHOD PATH". A path without a leading slash is under /v1/collections/.
func (s *server) http(ctx context.Context, route, body string) error {
	return s.httpBy(ctx, http.DefaultClient, route, body)
}

func (s *server) httpBy(ctx context.Context, client *http.Client, route, body string) error {
	method, path, _ := strings.Cut(route, " ")
	if path[0] != '/' {
		path = "/v1/collections/" + path
	}
	r, err := http.NewRequestWithContext(ctx, method, "http://"+s.addr(2)+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	if token := s.token.Load(); token != nil {
		r.Header.Set("Authorization", "Bearer "+*token)
	}
	response, err := client.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	head, _ := io.ReadAll(io.LimitReader(response.Body, 600))
	_, err = io.Copy(io.Discard, response.Body)
	switch status := response.StatusCode; {
	case err != nil || status < 300:
		return err
	case status >= 500 && status != http.StatusServiceUnavailable || !strings.Contains(string(head), `"detail"`):
		return fmt.Errorf("status %d: %s", status, head)
	}
	return refusal(head)
}
