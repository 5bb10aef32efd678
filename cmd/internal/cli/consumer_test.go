package cli

import (
	"archive/zip"
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/routertest"
)

func TestConsumerCommands(t *testing.T) {
	t.Parallel()
	r := newRestoreRig(t)
	r.run(`put orders old {"n":1}`)
	r.run(`consumer create billing orders --previous --filter {"n":1}`)
	r.exits(exit.Conflict, "consumer create billing orders")
	for _, id := range []string{"old", "a", "b", "c"} {
		r.run(`put orders %s {"n":1}`, id)
	}
	r.run(`put orders other {"n":2}`)
	if out := r.run("consumer read billing --limit 3"); strings.Count(out, "\n") != 3 || !strings.Contains(out, `"before":{"_id":"old"`) {
		t.Errorf("three changes:\n%s", out)
	}
	r.prints(r.run("consumer list -o json"), `"state":"idle"`, `"delivered":3`, `"pending":1`)

	// Heartbeats rewrite the group's record while a handler runs, and its error commits nothing.
	failed := errors.New("failed")
	err := r.db.Consume(t.Context(), "billing", client.WorkerOptions{Timeout: time.Second}, func(context.Context, []*client.Event) error {
		before := r.run("scan system.consumers")
		routertest.Until(t, "a heartbeat", func() bool { return r.run("scan system.consumers") != before })
		return failed
	})
	if !errors.Is(err, failed) {
		t.Fatal(err)
	}
	r.prints(r.run("consumer read billing --limit 1"), `"event":"insert"`)
	r.run("consumer drop billing")
	r.exits(exit.NotFound, "consumer read billing")
}

func TestSinkCommandsKeepSecrets(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	var status atomic.Int64
	status.Store(http.StatusServiceUnavailable)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		http.Error(w, req.URL.String(), int(status.Load()))
	}))
	defer receiver.Close()
	await := func(want string) {
		t.Helper()
		routertest.Until(t, want, func() bool { return strings.Contains(r.run("sink list -o json"), want) })
	}
	r.run(`put orders a {"n":1}`)
	url := strings.Replace(receiver.URL, "://", "://ada:hush@", 1) + "/hush?key=hush"
	secret := strings.TrimSpace(r.run("sink create hook orders %s --snapshot --header X-Key:hush", url))
	await("503 Service Unavailable")

	shown := r.run("sink list") + r.run("consumer list -o json") + r.run("job list -o json") + r.run("job show sink-hook") + r.run("cluster status") + r.run("audit list")
	r.prints(shown, "retrying", receiver.URL, "create sink")
	shown += r.exits(exit.Conflict, "sink create hook orders %s", url) + r.exits(exit.Refused, "sink create other orders %s --format jsonl", url)
	r.run("debug bundle %s/bundle.zip --profile 100ms --timeout 2m", dir)
	bundle, err := zip.OpenReader(filepath.Join(dir, "bundle.zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer bundle.Close()
	r.run("backup create %s/backup", dir)
	for _, files := range []fs.FS{bundle, os.DirFS(filepath.Join(dir, "backup"))} {
		err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}
			f, err := files.Open(name)
			if err != nil {
				return err
			}
			defer f.Close()
			content, err := io.ReadAll(f)
			shown += string(content)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	r.prints(shown, `idb_consumer_failing{consumer="hook",type="sink"} 1`)
	// Backups are compressed, so the sink's records are also searched as they are stored.
	shown += r.dev.errOut.String() + r.run("scan system.consumers")
	if !strings.HasPrefix(secret, "whsec_") || strings.Contains(shown, "hush") || strings.Contains(shown, secret[6:]) {
		t.Errorf("a secret is shown, or %q is none", secret)
	}

	status.Store(http.StatusUnprocessableEntity)
	await(`"deadLetters":1`)
	r.prints(r.run("sink dead-letters hook"), `"_id":"a"`, "422")
	r.exits(exit.Incomplete, "sink dead-letters hook --retry")
	status.Store(http.StatusOK)
	r.prints(r.run("sink dead-letters hook --retry"), "delivered 1")

	r.run("sink pause hook")
	r.run(`put orders b {"n":2}`)
	r.run("sink create hook orders %s/files --replace --flush 1s", dir)
	await(`"paused"`)
	r.run("sink resume hook")
	routertest.Until(t, "a file", func() bool {
		names, _ := filepath.Glob(filepath.Join(dir, "files", "hook-*.jsonl"))
		return len(names) == 1
	})

	restored := newRestoreRig(t)
	restored.run("backup restore %s/backup", dir)
	if out := restored.run("consumer list -o json") + restored.run("collection list"); strings.Contains(out, "hook") || strings.Contains(out, "system.consumers") {
		t.Errorf("the restored cluster has:\n%s", out)
	}
	r.run("sink drop hook")
	r.exits(exit.NotFound, "sink pause hook")
}

func TestSinkOptions(t *testing.T) {
	t.Parallel()
	r := newRestoreRig(t)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if body, _ := io.ReadAll(req.Body); strings.Contains(string(body), "poison") {
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer receiver.Close()
	r.run(`put orders a {"n":1}`)

	// These sinks get no event, so they never connect.
	r.run(`put quiet a {"n":1}`)
	topic := "kafka://" + receiver.Listener.Addr().String() + "/orders"
	r.run("sink create new quiet %s --format debezium", topic)
	r.run("sink create new quiet %s --format debezium", topic)
	r.run("sink create new quiet %s --format debezium --previous --replace", topic)
	r.prints(r.run("sink list -o json"), topic+`?key=json"`)
	r.run("sink drop new")
	r.run("sink create old quiet %s", topic)
	r.run("sink create old quiet %s --format debezium --replace", topic)
	r.run("sink create old quiet %s --format debezium", topic)
	r.prints(r.run("sink list -o json"), topic+`"`)
	r.run("sink drop old")

	r.exits(exit.Usage, "sink create hook orders %s --retry-for 1s", topic)
	r.run("sink create hook orders %s --retry-for 50ms", receiver.URL)
	r.run(`put orders a {"poison":true}`)
	r.run(`put orders a {"n":2}`)
	routertest.Until(t, "both events", func() bool { return strings.Contains(r.run("sink list -o json"), `"delivered":2`) })
	r.prints(r.run("sink list -o json"), `"deadLetters":1`)
	r.prints(r.run("sink dead-letters hook"), `"poison":true`, "403")
}
