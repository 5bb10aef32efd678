package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// tails inserts documents into a collection with insertion order and into a capped one, and tails the first.
// At rest what each reader has seen is a prefix of the order, an insert follows those that were acknowledged
// before it began, and the capped collection is full, and no more.
type tails struct {
	*markers
	seen    map[int][]string  // guarded by mu; by client, the IDs that it has read
	last    string            // guarded by mu; the marker of the latest acknowledged insert
	follows map[string]string // guarded by mu; by marker, the last one when its insert began
	order   []string
	kept    uint64 // documents of the capped collection
}

const (
	// tailedPerInsert is how many documents a transaction inserts.
	tailedPerInsert = 3
	cappedDocuments = 10
)

func newTails(o Options) Workload {
	w := &tails{markers: newMarkers("tail", o), seen: map[int][]string{}, follows: map[string]string{}}
	w.collections[w.full("")] = client.CollectionOptions{RetentionSeconds: o.retention(), Order: client.OrderByInsertion}
	w.collections[w.full("capped")] = client.CollectionOptions{RetentionSeconds: o.retention(), CappedBytes: 1 << 20, CappedDocuments: cappedDocuments}
	return w
}

func tailedID(marker string, i int) string { return fmt.Sprint(marker, "/", tailedPerInsert-i) }

func (w *tails) Client(s Session) Step {
	n, cursor := 0, []byte(nil)
	return func(ctx context.Context) history.Outcome {
		if s.Rng.IntN(3) == 0 {
			docs, next, err := s.other().Collection(w.full("")).TailPage(ctx, nil, cursor, 0, client.Limit(1+s.Rng.IntN(200)))
			if err != nil {
				return w.outcome("tail", err)
			}
			w.mu.Lock()
			defer w.mu.Unlock()
			for _, d := range docs {
				w.seen[s.Number] = append(w.seen[s.Number], d.ID)
			}
			cursor = next
			return history.Done
		}
		n++
		marker := fmt.Sprintf("t%d-%d", s.Number, n)
		w.mu.Lock()
		w.follows[marker] = w.last
		w.mu.Unlock()
		switch err := w.insert(ctx, s, marker); {
		case errors.Is(err, client.ErrTxConflict), errors.Is(err, client.ErrTxAborted):
			return w.note(marker, history.Refused)
		case errors.Is(err, client.ErrOutcomeExpired): // the clocks have jumped
			return w.note(marker, history.Unknown)
		case err != nil:
			return w.note(marker, w.outcome("insert "+marker, err))
		}
		w.mu.Lock()
		w.last = marker
		w.mu.Unlock()
		return w.note(marker, history.Done)
	}
}

// insert writes a marker's documents: one alone, or several in a transaction that also writes the capped collection.
func (w *tails) insert(ctx context.Context, s Session, marker string) error {
	if s.Rng.IntN(2) == 0 {
		_, err := s.DB.Collection(w.full("")).Insert(ctx, tailedID(marker, 0), client.D{})
		return err
	}
	return s.DB.Transact(ctx, func(tx *client.Tx) (err error) {
		for i := range tailedPerInsert {
			err = errors.Join(err, tx.Collection(w.full("")).Insert(tailedID(marker, i), client.D{}))
		}
		return errors.Join(err, tx.Collection(w.full("capped")).Insert(tailedID(marker, tailedPerInsert), client.D{}))
	})
}

func (w *tails) Final(ctx context.Context, db *client.DB) error {
	// An eviction that a failure has interrupted is made up for by the next write.
	if _, err := db.Collection(w.full("capped")).Put(ctx, "end", client.D{}); err != nil {
		return fmt.Errorf("workload %s: %w", w.name, err)
	}
	w.order = nil
	for d, err := range db.Collection(w.full("")).Find(ctx, nil) {
		if err != nil {
			return fmt.Errorf("workload %s: %w", w.name, err)
		}
		w.order = append(w.order, d.ID)
	}
	var err error
	w.kept, err = db.Collection(w.full("capped")).CountWhere(ctx, nil)
	return err
}

func (w *tails) Judge() []history.Verdict {
	position := map[string]int{}
	for i, id := range w.order {
		position[id] = i + 1
	}
	end := func(marker string) int {
		return max(position[tailedID(marker, 0)], position[tailedID(marker, tailedPerInsert-1)])
	}
	transactions := 0
	for marker, before := range w.follows {
		first := position[tailedID(marker, 0)]
		if first == 0 {
			continue
		}
		if w.applied[marker] = 1; first <= end(before) {
			w.anomaly("out of order", "insert %s precedes %s, which was acknowledged before it began", marker, before)
		}
		if second := position[tailedID(marker, 1)]; second != 0 {
			if transactions++; second < first || position[tailedID(marker, 2)] < second {
				w.anomaly("out of order", "the documents of transaction %s are not in the order of its writes", marker)
			}
		}
	}
	for reader, seen := range w.seen {
		if len(seen) > len(w.order) || !slices.Equal(seen, w.order[:len(seen)]) {
			i := 0
			for i < min(len(seen), len(w.order)) && seen[i] == w.order[i] {
				i++
			}
			around := func(ids []string) []string { return ids[max(i-3, 0):min(i+5, len(ids))] }
			w.anomaly("skipped document", "client %d has tailed %v, and the insertion order is %v", reader, around(seen), around(w.order))
		}
	}
	if want := min(transactions+1, cappedDocuments); int(w.kept) != want {
		w.anomaly("wrong eviction", "the capped collection has %d documents, not %d", w.kept, want)
	}
	return w.markers.Judge()
}
