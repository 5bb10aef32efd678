package mvcc

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/placement"
)

// TestColumnMemoryIsBounded: a full memory keeps the columns that reads use, and those of the read that
// fills it. It drops the others.
func TestColumnMemoryIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &ColumnMemory{maxBytes: 40 << 10, all: map[ColumnKey]*keptColumn{}} // three columns
		for n, step := range []struct {
			after  time.Duration
			column string // fields and partition
			known  bool
		}{
			{0, "a1", false}, {0, "a2", false}, {0, "a3", false}, {0, "a4", false},
			{0, "a4", false}, {0, "a1", true}, {0, "a2", true},
			{2 * time.Second, "b1", false}, {0, "b1", true}, // in place of a3
			{0, "c1", false}, {50 * time.Second, "c1", false}, {0, "a1", true},
			{20 * time.Second, "c1", false}, {0, "c1", true}, {0, "a1", true}, {0, "a2", false},
		} {
			<-time.After(step.after) // of virtual time
			k := ColumnKey{Fields: step.column[:1], Partition: placement.PartitionID(step.column[1])}
			known := m.Get(k) != nil
			if !known {
				makeColumn(t, m, k)
			}
			if used := m.Stats().Bytes; known != step.known || used > m.maxBytes {
				t.Errorf("step %d: the column %s is known: %v; %d bytes are used", n, step.column, known, used)
			}
		}
		for k := range m.all {
			m.Forget(k)
		}
		if used := m.Stats().Bytes; used != 0 {
			t.Errorf("without columns %d bytes are used", used)
		}
	})
}

// makeColumn caches a column of 11 KiB, if it fits.
func makeColumn(t *testing.T, m *ColumnMemory, k ColumnKey) {
	b := m.Builder(k)
	for i := range 100 {
		b.Add(fmt.Sprintf("%03d", 99-i), make([]byte, 100))
	}
	c := b.Column(1)
	if c == nil {
		return
	}
	if id, body := c.Row(7); id != "007" || len(body) != 100 || c.Len() != 100 {
		t.Errorf("the eighth of %d documents is %q with %d bytes", c.Len(), id, len(body))
	}
	m.Keep(k, c)
}
