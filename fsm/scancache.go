package fsm

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// scanCache has images of the collections that queries scan repeatedly. The engine stores documents by partition,
// so a scan of it seeks in each, merges the levels of the LSM tree, and sorts the result.
//
//  1. Large reads count the documents that they take from the engine.
//  2. When those are twice the collection, the next such read builds an image as of its timestamp. For a small
//     collection the first one does, because its scan consists mostly of seeks.
//  3. A read at another timestamp derives its image from that one, with the documents that changed in between.
//     If those are too many, the image is dropped and the count starts again. A small one is rebuilt at once.
//
// Invariant: an image has the documents of all partitions of the group at a timestamp that was closed in all of
// them. So it stays true without any work in Apply, until a move, an erasure or an installed Raft snapshot.
type scanCache struct {
	memory     *mvcc.ResidentMemory
	generation atomic.Uint64 // counts the resets

	mu    sync.Mutex
	reads map[placement.CollectionID]uint64       // guarded by mu; documents that came from the engine
	of    map[placement.CollectionID]*cachedImage // guarded by mu
}

// cachedImage is one collection's part of a scanCache.
type cachedImage struct {
	latest atomic.Pointer[datedImage] // nil: it is being built
	// deriving is held by the read that makes an image. Others read the engine meanwhile, which bounds the memory.
	deriving sync.Mutex
	share    mvcc.Reservation
}

type datedImage struct {
	*mvcc.Image
	at hlc.Timestamp
}

const (
	// maxImageDocs bounds the time for which a read builds an image, to about half a second.
	maxImageDocs = 250_000
	// scansBeforeImage keeps one export from building an image, and bounds the work for images that are never used.
	scansBeforeImage = 2
	// A collection is thin if it has at least minThinDocs documents, and fewer than thinPartitionDocs in an average
	// partition. Up to smallImageBytes, its image costs little more than a scan.
	minThinDocs, thinPartitionDocs = 256, 16
	smallImageBytes                = 2 << 20
	// maxCountedCollections bounds scanCache.reads, which then starts over.
	maxCountedCollections = 4096
	// imageBytes is the memory of an empty image.
	imageBytes = 1 << 10
)

func (c *scanCache) noteReads(of placement.CollectionID, docs uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reads == nil || len(c.reads) >= maxCountedCollections {
		c.reads = map[placement.CollectionID]uint64{}
	}
	c.reads[of] += docs
}

// isThin reports whether the work for each partition dominates a scan.
func isThin(docs uint64, partitions int) bool {
	return docs >= minThinDocs && docs < thinPartitionDocs*uint64(partitions)
}

// imageDocs returns the number of documents in a collection's image, or 0 if it has none.
func (c *scanCache) imageDocs(of placement.CollectionID) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.of[of]; e != nil && e.latest.Load() != nil {
		return uint64(e.latest.Load().Len())
	}
	return 0
}

// find returns the entry of a collection with so many documents, or nil. It adds one if an image is due.
func (c *scanCache) find(of placement.CollectionID, docs uint64, small bool) *cachedImage {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of[of] == nil && docs > 0 && docs <= maxImageDocs && (small || c.reads[of] >= scansBeforeImage*docs) {
		c.of[of] = new(cachedImage)
	}
	return c.of[of]
}

// reserve sets the memory of an entry, and reports whether it fits and the entry is still cached.
func (c *scanCache) reserve(of placement.CollectionID, e *cachedImage, bytes int64) bool {
	fits := c.memory.Resize(&e.share, imageBytes+bytes, func() { c.drop(of) })
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of[of] != e {
		c.memory.Release(&e.share)
		return false
	}
	return fits
}

func (c *scanCache) drop(of placement.CollectionID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.of[of]; e != nil {
		c.memory.Release(&e.share)
	}
	delete(c.of, of)
	delete(c.reads, of)
}

// reset drops all images. It follows the batch that has outdated them, and precedes its publication.
func (c *scanCache) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.generation.Add(1)
	for _, e := range c.of {
		c.memory.Release(&e.share)
	}
	c.of, c.reads = map[placement.CollectionID]*cachedImage{}, nil
}

func (s *snapshot) UseScanCache() (cached bool, err error) {
	if s.readState == nil {
		return false, errClosed
	}
	if s.large || s.at == 0 || len(s.of.Ranges) != 1 || len(s.of.Documents) > 0 || s.of.Ranges[0].Prefix != "" {
		return s.image != nil, nil
	}
	s.large = true
	scan, err := s.scan(0)
	if err != nil {
		return false, err
	}
	docs, bytes, err := s.m.Count(scan.Collection)
	if err != nil {
		return false, err
	}
	small := bytes <= smallImageBytes && isThin(docs, len(scan.Partitions))
	if e := s.m.images.find(scan.Collection, docs, small); e != nil {
		keys := s.reader.Keys
		s.image, err = s.imageFrom(e, scan, small)
		s.reader.Keys = keys // a query's cost does not include the cache's
	}
	if s.imageGeneration != s.m.images.generation.Load() { // some changes may have been removed meanwhile
		s.image = nil
	}
	return s.image != nil, err
}

// imageFrom returns the image at the snapshot's timestamp, or nil.
func (s *snapshot) imageFrom(e *cachedImage, scan *mvcc.Scan, small bool) (image *mvcc.Image, err error) {
	cache, view := &s.m.images, s.m.view.Load()
	if s.imageGeneration != cache.generation.Load() {
		return nil, nil // the reader may be older than the entry
	}
	e.share.Touch()
	old := e.latest.Load()
	if old != nil && (old.at == s.at || !s.m.changed.after(scan.Collection, min(old.at, s.at))) {
		return old.Image, nil
	}
	// In other partitions than those of the read, its timestamp may not be closed.
	whole := len(scan.Partitions) == len(view.partitions) || mutant.On(mutant.ImageOfPart)
	if !whole || !e.deriving.TryLock() {
		return nil, nil
	}
	defer e.deriving.Unlock()
	old = e.latest.Load()
	if old != nil {
		image, err = s.deriveImage(old, scan, view)
	}
	if old == nil || small && old.at < s.at && image == nil && err == nil {
		image, err = s.buildImage(e, scan)
	}
	switch {
	case old != nil && old.at > s.at: // the later image stays
	case image != nil && cache.reserve(scan.Collection, e, image.Bytes()):
		e.latest.Store(&datedImage{image, s.at})
	default:
		cache.drop(scan.Collection)
	}
	return image, err
}

// buildImage returns nil if the image does not fit.
func (s *snapshot) buildImage(e *cachedImage, scan *mvcc.Scan) (*mvcc.Image, error) {
	docs, bytes, err := s.m.Count(scan.Collection)
	reserved := int64(bytes + docs*mvcc.ImageRowBytes)
	if err != nil || !s.m.images.reserve(scan.Collection, e, reserved) {
		return nil, err
	}
	s.skipEmpty(scan)
	scan.Expected = 4 * int(docs) // so that one seek reads a small partition, also if it is above the average
	b := mvcc.NewImageBuilder(nil)
	fits := true
	err = s.reader.LocatedDocuments(scan, func(x mvcc.LocatedID, row *mvcc.Row) bool {
		s.throttle()
		b.Set(x, row)
		if b.Bytes() > reserved {
			reserved = b.Bytes()
			fits = s.m.images.reserve(scan.Collection, e, reserved)
		}
		return fits
	})
	if err != nil || !fits {
		return nil, err
	}
	return b.Image(), nil
}

// deriveImage returns nil if the changes are too many or unknown, or if they would double the memory of the image.
func (s *snapshot) deriveImage(old *datedImage, scan *mvcc.Scan, v *view) (*mvcc.Image, error) {
	q := ChangesQuery{
		Partitions: scan.Partitions,
		Collection: scan.Collection,
		From:       AfterChanges(min(old.at, s.at)),
		To:         max(old.at, s.at),
		Limit:      max(old.Len()/docsPerChange, fewChanges),
	}
	if mutant.On(mutant.ImageForwardOnly) {
		q.To = s.at
	}
	byPartition, known, err := s.m.changedIDs(&q, v.since)
	if err != nil || !known {
		return nil, err
	}
	var changed []mvcc.LocatedID
	for p, ids := range byPartition {
		for _, id := range ids {
			changed = append(changed, mvcc.LocatedID{ID: id, Partition: p})
		}
	}
	if len(changed) == 0 {
		return old.Image, nil
	}
	slices.SortFunc(changed, func(a, b mvcc.LocatedID) int { return strings.Compare(a.ID, b.ID) })
	b := mvcc.NewImageBuilder(old.Image)
	for _, x := range changed {
		s.throttle()
		s.key = mvcc.AppendDocument(s.key[:0], s.m.group, x.Partition, scan.Collection, x.ID)
		row, found, err := s.reader.AtTime(s.key, s.at)
		if err != nil || b.Bytes() > 2*old.Bytes() {
			return nil, err
		}
		if found && !row.Deleted {
			b.Set(x, &row)
		} else {
			b.Set(x, nil)
		}
	}
	return b.Image(), nil
}
