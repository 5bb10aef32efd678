package unique

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
)

// A global index has its entries where those of a unique one would be. Any number of documents may
// have the same values, so each has an entry of its own:
//
//	hash of the first field's key | '/' | keys of the other fields, hexadecimal | '.' | hash of the document's ID
//
// The part before the separator decides the partition. So the documents that have one value of the
// first field have their entries in one partition, in order of the other fields. Long keys are cut.

// Separator ends the part of an entry's ID that decides its partition. Entries of unique values
// have none.
const Separator = "/"

const (
	maxRest   = 64 // bytes of the other fields' keys in an entry's ID
	hashBytes = 16
)

func shortHash(of string) string {
	sum := sha256.Sum256([]byte(of))
	return base64.RawURLEncoding.EncodeToString(sum[:hashBytes])
}

func globalEntry(e *index.Entry, id string) string {
	return shortHash(string(e.First)) + Separator + hex.EncodeToString(e.Rest[:min(len(e.Rest), maxRest)]) + "." + shortHash(id)
}

// global appends what a document has in a global index. Keys that are cut may have one entry.
func (s *Set) global(held []Held, constraint int, id string, body doc.Raw) []Held {
	x := s.index(constraint)
	entries, _ := x.Keys().Entries(id, body)
	for i := range entries {
		h := Held{constraint, IndexEntries(x.ID), globalEntry(&entries[i], id)}
		if last := len(held) - 1; last < 0 || held[last] != h {
			held = append(held, h)
		}
	}
	return held
}

// Span are the entries that a global index has for one value of its first field: those whose IDs
// begin with Prefix and lie between After and Until. No Until is no end.
type Span struct{ Prefix, After, Until string }

// SpanOf is where the entries are that have a key of the first field, and keys of the others in a
// range; a nil range is all. It may have others too.
func SpanOf(first []byte, rest *index.Range) Span {
	s := Span{Prefix: shortHash(string(first)) + Separator}
	if rest == nil {
		return s
	}
	s.After = s.Prefix + hex.EncodeToString(rest.From[:min(len(rest.From), maxRest)])
	to := rest.To
	if len(to) > maxRest {
		to = index.After(to[:maxRest])
	}
	s.Until = s.Prefix + hex.EncodeToString(to)
	return s
}

// Take is the operation by which a document takes a value: the entry of a unique value must not be
// there.
func (s *Set) Take(h *Held) api.WriteOp {
	if x := s.index(h.Constraint); x != nil && x.Spec.Global {
		return api.OpPut
	}
	return api.OpInsert
}
