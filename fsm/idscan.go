package fsm

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
)

const (
	// idsPerPartition is how many IDs a scan caches for each seek, at most.
	idsPerPartition = 16
	// idsAtOnce is how many IDs a scan takes from the cache under its lock.
	idsAtOnce = 32
)

// usesCachedIDs reports whether a scan may follow the idCache. Its documents may then come from different states,
// which is safe only if the read is validated.
func (s *snapshot) usesCachedIDs(in int) bool {
	return s.readState != nil && s.optimistic && s.of.Ranges[in].Prefix == "" && len(s.of.Ranges[in].Partitions) > 1
}

// errIDsOutdated: the cached IDs may lack a document that the snapshot has.
var errIDsOutdated = errors.New("fsm: the cached IDs are newer than the snapshot")

// iterateShort follows the idCache for a scan that needs fewer lookups than a merge would need seeks. Unless the
// scan is done, it continues at scan.After.
func (s *snapshot) iterateShort(in int, scan *mvcc.Scan, fn func(api.Document) (more bool)) (done bool, err error) {
	left := len(scan.Partitions)
	if scan.Expected == 0 || 2*scan.Expected > left || scan.Prefix != "" || s.lacksIDs(scan.Collection) {
		return false, nil
	}
	err = s.iterateCached(in, scan.After, scan.Reverse, func(_ placement.PartitionID, d *api.Document) bool {
		s.throttle()
		left--
		scan.After = d.ID
		done = !fn(*d)
		return !done && left > 0
	})
	if errors.Is(err, errIDsOutdated) {
		return false, nil
	}
	return done || left > 0, err
}

// lacksIDs reports whether the IDs that were taken from the cache so far may be incomplete for the snapshot. A drop,
// a move and an installed Raft snapshot each replace the view.
func (s *snapshot) lacksIDs(c placement.CollectionID) bool {
	if s.optimistic || mutant.On(mutant.IDsAfterDelete) {
		return false
	}
	return s.m.view.Load() != s.before || s.at != 0 && s.m.ids.deletedAfter(c, s.at)
}

// iterateCached is Iterate with a lookup for each cached ID.
func (s *snapshot) iterateCached(in int, after string, reverse bool, fn func(placement.PartitionID, *api.Document) (more bool)) error {
	partitions, err := s.rangePartitions(in)
	if err != nil {
		return err
	}
	r := &s.of.Ranges[in]
	epoch := cmp.Or(r.Epoch, math.MaxUint64) // 0 is the group's own leader, whose map is never stale
	left := allIDs
	if after != "" {
		left = left.after(after, reverse)
	}
	var buffer [idsAtOnce]mvcc.LocatedID
	var d api.Document
	for left.from < left.to {
		ids, rest, ok := s.m.ids.first(buffer[:0], r.Collection, left, reverse)
		if !ok {
			if ids, rest, err = s.readIDs(r.Collection, left, reverse); err != nil {
				return err
			}
		}
		if s.lacksIDs(r.Collection) {
			return errIDsOutdated
		}
		left = rest
		for _, x := range ids {
			if !hasPartition(partitions, x.Partition) {
				continue
			}
			var rejection error
			d, rejection, err = s.get(&ReadKey{Partition: x.Partition, Epoch: epoch, Collection: r.Collection, ID: x.ID}, 0)
			if e, ok := rejection.(*Error); ok && (e.Code == api.CodeNotFound || e.Code == api.CodeVersionNotFound) {
				continue
			}
			if rejection != nil {
				return rejection
			}
			if err != nil || !fn(x.Partition, &d) {
				return err
			}
		}
	}
	return nil
}

// readIDs is idCache.first from the engine. It adds the IDs to the cache.
func (s *snapshot) readIDs(c placement.CollectionID, r idRange, reverse bool) (ids []mvcc.LocatedID, rest idRange, err error) {
	if err := s.open(); err != nil {
		return nil, r, err
	}
	scan := mvcc.Scan{Group: s.m.group, Collection: c, Reverse: reverse}
	view := s.m.view.Load()
	scan.Partitions = s.m.occupied(view, c, view.partitions)
	read, rest := s.m.ids.uncached(c, r, reverse)
	ids, last, err := s.reader.FirstIDs(&scan, read.from, read.to, idsPerPartition)
	if err != nil {
		return nil, r, err
	}
	if last != "" {
		rest = r.after(last, reverse)
		read = idRange{r.from, rest.from}
		if reverse {
			read = idRange{rest.to, r.to}
		}
	}
	s.m.ids.add(c, read, ids, &s.m.written, s.since)
	slices.SortFunc(ids, func(a, b mvcc.LocatedID) int { return strings.Compare(a.ID, b.ID) })
	if reverse {
		slices.Reverse(ids)
	}
	return ids, rest, nil
}

// sampledPartitions is how many partitions IDAfter reads.
const sampledPartitions = 12

func (s *snapshot) IDAfter(in int, after string, reverse bool, docs, bytes int) (next string, before int, err error) {
	scan, err := s.scan(in)
	if err != nil {
		return "", 0, err
	}
	s.skipEmpty(scan)
	all := len(scan.Partitions)
	scan.After, scan.Reverse, scan.Partitions = after, reverse, scan.Partitions[:min(all, sampledPartitions)]
	weight := max(1, all/sampledPartitions) // how many documents a sampled one stands for
	err = s.reader.Documents(scan, func(id string, row mvcc.Row) bool {
		if before >= docs || bytes <= 0 {
			next = id
			return false
		}
		before += weight
		bytes -= weight * len(row.Body)
		return true
	})
	return next, before, err
}

func (s *snapshot) Unordered(in int, after, before string, fn func(d *api.Document) (more bool)) error {
	scan, err := s.scan(in)
	if err != nil {
		return err
	}
	s.skipEmpty(scan)
	scan.After, scan.Before = after, before
	return s.byPartition(scan, "", func(_ placement.PartitionID, d *api.Document) bool { return fn(d) })
}
