package cli

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/cmd/internal/node"
)

func TestTimeOfDayWarnsIfTimestampsAreAhead(t *testing.T) {
	t.Parallel()
	config := node.Config{Now: func() time.Time { return time.Now().Add(time.Minute) }}
	dev, err := node.StartDev(t.Context(), node.DevConfig{Dir: t.TempDir(), Shards: 1, Partitions: 7, Node: config}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dev.Shutdown(context.Background()) })
	env := []string{"IDB_ADDR=" + dev.Nodes()[0].ClientAddr()}
	runCLI(t, "", env, "put", "items", "a", "{}")
	for to, want := range map[string]bool{time.Now().Format(time.RFC3339Nano): true, "0s": false} {
		_, _, errOut := runCLI(t, "", env, "collection", "revert", "items", "--dry-run", "--to", to)
		if strings.Contains(errOut, "ahead of this machine's clock") != want {
			t.Errorf("--to %s: %s", to, errOut)
		}
	}
}
