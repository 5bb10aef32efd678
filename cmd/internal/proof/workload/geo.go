package workload

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// taxis moves documents along the equator, across the antimeridian, under a geospatial index.
//
// A taxi may park at a stand if a transaction finds none near it, so no stand ever has two. A search from
// any position returns every taxi once, nearest first, however they move between its pages.
type taxis struct{ *scratch }

// taxi is at a whole kilometer of the road. The stands are at multiples of standSpacing.
type taxi struct {
	Kilometer int `idb:"km"`
	Location  any `idb:"at"`
}

const (
	fleet        = 8
	stands       = 3
	standSpacing = 100
	standRadius  = 5 // kilometers

	degreesPerKilometer = 180 / (math.Pi * 6378.1)
)

func newTaxis(o Options) Workload {
	// A transaction's timestamp may precede the index, if a clock is behind.
	o.Tolerate = append(slices.Clip(o.Tolerate), api.CodeIndexNotFound)
	return &taxis{newScratch("geo", o, "")}
}

// longitudeOf puts the second stand on the antimeridian.
func longitudeOf(kilometer int) float64 {
	return math.Remainder(180+float64(kilometer-standSpacing)*degreesPerKilometer, 360)
}

// taxiAt makes some taxis short lines across the road, which have several cells.
func taxiAt(kilometer int) taxi {
	x := longitudeOf(kilometer)
	if kilometer%2 == 0 {
		return taxi{kilometer, client.D{"type": "LineString", "coordinates": [][]float64{{x, -0.001}, {x, 0.001}}}}
	}
	return taxi{kilometer, client.Point(x, 0)}
}

func onRoad(s Session) taxi {
	return taxiAt(s.Rng.IntN(stands)*standSpacing + 2*standRadius + s.Rng.IntN(standSpacing-4*standRadius))
}

func (w *taxis) Setup(ctx context.Context, db *client.DB) error {
	err := w.scratch.Setup(ctx, db)
	c := db.Collection(w.full(""))
	for i := 0; i < fleet && err == nil; i++ {
		_, err = c.Put(ctx, fmt.Sprint(i), taxiAt(standSpacing/2+i))
	}
	if err == nil {
		_, err = c.CreateIndex(ctx, client.Index{Name: "at", Fields: []string{"at"}, Kind: client.Geo2dsphere})
	}
	if err == nil {
		err = c.AwaitIndex(ctx, "at")
	}
	if err != nil {
		return fmt.Errorf("workload %s: %w", w.name, err)
	}
	return nil
}

func (w *taxis) Client(s Session) Step {
	return func(ctx context.Context) history.Outcome {
		var err error
		switch n := s.Rng.IntN(10); {
		case n < 5:
			err = w.park(ctx, s)
		case n < 7:
			_, err = s.DB.Collection(w.full("")).Put(ctx, fmt.Sprint(s.Rng.IntN(fleet)), onRoad(s))
		default:
			err = w.search(ctx, s.DB, s.Rng.IntN(stands*standSpacing), []int{3, 100}[s.Rng.IntN(2)])
		}
		if errors.Is(err, client.ErrTxConflict) || errors.Is(err, client.ErrTxAborted) { // its retries have run out of time
			return history.Refused
		}
		if err != nil {
			return w.outcome("taxis", err)
		}
		return history.Done
	}
}

// park takes an empty stand, or sends away the taxi that has it.
func (w *taxis) park(ctx context.Context, s Session) error {
	stand, mine, away := s.Rng.IntN(stands)*standSpacing, fmt.Sprint(s.Rng.IntN(fleet)), onRoad(s)
	parked, byRegion := taxiAt(stand+s.Rng.IntN(2*standRadius-1)-standRadius+1), s.Rng.IntN(2) == 0
	return s.DB.Transact(ctx, func(tx *client.Tx) error {
		c := tx.Collection(w.full(""))
		var found iter.Seq2[*client.Document, error]
		if byRegion {
			found = c.Find(ctx, client.D{"at": client.WithinDistance(longitudeOf(stand), 0, standRadius*1000)})
		} else {
			found = c.Find(ctx, nil, client.Near(client.Nearest{Longitude: longitudeOf(stand), MaxMeters: standRadius * 1000}), client.Limit(1))
		}
		var there []string
		for d, err := range found {
			if err != nil {
				return err
			}
			there = append(there, d.ID)
		}
		if len(there) > 0 {
			return c.Put(there[0], away)
		}
		return c.Put(mine, parked)
	}, client.TxTimeout(txPatience))
}

// search reads all taxis by their distance from a kilometer, and checks them.
func (w *taxis) search(ctx context.Context, db *client.DB, from, page int) error {
	var ids []string
	last, parked := 0.0, map[int]int{}
	for d, err := range db.Collection(w.full("")).Find(ctx, nil, client.Near(client.Nearest{Longitude: longitudeOf(from)}), client.PageSize(page)) {
		var t taxi
		if err == nil {
			err = d.Decode(&t)
		}
		if err != nil {
			return err
		}
		if want := math.Abs(float64(t.Kilometer-from)) * 1000; math.Abs(d.Score()-want) > 1 || d.Score() < last {
			w.anomaly("wrong order", "from kilometer %d, taxi %s at %d has the distance %v m, after %v m", from, d.ID, t.Kilometer, d.Score(), last)
		}
		if stand := (t.Kilometer + standRadius) / standSpacing; t.Kilometer < stand*standSpacing+standRadius {
			if parked[stand]++; parked[stand] > 1 {
				w.anomaly("write skew", "stand %d has %d taxis", stand, parked[stand])
			}
		}
		ids, last = append(ids, d.ID), d.Score()
	}
	if distinct := slices.Compact(slices.Sorted(slices.Values(ids))); len(ids) != fleet || len(distinct) != fleet {
		w.anomaly("incomplete result", "a search from kilometer %d found the taxis %v, want each of %d once", from, ids, fleet)
	}
	return nil
}

func (w *taxis) Final(ctx context.Context, db *client.DB) error { return w.search(ctx, db, 0, fleet) }

func (w *taxis) Judge() []history.Verdict { return []history.Verdict{w.answers()} }
