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
	// first returns the least key in [from, to); nil: there is none. That of a term may have no documents.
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
	// vocabularies are those of the fields whose terms were searched, by the prefix of their keys; nil: there is none.
	vocabularies map[string]*vocabularyView
}

// fieldPrefix is how the keys of all terms in a field begin, if a key or a bound is among them.
func fieldPrefix(key []byte) []byte {
	if key[0] != keyPosting {
		return nil
	}
	return key[:bytes.IndexByte(key, 0)+1]
}

func (d *groupDictionary) total(key []byte) fsm.Total {
	if v := d.vocabularies[string(fieldPrefix(key))]; v != nil {
		if docs, ok := v.documents(key); ok {
			return fsm.Total{Entries: docs}
		}
	}
	t, known := d.known[string(key)]
	if !known && d.err == nil {
		t, d.err = d.search.Total(key)
		d.known[string(key)] = t
	}
	return t
}

func (d *groupDictionary) first(from, to []byte) []byte {
	prefix := fieldPrefix(from)
	v, isOpen := d.vocabularies[string(prefix)]
	if !isOpen && len(prefix) > 0 && d.err == nil {
		v, d.err = openVocabulary(d.search, prefix)
		d.vocabularies[string(prefix)] = v
	}
	if v != nil {
		return v.first(from, to)
	}
	var key []byte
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
	m := newMatcher(want, f.maxEdits)
	from := slices.Clone(head)
	for key := d.first(from, to); key != nil && len(all) <= maxLeaves; key = d.first(from, to) {
		var edits int
		edits, from = m.distance(key[len(head):len(key)-1], from[:len(head)])
		if edits > f.maxEdits {
			continue
		}
		if docs := d.total(key).Entries; docs > 0 {
			all = append(all, variant{key, docs, edits})
		}
	}
	slices.SortStableFunc(all, func(a, b variant) int { return cmp.Or(a.edits-b.edits, cmp.Compare(b.docs, a.docs)) })
	return all[:min(len(all), f.maxExpansions)]
}

// matcher measures the edits between a word and others. It keeps the rows for the beginning that these share.
type matcher struct {
	want  []rune
	limit int
	have  []rune // the characters of the last word that have rows
	rows  []int  // after each number of them, the edits to each beginning of want
}

func newMatcher(want []rune, limit int) *matcher {
	m := &matcher{want: want, limit: limit}
	for j := range len(want) + 1 {
		m.rows = append(m.rows, j)
	}
	return m
}

func (m *matcher) row(i int) []int { return m.rows[i*(len(m.want)+1):][:len(m.want)+1] }

// extend makes r the character at position i, and returns the least number of edits in the new row.
func (m *matcher) extend(i int, r rune) int {
	if i < len(m.have) && m.have[i] == r {
		return slices.Min(m.row(i + 1))
	}
	n := len(m.want) + 1
	m.have, m.rows = append(m.have[:i], r), slices.Grow(m.rows[:(i+1)*n], n)[:(i+2)*n]
	last, row := m.row(i), m.row(i+1)
	row[0] = i + 1
	least := row[0]
	for j, w := range m.want {
		edits := min(last[j+1], row[j], last[j]) + 1
		if w == r {
			edits = min(edits, last[j])
		} else if i > 0 && j > 0 && w == m.have[i-1] && m.want[j-1] == r {
			edits = min(edits, m.row(i - 1)[j-1]+1)
		}
		row[j+1], least = edits, min(least, edits)
	}
	return least
}

// distance returns the number of edits to a word, or more than the limit. It appends to dst a bound above the word:
// none between them is within the limit.
func (m *matcher) distance(word, dst []byte) (edits int, next []byte) {
	i := 0
	for at := 0; at < len(word); i++ {
		r, size := utf8.DecodeRune(word[at:])
		if m.extend(i, r) > m.limit {
			return m.limit + 1, m.appendCloser(append(dst, word[:at]...), i, word[at:])
		}
		at += size
	}
	return m.row(i)[len(m.want)], append(append(dst, word...), 1)
}

// appendCloser appends the least character above rest that can do better at position i: a nearby one of want.
func (m *matcher) appendCloser(dst []byte, i int, rest []byte) []byte {
	var buffers [2][utf8.UTFMax]byte
	best := append(buffers[0][:0], 0xff)
	for _, w := range m.want[min(len(m.want), max(0, i-m.limit-1)):min(len(m.want), i+m.limit+1)] {
		if other := utf8.AppendRune(buffers[1][:0], w); bytes.Compare(other, rest) > 0 && bytes.Compare(other, best) < 0 {
			best = append(best[:0], other...)
		}
	}
	return append(dst, best...)
}
