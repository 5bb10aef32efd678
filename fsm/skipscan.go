package fsm

import (
	"bytes"
	"errors"
	"sync"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/placement"
)

// skipCache has the entries at which skip scans of optimistic reads have landed, because each costs a seek in every
// level of the LSM tree. Apply does not maintain it: a scan is valid while the list of written rows shows that its
// range is unchanged.
type skipCache struct {
	mu    sync.Mutex
	scans map[keySpan]skipScan // guarded by mu
	bytes int                  // guarded by mu
}

// skipScan is a scan that has reached the end of its range.
type skipScan struct {
	steps []skipStep // immutable
	bytes int
	since uint64 // it reflects all log entries up to this one
}

type skipStep struct {
	IndexEntry
	skip int
}

const (
	// maxSkipCacheBytes bounds a skipCache, which then starts over. One scan may take a quarter.
	maxSkipCacheBytes = 512 << 10
	// skipStepBytes is the memory of a step or a scan, besides its keys.
	skipStepBytes = 128

	// stepsBeforeSeek is how many unwanted entries SkipEntries passes before it seeks.
	stepsBeforeSeek = 3
	// directSeeks is how many times it then seeks without a step. The engine does that faster after another seek.
	directSeeks = 15
)

func (c *skipCache) get(span keySpan) (scan skipScan, found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	scan, found = c.scans[span]
	return scan, found
}

// keep stores a scan if its range is unchanged, and reports whether it is. Log entries up to applied are listed.
func (c *skipCache) keep(span keySpan, scan skipScan, written *writtenRows, applied uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bytes -= c.scans[span].bytes
	delete(c.scans, span)
	changed, known := written.any(scan.since, span.has)
	if !known || changed && !mutant.On(mutant.SkipScanStale) {
		return false
	}
	if c.scans == nil || c.bytes+scan.bytes > maxSkipCacheBytes {
		c.scans, c.bytes = map[keySpan]skipScan{}, 0
	}
	scan.since = max(scan.since, applied)
	c.scans[span] = scan
	c.bytes += scan.bytes
	return true
}

// reset frees the keys, which may be erased ones. The list of written rows must have been reset already.
func (c *skipCache) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.scans, c.bytes = nil, 0
}

// skipVisitor is the callback of Snapshot.SkipEntries.
type skipVisitor = func(IndexEntry) (skip int, more bool)

func (s *snapshot) SkipEntries(in int, x *plan.Index, keys index.Range, fn skipVisitor) error {
	if s.readState == nil {
		return errClosed
	}
	inPartitions, err := s.rangePartitions(in)
	if err != nil {
		return err
	}
	visit := func(e IndexEntry) (skip int, more bool) {
		if !s.inRange(in, inPartitions, &e) {
			return 0, true
		}
		return fn(e)
	}
	id := placement.IndexID(x.Number)
	if !s.optimistic {
		return s.skipStored(in, id, keys, nil, visit)
	}
	span := indexSpan(id, keys.From, keys.To)
	if scan, found := s.m.skips.get(span); found && s.m.skips.keep(span, scan, &s.m.written, s.resolved) {
		return s.skipCached(in, id, keys, scan.steps, visit)
	}
	scan := skipScan{since: s.resolved, bytes: skipStepBytes + len(span.start) + len(span.end)}
	complete := true
	err = s.skipStored(in, id, keys, nil, func(e IndexEntry) (skip int, more bool) {
		skip, more = visit(e)
		complete = complete && more && scan.add(&e, skip)
		return skip, more
	})
	if complete && err == nil {
		s.m.skips.keep(span, scan, &s.m.written, s.resolved)
	}
	return err
}

// add appends a step, and reports whether the scan is still small enough for the cache.
func (s *skipScan) add(e *IndexEntry, skip int) bool {
	s.steps = append(s.steps, skipStep{e.Clone(), skip})
	s.bytes += skipStepBytes + len(e.Key) + len(e.Stored) + len(e.ID())
	return s.bytes <= maxSkipCacheBytes/4
}

// skipCached follows an earlier scan while fn skips the same entries, and then reads the engine.
func (s *snapshot) skipCached(in int, x placement.IndexID, keys index.Range, steps []skipStep, fn skipVisitor) error {
	for _, step := range steps {
		s.recent++
		skip, more := fn(step.IndexEntry)
		if !more {
			return nil
		}
		if skip != step.skip {
			keys.From = index.After(PositionOf(&step.IndexEntry))
			return s.skipStored(in, x, keys, bytes.Clone(step.Key[:skip]), fn)
		}
	}
	return nil
}

// skipStored is a skip scan of the engine, in all partitions. It begins by skipping a prefix, unless that is empty.
func (s *snapshot) skipStored(in int, x placement.IndexID, keys index.Range, unwanted []byte, fn skipVisitor) (err error) {
	c, _, err := s.cursor(in, x, &keys, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	var target []byte
	skipUnwanted := func() {
		if bytes.Count(unwanted, []byte{0xff}) < len(unwanted) {
			target = mvcc.AppendEnd(target[:0], unwanted)
			c.Skip(target)
		}
	}
	for passed, direct := 0, 0; ; {
		if more, err := c.Next(); !more {
			return err
		}
		s.throttle()
		if len(unwanted) > 0 && bytes.HasPrefix(c.Entry.Key, unwanted) {
			passed++
			if passed == stepsBeforeSeek {
				direct = directSeeks
				skipUnwanted()
			}
			continue
		}
		skip, more := fn(c.Entry)
		if !more {
			return nil
		}
		unwanted, passed = append(unwanted[:0], c.Entry.Key[:skip]...), 0
		if direct > 0 {
			direct--
			skipUnwanted()
		}
	}
}
