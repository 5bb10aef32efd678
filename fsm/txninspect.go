package fsm

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// This file serves the inspection of transactions. It reports this replica's applied state, which may be stale.

// LockedDocument is one lock of a prepared transaction: on a document that it will write, on one that it has read, or
// on a range.
type LockedDocument struct {
	Collection placement.CollectionID
	ID         string // of a range: its prefix
	From, To   string // of a range
	Write      bool
	Range      bool
}

// LockedDocuments returns up to most locks of a prepared transaction at one partition: first its writes, then its
// reads.
func (m *Machine) LockedDocuments(p placement.PartitionID, id txn.ID, most int) []LockedDocument {
	m.locks.mu.RLock()
	h := m.locks.table.prepared[txnKey{p, id}]
	m.locks.mu.RUnlock()
	if h == nil {
		return nil
	}
	var out []LockedDocument
	for i := range h.rec.Intents {
		out = append(out, LockedDocument{Collection: h.rec.Intents[i].Collection, ID: h.rec.Intents[i].ID, Write: true})
	}
	for i := range h.rec.Reads {
		out = append(out, LockedDocument{Collection: h.rec.Reads[i].Collection, ID: h.rec.Reads[i].ID})
	}
	for i := range h.rec.Ranges {
		r := &h.rec.Ranges[i]
		if r.Index != 0 { // index keys mean nothing to an operator
			out = append(out, LockedDocument{Collection: r.Collection, Range: true})
			continue
		}
		out = append(out, LockedDocument{Collection: r.Collection, ID: r.Prefix, From: r.From, To: r.To, Range: true})
	}
	return out[:min(len(out), most)]
}

// TxnTrace is the stored outcome of a transaction at one partition.
type TxnTrace struct {
	ID        txn.ID
	Partition placement.PartitionID
	// State is Committed or Aborted at the coordinator partition, and Done or VotedNo at a participant.
	State txn.State
	At    hlc.Timestamp // of Committed
}

// TxnTraces returns the unexpired outcomes, in all partitions of this group, of the transactions whose ID has this
// time and whose random part starts with random.
func (m *Machine) TxnTraces(time uint64, random []byte) (out []TxnTrace, err error) {
	// Read the entry metadata before the rows: an outcome is in a row before it leaves the metadata.
	young, requests := m.publishedResults()
	if hlc.Timestamp(time) < requests {
		return nil, nil
	}
	r, err := m.reader()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	note := func(k requestKey, result []byte) bool {
		if err != nil || k.time() != time || !bytes.HasPrefix(k[12:], random) {
			return err == nil
		}
		x := TxnTrace{ID: txn.ID{Time: time, Random: [16]byte(k[12:])}, Partition: k.partition()}
		if resultKindOf(result) == ofRequest {
			var known Result
			if err = decodeResult(result, &known); known.Wire.Version != 0 || known.Wire.Error != nil {
				return err == nil // the result of a single write
			}
			x.State, x.At = txn.Committed, hlc.Timestamp(known.Wire.Time)
		} else {
			x.State, err = decodeOutcome(result)
		}
		if err == nil && !slices.Contains(out, x) { // a checkpoint may have copied it meanwhile
			out = append(out, x)
		}
		return err == nil
	}
	for in := newMetadataReader(young); len(in.B) > 0; {
		var k requestKey
		result := in.result(nil, &k)
		note(k, result)
	}
	for _, p := range m.view.Load().partitions {
		err = errors.Join(err, checkpointedResults(r, m.group, p, time, note))
	}
	slices.SortFunc(out, func(a, b TxnTrace) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), -cmp.Compare(a.At, b.At), bytes.Compare(a.ID.Random[:], b.ID.Random[:]), cmp.Compare(a.State, b.State))
	})
	return out, err
}
