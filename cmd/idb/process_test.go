//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
)

// runsMain makes the test's own binary the idb command.
const runsMain = "IDB_TEST_MAIN"

func TestMain(m *testing.M) {
	if os.Getenv(runsMain) != "" {
		main()
	}
	os.Exit(m.Run())
}

// idb is a command line that is not started yet. The process ends with the test.
func idb(t testing.TB, args ...string) *exec.Cmd {
	t.Helper()
	return program(t, os.Args[0], args...)
}

// program is any program that may become idb.
func program(t testing.TB, name string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Env = append(os.Environ(), runsMain+"=1", "TMPDIR="+t.TempDir())
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	t.Cleanup(func() {
		if cmd.Process != nil && cmd.ProcessState == nil {
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
		}
	})
	return cmd
}

func nodeArgs(t *testing.T, more ...string) []string {
	t.Helper()
	const free = "127.0.0.1:0"
	return append([]string{"node", "--id", "n1", "--data", filepath.Join(t.TempDir(), "data"),
		"--client-addr", free, "--peer-addr", free, "--http-addr", free}, more...)
}

// lineWith reads lines until one has the text.
func lineWith(t testing.TB, r *bufio.Reader, text string) string {
	t.Helper()
	for {
		line, err := r.ReadString('\n')
		if strings.Contains(line, text) {
			return line
		}
		if err != nil {
			t.Fatalf("no line has %q: %v", text, err)
		}
	}
}

// A node goes on when the reader of its log goes away, and whoever reads later
// finds what is logged then.
func TestNodeOutlivesTheReaderOfItsLog(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "log")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	read := func() *os.File {
		t.Helper()
		// Without waiting for a writer: there is none yet.
		f, err := os.OpenFile(pipe, os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	reader := read()
	log, err := os.OpenFile(pipe, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	node := idb(t, nodeArgs(t, "--log-level", "debug")...)
	node.Stderr = log
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	_ = log.Close()
	started := lineWith(t, bufio.NewReader(reader), "started")
	addr := regexp.MustCompile(`clients=(\S+)`).FindStringSubmatch(started)
	if addr == nil {
		t.Fatalf("no address in %q", started)
	}
	_ = reader.Close()

	// It logs that it turns down who speaks no protocol, before it answers so.
	nc, err := net.Dial("tcp", addr[1])
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if _, err := nc.Write([]byte("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")); err != nil {
		t.Fatal(err)
	}
	if answer, err := io.ReadAll(nc); err != nil || len(answer) == 0 {
		t.Fatalf("answer %q, %v: it ended with its log", answer, err)
	}

	reader = read()
	if err := node.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	lineWith(t, bufio.NewReader(reader), "stopping")
	if err := node.Wait(); err != nil {
		t.Fatal(err)
	}
}

// A command that prints data ends quietly when nobody reads on: idb scan | head.
func TestPrintingEndsWithItsReader(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	_ = r.Close()
	defer w.Close()
	var said strings.Builder
	cmd := idb(t, "version")
	cmd.Stdout, cmd.Stderr = w, &said
	var end *exec.ExitError
	if err := cmd.Run(); !errors.As(err, &end) || end.Sys().(syscall.WaitStatus).Signal() != syscall.SIGPIPE || said.Len() > 0 {
		t.Fatalf("ended with %v, saying %q", err, said.String())
	}
}

// A closed terminal sends SIGHUP, more than once, and takes the log's reader
// along: idb dev removes its directory all the same.
func TestDevOnAClosedTerminal(t *testing.T) {
	// Tests run under nohup ignore SIGHUP, and children inherit that. They do not
	// inherit a handler.
	handled := make(chan os.Signal, 1)
	signal.Notify(handled, syscall.SIGHUP)
	defer signal.Stop(handled)
	dev := idb(t, "dev", "--port", "0")
	log, err := dev.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	ready := lineWith(t, bufio.NewReader(log), "ready")
	dir := regexp.MustCompile(`data in (\S+)`).FindStringSubmatch(ready)
	if dir == nil {
		t.Fatalf("no directory in %q", ready)
	}
	if _, err := os.Stat(dir[1]); err != nil {
		t.Fatal(err)
	}
	_ = log.Close()
	ended := make(chan error, 1)
	if err := dev.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	go func() { ended <- dev.Wait() }()
	for {
		select {
		case <-time.After(10 * time.Millisecond):
			_ = dev.Process.Signal(syscall.SIGHUP) // it may have ended
			continue
		case err = <-ended:
		}
		break
	}
	if err != nil {
		t.Errorf("it ended with %v", err)
	}
	if _, err := os.Stat(dir[1]); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s is left behind: %v", dir[1], err)
	}
}

// Under nohup a closed terminal does not end a node.
func TestNohup(t *testing.T) {
	node := program(t, "sh", append([]string{"-c", `trap "" HUP; exec "$@"`, "sh", os.Args[0]}, nodeArgs(t)...)...)
	log, err := node.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	lineWith(t, bufio.NewReader(log), "started")
	status, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(node.Process.Pid), "status"))
	if err != nil {
		t.Fatal(err)
	}
	ignored := regexp.MustCompile(`SigIgn:\s+(\S+)`).FindSubmatch(status)
	mask, err := strconv.ParseUint(string(ignored[1]), 16, 64)
	if err != nil || mask&(1<<(syscall.SIGHUP-1)) == 0 {
		t.Fatalf("SIGHUP is not ignored: %s, %v", ignored[0], err)
	}
}

// No file of the database becomes standard output or standard error, into which
// the log would be written, when these are closed at the start.
func TestClosedStandardFiles(t *testing.T) {
	args := nodeArgs(t)
	node := program(t, "sh", append([]string{"-c", `exec "$@" <&- >&- 2>&-`, "sh", os.Args[0]}, args...)...)
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- node.Wait() }()
	for {
		if names, _ := filepath.Glob(filepath.Join(args[4], "log", "*")); len(names) > 0 {
			break
		}
		select {
		case err := <-ended:
			t.Fatalf("it ended: %v", err)
		case <-time.After(5 * time.Millisecond):
		}
	}
	for fd := range 3 {
		to, err := os.Readlink(filepath.Join("/proc", strconv.Itoa(node.Process.Pid), "fd", strconv.Itoa(fd)))
		if err != nil || to != os.DevNull {
			t.Errorf("descriptor %d is %s, %v", fd, to, err)
		}
	}
	if err := node.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
}

// Whoever opens connections without end, on any port, does not take the files
// that storage needs: clients that are there go on writing, new ones are told
// why they have to wait, and have their turn.
func TestConnectionStorm(t *testing.T) {
	dev := program(t, "sh", "-c", `ulimit -n 110; exec "$@"`, "sh", os.Args[0], "dev", "--port", "0", "--log-level", "info")
	log, err := dev.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewReader(log)
	started := lineWith(t, lines, "started")
	lineWith(t, lines, "ready in")
	go io.Copy(io.Discard, lines)
	addrs := regexp.MustCompile(`clients=(\S+) peers=(\S+) http=(\S+)`).FindStringSubmatch(started)
	if addrs == nil {
		t.Fatalf("no addresses in %q", started)
	}
	db, err := client.Dial(t.Context(), addrs[1])
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()

	var held []io.Closer
	told := 0
	for range 150 {
		for _, addr := range addrs[2:] {
			if nc, err := net.Dial("tcp", addr); err == nil {
				held = append(held, nc)
			}
		}
		nc, err := net.Dial("tcp", addrs[1])
		if err != nil {
			continue
		}
		conn := wire.NewConn(nc, wire.ConnOptions{})
		held = append(held, conn)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		_, err = conn.Handshake(ctx, api.Hello{})
		cancel()
		switch {
		case errors.Is(err, context.DeadlineExceeded):
			t.Fatal("a client is neither served nor refused")
		case api.CodeOf(err) == api.CodeTooManyConns:
			told++
		}
	}
	defer func() {
		for _, c := range held {
			_ = c.Close()
		}
	}()
	if told == 0 {
		t.Error("nobody was told that there are too many connections")
	}

	// Several log files' worth.
	text := strings.Repeat("a document that takes room in the log. ", 1000)
	for i := range 400 {
		if _, err := db.Collection("docs").Put(t.Context(), strconv.Itoa(i), map[string]string{"text": text}); err != nil {
			t.Fatalf("write %d: %v", i, err)
		}
	}

	short, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if late, err := client.Dial(short, addrs[1]); err == nil {
		late.Close()
		t.Error("a client too many is served")
	} else if !strings.Contains(err.Error(), "has reached its limit of") {
		t.Errorf("a client too many is told: %v", err)
	}
	type dialed struct {
		db  *client.DB
		err error
	}
	turn := make(chan dialed, 1)
	go func() {
		db, err := client.Dial(t.Context(), addrs[1])
		turn <- dialed{db, err}
	}()
	for _, c := range held {
		_ = c.Close()
	}
	next := <-turn
	if next.err != nil {
		t.Fatalf("a client that waited: %v", next.err)
	}
	defer next.db.Close()
	if _, err := next.db.Collection("docs").Get(t.Context(), "0"); err != nil {
		t.Fatal(err)
	}
}
