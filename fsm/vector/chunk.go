package vector

import (
	"encoding/binary"
	"slices"

	"github.com/impossibledb/idb/placement"
)

// chunk is some entries. It has no pointer for each, so the garbage collector passes over it.
//
// A copy of a chunk may be appended to while the original is searched, if isShared is set in the copy.
type chunk struct {
	signs  []byte // the full blocks (kernel.go)
	tail   []byte // the last block, unless it is full
	blocks []extremes
	rows   []row
	codes  []byte
	texts  []byte // for each row its ID, and its filter fields unless codes.filters has them

	shortest, longest float32
	isShared          bool // an older revision reads tail and blocks, which are not append-only
}

// extremes bound the rows of a block, so that one threshold serves for all of them.
type extremes struct{ shortest, longest, leastFactor, mostFactor, mostError float32 }

// row is what the scan of the signs needs of an entry, and where the rest is.
type row struct {
	length, signFactor, signError float32
	partition                     placement.PartitionID
	idEnd, end                    uint32 // in texts
	filters                       uint16 // in codes.filters; 0: they are in texts
	idHash                        uint16
}

// entry is a row with its data.
type entry struct {
	row
	code       code
	id, fields []byte
}

// chunkOf returns a chunk with some entries, and no spare memory for codes.
func chunkOf(entries []entry) (k chunk) {
	if len(entries) > 0 {
		k.reserve(len(entries), len(entries[0].code))
	}
	for i := range entries {
		k.add(&entries[i])
	}
	return k
}

// reserve sets the capacity to a number of rows, whose codes have a size.
func (k *chunk) reserve(rows, size int) {
	columns := (size - codeHead) / 4
	k.rows = append(make([]row, 0, rows), k.rows...)
	k.codes = append(make([]byte, 0, rows*size), k.codes...)
	k.signs = append(make([]byte, 0, (rows-rows%blockRows)*columns), k.signs...)
}

func (k *chunk) add(e *entry) {
	if k.isShared {
		k.tail, k.blocks, k.isShared = slices.Clone(k.tail), slices.Clone(k.blocks), false
	}
	n, r := len(k.rows), e.row
	if n == cap(k.rows) {
		k.reserve(n+n/8+4, len(e.code)) // append would leave more memory unused
	}
	k.texts = append(k.texts, e.id...)
	r.idEnd = uint32(len(k.texts))
	k.texts = append(k.texts, e.fields...)
	r.end = uint32(len(k.texts))
	k.rows = append(k.rows, r)
	k.codes = append(k.codes, e.code...)
	k.addSigns(n%blockRows, e.code.levels())

	if n == 0 {
		k.shortest = r.length
	}
	k.shortest, k.longest = min(k.shortest, r.length), max(k.longest, r.length)
	if n%blockRows == 0 {
		k.blocks = append(k.blocks, extremes{shortest: r.length, leastFactor: r.signFactor})
	}
	b := &k.blocks[n/blockRows]
	b.shortest, b.longest = min(b.shortest, r.length), max(b.longest, r.length)
	b.leastFactor, b.mostFactor = min(b.leastFactor, r.signFactor), max(b.mostFactor, r.signFactor)
	b.mostError = max(b.mostError, r.signError)
}

// addSigns writes row n of the last block.
func (k *chunk) addSigns(n int, levels []byte) {
	columns := len(levels) / 4
	if k.tail == nil {
		k.tail = make([]byte, blockRows*columns)
	}
	for column := range columns {
		// The multiplication gathers the lowest bits of four bytes.
		four := binary.LittleEndian.Uint32(levels[4*column:])
		k.tail[column*blockRows+n] = byte(four>>3&0x01010101*0x10204080>>28 | four>>7&0x01010101*0x10204080>>28<<4)
	}
	if n == blockRows-1 {
		k.signs = append(k.signs, k.tail...)
	}
}

// block returns the signs of a block. Those beyond the last row are arbitrary.
func (k *chunk) block(b int) []byte {
	if size := len(k.tail); b*size < len(k.signs) {
		return k.signs[b*size:][:size]
	}
	return k.tail
}

func (k *chunk) id(n int) []byte {
	if n == 0 {
		return k.texts[:k.rows[0].idEnd]
	}
	return k.texts[k.rows[n-1].end:k.rows[n].idEnd]
}

func (k *chunk) fields(n int) []byte { return k.texts[k.rows[n].idEnd:k.rows[n].end] }

func (k *chunk) entries() []entry {
	entries := make([]entry, len(k.rows))
	size := len(k.codes) / max(len(k.rows), 1)
	for n, r := range k.rows {
		entries[n] = entry{r, k.codes[n*size:][:size], k.id(n), k.fields(n)}
	}
	return entries
}

func (k *chunk) bytes() int64 {
	const chunkBytes, extremesBytes, rowBytes = 160, 20, 28
	data := cap(k.signs) + cap(k.tail) + cap(k.codes) + cap(k.texts)
	return int64(chunkBytes + extremesBytes*cap(k.blocks) + rowBytes*cap(k.rows) + data)
}
