package differential

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func start(t testing.TB, cmd *exec.Cmd, ready *regexp.Regexp) (match []string) {
	out := must(cmd.StdoutPipe())
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
		t.Logf("%s used %v of CPU time", filepath.Base(cmd.Path), (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Round(time.Second))
	})
	for lines := bufio.NewScanner(out); match == nil; match = ready.FindStringSubmatch(lines.Text()) {
		if !lines.Scan() {
			t.Fatalf("%s ended before it was ready", cmd.Path)
		}
	}
	go func() { _, _ = io.Copy(io.Discard, out) }()
	return match
}

func startIDB(t testing.TB, program string, flags ...string) (address string) {
	cmd := exec.Command(program, append([]string{"dev", "--port", "0"}, flags...)...)
	if _, measures := t.(*testing.B); !measures {
		cmd.Env = append(os.Environ(), "GOGC=400")
	}
	return start(t, cmd, regexp.MustCompile(`mongodb://([^/\s]+)`))[1]
}

func startMongod(t testing.TB, program string) (address string) {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	l.Close()
	port := strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
	cmd := exec.Command(program, "--dbpath", t.TempDir(), "--port", port, "--bind_ip", "127.0.0.1", "--nounixsocket", "--quiet",
		"--setParameter", "diagnosticDataCollectionEnabled=false", "--wiredTigerCacheSizeGB", "0.25")
	start(t, cmd, regexp.MustCompile(`Waiting for connections`))
	return l.Addr().String()
}

// conn sends commands as they are. A driver would check, change and retry them.
type conn struct{ net.Conn }

func dial(address string) conn { return conn{must(net.Dial("tcp", address))} }

func (c conn) send(command bson.D) {
	const opMsg, headerBytes = 2013, 21
	message := append(make([]byte, headerBytes), must(bson.Marshal(with(command, "$db", "differential")))...)
	binary.LittleEndian.PutUint32(message, uint32(len(message)))
	binary.LittleEndian.PutUint32(message[12:], opMsg)
	must(0, c.SetDeadline(time.Now().Add(2*time.Minute)))
	must(c.Write(message))
}

// result is the part of a response that both servers should have in common.
type result struct {
	code    int // of the error; 0: none
	message string
	values  []bson.RawValue
}

func (c conn) receive() (r result) {
	header := make([]byte, 21)
	must(io.ReadFull(c, header))
	reply := make(bson.Raw, int(binary.LittleEndian.Uint32(header))-len(header))
	must(io.ReadFull(c, reply))
	failure := reply
	if first, ok := reply.Lookup("writeErrors", "0").DocumentOK(); ok {
		failure = first
	}
	if code, failed := failure.Lookup("code").AsInt64OK(); failed {
		return result{code: int(code), message: failure.Lookup("errmsg").StringValue()}
	}
	for _, path := range [][]string{{"cursor", "firstBatch"}, {"cursor", "nextBatch"}, {"values"}} {
		if list, ok := reply.Lookup(path...).ArrayOK(); ok {
			r.values = must(list.Values())
		}
	}
	for _, name := range []string{"n", "nModified", "upserted", "lastErrorObject", "value"} {
		if v, err := reply.LookupErr(name); err == nil {
			r.values = append(r.values, v)
		}
	}
	if id, _ := reply.Lookup("cursor", "id").Int64OK(); id != 0 {
		c.send(d("getMore", id, "collection", reply.Lookup("cursor", "ns").StringValue()[len("differential."):]))
		rest := c.receive()
		rest.values = append(r.values, rest.values...)
		return rest
	}
	return r
}

func (c conn) run(command bson.D) result {
	c.send(command)
	return c.receive()
}

// matchedNone reports whether the result is that of a write with n: 0.
func (r result) matchedNone() bool {
	if len(r.values) == 0 {
		return false
	}
	n := r.values[0]
	if summary, ok := n.DocumentOK(); ok { // of findAndModify
		n = summary.Lookup("n")
	}
	return n.AsInt64() == 0
}

// failedInAdvance reports whether MongoDB rejected a constant of a pipeline before it read a document.
func (r result) failedInAdvance() bool {
	return strings.HasPrefix(r.message, "Failed to optimize pipeline")
}

func (r result) err() error {
	if r.code == 0 {
		return nil
	}
	return errors.New(r.String())
}

func (r result) String() string {
	if r.code != 0 {
		return fmt.Sprintf("error %d: %.300s", r.code, r.message)
	}
	return fmt.Sprintf("%.1000s", fmt.Sprint(texts(r.values, 0)))
}
