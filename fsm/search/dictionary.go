package search

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/scan"
)

// dictionary is the keys of a search index, as a query is compiled against them. The statistics pass compiles it
// against a shard group's index and records what it looks up. The search compiles it against the sums.
type dictionary interface {
	total(key []byte) fsm.Total
	// first returns the least key in [from, to); nil: there is none.
	first(from, to []byte) []byte
}

// sumName is put before a key to name its Total.Sum in the statistics. The key itself names Total.Entries.
const sumName = "+"

// recorder is the dictionary of the statistics pass.
type recorder struct {
	dictionary
	stats scan.Statistics
}

func (r recorder) total(key []byte) fsm.Total {
	t := r.dictionary.total(key)
	if t.Entries != 0 {
		r.stats[string(key)] = t.Entries
	}
	if t.Entries != 0 && key[0] == keyField {
		r.stats[sumName+string(key)] = t.Sum
	}
	return t
}

// groupDictionary reads a shard group's index. After an error it is empty.
type groupDictionary struct {
	search *scan.Search
	known  map[string]fsm.Total
	err    error
}

func (d *groupDictionary) total(key []byte) fsm.Total {
	t, known := d.known[string(key)]
	if !known && d.err == nil {
		t, d.err = d.search.Total(key)
		d.known[string(key)] = t
	}
	return t
}

func (d *groupDictionary) first(from, to []byte) (key []byte) {
	if d.err == nil {
		d.err = d.search.Entries(index.Range{From: from, To: to}, false, func(e fsm.IndexEntry) bool {
			key = bytes.Clone(e.Key)
			return false
		})
	}
	return key
}

// listDictionary has its keys in memory.
type listDictionary struct {
	keys    [][]byte // in order
	totalAt func(i int) fsm.Total
}

func (d listDictionary) total(key []byte) fsm.Total {
	if i, ok := slices.BinarySearchFunc(d.keys, key, bytes.Compare); ok {
		return d.totalAt(i)
	}
	return fsm.Total{}
}

func (d listDictionary) first(from, to []byte) []byte {
	if i, _ := slices.BinarySearchFunc(d.keys, from, bytes.Compare); i < len(d.keys) && bytes.Compare(d.keys[i], to) < 0 {
		return d.keys[i]
	}
	return nil
}

func dictionaryOfStatistics(stats scan.Statistics) dictionary {
	var keys [][]byte
	for _, key := range slices.Sorted(maps.Keys(stats)) {
		if stats[key] > 0 {
			keys = append(keys, []byte(key))
		}
	}
	return listDictionary{keys, func(i int) fsm.Total {
		return fsm.Total{Entries: stats[string(keys[i])], Sum: stats[sumName+string(keys[i])]}
	}}
}

func dictionaryOfDocument(k *index.Keys) dictionary {
	return listDictionary{k.List(), func(i int) (t fsm.Total) {
		t.Add(k.Payload(i), 1)
		return t
	}}
}

// stringPaths lists the paths of the string fields that match a pattern, in which * stands for any characters.
func stringPaths(d dictionary, pattern string) (paths []string) {
	literal, _, _ := strings.Cut(pattern, "*")
	from := append([]byte{keyField}, stringField(literal, "")...)
	to := index.After(from)
	for key := d.first(from, to); key != nil && len(paths) <= maxLeaves; key = d.first(index.After(key), to) {
		if path := string(key[2 : len(key)-1]); matchesWildcard(pattern, path) {
			paths = append(paths, path)
		}
	}
	return paths
}

func matchesWildcard(pattern, path string) bool {
	parts := strings.Split(pattern, "*")
	rest, ok := strings.CutPrefix(path, parts[0])
	if len(parts) == 1 {
		return pattern == path
	}
	for _, part := range parts[1 : len(parts)-1] {
		if ok {
			_, rest, ok = strings.Cut(rest, part)
		}
	}
	return ok && strings.HasSuffix(rest, parts[len(parts)-1])
}

// fuzzy are the options of fuzzy matching.
type fuzzy struct{ maxEdits, prefixLength, maxExpansions int }

// variant is a term of the index that stands for one of the query.
type variant struct {
	key   []byte
	docs  int64
	edits int
}

// variants returns the terms of a field that are nearest to a term. An edit inserts, removes or replaces a
// character, or swaps two. It skips all terms that begin with characters which are already too far away.
func (f fuzzy) variants(d dictionary, field, term string) (all []variant) {
	head := keyOf(keyPosting, field)
	want := []rune(term)
	if f.maxEdits == 0 || len(term) > maxTermBytes {
		key := appendTerm(head, term)
		if docs := d.total(key).Entries; docs > 0 {
			all = append(all, variant{key, docs, 0})
		}
		return all
	}
	fixed := min(f.prefixLength, len(want))
	head = appendTerm(head, string(want[:fixed]))
	head, want = head[:len(head)-1], want[fixed:]
	to := index.After(head)
	for key := d.first(head, to); key != nil && len(all) <= maxLeaves; {
		edits, next := distance(want, key[len(head):len(key)-1], f.maxEdits)
		if edits <= f.maxEdits {
			all = append(all, variant{key, d.total(key).Entries, edits})
		}
		if next == nil {
			key = d.first(index.After(key), to)
		} else {
			key = d.first(slices.Concat(head, next), to)
		}
	}
	slices.SortStableFunc(all, func(a, b variant) int { return cmp.Or(a.edits-b.edits, cmp.Compare(b.docs, a.docs)) })
	return all[:min(len(all), f.maxExpansions)]
}

// distance is the number of edits between two words, if it is within a limit. If a prefix of have is already
// too far away, next is above it, and no word from have up to next is within the limit.
func distance(want []rune, have []byte, limit int) (edits int, next []byte) {
	n := len(want) + 1
	rows := make([]int, 3*n)
	before, last, row := rows[:n], rows[n:2*n], rows[2*n:]
	for j := range last {
		last[j] = j
	}
	for at, previous := 0, rune(-1); at < len(have); {
		r, size := utf8.DecodeRune(have[at:])
		row[0] = last[0] + 1
		for j, w := range want {
			if row[j+1] = min(last[j+1], row[j], last[j]) + 1; w == r {
				row[j+1] = min(row[j+1], last[j])
			} else if j > 0 && w == previous && want[j-1] == r {
				row[j+1] = min(row[j+1], before[j-1]+1)
			}
		}
		if slices.Min(row) > limit { // only a nearby character of want can do better in this place
			next = append(slices.Clip(have[:at]), 0xff)
			for _, w := range want[min(len(want), max(0, last[0]-limit-1)):min(len(want), last[0]+limit+1)] {
				if other := utf8.AppendRune(slices.Clip(have[:at]), w); bytes.Compare(other, have) > 0 && bytes.Compare(other, next) < 0 {
					next = other
				}
			}
			return limit + 1, next
		}
		before, last, row, previous, at = last, row, before, r, at+size
	}
	return last[n-1], nil
}
