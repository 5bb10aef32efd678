package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Bulk makes a Decide carry out many single writes, from cluster level 5 on. It has all parts in the group of the
// coordinator partition, so only the entries by value in other groups need a Prepare.
//
// Each write's result is stored under its request ID, as with a Request. The transaction aborts if one has a result
// already. Its ID is never used for another attempt.
//
//	| n, (partition uvarint, part) … | n, request ID … |
type Bulk struct {
	Parts    []PartitionPart
	Requests []api.RequestID // in the order of Documents
}

// Documents yields the positions of the part and of the write, for each write that is not of an entry by value.
func (b *Bulk) Documents() iter.Seq2[int, int] {
	return func(yield func(part, write int) bool) {
		for i := range b.Parts {
			for j, w := range b.Parts[i].Part.Writes {
				if !unique.IsEntries(w.Collection) && !yield(i, j) {
					return
				}
			}
		}
	}
}

func (b *Bulk) check() error {
	documents := 0
	for range b.Documents() {
		documents++
	}
	if documents == 0 || documents != len(b.Requests) {
		return fmt.Errorf("a bulk write of %d documents with %d request IDs", documents, len(b.Requests))
	}
	return nil
}

func (b *Bulk) append(dst []byte) []byte {
	dst = appendParts(dst, b.Parts)
	dst = binary.AppendUvarint(dst, uint64(len(b.Requests)))
	for _, id := range b.Requests {
		dst = txn.AppendID(dst, txn.ID(id))
	}
	return dst
}

func readBulk(r *txn.Reader) *Bulk {
	b := &Bulk{Parts: readParts(r)}
	for range r.Count(txn.IDLen, txn.MaxItems) {
		b.Requests = append(b.Requests, api.RequestID(r.ID()))
	}
	return b
}

func appendParts(dst []byte, parts []PartitionPart) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(parts)))
	for i := range parts {
		dst = binary.AppendUvarint(dst, uint64(parts[i].Partition))
		dst = txn.AppendPart(dst, &parts[i].Part)
	}
	return dst
}

func readParts(r *txn.Reader) []PartitionPart {
	n := r.Count(1+3, txn.MaxParticipants)
	if n == 0 {
		r.Fail(errors.New("a commit of nothing"))
	}
	parts := make([]PartitionPart, 0, n)
	for range n {
		parts = append(parts, PartitionPart{placement.PartitionID(r.Uvarint32()), r.Part()})
	}
	return parts
}

func partsLen(parts []PartitionPart) (size int) {
	for i := range parts {
		size += 5 + txn.PartLen(&parts[i].Part)
	}
	return size
}

// decideBulk continues decideTxn for a Bulk. Only the response to the first attempt has the results of the writes.
func (a *applier) decideBulk(at hlc.Timestamp, t *Txn) (txn.Response, error) {
	k, b := txnKey{t.Partition, t.ID}, t.Decide.Bulk
	intents, conflict, err := a.evaluateBulk(t, max(at, a.meta.clock+1))
	if err != nil {
		return txn.Response{}, err
	}
	if conflict != nil {
		a.storeOutcome(k, txn.Aborted)
		return txn.Response{State: txn.Aborted, Conflict: conflict}, nil
	}
	c, err := a.nextTimestamp(at)
	for i := 0; i < len(b.Parts) && err == nil; i++ {
		err = a.applyIntents(b.Parts[i].Partition, b.Parts[i].Part.By, intents[i], c)
	}
	if err != nil {
		return txn.Response{}, err
	}
	response := txn.Response{State: txn.Committed, At: c}
	requests := b.Requests
	for i, j := range b.Documents() {
		single := Txn{Partition: b.Parts[i].Partition, Request: &Request{ID: requests[0]}}
		result, err := a.recordWrite(&single, &intents[i][j], c)
		if err != nil {
			return txn.Response{}, err
		}
		response.Write = field.AppendBytes(response.Write, result)
		requests = requests[1:]
	}
	return response, a.recordDecision(k, c, t.Decide.Participants)
}

// evaluateBulk returns the intents of each part, or why the writes have to run one by one.
func (a *applier) evaluateBulk(t *Txn, ts hlc.Timestamp) (intents [][]txn.Intent, conflict *txn.Conflict, err error) {
	b := t.Decide.Bulk
	for i := range b.Parts {
		if !a.view.check(b.Parts[i].Partition, t.Epoch) {
			return nil, &txn.Conflict{Code: api.CodeTxnConflict, Detail: movedDetail}, nil
		}
	}
	requests := b.Requests
	for i := range b.Documents() {
		single := Txn{Partition: b.Parts[i].Partition, Request: &Request{ID: requests[0]}}
		known, err := a.knownRequest(&single)
		if err != nil {
			return nil, nil, err
		}
		if known != nil && !mutant.On(mutant.BulkRepeated) || a.expiredRequest(&single) {
			return nil, &txn.Conflict{Code: api.CodeTxnConflict, Detail: "a write has been attempted before"}, nil
		}
		requests = requests[1:]
	}
	intents = make([][]txn.Intent, len(b.Parts))
	for i := 0; i < len(b.Parts) && conflict == nil && err == nil; i++ {
		intents[i], conflict, err = a.evaluatePart(t, b.Parts[i].Partition, &b.Parts[i].Part, ts)
	}
	return intents, conflict, err
}

// Results returns the result of each request, from the response of the Decide that has committed them.
func (b *Bulk) Results(a *txn.Response) (map[api.RequestID]Result, error) {
	r := field.Reader{B: a.Write}
	results := make(map[api.RequestID]Result, len(b.Requests))
	for _, id := range b.Requests {
		var result Result
		if err := decodeResult(r.Bytes(len(r.B)), &result); err != nil {
			return nil, err
		}
		results[id] = result
	}
	return results, r.End()
}
