package query

import (
	"hash/maphash"

	"github.com/impossibledb/idb/client/doc"
)

// A row costs four dependent cache misses in a table that exceeds the processor's caches: its slot, its group, the
// key and the sums. So the rows of a grouping that has only sums wait in a queue. Each step is then taken for all of
// them together, and the processor overlaps their misses.

const (
	// queuedFrom is from how many groups rows are queued. Their table takes about 2 MiB.
	queuedFrom = 8192
	// maxQueuedRows and maxQueuedBytes bound a queue, which Groups.Size leaves out.
	maxQueuedRows  = 64
	maxQueuedBytes = 16 << 10
)

// rowQueue has rows that were evaluated, but not added to their groups.
type rowQueue struct {
	rows   []queuedRow
	values []doc.Raw // for each row, one for each accumulator
	bytes  []byte    // of the above
	loaded int       // what preload has read, so that the compiler keeps those reads
}

type queuedRow struct {
	key, id []byte
	hash    uint64
	likely  *group // used by preload
}

func (q *rowQueue) keep(b []byte) []byte {
	start := len(q.bytes)
	q.bytes = append(q.bytes, b...)
	return q.bytes[start:]
}

func (g *Groups) queuesRows() bool { return len(g.all) >= queuedFrom && g.by.sums == len(g.by.fields) }

// enqueue is add for a row whose _id is evaluated.
func (g *Groups) enqueue(e *evaluator, id doc.Raw) error {
	q := &g.queue
	start := len(e.buf)
	row := queuedRow{id: q.keep(id), key: q.keep(e.groupKey(id))}
	e.buf = e.buf[:start]
	row.hash = maphash.Bytes(groupSeed, row.key)
	values := q.values
	for _, a := range g.by.fields {
		v, err := e.run(a.of)
		if err != nil {
			return err
		}
		if len(v) > maxSumState { // it is no number
			v = null
		}
		values = append(values, q.keep(v))
	}
	q.rows, q.values = append(q.rows, row), values
	if len(q.rows) == maxQueuedRows || len(q.bytes) >= maxQueuedBytes {
		g.drain()
	}
	return nil
}

// drain adds the queued rows to their groups, in order. Whatever reads the groups calls it first.
func (g *Groups) drain() {
	q := &g.queue
	if len(q.rows) == 0 {
		return
	}
	q.preload(g.slots)
	for n, row := range q.rows {
		one, _ := g.findKey(row.key, row.id) // only other accumulators can fail
		for i := range one.sums {
			one.sums[i].addNumber(q.values[n*len(one.sums)+i])
		}
	}
	if len(q.bytes) > 2*maxQueuedBytes {
		*q = rowQueue{}
	}
	q.rows, q.values, q.bytes = q.rows[:0], q.values[:0], q.bytes[:0]
}

// preload brings what the rows will probably need into the processor's cache.
func (q *rowQueue) preload(slots []groupSlot) {
	mask := uint64(len(slots) - 1)
	for i := range q.rows {
		q.rows[i].likely = slots[q.rows[i].hash&mask].group
	}
	for i := range q.rows {
		row := &q.rows[i]
		if slots[row.hash&mask].hash != row.hash {
			row.likely = slots[(row.hash+1)&mask].group
		}
		if row.likely != nil {
			q.loaded += len(row.likely.key) + len(row.likely.sums)
		}
	}
	for i := range q.rows {
		if one := q.rows[i].likely; one != nil {
			q.loaded += int(one.id[0])
			for k := range one.sums {
				q.loaded += one.sums[k].total.count
			}
		}
	}
	for i := range q.rows {
		q.rows[i].likely = nil // it would keep a flushed table's memory
	}
}
