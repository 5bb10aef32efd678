package api

import (
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

const (
	// MaxLabelBytes bounds CommitRequest.Label.
	MaxLabelBytes = 64
	// MaxPathsBytes bounds WriteItem.Paths.
	MaxPathsBytes = 4 << 10
	// UnknownPaths marks an update that does not name its paths: a pipeline, or one with too many.
	UnknownPaths = "\x00"
)

// ChangedPaths returns the paths that an update may change, for WriteItem.Paths. Each path is written as
// in the update and ends with a zero byte. The path of an array that the update only appends to ends with
// a dot. The result is empty for a replacement.
//
// Replicas store the result with a document's version, so it must not change for a released cluster level.
func ChangedPaths(update []byte) string {
	operators := doc.Raw(update)
	if operators.Kind() != doc.KindMap {
		return UnknownPaths
	}
	var room [128]byte
	paths := room[:0]
	for op := operators.Iter(); op.Next(); {
		name := string(op.Key())
		if !strings.HasPrefix(name, "$") || op.Value().Kind() != doc.KindMap {
			return ""
		}
		for it := op.Value().Iter(); name != "$setOnInsert" && it.Next(); {
			paths = append(paths, it.Key()...)
			if name == "$addToSet" || name == "$push" && !reorders(it.Value()) {
				paths = append(paths, '.')
			} else if name == "$rename" {
				to, _ := it.Value().Str()
				paths = append(append(paths, 0), to...)
			}
			if paths = append(paths, 0); len(paths) > MaxPathsBytes {
				return UnknownPaths
			}
		}
	}
	if len(paths) == 0 && operators.Len() > 0 {
		return UnknownPaths
	}
	return string(paths)
}

// reorders reports whether the operand of a $push can move existing elements.
func reorders(operand doc.Raw) bool {
	_, positions := doc.Field(operand, "$position")
	_, sorts := doc.Field(operand, "$sort")
	return positions || sorts
}
