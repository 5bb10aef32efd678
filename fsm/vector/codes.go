package vector

import (
	"encoding/binary"
	"math"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

// codes are the entries of one vector field in one shard group, in memory (fsm.Resident).
type codes struct {
	dimensions int
	chunks     []*chunk
	// filters are the different filter fields of the documents. The first is empty: they are unknown.
	filters     []string
	filterIndex map[string]uint32
	size        int64
}

// chunk is up to chunkRows entries. It has no pointer for each, so the garbage collector passes over it.
type chunk struct {
	signs  []byte // blocks (kernel.go)
	rows   []row
	blocks []extremes
	codes  []byte
	ids    []byte
}

// extremes bound the rows of a block, so that one threshold serves for all of them.
type extremes struct{ shortest, longest, leastFactor, mostFactor, mostError float32 }

// row is what the scan of the signs needs of an entry, and where the rest is.
type row struct {
	length, signFactor, signError float32
	filters                       uint32 // in codes.filters
	partition                     placement.PartitionID
	idEnd                         uint32
}

const (
	chunkRows = 32 * blockRows
	rowBytes  = 25 // with its share of the extremes
	// maxShared bounds the filter fields that are looked up, so that equal ones are evaluated once.
	maxShared = 4096
)

func newCodes(dimensions int) *codes {
	return &codes{dimensions: dimensions, filters: []string{""}, filterIndex: map[string]uint32{"": 0}}
}

// Bytes implements fsm.Resident.
func (c *codes) Bytes() int64 { return c.size }

// Add implements fsm.Resident.
func (c *codes) Add(e *fsm.IndexEntry) {
	size, columns := codeBytes(c.dimensions), padded(c.dimensions)/8
	if len(c.chunks) == 0 || len(c.chunks[len(c.chunks)-1].rows) == cap(c.chunks[len(c.chunks)-1].rows) {
		rows := min(blockRows<<min(len(c.chunks), 8), chunkRows)
		c.chunks = append(c.chunks, &chunk{signs: make([]byte, rows*columns), rows: make([]row, 0, rows), codes: make([]byte, 0, rows*size)})
		c.size += int64(rows * (columns + rowBytes + size))
	}
	k, entry := c.chunks[len(c.chunks)-1], code(e.Stored[:size])
	n, levels := len(k.rows), entry.levels()
	block := k.signs[n/blockRows*blockRows*columns+n%blockRows:]
	for column := range columns {
		// The multiplication gathers the lowest bits of four bytes.
		four := binary.LittleEndian.Uint32(levels[4*column:])
		block[column*blockRows] = byte(four>>3&0x01010101*0x10204080>>28 | four>>7&0x01010101*0x10204080>>28<<4)
	}
	c.size -= int64(cap(k.ids))
	k.codes, k.ids = append(k.codes, entry...), append(k.ids, e.ID()...)
	c.size += int64(cap(k.ids))
	factor := entry.signFactor()
	r := row{
		length: round32(entry.length()), signFactor: float32(factor), signError: float32(math.Sqrt(max(float64(8*columns)*factor*factor-1, 0))),
		filters: c.share(e.Stored[size:]), partition: e.Partition, idEnd: uint32(len(k.ids)),
	}
	if k.rows = append(k.rows, r); n%blockRows == 0 {
		k.blocks = append(k.blocks, extremes{r.length, r.length, r.signFactor, r.signFactor, r.signError})
	}
	b := &k.blocks[n/blockRows]
	*b = extremes{min(b.shortest, r.length), max(b.longest, r.length), min(b.leastFactor, r.signFactor), max(b.mostFactor, r.signFactor), max(b.mostError, r.signError)}
}

// share returns the position of some filter fields in filters.
func (c *codes) share(fields []byte) uint32 {
	at, known := c.filterIndex[string(fields)]
	if known {
		return at
	}
	at, c.filters = uint32(len(c.filters)), append(c.filters, string(fields))
	if c.size += int64(len(fields)) + 32; len(c.filterIndex) < maxShared {
		c.filterIndex[c.filters[at]] = at
		c.size += 48
	}
	return at
}

func (k *chunk) id(n int) []byte {
	if n == 0 {
		return k.ids[:k.rows[0].idEnd]
	}
	return k.ids[k.rows[n-1].idEnd:k.rows[n].idEnd]
}
