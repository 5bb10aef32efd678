package vector

import (
	"hash/maphash"
	"math"
	"slices"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

// codes are the entries of one vector field in one shard group, in memory (fsm.Revisable).
//
// A search should read only the entries near its query, but must not wait until they are clustered. So:
//
//  1. Add appends an entry to the loose chunks, which every search reads.
//  2. Improved moves loose entries to the cell with the most similar center, and splits cells that grow too large.
//  3. Improved then visits cells in turn, in proportion to the entries that have come and gone. It computes a cell's
//     center anew, and moves the entries that now belong elsewhere. So the cells follow data that drifts.
//
// Invariants: each entry is in exactly one chunk, so the clustering affects only the speed and the recall of
// approximate searches. A revision changes no memory that an older one reads.
type codes struct {
	dimensions int
	loose      []chunk
	cells      []chunk
	centers    []byte // a code for each cell
	count      int    // of all entries

	nextCell  int // to visit
	unvisited int // how many entries the visits still have to cover

	// filters are filter fields that rows share, so that a search evaluates them once. The first is unused.
	filters     []string
	filterIndex map[string]uint16 // searches do not read it

	chunkBytes, filterBytes int64
}

const (
	looseRows = 32 * blockRows // of a loose chunk at most
	maxShared = 4096           // filters
)

var idSeed = maphash.MakeSeed()

func hashID(id string) uint16 { return uint16(maphash.String(idSeed, id)) }

func newCodes(dimensions int) *codes {
	return &codes{dimensions: dimensions, filters: []string{""}, filterIndex: map[string]uint16{}}
}

// Bytes implements fsm.Resident.
func (c *codes) Bytes() int64 { return c.chunkBytes + c.filterBytes + int64(cap(c.centers)) }

// Len implements fsm.Revisable.
func (c *codes) Len() int { return c.count }

// Add implements fsm.Resident.
func (c *codes) Add(stored *fsm.IndexEntry) {
	size, id := codeBytes(c.dimensions), stored.ID()
	c.add(stored.Partition, id, stored.Stored[:size], stored.Stored[size:])
}

func (c *codes) add(p placement.PartitionID, id string, of code, fields []byte) {
	factor := of.signFactor()
	e := entry{code: of, id: []byte(id), row: row{
		length:     round32(of.length()),
		signFactor: float32(factor),
		signError:  float32(math.Sqrt(max(float64(padded(c.dimensions))*factor*factor-1, 0))),
		partition:  p,
		filters:    c.share(fields),
		idHash:     hashID(id),
	}}
	if e.filters == 0 {
		e.fields = fields
	}
	if len(c.loose) == 0 || len(c.loose[len(c.loose)-1].rows) == looseRows {
		var k chunk
		if len(c.loose) > 0 { // many entries are arriving
			k.reserve(looseRows, len(of))
		}
		c.loose = append(c.loose, k)
		c.chunkBytes += k.bytes()
	}
	k := &c.loose[len(c.loose)-1]
	c.chunkBytes -= k.bytes()
	k.add(&e)
	c.chunkBytes += k.bytes()
	c.count++
}

// share returns the position of some filter fields in filters, or 0 if that is full.
func (c *codes) share(fields []byte) uint16 {
	at, known := c.filterIndex[string(fields)]
	if known || len(c.filters) == maxShared {
		return at
	}
	at = uint16(len(c.filters))
	c.filters = append(c.filters, string(fields))
	c.filterIndex[c.filters[at]] = at
	c.filterBytes += int64(len(fields)) + 80
	return at
}

// Without implements fsm.Revisable.
func (c *codes) Without(ids map[string]bool) fsm.Revisable {
	var hashes [1 << 16]bool
	for id := range ids {
		hashes[hashID(id)] = true
	}
	next := c.revision()
	for k := range next.chunks {
		for n := range k.rows {
			if hashes[k.rows[n].idHash] && ids[string(k.id(n))] {
				*k = chunkOf(slices.DeleteFunc(k.entries(), func(e entry) bool { return ids[string(e.id)] }))
				break
			}
		}
	}
	next.loose = slices.DeleteFunc(next.loose, func(k chunk) bool { return len(k.rows) == 0 })
	next.measure()
	next.scheduleVisits(c.count - next.count)
	return next
}

// revision returns a copy that may be changed.
func (c *codes) revision() *codes {
	next := *c
	next.loose, next.cells, next.centers = slices.Clone(c.loose), slices.Clone(c.cells), slices.Clone(c.centers)
	for k := range next.chunks {
		k.isShared = true
	}
	return &next
}

// measure counts the entries and their memory anew.
func (c *codes) measure() {
	c.count, c.chunkBytes = 0, 0
	for k := range c.chunks {
		c.count += len(k.rows)
		c.chunkBytes += k.bytes()
	}
}

// chunks iterates over the cells and the loose chunks.
func (c *codes) chunks(yield func(*chunk) bool) {
	for _, list := range [][]chunk{c.cells, c.loose} {
		for i := range list {
			if !yield(&list[i]) {
				return
			}
		}
	}
}
