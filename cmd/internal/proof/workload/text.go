package workload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// texts searches documents that change, with a search index and a text index. A search must have the documents
// and scores that follow from a scan at its timestamp, and must see every acknowledged write. Transactions add
// the word "token" only if $text finds no document with it, so no snapshot may have two.
type texts struct{ *scratch }

// textDocuments are enough for replicas to remember the statistics of frequent words.
const textDocuments = 240

var vocabulary = strings.Fields("a a a a b b b c c d e f g h")

func newTexts(o Options) Workload { return &texts{newScratch("text", o, "")} }

func randomWords(rng *rand.Rand, most int) string {
	words := make([]string, 1+rng.IntN(most))
	for i := range words {
		words[i] = vocabulary[rng.IntN(len(vocabulary))]
	}
	return strings.Join(words, " ")
}

func (w *texts) Setup(ctx context.Context, db *client.DB) error {
	if err := w.scratch.Setup(ctx, db); err != nil {
		return err
	}
	c, batch, rng := db.Collection(w.full("")), db.Bulk(), rand.New(rand.NewPCG(1, 1))
	for i := range textDocuments {
		batch.Put(c, fmt.Sprint("d", i), client.D{"t": randomWords(rng, 5)})
	}
	_, err := batch.Do(ctx)
	text := client.TextIndex("t")
	text.Name, text.Options = "text", client.D{"default_language": "none"}
	for _, x := range []client.Index{text, client.SearchIndex("default", nil)} {
		if err == nil {
			_, err = c.CreateIndex(ctx, x)
		}
		if err == nil {
			err = c.AwaitIndex(ctx, x.Name)
		}
	}
	if err != nil {
		return fmt.Errorf("workload %s: %w", w.name, err)
	}
	return nil
}

func (w *texts) Client(s Session) Step {
	steps := []struct {
		name string
		run  func(context.Context, Session) error
	}{{"write", w.write}, {"write", w.write}, {"write and search", w.writeAndSearch}, {"token", w.passToken}, {"search", w.search}}
	return func(ctx context.Context) history.Outcome {
		step := steps[s.Rng.IntN(len(steps))]
		span, outcome, reason := w.recorder.BeginSpan(s.Number, step.name), history.Done, ""
		if err := step.run(ctx, s); errors.Is(err, client.ErrTxConflict) || errors.Is(err, client.ErrTxAborted) {
			outcome, reason = history.Refused, err.Error()
		} else if err != nil {
			outcome, reason = w.outcome(step.name, err), err.Error()
		}
		span.End(outcome, reason)
		return outcome
	}
}

func (w *texts) write(ctx context.Context, s Session) (err error) {
	id := func() string { return fmt.Sprint("d", s.Rng.IntN(textDocuments)) }
	switch c := s.DB.Collection(w.full("")); s.Rng.IntN(5) {
	case 0:
		if _, err = c.Delete(ctx, id()); errors.Is(err, client.ErrNotFound) {
			return nil
		}
	case 1, 2:
		_, err = c.Put(ctx, id(), client.D{"t": randomWords(s.Rng, 5)})
	default:
		err = s.DB.Transact(ctx, func(tx *client.Tx) error {
			c := tx.Collection(w.full(""))
			return errors.Join(c.Put(id(), client.D{"t": randomWords(s.Rng, 5)}), c.Put(id(), client.D{"t": randomWords(s.Rng, 5)}))
		})
	}
	return err
}

// textQuery returns the filter and the options of a search of either index.
func textQuery(words string, bm25 bool) (any, client.ReadOption) {
	if bm25 {
		return nil, client.Search(client.D{"text": client.D{"path": "t", "query": words}})
	}
	return client.Text(words), client.ByTextScore()
}

// writeAndSearch creates a document with a word of its own, which another connection must find.
func (w *texts) writeAndSearch(ctx context.Context, s Session) error {
	c, word := s.DB.Collection(w.full("")), fmt.Sprint("own", s.Rng.Uint64())
	if _, err := c.Put(ctx, word, client.D{"t": word}); err != nil {
		return err
	}
	filter, search := textQuery(word, s.Rng.IntN(2) == 0)
	found := 0
	for _, err := range s.other().Collection(w.full("")).Find(ctx, filter, search) {
		if err != nil {
			return err
		}
		found++
	}
	if found != 1 {
		w.anomaly("stale search", "a search for %s found %d documents after its write was acknowledged", word, found)
	}
	_, err := c.Delete(ctx, word)
	return err
}

// passToken deletes the document with the token, or creates one.
func (w *texts) passToken(ctx context.Context, s Session) error {
	return s.DB.Transact(ctx, func(tx *client.Tx) error {
		c := tx.Collection(w.full(""))
		for d, err := range c.Find(ctx, client.Text("token")) {
			if err != nil {
				return err
			}
			return c.Delete(d.ID)
		}
		return c.Put(fmt.Sprint("token", s.Number), client.D{"t": "token"})
	})
}

func (w *texts) search(ctx context.Context, s Session) error {
	return w.compare(ctx, s.DB, randomWords(s.Rng, 3), s.Rng.IntN(3) > 0, 1+s.Rng.IntN(12))
}

// compare runs a search, and computes its result from the documents at its timestamp.
func (w *texts) compare(ctx context.Context, db *client.DB, words string, bm25 bool, limit int) error {
	c := db.Collection(w.full(""))
	filter, search := textQuery(words, bm25)
	var found []*client.Document
	it := c.FindIterator(filter, search, client.Limit(limit))
	for it.Next(ctx) {
		found = append(found, it.Document())
	}
	if it.Err() != nil {
		return it.Err()
	}
	docs := map[string][]string{}
	for d, err := range c.Find(ctx, nil, client.AtTimestamp(it.Timestamp())) {
		var body struct {
			Text string `idb:"t"`
		}
		if err == nil {
			err = d.Decode(&body)
		}
		if err != nil {
			return err
		}
		docs[d.ID] = strings.Fields(body.Text)
	}
	if tokens := expectedScores(docs, "token", false); len(tokens) > 1 {
		w.anomaly("write skew", "the documents %v have the token at %d", slices.Sorted(maps.Keys(tokens)), it.Timestamp())
	}
	scores := expectedScores(docs, words, bm25)
	best := slices.Sorted(maps.Values(scores))
	slices.Reverse(best)
	if want := min(limit, len(best)); len(found) != want {
		w.anomaly("wrong search result", "%q (BM25: %t) has %d results at %d, want %d", words, bm25, len(found), it.Timestamp(), want)
		return nil
	}
	for i, d := range found {
		if max(math.Abs(d.Score()-scores[d.ID]), math.Abs(d.Score()-best[i])) > 1e-6*best[i] {
			w.anomaly("wrong search result", "%q (BM25: %t) at %d has %s with the score %v as result %d; its score is %v, and that result's %v",
				words, bm25, it.Timestamp(), d.ID, d.Score(), i+1, scores[d.ID], best[i])
			break
		}
	}
	return nil
}

// expectedScores computes BM25 or MongoDB's text score of the documents that have a word of a query.
func expectedScores(docs map[string][]string, query string, bm25 bool) map[string]float64 {
	words := strings.Fields(query)
	if slices.Sort(words); !bm25 {
		words = slices.Compact(words)
	}
	scores := map[string]float64{}
	for _, word := range words {
		counts, lengths := map[string]float64{}, 0.0
		for id, text := range docs {
			for _, other := range text {
				if lengths++; other == word {
					counts[id]++
				}
			}
		}
		all, with := float64(len(docs)), float64(len(counts))
		for id, n := range counts {
			switch length := float64(len(docs[id])); {
			case bm25:
				scores[id] += math.Log(1+(all-with+0.5)/(with+0.5)) * n / (n + 1.2*(0.25+0.75*length*all/lengths))
			case length == 1:
				scores[id] += 1.1
			default:
				scores[id] += (2 - math.Pow(2, 1-n)) * (0.5 + 0.5*n/length)
			}
		}
	}
	return scores
}

func (w *texts) Final(ctx context.Context, db *client.DB) error {
	for _, bm25 := range []bool{false, true} {
		if err := w.compare(ctx, db, "a b c d e f g h token", bm25, 2*textDocuments); err != nil {
			return fmt.Errorf("workload %s: %w", w.name, err)
		}
	}
	return nil
}

func (w *texts) Judge() []history.Verdict { return []history.Verdict{w.answers()} }
