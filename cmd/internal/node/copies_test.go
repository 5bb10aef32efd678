package node

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/health"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// The cluster copies itself by its schedule. When the node that does it is gone, another
// one goes on in the same folder. A failure says what to do.
func TestScheduledCopies(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	secret := filepath.Join(dir, "key")
	key, err := backup.NewKey()
	if err == nil {
		err = os.WriteFile(secret, []byte(key.String()+"\n"), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	d, err := StartDev(t.Context(), DevConfig{Dir: dir, Nodes: 3, Node: Config{BackupKeyFile: secret}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = d.Shutdown(t.Context()) }()
	db := dial(t, d)
	if _, err := db.Collection("users").Put(t.Context(), "ada", client.D{"n": 1}); err != nil {
		t.Fatal(err)
	}
	until := func(what string, ok func(c api.CopiesInfo) bool) api.CopiesInfo {
		t.Helper()
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		late := time.After(time.Minute)
		for {
			top, err := db.Topology(t.Context())
			if err == nil && ok(top.Copies) {
				return top.Copies
			}
			select {
			case <-tick.C:
			case <-late:
				t.Fatalf("it did not happen: %s; %+v, %v", what, top, err)
			}
		}
	}
	other, _ := backup.NewKey()
	folder := filepath.Join(dir, "copies")
	w := client.CopySchedule{Destination: folder, EverySeconds: 1, KeepSeconds: 3600, Key: other.Public()}
	if _, err := db.ScheduleCopies(t.Context(), w); err != nil {
		t.Fatal(err)
	}
	until("a node without the key says so", func(c api.CopiesInfo) bool {
		return c.FailedAt != 0 && strings.Contains(c.Failure, "backup-key-file is for "+key.Public())
	})
	w.Key = key.Public()
	if _, err := db.ScheduleCopies(t.Context(), w); err != nil {
		t.Fatal(err)
	}
	first := until("a copy is made", func(c api.CopiesInfo) bool { return c.LastAt != 0 && c.FailedAt == 0 })
	for _, n := range d.Nodes() {
		if n.ID() == first.Node {
			_ = n.Close()
		}
	}
	until("another node goes on", func(c api.CopiesInfo) bool { return c.LastAt > first.LastAt && c.Node != first.Node })
	all, err := backup.List(t.Context(), backup.OpenDir(folder), key)
	if err != nil || len(all) < 2 || all[1].All() || all[len(all)-1].Collections[0].Name != "users" {
		t.Errorf("%d copies, %v", len(all), err)
	}
	if _, err := db.ScheduleCopies(t.Context(), client.CopySchedule{Destination: "s3://key:secret@copies", EverySeconds: 1}); !errors.Is(err, client.ErrBadRequest) {
		t.Errorf("a destination with credentials: %v", err)
	}
	if now, err := db.ScheduleCopies(t.Context(), client.CopySchedule{}); err != nil || now.Schedule.Destination != "" {
		t.Errorf("the end of the schedule: %+v, %v", now, err)
	}
}

// A new schedule without a key adds nothing to an encrypted destination. A running schedule can lose its key.
func TestScheduleOfEncryptedDestination(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	secret := filepath.Join(dir, "key")
	key, _ := backup.NewKey()
	if err := os.WriteFile(secret, []byte(key.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	d, err := StartDev(t.Context(), DevConfig{Dir: dir, Nodes: 1, Node: Config{BackupKeyFile: secret}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer stopDev(t, d)
	db := dial(t, d)
	folder := filepath.Join(dir, "backups")
	store := backup.OpenDir(folder)
	if _, err := backup.Create(t.Context(), backup.Cluster{DB: db}, store, backup.CreateOptions{Key: key}); err != nil {
		t.Fatal(err)
	}
	schedule := func(public string) {
		t.Helper()
		if _, err := db.ScheduleCopies(t.Context(), client.CopySchedule{Destination: folder, EverySeconds: 1, Key: public}); err != nil {
			t.Fatal(err)
		}
	}
	await := func(what string, ok func(api.CopiesInfo) bool) api.CopiesInfo {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		v, err := d.Nodes()[0].places.WaitFor(ctx, func(v *placement.View) bool { return ok(v.Copies) })
		if err != nil {
			t.Fatalf("%s: %+v, %v", what, v.Copies, err)
		}
		return v.Copies
	}

	schedule("")
	first := await("the first attempt", func(c api.CopiesInfo) bool { return c.FailedAt != 0 || c.LastAt != 0 })
	advised := strings.HasPrefix(first.Failure, health.ScheduleLacksKey) && strings.HasSuffix(first.Failure, "create "+folder+" --unencrypted")
	if first.LastAt != 0 || !advised {
		t.Fatalf("a new schedule without a key: %+v", first)
	}
	schedule(key.Public())
	await("an encrypted backup", func(c api.CopiesInfo) bool { return c.LastAt != 0 })
	schedule("")
	await("an unencrypted backup", func(api.CopiesInfo) bool {
		all, err := backup.List(t.Context(), store, nil)
		return err == nil && all[len(all)-1].Key == ""
	})
}

// locked is a destination from which no finished copy can be removed.
type locked struct{ backup.Store }

func (s locked) Remove(ctx context.Context, names ...string) error {
	if len(names) > 0 && strings.HasPrefix(names[0], "copies/") {
		return errors.New("nothing is removed here")
	}
	return s.Store.Remove(ctx, names...)
}

// Old copies cannot be removed. Those that are made count, and the schedule goes on.
func TestCopiesStay(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d, err := StartDev(t.Context(), DevConfig{Dir: dir, Nodes: 1, Node: Config{
		Copies: func(to string) (backup.Store, error) { return locked{backup.OpenDir(to)}, nil },
	}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = d.Shutdown(t.Context()) }()
	db := dial(t, d)
	if _, err := db.ScheduleCopies(t.Context(), client.CopySchedule{Destination: filepath.Join(dir, "copies"), EverySeconds: 1, FullSeconds: 1, KeepSeconds: 1}); err != nil {
		t.Fatal(err)
	}
	places := d.Nodes()[0].places
	failed := func(after uint64) uint64 {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		v, err := places.WaitFor(ctx, func(v *placement.View) bool {
			return v.Copies.LastAt > after && strings.Contains(v.Copies.Failure, "nothing is removed here")
		})
		if err != nil {
			t.Fatalf("after the copy of %d: %+v, %v", after, v.Copies, err)
		}
		return v.Copies.LastAt
	}
	failed(failed(0))
}

// Most clocks were ahead for a while, and timestamps still are. Copies are made as often as before.
func TestCopiesAfterWrongClocks(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := startDev(t, filepath.Join(dir, "data"), 1)
	defer stopDev(t, d)
	n := d.Nodes()[0]
	n.clock.Observe(hlc.FromTime(time.Now().Add(time.Hour)))
	if _, err := dial(t, d).ScheduleCopies(t.Context(), client.CopySchedule{Destination: filepath.Join(dir, "copies"), EverySeconds: 1}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for range 2 {
		last := n.places.View().Copies.LastAt
		if v, err := n.places.WaitFor(ctx, func(v *placement.View) bool { return v.Copies.LastAt > last }); err != nil {
			t.Fatalf("after the copy of %d: %+v", last, v.Copies)
		}
	}

	now := time.UnixMilli(1_700_000_000_000)
	last := func(after time.Duration) *api.CopiesInfo {
		return &api.CopiesInfo{Schedule: api.CopySchedule{EverySeconds: 3600}, LastAt: uint64(now.Add(after).UnixMilli())}
	}
	for _, c := range []struct {
		last       time.Duration
		sure, want bool
	}{{-time.Hour, false, true}, {-time.Minute, true, false}, {time.Second, true, false}, {365 * 24 * time.Hour, true, true}, {365 * 24 * time.Hour, false, false}} {
		if got := copyDue(last(c.last), now, c.sure); got != c.want {
			t.Errorf("the last copy is of %v from now, the time is sure: %v; a copy is due: %v", c.last, c.sure, got)
		}
	}
}
