package placement

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// CheckCollectionName rejects a name that is invalid at a cluster level. A name has 1 to 255 bytes of UTF-8 without
// NUL, $ and #. At Level1 it must match
//
//	[A-Za-z0-9][A-Za-z0-9_.-]{0,63}
//
// Names that start with an underscore are reserved for the system.
func CheckCollectionName(name string, at Level) error {
	most := api.MaxCollectionBytes
	if at < Level2 {
		most = 64
	}
	switch {
	case name == "":
		return fmt.Errorf("the collection name is empty; use 1 to %d bytes", most)
	case len(name) > most:
		return fmt.Errorf("the collection name %.20q… has %d bytes; at most %d are allowed", name, len(name), most)
	case name[0] == '_':
		return fmt.Errorf("the collection name %q starts with '_', which is reserved for the system", name)
	case at >= Level2:
		if i := strings.IndexAny(name, "\x00$#"); i >= 0 {
			return fmt.Errorf("the collection name %q has %q at position %d; names have no NUL, $ and #", name, name[i], i+1)
		}
		if !utf8.ValidString(name) {
			return fmt.Errorf("the collection name %q is not UTF-8", name)
		}
		return nil
	}
	for i := range len(name) {
		c := name[i]
		letter := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
		if letter || i > 0 && (c == '_' || c == '.' || c == '-') {
			continue
		}
		return fmt.Errorf("the collection name %q has %q at position %d; use letters, digits, '_', '.' and '-', and start with a letter or digit", name, c, i+1)
	}
	return nil
}

// MaxSeparatorBytes bounds CollectionOptions.Separator.
const MaxSeparatorBytes = 16

// CheckCollectionOptions rejects options that are invalid at a cluster level.
func CheckCollectionOptions(o api.CollectionOptions, at Level) error {
	if len(o.Separator) > MaxSeparatorBytes {
		return fmt.Errorf("the ID separator has %d bytes; at most %d are allowed", len(o.Separator), MaxSeparatorBytes)
	}
	if o.RetentionSeconds != api.RetainForever && o.RetentionSeconds > maxRetentionSeconds {
		return fmt.Errorf("the retention of %d seconds is above the largest, %d (100 years); use for ever instead", o.RetentionSeconds, maxRetentionSeconds)
	}
	return cmp.Or(checkOrder(o), checkUnique(o.Unique, at))
}

// checkUnique rejects invalid unique constraints.
func checkUnique(us []api.Unique, at Level) error {
	if len(us) > api.MaxUnique {
		return fmt.Errorf("%d unique constraints; at most %d are allowed", len(us), api.MaxUnique)
	}
	size := 0
	for i, u := range us {
		if len(u.Fields) == 0 || len(u.Fields) > api.MaxUniqueFields {
			return fmt.Errorf("unique constraint %d has %d fields; 1 to %d are allowed", i+1, len(u.Fields), api.MaxUniqueFields)
		}
		for j, path := range u.Fields {
			size += len(path)
			if err := checkUniquePath(path, at); err != nil {
				return err
			}
			if slices.Contains(u.Fields[:j], path) {
				return fmt.Errorf("unique constraint %s names a field twice", u.Name())
			}
		}
		if slices.ContainsFunc(us[:i], func(o api.Unique) bool { return slices.Equal(o.Fields, u.Fields) }) {
			return fmt.Errorf("unique constraint %s is there twice", u.Name())
		}
	}
	if size > api.MaxUniquePathsBytes {
		return fmt.Errorf("the paths of the unique fields have %d bytes together; at most %d are allowed", size, api.MaxUniquePathsBytes)
	}
	return nil
}

func checkUniquePath(path string, at Level) error {
	first, _, _ := strings.Cut(path, ".")
	switch {
	case !utf8.ValidString(path) || strings.ContainsAny(path, ",\x00"):
		return fmt.Errorf("the unique field %.40q cannot be: a path is UTF-8 without commas", path)
	case at < Level2 && (strings.HasPrefix(path, "_") || strings.HasPrefix(path, "$")):
		return fmt.Errorf("the unique field %.40q cannot be: documents have no fields of their own that begin with '_' or '$' (IDs are unique anyway)", path)
	case first == doc.FieldID:
		return fmt.Errorf("the unique field %.40q cannot be: IDs are unique anyway", path)
	case first == doc.FieldVersion || first == doc.FieldCreatedAt || first == doc.FieldUpdatedAt:
		return fmt.Errorf("the unique field %.40q cannot be: the database keeps this name", path)
	case strings.HasPrefix(path, "$"):
		return fmt.Errorf("the unique field %.40q cannot be: documents have no fields of their own that begin with '$'", path)
	case slices.Contains(strings.Split(path, "."), ""):
		return fmt.Errorf("the unique field %.40q cannot be: use the name of a field, or names with dots between them", path)
	case strings.Count(path, ".") >= at.Form().MaxDepth():
		return fmt.Errorf("the unique field %.40q is deeper than any document", path)
	}
	return nil
}

const maxRetentionSeconds = 100 * 366 * 24 * 3600

// nearest returns the name with the smallest edit distance (Edits) from the given one, or "" if none is close enough
// to be a likely typo.
func nearest(name string, names iter.Seq[string]) string {
	limit := 1 + len(name)/4
	best, bestDistance := "", limit+1
	for candidate := range names {
		if d := len(candidate) - len(name); d > limit || -d > limit {
			continue
		}
		if leastEdits(name, candidate) > min(limit, bestDistance) {
			continue
		}
		d := 1 // a difference only in case counts as one edit
		if name == candidate || lower(name) != lower(candidate) {
			d = Edits(name, candidate)
		}
		if d < bestDistance || d == bestDistance && candidate < best {
			best, bestDistance = candidate, d
		}
	}
	if bestDistance > limit {
		return ""
	}
	return best
}

// leastEdits is a lower bound of Edits that takes linear time. It counts the bytes of the longer string that the
// other one lacks, whatever their order and case.
func leastEdits(a, b string) int {
	const caseless = 0x1f // the bits that both cases of a letter share
	var unmatched [caseless + 1]int
	for i := range len(a) {
		unmatched[a[i]&caseless]++
	}
	edits := max(len(a), len(b))
	for i := range len(b) {
		if c := b[i] & caseless; unmatched[c] > 0 {
			unmatched[c]--
			edits--
		}
	}
	return edits
}

// Edits returns the restricted Damerau-Levenshtein distance (optimal string alignment) of a and b, in bytes.
func Edits(a, b string) int {
	for a != "" && b != "" && a[0] == b[0] { // skip a common prefix, such as the database
		a, b = a[1:], b[1:]
	}
	before, last, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range last {
		last[j] = j
	}
	for i := 1; i <= len(a); i++ {
		row[0] = i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			row[j] = min(last[j]+1, row[j-1]+1, last[j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				row[j] = min(row[j], before[j-2]+1)
			}
		}
		before, last, row = last, row, before
	}
	return last[len(b)]
}

func lower(s string) string {
	b := []byte(s)
	for i, c := range b {
		if c >= 'A' && c <= 'Z' {
			b[i] = c + 'a' - 'A'
		}
	}
	return string(b)
}
