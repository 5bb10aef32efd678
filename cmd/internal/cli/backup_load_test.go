package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// written is one acknowledged version; n < 0: a deletion.
type written struct {
	id   string
	n    int
	time client.Timestamp
}

// Clients write, in single writes and transactions over several shard groups, while
// copies are made. Any moment between the copies is restored as the clients know it:
// all of a transaction or nothing.
func TestCopiesUnderLoad(t *testing.T) {
	if testing.Short() {
		t.Skip("a load test")
	}
	t.Parallel()
	_, addr := devCluster(t, "--nodes", "3")
	run := func(at string, args ...string) string {
		t.Helper()
		code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + at, "IDB_TIMEOUT=60s"}, args...)
		if code != exit.OK {
			t.Fatalf("idb %s: exit code %d\n%s%s", strings.Join(args, " "), code, out, errOut)
		}
		return out
	}

	var mu sync.Mutex
	var log []written
	wrote := make(chan struct{})
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	for c := range 3 {
		conn, err := client.Dial(t.Context(), addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		clients.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(c), 5))
			for n := 0; ; n++ {
				select {
				case <-ctx.Done():
					return
				default:
				}
				ids := []string{fmt.Sprintf("c%d-%d", c, rng.IntN(30)), fmt.Sprintf("c%d-x%d", c, rng.IntN(30))}
				if rng.IntN(3) > 0 {
					ids = ids[:1]
				}
				value := n
				if rng.IntN(6) == 0 {
					value = -1
				}
				tx := conn.Begin()
				coll := tx.Collection("items")
				var err error
				for _, id := range ids {
					if value >= 0 {
						err = errors.Join(err, coll.Put(id, client.D{"n": value}))
					} else {
						err = errors.Join(err, coll.Delete(id))
					}
				}
				done, bad := tx.Commit(t.Context())
				if errors.Is(bad, client.ErrNotFound) || errors.Is(bad, client.ErrTxConflict) {
					continue // there was nothing to delete, or the last one is not resolved yet
				}
				err = errors.Join(err, bad)
				if err != nil {
					t.Errorf("client %d: %v", c, err)
					stop()
					return
				}
				mu.Lock()
				for _, id := range ids {
					log = append(log, written{id, value, done.Timestamp})
				}
				mu.Unlock()
				select {
				case wrote <- struct{}{}:
				default: // a copy is made
				}
			}
		})
	}
	dir := t.TempDir()
	for n := range 4 {
		for range 60 {
			select {
			case <-wrote:
			case <-ctx.Done():
				clients.Wait()
				t.FailNow()
			}
		}
		args := []string{"backup", "create", dir}
		if n == 2 {
			args = append(args, "--full")
		}
		run(addr, args...)
	}
	stop()
	clients.Wait()

	var copies []struct{ Clock time.Time }
	for line := range strings.Lines(run(addr, "backup", "list", dir, "-o", "json")) {
		var c struct{ Clock time.Time }
		if err := json.Unmarshal([]byte(line), &c); err != nil {
			t.Fatal(err)
		}
		copies = append(copies, c)
	}
	slices.SortFunc(log, func(a, b written) int { return cmp.Compare(a.time, b.time) })
	_, fresh := devCluster(t)
	rng, checked := rand.New(rand.NewPCG(9, 9)), 0
	for checked < 8 && !t.Failed() {
		// A whole millisecond, in which nothing was written: the command line has no
		// finer times.
		at := log[rng.IntN(len(log))].time.Time().Add(time.Millisecond)
		same := func(w written) bool { return w.time.Millis() == at.UnixMilli() }
		if at.Before(copies[0].Clock.Add(time.Millisecond)) || !at.Before(copies[len(copies)-1].Clock) || slices.ContainsFunc(log, same) {
			continue
		}
		checked++
		want := map[string]int{}
		for _, w := range log {
			if w.time.Millis() > at.UnixMilli() {
				break
			}
			if want[w.id] = w.n; w.n < 0 {
				delete(want, w.id)
			}
		}
		into := fmt.Sprint("at", checked)
		run(fresh, "backup", "restore", dir, "--collection", "items", "--into", into, "--at", at.UTC().Format(time.RFC3339Nano))
		got := map[string]int{}
		for line := range strings.Lines(run(fresh, "export", into)) {
			var d struct {
				ID string `json:"_id"`
				N  int    `json:"n"`
			}
			if err := json.Unmarshal([]byte(line), &d); err != nil {
				t.Fatal(err)
			}
			got[d.ID] = d.N
		}
		if !maps.Equal(got, want) {
			t.Errorf("as of %s restored is\n%v\nand was\n%v", at, got, want)
		}
	}
}
