package dashboard

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	maxHits       = 30
	maxQueryTerms = 16  // further words of a query are ignored, which bounds its cost
	minPrefix     = 3   // a shorter query term matches whole words only
	excerptSize   = 200 // bytes, approximately
)

// What a term scores in a section, by where it occurs. The title and summary of a page count for
// its first section, so that a page about the term ranks above sections that mention it.
const (
	scoreTitle   = 60
	scoreHeading = 30
	scoreSummary = 16
	scoreContext = 8 // in the title of the enclosing page or section
	scoreText    = 2 // for each occurrence, up to maxTextScore
	maxTextScore = 10
)

// searchIndex is an inverted index of the manual. All ranking is in its scores, so that a query
// only adds them up: search does that on a node, and docs.js in the static site.
type searchIndex struct {
	Sections []section
	Scores   map[string]map[int]int // by term and position in Sections
}

// hit is a section that matches a query.
type hit struct {
	section
	Before, Match, After string // an excerpt around the first term that occurs in the text
}

var word = regexp.MustCompile(`[a-z0-9]+`)

// terms splits text into lower-case words without a plural ending.
func terms(text string) []string {
	words := word.FindAllString(strings.ToLower(text), -1)
	for i, w := range words {
		switch {
		case len(w) > 4 && strings.HasSuffix(w, "ies"):
			words[i] = w[:len(w)-3] + "y"
		case len(w) > 4 && strings.HasSuffix(w, "xes"):
			words[i] = w[:len(w)-2]
		case len(w) > 3:
			words[i] = strings.TrimSuffix(w, "s")
		}
	}
	return words
}

// newSearchIndex indexes the pages in navigation order, which also breaks ties.
func newSearchIndex(nav []navGroup) *searchIndex {
	x := &searchIndex{Scores: map[string]map[int]int{}}
	for _, group := range nav {
		for _, p := range group.Pages {
			for _, s := range p.Sections {
				x.add(s, p.summary)
			}
		}
	}
	return x
}

func (x *searchIndex) add(s section, summary string) {
	scores := map[string]int{}
	for _, t := range terms(s.Text) {
		scores[t] = min(scores[t]+scoreText, maxTextScore)
	}
	boost := func(text string, score int) {
		for _, t := range slices.Compact(slices.Sorted(slices.Values(terms(text)))) {
			scores[t] += score
		}
	}
	if s.Level == 1 {
		boost(s.Title, scoreTitle)
		boost(summary, scoreSummary)
	} else {
		boost(s.Title, scoreHeading)
		boost(s.Page+" "+s.parent, scoreContext)
	}
	for t, score := range scores {
		if x.Scores[t] == nil {
			x.Scores[t] = map[int]int{}
		}
		x.Scores[t][len(x.Sections)] = score
	}
	x.Sections = append(x.Sections, s)
}

// search ranks sections by the number of query terms that they contain, then by score. A term
// that is only the prefix of a word scores half.
func (x *searchIndex) search(query string) []hit {
	wanted := terms(query)
	wanted = wanted[:min(len(wanted), maxQueryTerms)]
	matched, total := map[int]int{}, map[int]int{}
	for _, w := range wanted {
		best := map[int]int{}
		for t, scores := range x.Scores {
			if t != w && (len(w) < minPrefix || !strings.HasPrefix(t, w)) {
				continue
			}
			for i, score := range scores {
				if t != w {
					score /= 2
				}
				best[i] = max(best[i], score)
			}
		}
		for i, score := range best {
			matched[i]++
			total[i] += score
		}
	}
	ranked := slices.SortedFunc(maps.Keys(total), func(a, b int) int {
		return cmp.Or(matched[b]-matched[a], total[b]-total[a], a-b)
	})
	wanted = slices.DeleteFunc(wanted, func(w string) bool { return len(w) < minPrefix }) // too common to highlight
	var hits []hit
	for _, i := range ranked[:min(len(ranked), maxHits)] {
		hits = append(hits, excerpt(x.Sections[i], wanted))
	}
	return hits
}

func excerpt(s section, wanted []string) hit {
	text, lower := s.Text, strings.ToLower(s.Text)
	if len(lower) != len(text) { // a few letters change their length
		lower = text
	}
	at, size := 0, 0
	for _, w := range wanted {
		if i := strings.Index(lower, w); i >= 0 {
			at, size = i, len(w)
			break
		}
	}
	from, to := max(at-excerptSize/3, 0), min(at+size+excerptSize, len(text))
	for from > 0 && !utf8.RuneStart(text[from]) {
		from--
	}
	for to < len(text) && !utf8.RuneStart(text[to]) {
		to++
	}
	h := hit{s, text[from:at], text[at : at+size], text[at+size : to]}
	if from > 0 {
		h.Before = "… " + h.Before
	}
	if to < len(text) {
		h.After += " …"
	}
	return h
}

// script is the index for docs.js. It is a script because file:// pages cannot fetch JSON.
func (x *searchIndex) script() ([]byte, error) {
	b, err := json.Marshal(map[string]any{
		"sections": x.Sections, "scores": x.Scores,
		"maxHits": maxHits, "maxQueryTerms": maxQueryTerms, "minPrefix": minPrefix, "excerptSize": excerptSize,
	})
	return fmt.Appendf(nil, "const searchIndex = %s\n", b), err
}
