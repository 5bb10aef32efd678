package workload

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// vectors finds tokens by vector search. A token is a document at the token's own vector. A transaction
// searches for it, deletes it or gives it a distant vector, and writes it under another ID with the next
// number. So every search finds exactly one, with the number of every move that was acknowledged before.
//
// A token that is a lease also vanishes, and a transaction that finds none creates it. No search finds two.
type vectors struct {
	*scratch

	guard sync.Mutex
	moves [tokens]move // guarded by guard; the last that was acknowledged
}

type move struct {
	number int64
	at     client.Timestamp
}

const (
	tokens, leases = 3, 1 // the last tokens are leases
	tokenIDs       = 5
	// tokenDimensions are enough for the search to use its sign bits.
	tokenDimensions = 24
)

type token struct {
	Vector []float32 `idb:"vector"`
	Token  int       `idb:"token"`
	Number int64     `idb:"n"`
}

func newVectors(o Options) Workload { return &vectors{scratch: newScratch("vector", o, "")} }

// tokenAt returns a token at a distance from its own vector.
func tokenAt(which int, distance float32, number int64) token {
	t := token{Vector: make([]float32, tokenDimensions), Token: which, Number: number}
	t.Vector[which], t.Vector[tokens] = 1, distance
	return t
}

func tokenID(which, n int) string { return fmt.Sprintf("%d-%d", which, n) }

func (w *vectors) Setup(ctx context.Context, db *client.DB) error {
	if err := w.scratch.Setup(ctx, db); err != nil {
		return err
	}
	c := db.Collection(w.full(""))
	_, err := c.CreateIndex(ctx, client.VectorIndex("v", client.VectorField{Path: "vector", Dimensions: tokenDimensions, Similarity: client.Euclidean}, "token"))
	for which := 0; which < tokens-leases && err == nil; which++ {
		_, err = c.Put(ctx, tokenID(which, 0), tokenAt(which, 0, 0))
	}
	for n := 0; n < 40 && err == nil; n++ { // with these, the codes in memory outlast a few writes
		_, err = c.Put(ctx, tokenID(tokens, n), tokenAt(n%tokens, float32(2+n), 0))
	}
	if err == nil {
		err = c.AwaitIndex(ctx, "v")
	}
	if err != nil {
		return fmt.Errorf("workload %s: %w", w.name, err)
	}
	return nil
}

// finder is the Find of a collection, or of one in a transaction.
type finder func(context.Context, any, ...client.ReadOption) iter.Seq2[*client.Document, error]

// search returns the ID and the number of a token. The ID is empty if there is none.
func (w *vectors) search(ctx context.Context, find finder, which int, filtered bool, opts ...client.ReadOption) (id string, number int64, err error) {
	var filter any
	if filtered {
		filter = client.D{"token": which}
	}
	var ids []string
	for d, err := range find(ctx, filter, append(opts, client.Similar(client.VectorQuery{Vector: tokenAt(which, 0, 0).Vector}), client.Limit(2))...) {
		var t token
		if err == nil {
			err = d.Decode(&t)
		}
		if err != nil {
			return "", 0, err
		}
		if d.Score() == 1 {
			id, number, ids = d.ID, t.Number, append(ids, d.ID)
		}
	}
	if len(ids) > 1 || len(ids) == 0 && which < tokens-leases {
		return "", 0, miscount{which, ids}
	}
	return id, number, nil
}

// miscount is a search that has lost or repeated a token.
type miscount struct {
	which int
	ids   []string
}

func (e miscount) Error() string {
	return fmt.Sprintf("a search for token %d finds %q", e.which, e.ids)
}

func (w *vectors) last(which int) move {
	w.guard.Lock()
	defer w.guard.Unlock()
	return w.moves[which]
}

func (w *vectors) Client(s Session) Step {
	return func(ctx context.Context) history.Outcome {
		which, filtered := s.Rng.IntN(tokens), s.Rng.IntN(2) == 0
		if s.Rng.IntN(4) == 0 { // any two concurrent moves conflict
			return w.move(ctx, s, which, filtered)
		}
		err := w.check(ctx, s.other(), which, filtered, s.Rng.IntN(4) == 0)
		if err != nil {
			return w.failed("search", err)
		}
		return history.Done
	}
}

// check searches for a token now, or at the time of its last move.
func (w *vectors) check(ctx context.Context, db *client.DB, which int, filtered, past bool) error {
	before := w.last(which)
	var opts []client.ReadOption
	if past = past && before.at != 0; past {
		opts = append(opts, client.AtTimestamp(before.at))
	}
	id, number, err := w.search(ctx, db.Collection(w.full("")).Find, which, filtered, opts...)
	if err == nil && which < tokens-leases && (number < before.number || past && number != before.number) {
		w.anomaly("stale search", "token %d is %s with the number %d, after move %d at %d (in the past: %v)", which, id, number, before.number, before.at, past)
	}
	return err
}

func (w *vectors) move(ctx context.Context, s Session, which int, filtered bool) history.Outcome {
	tx := s.DB.Begin(client.TxTimeout(txPatience))
	defer tx.Rollback(ctx)
	c, next := tx.Collection(w.full("")), tokenID(which, s.Rng.IntN(tokenIDs))
	id, number, err := w.search(ctx, c.Find, which, filtered)
	switch {
	case err != nil || id == "":
	case s.Rng.IntN(2) == 0:
		err = c.Delete(id)
	default:
		err = c.Put(id, tokenAt(which, 1, 0))
	}
	if id != "" && which >= tokens-leases {
		next = ""
	} else if err == nil {
		err = c.Put(next, tokenAt(which, 0, number+1))
	}
	if err == nil && s.Rng.IntN(3) == 0 {
		if id, _, err = w.search(ctx, c.Find, which, filtered); err == nil && id != next {
			w.anomaly("own write unseen", "a transaction has moved token %d to %q, and finds %q", which, next, id)
		}
	}
	var done client.CommitResult
	if errors.As(err, new(miscount)) { // only a commit proves that the transaction's reads were current
		if _, failed := tx.Commit(ctx); failed != nil {
			err = failed
		}
	} else if err == nil {
		done, err = tx.Commit(ctx)
	}
	if err != nil {
		return w.failed("move", err)
	}
	w.guard.Lock()
	defer w.guard.Unlock()
	if last := &w.moves[which]; last.number <= number {
		*last = move{number + 1, done.Timestamp}
	} else if last.number == number+1 && which < tokens-leases {
		w.anomaly("lost update", "token %d got the number %d twice", which, last.number)
	}
	return history.Done
}

func (w *vectors) failed(what string, err error) history.Outcome {
	switch {
	case errors.As(err, new(miscount)):
		w.anomaly("wrong search", "%s: %v", what, err)
		return history.Done
	case errors.Is(err, client.ErrIndexNotFound): // a group that was added later has no index of that time
		return history.Refused
	}
	return w.ended(what, err)
}

func (w *vectors) Final(ctx context.Context, db *client.DB) error {
	for which := range tokens {
		if err := w.check(ctx, db, which, false, false); errors.As(err, new(miscount)) {
			w.anomaly("wrong search", "at rest: %v", err)
		} else if err != nil {
			return fmt.Errorf("workload %s: %w", w.name, err)
		}
	}
	return nil
}

func (w *vectors) Judge() []history.Verdict { return []history.Verdict{w.answers()} }
