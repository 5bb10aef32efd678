package fsm

import (
	"bytes"
	"errors"
	"maps"
	"slices"

	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// StoredQuery selects everything that a partition stores of some collections, regardless of their horizons.
type StoredQuery struct {
	Partition   placement.PartitionID
	Epoch       placement.Epoch
	Collections []placement.CollectionID
	Purged      bool   // also the collections that only a history lease keeps
	Results     bool   // also the results of requests, up to the last checkpoint
	From        []byte // StoredPage.Next; empty: the start
}

// Stored is a version of a document. With collection 0 it is the result of a request: ID is the request's,
// and Body is the returned document, or with Time 0 the text of an error.
type Stored struct {
	Collection placement.CollectionID
	ID         string
	Time       hlc.Timestamp
	Body       []byte // empty: a deletion
}

// StoredPage lists the versions of each document together, newest first.
type StoredPage struct {
	Items []Stored
	Next  []byte // empty: the end
}

// storedPageBytes ends a page.
const storedPageBytes = 1 << 20

var resultRowKinds = []mvcc.Kind{mvcc.KindRequest, mvcc.KindResults}

// Stored reads the next page of a query.
func (m *Machine) Stored(q *StoredQuery) (page *StoredPage, err error) {
	applied := m.Applied()
	r, err := m.reader()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if err := m.check(q.Partition, q.Epoch); err != nil {
		return nil, err
	}
	collections := slices.Clone(q.Collections)
	if q.Purged {
		collections = slices.AppendSeq(collections, maps.Keys(m.view.Load().retained))
	}
	slices.Sort(collections)
	var prefixes [][]byte
	for _, c := range slices.Compact(collections) {
		prefixes = append(prefixes, mvcc.AppendCollection(nil, m.group, q.Partition, c))
	}
	for _, kind := range resultRowKinds {
		if q.Results {
			prefixes = append(prefixes, mvcc.AppendNumbered(nil, m.group, kind, uint32(q.Partition)))
		}
	}
	page, size := &StoredPage{}, 0
	for _, start := range prefixes {
		end := mvcc.AppendEnd(nil, start)
		if from := slices.Concat(start[:groupBytes], q.From); bytes.Compare(from, start) > 0 {
			start = from
		}
		if page.Next != nil || bytes.Compare(start, end) >= 0 {
			continue
		}
		err := r.EachLazy(start, end, func(key []byte, value func() ([]byte, error)) (more bool, err error) {
			if size >= storedPageBytes {
				page.Next = bytes.Clone(key[groupBytes:])
				return false, nil
			}
			row, err := value()
			if size += len(key) + len(row); err != nil {
				return false, err
			}
			return true, page.add(q.Partition, key, row)
		})
		if err != nil {
			return nil, err
		}
	}
	return page, m.CheckOwnedSince(applied, q.Partition)
}

func (page *StoredPage) add(p placement.PartitionID, key, value []byte) error {
	if mvcc.Kind(key[groupBytes]) == mvcc.KindDocument {
		k, keyErr := mvcc.DecodeDocument(key[groupBytes:])
		row, err := mvcc.DecodeRow(value)
		if !isErased(k.ID) {
			page.Items = append(page.Items, Stored{k.Collection, k.ID, k.Time, bytes.Clone(row.Body)})
		}
		return errors.Join(keyErr, err)
	}
	return eachResult(p, key, value, func(k requestKey, result []byte) (err error) {
		var r Result
		if resultKindOf(result) == ofRequest {
			err = decodeResult(result, &r)
		}
		if body := append(r.Wire.Doc, r.Detail...); len(body) > 0 {
			page.Items = append(page.Items, Stored{0, string(k[4:]), hlc.Timestamp(r.Wire.Time), body})
		}
		return err
	})
}

// eachResult visits the results in a row of one of the resultRowKinds.
func eachResult(p placement.PartitionID, key, row []byte, fn func(requestKey, []byte) error) error {
	if mvcc.Kind(key[groupBytes]) == mvcc.KindResults {
		return eachResultInRow(p, row, fn)
	}
	result, err := largeResult(row)
	if err != nil {
		return err
	}
	return fn(requestKey(key[groupBytes+1:]), result)
}
