package sim

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
)

// evidence is the path of a file about a test's failure.
func evidence(t *testing.T, extension string) string {
	return filepath.Join(*outFlag, strings.ReplaceAll(t.Name(), "/", "-")+extension)
}

// testLog keeps the logs of a test's nodes, and saves them if the test fails. A run is not exactly reproducible,
// so they may be the only evidence. IDB_TEST_SIM_LOG sets the level.
func testLog(t *testing.T) hclog.Logger {
	var lock sync.Mutex
	var text bytes.Buffer
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}
		lock.Lock()
		defer lock.Unlock()
		path := evidence(t, ".log")
		err := errors.Join(os.MkdirAll(*outFlag, 0o755), os.WriteFile(path, text.Bytes(), 0o644))
		if err != nil {
			t.Error(err)
		}
		t.Log("the nodes' logs:", path)
	})
	return hclog.New(&hclog.LoggerOptions{
		Level:  hclog.LevelFromString(cmp.Or(os.Getenv("IDB_TEST_SIM_LOG"), "info")),
		Output: &text, Mutex: &lock, TimeFormat: "04:05.000", TimeFn: time.Now,
	})
}
