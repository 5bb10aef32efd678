package search

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
)

// docKey is a document's place among the entries of one key.
type docKey struct {
	partition placement.PartitionID
	id        string
}

func (a docKey) compare(b docKey) int {
	if a.partition != b.partition {
		return cmp.Compare(a.partition, b.partition)
	}
	return strings.Compare(a.id, b.id)
}

// next is the least key above a.
func (a docKey) next() docKey { return docKey{a.partition, a.id + "\x00"} }

type posting struct {
	docKey
	payload []byte
}

const (
	// seekEntries is how many entries can be read in the time of a seek.
	seekEntries = 16
	minChunk    = 8
	maxChunk    = 256
	// maxBuffered bounds the postings that all cursors of a search hold, and maxBufferedBytes their payloads.
	maxBuffered      = 1 << 18
	maxBufferedBytes = 16 << 20
)

// cursor moves forward through the documents that have a key in a range. It reads the entries of a single key
// in chunks, which grow while most entries are used and shrink while most are skipped. Those of several keys
// are not in document order, so each chunk takes a pass over the range.
type cursor struct {
	search *scan.Search
	keys   index.Range
	shares int // cursors in the search
	memory *searchMemory
	bytes  int // of memory

	buffer   []posting
	payloads []byte
	at       int // in buffer
	used     int // postings of buffer that seek has returned
	chunk    int
	last     bool // nothing follows buffer
	err      error
}

// seek returns the first posting at or after a document; nil: there is none, or reading has failed.
func (c *cursor) seek(to docKey) *posting {
	from := c.at
	for c.at < len(c.buffer) && c.buffer[c.at].compare(to) < 0 {
		c.at++
	}
	if c.at > from {
		c.used++
	}
	if c.at == len(c.buffer) && !c.last {
		c.read(to)
	}
	if c.at == len(c.buffer) {
		return nil
	}
	return &c.buffer[c.at]
}

// read replaces the buffer. The memory of a search exceeds its limit by one buffer at most.
func (c *cursor) read(from docKey) {
	switch {
	case c.memory.err != nil:
		c.buffer = nil
	case c.keys.Point:
		c.readChunk(from)
	default:
		c.readRange(from)
	}
	const postingBytes = 48
	bytes := cap(c.payloads) + postingBytes*cap(c.buffer)
	for i := range c.buffer {
		bytes += len(c.buffer[i].id)
	}
	c.memory.grow(bytes - c.bytes)
	c.bytes = bytes
	c.err = cmp.Or(c.err, c.memory.err)
	c.at, c.used, c.last = 0, 0, c.last || c.err != nil
}

func (c *cursor) readChunk(from docKey) {
	switch {
	case c.chunk == 0:
		c.chunk = seekEntries
	case (c.used-1)*seekEntries >= c.chunk:
		c.chunk *= 4
	default:
		c.chunk = minChunk
	}
	c.chunk = max(minChunk, min(c.chunk, maxChunk, maxBuffered/c.shares))
	if cap(c.payloads) > 2*maxBufferedBytes/c.shares { // one document has made it large
		clear(c.buffer[:cap(c.buffer)])
		c.payloads = nil
	}
	c.buffer, c.payloads, c.last = c.buffer[:0], c.payloads[:0], true
	start := c.keys.From
	if from != (docKey{}) {
		start = mvcc.AppendID(binary.BigEndian.AppendUint32(slices.Clip(start), uint32(from.partition)), from.id)
	}
	c.err = c.search.Entries(index.Range{From: start, To: c.keys.To}, false, func(e fsm.IndexEntry) bool {
		c.payloads = append(c.payloads, e.Stored...)
		c.buffer = append(c.buffer, posting{docKey{e.Partition, e.ID()}, c.payloads[len(c.payloads)-len(e.Stored):]})
		c.last = len(c.buffer) < c.chunk && len(c.payloads) < maxBufferedBytes/c.shares
		return c.last
	})
}

func (c *cursor) readRange(from docKey) {
	most := max(maxChunk, maxBuffered/c.shares)
	c.buffer, c.last = c.buffer[:0], true
	compact := func() {
		slices.SortFunc(c.buffer, func(a, b posting) int { return a.compare(b.docKey) })
		c.buffer = slices.CompactFunc(c.buffer, func(a, b posting) bool { return a.docKey == b.docKey })
		if len(c.buffer) > most {
			c.buffer, c.last = c.buffer[:most], false
		}
	}
	c.err = c.search.Entries(c.keys, false, func(e fsm.IndexEntry) bool {
		if d := (docKey{e.Partition, e.ID()}); d.compare(from) >= 0 && (c.last || d.compare(c.buffer[most-1].docKey) < 0) {
			c.buffer = append(c.buffer, posting{docKey: d})
		}
		if len(c.buffer) == 2*most {
			compact()
		}
		return true
	})
	compact()
}

// cursors are those of one search.
type cursors []*cursor

func newCursors(s *scan.Search, keys []index.Range) cursors {
	all, memory := make(cursors, len(keys)), new(searchMemory)
	for i := range keys {
		all[i] = &cursor{search: s, keys: keys[i], shares: len(keys), memory: memory}
	}
	return all
}

// close releases the memory of the search.
func (all cursors) close() {
	if len(all) > 0 {
		all[0].memory.grow(-all[0].memory.bytes)
	}
}

// first returns the first document at or after from that any cursor has.
func (all cursors) first(from docKey) (least docKey, ok bool) {
	for _, c := range all {
		if p := c.seek(from); p != nil && (!ok || p.compare(least) < 0) {
			least, ok = p.docKey, true
		}
	}
	return least, ok
}

func (all cursors) err() error {
	for _, c := range all {
		if c.err != nil {
			return c.err
		}
	}
	return nil
}

// merge is a heap of the next posting of each cursor, by document and then in the order of the cursors.
type merge []head

type head struct {
	*posting
	cursor *cursor
	order  int
}

func (a *head) compare(b *head) int { return cmp.Or(a.docKey.compare(b.docKey), a.order-b.order) }

func newMerge(all cursors) (m merge) {
	for i, c := range all {
		if p := c.seek(docKey{}); p != nil {
			m = append(m, head{p, c, i})
		}
	}
	slices.SortFunc(m, func(a, b head) int { return a.compare(&b) })
	return m
}

// advance replaces the first posting with the next one of its cursor.
func (m *merge) advance() {
	h := *m
	if h[0].posting = h[0].cursor.seek(h[0].next()); h[0].posting == nil {
		h[0], h = h[len(h)-1], h[:len(h)-1]
		*m = h
	}
	for i, child := 0, 1; child < len(h); i, child = child, 2*child+1 {
		if child+1 < len(h) && h[child+1].compare(&h[child]) < 0 {
			child++
		}
		if h[i].compare(&h[child]) < 0 {
			return
		}
		h[i], h[child] = h[child], h[i]
	}
}

// hitQueue offers hits in batches, the best first, so that few documents are fetched and then displaced.
// The batches grow, because the top-k changes less and less.
type hitQueue struct {
	search *scan.Search
	hits   []scan.Hit
	size   int
	failed bool
}

// add reports whether it has offered a batch.
func (q *hitQueue) add(d docKey, score float64) bool {
	if s := q.search; s.Wants(score) && !s.Passed(score) {
		q.hits = append(q.hits, scan.Hit{Partition: d.partition, ID: d.id, Score: score, Scored: true})
	}
	if len(q.hits) < max(q.size, min(2*q.search.First, maxChunk), 1) {
		return false
	}
	q.size = min(2*len(q.hits), maxChunk)
	q.flush()
	return true
}

func (q *hitQueue) flush() {
	slices.SortFunc(q.hits, compareHits)
	for _, h := range q.hits {
		q.failed = q.failed || !q.search.Offer(h)
	}
	q.hits = q.hits[:0]
}
