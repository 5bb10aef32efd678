package fsm

import (
	"encoding/binary"
	"fmt"

	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// KeyNames describes a row's key.
type KeyNames struct {
	Collection placement.CollectionID // 0: none
	ID         string                 // of a document
	What       string                 // a description for operators
}

// DescribeKey describes a key without its group. The key may be of any kind, or malformed.
func DescribeKey(rest []byte) KeyNames {
	var p, c uint32
	if len(rest) == 0 {
		return KeyNames{What: "an empty key"}
	}
	whole := append(make([]byte, groupBytes, groupBytes+len(rest)), rest...)
	switch mvcc.Kind(rest[0]) {
	case mvcc.KindMetadata:
		return KeyNames{What: "what one of the last entries left: the group's clock, horizons and digest, counts, answers, transactions' records"}
	case mvcc.KindOwned:
		if mvcc.DecodeNumbered(whole, &p) == nil {
			return KeyNames{What: fmt.Sprintf("the ownership of partition %d", p)}
		}
	case mvcc.KindDropped:
		if mvcc.DecodeNumbered(whole, &c) == nil {
			return KeyNames{Collection: placement.CollectionID(c), What: "the note that the collection was dropped"}
		}
	case mvcc.KindHorizon:
		if mvcc.DecodeNumbered(whole, &c) == nil {
			return KeyNames{Collection: placement.CollectionID(c), What: "the collection's history horizon"}
		}
	case mvcc.KindLevel:
		return KeyNames{What: "the cluster level"}
	case mvcc.KindLease:
		if c, _, err := mvcc.DecodeLeaseKey(whole); err == nil {
			return KeyNames{Collection: c, What: "a lease on the collection's history"}
		}
	case mvcc.KindCollectedVersion:
		if mvcc.DecodeNumbered(whole, &p, &c) == nil {
			return KeyNames{Collection: placement.CollectionID(c), What: "the largest version of the documents of which nothing is left"}
		}
	case mvcc.KindTimeMarkers:
		return KeyNames{What: "the group's elapsed time"}
	case mvcc.KindMove:
		if mvcc.DecodeNumbered(whole, &p) == nil {
			return KeyNames{What: fmt.Sprintf("the last move of partition %d", p)}
		}
	case mvcc.KindAuditState:
		return KeyNames{What: "where the audit log stands"}
	case mvcc.KindAudit:
		return KeyNames{What: fmt.Sprintf("audit records (key %x)", rest)}
	case mvcc.KindIndexes:
		if mvcc.DecodeNumbered(whole, &c) == nil {
			return KeyNames{Collection: placement.CollectionID(c), What: "the collection's indexes"}
		}
	case mvcc.KindIndex:
		if id, at, err := mvcc.DecodeEntryKey(rest); err == nil {
			return KeyNames{What: fmt.Sprintf("an entry of index %d, of %s", id, at)}
		}
	case mvcc.KindCounts:
		if mvcc.DecodeNumbered(whole, &p, &c) == nil {
			return KeyNames{Collection: placement.CollectionID(c), What: "the kept counts"}
		}
	case mvcc.KindDocument:
		if k, err := mvcc.DecodeDocument(rest); err == nil {
			return KeyNames{Collection: k.Collection, ID: k.ID, What: "the version of " + k.Time.String()}
		}
	case mvcc.KindChanges:
		if k, err := mvcc.DecodeChangesKey(whole); err == nil {
			return KeyNames{Collection: k.Collection, What: fmt.Sprintf("the order of changes after %s up to %s", k.After, k.Last)}
		}
	case mvcc.KindRequest:
		if len(whole) == mvcc.RequestKeyLen {
			return KeyNames{What: fmt.Sprintf("the answer to request %x of %s", rest[13:], hlc.Timestamp(binary.BigEndian.Uint64(rest[5:])))}
		}
	case mvcc.KindResults:
		if _, last, first, _, err := mvcc.DecodeResultsKey(whole); err == nil {
			return KeyNames{What: fmt.Sprintf("the answers to requests, and ends of transactions, of %s to %s", hlc.Timestamp(first), hlc.Timestamp(last))}
		}
	case mvcc.KindTxn:
		if _, role, time, random, err := mvcc.DecodeTxnKey(whole); err == nil {
			what := [...]string{"", "what is prepared of", "the commit of"}
			return KeyNames{What: fmt.Sprintf("%s transaction %s", what[role], txn.ID{Time: time, Random: random})}
		}
	}
	return KeyNames{What: fmt.Sprintf("key %x", rest)}
}
