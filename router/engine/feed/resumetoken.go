package feed

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// A resume token is a position in the order of changes, with the cluster that it is valid in:
//
//	| version u8 = 2 | xxhash64 of the cluster's ID | the position, as encodePosition writes it |
//
// Below cluster level 4 a token is the bare position, because older nodes read no other.
const (
	tokenVersion = 2
	tokenHead    = 1 + 8
)

func encodeToken(v *placement.View, p fsm.ChangePosition) []byte {
	if v.Level < placement.Level4 {
		return encodePosition(p)
	}
	return append(binary.BigEndian.AppendUint64([]byte{tokenVersion}, xxhash.Sum64String(v.ClusterID)), encodePosition(p)...)
}

// TokenAfter returns the resume token that follows all changes up to a timestamp.
func TokenAfter(v *placement.View, at hlc.Timestamp) []byte {
	return encodeToken(v, fsm.AfterChanges(at))
}

// TokenTime returns the latest timestamp whose changes all precede a resume token.
func TokenTime(v *placement.View, token []byte) (hlc.Timestamp, *api.Error) {
	p, e := decodeToken(v, token)
	return readUpTo(p), e
}

// PositionTime returns the timestamp of the change that a subscription's token follows, or up to which it has all.
func PositionTime(token []byte) hlc.Timestamp {
	if _, position := splitToken(token); len(position) >= timeEnd {
		return hlc.Timestamp(binary.BigEndian.Uint64(position[1:]))
	}
	return 0
}

// splitToken separates the head, which a bare position lacks, from the position.
func splitToken(token []byte) (head, position []byte) {
	if len(token) > tokenHead && token[0] == tokenVersion {
		return token[:tokenHead], token[tokenHead:]
	}
	return nil, token
}

// decodeToken rejects a token of another cluster, such as the one that this cluster was restored from.
func decodeToken(v *placement.View, token []byte) (fsm.ChangePosition, *api.Error) {
	head, position := splitToken(token)
	p, e := decodePosition(position)
	var foreign bool
	if j := &v.Journal; head != nil {
		foreign = binary.BigEndian.Uint64(head[1:]) != xxhash.Sum64String(v.ClusterID)
	} else { // it names no cluster, but may be older than this cluster's first collection
		foreign = v.Level >= placement.Level4 && j.From == 0 && len(j.Changes) > 0 && uint64(p.Time) < j.Changes[0].Time
	}
	if e == nil && foreign && !mutant.On(mutant.TokenOfAnyCluster) {
		e = api.Refuse(api.CodeHistoryExpired, "the resume token is from another cluster, whose changes are not known here (scan the documents, and start a feed after the scan's timestamp)")
	}
	return p, e
}

// A subscription orders the changes of one time by transaction and statement. The token of such a change has
// a rank between the time and the partition, so tokens still sort as their changes do:
//
//	| rankMark u32 | hash of the transaction's label u32 | order u32 |
const (
	rankMark  = fsm.StatePartition - 1
	timeEnd   = 1 + 8 // in an encoded position
	idsOffset = timeEnd + 4 + 4
)

// statementToken adds the rank to the token of a change. Changes without one come first.
func statementToken(token []byte, p *txn.Provenance) []byte {
	if p.Order == 0 && p.Label == "" {
		return token
	}
	head, position := splitToken(token)
	rank := binary.BigEndian.AppendUint32(nil, uint32(rankMark))
	rank = binary.BigEndian.AppendUint64(rank, xxhash.Sum64String(p.Label)<<32|uint64(p.Order))
	return slices.Concat(head, position[:timeEnd], rank, position[timeEnd:])
}

// commitStart moves the token of a document's change back to the start of its commit.
func commitStart(token []byte) []byte {
	head, position := splitToken(token)
	if len(position) <= idsOffset || position[0] != positionVersion {
		return token
	}
	return slices.Concat(head, encodePosition(fsm.AfterChanges(hlc.Timestamp(binary.BigEndian.Uint64(position[1:]))-1)))
}

// endsCommit reports whether a token is after all changes of its time.
func endsCommit(token []byte) bool {
	_, position := splitToken(token)
	p, _ := decodePosition(position)
	return p.Whole()
}

func compareTokens(a, b []byte) int {
	_, a = splitToken(a)
	_, b = splitToken(b)
	return bytes.Compare(a, b)
}
