package search

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/fsm/scan"
)

// compareHits orders hits by rank.
func compareHits(a, b scan.Hit) int {
	return cmp.Or(cmp.Compare(b.Score, a.Score), strings.Compare(a.ID, b.ID))
}

// shortlist keeps the best hits without reading their documents.
type shortlist struct {
	size int
	hits []scan.Hit
	last scan.Hit // at the last trim; without an ID while there are fewer than size
}

func newShortlist(size int) shortlist {
	return shortlist{size: size, last: scan.Hit{Score: math.Inf(-1)}}
}

func (l *shortlist) add(h scan.Hit) {
	if !l.covers(h) {
		return
	}
	l.hits = append(l.hits, h)
	if len(l.hits)%l.size == 0 {
		l.trim()
	}
}

// covers reports whether a hit ranks no lower than the last one.
func (l *shortlist) covers(h scan.Hit) bool { return compareHits(h, l.last) <= 0 }

// trim drops the hits beyond the size.
func (l *shortlist) trim() {
	if len(l.hits) >= l.size {
		slices.SortFunc(l.hits, compareHits)
		l.hits = l.hits[:l.size]
		l.last = l.hits[l.size-1]
	}
}
