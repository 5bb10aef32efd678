package unique

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
)

// The entries of a global index are stored like those of a unique index. Any number of documents may have the same
// values, so each document has its own entry:
//
//	generation | hash of the first field's key | '/' | keys of the other fields, hexadecimal | '.' | hash of the document's ID
//
// The part before the separator determines the partition. So the entries of all documents with one value of the first
// field are in one partition, ordered by the other fields. Long keys are truncated.
//
// The generation is Index.GlobalAt in base 36, followed by ':', so an index that becomes global again reuses no ID. A
// document with an array in the other fields may sort differently from its entries. It has one entry for each value
// of the first field, with '~' in place of the keys. An index from before cluster level 5 has neither a generation
// nor such entries.

// Separator ends the part of an entry's ID that determines its partition. Entries of unique values have none.
const Separator = "/"

// RestBytes is the number of bytes of the other fields' keys that an entry's ID keeps.
const RestBytes = 64

const (
	hashBytes = 16
	ofArrays  = "~"
	afterAll  = "\x7f"
)

func shortHash(of string) string {
	sum := sha256.Sum256([]byte(of))
	return base64.RawURLEncoding.EncodeToString(sum[:hashBytes])
}

// Generation returns the prefix of the IDs of an index's current entries.
func Generation(x *placement.Index) string {
	if x.GlobalAt == 0 {
		return ""
	}
	return strconv.FormatUint(x.GlobalAt, 36) + ":"
}

func valuePrefix(x *placement.Index, first []byte) string {
	return Generation(x) + shortHash(string(first)) + Separator
}

func restText(rest []byte) string { return hex.EncodeToString(rest[:min(len(rest), RestBytes)]) }

// global appends a document's claims in a global index. Truncated keys may share an entry.
func (s *Set) global(claims []Claim, constraint int, id string, body doc.Raw) []Claim {
	x := s.index(constraint)
	entries, _ := x.Keys().Entries(id, body)
	isApart := x.GlobalAt != 0 && x.Keys().HasArrayInRest(id, body) && !mutant.On(mutant.GlobalArraysSorted)
	document := shortHash(id)
	for i := range entries {
		rest := ofArrays
		if !isApart {
			rest = restText(entries[i].Rest)
		}
		h := Claim{constraint, IndexEntries(x.ID), valuePrefix(x, entries[i].First) + rest + "." + document}
		if last := len(claims) - 1; last < 0 || claims[last] != h {
			claims = append(claims, h)
		}
	}
	return claims
}

// RestOf returns the keys of the other fields in the ID of an entry. ok is false if its document has arrays there.
func RestOf(entry string) (rest []byte, ok bool) {
	_, text, _ := strings.Cut(entry, Separator)
	text, _, _ = strings.Cut(text, ".")
	rest, err := hex.DecodeString(text)
	return rest, err == nil
}

// Span is some entries of one value of a global index's first field: those whose IDs begin with Prefix, and lie
// between After and Until. Neither is an ID.
type Span struct{ Prefix, After, Until string }

// SpanOf returns a span that contains the entries with a key of the first field, and with keys of the other fields in
// a range. It may contain other entries too. A nil range selects all entries of the value, those of ArraysOf last.
func SpanOf(x *placement.Index, first []byte, rest *index.Range) Span {
	prefix := valuePrefix(x, first)
	if rest == nil {
		return Span{prefix, prefix, prefix + afterAll}
	}
	to := rest.To
	if len(to) > RestBytes {
		to = index.After(to[:RestBytes])
	}
	return Span{prefix, prefix + restText(rest.From), prefix + restText(to)}
}

// ArraysOf returns the span of a value's entries whose documents have arrays in the other fields.
func ArraysOf(x *placement.Index, first []byte) Span {
	prefix := valuePrefix(x, first)
	return Span{prefix, prefix + ofArrays, prefix + afterAll}
}
