package feed

import (
	"encoding/binary"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/auth"
)

// A resume token is a position in the order of changes, with the cluster that it is valid in:
//
//	| version u8 = 2 | xxhash64 of the cluster's ID | the position, as encodePlace writes it |
//
// Below cluster level 4 a token is the bare position, because older nodes read no other.
const (
	tokenVersion = 2
	tokenHead    = 1 + 8
)

func encodeToken(v *placement.View, p fsm.ChangePosition) []byte {
	if v.Level < placement.Level4 {
		return encodePlace(p)
	}
	return append(binary.BigEndian.AppendUint64([]byte{tokenVersion}, xxhash.Sum64String(v.ClusterID)), encodePlace(p)...)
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
	p, e := decodePlace(position)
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

// RedactToken returns a resume token that names no document outside the prefixes, which are in order.
func RedactToken(token []byte, prefixes []string) []byte {
	head, position := splitToken(token)
	p, e := decodePlace(position)
	if e != nil || p.ID == "" || auth.BeginsWithOne(p.ID, prefixes) {
		return token
	}
	return slices.Concat(head, encodePlace(skipUnreadable(p, prefixes)))
}

// skipUnreadable moves the position of an unreadable document forward, to just before the next readable ID.
func skipUnreadable(p fsm.ChangePosition, prefixes []string) fsm.ChangePosition {
	next, _ := slices.BinarySearch(prefixes, p.ID)
	if next == len(prefixes) {
		p.Collection, p.ID = p.Collection+1, ""
		return p
	}
	last, size := utf8.DecodeLastRuneInString(prefixes[next])
	if p.ID = prefixes[next][:len(prefixes[next])-size]; last == 0 {
		return p
	}
	for last--; !utf8.ValidRune(last); last-- { // surrogates
	}
	p.ID += string(last)
	p.ID += strings.Repeat(string(unicode.MaxRune), min(8, (api.MaxIDBytes-len(p.ID))/utf8.UTFMax))
	return p
}
