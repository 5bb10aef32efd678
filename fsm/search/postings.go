package search

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sync"

	"github.com/impossibledb/idb/fsm"
)

// windowSize is how many consecutive document numbers a search scores together. Their sums fit in the CPU's cache.
const windowSize = 1 << 14

// postingList has the entries of one key in memory, without their positions (fsm.Resident).
type postingList struct {
	numbers  *numbering
	postings []listed
	impacts  []impact
	impactOf map[impact]uint32 // until it is sealed

	storesScores bool // it is of a text index

	sealed sync.Once
	blocks []block
}

// listed is a posting: the number of its document in the upper half, and that of its impact in the lower one.
type listed uint64

func (p listed) document() uint32 { return uint32(p >> 32) }
func (p listed) impact() uint32   { return uint32(p) }

// impact is what a posting's score depends on. In a text index, count has the bits of the score, which are in
// the same order as the scores.
type impact struct{ count, length uint64 }

// block is the postings of one window.
type block struct {
	window   uint32
	postings []listed // in order
	best     []uint32 // impacts, one of which has the highest score whatever the average length is
}

func newPostingList(numbers *numbering, storesScores bool) *postingList {
	return &postingList{numbers: numbers, impactOf: map[impact]uint32{}, storesScores: storesScores}
}

// Add implements fsm.Resident.
func (l *postingList) Add(e *fsm.IndexEntry) {
	var of impact
	if !l.storesScores {
		of.count, of.length, _ = readPosting(e.Stored)
	} else if len(e.Stored) == 8 {
		of.count = binary.BigEndian.Uint64(e.Stored)
	}
	number, known := l.impactOf[of]
	if !known {
		number = uint32(len(l.impacts))
		l.impactOf[of], l.impacts = number, append(l.impacts, of)
	}
	l.postings = append(l.postings, listed(l.numbers.number(e.Partition, e.ID()))<<32|listed(number))
}

// Bytes implements fsm.Resident. It includes an estimate of the blocks.
func (l *postingList) Bytes() int64 {
	return int64(8*cap(l.postings) + 16*cap(l.impacts) + 80*min(len(l.postings), 64))
}

// seal divides the postings into blocks. Nothing is added afterwards.
func (l *postingList) seal() {
	l.impactOf = nil
	slices.Sort(l.postings)
	seenIn := make([]uint32, len(l.impacts)) // the last window, plus one
	for rest := l.postings; len(rest) > 0; {
		b := block{window: rest[0].document() / windowSize}
		n, _ := slices.BinarySearch(rest, listed(b.window+1)*windowSize<<32)
		b.postings, rest = rest[:n], rest[n:]
		var all []uint32
		for _, p := range b.postings {
			if seenIn[p.impact()] != b.window+1 {
				seenIn[p.impact()], all = b.window+1, append(all, p.impact())
			}
		}
		b.best = l.undominated(all)
		l.blocks = append(l.blocks, b)
	}
}

// undominated returns the impacts that no other one equals or exceeds with a shorter field.
func (l *postingList) undominated(all []uint32) (best []uint32) {
	slices.SortFunc(all, func(a, b uint32) int {
		return cmp.Or(cmp.Compare(l.impacts[a].length, l.impacts[b].length), cmp.Compare(l.impacts[b].count, l.impacts[a].count))
	})
	for _, number := range all {
		if len(best) == 0 || l.impacts[number].count > l.impacts[best[len(best)-1]].count {
			best = append(best, number)
		}
	}
	return best
}

// find returns the posting of a document.
func (b *block) find(document uint32) (p listed, ok bool) {
	i, _ := slices.BinarySearch(b.postings, listed(document)<<32)
	if i == len(b.postings) {
		return 0, false
	}
	return b.postings[i], b.postings[i].document() == document
}

// appendPayload appends the beginning of a posting's payload.
func (i impact) appendPayload(dst []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, i.count), i.length)
}
