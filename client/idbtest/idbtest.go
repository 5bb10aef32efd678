// Package idbtest starts a throwaway server for an application's tests.
package idbtest

import (
	"bufio"
	"cmp"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client"
)

// Server is an idb dev with temporary data, on free ports.
type Server struct {
	URL     string // for client.Dial
	HTTPURL string
	DB      *client.DB
}

var banner = regexp.MustCompile(`(?s)IDB_ADDR='?(?:idb://)?([^'\s]+).*\s(https?://[\w.]+:\d+)\S* +the dashboard`)

// Start runs idb dev with more flags until the test ends. The program is $IDB_TEST_BINARY, or idb in the PATH.
func Start(t testing.TB, flags ...string) *Server {
	t.Helper()
	args := append([]string{"dev", "--port=0", "--data", t.TempDir()}, flags...)
	cmd := exec.Command(cmp.Or(os.Getenv("IDB_TEST_BINARY"), "idb"), args...)
	cmd.Env = []string{} // IDB_ variables would configure it
	stderr, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatalf("idbtest: %v (install idb, or set IDB_TEST_BINARY)", err)
	}
	var drain sync.WaitGroup
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		drain.Wait()
		_ = cmd.Wait()
	})

	var output strings.Builder
	var found []string
	for lines := bufio.NewScanner(stderr); found == nil && lines.Scan(); {
		output.WriteString(lines.Text() + "\n")
		found = banner.FindStringSubmatch(output.String())
	}
	if found == nil {
		t.Fatalf("idbtest: idb dev did not start:\n%s", &output)
	}
	drain.Go(func() { _, _ = io.Copy(io.Discard, stderr) })

	s := &Server{URL: "idb://" + found[1], HTTPURL: found[2]}
	s.DB, err = client.Dial(t.Context(), s.URL)
	if err != nil {
		t.Fatalf("idbtest: %v", err)
	}
	t.Cleanup(func() { _ = s.DB.Close() })
	return s
}
