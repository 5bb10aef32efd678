package cli

import (
	"bufio"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
)

// A node logs to somebody who does not read: it goes on, and says how many lines
// were lost once they are read again.
func TestLogThatNobodyReads(t *testing.T) {
	t.Parallel()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	a := &app{Process: Process{Err: w}}
	log, _ := a.newLogger(hclog.Info, false)
	logged := make(chan struct{})
	go func() {
		defer close(logged)
		long := strings.Repeat("x", 4096)
		for range 200 { // a pipe holds 64 KiB
			log.Info("a line", "of", long)
		}
	}()
	select {
	case <-logged:
	case <-time.After(time.Minute):
		t.Fatal("who logs waits for the reader")
	}
	lines := bufio.NewReader(r)
	for {
		line, err := lines.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(line, "log lines were dropped") {
			break
		}
	}
	go log.Info("and on")
	if line, err := lines.ReadString('\n'); err != nil || !strings.Contains(line, "and on") {
		t.Fatalf("%q, %v", line, err)
	}
}
