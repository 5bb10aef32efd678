package workload

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// seats reads by a unique and by a global index, while transactions replace the documents with others, and while
// the indexes come and go.
//
// Each row has every seat once, whichever document holds it. A row may also have one guest, which a transaction
// adds only if it finds none.
type seats struct {
	*scratch

	mu     sync.Mutex
	rounds map[int]int // guarded by mu; by ticket, the latest acknowledged one
}

type seat struct {
	Row    int `idb:"row"`
	Number int `idb:"number"` // negative: a guest
	Ticket int `idb:"ticket"` // unique
	Round  int `idb:"round"`  // how often the document was replaced
}

const (
	seatRows    = 3
	seatsPerRow = 5
)

var (
	ticketIndex = client.Index{Name: "ticket", Fields: []string{"ticket"}, Unique: true}
	rowIndex    = client.Index{Name: "row", Fields: []string{"row", "number"}, Global: true}
	roundIndex  = client.Index{Name: "round", Fields: []string{"round"}}
)

func newSeats(o Options) Workload {
	return &seats{scratch: newScratch("targeted", o, ""), rounds: map[int]int{}}
}

func (w *seats) Setup(ctx context.Context, db *client.DB) error {
	err := w.scratch.Setup(ctx, db)
	c := db.Collection(w.full(""))
	for i := 0; i < seatRows*seatsPerRow && err == nil; i++ {
		_, err = c.Put(ctx, fmt.Sprint(i), seat{Row: i / seatsPerRow, Number: i % seatsPerRow, Ticket: i})
	}
	for _, x := range []client.Index{ticketIndex, rowIndex, roundIndex} {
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

func (w *seats) Client(s Session) Step {
	return func(ctx context.Context) history.Outcome {
		var err error
		c, row, ticket := s.DB.Collection(w.full("")), s.Rng.IntN(seatRows), s.Rng.IntN(seatRows*seatsPerRow)
		switch n := s.Rng.IntN(100); {
		case n < 25:
			err = w.replace(ctx, s, ticket)
		case n < 50:
			err = w.toggleGuest(ctx, s, row)
		case n < 70:
			err = w.readTicket(ctx, c, ticket)
		case n < 76:
			err = w.readRounds(ctx, c, ticket)
		case n < 82:
			err = w.addRow(ctx, s)
		case n < 98:
			err = w.readRow(ctx, c, row, s.Rng.IntN(2) == 0)
		default:
			err = changeTargets(ctx, c, s.Rng)
		}
		if errors.Is(err, client.ErrTxConflict) || errors.Is(err, client.ErrTxAborted) { // its retries have run out of time
			return history.Refused
		}
		if err != nil {
			return w.outcome("seats", err)
		}
		return history.Done
	}
}

// changeTargets usually restores an index, so that queries have it most of the time.
func changeTargets(ctx context.Context, c *client.Collection, rng *rand.Rand) (err error) {
	restores := rng.IntN(4) > 0
	switch {
	case rng.IntN(2) == 0:
		err = c.SetIndexGlobal(ctx, rowIndex.Name, restores)
	case restores:
		_, err = c.CreateIndex(ctx, ticketIndex)
	default:
		err = c.DropIndex(ctx, ticketIndex.Name)
	}
	if errors.Is(err, client.ErrIndexNotFound) {
		return nil
	}
	return err
}

func collectSeats(found iter.Seq2[*client.Document, error]) (ids []string, all []seat, _ error) {
	for d, err := range found {
		var one seat
		if err == nil {
			err = d.Decode(&one)
		}
		if err != nil {
			return nil, nil, err
		}
		ids, all = append(ids, d.ID), append(all, one)
	}
	return ids, all, nil
}

// replace gives a ticket to a new document.
func (w *seats) replace(ctx context.Context, s Session, ticket int) error {
	id, round := fmt.Sprint(s.Rng.Uint64()), 0
	err := s.DB.Transact(ctx, func(tx *client.Tx) error {
		c := tx.Collection(w.full(""))
		ids, found, err := collectSeats(c.Find(ctx, client.D{"ticket": ticket}))
		if err != nil {
			return err
		}
		if len(found) != 1 {
			return fmt.Errorf("a transaction finds the ticket %d in %v", ticket, ids) // returned only if its reads are valid
		}
		found[0].Round++
		round = found[0].Round
		return errors.Join(c.Delete(ids[0]), c.Put(id, found[0]))
	}, client.TxTimeout(txPatience))
	if err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.rounds[ticket] = max(w.rounds[ticket], round)
	}
	return err
}

// toggleGuest adds a guest to a row that has none, and removes it otherwise.
func (w *seats) toggleGuest(ctx context.Context, s Session, row int) error {
	id := s.Rng.Int32()
	return s.DB.Transact(ctx, func(tx *client.Tx) error {
		c := tx.Collection(w.full(""))
		ids, first, err := collectSeats(c.Find(ctx, client.D{"row": row}, client.Sort("number"), client.Limit(1)))
		switch {
		case err != nil:
			return err
		case len(first) == 1 && first[0].Number < 0:
			return c.Delete(ids[0])
		}
		return c.Put(fmt.Sprint("guest-", id), seat{Row: row, Number: -1 - int(id%3), Ticket: -1 - int(id)})
	}, client.TxTimeout(txPatience))
}

// addRow creates a row of its own in a bulk write, reads it, and deletes it in another.
func (w *seats) addRow(ctx context.Context, s Session) error {
	const size = 6
	c, row := s.DB.Collection(w.full("")), seatRows*seatsPerRow+s.Rng.IntN(1<<40)
	adds, deletes := s.DB.Bulk(), s.DB.Bulk()
	for ticket := row * size; ticket < (row+1)*size; ticket++ {
		id := fmt.Sprint("bulk-", ticket)
		adds.Upsert(c, id, client.Inc("number", 1).Set("row", row).Set("ticket", ticket).Set("round", 0))
		deletes.Delete(c, id)
	}
	if _, err := adds.Do(ctx); err != nil {
		return err
	}
	n, err := c.CountWhere(ctx, client.D{"row": row, "number": 1})
	if err != nil {
		return err
	}
	if n != size {
		w.anomaly("lost or repeated write", "a bulk write has incremented %d of %d documents once", n, size)
	}
	_, err = deletes.Do(ctx)
	return err
}

func (w *seats) acknowledged(ticket int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.rounds[ticket]
}

func (w *seats) readTicket(ctx context.Context, c *client.Collection, ticket int) error {
	least := w.acknowledged(ticket)
	_, found, err := collectSeats(c.Find(ctx, client.D{"ticket": ticket}))
	switch {
	case err != nil:
	case len(found) != 1:
		w.anomaly("incomplete result", "the ticket %d has the documents %v, want one", ticket, found)
	case found[0].Round < least:
		w.anomaly("stale read", "the ticket %d is in round %d, after round %d was acknowledged", ticket, found[0].Round, least)
	}
	return err
}

// readRounds skips through an index, which must have a ticket's acknowledged round or a later one.
func (w *seats) readRounds(ctx context.Context, c *client.Collection, ticket int) error {
	least := w.acknowledged(ticket)
	rounds, err := client.Distinct[int](ctx, c, "round", nil)
	isCurrent := func(round int) bool { return round >= least }
	if err == nil && !slices.ContainsFunc(rounds, isCurrent) {
		w.anomaly("stale read", "the distinct rounds are %v, after round %d was acknowledged", rounds, least)
	}
	return err
}

// readRow checks the last seats of a row, or its number of documents.
func (w *seats) readRow(ctx context.Context, c *client.Collection, row int, counts bool) error {
	if counts {
		n, err := c.CountWhere(ctx, client.D{"row": row})
		if err == nil && n != seatsPerRow && n != seatsPerRow+1 {
			w.anomaly("write skew", "row %d has %d documents, want %d seats and at most one guest", row, n, seatsPerRow)
		}
		return err
	}
	_, last, err := collectSeats(c.Find(ctx, client.D{"row": row}, client.Sort("-number"), client.Limit(2)))
	hasNumber := func(s seat, number int) bool { return s.Number == number }
	if err == nil && !slices.EqualFunc(last, []int{seatsPerRow - 1, seatsPerRow - 2}, hasNumber) {
		w.anomaly("incomplete result", "the last seats of row %d are %v", row, last)
	}
	return err
}

func (w *seats) Final(ctx context.Context, db *client.DB) (err error) {
	c := db.Collection(w.full(""))
	for ticket := 0; ticket < seatRows*seatsPerRow && err == nil; ticket++ {
		err = errors.Join(w.readTicket(ctx, c, ticket), w.readRow(ctx, c, ticket/seatsPerRow, ticket%2 == 0))
	}
	return err
}

func (w *seats) Judge() []history.Verdict { return []history.Verdict{w.answers()} }
