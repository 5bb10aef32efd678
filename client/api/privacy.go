package api

import (
	"crypto/hmac"
	"crypto/sha256"
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// PolicyKeyVault marks a collection of data keys, which has no readable history and is omitted from feeds
// and backups. Its body is an empty document.
const PolicyKeyVault = "keyVault"

// JobErase is the kind of job that erases a person's documents with their history. Its arguments are
// EraseArgs. Its values are "documents" and "versions", and the same for each collection, as in
// "documents in users". Its Skipped names what it cannot remove.
const JobErase = "erase"

// ErasedEvent is the type of the empty event that takes the place of an erased one.
const ErasedEvent = "$erased"

// Which IDs of erased documents are removed too. The others stay as deletions until their retention ends.
const (
	EraseMatchingIDs = "matching" // those that contain an identifier
	EraseAllIDs      = "all"
	EraseNoIDs       = "none"
)

// EraseArgs are the arguments of an erasure. The catalog keeps them, so they have no identifier in plain text.
//
//wire:skip
type EraseArgs struct {
	Selectors    []Selector `json:"selectors"`
	IDs          string     `json:"ids"`
	GraceSeconds uint64     `json:"graceSeconds"` // between the deletions and the removal of their history
	KeepFiles    bool       `json:"keepFiles"`    // the nodes do not rewrite their files
	DryRun       bool       `json:"dryRun"`
}

// Selector selects the documents in which a field has one of some values.
//
//wire:skip
type Selector struct {
	Collection string   `json:"collection"` // empty: all
	Path       string   `json:"path"`
	Digests    [][]byte `json:"digests"` // see ValueDigest
}

// ValueDigest stands for a value in the arguments of one job. Equal numbers have equal digests.
func ValueDigest(jobID string, value doc.Raw) []byte {
	mac := hmac.New(sha256.New, []byte(jobID))
	mac.Write(doc.AppendKey(nil, value))
	return mac.Sum(nil)
}

// Matches returns the values by which the selector selects a document, whose body may be empty. An array
// stands for its elements.
func (s *Selector) Matches(jobID, id string, body doc.Raw) []doc.Raw {
	path := s.Path
	if name, rest, _ := strings.Cut(path, "."); name == doc.FieldID {
		body, _ = doc.IDValue(id) // stored IDs are valid
		path = rest
	}
	return slices.DeleteFunc(appendValues(nil, body, path), func(v doc.Raw) bool {
		digest := ValueDigest(jobID, v)
		return !slices.ContainsFunc(s.Digests, func(d []byte) bool { return hmac.Equal(d, digest) })
	})
}

func appendValues(found []doc.Raw, v doc.Raw, path string) []doc.Raw {
	name, rest, _ := strings.Cut(path, ".")
	switch {
	case len(v) == 0:
	case v.Kind() == doc.KindArray:
		for i, it := 0, v.Iter(); it.Next(); i++ {
			if found = appendValues(found, it.Value(), path); name == strconv.Itoa(i) {
				found = appendValues(found, it.Value(), rest)
			}
		}
	case path == "":
		found = append(found, v)
	default:
		field, _ := doc.Field(v, name)
		found = appendValues(found, field, rest)
	}
	return found
}
