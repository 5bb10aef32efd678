package mvcc

import (
	"bytes"
	"slices"
	"sort"
	"sync"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Image is the live documents of a collection in one shard group, in ID order. It is immutable, and shares its
// unchanged pages with the image from which it was derived. It has no pointer for each document, so it costs the
// garbage collector little.
type Image struct {
	pages []*imagePage // none is empty
	docs  int
	bytes int64

	divide     sync.Once
	partitions map[placement.PartitionID][]imagePosition // each in ID order; set by divide
}

type imagePage struct {
	columnRows
	heads []imageHead
}

// imageHead is what a document has besides its ID and its body.
type imageHead struct {
	version          uint64
	created, updated hlc.Timestamp
	partition        placement.PartitionID
}

type imagePosition struct{ page, row int32 }

const (
	// imagePageBytes is the size at which a page is full. A changed document costs a copy of its page.
	imagePageBytes = 16 << 10
	// ImageRowBytes is the memory of a document besides its ID and its body.
	ImageRowBytes = 56
)

func (p *imagePage) size() int64 {
	return p.bytes() + int64(p.Len())*(ImageRowBytes-columnRowBytes)
}

func (p *imagePage) id(i int) string {
	id, _ := p.Row(i)
	return id
}

// read fills row with a document, and returns its ID.
func (p *imagePage) read(i int, row *Row) (id string) {
	h := &p.heads[i]
	row.Version, row.Created, row.Updated = h.version, h.created, h.updated
	id, row.Body = p.Row(i)
	return id
}

// Len is the number of documents.
func (m *Image) Len() int { return m.docs }

// Bytes is the memory of the image.
func (m *Image) Bytes() int64 { return m.bytes }

// seek returns the position of the first document at or above an ID, or the start of the page after the last.
func (m *Image) seek(id string) (page, row int) {
	page = sort.Search(len(m.pages), func(i int) bool { return m.pages[i].id(m.pages[i].Len()-1) >= id })
	if page == len(m.pages) {
		return page, 0
	}
	p := m.pages[page]
	return page, sort.Search(p.Len(), func(i int) bool { return p.id(i) >= id })
}

// Get fills row with a document, and reports whether it exists.
func (m *Image) Get(id string, row *Row) bool {
	page, i := m.seek(id)
	return page < len(m.pages) && m.pages[page].read(i, row) == id
}

// Documents calls fn with the documents above an ID, or in reverse below it, until it returns false. An empty ID
// is no bound.
func (m *Image) Documents(after string, reverse bool, fn func(p placement.PartitionID, id string, row *Row) bool) {
	var row Row
	visit := func(p *imagePage, i int) bool { return fn(p.heads[i].partition, p.read(i, &row), &row) }
	if !reverse {
		for page, i := m.seek(after + "\x00"); page < len(m.pages); page, i = page+1, 0 {
			for p := m.pages[page]; i < p.Len(); i++ {
				if !visit(p, i) {
					return
				}
			}
		}
		return
	}
	page, i := len(m.pages), 0
	if after != "" {
		page, i = m.seek(after)
	}
	for page > 0 || i > 0 {
		if i == 0 {
			page--
			i = m.pages[page].Len()
		}
		i--
		if !visit(m.pages[page], i) {
			return
		}
	}
}

// ByPartition is Reader.ByPartition for a scan without a prefix.
func (m *Image) ByPartition(s *Scan, inside string, fn func(p placement.PartitionID, id string, row *Row) bool) {
	m.divide.Do(m.listPartitions)
	var row Row
	after := max(s.After, inside)
	for _, p := range s.Partitions {
		list := m.partitions[p]
		if after != "" {
			isAfter := func(i int) bool { return m.pages[list[i].page].id(int(list[i].row)) > after }
			list = list[sort.Search(len(list), isAfter):]
		}
		for _, at := range list {
			id := m.pages[at.page].read(int(at.row), &row)
			if s.Before != "" && id >= s.Before {
				break
			}
			if !fn(p, id, &row) {
				return
			}
		}
		after = s.After
	}
}

func (m *Image) listPartitions() {
	m.partitions = map[placement.PartitionID][]imagePosition{}
	for n, page := range m.pages {
		for i := range page.heads {
			p := page.heads[i].partition
			m.partitions[p] = append(m.partitions[p], imagePosition{int32(n), int32(i)})
		}
	}
}

// ImageBuilder derives an image from another one, or from nothing.
type ImageBuilder struct {
	image *Image
	old   []*imagePage // that are not passed yet
	next  int          // the first document of old[0] that is not passed yet

	page imagePage // being filled, but for its IDs
	ids  []byte
}

// NewImageBuilder begins with the documents of an image, which may be nil.
func NewImageBuilder(from *Image) *ImageBuilder {
	b := &ImageBuilder{image: new(Image)}
	if from != nil {
		b.old = from.pages
	}
	return b
}

// Set adds or replaces a document. A nil row removes it. The IDs of all calls must ascend.
func (b *ImageBuilder) Set(x LocatedID, row *Row) {
	for len(b.old) > 1 && b.old[1].id(0) <= x.ID {
		b.passPage()
	}
	for ; len(b.old) > 0 && b.next < b.old[0].Len(); b.next++ {
		id, body := b.old[0].Row(b.next)
		if id > x.ID {
			break
		}
		if id < x.ID {
			b.add(id, body, b.old[0].heads[b.next])
		}
	}
	if row != nil {
		b.add(x.ID, row.Body, imageHead{row.Version, row.Created, row.Updated, x.Partition})
	}
}

// passPage takes over the rest of an old page. It copies a whole one only to fill a page that is less than half full.
func (b *ImageBuilder) passPage() {
	p, first := b.old[0], b.next
	b.old, b.next = b.old[1:], 0
	if first == 0 && (b.page.Len() == 0 || b.filled() >= imagePageBytes/2) {
		b.flush()
		b.addPage(p)
		return
	}
	for i := first; i < p.Len(); i++ {
		id, body := p.Row(i)
		b.add(id, body, p.heads[i])
	}
	if first == 0 {
		b.flush() // or the overflow would move through all following pages
	}
}

func (b *ImageBuilder) filled() int64 { return b.page.size() + int64(len(b.ids)) }

func (b *ImageBuilder) add(id string, body []byte, head imageHead) {
	p := &b.page
	b.ids = append(b.ids, id...)
	p.bodies = append(p.bodies, body...)
	p.ends = append(p.ends, columnEnd{uint32(len(b.ids)), uint32(len(p.bodies))})
	p.heads = append(p.heads, head)
	if b.filled() >= imagePageBytes {
		b.flush()
	}
}

func (b *ImageBuilder) flush() {
	p := &b.page
	if p.Len() == 0 {
		return
	}
	b.addPage(&imagePage{columnRows{string(b.ids), bytes.Clone(p.bodies), slices.Clone(p.ends)}, slices.Clone(p.heads)})
	b.ids, p.bodies, p.ends, p.heads = b.ids[:0], p.bodies[:0], p.ends[:0], p.heads[:0]
}

func (b *ImageBuilder) addPage(p *imagePage) {
	b.image.pages = append(b.image.pages, p)
	b.image.docs += p.Len()
	b.image.bytes += p.size()
}

// Bytes is the memory of the pages that are finished.
func (b *ImageBuilder) Bytes() int64 { return b.image.bytes }

// Image ends the builder.
func (b *ImageBuilder) Image() *Image {
	for len(b.old) > 0 {
		b.passPage()
	}
	b.flush()
	return b.image
}

// ImageMemory is the budget of the images that groups keep for scans.
func (e *Engine) ImageMemory() *ResidentMemory { return e.images }
