package search

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/fsm/search/analysis"
	"github.com/impossibledb/idb/placement"
)

func init() {
	scan.RegisterRank("$text", scan.RankKind{ScoreName: "textScore", Separate: true, Choose: chooseText, New: newTextRanker,
		// The specification is the whole filter, which has the values of the index's prefix fields.
		InFilter: func(f *query.Filter) doc.Raw {
			if f.Text() == nil {
				return nil
			}
			return f.Raw()
		}})
}

// maxTextTerms bounds the words and phrases of a $text query.
const maxTextTerms = 10_000

func chooseText(_ doc.Raw, indexes []placement.Index, _ query.Options) (chosen *placement.Index, err error) {
	problem := "text index required for $text query (create one with idb index create --text; a partial one needs its conditions in the filter)"
	for i := range indexes {
		switch x := &indexes[i]; {
		case x.Spec.Kind != api.TextIndex:
		case !x.Usable():
			problem = "the text index " + x.Spec.Name + " is hidden or not ready (see idb index list)"
		case chosen != nil:
			return nil, badQuery(mongoIndexNotFound, "$text cannot choose between the text indexes %s and %s (hide or drop one)", chosen.Spec.Name, x.Spec.Name)
		default:
			chosen = x
		}
	}
	if chosen == nil {
		return nil, &api.Error{Code: api.CodeIndexNeeded, Mongo: mongoIndexNotFound, Message: problem}
	}
	return chosen, nil
}

// textWords are the parts of a $text query's string, before analysis.
type textWords struct {
	positive, negative       []string
	phrases, negativePhrases []string
}

// splitText parses the string of a $text query. A hyphen after white space negates everything up to the next
// white space outside a phrase. The words of a phrase also count as words, unless it is negated.
func splitText(s string) (w textWords) {
	const spaces = " \f\v\t\r\n"
	negated, afterSpace, phraseStart := false, true, -1
	for i := 0; i < len(s); {
		c, inPhrase, size := s[i], phraseStart >= 0, 1
		switch {
		case strings.IndexByte(spaces, c) >= 0:
			afterSpace = true
			i++
			continue
		case c == '-':
			negated = negated || !inPhrase && afterSpace
		case c == '"' && !inPhrase:
			negated, phraseStart = negated && !afterSpace, i+1
		case c == '"' && negated:
			w.negativePhrases, phraseStart = append(w.negativePhrases, s[phraseStart:i]), -1
		case c == '"':
			w.phrases, phraseStart = append(w.phrases, s[phraseStart:i]), -1
		default:
			if size = strings.IndexAny(s[i:], spaces+`-"`); size < 0 {
				size = len(s) - i
			}
			if negated = negated && (inPhrase || !afterSpace); !negated {
				w.positive = append(w.positive, s[i:i+size])
			} else if !inPhrase {
				w.negative = append(w.negative, s[i:i+size])
			}
		}
		i, afterSpace = i+size, false
	}
	return w
}

// textRanker is a $text query. The postings decide the score. Negations, phrases and sensitivity are tested
// on the document.
type textRanker struct {
	index       *index.Index
	kind        *textIndex
	language    *analysis.Language
	sensitivity analysis.Sensitivity

	terms []string      // as the index has them, in order
	keys  []index.Range // of the terms

	positive, negative       map[string]bool // positive is nil if the index decides
	phrases, negativePhrases []string        // folded

	otherwise *query.Filter // of the documents that match without $text, in an $or; nil: none do
}

func newTextRanker(spec doc.Raw, x *index.Index, _ scan.Statistics, o query.Options) (scan.Ranker, error) {
	f, err := query.ParseFilter(spec, o.Shared())
	if err != nil {
		return nil, err
	}
	q, kind := f.Text(), x.Derived().(*textIndex)
	r := &textRanker{index: x, kind: kind, language: kind.language, sensitivity: analysis.Sensitivity{Case: q.CaseSensitive, Diacritics: q.DiacriticSensitive}}
	if q.Language != "" {
		if r.language = analysis.LanguageNamed(q.Language); r.language == nil {
			return nil, badQuery(mongoBadValue, "$text.$language: the language %.40q is not supported", q.Language)
		}
	}
	prefix, ok := plan.Prefix(x, f, kind.prefix)
	if q.Optional {
		r.otherwise = f.WithoutText()
	}
	if !ok {
		return nil, badQuery(mongoNoPlan, "the text index %s needs a filter with an equality for each field before its text fields", x.Spec().Name)
	}
	words := splitText(q.Search)
	analyze := func(words []string, s analysis.Sensitivity) map[string]bool {
		terms := map[string]bool{}
		r.language.Terms(strings.Join(words, " "), s, func(term string, stopWord bool) {
			if !stopWord && len(terms) <= maxTextTerms {
				terms[term] = true
			}
		})
		return terms
	}
	for term := range analyze(words.positive, analysis.Sensitivity{}) {
		r.terms = append(r.terms, term)
	}
	slices.Sort(r.terms) // MongoDB adds the scores in this order
	for _, term := range r.terms {
		r.keys = append(r.keys, index.PointOf(textKey(nil, prefix, term)))
	}
	if r.negative = analyze(words.negative, r.sensitivity); r.sensitivity != (analysis.Sensitivity{}) {
		r.positive = analyze(words.positive, r.sensitivity)
	}
	if max(len(r.terms), len(r.positive))+len(r.negative)+len(words.phrases)+len(words.negativePhrases) > maxTextTerms {
		return nil, badQuery(mongoBadValue, "$text.$search has more than %d different words and phrases", maxTextTerms)
	}
	for _, phrases := range [][]string{words.phrases, words.negativePhrases} {
		for i := range phrases {
			phrases[i] = r.language.Fold(phrases[i], r.sensitivity)
		}
	}
	r.phrases, r.negativePhrases = words.phrases, words.negativePhrases
	return r, nil
}

// Search implements scan.Ranker.
func (r *textRanker) Search(ctx context.Context, s *scan.Search) error {
	// The value of a prefix field could begin with keyNumbering.
	if r.otherwise == nil && r.kind.prefix == 0 {
		ok, err := r.sumOfTerms().searchWindows(ctx, s)
		if ok || err != nil {
			return err
		}
	}
	return r.searchCursors(ctx, s)
}

// sumOfTerms returns the query's score in the form that a windowSearch takes.
func (r *textRanker) sumOfTerms() *ranker {
	sum := &ranker{storesScores: true}
	var terms []scorer
	for i, keys := range r.keys {
		sum.leaves = append(sum.leaves, leaf{keys: keys})
		terms = append(terms, storedScorer(i))
	}
	sum.root = anyOf(terms)
	return sum
}

// searchCursors reads all entries of the terms.
func (r *textRanker) searchCursors(ctx context.Context, s *scan.Search) error {
	all, queue := newCursors(s, r.keys), hitQueue{search: s}
	defer all.close()
	for m := newMerge(all); len(m) > 0 && !queue.failed && ctx.Err() == nil; {
		d, score := m[0].docKey, 0.0
		for ; len(m) > 0 && m[0].docKey == d; m.advance() {
			if payload := m[0].payload; len(payload) == 8 {
				score += math.Float64frombits(binary.BigEndian.Uint64(payload))
			}
		}
		queue.add(d, score)
	}
	var err error
	if r.otherwise != nil && !queue.failed {
		err = s.Scan(func(p placement.PartitionID, d *api.Document) bool {
			// A document with a term has been offered. Score reports an error of the filter.
			if ok, _, err := r.otherwise.MatchContext(ctx, d.Body, scan.MetaOf(d)); (ok || err != nil) && r.score(r.index.Indexed(d.ID, d.Body)) == 0 {
				queue.add(docKey{p, d.ID}, 0)
			}
			return !queue.failed
		})
	}
	queue.flush()
	return cmp.Or(all.err(), err, ctx.Err())
}

func (r *textRanker) score(body doc.Raw) (sum float64) {
	scores := r.kind.scores(body)
	for _, term := range r.terms {
		sum += scores[term]
	}
	return sum
}

func (r *textRanker) Score(d *api.Document, h *scan.Hit) (bool, error) {
	decided := r.positive == nil && len(r.negative)+len(r.phrases)+len(r.negativePhrases) == 0
	if h.Score > 0 && decided {
		return true, nil
	}
	body := r.index.Indexed(d.ID, d.Body)
	if !h.Scored {
		h.Score = r.score(body)
	}
	if matches := h.Score > 0 && r.matches(body); matches || r.otherwise == nil {
		return matches, nil
	}
	return r.otherwise.Match(d.Body, scan.MetaOf(d))
}

func (r *textRanker) matches(body doc.Raw) bool {
	found, excluded, missing := r.positive == nil, false, slices.Clone(r.phrases)
	r.kind.eachString(body, func(text string, _ float64, language *analysis.Language) {
		if !excluded && (!found || len(r.negative) > 0) {
			language.Terms(text, r.sensitivity, func(term string, _ bool) {
				found, excluded = found || r.positive[term], excluded || r.negative[term]
			})
		}
		if !excluded && len(missing)+len(r.negativePhrases) > 0 {
			folded := language.Fold(text, r.sensitivity)
			contains := func(phrase string) bool { return strings.Contains(folded, phrase) }
			missing, excluded = slices.DeleteFunc(missing, contains), slices.ContainsFunc(r.negativePhrases, contains)
		}
	})
	return found && !excluded && len(missing) == 0
}
