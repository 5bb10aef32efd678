package mvcc

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pvfs "github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// In virtual time, each write of a table takes one step, and a flush takes that and its rests.
func TestFlushesRestWhileNothingWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writes := 0
		fs := errorfs.Wrap(pvfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, ".sst") {
				writes++
				time.Sleep(2 * paceStep)
			}
			return nil
		}))
		e, err := OpenEngine("state", EngineOptions{FS: fs, InlineValues: true})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		measure := func(name string, pause time.Duration, flush func() error) {
			time.Sleep(pause)
			fill(t, e, 1, 500, 1, 1000, 1)
			began, before := time.Now(), writes
			if err := flush(); err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprint(name, " ", time.Since(began) > time.Duration(writes-before)*2*paceStep))
		}
		measure("calm", 0, e.Flush)
		measure("frequent", 0, e.Flush)
		measure("calm again", 2*calmInterval, e.Flush)
		measure("removal", 2*calmInterval, func() error { return e.RemoveGroup(2) })
		measure("close", 2*calmInterval, e.Close)
		if want := "calm true, frequent false, calm again true, removal false, close false"; strings.Join(got, ", ") != want {
			t.Errorf("rested: %v, want %s", got, want)
		}
	})
}

// The first flush of a bulk load follows a calm period. It must not rest until the memory tables are full.
func TestBurstEndsTheRests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, err := OpenEngine("state", EngineOptions{FS: pvfs.NewMem()})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = e.Close() }()
		for _, pause := range []time.Duration{0, calmInterval, 0} {
			time.Sleep(2 * calmInterval)
			e.pacer.beginFlush()
			time.Sleep(pause)
			fill(t, e, 1, 1500, 1, 1000, 1)
			if got := e.pacer.mayPause(); got != (pause > 0) {
				t.Errorf("after 1.5 MB in %v, a flush rests: %v", pause, got)
			}
		}
	})
}
